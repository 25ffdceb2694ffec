//! The clients of a canary.

use carillon_operator_plan::{
    Canary, CanaryClients, DesiredState, NodeId, ObservedState, Revision, Step, plan,
};

use super::{NOW_S, desired, member, observed, of, pod_of};

fn clients() -> CanaryClients {
    CanaryClients {
        percent: 10,
        ..CanaryClients::default()
    }
}

/// Member 1 has soaked for 60 of 300 s.
fn soaking() -> (DesiredState, ObservedState) {
    let (mut wanted, mut seen) = (desired(3), observed(3));
    wanted.update_strategy.soak_s = Some(300);
    wanted.update_strategy.canary_clients = Some(clients());
    for index in [0, 2] {
        pod_of(&mut seen, index).revision = Revision("old".to_owned());
    }
    pod_of(&mut seen, 1).ready_since_s = Some(NOW_S - 60);
    (wanted, seen)
}

fn set_canary(seen: &mut ObservedState, is_managed: bool) {
    seen.cluster.as_mut().expect("reachable").canary = Some(Canary {
        node: NodeId(2),
        clients: clients(),
        is_managed,
    });
}

#[test]
fn canary_gets_its_clients_once_for_the_rest_of_its_soak() {
    let (wanted, mut seen) = soaking();
    let set = Step::SetCanary {
        node: NodeId(2),
        member: member(1),
        clients: clients(),
        duration_s: 240,
    };
    assert_eq!(plan(&wanted, &seen).steps, [set]);
    set_canary(&mut seen, true);
    assert_eq!(plan(&wanted, &seen).steps, []);
}

#[test]
fn failed_canary_has_no_clients_until_its_pod_is_replaced() {
    let failures: [fn(&mut ObservedState); 2] = [
        |seen| pod_of(seen, 1).restarts = 1,
        |seen| of(seen, 1).requests_failed = 600,
    ];
    for fail in failures {
        let (mut wanted, mut seen) = soaking();
        set_canary(&mut seen, true);
        fail(&mut seen);
        let emptied = Step::SetCanary {
            node: NodeId(2),
            member: member(1),
            clients: CanaryClients::default(),
            duration_s: 86_400,
        };
        let steps = plan(&wanted, &seen).steps;
        assert!(steps.contains(&emptied), "{steps:?}");

        let canary = &mut seen.cluster.as_mut().expect("reachable").canary;
        canary.as_mut().expect("set").clients = CanaryClients::default();
        assert!(!plan(&wanted, &seen).steps.contains(&emptied));
        wanted.revision = Revision("old".to_owned());
        assert!(!plan(&wanted, &seen).steps.contains(&Step::ClearCanary));
        pod_of(&mut seen, 1).revision = wanted.revision.clone();
        assert!(plan(&wanted, &seen).steps.contains(&Step::ClearCanary));
    }
}

#[test]
fn canary_is_cleared_after_its_soak_or_a_rollback() {
    let changes: [fn(&mut DesiredState, &mut ObservedState); 3] = [
        |_, seen| pod_of(seen, 1).ready_since_s = Some(NOW_S - 300),
        |wanted, _| wanted.revision = Revision("old".to_owned()),
        |wanted, _| wanted.update_strategy.canary_clients = None,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        for is_managed in [true, false] {
            let (mut wanted, mut seen) = soaking();
            set_canary(&mut seen, is_managed);
            change(&mut wanted, &mut seen);
            let steps = plan(&wanted, &seen).steps;
            let clears = steps.contains(&Step::ClearCanary);
            assert_eq!(clears, is_managed, "change {number}: {steps:?}");
        }
    }
}
