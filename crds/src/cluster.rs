//! `ImCluster`: one Carillon cluster. The spec is its desired state, the status its current
//! state.

pub mod backups;
pub mod change;
pub mod cold;
pub mod console;
pub mod encryption;
pub mod media;
pub mod placement;
pub mod pod_template;
pub mod push;
pub(crate) mod schema;
pub mod security;
pub mod spec;
pub mod status;
pub mod web;
pub mod webhooks;

pub use backups::{Backups, Ledger, LogArchive, Restore, Role};
pub use change::{
    AutoGrow, Canary, DeletionPolicy, FailureReplacement, MaintenanceWindow, ScaleIn, Storage,
    UpdateStrategy,
};
pub use cold::ColdTier;
pub use console::{Console, ConsoleOidc, ConsoleRole, ConsoleRoleMapping};
pub use encryption::{Encryption, EncryptionMode};
pub use media::Media;
pub use placement::{Placement, PlacementRule, Rebalancing, RemainingWork, Splitting};
pub use pod_template::PodTemplate;
pub use push::{Apns, Fcm, Push, PushApp, WebPush};
pub use security::{
    Auth, NetworkPolicySettings, Rotation, SecretKey, SecretRef, ServingCertificate, Tls,
    TokenIssuer,
};
pub use spec::{
    AttributeType, ClientService, ImCluster, ImClusterSpec, Monitoring, NodeConfig, PerMember,
    Resources, Search, SearchAttribute, SearchLanguage, ServiceType, Spread, Topology,
    TrafficPolicy,
};
pub use status::{
    BackupsStatus, CertificateStatus, Condition, ImClusterStatus, MemberState, MemberStatus,
    OperationStatus, OperationType, ProblemSeverity, ProblemStatus, ScalingState, ScalingStatus,
    ShardsStatus,
};
pub use status::{
    ImageStatus, RoleStatus, RolloutStatus, RolloutVerdict, StandbyStatus, UpgradeStatus,
};
pub use web::{Route, Web, WebIngress};
pub use webhooks::{FailurePolicy, Review, ReviewKind, WebhookEvent, Webhooks};
