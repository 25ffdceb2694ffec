//! The status while the operator has no report of the cluster.

use std::sync::Arc;

use carillon_crds::ImClusterStatus;
use carillon_operator::build::pod;
use carillon_operator::observe::{self, Objects};
use carillon_operator::problems::{self, Diagnosis};
use carillon_operator::resolve::{self, NodeImages};
use carillon_operator::status::{self, Facts};
use carillon_operator::{revisions, scaling};
use carillon_operator_plan::{MemberName, Start, plan};
use carillon_proto::admin::{Health, ListProblemsResponse, Problem, ProblemKind, Severity};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::example::{cluster, context, files};

/// The status of three members whose Pods are all ready, or all stopped.
fn without_report(are_ready: bool, diagnosis: Option<&Diagnosis>) -> ImClusterStatus {
    let cluster = cluster(|_| ());
    let context = context(&cluster);
    let files = files(&context);
    let pods = (0..3).map(|index| {
        let pod = pod::pod(
            &context,
            &files,
            &MemberName::new("chat", index),
            &Start::Join,
        );
        Arc::new(serde_json::from_value(pod.body).expect("a Pod"))
    });
    let objects = Objects {
        pods: pods.collect(),
        ..Objects::default()
    };
    let kubernetes = observe::parse(&cluster, &objects);
    let mut observed = kubernetes.observed(100, Err("no report".to_owned()));
    observed.existing_cluster_id = Some("one".to_owned());
    for pod in observed.pods.values_mut() {
        (pod.started, pod.ready_since_s) = (are_ready, are_ready.then_some(1));
    }
    let target = resolve::target(&cluster, &NodeImages::default(), &[], &[], None);
    let mut desired = resolve::desired(&context, &files, &target);
    desired.nodes = 3;
    let damping = scaling::damp(&cluster, &observed, &mut desired.clone());
    let facts = Facts {
        generation: Some(1),
        now: Time(Timestamp::UNIX_EPOCH),
        name: context.name,
        namespace: context.namespace,
        desired: &desired,
        observed: &observed,
        plan: &plan(&desired, &observed),
        target: &target,
        cluster: None,
        kubernetes: &kubernetes,
        update_pending: None,
        scaling: damping.status,
        backups: None,
        certificates: None,
        deletion_policy: None,
        diagnosis,
        console_url: None,
        valid_spec: String::new(),
        rollout: revisions::record(&context, (&desired, &observed), &kubernetes),
        references: None,
        failure: None,
    };
    status::status(&facts, &ImClusterStatus::default())
}

fn kinds<'a>(status: &'a ImClusterStatus, value: &str) -> Vec<&'a str> {
    let conditions = status.conditions.iter().filter(|one| one.status == value);
    conditions.map(|one| one.type_.as_str()).collect()
}

#[test]
fn status_is_unknown_and_blames_no_member_when_none_answers() {
    let status = without_report(true, None);
    let unknown = ["Ready", "Available", "Degraded", "ShardsHealthy", "Placed"];
    assert_eq!(kinds(&status, "Unknown"), unknown, "{status:#?}");
    assert_eq!(status.ready_nodes, 3);
    assert!(status.members.iter().all(|member| member.message.is_none()));
    assert!(!format!("{status:?}").contains("recover"), "{status:#?}");
}

#[test]
fn outage_is_reported_when_a_member_shows_it_or_no_container_runs() {
    let kind = ProblemKind::MetaGroupUnavailable;
    let outage = problems::parse(ListProblemsResponse {
        health: Health::Unavailable.into(),
        problems: vec![Problem::new(kind, Severity::Critical, String::new(), "")],
    });
    for status in [
        without_report(true, Some(&outage)),
        without_report(false, None),
    ] {
        assert!(kinds(&status, "False").contains(&"Available"));
        assert!(kinds(&status, "Unknown").is_empty(), "{status:#?}");
    }
}
