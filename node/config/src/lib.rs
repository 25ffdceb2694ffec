//! The configuration of a node: one TOML file, with environment overrides.
//!
//! `cluster_name`, `data_dir`, `listen`, and either `node_id` with `initial_peers` or `join` are
//! required. All other fields have a default. Unknown fields are errors. An environment variable
//! overrides a field: its name is `CARILLON_NODE__` and the path in upper case with `__` between
//! the parts, for example `CARILLON_NODE__LISTEN__CLIENT=127.0.0.1:7401`. A list is written
//! as in TOML.
//!
//! This crate is the lowest layer of the node's server: all other layers may use it, and it uses
//! none of them.
//!
//! Code map:
//! - This module: [`Config`] and most of its sections. The other sections have modules of their
//!   own.
//! - `checks`: validation. `fit`: sizes and limits that follow the disk and the memory.
//! - [`address`]: URLs of object stores. [`rate_limits`]: the rate limits of clients. [`reserve`]:
//!   the disk reserve. [`consent`]: what users may do to strangers. [`push`]: notifications.
//!
//! Invariant: [`Config::load`] returns only valid configurations.

pub mod address;
mod audit;
mod checks;
mod cidr;
mod clock;
mod cold;
pub mod consent;
mod console;
mod encryption;
mod fit;
mod issuers;
mod ledger;
mod limits;
mod log_archive;
mod media;
mod profiles;
pub mod push;
mod raft;
pub mod rate_limits;
pub mod reports;
pub mod reserve;
mod restore;
mod search;
mod security;
mod storage;
mod telemetry;
mod web;
mod webhooks;

// Only the features of its dependencies are used.
use workspace_hack as _;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use carillon_control::map::{ClusterVersion, NodeInfo, SHARDS_MAX, SupportedVersions};
use carillon_control::placement::Zone;
use carillon_log::failpoint;
use carillon_proto::capacity::DEFAULT_STREAMS_MAX;
use carillon_proto::twin;
use carillon_types::configured::ConcurrentDevices;
use carillon_types::ids::NodeId;
use carillon_types::tenants::Tenancy;
use serde::Deserialize;

pub use carillon_proto::capacity::DRAIN_STREAMS_PER_S_MIN;

pub use crate::audit::AuditConfig;
pub use crate::cidr::Cidr;
pub use crate::clock::ClockConfig;
pub use crate::cold::{ColdConfig, OffloadAfter};
pub use crate::console::{ConsoleConfig, OidcConfig, RoleMapping};
pub use crate::encryption::{BackupsConfig, EncryptionConfig, EncryptionMode};
pub use crate::issuers::{IssuerConfig, key_url};
pub use crate::ledger::LedgerConfig;
pub use crate::limits::LimitConfig;
pub use crate::log_archive::LogArchiveConfig;
pub use crate::media::{MediaConfig, UploadBudget};
pub use crate::raft::RaftConfig;
pub use crate::restore::RestoreConfig;
pub use crate::search::{AttributeType, SearchConfig};
pub use crate::security::{AuthConfig, ClientCertificate, TlsConfig};
pub use crate::storage::{DiskConfig, LogConfig, StoreConfig};
pub use crate::telemetry::{LogFormat, Logging, TracingConfig};
pub use crate::web::WebConfig;
pub use crate::webhooks::{
    FailurePolicy, ReviewConfig, ReviewKind, WebhookEventKind, WebhooksConfig,
};

/// Maximum share of the disk for cached messages of the cold tier: one part in this many.
const COLD_CACHE_PARTS: u64 = 32;
/// Bounds of the default number of shards for each node. One task applies the commands of a shard,
/// so nodes with more cores can use more shards. But each shard adds log entries.
const SHARDS_PER_NODE_MIN: usize = 2;
const SHARDS_PER_NODE_MAX: usize = 8;
/// Cores of a node for each of its shards, between these bounds.
const CORES_PER_SHARD: usize = 2;
/// Prefix of the environment variables that override fields.
const ENVIRONMENT_PREFIX: &str = "CARILLON_NODE";

