//! The nodes get the settings of `spec.push`, and a file for each key.

use carillon_operator::build::{pod, push};
use carillon_operator_plan::{MemberName, Start};
use serde_json::{Value, json};

use crate::example::{cluster, context, files};

/// Returns the section `[push]`, and the sources of the volume with its files.
fn rendered(change: impl Fn(&mut Value)) -> (Value, Value) {
    let cluster = cluster(change);
    let context = context(&cluster);
    let files = files(&context);
    let pod = pod::pod(&context, &files, &MemberName::new("chat", 1), &Start::Join).body;
    let named = |list: &Value| {
        let mut items = list.as_array().into_iter().flatten();
        let found = items.find(|item| item["name"] == "push");
        found.cloned().unwrap_or_default()
    };
    let volume = named(&pod["spec"]["volumes"]);
    // With a `subPath`, the kubelet would update no file.
    let mount = json!({"name": "push", "mountPath": "/etc/carillon/push", "readOnly": true});
    let mounted = named(&pod["spec"]["containers"][0]["volumeMounts"]);
    assert_eq!(mounted == mount, !volume.is_null(), "{mounted} {volume}");
    let join: toml::Table = files.join.parse().expect("valid TOML");
    let sources = volume["projected"]["sources"].clone();
    (json!(join.get("push")), sources)
}

fn source(name: &str, key: &str, path: &str) -> Value {
    json!({"secret": {"name": name, "items": [{"key": key, "path": path}]}})
}

#[test]
fn nodes_get_all_settings_and_keys() {
    let section = json!({
        "delay": "5s",
        "delay_while_active": "60s",
        "sends_per_s": 200,
        "allowed_private_hosts": ["ntfy.prod.svc", "10.1.0.0/16"],
        "ca_file": "/etc/carillon/push/ca.pem",
        "web": {"key_file": "/etc/carillon/push/vapid.pem", "subject": "mailto:ops@example.com"},
        "apps": [{
            "id": "com.example.chat",
            "apns": {
                "key_file": "/etc/carillon/push/apps/com.example.chat/apns.p8",
                "key_id": "ABCDE12345",
                "team_id": "FGHIJ67890",
            },
            "fcm": {
                "service_account_file": "/etc/carillon/push/apps/com.example.chat/fcm.json",
            },
        }],
    });
    let sources = json!([
        source("chat-vapid", "vapid.pem", "vapid.pem"),
        source("company", "root.pem", "ca.pem"),
        source("push", "apple", "apps/com.example.chat/apns.p8"),
        source("push", "google", "apps/com.example.chat/fcm.json"),
    ]);
    assert_eq!(rendered(|_| ()), (section, sources));
}

/// The webhook transport needs no more.
#[test]
fn empty_section_turns_push_on_without_a_volume() {
    let with = |push: Value| rendered(|object| object["spec"]["push"] = push.clone());
    assert_eq!(with(json!({})), (json!({}), Value::Null));
    assert_eq!(with(Value::Null), (Value::Null, Value::Null));
}

#[test]
fn provided_vapid_key_replaces_the_generated_one() {
    let provide = |object: &mut Value| {
        object["spec"]["push"]["web"]["key"] = json!({"name": "own", "key": "a"});
    };
    assert_eq!(rendered(provide).1[0], source("own", "a", "vapid.pem"));
    assert_eq!(push::generated_secret(&context(&cluster(provide))), None);
}

#[test]
fn generated_vapid_key_stays_with_the_volumes() {
    for (policy, is_owned) in [("Retain", false), ("Delete", true)] {
        let cluster = cluster(|object| object["spec"]["deletionPolicy"] = json!(policy));
        let context = context(&cluster);
        let secret = push::vapid_secret(&context, "PEM");
        assert_eq!(push::generated_secret(&context), Some(secret.name));
        assert_eq!(secret.body["data"], json!({"vapid.pem": "UEVN"}));
        let owners = &secret.body["metadata"]["ownerReferences"];
        assert_eq!(owners.is_array(), is_owned, "{policy}");
    }
}
