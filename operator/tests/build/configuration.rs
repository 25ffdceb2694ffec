//! The configuration of the nodes has the spec's settings, and a node accepts it.

use std::path::{Path, PathBuf};
use std::process::Command;

use carillon_crds::ImCluster;
use carillon_operator::build::pod;
use carillon_operator::build::settings::NEW_SETTINGS;
use carillon_operator::tls;
use carillon_operator_plan::{MemberName, Start};
use serde_json::{Value, json};

use crate::example::{cluster, context, files};

#[test]
fn only_bootstrap_members_get_initial_peers() {
    let cluster = cluster(|_| ());
    let files = files(&context(&cluster));
    let found: toml::Table = files.bootstrap.parse().expect("valid TOML");
    let join: toml::Table = files.join.parse().expect("valid TOML");
    assert_eq!(found["initial_peers"].as_array().map(Vec::len), Some(3));
    assert!(found.get("join").is_none());
    assert!(join.get("initial_peers").is_none());
    assert_eq!(
        join["join"]["peers"][0].as_str(),
        Some("chat-admin.prod.svc:7500")
    );
    for one in [&found, &join] {
        assert_eq!(one["cluster_name"].as_str(), Some("prod.chat"));
        assert_eq!(
            one["store"]["warm_dir"].as_str(),
            Some("/var/lib/carillon-warm")
        );
        assert_eq!(one["raft"]["heartbeat_interval"].as_str(), Some("100ms"));
        assert_eq!(one["logging"]["format"].as_str(), Some("json"));
        assert_eq!(one["auth"]["clock_skew"].as_str(), Some("30s"));
        assert_eq!(one["auth"]["user_claim"].as_str(), Some("oid"));
        let webhooks = one["webhooks"].clone();
        let wanted = toml::toml! {
            url = "https://chat.example.com/events"
            secret_file = "/etc/carillon/webhooks/secret"
            ca_file = "/etc/carillon/webhooks/ca.pem"
            events = ["message_created", "message_missed"]
            timeout = "5s"

            [review]
            url = "https://chat.example.com/review"
            failure_policy = "reject"
            kinds = ["message", "contact_request"]
        };
        assert_eq!(webhooks, toml::Value::Table(wanted));
    }
    assert_eq!(found["cluster"]["replication_factor"].as_integer(), Some(3));
    assert!(join.get("cluster").is_none());
}

#[test]
fn nodes_get_issuers_and_their_files() {
    let built = |cluster: &ImCluster| {
        let (context, member) = (context(cluster), MemberName::new("chat", 1));
        let files = files(&context);
        let pod = pod::pod(&context, &files, &member, &Start::Join);
        let join: toml::Table = files.join.parse().expect("valid TOML");
        (json!(join["auth"]["issuers"]), pod.body["spec"].to_string())
    };
    let (issuers, pod) = built(&cluster(|_| ()));
    let wanted = json!([
        {"issuer": "https://login.example.com/realms/staff", "audiences": ["chat"], "user_prefix": "",
            "ca_file": "/etc/carillon/auth/issuers/0/ca.pem", "refresh_interval": "60s",
            "revoked_keys": ["2026-11"]},
        {"issuer": "partner", "audiences": ["web", "app"], "user_claim": "uid",
            "user_prefix": "partner:", "jwks": "/etc/carillon/auth/issuers/1/jwks"},
        {"issuer": "shop", "audiences": ["chat"], "user_prefix": "shop:",
            "jwks_url": "https://shop.example.com/keys"},
    ]);
    assert_eq!(issuers, wanted);
    for path in ["/etc/carillon/auth", "issuers/0/ca.pem", "issuers/1/jwks"] {
        assert!(pod.contains(path), "{path}: {pod}");
    }
    let discovered = json!({"issuers": [{"issuer": "https://a.example", "audiences": ["chat"]}]});
    let (_, pod) = built(&cluster(|object| {
        object["spec"]["auth"] = discovered.clone()
    }));
    assert!(!pod.contains("/etc/carillon/auth"), "{pod}");
}