/// Whether the node requires encryption and authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The node requires both.
    Production,
    /// The node has neither. Without `listen.expose_dev`, it listens on loopback addresses only.
    Development,
}

/// The configuration of a node.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The node's ID, from 1. Never reuse the ID of another node. Left out when the node joins a
    /// cluster, which assigns an ID.
    #[serde(default)]
    pub node_id: u64,
    /// The cluster's name, the same on all nodes. The cluster rejects nodes with another name.
    pub cluster_name: String,
    /// The directory with all data of the node. The node creates it.
    pub data_dir: PathBuf,
    /// Addresses that the node listens on.
    pub listen: Listen,
    /// Addresses that others use to reach this node, if they differ from `listen`.
    #[serde(default)]
    pub advertise: Advertise,
    /// The nodes that create the cluster at its first start, including this one. The same list on
    /// all of them. Left out when the node joins a cluster.
    #[serde(default)]
    pub initial_peers: Vec<InitialPeer>,
    /// The cluster that this node joins, instead of creating one.
    pub join: Option<Join>,
    /// Certificates. Required except in development mode.
    pub tls: Option<TlsConfig>,
    /// Authentication of clients. Without it no client can authenticate. In development mode, a call
    /// needs no credential, and this section makes the node check those that it gets.
    pub auth: Option<AuthConfig>,
    /// Placement of replicas on this node.
    #[serde(default)]
    pub placement: PlacementConfig,
    /// Shards and replicas of the cluster. Only the first start reads this.
    #[serde(default)]
    pub cluster: ClusterShape,
    /// The backup that a new cluster starts with. Only the first start reads this. Default: none.
    pub restore: Option<RestoreConfig>,
    /// Threads that run the node's tasks; 0 is one for each core. Default: 0.
    #[serde(default)]
    pub worker_threads: usize,
    /// The memory that the node may plan with, in bytes. Caches that are not configured grow with
    /// it. Default: the memory limit, if there is one.
    pub memory_budget_bytes: Option<u64>,
    /// Replication.
    #[serde(default)]
    pub raft: RaftConfig,
    /// The Raft log.
    #[serde(default)]
    pub log: LogConfig,
    /// The state store.
    #[serde(default)]
    pub store: StoreConfig,
    /// The disk of `data_dir`.
    #[serde(default)]
    pub disk: DiskConfig,
    /// Bounds for the wall clock.
    #[serde(default)]
    pub clock: ClockConfig,
    /// Limits and rules for clients.
    #[serde(default)]
    pub clients: ClientConfig,
    /// Maximum duration of a graceful stop, without the time in which the node moves its devices
    /// ([`DRAIN_STREAMS_PER_S_MIN`]). Then the node exits. Default: 30s.
    #[serde(default = "default_shutdown_timeout", with = "humantime_serde")]
    pub shutdown_timeout: Duration,
    /// Access for browsers at `listen.web`.
    #[serde(default)]
    pub web: WebConfig,
    /// The login to the web console at `listen.console`.
    #[serde(default)]
    pub console: ConsoleConfig,
    /// The audit log.
    #[serde(default)]
    pub audit: AuditConfig,
    /// Structured logs on standard error.
    #[serde(default)]
    pub logging: Logging,
    /// Traces of a sample of messages.
    #[serde(default)]
    pub tracing: TracingConfig,
    /// Webhooks for the application backend. Default: none.
    pub webhooks: Option<WebhooksConfig>,
    /// Notifications for devices whose app is closed. Default: none.
    pub push: Option<push::PushConfig>,
    /// Storage for files that clients upload. Without it clients cannot upload files.
    pub media: Option<MediaConfig>,
    /// The cold tier. Without it all messages stay on the nodes' disks.
    pub cold: Option<ColdConfig>,
    /// Former values of `cold.store` or `media.store` whose files are lost or no longer wanted, as
    /// the problem `StoreMismatch` names them. Default: none.
    #[serde(default)]
    pub abandoned_stores: Vec<String>,
    /// The stores of backups and of the log archive.
    #[serde(default)]
    pub backups: BackupsConfig,
    /// Continuous log archiving. Without it you can restore backups, but no other point in time.
    pub log_archive: Option<LogArchiveConfig>,
    /// The ledger of erasures and bans. Without it the ledger is in the store of the log archive.
    pub ledger: Option<LedgerConfig>,
    /// Full-text search. Without it search is disabled.
    pub search: Option<SearchConfig>,
}

