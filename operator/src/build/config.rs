//! The nodes' configuration: one file for the nodes that create the cluster, and one for all
//! others. All members share these files. Differences between members are in the environment of
//! their Pods.
//!
//! The reconciler calls [`files`], and stores the result in an immutable ConfigMap. Each change of
//! the join file restarts all members, one at a time. So a setting that the spec omits stays out of
//! the file, and the node's default applies. The `_DIR` paths are where a Pod mounts its volumes.

use carillon_crds::cluster::spec::Section;
use carillon_crds::cluster::{
    Auth, Backups, ColdTier, Encryption, ImClusterSpec, Media, NodeConfig, Restore, Review, Role,
    SearchAttribute, SearchLanguage, Webhooks,
};
use carillon_crds::quantity;
use carillon_operator_plan::MemberName;
use heck::ToSnakeCase as _;
use serde_json::{Map, Value, json};

use super::settings::{NEW_SETTINGS, remove_newer};
use super::{
    ADMIN_PORT, CLIENT_PORT, CONSOLE_PORT, Context, HTTP_PORT, PEER_PORT, WEB_PORT, auth, console,
    names, push,
};

pub const DATA_DIR: &str = "/var/lib/carillon";
/// Mount path of the second volume.
pub const WARM_DIR: &str = "/var/lib/carillon-warm";
pub const CONFIG_DIR: &str = "/etc/carillon/config";
pub const TLS_DIR: &str = "/etc/carillon/tls";
pub const CLIENT_TLS_DIR: &str = "/etc/carillon/client-tls";
pub const AUTH_DIR: &str = "/etc/carillon/auth";
pub const WEBHOOKS_DIR: &str = "/etc/carillon/webhooks";
pub const ZONES_DIR: &str = "/etc/carillon/zones";
pub const BOOTSTRAP_FILE: &str = "bootstrap.toml";
pub const JOIN_FILE: &str = "join.toml";
/// Placeholder for the join token. The Pod's environment overrides it with the real one.
const NO_TOKEN: &str = "none";
/// Share of the termination grace period for stopping after the drain: one part in this many.
const STOP_PARTS: u32 = 3;
/// Maximum of that share in seconds.
const STOP_S_MAX: u32 = 30;

/// Maximum time for a node to stop, in seconds. The *drain*, which moves its clients to other
/// nodes, comes before and takes extra time.
pub fn stop_s(spec: &ImClusterSpec) -> u32 {
    let grace_s = spec.pod_template.termination_grace_period_seconds;
    (grace_s / STOP_PARTS).min(STOP_S_MAX)
}

/// Both configuration files, as TOML.
pub struct NodeFiles {
    pub bootstrap: String,
    pub join: String,
    /// Why a field of the spec has no effect on this release, if one has none.
    pub unsupported_field: Option<String>,
}

impl NodeFiles {
    pub fn hash(&self) -> String {
        super::hash(format!("{}\n{}", self.bootstrap, self.join).as_bytes())
    }
}

/// Builds the files. Fails if `spec.config` has a value that TOML cannot express, such as a 65-bit
/// number.
pub fn files(context: &Context<'_>) -> Result<NodeFiles, toml::ser::Error> {
    let mut common = common(context);
    let unsupported_field = remove_newer(&mut common, &context.version, NEW_SETTINGS);

    let mut bootstrap = common.clone();
    bootstrap.insert("initial_peers".to_owned(), initial_peers(context));
    // Only a new cluster reads these values. Later the operator changes the cluster settings.
    let spec = &context.cluster.spec;
    let shape = bootstrap.entry("cluster").or_insert_with(|| json!({}));
    shape["replication_factor"] = json!(spec.replication_factor);
    if let Some(shards) = spec.shards {
        shape["shards"] = json!(shards);
    }
    // The join file lacks the role, because each change of that file restarts the members.
    if spec.role == Role::Standby
        && let Some(restore) = bootstrap.get_mut("restore")
    {
        restore["standby"] = json!(true);
    }

    let mut join = common;
    let service = names::host(&names::admin_service(context.name), context.namespace);
    // The join token comes from the environment, once it exists. A node that has its ID on its
    // volume needs no token.
    let peers = [format!("{service}:{PEER_PORT}")];
    join.insert(
        "join".to_owned(),
        json!({"peers": peers, "token": NO_TOKEN}),
    );

    Ok(NodeFiles {
        bootstrap: toml::to_string(&bootstrap)?,
        join: toml::to_string(&join)?,
        unsupported_field,
    })
}