/// Returns the `media` section of the configuration, and the environment variables for the store.
fn media(change: impl Fn(&mut Value)) -> (Option<toml::Value>, Vec<Value>) {
    let cluster = cluster(change);
    let context = context(&cluster);
    let files = files(&context);
    let member = MemberName::new("chat", 1);
    let pod = pod::pod(&context, &files, &member, &Start::Join);
    let env = pod.body["spec"]["containers"][0]["env"].as_array();
    let env = env.expect("container has an environment").iter();
    let env = env.filter(|variable| {
        let name = variable["name"].as_str();
        name.is_some_and(|name| name.starts_with("CARILLON_MEDIA_"))
    });
    let join: toml::Table = files.join.parse().expect("valid TOML");
    (join.get("media").cloned(), env.cloned().collect())
}

#[test]
fn nodes_get_media_store_settings() {
    let wanted = toml::toml! {
        store = "s3://chat/media"
        upload_bytes_max = 1_073_741_824
        upload_bytes_per_day = 1_610_612_736
        types = ["image/*"]
        url_ttl = "900s"
        orphan_ttl = "86400s"
        retention = "31536000s"
    };
    let (section, env) = media(|_| ());
    assert_eq!(section, Some(toml::Value::Table(wanted)));
    let wanted = [
        ("AWS_REGION", "eu-central-1"),
        ("AWS_ENDPOINT", "http://minio.storage.svc:9000"),
        ("AWS_ALLOW_HTTP", "true"),
        ("CREDENTIALS_DIR", "/etc/carillon/stores/media"),
    ]
    .map(|(name, value)| json!({"name": format!("CARILLON_MEDIA_{name}"), "value": value}));
    assert_eq!(env, wanted);
}

#[test]
fn nodes_get_the_encryption_of_each_bucket() {
    let cluster = cluster(|object| {
        let spec = &mut object["spec"];
        spec["media"]["encryption"] = json!({"mode": "S3"});
        spec["cold"]["encryption"] = json!({"mode": "KMS", "kmsKeyId": "old"});
        spec["backups"]["encryption"] = json!({"mode": "KMS"});
    });
    let join: toml::Table = files(&context(&cluster)).join.parse().expect("valid TOML");
    for (section, wanted) in [
        ("media", "mode = 's3'"),
        ("cold", "mode = 'kms'\nkms_key_id = 'old'"),
        ("backups", "mode = 'kms'"),
    ] {
        let wanted: toml::Table = wanted.parse().expect("valid TOML");
        assert_eq!(
            join[section]["encryption"].as_table(),
            Some(&wanted),
            "{section}"
        );
    }
}

#[test]
fn nodes_get_cold_tier_and_backup_settings() {
    let cluster = cluster(|_| ());
    let context = context(&cluster);
    let files = files(&context);
    let join: toml::Table = files.join.parse().expect("valid TOML");
    let wanted = toml::toml! {
        store = "s3://chat/old"
        offload_after = "7776000s"
        hot_shard_bytes_max = 1_073_741_824
        excluded_conversations = ["news"]
        offload_after_by_kind = { direct = "never", channel = "744h" }
    };
    assert_eq!(join.get("cold"), Some(&toml::Value::Table(wanted)));
    let pod = pod::pod(&context, &files, &MemberName::new("chat", 1), &Start::Join);
    let node = &pod.body["spec"]["containers"][0];
    let restore = toml::toml! {
        store = "s3://backups/chat"
        backup = "c1/monday"
        target_time = "2026-12-31T23:59:59Z"
    };
    assert_eq!(join.get("restore"), Some(&toml::Value::Table(restore)));
    let archive = toml::toml! {
        store = "s3://backups/chat"
        interval = "3s"
        retention = "604800s"
    };
    assert_eq!(join.get("log_archive"), Some(&toml::Value::Table(archive)));
    let has = |list: &Value, item: Value| list.as_array().is_some_and(|all| all.contains(&item));
    let ca = json!({"name": "company", "items": [{"key": "root.pem", "path": "private-ca.pem"}]});
    let sources = json!([{"secret": {"name": "old"}}, {"secret": ca}]);
    let volume =
        json!({"name": "cold-store", "projected": {"sources": sources, "defaultMode": 0o440}});
    assert!(has(&pod.body["spec"]["volumes"], volume));
    let mount =
        json!({"name": "cold-store", "mountPath": "/etc/carillon/stores/cold", "readOnly": true});
    assert!(has(&node["volumeMounts"], mount));
    let env = node["env"]
        .as_array()
        .expect("container has an environment");
    for (name, value) in [
        ("CARILLON_COLD_AWS_REGION", "eu-west-1"),
        ("CARILLON_COLD_AWS_ALLOW_HTTP", "true"),
        (
            "CARILLON_COLD_CA_FILE",
            "/etc/carillon/stores/cold/private-ca.pem",
        ),
        (
            "CARILLON_BACKUP_CREDENTIALS_DIR",
            "/etc/carillon/stores/backup",
        ),
        ("CARILLON_BACKUP_AWS_REGION", "eu-north-1"),
        (
            "CARILLON_COLD_AWS_ENDPOINT",
            "http://minio.storage.svc:9000",
        ),
    ] {
        assert!(
            env.contains(&json!({"name": name, "value": value})),
            "{name}"
        );
    }
}