/// Addresses that the node listens on, `ip:port`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// gRPC for clients.
    pub client: SocketAddr,
    /// gRPC for the other nodes.
    pub peer: SocketAddr,
    /// gRPC for operators, `carillon.admin.v1`. By default this API is at `client`.
    pub admin: Option<SocketAddr>,
    /// For browsers: HTTP with JSON, and WebSockets. Default: none.
    pub web: Option<SocketAddr>,
    /// For the web console: HTTP/1.1. Default: none.
    pub console: Option<SocketAddr>,
    /// HTTP/1.1 for `/metrics`, `/healthz` and `/readyz`.
    pub http: SocketAddr,
    /// In development mode, allows other than loopback addresses for `client`, `web` and `console`.
    #[serde(default)]
    pub expose_dev: bool,
}

/// Addresses that others use to reach this node, `host:port`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Advertise {
    /// Default: `listen.client`.
    pub client: Option<String>,
    /// Default: `listen.peer`.
    pub peer: Option<String>,
    /// The address of `listen.client` that all clients can reach. Clients learn it. Default: none.
    pub public_client: Option<String>,
    /// The same for `listen.web`. Default: none.
    pub public_web: Option<String>,
}

/// One of the nodes that create the cluster.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialPeer {
    /// The node's ID.
    pub node_id: u64,
    /// Its address for other nodes, `host:port`.
    pub peer_address: String,
    /// Its address for clients, `host:port`.
    pub client_address: String,
}

/// The cluster that this node joins.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// Peer addresses of some nodes of the cluster, `host:port`.
    pub peers: Vec<String>,
    /// The output of `carillon admin join-token`.
    pub token: String,
}

/// Placement of replicas on a node.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PlacementConfig {
    /// The node's failure domain. The cluster spreads the replicas of a shard over as many zones as
    /// possible. Default: none; all nodes without a zone count as one zone.
    pub zone: String,
    /// Instead of `zone`: a file with a line `HOST ZONE` for each host.
    pub zones_file: Option<PathBuf>,
    /// This node's host in that file.
    pub host: Option<String>,
    /// The node's share of the replicas, relative to the other nodes, 1 to 10000. Default: 100.
    pub weight: u32,
    /// Disk space for replicas, in bytes. The cluster places no new replica beyond it. Default: no
    /// limit.
    pub capacity_bytes: Option<u64>,
}

impl Default for PlacementConfig {
    fn default() -> Self {
        Self {
            zone: String::new(),
            zones_file: None,
            host: None,
            weight: 100,
            capacity_bytes: None,
        }
    }
}

impl PlacementConfig {
    /// Reads the zone of this node's host from `zones_file`.
    fn look_up_zone(&mut self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| ConfigError::Invalid { field, problem };
        let (file, host) = match (&self.zones_file, &self.host) {
            (Some(file), Some(host)) => (file, host),
            (None, None) => return Ok(()),
            (None, Some(_)) => {
                let problem = "needs placement.zones_file, which has the zone of each host";
                return Err(invalid("placement.host", problem.into()));
            }
            (Some(_), None) => {
                let problem = "needs placement.host, this node's host in the file";
                return Err(invalid("placement.zones_file", problem.into()));
            }
        };
        if !self.zone.is_empty() {
            let problem = "cannot be used with placement.zones_file: remove one of them";
            return Err(invalid("placement.zone", problem.into()));
        }
        let text = std::fs::read_to_string(file).map_err(|error| {
            let problem = format!("cannot read {}: {error}", file.display());
            invalid("placement.zones_file", problem)
        })?;
        if text.is_empty() {
            return Err(ConfigError::ZonesMissing(file.clone()));
        }

        // Lines without a space are ignored.
        let mut lines = text.lines().filter_map(|line| line.split_once(' '));
        let (_, zone) = lines.find(|(name, _)| name == host).ok_or_else(|| {
            let problem = format!("has no line for host {host}");
            invalid("placement.zones_file", problem)
        })?;
        zone.trim().clone_into(&mut self.zone);
        Ok(())
    }
}

