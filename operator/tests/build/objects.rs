//! Kubernetes knows all fields of the objects, and references between them are valid.

use carillon_crds::ImCluster;
use carillon_operator::build::kinds::{DISRUPTION_BUDGET, Kind, Object};
use carillon_operator::build::{claim_metadata, pod, policies};
use carillon_operator_plan::{MemberName, Volume};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::example::{all, cluster, context, files};

/// Converts JSON to its Kubernetes type and back. A field that the type does not know gets lost.
fn through<T: DeserializeOwned + Serialize>(body: &Value) -> Value {
    let typed: T = serde_json::from_value(body.clone()).expect("JSON matches its Kubernetes type");
    serde_json::to_value(typed).expect("valid JSON")
}

fn understood(kind: Kind, body: &Value) -> Value {
    match kind.kind {
        "Service" => through::<Service>(body),
        "ConfigMap" => through::<ConfigMap>(body),
        "ServiceAccount" => through::<ServiceAccount>(body),
        "Pod" => through::<Pod>(body),
        "PersistentVolumeClaim" => through::<PersistentVolumeClaim>(body),
        "Ingress" => through::<Ingress>(body),
        "NetworkPolicy" => through::<NetworkPolicy>(body),
        "PodDisruptionBudget" => through::<PodDisruptionBudget>(body),
        _ => body.clone(),
    }
}

/// Lists all parts of `expected` that are missing in `found`.
fn lost(expected: &Value, found: &Value, path: &str, out: &mut Vec<String>) {
    match (expected, found) {
        (Value::Object(expected), _) => {
            for (name, inner) in expected {
                let empty = inner.as_object().is_some_and(serde_json::Map::is_empty);
                if !empty {
                    lost(inner, &found[name], &format!("{path}.{name}"), out);
                }
            }
        }
        (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
            for (one, other) in expected.iter().zip(found) {
                lost(one, other, &format!("{path}[]"), out);
            }
        }
        _ if expected == found => {}
        _ => out.push(format!("{path}: {expected} became {found}")),
    }
}

#[test]
fn kubernetes_types_know_every_field() {
    for object in all(&cluster(|_| ())) {
        let mut out = Vec::new();
        lost(
            &object.body,
            &understood(object.kind, &object.body),
            "",
            &mut out,
        );
        assert_eq!(
            out,
            Vec::<String>::new(),
            "{:?} {}",
            object.kind.kind,
            object.name
        );
    }
}

#[test]
fn objects_are_labelled_and_all_but_claims_are_owned() {
    for object in all(&cluster(|_| ())) {
        let metadata = &object.body["metadata"];
        let owners = metadata["ownerReferences"].as_array().map_or(0, Vec::len);
        let claim = object.kind.kind == "PersistentVolumeClaim";
        assert_eq!(owners, usize::from(!claim), "{}", object.name);
        assert_eq!(
            metadata["labels"]["carillon.dev/cluster"], "chat",
            "{}",
            object.name
        );
        assert_eq!(metadata["name"], object.name.as_str());
        assert_eq!(metadata["namespace"], "prod");
    }
}

/// GitOps tools prune ownerless objects with the instance label.
#[test]
fn claims_have_no_instance_label_and_are_owned_with_the_policy_delete() {
    let delete = cluster(|object| object["spec"]["deletionPolicy"] = json!("Delete"));
    let claim = pod::claim(
        &context(&delete),
        &MemberName::new("chat", 0),
        Volume::Data,
        1,
    );
    let metadata = &claim.body["metadata"];
    assert_eq!(metadata["ownerReferences"][0]["uid"], "1-2-3");
    assert_eq!(metadata["labels"].get("app.kubernetes.io/instance"), None);
}