#[test]
fn only_bootstrap_members_of_a_standby_get_its_role() {
    for (role, is_standby) in [("Standby", true), ("Primary", false)] {
        let cluster = cluster(|object| {
            object["spec"]["restore"] = json!({"store": "s3://backups/chat"});
            object["spec"]["role"] = json!(role);
        });
        let files = files(&context(&cluster));
        let found = [files.bootstrap, files.join].map(|file| {
            let file: toml::Table = file.parse().expect("valid TOML");
            file["restore"]
                .get("standby")
                .and_then(toml::Value::as_bool)
        });
        assert_eq!(found, [is_standby.then_some(true), None], "{role}");
    }
}

#[test]
fn pods_with_own_identity_get_no_credentials() {
    let (section, env) = media(|object| object["spec"]["media"] = json!({"store": "s3://chat"}));
    assert!(section.is_some());
    assert_eq!(env, Vec::<Value>::new());
    let nothing = media(|object| object["spec"]["media"] = json!(null));
    assert_eq!(nothing, (None, Vec::new()));
}

#[test]
fn ledger_options_reach_the_nodes() {
    let cluster = cluster(|object| {
        object["spec"]["backups"]["ledger"] = json!({"store": "s3://ledger"});
        object["spec"]["restore"] =
            json!({"store": "s3://old", "ledgerStore": "s3://moved", "omitLedger": true});
        object["spec"]["version"] = json!("0.5.0");
    });
    let join: toml::Table = files(&context(&cluster)).join.parse().expect("TOML");
    let ledger = toml::toml! { store = "s3://ledger" };
    assert_eq!(join.get("ledger"), Some(&toml::Value::Table(ledger)));
    let restore = toml::toml! {
        store = "s3://old"
        ledger_store = "s3://moved"
        omit_ledger = true
    };
    assert_eq!(join.get("restore"), Some(&toml::Value::Table(restore)));
}

#[test]
fn memory_request_is_the_budget_of_nodes_that_know_that_setting() {
    let budget = |version: &str, resources: Value| {
        let cluster = cluster(|object| {
            object["spec"]["version"] = json!(version);
            object["spec"]["resources"] = resources.clone();
        });
        let files = files(&context(&cluster));
        let join: toml::Table = files.join.parse().expect("TOML");
        join.get("memory_budget_bytes")?.as_integer()
    };
    let both = json!({"requests": {"memory": "8Gi"}, "limits": {"memory": "12Gi"}});
    assert_eq!(budget("0.5.0", both.clone()), Some(8 << 30));
    assert_eq!(budget("0.4.0", both), None);
    assert_eq!(budget("0.5.0", json!({"limits": {"memory": "12Gi"}})), None);
}