/// Shards, replicas and tenants of a new cluster. The first start stores them, and later starts
/// only compare the tenant separator.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterShape {
    /// Number of shards for the 4096 slots, 1 to 4095. Default: two for each initial peer, or half
    /// the number of its cores if that is more, up to eight ([`Config::initial_shards`]).
    pub shards: Option<u32>,
    /// Initial replicas of each shard, 1 to 7, at most the number of initial peers. Default: 3.
    pub replication_factor: u32,
    /// The character after the tenant in each user id and group id: `.`, `_` or `-`. It cannot be
    /// changed, and all nodes need it at each start. Default: none, so there are no tenants.
    pub tenant_separator: Option<char>,
}

impl ClusterShape {
    /// The tenancy of a valid configuration.
    pub fn tenancy(&self) -> Tenancy {
        let tenancy = self.tenant_separator.and_then(Tenancy::with_separator);
        tenancy.unwrap_or_default()
    }
}

impl Default for ClusterShape {
    fn default() -> Self {
        Self {
            shards: None,
            replication_factor: 3,
            tenant_separator: None,
        }
    }
}

/// Limits and rules for clients. Limits that are part of the protocol are constants.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClientConfig {
    /// Interval in which each stream must send something; `Welcome` contains it. Default: 15s.
    #[serde(with = "humantime_serde")]
    pub heartbeat: Duration,
    /// Maximum time until a stream sends `Hello`, and until a gRPC connection begins its first
    /// call. Default: 10s.
    ///
    /// For tests only.
    #[serde(with = "humantime_serde")]
    pub hello_timeout: Duration,
    /// Maximum time for the headers of an HTTP/1.1 request, and the longest pause in the body of
    /// any unary request. Default: 10s.
    ///
    /// For tests only.
    #[serde(with = "humantime_serde")]
    pub request_timeout: Duration,
    /// Time for which a connection to `listen.web` stays open between two requests. It must be
    /// longer than the idle timeout of a load balancer in front of the port. Default: 120s.
    #[serde(with = "humantime_serde")]
    pub web_idle_timeout: Duration,
    /// Addresses of the TCP proxies that may name their client with the PROXY protocol. Default:
    /// none.
    pub proxy_protocol_from: Vec<Cidr>,
    /// Addresses of the HTTP proxies that may name their client in `X-Forwarded-For`. Default: none.
    pub forwarded_for_from: Vec<Cidr>,
    /// Maximum number of connections. A further one evicts an unused one, or is closed at once.
    /// Default: as many as the memory and the limit of open files allow, at most 500000.
    pub connections_max: Option<usize>,
    /// Maximum number of streams and waiting calls. Further ones fail with RESOURCE_EXHAUSTED.
    /// Default: as many as the memory allows, at most 500000.
    pub sessions_max: Option<usize>,
    /// Maximum number of streams and waiting calls of one user on this node. Further ones fail with
    /// RESOURCE_EXHAUSTED. Default: 20.
    pub streams_per_user_max: usize,
    /// Maximum queue size in bytes of a stream that does not read. Beyond it the client gets
    /// `Resync`. Default: 1048576.
    pub session_queue_bytes_max: usize,
    /// Maximum size of one user's requests, unread responses and queued frames on this node, in
    /// bytes. Default: 16777216.
    pub user_bytes_max: usize,
    /// Timeout of calls without a deadline. Default: 10s.
    #[serde(with = "humantime_serde")]
    pub call_timeout: Duration,
    /// Shortest time over which a drained node disconnects its streams. Many streams take longer
    /// ([`DRAIN_STREAMS_PER_S_MIN`]). Default: 10s.
    #[serde(with = "humantime_serde")]
    pub drain_time: Duration,
    /// Maximum number of streams per second that the node redirects for balance, proximity or a
    /// canary. 0: none. Default: 500.
    pub redirects_per_s: u32,
    /// Time in which senders may edit and delete a message. Owners and admins of a group may always
    /// delete. The same on all nodes. Default: 24h.
    #[serde(with = "humantime_serde")]
    pub message_change_window: Duration,
    /// Whether users may write to users who are no contacts of theirs, and have neither written to
    /// them nor sent them a contact request. A user's `can_message` overrides it. The same on all
    /// nodes. Default: true.
    pub allow_messages_from_non_contacts: bool,
    /// Who may add users to groups unless their `can_add` says otherwise: `everyone`, `contacts` or
    /// `nobody`. The same on all nodes. Default: `contacts`, in development mode `everyone`.
    pub can_add: Option<consent::WhoConfig>,
    /// Groups of all kinds that a user may be in. 0: no limit. Application backends can add a user
    /// to more. The same on all nodes. Default: 2,000, in development mode no limit.
    pub groups_max: Option<u32>,
    /// Bytes that a user may store in a day, apart from files. 0: no limit. Application backends
    /// have no limit. The same on all nodes. Default: 100 MiB, in development mode no limit.
    pub stored_bytes_per_day: Option<u64>,
    /// Streams that the users and tenant keys of one tenant may have on a node. 0, the default: no
    /// limit. `UpdateTenant` overrides this and the next two for one tenant.
    pub tenant_streams_max: u32,
    /// Messages per second that they may send through a node. 0, the default: no limit.
    pub tenant_sends_per_s: u32,
    /// Bytes that they may store in a UTC day, including files. 0, the default: no limit. The same on
    /// all nodes.
    pub tenant_stored_bytes_per_day: u64,
    /// Whether `SearchProfiles` finds users unless their `searchable` says otherwise. The same on
    /// all nodes. Default: false.
    pub searchable: bool,
    /// Strangers whom a user may contact in a day. 0: no limit. Application backends have no limit.
    /// The same on all nodes. Default: 50, in development mode no limit.
    pub new_contacts_per_day: Option<u32>,
    /// Reports that a user may make in a day. 0: no limit. Application backends have no limit. The
    /// same on all nodes. Default: 20, in development mode no limit.
    pub reports_per_day: Option<u32>,
    /// Attributes of messages, conversations and profiles that only application backends set.
    /// Default: none.
    pub reserved_attributes: Vec<String>,
    /// Calls of `Chat` that only application backends make, such as `AddMembers`. Default: none.
    pub reserved_calls: Vec<String>,
    /// Kinds of conversations that only application backends begin. `thread` turns threads off for
    /// users. Default: none.
    pub reserved_kinds: Vec<consent::KindConfig>,
    /// Beginnings of the group ids that only application backends choose. Default: none.
    pub reserved_prefixes: Vec<String>,
    /// Fields of their profile that no user can change: `name`, `avatar_url`, `status`, `attributes`
    /// for all attributes, or `attributes.NAME` for one. The same on all nodes. Default: none.
    pub locked_profile_fields: Vec<String>,
    /// Messages of a user per second on this node, with bursts of ten times as many. Further ones
    /// fail with RESOURCE_EXHAUSTED. 0: no limit. Application backends have no limit. Default: 20,
    /// in development mode no limit.
    pub sends_per_s: Option<u32>,
    /// The same for all other calls. Default: 50, in development mode no limit.
    pub calls_per_s: Option<u32>,
    /// Estimated processor time of a user's calls per second, in milliseconds. Default: 100, in
    /// development mode no limit unless `calls_per_s` is set.
    pub work_ms_per_s: Option<u32>,
    /// Messages of one device per second. Default: 15, in development mode no limit.
    pub device_sends_per_s: Option<u32>,
    /// The same for all other calls. Default: 40, in development mode no limit.
    pub device_calls_per_s: Option<u32>,
    /// Messages that users send to one conversation through this node per second, with bursts of
    /// ten times as many. 0: no limit. Default: 500, in development mode no limit.
    pub conversation_sends_per_s: Option<u32>,
    /// Other limits for single users, conversations and methods. Default: none.
    pub limits: Vec<LimitConfig>,
    /// Minimum time that a user's inbox keeps an entry; 0s: no limit. A change applies to new
    /// entries. The same on all nodes. Default: 30d.
    #[serde(with = "humantime_serde")]
    pub inbox_ttl: Duration,
    /// Task delay, for a whole second, from which the node rejects new connections and streams;
    /// from twice this delay it also rejects reads (see `carillon_ports::overload`). Also the latency
    /// of all sends to a shard from which the node rejects some of them. 0s: never, and the node also
    /// turns no streams away when too many wait to start. Default: 250ms.
    #[serde(with = "humantime_serde")]
    pub load_shedding_delay: Duration,
    /// Devices of a user that may be connected at the same time: `unlimited`, `one_per_platform` or
    /// `one`. The newest connection stays. The same on all nodes. Default: `unlimited`.
    pub concurrent_devices: ConcurrentDevicesConfig,
}

