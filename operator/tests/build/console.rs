//! The nodes get the settings of `spec.console`, its files and its port.

use carillon_operator::build::kinds::Object;
use carillon_operator::build::{console, pod};
use carillon_operator_plan::{MemberName, Start};
use serde_json::{Value, json};

use crate::example::{all, cluster, context, files};

/// Returns the section, the Secrets of the volume with their files, and the console's address.
fn rendered(change: impl Fn(&mut Value)) -> (Value, Vec<Value>, Option<String>) {
    let cluster = cluster(change);
    let context = context(&cluster);
    let files = files(&context);
    let pod = pod::pod(&context, &files, &MemberName::new("chat", 1), &Start::Join).body;
    let volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    let sources = volumes
        .filter(|volume| volume["name"] == "console")
        .filter_map(|volume| volume["projected"]["sources"].as_array())
        .flatten()
        .map(|source| source["secret"].clone());
    let join: toml::Table = files.join.parse().expect("valid TOML");
    let section = json!(join.get("console"));
    (section, sources.collect(), console::url(&context))
}

fn source(name: &str, key: &str, path: &str) -> Value {
    json!({"name": name, "items": [{"key": key, "path": path}]})
}

#[test]
fn nodes_get_the_login_and_its_files() {
    let (section, sources, url) = rendered(|_| ());
    let wanted = json!({
        "session_keys": "/etc/carillon/console/session-keys",
        "session_ttl": "1800s",
        "url": "https://console.example.com",
        "oidc": {
            "issuer": "https://login.example.com/realms/staff",
            "client_id": "console",
            "client_secret_file": "/etc/carillon/console/client-secret",
            "ca_file": "/etc/carillon/console/ca.pem",
            "scopes": ["groups"],
            "name_claim": "name",
            "roles_claim": "teams",
            "user_claim": "uid",
            "user_prefix": "staff:",
        },
        "roles": [{"role": "admin", "values": ["sre"]}, {"role": "agent", "values": ["a", "b"]}],
    });
    assert_eq!(section, wanted);
    let wanted = [
        source("chat-session-keys", "session-keys", "session-keys"),
        source("login", "secret", "client-secret"),
        source("company", "root.pem", "ca.pem"),
    ];
    assert_eq!(sources, wanted);
    assert_eq!(url.as_deref(), Some("https://console.example.com"));
}

#[test]
fn empty_console_needs_only_the_generated_secret() {
    let (section, sources, url) = rendered(|object| object["spec"]["console"] = json!({}));
    let keys = "/etc/carillon/console/session-keys";
    assert_eq!(section, json!({"session_keys": keys}));
    assert_eq!(url.as_deref(), Some("https://chat-console.prod.svc:7900"));
    let cluster = cluster(|_| ());
    let secret = console::session_keys_secret(&context(&cluster), "KEY");
    assert_eq!(secret.body["data"], json!({"session-keys": "S0VZ"}));
    let wanted = [source(&secret.name, "session-keys", "session-keys")];
    assert_eq!(sources, wanted);
}

#[test]
fn console_port_is_off_by_default_and_never_at_the_load_balancer() {
    let has_port = |object: &Object| object.body.to_string().contains("7900");
    let off = |object: &mut Value| object["spec"]["console"] = json!(null);
    assert!(!all(&cluster(off)).iter().any(has_port));
    assert_eq!(rendered(off), (Value::Null, Vec::new(), None));
    let having: Vec<Object> = all(&cluster(|_| ())).into_iter().filter(has_port).collect();
    let mut kinds: Vec<&str> = having.iter().map(|object| object.kind.kind).collect();
    kinds.sort_unstable();
    let wanted = ["ConfigMap", "NetworkPolicy", "Pod", "Pod", "Pod", "Service"];
    assert_eq!(kinds, wanted);
    let service = having.iter().find(|object| object.name == "chat-console");
    let service = service.expect("the console has a Service");
    assert_eq!(service.body["spec"]["type"], "ClusterIP");
}
