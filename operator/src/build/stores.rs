//! The access of a node to its object stores. Credentials and CAs are mounted files, because a node
//! reloads those while it runs.
//!
//! There are three uses: `media` for uploaded files, `cold` for old messages, and `backup`. The
//! last one also covers the log archive and the ledger. The Pod's builder adds the variables,
//! mounts and volumes of each use. [`only_new`] selects the stores that the *preflight*, a Pod that
//! checks a new spec, must try.

use carillon_crds::ImClusterSpec;
use carillon_crds::cluster::{Backups, Encryption, SecretKey, SecretRef};
use serde_json::{Value, json};

use super::SECRET_MODE;

const STORES_DIR: &str = "/etc/carillon/stores";
/// Not `ca.crt`, which the Secret with the credentials may have, too.
const CA_FILE: &str = "private-ca.pem";
/// The only keys for uploaded files. Others could change the address that clients get.
const MEDIA_KEYS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];

/// The settings that all sections about stores have.
#[derive(Clone, Copy, PartialEq)]
struct Access<'a> {
    /// The node's name for the use of the store.
    purpose: &'static str,
    region: Option<&'a str>,
    endpoint: Option<&'a str>,
    secret: Option<&'a SecretRef>,
    ca: Option<&'a SecretKey>,
    /// It is in the configuration, but a change needs a check of the store, too.
    encryption: Option<&'a Encryption>,
    /// The ServiceAccount of the spec, if the credentials come from it.
    /// Like `encryption`, it is here only for the comparison in [`only_new`].
    identity: Option<&'a str>,
}

macro_rules! access {
    ($purpose:literal, $spec:ident.$section:ident) => {
        $spec.$section.as_ref().map(|section| Access {
            purpose: $purpose,
            region: section.region.as_deref(),
            endpoint: section.endpoint.as_deref(),
            secret: section.secret.as_ref(),
            ca: section.ca.as_ref(),
            encryption: section.encryption.as_ref(),
            identity: identity($spec, section.secret.as_ref()),
        })
    };
}

/// The ServiceAccount that provides the credentials of a store without a Secret.
fn identity<'a>(spec: &'a ImClusterSpec, secret: Option<&SecretRef>) -> Option<&'a str> {
    let account = spec.pod_template.service_account_name.as_deref();
    account.filter(|_| secret.is_none())
}

fn all(spec: &ImClusterSpec) -> impl Iterator<Item = Access<'_>> {
    let all = [
        access!("media", spec.media),
        access!("cold", spec.cold),
        access!("backup", spec.backups),
    ];
    all.into_iter().flatten()
}

impl Access<'_> {
    fn has_files(&self) -> bool {
        self.secret.is_some() || self.ca.is_some()
    }

    fn volume(&self) -> String {
        format!("{}-store", self.purpose)
    }

    fn directory(&self) -> String {
        format!("{STORES_DIR}/{}", self.purpose)
    }
}

/// The environment variables. Without a Secret, the credentials come from the Pod's identity.
pub(super) fn environment(spec: &ImClusterSpec) -> Vec<Value> {
    let mut variables = Vec::new();
    for access in all(spec) {
        let (purpose, directory) = (access.purpose.to_uppercase(), access.directory());
        let ca_file = format!("{directory}/{CA_FILE}");
        let plain = access.endpoint.filter(|at| at.starts_with("http://"));
        let values = [
            ("AWS_REGION", access.region),
            ("AWS_ENDPOINT", access.endpoint),
            ("AWS_ALLOW_HTTP", plain.map(|_| "true")),
            ("CREDENTIALS_DIR", access.secret.map(|_| directory.as_str())),
            ("CA_FILE", access.ca.map(|_| ca_file.as_str())),
        ];
        variables.extend(values.into_iter().filter_map(|(name, value)| {
            Some(json!({"name": format!("CARILLON_{purpose}_{name}"), "value": value?}))
        }));
    }
    variables
}

/// The mounts of [`volumes`]. They have no `subPath`, with which the kubelet updates no file.
pub(super) fn mounts(spec: &ImClusterSpec) -> Vec<Value> {
    let mounts = all(spec).filter(Access::has_files).map(|access| {
        let (name, path) = (access.volume(), access.directory());
        json!({"name": name, "mountPath": path, "readOnly": true})
    });
    mounts.collect()
}

/// One volume for each store that has credentials or a CA.
pub(super) fn volumes(spec: &ImClusterSpec) -> Vec<Value> {
    let volumes = all(spec).filter(Access::has_files).map(|access| {
        let credentials = access.secret.map(|secret| {
            let mut source = json!({"name": secret.name});
            if access.purpose == "media" {
                let items = MEDIA_KEYS.map(|key| json!({"key": key, "path": key}));
                source["items"] = json!(items);
            }
            source
        });
        let ca = access
            .ca
            .map(|ca| json!({"name": ca.name, "items": [{"key": ca.key, "path": CA_FILE}]}));
        let sources = credentials.into_iter().chain(ca);
        let sources: Vec<Value> = sources.map(|source| json!({"secret": source})).collect();
        json!({
            "name": access.volume(),
            "projected": {"sources": sources, "defaultMode": SECRET_MODE},
        })
    });
    volumes.collect()
}

/// The URL of a store, and all settings that decide whether a node can use it.
/// The log archive and the ledger depend on two sections; the other stores leave the second empty.
type Store<'a> = Option<(&'a str, [Option<Access<'a>>; 2])>;

/// The stores of uploaded files, of the cold tier, of the log archive and of the ledger.
fn stores(spec: &ImClusterSpec) -> [Store<'_>; 4] {
    let (media, cold) = (access!("media", spec.media), access!("cold", spec.cold));
    let backup = access!("backup", spec.backups);
    let backups = spec.backups.as_ref();
    let archive = backups.and_then(|backups| backups.log_archive.as_ref());
    let ledger = backups.and_then(|backups| backups.ledger.as_ref());
    [
        spec.media
            .as_ref()
            .map(|section| (&*section.store, [media, None])),
        spec.cold
            .as_ref()
            .map(|section| (&*section.store, [cold, None])),
        // Backups inherit the settings of the cold tier.
        archive.map(|section| (&*section.store, [cold, backup])),
        ledger.map(|section| (&*section.store, [cold, backup])),
    ]
}

/// Returns the spec with only the stores that none of `used` has, if there are any. A store that is
/// in use is not checked again, so that its outage delays no other change.
/// `used` has specs that have run. A store is new if its URL or any setting of its access differs.
pub fn only_new(spec: &ImClusterSpec, used: &[ImClusterSpec]) -> Option<ImClusterSpec> {
    let wanted = stores(spec);

    // The indexes follow the order of `stores`. Each flag says whether that store is new.
    let [media, cold, archive, ledger] = [0, 1, 2, 3].map(|index: usize| {
        wanted[index].is_some() && used.iter().all(|spec| stores(spec)[index] != wanted[index])
    });
    let backups = spec.backups.clone().map(|backups| Backups {
        log_archive: backups.log_archive.filter(|_| archive),
        ledger: backups.ledger.filter(|_| ledger),
        ..backups
    });
    (media || cold || archive || ledger).then(|| ImClusterSpec {
        media: spec.media.clone().filter(|_| media),
        cold: spec.cold.clone().filter(|_| cold),
        backups: backups.filter(|_| archive || ledger),
        // The backup that the cluster came from may be long gone.
        restore: None,
        ..spec.clone()
    })
}
