//! The section `[push]` of the nodes, and its keys. These are mounted files, because a node reloads
//! those while it runs.
//!
//! `volume` mounts each Secret key at the path that `section` writes into the configuration. Apps
//! use APNs (Apple) or FCM (Google). Browsers use Web Push, whose *VAPID key* identifies the
//! sender. The operator generates that key if the spec names none.

use carillon_crds::cluster::{Push, PushApp, SecretKey};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::kinds::{Object, SECRET};
use super::{Context, names, owns_volumes, secret_volume};

pub(super) const VOLUME: &str = "push";
pub(super) const PUSH_DIR: &str = "/etc/carillon/push";
/// Also the key in the Secret that the operator creates.
const VAPID_FILE: &str = "vapid.pem";
const CA_FILE: &str = "ca.pem";

fn apns_file(app: &PushApp) -> String {
    format!("apps/{}/apns.p8", app.id)
}

fn fcm_file(app: &PushApp) -> String {
    format!("apps/{}/fcm.json", app.id)
}

fn path(file: &str) -> String {
    format!("{PUSH_DIR}/{file}")
}

/// The section of the configuration. A setting is null where the node's default applies.
pub(super) fn section(push: &Push) -> Value {
    let web = push
        .web
        .as_ref()
        .map(|web| json!({"key_file": path(VAPID_FILE), "subject": web.subject}));
    let apps: Vec<Value> = push.apps.iter().map(app).collect();
    let hosts = &push.allowed_private_hosts;
    json!({
        "delay": push.delay,
        "delay_while_active": push.delay_while_active,
        "sends_per_s": push.sends_per_second,
        "allowed_private_hosts": (!hosts.is_empty()).then_some(hosts),
        "ca_file": push.ca.as_ref().map(|_| path(CA_FILE)),
        "web": web,
        "apps": (!apps.is_empty()).then_some(apps),
    })
}

fn app(app: &PushApp) -> Value {
    let apns = app.apns.as_ref().map(|apns| {
        json!({
            "key_file": path(&apns_file(app)),
            "key_id": apns.key_id,
            "team_id": apns.team_id,
        })
    });
    let fcm = app
        .fcm
        .as_ref()
        .map(|_| json!({"service_account_file": path(&fcm_file(app))}));
    json!({"id": app.id, "apns": apns, "fcm": fcm})
}

/// The name of the Secret in which the operator keeps the VAPID key, if the spec asks for that.
pub fn generated_secret(context: &Context<'_>) -> Option<String> {
    let push = context.cluster.spec.push.as_ref()?;
    push.generates_vapid_key()
        .then(|| names::vapid(context.name))
}

/// The Secret of [`generated_secret`]. It is retained or deleted with the volumes, because the
/// browser subscriptions stored there work only with this key.
pub fn vapid_secret(context: &Context<'_>, key: &str) -> Object {
    let name = names::vapid(context.name);
    let metadata = context.retainable_metadata(&name, owns_volumes(context.cluster));
    let rest = json!({"data": {VAPID_FILE: ByteString(key.as_bytes().to_vec())}});
    Object::new(SECRET, name, metadata, rest)
}

/// The volume with all files of [`section`], if it names any.
pub(super) fn volume(context: &Context<'_>) -> Option<Value> {
    let push = context.cluster.spec.push.as_ref()?;
    // This Secret exists only if the spec has `web` without a key. It is mounted only in that case.
    let generated = SecretKey {
        name: names::vapid(context.name),
        key: VAPID_FILE.to_owned(),
    };
    let vapid = push
        .web
        .as_ref()
        .map(|web| web.key.as_ref().unwrap_or(&generated));
    let mut files = vec![
        (vapid, VAPID_FILE.to_owned()),
        (push.ca.as_ref(), CA_FILE.to_owned()),
    ];
    for app in &push.apps {
        let apns = app.apns.as_ref().map(|apns| &apns.key);
        let fcm = app.fcm.as_ref().map(|fcm| &fcm.service_account);
        files.extend([(apns, apns_file(app)), (fcm, fcm_file(app))]);
    }
    secret_volume(VOLUME, &files)
}
