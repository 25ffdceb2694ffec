//! Kubernetes events, as shown by `kubectl describe imc`. An event reports something that happened
//! once; progress is in the status.
//!
//! The reconciler publishes one after each step of its plan, and for warnings. The recorder merges
//! similar events and ignores their notes for that. So `publish` puts what must keep them apart
//! into the field `action`.
//!
//! A *member* is a Pod with its volumes, and a *node* is its identity in the Carillon cluster. The
//! *canary* is the member that gets a change first.

use carillon_crds::ImCluster;
use carillon_operator_plan::{MemberName, NodeState, RoleChange, Step, Volume};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};

use crate::apply::is_namespace_terminating;
use crate::build::FIELD_MANAGER;

/// Maximum length of a note in bytes. The API server rejects longer ones.
const NOTE_BYTES_MAX: usize = 1_000;
/// The same for the field `action`. So normal events merge if their notes differ only after that.
const ACTION_BYTES_MAX: usize = 128;

#[derive(Clone)]
pub struct Events {
    recorder: Recorder,
}

impl Events {
    pub fn new(client: kube::Client, instance: String) -> Events {
        let reporter = Reporter {
            controller: FIELD_MANAGER.to_owned(),
            instance: Some(instance),
        };
        Events {
            recorder: Recorder::new(client, reporter),
        }
    }

    pub async fn normal(&self, cluster: &ImCluster, reason: &str, note: &str) {
        self.publish(cluster, EventType::Normal, reason, note, None)
            .await;
    }

    pub async fn warning(
        &self,
        cluster: &impl Resource<DynamicType = ()>,
        reason: &str,
        note: &str,
    ) {
        self.publish(cluster, EventType::Warning, reason, note, None)
            .await;
    }

    /// Publishes an event for a completed step, if the step is relevant for users.
    pub async fn step(&self, cluster: &ImCluster, step: &Step) {
        if let Some(StepEvent {
            reason,
            member,
            note,
        }) = event_of(step)
        {
            self.publish(cluster, EventType::Normal, reason, &note, member)
                .await;
        }
    }

    /// Publishes an event. A failure is only logged. Events with the same reason, member and action
    /// within a few minutes count as one, which keeps the first note.
    async fn publish(
        &self,
        cluster: &impl Resource<DynamicType = ()>,
        type_: EventType,
        reason: &str,
        note: &str,
        member: Option<&MemberName>,
    ) {
        let shortened = |bytes_max| note[..note.floor_char_boundary(bytes_max)].to_owned();
        let event = Event {
            type_,
            reason: reason.to_owned(),
            note: Some(shortened(NOTE_BYTES_MAX)),
            // The note of a warning may differ with each retry. A warning about a new spec is a new
            // event, so that it does not repeat the note of a corrected mistake.
            action: match (type_, cluster.meta().generation) {
                // Normal events with different notes stay separate.
                (EventType::Normal, _) => shortened(ACTION_BYTES_MAX),
                (EventType::Warning, Some(generation)) => {
                    format!("{reason} in generation {generation}")
                }
                (EventType::Warning, None) => reason.to_owned(),
            },
            secondary: member.map(|member| ObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: Some(member.to_string()),
                namespace: cluster.meta().namespace.clone(),
                ..ObjectReference::default()
            }),
        };
        match self
            .recorder
            .publish(&event, &cluster.object_ref(&()))
            .await
        {
            Ok(()) => {}
            // Such a namespace accepts no new object, and users need no events there.
            Err(error) if is_namespace_terminating(&error) => {}
            Err(error) => tracing::warn!(%error, reason, "cannot publish Kubernetes event"),
        }
    }
}

/// The event for a completed step.
struct StepEvent<'a> {
    reason: &'static str,
    member: Option<&'a MemberName>,
    note: String,
}

