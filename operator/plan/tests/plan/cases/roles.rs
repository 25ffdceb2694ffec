//! Standbys, promotions and demotions.

use carillon_operator_plan::{
    BlockerKind, ClusterRole, DesiredState, ObservedState, Preflight, Promotion, Role, RoleChange,
    Step, was_standby,
};

use super::{desired, is_blocked_by, observed, plan};

fn asking(role: Role, nodes: u32) -> DesiredState {
    DesiredState {
        role,
        ..desired(nodes)
    }
}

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
    assert!(plan(&asking(Role::Standby, 3), &seen).is_empty());
    assert_eq!(
        plan(&asking(Role::Standby, 5), &seen),
        plan(&desired(5), &primary)
    );
}

/// A failed creation ends the reconciliation.
#[test]
fn failover_comes_before_new_members() {
    let wanted = asking(Role::PrimaryByFailover, 5);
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
    let (primary, passive, failover) = (Role::Primary, Role::Standby, Role::PrimaryByFailover);
    for (role, asked, change, blocker) in [
        (loading, passive, None, Some(Restoring)),
        (standby(None), passive, None, None),
        (standby(None), primary, planned.map(Promote), None),
        (standby(planned), primary, None, waits),
        (standby(planned), failover, forced.map(Promote), waits),
        (standby(planned), passive, Some(CancelPromotion), waits),
        (standby(forced), passive, None, waits),
        (standby(forced), primary, None, waits),
        (Promoting, passive, None, waits),
        (Primary, primary, None, None),
        (Primary, failover, None, None),
        (Primary, passive, Some(Demote), None),
        (Demoting, passive, None, waits),
        (Demoted, passive, None, None),
        (Demoted, primary, Some(CancelDemotion), None),
        (Resuming, passive, None, waits),
        (replaced(), passive, None, None),
        (replaced(), primary, None, Some(WrongRole)),
        (replaced(), failover, None, Some(WrongRole)),
    ] {
        let wanted = asking(asked, 3);
        let case = format!("{role:?} with {asked:?}");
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

/// An administrator has promoted the standby, or a GitOps tool has set its role back.
#[test]
fn promoted_standby_is_demoted_only_after_the_spec_has_said_primary() {
    let (mut wanted, primary) = (asking(Role::Standby, 3), observed(3));
    let silent = ObservedState {
        cluster: Err("no member answered".to_owned()),
        ..observed(3)
    };
    for seen in [&with_role(standby(None)), &silent, &primary] {
        wanted.was_standby = Some(was_standby(&wanted, seen));
    }
    let stalled = plan(&wanted, &primary);
    assert_eq!(stalled.steps, []);
    assert!(is_blocked_by(&stalled, BlockerKind::WrongRole));
    wanted.role = Role::Primary;
    assert!(plan(&wanted, &primary).is_empty());
    wanted.was_standby = Some(was_standby(&wanted, &primary));
    wanted.role = Role::Standby;
    let steps = plan(&wanted, &primary).steps;
    assert_eq!(steps, [Step::ChangeRole(RoleChange::Demote)]);
}

#[test]
fn no_cluster_is_created_with_a_role_that_remains_from_an_earlier_one() {
    let nothing = ObservedState {
        existing_cluster_id: None,
        cluster: Err("no member answered".to_owned()),
        ..observed(0)
    };
    for (role, restores, is_created) in [
        (Role::Standby, true, true),
        (Role::Standby, false, false),
        (Role::Primary, true, true),
        (Role::PrimaryByFailover, true, false),
        (Role::PrimaryByFailover, false, true),
    ] {
        let wanted = DesiredState {
            restores,
            ..asking(role, 3)
        };
        let plan = plan(&wanted, &nothing);
        assert_eq!(plan.steps.is_empty(), !is_created, "{role:?}: {plan:?}");
        assert_eq!(is_blocked_by(&plan, BlockerKind::WrongRole), !is_created);
    }
}

#[test]
fn cluster_keeps_its_role_while_a_restore_in_place_is_checked() {
    let wanted = DesiredState {
        preflight: Preflight::Running,
        ..desired(3)
    };
    for role in [standby(None), ClusterRole::Demoted] {
        let mut seen = with_role(role);
        seen.awaits_restore = true;
        assert_eq!(plan(&wanted, &seen).steps, []);
    }
}