/// The members that create the cluster: one for each replica. Member 0 becomes node 1, and so on.
fn initial_peers(context: &Context<'_>) -> Value {
    let peer = |index: u32| {
        let member = MemberName::new(context.name, index);
        let host = names::host(member.as_str(), context.namespace);
        json!({
            "node_id": index + 1,
            "peer_address": format!("{host}:{PEER_PORT}"),
            "client_address": format!("{host}:{CLIENT_PORT}"),
        })
    };
    (0..context.cluster.spec.replication_factor)
        .map(peer)
        .collect()
}

/// The settings of both files. The operator's own ones replace those of `spec.config`.
fn common(context: &Context<'_>) -> Map<String, Value> {
    let spec = &context.cluster.spec;
    let mut all = sections(&spec.config);
    let mut set = |name: &str, value: Value| {
        all.insert(name.to_owned(), value);
    };

    set(
        "cluster_name",
        json!(names::cluster(context.namespace, context.name)),
    );
    set("data_dir", json!(DATA_DIR));
    if let Some(separator) = &spec.tenant_separator {
        set("cluster", json!({"tenant_separator": separator}));
    }
    if spec.storage.warm.is_some() {
        set(
            "store",
            merged(&spec.config.store, json!({"warm_dir": WARM_DIR})),
        );
    }
    // Beyond its request, Kubernetes may evict a Pod although it is within its limit.
    let request = spec.resources.requests.get("memory");
    if let Some(bytes) = request.and_then(|amount| quantity::bytes(&amount.0)) {
        set("memory_budget_bytes", json!(bytes));
    }
    let stop_s = stop_s(spec);
    set("shutdown_timeout", json!(format!("{stop_s}s")));

    // These addresses serve IPv4, too, also on a kernel without IPv6.
    let mut listen = json!({
        "client": format!("[::]:{CLIENT_PORT}"),
        "peer": format!("[::]:{PEER_PORT}"),
        "http": format!("[::]:{HTTP_PORT}"),
        "admin": format!("[::]:{ADMIN_PORT}"),
    });
    if let Some(web) = &spec.web {
        listen["web"] = json!(format!("[::]:{WEB_PORT}"));
        set("web", json!({"origins": web.origins}));
    }
    if let Some(section) = spec.console.as_ref().map(console::section) {
        listen["console"] = json!(format!("[::]:{CONSOLE_PORT}"));
        set("console", clean(&section));
    }
    set("listen", listen);
    set(
        "placement",
        json!({"zones_file": format!("{ZONES_DIR}/zones")}),
    );

    set("tls", tls(spec.tls.serving_certificate.is_some()));
    if let Some(auth) = &spec.auth {
        set("auth", auth_section(auth));
    }

    if spec.search.enabled {
        set("search", search(spec));
    }
    if let Some(webhooks) = &spec.webhooks {
        set("webhooks", self::webhooks(webhooks));
    }
    if let Some(section) = spec.push.as_ref().map(push::section) {
        set("push", clean(&section));
    }

    if let Some(media) = &spec.media {
        set("media", self::media(media));
    }
    if let Some(cold) = &spec.cold {
        set("cold", merged(&spec.config.cold, self::cold(cold)));
    }
    if !spec.config.abandoned_stores.is_empty() {
        set("abandoned_stores", json!(spec.config.abandoned_stores));
    }
    if let Some(backups) = &spec.backups {
        add_backup_sections(backups, &mut set);
    }
    if let Some(restore) = &spec.restore {
        set("restore", self::restore(restore));
    }
    all
}

