//! Human-readable names of enum values: `MOVE_PHASE_CATCHING_UP` is "catching up".

use std::fmt;

use crate::admin::{
    DrainPhase, Health, MergePhase, MergeReason, MovePhase, MoveReason, NodeState, Problem,
    ProblemKind, Severity, ShardState, SplitReason,
};

macro_rules! display_without_prefix {
    ($($name:ident: $prefix:literal,)+) => {
        $(
            impl fmt::Display for $name {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    let name = self.as_str_name();
                    let name = name.strip_prefix($prefix).unwrap_or(name);
                    f.pad(&name.to_lowercase().replace('_', " "))
                }
            }
        )+
    };
}

display_without_prefix! {
    DrainPhase: "DRAIN_PHASE_",
    Health: "HEALTH_",
    MergePhase: "MERGE_PHASE_",
    MergeReason: "MERGE_REASON_",
    MovePhase: "MOVE_PHASE_",
    MoveReason: "MOVE_REASON_",
    NodeState: "NODE_STATE_",
    Severity: "SEVERITY_",
    ShardState: "SHARD_STATE_",
    SplitReason: "SPLIT_REASON_",
}

impl ProblemKind {
    /// The name in metrics, such as `NodeDown`. Alerts and runbooks put `Carillon` before it.
    pub fn name(self) -> String {
        format!("{self:?}")
    }
}

impl Problem {
    /// Creates a problem with the runbook of its kind, and without nodes and shards.
    pub fn new(kind: ProblemKind, severity: Severity, message: String, action: &str) -> Self {
        Self {
            kind: kind.into(),
            severity: severity.into(),
            node_ids: Vec::new(),
            shard_ids: Vec::new(),
            message,
            action: action.to_owned(),
            runbook: format!("docs/operate/runbooks/Carillon{}.md", kind.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enum_value_is_shown_in_words() {
        assert_eq!(MovePhase::CatchingUp.to_string(), "catching up");
        assert_eq!(format!("{:>7}", NodeState::Lost), "   lost");
    }

    #[test]
    fn each_kind_of_problem_has_a_runbook() {
        for kind in (1..).map_while(|number| ProblemKind::try_from(number).ok()) {
            let runbook = Problem::new(kind, Severity::Info, String::new(), "").runbook;
            let path = std::path::Path::new("../..").join(&runbook);
            assert!(path.exists(), "{runbook} is missing");
        }
    }
}