/// Returns the event for a step; `None` if users need none.
#[expect(clippy::too_many_lines, reason = "one row for each kind of step")]
fn event_of(step: &Step) -> Option<StepEvent<'_>> {
    let (reason, member, note) = match step {
        Step::CreateVolume {
            member,
            volume: Volume::Data,
            ..
        } => {
            let note = format!("created a volume for {member}");
            ("MemberAdded", Some(member), note)
        }
        Step::CreatePod { member, .. } => {
            let note = format!("created Pod {member}");
            ("PodCreated", Some(member), note)
        }
        Step::DeletePod { member, why, .. } => {
            let note = format!("deleted Pod {member}: {why}");
            ("PodDeleted", Some(member), note)
        }
        Step::StopPods { pods } => {
            let note = format!("deleted {} Pods: spec.hibernated is true", pods.len());
            ("HibernationStarted", None, note)
        }
        Step::GrowVolume { member, bytes, .. } => {
            let size = carillon_crds::quantity::text(*bytes);
            let note = format!("expanding the volume of {member} to {size}");
            ("VolumeExpanding", Some(member), note)
        }
        Step::DeleteVolume {
            member,
            volume: Volume::Data,
            ..
        } => {
            let note = format!("deleted the volume of {member}");
            ("VolumeDeleted", Some(member), note)
        }
        Step::BeginRestore { .. } => {
            let note =
                "verified the backup; the old volumes stay until the restored cluster serves";
            ("RestoreStarted", None, note.to_owned())
        }
        Step::CompleteRestore {
            cluster, replaces, ..
        } => {
            let note = format!("cluster {cluster} serves in place of cluster {replaces}");
            ("RestoreCompleted", None, note)
        }
        Step::DeleteInactiveVolume { name, .. } => {
            let note = format!("deleted the claim {name}, which no member uses");
            ("InactiveVolumeDeleted", None, note)
        }
        Step::SetNodeState {
            node,
            member,
            state,
            ..
        } => {
            let (reason, text) = match state {
                NodeState::Active => ("MemberUncordoned", "is uncordoned"),
                NodeState::Cordoned => ("MemberCordoned", "is cordoned: it gets no new replicas"),
                NodeState::Draining => ("DrainStarted", "is being drained for a restart"),
                NodeState::Decommissioning => (
                    "DecommissionStarted",
                    "is being decommissioned: its replicas move to other members",
                ),
                NodeState::Lost => ("MemberMarkedLost", "is marked as lost"),
            };
            let who = member.as_ref().map(ToString::to_string).unwrap_or_default();
            let note = format!("{who} (node {}) {text}", node.0);
            (reason, member.as_ref(), note)
        }
        Step::ChangeRole(change) => {
            let (reason, note) = match change {
                RoleChange::Promote(_) => ("PromotionRequested", "spec.role asks for a primary"),
                RoleChange::CancelPromotion => ("PromotionCancelled", "spec.role is Standby"),
                RoleChange::Demote => ("DemotionStarted", "spec.role is Standby"),
                RoleChange::CancelDemotion => ("DemotionCancelled", "spec.role asks for a primary"),
            };
            (reason, None, note.to_owned())
        }
        Step::SetCanary {
            member, clients, ..
        } if clients.is_empty() => {
            let note = format!("all clients stay away from {member}, the failed canary");
            ("CanaryEmptied", Some(member), note)
        }
        Step::SetCanary { member, .. } => {
            let note = format!("the clients of spec.updateStrategy.canary connect to {member}");
            ("CanaryStarted", Some(member), note)
        }
        Step::ClearCanary => {
            let note = "all clients connect to any member again";
            ("CanaryEnded", None, note.to_owned())
        }
        Step::UpdateClusterSettings(settings) => {
            let (factor, rules) = (settings.replication_factor, settings.rules.len());
            let note =
                format!("changed the cluster settings: replication factor {factor}, {rules} rules");
            ("SettingsChanged", None, note)
        }
        Step::RemoveNode { node } => {
            let note = format!("removed node {} from the cluster", node.0);
            ("NodeRemoved", None, note)
        }
        // Second volumes follow their data volumes. The other steps only set annotations.
        Step::CreateVolume { .. }
        | Step::DeleteVolume { .. }
        | Step::MarkVolume { .. }
        | Step::MarkRevision { .. }
        | Step::SealPod { .. }
        | Step::ReleaseVolume { .. } => return None,
    };
    Some(StepEvent {
        reason,
        member,
        note,
    })
}
