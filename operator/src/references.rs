//! Checks the objects that a spec refers to: Secrets, ConfigMaps and a ServiceAccount.
//!
//! The user provides these *references*, and may change or delete them at any time. Running Pods
//! survive that, but could not be created again. So each reconciliation has [`Findings`] about
//! them, for the status and for the preflight.
//!
//! The operator reads references only after a change. Watches receive the metadata of all objects
//! of these kinds, store none, and look each one up in [`Referrers`]. So memory does not grow with
//! the objects of other applications.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use carillon_operator_plan::{MemberName, Start};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{KeyToPath, PodSpec};
use k8s_openapi::jiff::Timestamp;
use kube::core::DynamicObject;
use kube::{Api, Client};
use serde::Deserialize as _;
use serde_json::Value;

use crate::apply::{self, api_message};
use crate::build::config::NodeFiles;
use crate::build::kinds::{CONFIG_MAP, Kind, SECRET, SERVICE_ACCOUNT};
use crate::build::{Context, names, pod};
use crate::ca::{CERTIFICATE, KEY};
use crate::queue::Key;
use crate::tls::{self, Validity};

/// The kinds of references.
pub const KINDS: [Kind; 3] = [SECRET, CONFIG_MAP, SERVICE_ACCOUNT];
/// The reason of `Ready` while a reference keeps Pods from starting.
pub const INVALID_REFERENCE: &str = "InvalidReference";

/// The references of one spec.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct References {
    /// The objects without which a Pod does not start, each with the keys that it must have.
    required: BTreeMap<(Kind, String), BTreeSet<String>>,
    /// The Secret of the serving certificate. It is also in `required`.
    serving: Option<String>,
    /// The Secret of a provided CA. No Pod needs it, and [`crate::secrets`] reads it.
    ca: Option<String>,
}

impl References {
    /// Collects the references from a Pod of the spec, so that no field of the spec is left out.
    pub fn of(context: &Context<'_>, files: &NodeFiles) -> References {
        let (spec, member) = (&context.cluster.spec, MemberName::new(context.name, 0));
        let pod = pod::pod(context, files, &member, &Start::Join).body;
        // The preflight reports a Pod that cannot be parsed.
        let mut pod = PodSpec::deserialize(&pod["spec"]).unwrap_or_default();
        let mut all = References {
            serving: (spec.tls.serving_certificate.as_ref()).map(|one| one.secret.name.clone()),
            ca: spec.tls.secret.as_ref().map(|secret| secret.name.clone()),
            ..References::default()
        };

        // The operator creates the configuration and some Secrets itself, so they may not exist yet.
        if let Some(volumes) = &mut pod.volumes {
            volumes.retain(|volume| volume.name != "config");
        }
        all.add_volumes(&pod);
        all.add_variables(&pod);
        let generated = context.generated_secrets().into_iter();
        for name in generated.chain([names::member_tls(&member)]) {
            all.required.remove(&(SECRET, name));
        }

        if let Some(name) = &spec.pod_template.service_account_name {
            all.add(SERVICE_ACCOUNT, name, None, []);
        }
        // The Pod mounts this Secret whole, so its volume does not name the keys that the node needs.
        if let Some(name) = all.serving.clone() {
            all.add(SECRET, &name, None, [CERTIFICATE, KEY].map(str::to_owned));
        }
        all
    }

    fn add(
        &mut self,
        kind: Kind,
        name: &str,
        optional: Option<bool>,
        keys: impl IntoIterator<Item = String>,
    ) {
        if optional != Some(true) {
            let known = self.required.entry((kind, name.to_owned())).or_default();
            known.extend(keys);
        }
    }

    fn add_volumes(&mut self, pod: &PodSpec) {
        let keys = |items: &Option<Vec<KeyToPath>>| -> Vec<String> {
            let items = items.iter().flatten();
            items.map(|item| item.key.clone()).collect()
        };
        for volume in pod.volumes.iter().flatten() {
            if let Some(secret) = &volume.secret {
                let name = secret.secret_name.as_deref().unwrap_or_default();
                self.add(SECRET, name, secret.optional, keys(&secret.items));
            }
            if let Some(map) = &volume.config_map {
                self.add(CONFIG_MAP, &map.name, map.optional, keys(&map.items));
            }
            let projected = volume.projected.iter();
            for source in projected.flat_map(|all| all.sources.iter().flatten()) {
                if let Some(secret) = &source.secret {
                    self.add(SECRET, &secret.name, secret.optional, keys(&secret.items));
                }
                if let Some(map) = &source.config_map {
                    self.add(CONFIG_MAP, &map.name, map.optional, keys(&map.items));
                }
            }
        }
    }

