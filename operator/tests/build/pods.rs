//! Pods are restricted, and their revision changes only with settings that need a restart.

use std::sync::Arc;

use carillon_operator::build::{Context, pod};
use carillon_operator::maintenance::operator_changes;
use carillon_operator::observe::{self, Objects};
use carillon_operator::resolve::NodeImages;
use carillon_operator_plan::{MemberName, Start};
use serde_json::{Value, json};

use crate::example::{all, cluster, context, files};

#[test]
fn pods_meet_the_restricted_security_standard() {
    for pod in all(&cluster(|_| ()))
        .iter()
        .filter(|object| object.kind.kind == "Pod")
    {
        let spec = &pod.body["spec"];
        assert_eq!(spec["securityContext"]["runAsNonRoot"], true);
        assert_eq!(
            spec["securityContext"]["seccompProfile"]["type"],
            "RuntimeDefault"
        );
        assert_eq!(spec["automountServiceAccountToken"], false);
        let container = &spec["containers"][0]["securityContext"];
        assert_eq!(container["allowPrivilegeEscalation"], false);
        assert_eq!(container["readOnlyRootFilesystem"], true);
        assert_eq!(container["capabilities"]["drop"], json!(["ALL"]));
    }
}

fn revision(change: impl Fn(&mut Value)) -> String {
    let cluster = cluster(change);
    let context = context(&cluster);
    pod::revision(&context, &files(&context)).0
}

#[test]
fn revision_changes_only_with_settings_that_need_a_restart() {
    let before = revision(|_| ());
    assert_eq!(before, revision(|_| ()));
    let same: [(&str, Value); 15] = [
        ("role", json!("Standby")),
        ("role", json!("PrimaryByFailover")),
        ("nodes", json!(5)),
        ("replicationFactor", json!(1)),
        ("shards", json!(12)),
        ("placement", json!({"preferredLeaderZones": ["a"]})),
        ("paused", json!(true)),
        ("hibernated", json!(true)),
        ("deletionPolicy", json!("Delete")),
        (
            "updateStrategy",
            json!({"paused": true, "finalizeAfter": "never"}),
        ),
        ("scaleIn", json!({"candidates": ["chat-1"]})),
        ("service", json!({"type": "LoadBalancer"})),
        ("monitoring", json!({"enabled": false})),
        ("networkPolicy", json!({"enabled": false})),
        ("failureReplacement", json!({"after": "1h"})),
    ];
    for (field, value) in same {
        let after = revision(|object| object["spec"][field] = value.clone());
        assert_eq!(before, after, "{field} must not cause a restart");
    }
    let grown = revision(|object| object["spec"]["storage"]["size"] = json!("20Gi"));
    assert_eq!(before, grown, "volumes expand without a restart");
    let labelled = revision(|object| object["spec"]["storage"]["labels"] = json!({"a": "b"}));
    assert_eq!(before, labelled, "claims change without a restart");
    let in_hours = revision(|object| object["spec"]["media"]["retention"] = json!("8760h"));
    assert_eq!(before, in_hours, "that is the same duration");
    let other: [(&str, Value); 12] = [
        ("web", json!(null)),
        ("storage", json!({"size": "10Gi", "className": "fast"})),
        ("webhooks", json!(null)),
        ("push", json!(null)),
        ("console", json!(null)),
        ("media", json!(null)),
        ("config", json!({"raft": {"heartbeat_interval": "120ms"}})),
        ("resources", json!({"requests": {"cpu": 2}})),
        ("podTemplate", json!({"annotations": {"restart": "2"}})),
        ("tls", json!({})),
        (
            "auth",
            json!({"jwks": {"name": "other", "key": "jwks.json"}}),
        ),
        ("topology", json!({"spread": "Required"})),
    ];
    for (field, value) in other {
        let after = revision(|object| object["spec"][field] = value.clone());
        assert_ne!(before, after, "{field} must cause a restart");
    }
}

/// The API server rejects a Pod with two constraints of one key.
#[test]
fn hosts_as_zones_give_one_spread_constraint() {
    let key = "kubernetes.io/hostname";
    let cluster = cluster(|object| object["spec"]["topology"] = json!({"zoneKey": key}));
    let (context, member) = (context(&cluster), MemberName::new("chat", 0));
    let pod = pod::pod(&context, &files(&context), &member, &Start::Join);
    let spread = &pod.body["spec"]["topologySpreadConstraints"];
    assert_eq!(spread[0]["topologyKey"], key);
    assert_eq!(spread[1], Value::Null);
}

#[test]
fn members_and_their_preflight_use_the_service_account_of_the_spec() {
    let cluster = cluster(|object| {
        object["spec"]["podTemplate"]["serviceAccountName"] = json!("buckets");
    });
    let (context, member) = (context(&cluster), MemberName::new("chat", 0));
    let files = files(&context);
    for pod in [
        pod::pod(&context, &files, &member, &Start::Join),
        pod::preflight(&context, &files, &member, false, Some(&files)),
    ] {
        assert_eq!(pod.body["spec"]["serviceAccountName"], "buckets");
        // AKS selects the Pods with an identity by a label.
        assert_eq!(pod.body["metadata"]["labels"]["team"], "im");
    }
    let all = all(&cluster);
    assert!(
        all.iter()
            .all(|object| object.kind.kind != "ServiceAccount")
    );
}