/// Devices of a user that may be connected at the same time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConcurrentDevicesConfig {
    /// All devices.
    #[default]
    Unlimited,
    /// One device of each platform.
    OnePerPlatform,
    /// One device.
    One,
}

impl From<ConcurrentDevicesConfig> for ConcurrentDevices {
    fn from(concurrent_devices: ConcurrentDevicesConfig) -> Self {
        twin!(concurrent_devices, ConcurrentDevicesConfig => ConcurrentDevices {
            Unlimited, OnePerPlatform, One,
        })
    }
}

impl ClientConfig {
    /// The limit of connections. [`Config::fit_default_streams`] adapts its default to the machine.
    pub fn connections_max(&self) -> usize {
        self.connections_max.unwrap_or(DEFAULT_STREAMS_MAX as usize)
    }

    /// The limit of streams. [`Config::fit_default_streams`] adapts its default to the machine.
    pub fn sessions_max(&self) -> usize {
        self.sessions_max.unwrap_or(DEFAULT_STREAMS_MAX as usize)
    }
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_secs(15),
            hello_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(10),
            web_idle_timeout: Duration::from_secs(120),
            proxy_protocol_from: Vec::new(),
            forwarded_for_from: Vec::new(),
            connections_max: None,
            sessions_max: None,
            streams_per_user_max: 20,
            session_queue_bytes_max: 1 << 20,
            user_bytes_max: 16 << 20,
            call_timeout: Duration::from_secs(10),
            drain_time: Duration::from_secs(10),
            redirects_per_s: 500,
            message_change_window: Duration::from_secs(24 * 60 * 60),
            allow_messages_from_non_contacts: true,
            can_add: None,
            groups_max: None,
            stored_bytes_per_day: None,
            tenant_streams_max: 0,
            tenant_sends_per_s: 0,
            tenant_stored_bytes_per_day: 0,
            searchable: false,
            new_contacts_per_day: None,
            reports_per_day: None,
            reserved_attributes: Vec::new(),
            reserved_calls: Vec::new(),
            reserved_kinds: Vec::new(),
            reserved_prefixes: Vec::new(),
            locked_profile_fields: Vec::new(),
            sends_per_s: None,
            calls_per_s: None,
            work_ms_per_s: None,
            device_sends_per_s: None,
            device_calls_per_s: None,
            conversation_sends_per_s: None,
            limits: Vec::new(),
            inbox_ttl: Duration::from_secs(30 * 24 * 60 * 60),
            load_shedding_delay: Duration::from_millis(250),
            concurrent_devices: ConcurrentDevicesConfig::default(),
        }
    }
}

