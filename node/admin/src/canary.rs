//! Converts the canary between the admin API and the meta group.
//!
//! The canary is the first node with a change during a rollout. The chosen users, app versions and
//! percentage of users connect to it, and all other clients stay away.

use carillon_api::error::{Failure, Reason};
use carillon_control::map::{Canary, SetCanary};
use carillon_core::ids::{NodeId, TimestampMs};
use carillon_proto::admin as proto;

/// Checks a request, and returns its command. A request without a canary ends the current one.
pub(super) fn command(
    request: proto::SetCanaryRequest,
    at: TimestampMs,
) -> Result<SetCanary, Failure> {
    let duration_s = request.duration_s;
    let canary = request.canary.map(|canary| Canary {
        node_id: NodeId(canary.node_id),
        users: canary.users,
        app_versions: canary.app_versions,
        percent: canary.percent,
        is_managed: canary.managed,
        expires_at: TimestampMs(at.0 + i64::from(duration_s) * 1_000),
    });
    let problem = canary.as_ref().and_then(|canary| match duration_s {
        0 => Some("duration_s is 0; give at least 1".to_owned()),
        _ => canary.problem(),
    });
    match problem {
        Some(problem) => {
            let message = format!("invalid canary: {problem}");
            Err(Failure::new(Reason::SettingOutOfRange, message))
        }
        None => Ok(SetCanary { canary, at }),
    }
}

pub(super) fn to_proto(canary: &Canary) -> proto::Canary {
    proto::Canary {
        node_id: canary.node_id.0,
        users: canary.users.clone(),
        app_versions: canary.app_versions.clone(),
        percent: canary.percent,
        managed: canary.is_managed,
        expires_at_ms: canary.expires_at.0,
    }
}
