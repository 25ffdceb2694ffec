//! A cluster that uses all features, and the objects that the operator generates for it.

use carillon_crds::ImCluster;
use carillon_operator::build::config::{self, NodeFiles};
use carillon_operator::build::kinds::Object;
use carillon_operator::build::objects::{self, ObjectInputs};
use carillon_operator::build::{Context, pod};
use carillon_operator_plan::{MemberName, NodeId, Start, Volume};
use serde_json::{Value, json};

fn push() -> Value {
    json!({
        "delay": "5s",
        "delayWhileActive": "1m",
        "sendsPerSecond": 200,
        "allowedPrivateHosts": ["ntfy.prod.svc", "10.1.0.0/16"],
        "ca": {"name": "company", "key": "root.pem"},
        "web": {"subject": "mailto:ops@example.com"},
        "apps": [{
            "id": "com.example.chat",
            "apns": {
                "key": {"name": "push", "key": "apple"},
                "keyId": "ABCDE12345",
                "teamId": "FGHIJ67890"
            },
            "fcm": {"serviceAccount": {"name": "push", "key": "google"}}
        }]
    })
}

fn console() -> Value {
    json!({
        "url": "https://console.example.com",
        "sessionTtl": "30m",
        "oidc": {
            "issuer": "https://login.example.com/realms/staff",
            "clientId": "console",
            "clientSecret": {"name": "login", "key": "secret"},
            "ca": {"name": "company", "key": "root.pem"},
            "scopes": ["groups"],
            "nameClaim": "name",
            "rolesClaim": "teams",
            "userClaim": "uid",
            "userPrefix": "staff:"
        },
        "roles": [{"role": "Admin", "values": ["sre"]}, {"role": "Agent", "values": ["a", "b"]}]
    })
}

fn issuers() -> Value {
    json!([
        {
            "issuer": "https://login.example.com/realms/staff",
            "audiences": ["chat"],
            "userPrefix": "",
            "ca": {"name": "company", "key": "root.pem"},
            "revokedKeys": ["2026-11"],
            "refreshInterval": "1m"
        },
        {
            "issuer": "partner",
            "audiences": ["web", "app"],
            "userClaim": "uid",
            "userPrefix": "partner:",
            "jwks": {"name": "partner", "key": "jwks.json"}
        },
        {
            "issuer": "shop",
            "audiences": ["chat"],
            "userPrefix": "shop:",
            "jwksUrl": "https://shop.example.com/keys"
        }
    ])
}

pub(crate) fn cluster(change: impl Fn(&mut Value)) -> ImCluster {
    let mut object = json!({
        "apiVersion": "carillon.dev/v1alpha1",
        "kind": "ImCluster",
        "metadata": {"name": "chat", "namespace": "prod", "uid": "1-2-3"},
        "spec": {
            "version": "0.3.0",
            "storage": {
                "size": "10Gi",
                "className": "fast",
                "labels": {"team": "im"},
                "annotations": {"example.com/backup": "no"},
                "warm": {"size": "1Ti", "className": "large"}
            },
            "resources": {"requests": {"cpu": 1}},
            "search": {"enabled": true},
            "service": {
                "type": "LoadBalancer",
                "loadBalancerClass": "example.com/lb",
                "loadBalancerSourceRanges": ["192.0.2.0/24"],
                "externalTrafficPolicy": "Local",
                "ipFamilyPolicy": "PreferDualStack"
            },
            "tls": {"servingCertificate": {"secret": {"name": "public"}}},
            "auth": {
                "jwks": {"name": "keys", "key": "jwks.json"},
                "apiKeys": {"name": "keys", "key": "server.toml"},
                "clockSkew": "30s",
                "userClaim": "oid"
            },
            "web": {
                "origins": ["https://chat.example.com", "http://localhost:5173"],
                "ingress": {"hostname": "api.example.com", "className": "nginx", "tlsSecret": {"name": "public"}}
            },
            "webhooks": {
                "url": "https://chat.example.com/events",
                "secret": {"name": "hooks", "key": "secret"},
                "ca": {"name": "company", "key": "root.pem"},
                "timeout": "5s",
                "review": {
                    "url": "https://chat.example.com/review",
                    "failurePolicy": "Reject",
                    "kinds": ["Message", "ContactRequest"]
                }
            },
            "media": {
                "store": "s3://chat/media",
                "region": "eu-central-1",
                "endpoint": "http://minio.storage.svc:9000",
                "secret": {"name": "bucket"},
                "maxUploadSize": "1Gi",
                "maxUploadSizePerDay": "1536Mi",
                "types": ["image/*"],
                "retention": "365d"
            },
            "cold": {
                "store": "s3://chat/old",
                "region": "eu-west-1",
                "endpoint": "http://minio.storage.svc:9000",
                "secret": {"name": "old"},
                "ca": {"name": "company", "key": "root.pem"},
                "hotShardSizeMax": "1Gi", "offloadAfterByKind": {"direct": "never", "channel": "744h"}, "excludedConversations": ["news"]
            },
            "backups": {
                "region": "eu-north-1",
                "secret": {"name": "backups"},
                "logArchive": {"store": "s3://backups/chat", "interval": "3s"}
            },
            "restore": {
                "store": "s3://backups/chat",
                "backup": "c1/monday",
                "targetTime": "2026-12-31T23:59:59Z"
            },
            "config": {"raft": {"heartbeat_interval": "100ms"}, "logging": {"filter": "debug"}},
            "podTemplate": {
                "labels": {"team": "im"},
                "annotations": {"restart": "1"},
                "nodeSelector": {"disk": "ssd"},
                "tolerations": [{"key": "im", "operator": "Exists"}],
                "priorityClassName": "high",
                "imagePullSecrets": [{"name": "registry"}]
            }
        }
    });
    object["spec"]["push"] = push();
    object["spec"]["console"] = console();
    object["spec"]["auth"]["issuers"] = issuers();
    change(&mut object);
    serde_json::from_value(object).expect("valid ImCluster")
}

pub(crate) fn context(cluster: &ImCluster) -> Context<'_> {
    Context {
        cluster,
        name: "chat",
        namespace: "prod",
        version: cluster.spec.version.clone(),
        image: "carillon-node:0.3.0".to_owned(),
    }
}

pub(crate) fn files(context: &Context<'_>) -> NodeFiles {
    config::files(context).expect("valid TOML")
}

fn members() -> Vec<MemberName> {
    (0..3).map(|index| MemberName::new("chat", index)).collect()
}

pub(crate) fn all(cluster: &ImCluster) -> Vec<Object> {
    let context = context(cluster);
    let files = files(&context);
    let inputs = ObjectInputs {
        members: &members(),
        files: &files,
        files_in_use: &[],
        missing_kinds: &Default::default(),
        ca: Some("PEM"),
        evictable: None,
    };
    let mut all = objects::all(&context, &inputs);
    for (index, member) in members().iter().enumerate() {
        let start = match index {
            0 => Start::Bootstrap { node: NodeId(1) },
            _ => Start::Join,
        };
        all.push(pod::claim(&context, member, Volume::Data, 10 << 30));
        all.push(pod::claim(&context, member, Volume::Warm, 1 << 40));
        all.push(pod::pod(&context, &files, member, &start));
    }
    all
}