/// The newest cluster version that this release supports. Upgrade tests activate the failpoint
/// `cluster.next_version`: then the node also supports the version after it.
pub fn newest_version() -> ClusterVersion {
    match failpoint::hit_io("cluster.next_version") {
        // An active failpoint returns an error. Here that is only a switch.
        Ok(()) => ClusterVersion::MAX,
        Err(_) => ClusterVersion::MAX.next(),
    }
}

/// Why this release cannot apply log entries of a cluster version, and what to do; none if it can.
pub fn unsupported_reason(version: ClusterVersion) -> Option<String> {
    SupportedVersions::through(newest_version()).unsupported_reason(version)
}

/// The value of an environment variable, if it is a list in TOML.
fn parse_list(text: &str) -> Option<config::Value> {
    let file = config::File::from_str(&format!("list = {text}"), config::FileFormat::Toml);
    let value = config::Source::collect(&file).ok()?.remove("list")?;
    matches!(value.kind, config::ValueKind::Array(_)).then_some(value)
}

fn default_shutdown_timeout() -> Duration {
    Duration::from_secs(30)
}

/// Why a configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read, or a field is unknown, missing or of the wrong type.
    #[error("cannot read configuration {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: config::ConfigError,
    },
    /// `placement.zones_file` is empty. On Kubernetes it is, until the operator has seen the Pod's
    /// Kubernetes node.
    #[error("placement.zones_file {0} is empty")]
    ZonesMissing(PathBuf),
    /// A field has an invalid value.
    #[error("configuration field {field}: {problem}")]
    Invalid {
        /// The field's path.
        field: &'static str,
        /// What is wrong, and a valid value.
        problem: String,
    },
}