    fn add_variables(&mut self, pod: &PodSpec) {
        for container in pod.init_containers.iter().flatten().chain(&pod.containers) {
            let variables = container.env.iter().flatten();
            for value in variables.flat_map(|variable| &variable.value_from) {
                if let Some(secret) = &value.secret_key_ref {
                    self.add(SECRET, &secret.name, secret.optional, [secret.key.clone()]);
                }
                if let Some(map) = &value.config_map_key_ref {
                    self.add(CONFIG_MAP, &map.name, map.optional, [map.key.clone()]);
                }
            }
            for source in container.env_from.iter().flatten() {
                if let Some(secret) = &source.secret_ref {
                    self.add(SECRET, &secret.name, secret.optional, []);
                }
                if let Some(map) = &source.config_map_ref {
                    self.add(CONFIG_MAP, &map.name, map.optional, []);
                }
            }
        }
    }

    fn has(&self, kind: Kind, name: &str) -> bool {
        self.required.contains_key(&(kind, name.to_owned()))
            || (kind == SECRET && self.ca.as_deref() == Some(name))
    }

    /// Reads each required object once.
    pub async fn read(&self, client: &Client, namespace: &str) -> Result<Findings, String> {
        let mut findings = Findings::default();
        for (reference @ (kind, name), keys) in &self.required {
            let resource = apply::resource(*kind);
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &resource);
            let found = api.get_opt(name).await.map_err(|error| {
                let (kind, error) = (kind.kind, api_message(&error));
                format!("cannot read the {kind} {name}: {error}")
            })?;
            let object = found.as_ref().map(|object| &object.data);
            self.examine(reference, keys, object, &mut findings);
        }
        Ok(findings)
    }

    /// Adds the findings about one object. `None` is an object that does not exist.
    fn examine(
        &self,
        (kind, name): &(Kind, String),
        keys: &BTreeSet<String>,
        object: Option<&Value>,
        findings: &mut Findings,
    ) {
        let what = format!("the {} {name}", kind.kind);
        let mut result = with_keys(&what, object, keys).map_err(|text| ("Missing", text));
        if *kind == SECRET && self.serving.as_ref() == Some(name) {
            let validity = result.clone().and_then(|secret| {
                serving_validity(secret).map_err(|error| {
                    let action = "put a certificate and its key into it";
                    ("Invalid", format!("{what} is unusable: {error}; {action}"))
                })
            });
            result = validity.clone().and(result);
            findings.serving = Some((what, validity));
        }
        if let Err((_, text)) = result {
            findings.obstacle.get_or_insert(text);
        }
    }
}

/// Returns the object if it exists and has all the keys.
fn with_keys<'a>(
    what: &str,
    object: Option<&'a Value>,
    keys: &BTreeSet<String>,
) -> Result<&'a Value, String> {
    let object = object.ok_or_else(|| {
        format!("{what} does not exist; create it, or correct its name in the spec")
    })?;
    let lacks =
        |key: &&String| object["data"][*key].is_null() && object["binaryData"][*key].is_null();
    match keys.iter().find(lacks) {
        Some(key) => Err(format!(
            "{what} has no key {key}; add it, or correct the key in the spec"
        )),
        None => Ok(object),
    }
}

fn serving_validity(secret: &Value) -> Result<Validity, tls::TlsError> {
    let text = |key: &str| {
        let bytes = ByteString::deserialize(&secret["data"][key]).unwrap_or_default();
        String::from_utf8_lossy(&bytes.0).into_owned()
    };
    tls::check_key(&text(CERTIFICATE), &text(KEY))?;
    tls::validity(&text(CERTIFICATE))
}

