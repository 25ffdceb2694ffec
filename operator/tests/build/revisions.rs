//! The status keeps the specs of a rollout, so that they outlive the Pods.

use std::sync::Arc;

use carillon_crds::{ImCluster, ImClusterStatus};
use carillon_operator::build::{Context, pod};
use carillon_operator::observe::{self, Kubernetes, Objects};
use carillon_operator::resolve::{self, NodeImages};
use carillon_operator::revisions;
use carillon_operator_plan::{MemberName, Revision, Start, Volume};
use serde_json::json;

use crate::example::{cluster, context, files};

fn with_memory(memory: &str, status: Option<ImClusterStatus>) -> ImCluster {
    let resources = json!({"requests": {"memory": memory}});
    ImCluster {
        status,
        ..cluster(|object| {
            object["spec"]["nodes"] = json!(3);
            object["spec"]["resources"] = resources.clone();
        })
    }
}

fn revision(context: &Context<'_>) -> Revision {
    pod::revision(context, &files(context))
}

/// The status after the operator has seen ready Pods with these amounts of memory.
fn reconcile(cluster: &ImCluster, pods: [&str; 3]) -> ImClusterStatus {
    let pods = (0..).zip(pods).map(|(index, memory)| {
        let of_pod = with_memory(memory, None);
        let (context, name) = (context(&of_pod), MemberName::new("chat", index));
        let pod = pod::pod(&context, &files(&context), &name, &Start::Join);
        Arc::new(serde_json::from_value(pod.body).expect("a Pod"))
    });
    let claims = (0..3).map(|index| {
        let name = MemberName::new("chat", index);
        let claim = pod::claim(&context(cluster), &name, Volume::Data, 1 << 30);
        Arc::new(serde_json::from_value(claim.body).expect("a claim"))
    });
    let objects = Objects {
        pods: pods.collect(),
        claims: claims.collect(),
        ..Objects::default()
    };
    let kubernetes = observe::parse(cluster, &objects);
    // Each Pod has been ready for longer than a canary soaks.
    let mut observed = kubernetes.observed(100_000, Err("no report".to_owned()));
    for pod in observed.pods.values_mut() {
        (pod.started, pod.ready_since_s) = (true, Some(1));
    }

    let context = context(cluster);
    let target = resolve::target(cluster, &NodeImages::default(), &[], &[], None);
    let mut desired = resolve::desired(&context, &files(&context), &target);
    revisions::read(&context, &kubernetes, None, &mut desired);
    let record = revisions::record(&context, (&desired, &observed), &kubernetes);
    ImClusterStatus {
        rollout: Some(record.rollout),
        rolled_out_revisions: record.rolled_out_revisions,
        last_good_spec: record.last_good_spec,
        ..ImClusterStatus::default()
    }
}

#[test]
fn each_revision_of_a_member_can_be_built_again_without_its_pods() {
    let status = reconcile(&with_memory("1Gi", None), ["1Gi"; 3]);
    let status = reconcile(&with_memory("2Gi", Some(status)), ["1Gi", "2Gi", "1Gi"]);
    let status = reconcile(&with_memory("3Gi", Some(status)), ["1Gi", "2Gi", "1Gi"]);

    let cluster = with_memory("4Gi", Some(status));
    for memory in ["1Gi", "2Gi", "3Gi"] {
        let wanted = revision(&context(&with_memory(memory, None)));
        let spec = revisions::spec_of(&cluster, &Kubernetes::default(), &wanted);
        let earlier = ImCluster {
            spec: spec.expect(memory),
            ..cluster.clone()
        };
        assert_eq!(revision(&context(&cluster).of_spec(&earlier)), wanted);
    }
}

#[test]
fn complete_rollout_leaves_only_the_stable_spec() {
    let status = reconcile(&with_memory("1Gi", None), ["1Gi"; 3]);
    let cluster = with_memory("2Gi", Some(status));
    let rollout = reconcile(&cluster, ["2Gi"; 3]).rollout.expect("a rollout");
    assert_eq!(
        rollout.stable_revision,
        Some(revision(&context(&cluster)).0)
    );
    assert_eq!((rollout.verdict, rollout.revision_specs.len()), (None, 0));
}
