//! The clients of a canary, and rollbacks.

use carillon_operator_plan::{
    BlockerKind, Canary, CanaryClients, DesiredState, NodeId, NodeState, ObservedState, Revision,
    Step, rolled_out,
};

use super::{NOW_S, desired, is_blocked_by, member, observed, of, plan, pod_of, set_state};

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

fn revision(name: &str) -> Revision {
    Revision(name.to_owned())
}

/// Members with these revisions, and the status after the operator has seen them.
fn run(wanted: &mut DesiredState, revisions: &[&str]) -> ObservedState {
    let mut seen = observed(wanted.nodes);
    for (pod, name) in seen.pods.values_mut().zip(revisions) {
        pod.revision = revision(name);
        pod.ready_since_s = Some(NOW_S - 60);
    }
    wanted.rolled_out = rolled_out(wanted, &seen);
    seen
}

fn careful(nodes: u32) -> DesiredState {
    DesiredState {
        update_strategy: soaking().0.update_strategy,
        ..desired(nodes)
    }
}

#[test]
fn rollback_waits_for_no_canary_at_any_stage() {
    let troubles: [fn(&mut ObservedState, u32); 3] = [
        |_, _| (),
        |seen, index| pod_of(seen, index).restarts = 1,
        |seen, index| of(seen, index).requests_failed = 600,
    ];
    for nodes in [2, 3, 5] {
        for upgraded in 1..=nodes {
            for (number, trouble) in troubles.into_iter().enumerate() {
                let mut wanted = careful(nodes);
                let mut revisions = vec!["old"; nodes as usize];
                run(&mut wanted, &revisions);
                revisions[..upgraded as usize].fill("new");
                run(&mut wanted, &revisions);
                wanted.revision = revision("old");
                for left in (0..upgraded as usize).rev() {
                    let mut seen = run(&mut wanted, &revisions);
                    (0..nodes).for_each(|index| trouble(&mut seen, index));
                    let plan = plan(&wanted, &seen);
                    assert!(
                        matches!(
                            plan.steps[..],
                            [Step::SetNodeState {
                                state: NodeState::Draining,
                                ..
                            }]
                        ),
                        "trouble {number}, {revisions:?}: {plan:?}"
                    );
                    revisions[left] = "old";
                }
            }
        }
    }
}

#[test]
fn rollback_waits_for_no_canary_when_an_earlier_operator_built_the_pods() {
    let mut wanted = careful(3);
    run(&mut wanted, &["old"; 3]);
    let mut seen = run(&mut wanted, &["old", "new", "old"]);
    seen.pods.values_mut().for_each(|pod| pod.restarts = 1);
    (wanted.revision, wanted.tolerated) = (revision("rebuilt"), [revision("old")].into());
    let steps = plan(&wanted, &seen).steps;
    assert_eq!(steps, [set_state(1, NodeState::Draining)]);
}

#[test]
fn revision_gets_a_canary_unless_all_members_have_run_it() {
    let (old, first) = (["old"; 3], ["old", "new", "old"]);
    // A first attempt, a corrected spec, a second attempt, and one after a complete rollback.
    for history in [
        vec![old],
        vec![old, ["old", "bad", "old"]],
        vec![old, first, old],
        vec![old, ["new"; 3], old],
    ] {
        let mut wanted = careful(3);
        for revisions in &history {
            run(&mut wanted, revisions);
        }
        let mut seen = run(&mut wanted, &first);
        let waits = |seen: &ObservedState, kind| is_blocked_by(&plan(&wanted, seen), kind);
        assert!(waits(&seen, BlockerKind::Soaking), "{history:?}");
        pod_of(&mut seen, 1).restarts = 1;
        assert!(waits(&seen, BlockerKind::CanaryFailed), "{history:?}");
    }
}

#[test]
fn status_keeps_few_revisions_and_none_of_a_canary_that_runs_alone() {
    let mut wanted = desired(3);
    for name in ["a", "b", "c", "d", "e"] {
        run(&mut wanted, &[name; 3]);
    }
    let mut seen = run(&mut wanted, &["e", "new", "e"]);
    seen.pods.retain(|name, _| *name == member(1));
    let kept = ["b", "c", "d", "e"].map(revision);
    assert_eq!(rolled_out(&wanted, &seen), kept);
}