#[test]
fn claims_get_and_lose_only_the_keys_of_the_spec() {
    let (old, member) = (cluster(|_| ()), MemberName::new("chat", 0));
    let mut claim = pod::claim(&context(&old), &member, Volume::Warm, 1).body;
    let metadata = &mut claim["metadata"];
    assert_eq!(metadata["labels"]["team"], "im");
    assert_eq!(metadata["annotations"]["example.com/backup"], "no");
    metadata["labels"]["of-others"] = json!("stays");
    let patch = |labels: Value, annotations: Value, metadata: &Value| {
        let storage = json!({"size": "1Gi", "labels": labels, "annotations": annotations});
        let storage = serde_json::from_value(storage).expect("valid storage");
        let metadata = serde_json::from_value(metadata.clone()).expect("valid metadata");
        claim_metadata::patch(&storage, &metadata).map(|mut patch| patch["metadata"].take())
    };
    let backup = json!({"example.com/backup": "no"});
    assert_eq!(patch(json!({"team": "im"}), backup.clone(), metadata), None);
    let changed = patch(json!({"tier": "1"}), backup, metadata).expect("a patch");
    assert_eq!(changed["labels"], json!({"team": null, "tier": "1"}));
    let removed = json!({
        "labels": {"team": null},
        "annotations": {"example.com/backup": null, "carillon.dev/spec-keys": null},
    });
    assert_eq!(patch(json!({}), json!({}), metadata), Some(removed));
    assert_eq!(
        patch(json!({}), json!({}), &json!({"labels": {"team": "im"}})),
        None
    );
}

#[test]
fn mounted_objects_exist() {
    let all = all(&cluster(|_| ()));
    let exists = |kind: &str, name: &str| {
        all.iter()
            .any(|object| object.kind.kind == kind && object.name == name)
    };
    for pod in all.iter().filter(|object| object.kind.kind == "Pod") {
        let spec = &pod.body["spec"];
        assert!(exists(
            "ServiceAccount",
            spec["serviceAccountName"]
                .as_str()
                .expect("Pod has a ServiceAccount")
        ));
        let mut mounted: Vec<&str> = Vec::new();
        for volume in spec["volumes"].as_array().expect("Pod has volumes") {
            mounted.push(volume["name"].as_str().expect("volume has a name"));
            if let Some(name) = volume["configMap"]["name"].as_str() {
                assert!(exists("ConfigMap", name), "{name}");
            }
            if let Some(name) = volume["persistentVolumeClaim"]["claimName"].as_str() {
                assert!(exists("PersistentVolumeClaim", name), "{name}");
            }
        }
        let mounts = spec["containers"][0]["volumeMounts"]
            .as_array()
            .expect("container has mounts");
        let mounts: Vec<&str> = mounts
            .iter()
            .filter_map(|mount| mount["name"].as_str())
            .collect();
        assert_eq!(mounts.len(), mounted.len());
        assert!(
            mounts.iter().all(|name| mounted.contains(name)),
            "{mounts:?} {mounted:?}"
        );
    }
}

#[test]
fn web_port_exists_only_with_browser_access() {
    for is_wanted in [true, false] {
        let cluster = cluster(|object| {
            if !is_wanted {
                object["spec"]["web"] = json!(null);
            }
        });
        let listens = files(&context(&cluster)).join.contains("[::]:7800");
        assert_eq!(listens, is_wanted);
        let has_port = |object: &Object| object.body.to_string().contains("7800");
        let having: Vec<_> = all(&cluster).into_iter().filter(has_port).collect();
        // The Service, the NetworkPolicy, three Pods, and their configuration.
        assert_eq!(having.len(), if is_wanted { 6 } else { 0 });
    }
}

