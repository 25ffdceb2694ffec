//! Conditions of a status. Pure.
//!
//! The operator derives all conditions of a resource in each reconciliation, and writes the status
//! only if it differs. So [`with_times`] reuses the earlier times: otherwise each reconciliation
//! would write, and trigger the next one.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// A condition without its times.
pub struct ConditionState {
    pub kind: &'static str,
    pub holds: bool,
    /// The status is `Unknown`, whatever `holds` says.
    pub is_unknown: bool,
    pub reason: String,
    pub message: String,
}

pub fn condition_state(
    kind: &'static str,
    holds: bool,
    reason: &str,
    message: impl Into<String>,
) -> ConditionState {
    ConditionState {
        kind,
        holds,
        is_unknown: false,
        reason: reason.to_owned(),
        message: message.into(),
    }
}

/// Adds the times. A condition whose status is unchanged keeps its transition time.
pub fn with_times(
    states: impl IntoIterator<Item = ConditionState>,
    generation: Option<i64>,
    now: &Time,
    before: &[Condition],
) -> Vec<Condition> {
    let with_time = |state: ConditionState| {
        let status = match (state.is_unknown, state.holds) {
            (true, _) => "Unknown",
            (false, true) => "True",
            (false, false) => "False",
        };
        let mut before = before.iter();
        let same = before.find(|known| known.type_ == state.kind && known.status == status);
        Condition {
            type_: state.kind.to_owned(),
            status: status.to_owned(),
            reason: state.reason,
            message: state.message,
            observed_generation: generation,
            last_transition_time: same
                .map_or(now, |known| &known.last_transition_time)
                .clone(),
        }
    };
    states.into_iter().map(with_time).collect()
}