fn auth_section(auth: &Auth) -> Value {
    let mut table = Map::new();
    if auth.jwks.is_some() {
        table.insert("jwks".to_owned(), json!(format!("{AUTH_DIR}/jwks")));
    }
    if auth.api_keys.is_some() {
        table.insert("api_keys".to_owned(), json!(format!("{AUTH_DIR}/api-keys")));
    }
    let texts = [
        ("user_claim", auth.user_claim.clone()),
        ("issuer", auth.issuer.clone()),
        ("audience", auth.audience.clone()),
        ("clock_skew", auth.clock_skew.map(|skew| skew.to_string())),
    ];
    for (name, text) in texts {
        if let Some(text) = text {
            table.insert(name.to_owned(), json!(text));
        }
    }
    if !auth.issuers.is_empty() {
        let entries = auth::issuers(auth, AUTH_DIR);
        table.insert("issuers".to_owned(), clean(&entries));
    }
    Value::Object(table)
}

fn search(spec: &ImClusterSpec) -> Value {
    let mut search = merged(&spec.config.search, json!({"enabled": true}));
    if !spec.search.attributes.is_empty() {
        search["attributes"] = attributes(&spec.search.attributes);
    }
    if let Some(languages) = &spec.search.languages {
        let name = |language: &SearchLanguage| format!("{language:?}").to_lowercase();
        search["languages"] = json!(Vec::from_iter(languages.iter().map(name)));
    }
    search
}

/// Passes the sections that come from `spec.backups` to `set`.
fn add_backup_sections(backups: &Backups, set: &mut impl FnMut(&str, Value)) {
    if let Some(own) = &backups.encryption {
        set("backups", json!({"encryption": encryption(own)}));
    }
    if let Some(archive) = &backups.log_archive {
        let table = json!({
            "store": archive.store,
            "interval": archive.interval.to_string(),
            "retention": archive.retention.to_string(),
        });
        set("log_archive", table);
    }
    if let Some(ledger) = &backups.ledger {
        set("ledger", json!({"store": ledger.store}));
    }
}

fn restore(restore: &Restore) -> Value {
    let mut table = json!({"store": restore.store});
    if let Some(target_time) = &restore.target_time {
        table["target_time"] = json!(target_time);
    }
    if let Some(backup) = &restore.backup {
        table["backup"] = json!(backup);
    }
    if let Some(store) = &restore.ledger_store {
        table["ledger_store"] = json!(store);
    }
    if restore.omit_ledger == Some(true) {
        table["omit_ledger"] = json!(true);
    }
    table
}

/// A section of `spec.config`, overridden by the operator's own settings.
fn merged(section: &Section, own: Value) -> Value {
    let mut all = without_nulls(section);
    all.extend(own.as_object().cloned().unwrap_or_default());
    Value::Object(all)
}