#[test]
fn drain_and_stop_fit_into_the_termination_grace_period() {
    for (grace_s, drain, stop) in [(90, "60s", "30s"), (30, "20s", "10s"), (600, "570s", "30s")] {
        let cluster = cluster(|object| {
            object["spec"]["podTemplate"]["terminationGracePeriodSeconds"] = json!(grace_s);
        });
        let context = context(&cluster);
        let files = files(&context);
        let member = MemberName::new("chat", 1);
        let pod = pod::pod(&context, &files, &member, &Start::Join);
        let command = &pod.body["spec"]["containers"][0]["lifecycle"]["preStop"]["exec"]["command"];
        assert_eq!(command[5], json!(drain));
        let join: toml::Table = files.join.parse().expect("valid TOML");
        assert_eq!(join["shutdown_timeout"].as_str(), Some(stop));
    }
}

#[test]
fn grace_period_grows_with_the_streams_that_a_member_can_hold() {
    for (memory, sessions_max, grace_s) in [
        (None, None, 90 + 2_500),
        (Some("512Mi"), None, 90 + 15),
        (Some("8Gi"), None, 90 + 442),
        (Some("8Gi"), Some(json!(2_000)), 90 + 10),
        (Some("8Gi"), Some(json!(900_000)), 90 + 442),
        (None, Some(json!("900000")), 90 + 4_500),
    ] {
        let mut cluster = cluster(|_| ());
        let spec = &mut cluster.spec;
        let limits = memory.map_or(json!({}), |memory| json!({"memory": memory}));
        spec.resources.limits = serde_json::from_value(limits).expect("quantities");
        spec.pod_template.termination_grace_period_seconds = 90;
        let setting = sessions_max.map(|max| ("sessions_max".to_owned(), max));
        spec.config.clients = setting.into_iter().collect();

        let (context, member) = (context(&cluster), MemberName::new("chat", 1));
        let pod = pod::pod(&context, &files(&context), &member, &Start::Join);
        let spec = &pod.body["spec"];
        assert_eq!(spec["terminationGracePeriodSeconds"], grace_s, "{memory:?}");
        let probe = &spec["containers"][0]["livenessProbe"];
        assert_eq!(probe["terminationGracePeriodSeconds"], 90);
    }
}

#[test]
fn pod_template_is_merged_by_name() {
    let cluster = cluster(|object| {
        object["spec"]["podTemplate"] = json!({
            "env": [{"name": "CARILLON_MEDIA_AWS_REGION", "value": "mars"}],
            "sidecars": [{"name": "agent", "image": "agent:1"}],
            "volumes": [{"name": "scratch", "emptyDir": {}}],
            "securityContext": {},
            "topologySpreadConstraints": [{
                "topologyKey": "kubernetes.io/hostname",
                "maxSkew": 2,
                "whenUnsatisfiable": "DoNotSchedule",
            }],
        });
    });
    let (context, member) = (context(&cluster), MemberName::new("chat", 0));
    let mut pod = pod::pod(&context, &files(&context), &member, &Start::Join);
    pod::relax_spread(&context, &mut pod);
    let spec = &pod.body["spec"];
    let with = |list: &Value, key: &str, value: &str| -> Vec<Value> {
        let items = list.as_array().into_iter().flatten();
        items.filter(|item| item[key] == value).cloned().collect()
    };
    let (node, template) = (&spec["containers"][0], &cluster.spec.pod_template);
    assert_eq!(
        with(&node["env"], "name", "CARILLON_MEDIA_AWS_REGION"),
        template.env
    );
    assert_eq!(
        with(&spec["containers"], "name", "agent"),
        template.sidecars
    );
    let spread = &spec["topologySpreadConstraints"];
    let by_host = with(spread, "topologyKey", "kubernetes.io/hostname");
    assert_eq!(by_host, template.topology_spread_constraints);
    assert_eq!(spec["securityContext"].get("runAsUser"), None);
    assert_eq!(spec["securityContext"]["runAsNonRoot"], true);
    assert_eq!(node["resources"]["requests"]["memory"], "256Mi");
    // The rules of the resource must know all names that the operator uses.
    let volumes = spec["volumes"].as_array().into_iter().flatten();
    let names: Vec<&str> = volumes
        .filter_map(|volume| volume["name"].as_str())
        .collect();
    let is_reserved =
        |name: &&str| carillon_crds::cluster::pod_template::NODE_VOLUMES.contains(name);
    assert_eq!(
        names
            .into_iter()
            .filter(|name| !is_reserved(name))
            .collect::<Vec<_>>(),
        ["scratch"]
    );
}

#[test]
fn change_of_the_operator_is_told_from_a_change_of_the_spec() {
    let old = cluster(|_| ());
    let member = MemberName::new("chat", 0);
    let pod = pod::pod(
        &context(&old),
        &files(&context(&old)),
        &member,
        &Start::Join,
    );
    let objects = Objects {
        pods: vec![Arc::new(serde_json::from_value(pod.body).expect("a Pod"))],
        ..Objects::default()
    };
    let images = NodeImages {
        repository: "mirror/node".to_owned(),
        ..NodeImages::default()
    };
    let is_operator_change = |field: &str, value: Value| {
        let new = cluster(|object| object["spec"][field] = value.clone());
        let context = Context {
            image: images.of(&new.spec),
            ..context(&new)
        };
        let (seen, desired) = (
            observe::parse(&new, &objects),
            pod::revision(&context, &files(&context)),
        );
        !operator_changes(&context, &images, &seen, &desired).is_empty()
    };
    assert!(is_operator_change("nodes", json!(5)));
    assert!(!is_operator_change("version", json!("0.4.0")));
    assert!(!is_operator_change(
        "podTemplate",
        json!({"annotations": {"restart": "2"}})
    ));
}