/// Removes the text of the file from an error. A line of it may hold the join token or a password.
fn without_input(error: config::ConfigError) -> config::ConfigError {
    use config::ConfigError::{FileParse, Message, Type};
    match error {
        // The lines that show the input have a `|` after their optional number.
        FileParse { cause, .. } => {
            let is_margin = |character: char| character.is_ascii_digit() || character == ' ';
            let text = cause.to_string();
            let lines = text.lines();
            let lines = lines.filter(|line| !line.trim_start_matches(is_margin).starts_with('|'));
            Message(lines.collect::<Vec<_>>().join(": "))
        }
        Type { expected, key, .. } => {
            let field = key.as_deref().unwrap_or("a field");
            Message(format!("{field} must be {expected}"))
        }
        // Serde's form is `invalid type: string "TEXT", expected …`.
        other => {
            let text = other.to_string();
            // The form of the library is `enum NAME does not have variant constructor TEXT`.
            if text.contains(" does not have variant constructor ") {
                let key = text.rsplit_once(" for key ").map(|(_, key)| key);
                let field = key.unwrap_or("a field");
                return Message(format!(
                    "{field} has an unknown value; see docs/reference/configuration.md"
                ));
            }

            // Keep the text before and after the quoted input.
            let before = text.split_once(" \"").map(|(before, _)| before);
            let after = text.rsplit_once("\", expected").map(|(_, after)| after);
            match before.zip(after) {
                Some((before, after)) => Message(format!("{before}, expected{after}")),
                None => other,
            }
        }
    }
}

impl Config {
    /// Reduces sizes that do not fit on a disk of this size.
    pub fn fit(&mut self, disk_bytes: u64) {
        fit::fit(&mut self.log, &mut self.store, disk_bytes);
        if let Some(cold) = &mut self.cold {
            cold.disk_cache_bytes = cold.disk_cache_bytes.min(disk_bytes / COLD_CACHE_PARTS);
        }
    }

    /// Sets the limits of connections and streams that are not configured, for a machine with this
    /// much memory.
    /// Call it before [`Self::fit_memory`], after which both limits look configured.
    pub fn fit_default_streams(&mut self, memory_bytes: u64) {
        fit::fit_default_streams(&mut self.clients, memory_bytes);
    }

    /// Lets the caches that are not configured grow with `memory_budget_bytes`, or without it with
    /// the memory limit. They never plan with more than the limit or the machine has.
    /// Call it before [`Self::fit_memory`], after which they look configured.
    pub fn fit_default_caches(&mut self, limit_bytes: Option<u64>, machine_bytes: Option<u64>) {
        // Other programs may need the machine's memory, so that alone lets no cache grow.
        if let Some(budget_bytes) = self.memory_budget_bytes.or(limit_bytes) {
            let bounds = limit_bytes.into_iter().chain(machine_bytes);
            fit::fit_default_caches(&mut self.store, bounds.fold(budget_bytes, u64::min));
        }
    }