/// The reason of a condition, and its message.
pub type Fault = (&'static str, String);

/// What the last read of the references has found. It has no secrets.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The first reason why a Pod of the spec could not start.
    pub obstacle: Option<String>,
    /// The Secret of the serving certificate, and when that is valid.
    serving: Option<(String, Result<Validity, Fault>)>,
}

impl Findings {
    /// Why clients could not use the serving certificate at this time.
    pub fn serving_fault(&self, now: Timestamp) -> Option<Fault> {
        let (what, validity) = self.serving.as_ref()?;
        let time = |seconds| Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
        let (reason, message) = match validity {
            Err(fault) => fault.clone(),
            Ok(valid) if valid.until_s < now.as_second() => {
                let end = time(valid.until_s);
                let message = format!("the certificate in {what} expired at {end}; renew it");
                ("Expired", message)
            }
            Ok(valid) if now.as_second() < valid.from_s => {
                let start = time(valid.from_s);
                let message = format!("the certificate in {what} is not valid before {start}");
                ("NotYetValid", format!("{message}; wait, or replace it"))
            }
            Ok(_) => return None,
        };
        let message = format!("spec.tls.servingCertificate: {message}");
        Some((reason, message))
    }
}

/// The references of each ImCluster, and whether one has changed since its last reconciliation.
#[derive(Default)]
pub struct Referrers(Mutex<BTreeMap<Key, (References, bool)>>);

impl Referrers {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Key, (References, bool)>> {
        self.0.lock().unwrap_or_else(|held| held.into_inner())
    }

    /// Records the references of an ImCluster. Returns whether they are new or have changed. Call it
    /// before reading them, so that no change is missed.
    pub fn follow(&self, cluster: Key, references: &References) -> bool {
        let before = self.all().insert(cluster, (references.clone(), false));
        before.is_none_or(|(before, has_changed)| has_changed || before != *references)
    }

    /// Removes an ImCluster that no longer exists.
    pub fn remove(&self, cluster: &Key) {
        self.all().remove(cluster);
    }

