//! The section `[console]` of the nodes, and its files.
//!
//! The console is the web interface for administrators that each node serves. A node reads secrets
//! from files, so `volume` mounts each one at the path that `section` names. The operator
//! generates the session key once. All members share it, so each accepts a login at another one.

use carillon_crds::cluster::{Console, ConsoleRoleMapping, SecretKey};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::kinds::{Object, SECRET};
use super::{CONSOLE_PORT, Context, names, secret_volume};

pub(super) const VOLUME: &str = "console";
pub(super) const CONSOLE_DIR: &str = "/etc/carillon/console";
/// Also the key in the Secret that the operator creates.
const SESSION_KEYS_FILE: &str = "session-keys";
const CLIENT_SECRET_FILE: &str = "client-secret";
const CA_FILE: &str = "ca.pem";

fn path(file: &str) -> String {
    format!("{CONSOLE_DIR}/{file}")
}

/// The section of the configuration. A setting is null where the node's default applies.
pub(super) fn section(console: &Console) -> Value {
    let oidc = console.oidc.as_ref().map(|oidc| {
        json!({
            "issuer": oidc.issuer,
            "client_id": oidc.client_id,
            "client_secret_file": oidc.client_secret.as_ref().map(|_| path(CLIENT_SECRET_FILE)),
            "ca_file": oidc.ca.as_ref().map(|_| path(CA_FILE)),
            "scopes": oidc.scopes,
            "name_claim": oidc.name_claim,
            "roles_claim": oidc.roles_claim,
            "user_claim": oidc.user_claim,
            "user_prefix": oidc.user_prefix,
        })
    });
    let roles: Vec<Value> = console.roles.iter().map(role).collect();
    json!({
        "session_keys": path(SESSION_KEYS_FILE),
        "session_ttl": console.session_ttl,
        "url": console.url,
        "oidc": oidc,
        "roles": (!roles.is_empty()).then_some(roles),
    })
}

fn role(mapping: &ConsoleRoleMapping) -> Value {
    // The variant's name becomes the node's name of the role, so a rename changes the setting.
    let name = format!("{:?}", mapping.role).to_lowercase();
    json!({"role": name, "values": mapping.values})
}

/// The address of the console, if the spec has one: its `url`, or else that of its Service.
pub fn url(context: &Context<'_>) -> Option<String> {
    let console = context.cluster.spec.console.as_ref()?;
    let host = names::host(&names::console_service(context.name), context.namespace);
    let of_service = format!("https://{host}:{CONSOLE_PORT}");
    Some(console.url.clone().unwrap_or(of_service))
}

/// The name of the Secret with the keys that sign sessions, if the spec has a console.
pub fn generated_secret(context: &Context<'_>) -> Option<String> {
    let console = context.cluster.spec.console.as_ref();
    console.map(|_| names::session_keys(context.name))
}

/// The Secret of [`generated_secret`], with one key.
pub fn session_keys_secret(context: &Context<'_>, key: &str) -> Object {
    let name = names::session_keys(context.name);
    let metadata = context.metadata(&name);
    let rest = json!({"data": {SESSION_KEYS_FILE: ByteString(key.as_bytes().to_vec())}});
    Object::new(SECRET, name, metadata, rest)
}

/// The volume with all files of [`section`], if the spec has a console.
pub(super) fn volume(context: &Context<'_>) -> Option<Value> {
    let oidc = context.cluster.spec.console.as_ref()?.oidc.as_ref();
    let generated = SecretKey {
        name: names::session_keys(context.name),
        key: SESSION_KEYS_FILE.to_owned(),
    };
    let client_secret = oidc.and_then(|oidc| oidc.client_secret.as_ref());
    let files = [
        (Some(&generated), SESSION_KEYS_FILE),
        (client_secret, CLIENT_SECRET_FILE),
        (oidc.and_then(|oidc| oidc.ca.as_ref()), CA_FILE),
    ];
    secret_volume(VOLUME, &files)
}