/// The example has a serving certificate, which a Gateway does not see at the name of the Service.
#[test]
fn routes_lead_to_their_ports_and_verify_the_nodes_with_the_own_ca() {
    let route = |hostname: &str| json!({"hostname": hostname, "parentRefs": [{"name": "public"}]});
    let objects = all(&cluster(|object| {
        object["spec"]["service"]["route"] = route("grpc.example.com");
        object["spec"]["web"]["route"] = route("api.example.com");
    }));
    let body = |kind: &str, name: &str| {
        let mut objects = objects.iter();
        let found = objects.find(|object| object.kind.kind == kind && object.name == name);
        found.expect("the object exists").body.clone()
    };
    let ports = body("Service", "chat-client")["spec"]["ports"].clone();
    for (kind, name, hostname, port) in [
        ("GRPCRoute", "chat-grpc", "grpc.example.com", &ports[0]),
        ("HTTPRoute", "chat-web", "api.example.com", &ports[1]),
    ] {
        let route = body(kind, name)["spec"].clone();
        assert_eq!(route["hostnames"], json!([hostname]));
        assert_eq!(route["parentRefs"], json!([{"name": "public"}]));
        let backends = json!([{"name": "chat-client", "port": port["port"]}]);
        assert_eq!(route["rules"][0]["backendRefs"], backends);
        let policy = body("BackendTLSPolicy", name)["spec"].clone();
        assert_eq!(policy["targetRefs"][0]["sectionName"], port["name"]);
        assert_eq!(policy["validation"]["hostname"], "chat-client.prod.svc");
        assert_eq!(policy["validation"]["caCertificateRefs"][0]["name"], name);
        assert_eq!(body("ConfigMap", name)["data"], json!({"ca.crt": "PEM"}));
    }
}

/// Members that are being removed have replicas until the removal is complete.
#[test]
fn disruption_budget_counts_existing_members() {
    let budget = |nodes: u32| {
        let cluster = cluster(|object| object["spec"]["nodes"] = json!(nodes));
        let all = all(&cluster);
        let budget = all.iter().find(|object| object.kind == DISRUPTION_BUDGET);
        budget.map(|budget| budget.body["spec"]["minAvailable"].clone())
    };
    // The cluster has three members.
    assert_eq!(budget(5), Some(json!(4)));
    assert_eq!(budget(3), Some(json!(2)));
    assert_eq!(budget(1), Some(json!(2)));
}

#[test]
fn disruption_budget_needs_all_members_but_the_evictable_ones() {
    let cluster = cluster(|_| ());
    let budget = |evictable: &[u32]| {
        let group = evictable
            .iter()
            .map(|index| MemberName::new("chat", *index));
        let budget = policies::disruption_budget(&context(&cluster), 3, Some(&group.collect()));
        budget.expect("three replicas").body["spec"].clone()
    };
    let (open, closed) = (budget(&[0, 2]), budget(&[]));
    let left_out = &open["selector"]["matchExpressions"][0];
    assert_eq!(left_out["operator"], "NotIn");
    assert_eq!(left_out["values"], json!(["chat-0", "chat-2"]));
    assert_eq!(
        (&open["minAvailable"], &closed["minAvailable"]),
        (&json!(1), &json!(3))
    );
    assert!(closed["selector"]["matchExpressions"].is_null());
}

#[test]
fn single_replica_cluster_has_no_disruption_budget() {
    let has = |object: &ImCluster| {
        all(object)
            .iter()
            .any(|object| object.kind == DISRUPTION_BUDGET)
    };
    assert!(has(&cluster(|_| ())));
    assert!(!has(&cluster(|object| {
        object["spec"]["nodes"] = json!(1);
        object["spec"]["replicationFactor"] = json!(1);
    })));
    assert!(has(&cluster(|object| {
        object["spec"]["replicationFactor"] = json!(1);
        object["status"] = json!({"replicationFactor": 3});
    })));
}

#[test]
fn member_advertises_the_name_of_its_own_load_balancer() {
    let per_member = json!({"domain": "chat.example.com"});
    let cluster = cluster(|object| object["spec"]["service"]["perMember"] = per_member.clone());
    let objects = all(&cluster);
    let body = |kind: &str, name: &str| {
        let mut objects = objects.iter();
        let found = objects.find(|object| object.kind.kind == kind && object.name == name);
        found.expect("the object exists").body.clone()
    };
    let service = body("Service", "chat-1-public");
    assert_eq!(service["spec"]["type"], "LoadBalancer");
    assert_eq!(service["spec"]["selector"]["carillon.dev/member"], "chat-1");
    let hostname = &service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"];
    assert_eq!(hostname, "chat-1.chat.example.com");
    let environment = body("Pod", "chat-1")["spec"]["containers"][0]["env"].to_string();
    for port in [7400, 7800] {
        let address = format!("chat-1.chat.example.com:{port}");
        assert!(environment.contains(&address), "{environment}");
    }
}