    /// Reduces caches, buffers and the number of streams that do not fit under this memory limit.
    pub fn fit_memory(&mut self, memory_bytes: u64) {
        fit::fit_memory(self, memory_bytes);
    }

    /// Reads the file, applies the environment variables, and validates the result.
    pub fn load(path: &Path, mode: Mode) -> Result<Self, ConfigError> {
        let environment = config::Environment::with_prefix(ENVIRONMENT_PREFIX);
        let mut config = Self::read(path, environment)?;
        // The lookup sets `placement.zone`, so it precedes the validation.
        config.placement.look_up_zone()?;
        config.validate(mode)?;
        Ok(config)
    }

    /// Like [`Config::load`], but does not read `placement.zones_file`. That file may change while
    /// the node runs, and must not make its liveness probe fail.
    pub fn load_without_zone(path: &Path, mode: Mode) -> Result<Self, ConfigError> {
        let config = Self::read(path, config::Environment::with_prefix(ENVIRONMENT_PREFIX))?;
        config.validate(mode)?;
        Ok(config)
    }

    fn read(path: &Path, environment: config::Environment) -> Result<Self, ConfigError> {
        let read = |source| ConfigError::Read {
            path: path.to_owned(),
            source: without_input(source),
        };
        let environment = environment
            .prefix_separator("__")
            .separator("__")
            .try_parsing(true);
        let variables = config::Source::collect(&environment).map_err(read)?;
        let mut builder = config::Config::builder()
            .add_source(config::File::from(path).format(config::FileFormat::Toml))
            .add_source(environment);
        // The library reads no lists from variables, so those that are lists in TOML are set again.
        for (key, value) in variables {
            if let Some(list) = parse_list(&value.to_string()) {
                builder = builder.set_override(key, list).map_err(read)?;
            }
        }
        builder
            .build()
            .and_then(config::Config::try_deserialize)
            .map_err(read)
    }

    /// The number of shards of a new cluster with this number of nodes. The default assumes that
    /// all nodes have as many cores as this one.
    pub fn initial_shards(&self, nodes: usize) -> u32 {
        if let Some(shards) = self.cluster.shards {
            return shards;
        }
        let cores = match self.worker_threads {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            threads => threads,
        };
        let per_node = (cores / CORES_PER_SHARD).clamp(SHARDS_PER_NODE_MIN, SHARDS_PER_NODE_MAX);
        u32::try_from(nodes * per_node).map_or(SHARDS_MAX, |shards| shards.min(SHARDS_MAX))
    }

    /// This node's id.
    pub fn node(&self) -> NodeId {
        NodeId(self.node_id)
    }

    /// The cluster versions that this node supports.
    pub fn supported(&self) -> SupportedVersions {
        SupportedVersions::through(newest_version())
    }

    /// The address of this node for clients.
    pub fn client_address(&self) -> String {
        self.advertise
            .client
            .clone()
            .unwrap_or_else(|| self.listen.client.to_string())
    }

    /// The address of this node for other nodes.
    pub fn peer_address(&self) -> String {
        self.advertise
            .peer
            .clone()
            .unwrap_or_else(|| self.listen.peer.to_string())
    }

    /// The registry entry of this node.
    /// `identity` is the random text that the node creates when its disk is empty.
    pub fn node_info(&self, identity: &str) -> NodeInfo {
        NodeInfo {
            node_id: self.node(),
            identity: identity.to_owned(),
            client_address: self.client_address(),
            peer_address: self.peer_address(),
            zone: Zone(self.placement.zone.clone()),
            weight: self.placement.weight,
            capacity_bytes: self.placement.capacity_bytes.unwrap_or(u64::MAX),
        }
    }
}

#[cfg(test)]
mod tests;
