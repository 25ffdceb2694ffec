//! Standbys, promotions and demotions.

use carillon_operator_plan::{
    BlockerKind, ClusterRole, DesiredState, ObservedState, Promotion, RoleChange, Step, plan,
};

use super::{desired, observed};

fn with_role(role: ClusterRole) -> ObservedState {
    let mut seen = observed(3);
    seen.cluster.as_mut().expect("the cluster answers").role = role;
    seen
}

fn standby(promotion: Option<Promotion>) -> ClusterRole {
    ClusterRole::Standby {
        promotion,
        loaded_percent: None,
    }
}

#[test]
fn standby_scales_like_any_cluster() {
    let (primary, seen) = (observed(3), with_role(standby(None)));
    assert!(plan(&desired(3), &seen).is_empty());
    assert_eq!(plan(&desired(5), &seen), plan(&desired(5), &primary));
}

/// A failed creation ends the reconciliation.
#[test]
fn failover_comes_before_new_members() {
    let wanted = DesiredState {
        promotion: Some(Promotion::Failover),
        ..desired(5)
    };
    let steps = plan(&wanted, &with_role(standby(None))).steps;
    let promote = RoleChange::Promote(Promotion::Failover);
    assert_eq!(steps.first(), Some(&Step::ChangeRole(promote)));
}

#[test]
fn role_follows_the_spec() {
    use BlockerKind::{ChangingRole, Restoring, WrongRole};
    use ClusterRole::{Demoted, Demoting, Primary, Promoting, Resuming};
    use RoleChange::{CancelDemotion, CancelPromotion, Demote, Promote};
    let (planned, forced) = (Some(Promotion::Switchover), Some(Promotion::Failover));
    let replaced = || ClusterRole::Replaced {
        by: "two".to_owned(),
    };
    let loading = ClusterRole::Standby {
        promotion: None,
        loaded_percent: Some(40),
    };
    let waits = Some(ChangingRole);
    for (role, promotion, demoted, change, blocker) in [
        (loading, None, false, None, Some(Restoring)),
        (standby(None), planned, false, planned.map(Promote), None),
        (standby(planned), planned, false, None, waits),
        (standby(planned), forced, false, forced.map(Promote), waits),
        (standby(planned), None, false, Some(CancelPromotion), waits),
        (standby(forced), None, false, None, waits),
        (standby(forced), planned, false, None, waits),
        (standby(None), None, true, None, Some(WrongRole)),
        (Promoting, None, false, None, waits),
        (Primary, planned, false, None, None),
        (Primary, planned, true, Some(Demote), None),
        (Demoting, None, true, None, waits),
        (Demoted, None, true, None, None),
        (Demoted, None, false, Some(CancelDemotion), None),
        (Resuming, None, true, None, waits),
        (replaced(), None, true, None, None),
        (replaced(), None, false, None, Some(WrongRole)),
    ] {
        let wanted = DesiredState {
            promotion,
            demoted,
            ..desired(3)
        };
        let case = format!("{role:?} with {promotion:?}, demoted: {demoted}");
        let plan = plan(&wanted, &with_role(role));
        assert_eq!(
            plan.steps,
            Vec::from_iter(change.map(Step::ChangeRole)),
            "{case}"
        );
        assert_eq!(
            plan.blockers.first().map(|first| first.kind),
            blocker,
            "{case}"
        );
    }
}
