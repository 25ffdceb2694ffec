//! Which spec the operator uses, and which stores its preflight tries.

use std::sync::Arc;

use carillon_crds::ImCluster;
use carillon_operator::build::pod;
use carillon_operator::observe::{self, Objects};
use carillon_operator::specs::{StoredCluster, unchecked_stores};
use carillon_operator_plan::{MemberName, Start};
use kube::core::DeserializeGuard;
use serde_json::{Value, json};

use crate::example::{cluster, context, files};

/// The example as a watch reads it, after the operator has seen it and a user has changed a field.
fn changed(field: &str, value: Value) -> StoredCluster {
    let mut object = json!(cluster(|_| ()));
    object["status"] = json!({"lastValidSpec": object["spec"].to_string()});
    object["spec"][field] = value;
    let read: DeserializeGuard<StoredCluster> = serde_json::from_value(object).expect("metadata");
    read.0.expect("any spec is readable")
}

fn pod_of(cluster: &ImCluster) -> Objects {
    let (context, member) = (context(cluster), MemberName::new("chat", 0));
    let pod = pod::pod(&context, &files(&context), &member, &Start::Join);
    Objects {
        pods: vec![Arc::new(serde_json::from_value(pod.body).expect("a Pod"))],
        ..Objects::default()
    }
}

#[test]
fn last_valid_spec_replaces_each_kind_of_invalid_one() {
    let before = cluster(|_| ());
    assert!(changed("nodes", json!(5)).valid().is_ok());
    let window = json!({"schedule": "@daily", "duration": "1h", "timeZone": "Europe/Berln"});
    let (many, long) = (vec![0; 2_000], "a".repeat(64 << 10));
    for (field, value, said) in [
        (
            "updateStrategy",
            json!({"maintenanceWindow": window}),
            "maintenanceWindow",
        ),
        ("nodes", json!("three"), "invalid type"),
        ("podTemplate", json!({"affinity": {"a": many}}), "too large"),
        ("podTemplate", json!({"affinity": {"a": long}}), "too large"),
    ] {
        let stored = changed(field, value);
        let mistake = stored.valid().expect_err("invalid");
        assert!(mistake.contains(said), "{mistake}");
        assert_eq!(stored.last_valid().expect("a spec").spec, before.spec);
    }
    let paused = changed("paused", json!(true)).last_valid();
    assert!(paused.expect("a spec").spec.paused);
    let hibernated = changed("hibernated", json!(true)).last_valid();
    assert!(hibernated.expect("a spec").spec.hibernated);
}

#[test]
fn preflight_tries_only_stores_that_no_pod_has() {
    let running = cluster(|_| ());
    let tried = |objects: &Objects, section: &str, field: &str, value: &str| {
        let new = cluster(|object| object["spec"][section][field] = json!(value));
        let spec = unchecked_stores(&new, &observe::parse(&new, objects))?;
        assert_eq!(spec.restore, None);
        Some([
            spec.media.is_some(),
            spec.cold.is_some(),
            spec.backups.is_some(),
        ])
    };
    let (none, one) = (&Objects::default(), &pod_of(&running));
    assert_eq!(tried(none, "media", "urlTtl", "1m"), Some([true; 3]));
    assert_eq!(tried(one, "media", "urlTtl", "1m"), None);
    assert_eq!(
        tried(one, "media", "store", "s3://new"),
        Some([true, false, false])
    );
    assert_eq!(
        tried(one, "backups", "region", "mars"),
        Some([false, false, true])
    );
    assert_eq!(
        tried(one, "cold", "region", "mars"),
        Some([false, true, true])
    );
}

#[test]
fn preflight_tries_stores_without_keys_again_for_another_service_account() {
    let with_account = |name: &str| {
        cluster(|object| {
            object["spec"]["media"]["secret"] = Value::Null;
            object["spec"]["podTemplate"]["serviceAccountName"] = json!(name);
        })
    };
    let (objects, new) = (pod_of(&with_account("old")), with_account("new"));
    let tried = unchecked_stores(&new, &observe::parse(&new, &objects)).expect("a store");
    assert!(tried.media.is_some() && tried.cold.is_none());
}

#[test]
fn preflight_pod_gets_the_configuration_with_the_new_stores() {
    let cluster = cluster(|_| ());
    let (context, member) = (context(&cluster), MemberName::new("chat", 0));
    let files = files(&context);
    let pod = |new_stores| pod::preflight(&context, &files, &member, false, new_stores).body;
    assert!(!pod(None).to_string().contains("--check-stores"));
    let pod = pod(Some(&files));
    assert_eq!(pod["spec"]["containers"][0]["command"][4], "--check-stores");
    let annotations = &pod["metadata"]["annotations"];
    assert_eq!(annotations["carillon.dev/config"], files.join);
    let volumes = pod["spec"]["volumes"].to_string();
    assert!(volumes.contains("cold-store") && !volumes.contains("configMap"));
}