    /// Records a change of an object, and returns the ImClusters that refer to it. `None` stands for
    /// all objects, after a watch may have missed changes.
    pub fn changed(&self, kind: Kind, object: Option<&Key>) -> Vec<Key> {
        let mut all = self.all();
        let first = object.map_or_else(Key::default, |key| (key.0.clone(), String::new()));
        all.range_mut(first..)
            .take_while(|(cluster, _)| object.is_none_or(|key| key.0 == cluster.0))
            .filter(|(_, (references, _))| object.is_none_or(|key| references.has(kind, &key.1)))
            .map(|(cluster, (_, has_changed))| {
                *has_changed = true;
                cluster.clone()
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use carillon_crds::ImCluster;
    use serde_json::json;

    use super::*;
    use crate::build::config;

    const NOW_S: i64 = 1_800_000_000;

    fn references() -> References {
        let cluster = json!({
            "apiVersion": "carillon.dev/v1alpha1",
            "kind": "ImCluster",
            "metadata": {"name": "chat"},
            "spec": {
                "version": "0.3.0",
                "storage": {"size": "1Gi"},
                "podTemplate": {
                    "serviceAccountName": "account",
                    "volumes": [
                        {"name": "rules", "configMap": {"name": "rules"}},
                        {"name": "spare", "configMap": {"name": "spare", "optional": true}},
                    ],
                    "sidecars": [{"name": "log", "image": "log", "env": [
                        {"name": "A", "valueFrom": {"secretKeyRef": {"name": "log", "key": "token"}}},
                    ]}],
                },
                "tls": {"secret": {"name": "ca"}, "servingCertificate": {"secret": {"name": "serving"}}},
                "auth": {"jwks": {"name": "auth", "key": "a"}, "apiKeys": {"name": "auth", "key": "b"}},
                "media": {"store": "s3://chat/media", "secret": {"name": "media"}},
                "cold": {"store": "s3://chat/cold", "secret": {"name": "cold"}},
                "console": {"oidc": {
                    "issuer": "https://login.example.com",
                    "clientId": "console",
                    "clientSecret": {"name": "login", "key": "secret"},
                }},
                "push": {
                    "web": {"subject": "mailto:ops@example.com"},
                    "ca": {"name": "company", "key": "root"},
                    "apps": [{
                        "id": "com.example.chat",
                        "apns": {"key": {"name": "push", "key": "apple"}, "keyId": "ABCDE12345", "teamId": "FGHIJ67890"},
                        "fcm": {"serviceAccount": {"name": "push", "key": "google"}},
                    }],
                },
            },
        });
        let cluster: ImCluster = serde_json::from_value(cluster).expect("valid");
        let context = Context {
            cluster: &cluster,
            name: "chat",
            namespace: "prod",
            version: "0.3.0".to_owned(),
            image: "node".to_owned(),
        };
        References::of(&context, &config::files(&context).expect("TOML"))
    }

    #[test]
    fn all_objects_of_the_spec_are_required_with_their_keys() {
        let required = references().required.into_iter();
        let required: BTreeMap<_, _> = required
            .map(|((kind, name), keys)| (format!("{} {name}", kind.kind), keys))
            .collect();
        let expected = json!({
            "ConfigMap rules": [],
            "Secret auth": ["a", "b"],
            "Secret cold": [],
            "Secret company": ["root"],
            "Secret log": ["token"],
            "Secret login": ["secret"],
            "Secret media": ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
            "Secret push": ["apple", "google"],
            "Secret serving": ["tls.crt", "tls.key"],
            "ServiceAccount account": [],
        });
        assert_eq!(json!(required), expected);
    }

    #[test]
    fn references_are_read_again_only_after_a_change() {
        let key = |namespace: &str, name: &str| (namespace.to_owned(), name.to_owned());
        let (referrers, references) = (Referrers::default(), references());
        let must_read = || referrers.follow(key("prod", "chat"), &references);
        assert!(must_read() && !must_read());

        for (kind, foreign) in [
            (SECRET, key("prod", "other")),
            (SECRET, key("dev", "serving")),
            (CONFIG_MAP, key("prod", "serving")),
        ] {
            assert!(referrers.changed(kind, Some(&foreign)).is_empty());
        }
        assert!(!must_read());

        for (kind, object) in [
            (SECRET, Some(key("prod", "serving"))),
            (SECRET, Some(key("prod", "ca"))),
            (CONFIG_MAP, Some(key("prod", "rules"))),
            (SECRET, None),
        ] {
            let clusters = referrers.changed(kind, object.as_ref());
            assert_eq!(clusters, [key("prod", "chat")]);
            assert!(must_read() && !must_read());
        }
        assert!(referrers.follow(key("prod", "chat"), &References::default()));
    }

    #[test]
    fn serving_certificate_has_a_fault_unless_clients_can_use_it() {
        let one = tls::create_ca("one", NOW_S).expect("a certificate");
        let other = tls::create_ca("other", NOW_S).expect("a certificate");
        let secret = |certificate: &str, key: &str| {
            let bytes = |text: &str| ByteString(text.into());
            Some(json!({"data": {CERTIFICATE: bytes(certificate), KEY: bytes(key)}}))
        };
        let (references, serving) = (references(), (SECRET, "serving".to_owned()));
        // The reason of the fault, and whether the Secret keeps a Pod from starting.
        let found = |secret: Option<Value>, now_s| {
            let (mut findings, keys) = (Findings::default(), &references.required[&serving]);
            references.examine(&serving, keys, secret.as_ref(), &mut findings);
            let fault = findings.serving_fault(Timestamp::from_second(now_s).expect("a time"));
            (fault.map(|(reason, _)| reason), findings.obstacle.is_some())
        };

        let good = || secret(&one.certificate, &one.key);
        assert_eq!(found(good(), NOW_S), (None, false));
        assert_eq!(found(good(), 2 * NOW_S), (Some("Expired"), false));
        assert_eq!(found(good(), 0), (Some("NotYetValid"), false));
        for invalid in [secret(&one.certificate, &other.key), secret("", &one.key)] {
            assert_eq!(found(invalid, NOW_S), (Some("Invalid"), true));
        }
        for missing in [None, Some(json!({"data": {}}))] {
            assert_eq!(found(missing, NOW_S), (Some("Missing"), true));
        }
    }
}