/// An operator also runs nodes of earlier releases, which reject settings that they do not know.
#[test]
fn new_settings_name_their_release() {
    fn names(prefix: &str, table: &toml::Table, all: &mut Vec<String>) {
        for (name, value) in table {
            match value.as_table() {
                Some(inner) => names(&format!("{prefix}{name}."), inner, all),
                None => all.push(format!("{prefix}{name}")),
            }
        }
    }
    let cluster = cluster(|object| object["spec"]["config"] = json!({}));
    let (files, mut written) = (files(&context(&cluster)), Vec::new());
    for file in [files.bootstrap, files.join] {
        names("", &file.parse().expect("TOML"), &mut written);
    }
    written.retain(|name| {
        !include_str!("settings-0.4.txt")
            .lines()
            .any(|line| line == name)
    });
    written.retain(|name| !NEW_SETTINGS.iter().any(|new| name.starts_with(new.name)));
    assert!(written.is_empty(), "add these to NEW_SETTINGS: {written:?}");
}

#[test]
fn webhook_secret_and_ca_are_in_one_volume() {
    let cluster = cluster(|_| ());
    let context = context(&cluster);
    let member = MemberName::new("chat", 1);
    let pod = pod::pod(&context, &files(&context), &member, &Start::Join).body;
    let volumes = pod["spec"]["volumes"].as_array().expect("volumes");
    let volume = volumes.iter().find(|volume| volume["name"] == "webhooks");
    let sources = json!([
        {"secret": {"name": "hooks", "items": [{"key": "secret", "path": "secret"}]}},
        {"secret": {"name": "company", "items": [{"key": "root.pem", "path": "ca.pem"}]}},
    ]);
    assert_eq!(volume.expect("a volume")["projected"]["sources"], sources);
}

#[test]
fn audit_retention_reaches_the_nodes() {
    let cluster = cluster(|object| object["spec"]["config"]["audit"] = json!({"retention": "90d"}));
    let files = files(&context(&cluster));
    let join: toml::Table = files.join.parse().expect("valid TOML");
    assert_eq!(join["audit"]["retention"].as_str(), Some("90d"));
}

#[test]
fn tenant_separator_reaches_first_and_joining_members() {
    let cluster = cluster(|object| object["spec"]["tenantSeparator"] = json!("."));
    let files = files(&context(&cluster));
    for file in [files.bootstrap, files.join] {
        let file: toml::Table = file.parse().expect("valid TOML");
        assert_eq!(file["cluster"]["tenant_separator"].as_str(), Some("."));
    }
}

#[test]
fn null_setting_is_omitted() {
    let cluster = cluster(|object| {
        object["spec"]["config"]["raft"] = json!({"heartbeat_interval": null});
        object["spec"]["config"]["clients"] = json!({"nested": {"a": null, "b": [1, null]}});
    });
    let files = files(&context(&cluster));
    let join: toml::Table = files.join.parse().expect("valid TOML");
    assert!(join.get("raft").is_none());
    let nested = &join["clients"]["nested"];
    assert!(nested.get("a").is_none());
    assert_eq!(nested["b"].as_array().map(Vec::len), Some(1));
}

/// Returns `CARILLON_NODE_BIN`, or the node binary beside this test.
fn node_binary() -> PathBuf {
    if let Some(path) = std::env::var_os("CARILLON_NODE_BIN") {
        return path.into();
    }
    let test = std::env::current_exe().expect("test binary has a path");
    let mut paths = test.ancestors().map(|above| above.join("carillon-node"));
    paths
        .find(|path| path.is_file())
        .expect("make build has built the node in a directory above this test")
}

