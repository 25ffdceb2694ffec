//! What the operator reads from Pods and Kubernetes nodes.

use std::sync::Arc;

use carillon_operator::build::{
    CLUSTER_ID_ANNOTATION, Context, REPLACES_ANNOTATION, pod, restore_in_place,
};
use carillon_operator::observe::{self, Objects};
use carillon_operator::resolve::{self, NodeImages};
use carillon_operator_plan::{MemberName, Start, Volume};
use serde_json::{Value, json};

use crate::example::{cluster, context, files};

#[test]
fn sidecars_and_copies_of_a_pod_are_not_the_node() {
    let cluster = cluster(|_| ());
    let (context, member) = (context(&cluster), MemberName::new("chat", 0));
    let mut pod = pod::pod(&context, &files(&context), &member, &Start::Join).body;
    let node = pod["spec"]["containers"][0].take();
    pod["spec"]["containers"] = json!([{"name": "linkerd-proxy", "image": "proxy:1"}, node]);
    let status = |name, restarts| json!({"name": name, "image": "", "imageID": "", "ready": true, "restartCount": restarts});
    pod["status"] = json!({"containerStatuses": [status("linkerd-proxy", 7), status("node", 1)]});
    let killed = json!({"terminated": {"reason": "OOMKilled", "exitCode": 137}});
    pod["status"]["containerStatuses"][1]["lastState"] = killed;
    let mut copy = pod.clone();
    copy["metadata"]["name"] = json!("chat-0-debug");
    copy["status"] = json!({});
    let pods = [pod, copy].map(|pod| Arc::new(serde_json::from_value(pod).expect("a Pod")));
    let objects = Objects {
        pods: pods.into(),
        ..Objects::default()
    };
    let seen = observe::parse(&cluster, &objects);
    assert_eq!(seen.running, [("0.3.0".to_owned(), context.image)]);
    assert_eq!(seen.pods[&member].restarts, 1);
    assert_eq!(seen.pods[&member].other_restarts, 7);
    assert_eq!(seen.last_exits[&member], "OOMKilled (exit code 137)");
}

#[test]
fn rejected_upgrade_restarts_no_member_whose_image_a_webhook_has_rewritten() {
    let (old, member) = (cluster(|_| ()), MemberName::new("chat", 0));
    let built = context(&old);
    let mut pod = pod::pod(&built, &files(&built), &member, &Start::Join).body;
    pod["spec"]["containers"][0]["image"] = json!("mirror.example.com/carillon-node:0.3.0");
    let objects = Objects {
        pods: vec![Arc::new(serde_json::from_value(pod).expect("a Pod"))],
        ..Objects::default()
    };
    let new = cluster(|object| object["spec"]["version"] = json!("0.9.0"));
    let seen = observe::parse(&new, &objects);
    let target = resolve::target(&new, &NodeImages::default(), &[], &seen.running, Some(1));
    assert!(target.unsupported_upgrade.is_some(), "{target:?}");
    let kept = Context {
        version: target.version,
        image: target.image,
        ..context(&new)
    };
    let revision = pod::revision(&kept, &files(&kept));
    assert_eq!(revision, seen.pods[&member].revision);
    // The status and the last good spec get this image.
    assert_eq!(seen.specs[&revision].1, built.image);
}

#[test]
fn member_stays_when_a_webhook_has_rewritten_its_storage_class() {
    let (old, member) = (cluster(|_| ()), MemberName::new("chat", 0));
    let claims = [Volume::Data, Volume::Warm].map(|volume| {
        let mut claim = pod::claim(&context(&old), &member, volume, 1 << 30).body;
        claim["spec"]["storageClassName"] = json!("encrypted");
        Arc::new(serde_json::from_value(claim).expect("a claim"))
    });
    let objects = Objects {
        claims: claims.into(),
        ..Objects::default()
    };
    for (class, moves) in [("fast", false), ("encrypted", false), ("faster", true)] {
        let new = cluster(|object| object["spec"]["storage"]["className"] = json!(class));
        let seen = observe::parse(&new, &objects);
        assert_eq!(seen.claims[&member].is_superseded, moves, "{class}");
    }
}

#[test]
fn restore_in_place_uses_its_own_claims_until_it_is_withdrawn() {
    let mut cluster = cluster(|object| {
        object["spec"]["restore"]["replacesCluster"] = json!("old");
        object["status"] = json!({"clusterId": "old"});
    });
    let (context, member) = (context(&cluster), MemberName::new("chat", 0));
    let (_, set) = restore_in_place(&cluster).expect("a restore in place");
    let mut old = pod::claim(&context, &member, Volume::Data, 1 << 30);
    let mut new = old.clone();
    old.body["metadata"]["annotations"][CLUSTER_ID_ANNOTATION] = json!("old");
    new.body["metadata"]["annotations"][REPLACES_ANNOTATION] = json!("old");
    pod::move_to_set(&set, &mut new);
    let mut pod = pod::pod(&context, &files(&context), &member, &Start::Join);
    pod::mount_set(&set, &mut pod);
    let mounted = &pod.body["spec"]["volumes"][0]["persistentVolumeClaim"];
    assert_eq!(mounted["claimName"], new.name);
    let claim = |body: Value| Arc::new(serde_json::from_value(body).expect("a claim"));
    let objects = Objects {
        pods: vec![Arc::new(serde_json::from_value(pod.body).expect("a Pod"))],
        claims: vec![claim(old.body), claim(new.body)],
        ..Objects::default()
    };
    let seen = observe::parse(&cluster, &objects);
    assert_eq!(seen.selection.replacing.as_deref(), Some("old"));
    let kept = &seen.inactive.claims[0];
    assert_eq!((&kept.name, kept.is_abandoned), (&old.name, false));
    assert!(seen.pods.contains_key(&member));

    cluster.spec.restore = None;
    let seen = observe::parse(&cluster, &objects);
    assert_eq!(seen.selection.cluster.as_deref(), Some("old"));
    let dropped = &seen.inactive.claims[0];
    assert_eq!((&dropped.name, dropped.is_abandoned), (&new.name, true));
    assert!(seen.inactive.pods.contains_key(&member));
}

/// kind, k3s and most own clusters have no zones.
#[test]
fn only_kubernetes_nodes_of_members_are_observed_also_without_a_zone() {
    let host = |name: &str, labels: Value| {
        let host = json!({"metadata": {"name": name, "labels": labels}});
        Arc::new(serde_json::from_value(host).expect("a Node"))
    };
    let pod = |host: &str| {
        Arc::new(serde_json::from_value(json!({"spec": {"nodeName": host}})).expect("a Pod"))
    };
    let objects = Objects {
        pods: vec![pod("host-0"), pod("host-1")],
        hosts: vec![
            host("host-0", json!({})),
            host("host-1", json!({"zone": "a"})),
            host("host-2", json!({"zone": "b"})),
        ],
        ..Objects::default()
    };
    let by_zone = cluster(|object| object["spec"]["topology"] = json!({"zoneKey": "zone"}));
    let seen = observe::parse(&by_zone, &objects);
    let zones: Vec<&str> = seen.hosts.values().map(|host| host.zone.as_str()).collect();
    assert_eq!((zones, seen.zones), (vec!["", "a"], 2));
}