fn attributes(declared: &[SearchAttribute]) -> Value {
    let entries = declared.iter().map(|attribute| {
        let kind = variant_name(attribute.r#type);
        (attribute.name.clone(), json!(kind))
    });
    Value::Object(entries.collect())
}

fn webhooks(webhooks: &Webhooks) -> Value {
    let events = webhooks.events.iter().map(variant_name);
    let mut table = json!({
        "url": webhooks.url,
        "secret_file": format!("{WEBHOOKS_DIR}/secret"),
        "events": events.collect::<Vec<_>>(),
    });
    if webhooks.ca.is_some() {
        table["ca_file"] = json!(format!("{WEBHOOKS_DIR}/ca.pem"));
    }
    if let Some(timeout) = webhooks.timeout {
        table["timeout"] = json!(timeout.to_string());
    }
    if let Some(review) = &webhooks.review {
        table["review"] = self::review(review);
    }
    table
}

fn review(review: &Review) -> Value {
    let mut table = json!({ "url": review.url });
    if let Some(timeout) = review.timeout {
        table["timeout"] = json!(timeout.to_string());
    }
    if let Some(failure_policy) = review.failure_policy {
        table["failure_policy"] = json!(variant_name(failure_policy));
    }
    if let Some(kinds) = &review.kinds {
        let names = kinds.iter().map(variant_name);
        table["kinds"] = json!(names.collect::<Vec<_>>());
    }
    table
}

/// The region, the endpoint and the credentials are in the Pod's environment.
fn media(media: &Media) -> Value {
    let mut table = json!({
        "store": media.store,
        "types": media.types,
        "url_ttl": media.url_ttl.to_string(),
        "orphan_ttl": media.orphan_ttl.to_string(),
    });
    if let Some(bytes) = quantity::bytes(&media.max_upload_size) {
        table["upload_bytes_max"] = json!(bytes);
    }
    let per_day = media.max_upload_size_per_day.as_deref();
    if let Some(bytes) = per_day.and_then(quantity::bytes) {
        table["upload_bytes_per_day"] = json!(bytes);
    }
    if let Some(retention) = media.retention {
        table["retention"] = json!(retention.to_string());
    }
    if let Some(deletes) = media.delete_restored_files {
        table["delete_restored_files"] = json!(deletes);
    }
    if let Some(own) = &media.encryption {
        table["encryption"] = encryption(own);
    }
    table
}

/// The region, the endpoint and the credentials are in the Pod's environment.
fn cold(cold: &ColdTier) -> Value {
    let mut table = json!({
        "store": cold.store,
        "offload_after": cold.offload_after.to_string(),
    });
    let by_kind: Map<String, Value> = cold
        .offload_after_by_kind
        .iter()
        .flat_map(|ages| ages.all())
        .map(|(kind, after)| (kind.to_owned(), json!(after)))
        .collect();
    if !by_kind.is_empty() {
        table["offload_after_by_kind"] = Value::Object(by_kind);
    }
    if !cold.excluded_conversations.is_empty() {
        table["excluded_conversations"] = json!(cold.excluded_conversations);
    }
    if let Some(bytes) = cold.hot_shard_size_max.as_deref().and_then(quantity::bytes) {
        table["hot_shard_bytes_max"] = json!(bytes);
    }
    if let Some(own) = &cold.encryption {
        table["encryption"] = encryption(own);
    }
    table
}

/// The node's name for a variant of a resource's enum: `JoinRequest` is `join_request`.
fn variant_name(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_snake_case()
}

fn encryption(encryption: &Encryption) -> Value {
    let mode = variant_name(encryption.mode);
    clean(&json!({"mode": mode, "kms_key_id": encryption.kms_key_id}))
}

fn tls(has_serving_certificate: bool) -> Value {
    let mut tls = json!({
        "ca": format!("{TLS_DIR}/ca.crt"),
        "certificate": format!("{TLS_DIR}/tls.crt"),
        "key": format!("{TLS_DIR}/tls.key"),
    });
    if has_serving_certificate {
        tls["clients"] = json!({
            "certificate": format!("{CLIENT_TLS_DIR}/tls.crt"),
            "key": format!("{CLIENT_TLS_DIR}/tls.key"),
        });
    }
    tls
}

/// The sections of `spec.config`. The default log format is JSON.
fn sections(config: &NodeConfig) -> Map<String, Value> {
    let mut all = Map::new();
    if let Some(threads) = config.worker_threads {
        all.insert("worker_threads".to_owned(), json!(threads));
    }
    let mut logging = config.logging.clone();
    logging
        .entry("format".to_owned())
        .or_insert_with(|| json!("json"));
    let named = [
        ("raft", &config.raft),
        ("clock", &config.clock),
        ("log", &config.log),
        ("store", &config.store),
        ("clients", &config.clients),
        ("disk", &config.disk),
        ("audit", &config.audit),
        ("logging", &logging),
        ("tracing", &config.tracing),
    ];
    for (name, section) in named {
        // null removes a setting, as in a merge patch.
        let section = without_nulls(section);
        if !section.is_empty() {
            all.insert(name.to_owned(), Value::Object(section));
        }
    }
    all
}

fn without_nulls<'a>(
    table: impl IntoIterator<Item = (&'a String, &'a Value)>,
) -> Map<String, Value> {
    let set = table.into_iter().filter(|(_, value)| !value.is_null());
    set.map(|(name, value)| (name.clone(), clean(value)))
        .collect()
}

/// Removes all nulls, at any depth: TOML has none.
fn clean(value: &Value) -> Value {
    match value {
        Value::Object(table) => Value::Object(without_nulls(table)),
        Value::Array(all) => {
            let set = all.iter().filter(|value| !value.is_null());
            Value::Array(set.map(clean).collect())
        }
        other => other.clone(),
    }
}