/// Writes the files that a Pod mounts from Secrets.
fn write_credentials(etc: &Path) {
    let now_s = k8s_openapi::jiff::Timestamp::now().as_second();
    let ca = tls::create_ca("prod.chat", now_s).expect("a CA");
    let subject = tls::Subject {
        uri: tls::node_uri("prod.chat", "chat-0"),
        hosts: vec!["chat-0.prod.svc".to_owned()],
    };
    let node = tls::issue(&ca, &subject, now_s).expect("a certificate");
    let jwks = json!({"keys": [{"kty": "oct", "k": "A".repeat(43)}]}).to_string();
    let p256 = tls::create_vapid_key().expect("a key");
    let rsa = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).expect("a key");
    let account = json!({
        "type": "service_account",
        "project_id": "chat",
        "private_key_id": "1",
        "private_key": rsa.serialize_pem(),
        "client_email": "push@chat.iam.gserviceaccount.com",
        "token_uri": "https://oauth2.googleapis.com/token",
    });
    let account = account.to_string();
    let session_key = tls::create_session_key();
    for (path, text) in [
        ("tls/ca.crt", ca.certificate.as_str()),
        ("tls/tls.crt", &node.certificate),
        ("tls/tls.key", &node.key),
        ("client-tls/tls.crt", &node.certificate),
        ("client-tls/tls.key", &node.key),
        ("auth/jwks", &jwks),
        ("auth/api-keys", ""),
        ("auth/issuers/0/ca.pem", &ca.certificate),
        ("auth/issuers/1/jwks", &jwks),
        ("console/session-keys", &session_key),
        ("console/client-secret", "secret"),
        ("console/ca.pem", &ca.certificate),
        ("webhooks/ca.pem", &ca.certificate),
        ("push/ca.pem", &ca.certificate),
        ("push/vapid.pem", &p256),
        ("push/apps/com.example.chat/apns.p8", &p256),
        ("push/apps/com.example.chat/fcm.json", &account),
    ] {
        let path = etc.join(path);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("made");
        std::fs::write(path, text).expect("written");
    }
}

#[test]
fn node_accepts_the_generated_configuration() {
    let tracing = json!({"otlp_endpoint": "http://collector:4317", "sample_ratio": 0.01});
    let cluster = cluster(|object| {
        object["spec"]["webhooks"]["events"] = json!(["NotificationCreated"]);
        let config = &mut object["spec"]["config"];
        config["tracing"] = tracing.clone();
        config["search"] = json!({"memory_bytes": 20_000_000});
        config["cold"] = json!({"cache_bytes": 1_000_000});
        object["spec"]["search"]["attributes"] = json!([{"name": "shop.id", "type": "Number"}]);
        object["spec"]["search"]["languages"] = json!(["German", "Ukrainian"]);
    });
    let files = files(&context(&cluster));
    for setting in [
        "[tracing]",
        "memory_bytes",
        "cache_bytes",
        "\"ukrainian\"",
        "\"shop.id\" = \"number\"",
    ] {
        assert!(files.join.contains(setting), "{}", files.join);
    }
    let folder = tempfile::tempdir().expect("a folder");
    let etc = folder.path().display().to_string();
    std::fs::create_dir(folder.path().join("zones")).expect("made");
    std::fs::write(folder.path().join("zones/zones"), "host-0 \nhost-1 a\n").expect("written");
    let check = |text: &str, env: (&str, &str)| {
        let file = folder.path().join("node.toml");
        std::fs::write(&file, text.replace("/etc/carillon", &etc)).expect("written");
        let output = Command::new(node_binary())
            .arg("--config")
            .arg(&file)
            .arg("--check")
            .env_remove("CARILLON_DEV")
            .env("CARILLON_NODE__PLACEMENT__HOST", "host-1")
            .env("CARILLON_NODE__ADVERTISE__CLIENT", "chat-0.prod.svc:7400")
            .env("CARILLON_NODE__ADVERTISE__PEER", "chat-0.prod.svc:7500")
            .env(env.0, env.1)
            .output()
            .expect("cannot run carillon-node: build it, or set CARILLON_NODE_BIN");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.success(), said)
    };
    write_credentials(folder.path());
    for (text, env) in [
        (&files.bootstrap, ("CARILLON_NODE__NODE_ID", "1")),
        (&files.join, ("CARILLON_NODE__JOIN__TOKEN", "secret")),
        // This node is on a Kubernetes node without a zone.
        (&files.join, ("CARILLON_NODE__PLACEMENT__HOST", "host-0")),
    ] {
        let (taken, said) = check(text, env);
        assert!(taken, "{said}\n{text}");
    }
    let (taken, said) = check(
        &files.join,
        ("CARILLON_NODE__WEBHOOKS__CA_FILE", "/nowhere"),
    );
    assert!(!taken && said.contains("webhooks.ca_file"), "{said}");
    let odd = files.bootstrap.replace("[tls]", "[tls]\nnobody_knows = 1");
    let (taken, said) = check(&odd, ("CARILLON_NODE__NODE_ID", "1"));
    assert!(!taken && said.contains("nobody_knows"), "{said}");
}
