//! Each rule is violated once. The schema's CEL rules, evaluated here as in an API server, and
//! `validate` must give the same results. Rules about changes exist only in CEL.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

use carillon_crds::ImCluster;
use carillon_crds::validate::validate;
use kube::CustomResourceExt;
use kube::core::cel::Validator;
use serde_json::{Value, json};

/// Fields, as paths, with their new values.
type Changes = Vec<(&'static str, Value)>;

fn good() -> Value {
    json!({
        "apiVersion": "carillon.dev/v1alpha1",
        "kind": "ImCluster",
        "metadata": {"name": "chat"},
        "spec": {"version": "0.3.0", "storage": {"size": "10Gi"}}
    })
}

/// The object as the API server stores it: with defaults.
fn stored(object: &Value) -> Value {
    let typed: ImCluster = serde_json::from_value(object.clone()).expect("valid ImCluster");
    serde_json::to_value(typed).expect("valid JSON")
}

fn violations(object: &Value, old: Option<&Value>) -> Vec<String> {
    violations_of_stored(&stored(object), old.map(stored).as_ref())
}

fn violations_of_stored(new: &Value, old: Option<&Value>) -> Vec<String> {
    let crd = serde_json::to_value(ImCluster::crd()).expect("definition converts to JSON");
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    match Validator::new().validate(schema, new, old) {
        Ok(()) => Vec::new(),
        Err(errors) => errors.iter().map(|error| error.to_string()).collect(),
    }
}

fn with(changes: &[(&str, Value)]) -> Value {
    let mut object = good();
    for (pointer, value) in changes {
        let mut at = &mut object;
        for part in pointer.split('/') {
            at = &mut at[part];
        }
        *at = value.clone();
    }
    object
}

#[test]
fn valid_object_breaks_no_rule() {
    assert_eq!(violations(&good(), None), Vec::<String>::new());
    assert_eq!(violations(&good(), Some(&good())), Vec::<String>::new());
    let typed = serde_json::from_value(good()).expect("valid ImCluster");
    assert_eq!(validate(&typed), Vec::new());
}

#[test]
fn cel_and_rust_rules_reject_the_same_objects() {
    let long = "x".repeat(41);
    let cases: Vec<(Changes, &str)> = vec![
        (
            vec![("metadata/name", json!(long))],
            "metadata.name must be",
        ),
        (
            vec![("metadata/name", json!("1st"))],
            "metadata.name must be",
        ),
        (
            vec![("metadata/name", json!("a.b"))],
            "metadata.name must be",
        ),
        (
            vec![("spec/podTemplate/sidecars", json!([{"name": "node"}]))],
            "spec.podTemplate must not have a container named node",
        ),
        (
            vec![("spec/podTemplate/volumes", json!([{"name": "data"}]))],
            "spec.podTemplate.volumes must not use",
        ),
        (
            vec![(
                "spec/podTemplate/volumeMounts",
                json!([{"name": "a", "mountPath": "/etc/carillon/tls"}]),
            )],
            "spec.podTemplate.volumeMounts must not be in",
        ),
        (
            vec![("spec/podTemplate/env", json!([{"name": "CARILLON_DEV"}]))],
            "spec.podTemplate.env must not set",
        ),
        (
            vec![("spec/service/loadBalancerClass", json!("a"))],
            "spec.service.type must be LoadBalancer",
        ),
        (
            vec![
                ("spec/service/type", json!("NodePort")),
                ("spec/service/perMember", json!({"domain": "example.com"})),
            ],
            "spec.service.perMember needs",
        ),
        (
            vec![("spec/service/externalTrafficPolicy", json!("Local"))],
            "spec.service.externalTrafficPolicy needs",
        ),
        (
            vec![("spec/nodes", json!(2))],
            "spec.nodes must be at least",
        ),
        (
            vec![("spec/replicationFactor", json!(2))],
            "spec.replicationFactor must be odd",
        ),
        (
            vec![
                ("spec/shards", json!(8)),
                ("spec/placement/splitting/maxShards", json!(7)),
            ],
            "spec.placement.splitting.maxShards must be at least",
        ),
        (
            vec![("spec/placement/splitting/commandsPerSecond", json!(99))],
            "spec.placement.splitting.commandsPerSecond must be",
        ),
        (
            vec![(
                "spec/placement/preferredLeaderZones",
                json!(["a", "b", "a"]),
            )],
            "must list each zone once",
        ),
        (
            vec![("spec/placement/rebalancing/maxMovesPerNode", json!(3))],
            "maxMovesPerNode needs a maxMoves",
        ),
        (
            vec![(
                "spec/placement/rules",
                json!([{"name": "a", "isolate": true}]),
            )],
            "a rule needs either conversation or user",
        ),
        (
            vec![(
                "spec/placement/rules",
                json!([{"name": "a", "user": "ann"}]),
            )],
            "a rule needs members",
        ),
        (
            vec![("spec/storage/autoGrow", json!({"maxSize": "9Gi"}))],
            "spec.storage.autoGrow.maxSize must be at least",
        ),
        (
            vec![(
                "spec/storage/warm",
                json!({"size": "1Ti", "autoGrow": {"maxSize": "9Gi"}}),
            )],
            "spec.storage.warm.autoGrow.maxSize must be at least",
        ),
        (
            vec![("spec/storage/labels", json!({"carillon.dev/member": "a"}))],
            "spec.storage.labels and spec.storage.annotations must not",
        ),
        (
            vec![(
                "spec/storage/annotations",
                json!({"pv.kubernetes.io/bind-completed": "no"}),
            )],
            "spec.storage.labels and spec.storage.annotations must not",
        ),
        (
            vec![("spec/tls", json!({"secret": {"name": "chat-ca"}}))],
            "spec.tls.secret.name must not be",
        ),
        (
            vec![(
                "spec/tls",
                json!({"secret": {"name": "ca"}, "rotation": {"revision": "2"}}),
            )],
            "spec.tls.rotation.revision cannot be used",
        ),
        (
            vec![("spec/tls", json!({"rotation": {"overlap": "721h"}}))],
            "spec.tls.rotation.overlap must be at most",
        ),
        (
            vec![("spec/push/apps", json!([{"id": "com.example.chat"}]))],
            "an app needs apns, fcm, or both",
        ),
        (
            vec![
                ("spec/webhooks/url", json!("https://example.com")),
                ("spec/webhooks/secret", json!({"name": "a", "key": "b"})),
                ("spec/webhooks/events", json!(["NotificationCreated"])),
            ],
            "NotificationCreated needs spec.push",
        ),
        (
            vec![
                ("spec/console/oidc/issuer", json!("https://a.example")),
                ("spec/console/oidc/clientId", json!("console")),
                (
                    "spec/console/roles",
                    json!([{"role": "Admin", "values": ["sre"]}]),
                ),
            ],
            "needs spec.console.url",
        ),
        (
            vec![(
                "spec/console/roles",
                json!([{"role": "Admin", "values": ["sre"]}]),
            )],
            "must be set together with spec.console.oidc",
        ),
        (
            vec![("spec/console/url", json!("https://a.example:443"))],
            "must omit the default port",
        ),
        (
            vec![("spec/console/sessionTtl", json!("2d"))],
            "must be from 1s to 24h",
        ),
        (vec![("spec/auth", json!({}))], "spec.auth needs jwks"),
        (
            vec![(
                "spec/auth",
                json!({"apiKeys": {"name": "keys", "key": "keys.toml"}, "issuer": "me"}),
            )],
            "need spec.auth.jwks",
        ),
        (
            vec![(
                "spec/auth/issuers",
                json!([{"issuer": "acme", "audiences": ["chat"]}]),
            )],
            "discovery needs an issuer with https://",
        ),
        (
            vec![(
                "spec/auth/issuers",
                json!([{"issuer": "acme", "audiences": ["chat"], "jwksUrl": "https://a.example",
                    "jwks": {"name": "a", "key": "b"}}]),
            )],
            "jwks cannot be used with jwksUrl",
        ),
        (
            vec![
                ("spec/auth/jwks", json!({"name": "a", "key": "b"})),
                (
                    "spec/auth/issuers",
                    json!([{"issuer": "https://a.example", "audiences": ["chat"]}]),
                ),
            ],
            "each needs a userPrefix",
        ),
        (
            vec![(
                "spec/media",
                json!({"store": "s3://chat", "maxUploadSize": "6Gi"}),
            )],
            "spec.media.maxUploadSize must be",
        ),
        (
            vec![(
                "spec/media",
                json!({"store": "s3://chat", "maxUploadSize": "0"}),
            )],
            "spec.media.maxUploadSize must be",
        ),
        (
            vec![(
                "spec/media",
                json!({"store": "s3://chat", "maxUploadSizePerDay": "99Mi"}),
            )],
            "spec.media.maxUploadSizePerDay must be",
        ),
        (
            vec![(
                "spec/media",
                json!({"store": "s3://chat", "urlTtl": "169h", "orphanTtl": "200h"}),
            )],
            "spec.media.urlTtl must be",
        ),
        (
            vec![("spec/media", json!({"store": "s3://chat", "urlTtl": "48h"}))],
            "spec.media.orphanTtl must be",
        ),
        (
            vec![(
                "spec/media",
                json!({"store": "s3://chat", "retention": "1h"}),
            )],
            "spec.media.retention must be",
        ),
        (
            vec![(
                "spec/web",
                json!({"origins": ["https://chat.example.com:443"]}),
            )],
            "spec.web.origins must omit",
        ),
        (
            vec![("spec/web", json!({"origins": ["wss://chat.example.com"]}))],
            "spec.web.origins must have the scheme",
        ),
        (
            vec![(
                "spec/cold",
                json!({"store": "s3://chat", "offloadAfter": "23h"}),
            )],
            "spec.cold.offloadAfter must be",
        ),
        (
            vec![(
                "spec/backups",
                json!({"logArchive": {"store": "s3://backups", "interval": "0s"}}),
            )],
            "spec.backups.logArchive.interval must be",
        ),
        (
            vec![("spec/role", json!("Standby"))],
            "spec.role Standby needs",
        ),
        (
            vec![("spec/failureReplacement", json!({"after": "10s"}))],
            "spec.failureReplacement.after must be",
        ),
        (
            vec![("spec/failureReplacement", json!({"after": "169h"}))],
            "spec.failureReplacement.after must be",
        ),
        (
            vec![("spec/scaleIn", json!({"candidates": ["chat-1", "other-1"]}))],
            "spec.scaleIn.candidates must be names",
        ),
        (
            vec![(
                "spec/podTemplate",
                json!({"labels": {"carillon.dev/cluster": "mine"}}),
            )],
            "spec.podTemplate.labels must not",
        ),
    ];
    for (changes, message) in cases {
        let object = with(&changes);
        let violated = violations(&object, None);
        assert!(
            violated.len() == 1 && violated[0].contains(message),
            "{changes:?}: expected {message}, got {violated:?}"
        );
        let typed: ImCluster = serde_json::from_value(object).expect("valid ImCluster");
        let broken = validate(&typed);
        assert_eq!(broken.len(), 1, "{changes:?}: {broken:?}");
    }
}

#[test]
fn rules_read_days() {
    let least = stored(&with(&[
        ("spec/media", json!({"store": "s3://a", "retention": "2d"})),
        (
            "spec/cold",
            json!({"store": "s3://a", "offloadAfterByKind": {"group": "never"}}),
        ),
        ("spec/backups/logArchive", json!({"store": "s3://a"})),
    ]));
    // A field, a valid and an invalid value.
    for (field, valid, invalid) in [
        ("/spec/failureReplacement/after", "6d24h", "7d1s"),
        ("/spec/updateStrategy/finalizeAfter", "28d", "28d1s"),
        ("/spec/updateStrategy/finalizeAfter", "never", "673h"),
        ("/spec/tls/rotation/overlap", "30d", "31d"),
        ("/spec/cold/offloadAfter", "1d", "0d23h59m"),
        ("/spec/cold/offloadAfterByKind/group", "365d", "0d"),
        ("/spec/backups/logArchive/interval", "1d", "0d0s"),
        ("/spec/media/urlTtl", "1d", "1d1m"),
        ("/spec/media/retention", "23h60m", "0d23h"),
    ] {
        for (text, errors) in [(valid, 0), (invalid, 1)] {
            // The Rust types write seconds, but the API server stores the user's text.
            let mut object = least.clone();
            *object.pointer_mut(field).expect("field is set") = json!(text);
            let violated = violations_of_stored(&object, None);
            assert_eq!(violated.len(), errors, "{field}: {text}: {violated:?}");
            let typed = serde_json::from_value(object).expect("valid ImCluster");
            assert_eq!(validate(&typed).len(), errors, "{field}: {text}");
        }
    }
}

#[test]
fn replicas_and_shards_of_an_existing_cluster_can_change() {
    let created = ("status/clusterId", json!("one"));
    let rule = json!({"name": "hall", "conversation": "hall", "members": ["chat-4"]});
    let grown = with(&[
        created.clone(),
        ("spec/nodes", json!(5)),
        ("spec/replicationFactor", json!(5)),
        ("spec/shards", json!(12)),
        ("spec/placement/preferredLeaderZones", json!(["a", "b"])),
        ("spec/placement/rules", json!([rule])),
    ]);
    let small = with(&[created]);
    assert_eq!(violations(&grown, Some(&small)), Vec::<String>::new());
    assert_eq!(violations(&small, Some(&grown)), Vec::<String>::new());
}

#[test]
fn rejects_changes_of_immutable_fields() {
    let cases: Vec<(Changes, Changes, &str)> = vec![
        (
            vec![],
            vec![("spec/tenantSeparator", json!("."))],
            "spec.tenantSeparator cannot be",
        ),
        (
            vec![("spec/tenantSeparator", json!("."))],
            vec![("spec/tenantSeparator", json!("-"))],
            "spec.tenantSeparator cannot be",
        ),
        (
            vec![("spec/tenantSeparator", json!("."))],
            vec![],
            "spec.tenantSeparator cannot be",
        ),
        (
            vec![("spec/nodes", json!(5))],
            vec![
                ("spec/nodes", json!(5)),
                ("spec/replicationFactor", json!(5)),
            ],
            "spec.replicationFactor cannot be changed while",
        ),
        (
            vec![
                ("status/clusterId", json!("one")),
                (
                    "status/operation",
                    json!({"type": "Restoring", "step": "", "summary": ""}),
                ),
            ],
            vec![("spec/replicationFactor", json!(1))],
            "spec.replicationFactor cannot be changed while",
        ),
        (
            vec![],
            vec![("spec/storage/size", json!("9Gi"))],
            "spec.storage.size must not shrink",
        ),
        (
            vec![
                ("spec/storage/warm", json!({"size": "1Ti"})),
                ("status", json!({"warmVolumeSize": "1Ti"})),
            ],
            vec![],
            "spec.storage.warm cannot be removed",
        ),
        (
            vec![("spec/storage/warm", json!({"size": "1Ti"}))],
            vec![("spec/storage/warm", json!({"size": "1Gi"}))],
            "spec.storage.warm.size must not shrink",
        ),
        (
            vec![],
            vec![("spec/tls", json!({"secret": {"name": "ca"}}))],
            "spec.tls.secret cannot be added, changed or removed",
        ),
        (
            vec![("spec/tls", json!({"secret": {"name": "ca"}}))],
            vec![("spec/tls", json!({"secret": {"name": "other"}}))],
            "spec.tls.secret cannot be added, changed or removed",
        ),
        (
            vec![("spec/restore", json!({"store": "s3://backups"}))],
            vec![("spec/restore", json!({"store": "s3://other"}))],
            "spec.restore can be added or changed only",
        ),
        (
            vec![],
            vec![("spec/restore", json!({"store": "s3://backups"}))],
            "spec.restore can be added or changed only",
        ),
    ];
    for (before, after, message) in cases {
        let violated = violations(&with(&after), Some(&with(&before)));
        assert!(
            violated.len() == 1 && violated[0].contains(message),
            "{before:?} to {after:?}: expected {message}, got {violated:?}"
        );
    }
}

#[test]
fn accepts_changes_of_mutable_fields() {
    for change in [
        ("spec/nodes", json!(7)),
        ("spec/version", json!("0.4.0")),
        ("spec/storage/size", json!("10.5Gi")),
        (
            "spec/storage/warm",
            json!({"size": "1Ti", "className": "large"}),
        ),
        ("spec/storage/className", json!("fast")),
        ("spec/storage/labels", json!({"example.com/team": "chat"})),
        ("spec/paused", json!(true)),
        ("spec/hibernated", json!(true)),
        (
            "spec/tls",
            json!({"servingCertificate": {"secret": {"name": "public"}}}),
        ),
        (
            "spec/tls",
            json!({"rotation": {"revision": "2027-01", "overlap": "24h"}}),
        ),
        (
            "spec/media",
            json!({"store": "s3://chat/media", "maxUploadSize": "5Gi", "maxUploadSizePerDay": "0", "retention": "8760h"}),
        ),
        (
            "spec/cold",
            json!({"store": "gs://chat/old", "offloadAfter": "720h"}),
        ),
        ("spec/backups", json!({"region": "eu-west-1"})),
        (
            "spec/auth/issuers",
            json!([{"issuer": "https://a.example", "audiences": ["chat"]}]),
        ),
    ] {
        let violated = violations(&with(std::slice::from_ref(&change)), Some(&good()));
        assert_eq!(violated, Vec::<String>::new(), "{change:?}");
    }
}

#[test]
fn restore_in_place_needs_the_id_of_the_cluster() {
    let restore = |backup: &str, replaces: Option<&str>| json!({"store": "s3://backups", "backup": backup, "replacesCluster": replaces});
    let (first, confirmed) = (restore("a/1", None), restore("a/2", Some("a")));
    // The ID in the status, the old and the new value, whether the change is accepted.
    for (id, before, after, is_accepted) in [
        (Some("a"), &Value::Null, &confirmed, true),
        (Some("b"), &Value::Null, &confirmed, false),
        (Some("a"), &Value::Null, &first, false),
        (Some("a"), &confirmed, &first, true),
        (Some("b"), &confirmed, &confirmed, true),
        (Some("b"), &confirmed, &Value::Null, true),
        (Some("b"), &confirmed, &restore("a/3", Some("a")), false),
        (Some("a"), &confirmed, &restore("a/3", Some("a")), true),
        (None, &confirmed, &Value::Null, false),
        (None, &first, &confirmed, false),
    ] {
        let [old, new] = [before, after].map(|restore| {
            with(&[
                ("spec/restore", restore.clone()),
                ("status", json!({"clusterId": id})),
            ])
        });
        let violated = violations(&new, Some(&old));
        assert_eq!(
            violated.is_empty(),
            is_accepted,
            "{id:?}: {before} to {after}: {violated:?}"
        );
    }
}

#[test]
fn role_cannot_change_while_the_first_members_may_start_from_a_backup() {
    let restore = json!({"store": "s3://backups"});
    // The ID in the status, the old and the new role, whether the change is accepted.
    for (id, before, after, is_accepted) in [
        (None, "Standby", "Standby", true),
        (None, "Standby", "Primary", false),
        (None, "Standby", "PrimaryByFailover", false),
        (None, "Primary", "Standby", false),
        (None, "PrimaryByFailover", "Standby", true),
        (Some("a"), "Standby", "PrimaryByFailover", true),
        (Some("a"), "Primary", "Standby", true),
    ] {
        let [old, new] = [before, after].map(|role| {
            with(&[
                ("spec/role", json!(role)),
                ("spec/restore", restore.clone()),
                ("status", json!({"clusterId": id})),
            ])
        });
        let violated = violations(&new, Some(&old));
        assert_eq!(
            violated.is_empty(),
            is_accepted,
            "{id:?}: {before} to {after}: {violated:?}"
        );
    }
}

#[test]
fn cluster_can_be_demoted_after_its_restore_in_place_but_not_during_it() {
    let time = "2026-12-31T23:59:59Z";
    let restore = json!({"store": "s3://backups", "replacesCluster": "a", "targetTime": time});
    for (id, is_valid) in [("a", false), ("b", true)] {
        let object = with(&[
            ("spec/role", json!("Standby")),
            ("spec/restore", restore.clone()),
            ("status", json!({"clusterId": id})),
        ]);
        let typed = serde_json::from_value(object).expect("valid ImCluster");
        assert_eq!(validate(&typed).is_empty(), is_valid, "{id}");
    }
}

#[test]
fn running_restore_can_be_withdrawn() {
    let operation = json!({"type": "Restoring", "step": "", "summary": ""});
    let status = ("status", json!({"clusterId": "a", "operation": operation}));
    let restore = json!({"store": "s3://backups", "replacesCluster": "a"});
    let running = with(&[("spec/restore", restore), status.clone()]);
    assert!(violations(&with(&[status]), Some(&running)).is_empty());
}

#[test]
fn spec_that_contradicts_the_data_can_be_corrected() {
    let object = |store: &str, kind: &str| {
        let problem = json!({"kind": kind, "severity": "Warning", "message": "", "action": "", "runbook": ""});
        with(&[
            ("spec/cold", json!({"store": store})),
            ("spec/restore", json!({"store": store})),
            ("status", json!({"clusterId": "a", "problems": [problem]})),
        ])
    };
    for (kind, is_accepted) in [("OriginMismatch", true), ("NodeDown", false)] {
        let (wrong, right) = (object("s3://wrong", kind), object("s3://right", kind));
        let violated = violations(&right, Some(&wrong));
        assert_eq!(violated.is_empty(), is_accepted, "{kind}: {violated:?}");
    }
}

#[test]
fn size_can_go_back_to_that_of_the_volumes() {
    let sized = |size: &str| {
        let status = json!({"volumeSize": "10Gi"});
        with(&[("spec/storage/size", json!(size)), ("status", status)])
    };
    let too_large = sized("10Pi");
    assert!(violations(&sized("10Gi"), Some(&too_large)).is_empty());
    assert_eq!(violations(&sized("9Gi"), Some(&too_large)).len(), 1);
}

#[test]
fn mistakes_that_cel_cannot_see_are_named() {
    let misspelt = json!([{"name": "a", "ports": [{"containerPort": 1, "protocl": "UDP"}]}]);
    for (change, says) in [
        (
            ("spec/podTemplate/sidecars", misspelt),
            "sidecars.ports.protocl is not a field",
        ),
        (
            ("spec/podTemplate/env", json!([{"name": "A", "value": 1}])),
            "env has a value of the wrong type",
        ),
        (
            (
                "spec/updateStrategy/maintenanceWindow",
                json!({"schedule": "0 25 * * *", "duration": "1h"}),
            ),
            "must be a cron expression",
        ),
        (
            ("spec/storage/annotations", json!({"Example.com/a": "b c"})),
            "is not a valid key",
        ),
        (
            ("spec/storage/labels", json!({"example.com/a": "b c"})),
            "the value of example.com/a must be",
        ),
    ] {
        let typed = serde_json::from_value(with(&[change])).expect("valid ImCluster");
        let errors: Vec<String> = validate(&typed).iter().map(ToString::to_string).collect();
        assert!(errors.len() == 1 && errors[0].contains(says), "{errors:?}");
    }
}
