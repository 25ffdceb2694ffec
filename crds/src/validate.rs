//! Validates an [`ImCluster`] in Rust, with the same rules as the CEL expressions of its schema.
//!
//! The API server checks only writes, so an object may have been stored before a rule existed. This module
//! sees one object, and omits the rules that need the previous one. It also has checks that the schema
//! lacks: schedules, the parts of a Pod, and the role during a restore in place.
//!
//! `tests/rules.rs` checks that both give the same results.
//!
//! The operator calls [`validate`] before it uses a spec. Each `check` takes the condition that
//! must hold. Several conditions compare two `Option`s, and rely on `None` being less than each
//! `Some`.
//!
//! The texts repeat the numbers of `crate::limits`, so change both together.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::ImCluster;
use crate::cluster::change::RESERVED_CLAIM_PREFIXES;
use crate::cluster::{
    Auth, ColdTier, Console, ImClusterSpec, Media, Placement, Push, Role, ServiceType, Storage,
    WebhookEvent,
};
use crate::limits::{
    ARCHIVE_INTERVAL_MIN, FINALIZE_AFTER_MAX, NAME_BYTES_MAX, NODES_MAX, OFFLOAD_AFTER_MIN,
    OVERLAP_MAX, PROGRESS_DEADLINE_MIN, REPLACEMENT_AFTER_MAX, REPLACEMENT_AFTER_MIN,
    REPLICATION_FACTOR_MAX, SESSION_TTL_MAX, SESSION_TTL_MIN, SHARDS_MAX, SHARDS_PER_NODE_MAX,
    UPLOAD_BYTES_MAX, URL_TTL_MAX, URL_TTL_MIN,
};
use crate::quantity;
use crate::schedule::Schedule;

/// A violated rule. The text names the field and the valid values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {rule}")]
pub struct ValidationError {
    pub field: &'static str,
    pub rule: String,
}

/// Returns all violations.
pub fn validate(cluster: &ImCluster) -> Vec<ValidationError> {
    let mut broken = Vec::new();
    let mut check = |holds: bool, field: &'static str, rule: &str| {
        if !holds {
            broken.push(ValidationError {
                field,
                rule: rule.to_owned(),
            });
        }
    };

    let spec = &cluster.spec;
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    check(
        // The names that are derived from it must fit into the 63 bytes of a DNS label.
        is_label(name) && name.len() <= NAME_BYTES_MAX as usize,
        "metadata.name",
        "must be at most 40 lower-case letters, digits and '-', and begin with a letter",
    );
    let given = spec.tls.secret.as_ref();
    check(
        given.is_none_or(|secret| secret.name != format!("{name}-ca")),
        "spec.tls.secret.name",
        "must not be the name of the ImCluster and -ca: the operator stores its own CA there",
    );

    check_counts(spec, &mut check);
    if let Some(placement) = &spec.placement {
        check_placement(placement, spec.shards, &mut check);
    }
    check_volume_sizes(&spec.storage, &mut check);
    check_claim_metadata(&spec.storage, &mut check);

    check_rotation(spec, &mut check);
    if let Some(auth) = &spec.auth {
        check_auth(auth, &mut check);
        check_issuers(auth, &mut check);
    }
    if let Some(web) = &spec.web {
        check_origins(&web.origins, &mut check);
    }
    if let Some(console) = &spec.console {
        check_console(console, &mut check);
    }

    let mut events = spec.webhooks.iter().flat_map(|webhooks| &webhooks.events);
    check(
        spec.push.is_some() || !events.any(|event| *event == WebhookEvent::NotificationCreated),
        "spec.webhooks.events",
        "NotificationCreated needs spec.push, which may be {}",
    );
    if let Some(push) = &spec.push {
        check_push(push, &mut check);
    }

    if let Some(media) = &spec.media {
        check_media(media, &mut check);
    }
    if let Some(cold) = &spec.cold {
        check_cold(cold, &mut check);
    }
    check_archive_and_role(cluster, &mut check);

    check_delays(spec, &mut check);
    check_candidates(name, spec, &mut check);
    check_pod_template(spec, &mut check);
    check_service(spec, &mut check);
    if let Some(window) = &spec.update_strategy.maintenance_window
        && let Err(error) = Schedule::parse(&window.schedule, window.time_zone.as_deref())
    {
        let field = "spec.updateStrategy.maintenanceWindow";
        check(false, field, &error.to_string());
    }
    broken
}

/// Checks the numbers of nodes, replicas and shards.
fn check_counts(spec: &ImClusterSpec, check: &mut impl FnMut(bool, &'static str, &str)) {
    check(
        (1..=NODES_MAX).contains(&spec.nodes),
        "spec.nodes",
        "must be from 1 to 100",
    );
    check(
        spec.nodes >= spec.replication_factor,
        "spec.nodes",
        "must be at least spec.replicationFactor",
    );
    check(
        (1..=REPLICATION_FACTOR_MAX).contains(&spec.replication_factor)
            && spec.replication_factor % 2 == 1,
        "spec.replicationFactor",
        "must be odd, from 1 to 7",
    );
    check(
        // Message ids have 12 bits for the shard, and 0 is the meta group.
        spec.shards
            .is_none_or(|shards| (1..=SHARDS_MAX).contains(&shards)),
        "spec.shards",
        "must be from 1 to 4095",
    );
    check(
        spec.shards_per_node
            .is_none_or(|shards| (1..=SHARDS_PER_NODE_MAX).contains(&shards)),
        "spec.shardsPerNode",
        "must be from 1 to 16",
    );
}

fn check_volume_sizes(storage: &Storage, check: &mut impl FnMut(bool, &'static str, &str)) {
    let size = quantity::bytes(&storage.size);
    check(
        size.is_some_and(|size| size > 0),
        "spec.storage.size",
        "must be a size such as 100Gi",
    );
    if let Some(grow) = &storage.auto_grow {
        check(
            quantity::bytes(&grow.max_size) >= size,
            "spec.storage.autoGrow.maxSize",
            "must be at least spec.storage.size",
        );
    }
    if let Some(warm) = &storage.warm {
        let size = quantity::bytes(&warm.size);
        let grow = warm.auto_grow.as_ref();
        check(
            size.is_some_and(|size| size > 0),
            "spec.storage.warm.size",
            "must be a size such as 1Ti",
        );
        check(
            grow.is_none_or(|grow| quantity::bytes(&grow.max_size) >= size),
            "spec.storage.warm.autoGrow.maxSize",
            "must be at least spec.storage.warm.size",
        );
    }
}

fn check_rotation(spec: &ImClusterSpec, check: &mut impl FnMut(bool, &'static str, &str)) {
    check(
        spec.tls.secret.is_none() || spec.tls.rotation.revision.is_none(),
        "spec.tls.rotation.revision",
        "cannot be used with spec.tls.secret; put a new CA into the Secret to start a rotation",
    );
    check(
        Duration::from(spec.tls.rotation.overlap) <= OVERLAP_MAX,
        "spec.tls.rotation.overlap",
        "must be at most 720h",
    );
}

fn check_auth(auth: &Auth, check: &mut impl FnMut(bool, &'static str, &str)) {
    check(
        auth.jwks.is_some() || auth.api_keys.is_some() || !auth.issuers.is_empty(),
        "spec.auth",
        "needs jwks, issuers or apiKeys",
    );
    check(
        auth.jwks.is_some() || (auth.issuer.is_none() && auth.audience.is_none()),
        "spec.auth",
        "issuer and audience need spec.auth.jwks: they restrict tokens",
    );
}

/// Rejects origins that no browser sends.
fn check_origins(origins: &[String], check: &mut impl FnMut(bool, &'static str, &str)) {
    let has_usual_port = |origin: &String| {
        let (http, https) = (
            origin.starts_with("http://"),
            origin.starts_with("https://"),
        );
        (http && origin.ends_with(":80")) || (https && origin.ends_with(":443"))
    };
    check(
        !origins.iter().any(has_usual_port),
        "spec.web.origins",
        "must omit default ports (80, 443), as browsers do",
    );

    let mut schemes = origins.iter().filter_map(|origin| origin.split_once("://"));
    check(
        !schemes.any(|(scheme, _)| matches!(scheme, "file" | "ftp" | "ws" | "wss")),
        "spec.web.origins",
        "must have the scheme of the page, such as https",
    );
}

fn check_cold(cold: &ColdTier, check: &mut impl FnMut(bool, &'static str, &str)) {
    check(
        Duration::from(cold.offload_after) >= OFFLOAD_AFTER_MIN,
        "spec.cold.offloadAfter",
        "must be at least 24h",
    );

    let is_old = |age: &str| {
        let age: Result<crate::duration::Duration, _> = age.parse();
        age.is_ok_and(|age| Duration::from(age) >= OFFLOAD_AFTER_MIN)
    };
    let mut ages = cold
        .offload_after_by_kind
        .iter()
        .flat_map(|ages| ages.all());
    check(
        ages.all(|(_, age)| age == "never" || is_old(age)),
        "spec.cold.offloadAfterByKind",
        "must be at least 24h for each kind, or never",
    );
}

/// Checks the log archive, and the role `Standby`, which needs an archive or a source to restore.
fn check_archive_and_role(cluster: &ImCluster, check: &mut impl FnMut(bool, &'static str, &str)) {
    let spec = &cluster.spec;
    let archive = spec.backups.as_ref();
    if let Some(archive) = archive.and_then(|backups| backups.log_archive.as_ref()) {
        check(
            Duration::from(archive.interval) >= ARCHIVE_INTERVAL_MIN,
            "spec.backups.logArchive.interval",
            "must be at least 1s",
        );
    }

    if spec.role == Role::Standby {
        check(
            spec.restore.is_some() || archive.is_some_and(|backups| backups.log_archive.is_some()),
            "spec.role",
            "Standby needs spec.restore for a new standby, or spec.backups.logArchive for a demotion",
        );
        // A restore in place runs while `replacesCluster` is the cluster's id. Its end changes the
        // id.
        let (restore, status) = (spec.restore.as_ref(), cluster.status.as_ref());
        let replaced = restore.and_then(|restore| restore.replaces_cluster.as_ref());
        let id = status.and_then(|status| status.cluster_id.as_ref());
        check(
            replaced.is_none() || replaced != id,
            "spec.role",
            "must be Primary during a restore in place: create a new cluster for a standby",
        );
    }
}

fn check_delays(spec: &ImClusterSpec, check: &mut impl FnMut(bool, &'static str, &str)) {
    // `never` is `None`, which passes.
    let delay = spec.update_strategy.finalize_delay();
    check(
        delay.is_ok_and(|delay| delay.map(Duration::from) <= Some(FINALIZE_AFTER_MAX)),
        "spec.updateStrategy.finalizeAfter",
        "must be at most 28d, or never",
    );
    check(
        Duration::from(spec.update_strategy.progress_deadline) >= PROGRESS_DEADLINE_MIN,
        "spec.updateStrategy.progressDeadline",
        "must be at least 10s",
    );
    let after = Duration::from(spec.failure_replacement.after);
    check(
        (REPLACEMENT_AFTER_MIN..=REPLACEMENT_AFTER_MAX).contains(&after),
        "spec.failureReplacement.after",
        "must be from 30s to 168h",
    );
}

fn check_candidates(
    name: &str,
    spec: &ImClusterSpec,
    check: &mut impl FnMut(bool, &'static str, &str),
) {
    if let Some(scale_in) = &spec.scale_in {
        let prefix = format!("{name}-");
        check(
            scale_in
                .candidates
                .iter()
                .all(|member| member.starts_with(&prefix)),
            "spec.scaleIn.candidates",
            "must be names of members: the name of the ImCluster, '-' and a number",
        );
    }
}

fn check_pod_template(spec: &ImClusterSpec, check: &mut impl FnMut(bool, &'static str, &str)) {
    check(
        spec.pod_template
            .labels
            .keys()
            .all(|key| !key.starts_with("carillon.dev/") && !key.starts_with("app.kubernetes.io/")),
        "spec.podTemplate.labels",
        "must not begin with carillon.dev/ or app.kubernetes.io/",
    );
    for mistake in spec.pod_template.mistakes() {
        check(false, "spec.podTemplate", &mistake);
    }
}

fn check_service(spec: &ImClusterSpec, check: &mut impl FnMut(bool, &'static str, &str)) {
    let service = &spec.service;
    check(
        service.r#type != ServiceType::NodePort || service.per_member.is_none(),
        "spec.service.perMember",
        "needs the type ClusterIP or LoadBalancer",
    );
    check(
        service.r#type == ServiceType::LoadBalancer
            || (service.load_balancer_class.is_none()
                && service.load_balancer_source_ranges.is_empty()),
        "spec.service.type",
        "must be LoadBalancer for loadBalancerClass and loadBalancerSourceRanges",
    );
    check(
        service.r#type != ServiceType::ClusterIP || service.external_traffic_policy.is_none(),
        "spec.service.externalTrafficPolicy",
        "needs the type NodePort or LoadBalancer",
    );
}

/// The API server would reject each new claim with an invalid label, so no lost member could be
/// replaced.
fn check_claim_metadata(storage: &Storage, check: &mut impl FnMut(bool, &'static str, &str)) {
    for (field, all) in [
        ("spec.storage.labels", &storage.labels),
        ("spec.storage.annotations", &storage.annotations),
    ] {
        for key in all.keys() {
            let mut reserved = RESERVED_CLAIM_PREFIXES.iter();
            check(
                !reserved.any(|prefix| key.starts_with(prefix)),
                field,
                &format!("must not have {key}: the operator or Kubernetes sets it"),
            );
            check(
                is_metadata_key(key),
                field,
                &format!("{key:?} is not a valid key, such as team or example.com/team"),
            );
        }
    }
    for (key, value) in &storage.labels {
        check(
            value.is_empty() || is_metadata_name(value),
            "spec.storage.labels",
            &format!("the value of {key} must be at most 63 letters, digits, '-', '_' and '.'"),
        );
    }
}

/// Whether Kubernetes accepts the text as the key of a label or an annotation.
fn is_metadata_key(key: &str) -> bool {
    const PREFIX_BYTES_MAX: usize = 253;
    let Some((prefix, name)) = key.split_once('/') else {
        return is_metadata_name(key);
    };
    let is_dns_label = |part: &str| {
        let is_foreign = |next: char| next == '_' || next.is_ascii_uppercase();
        is_metadata_name(part) && !part.contains(is_foreign)
    };
    prefix.len() <= PREFIX_BYTES_MAX
        && prefix.split('.').all(is_dns_label)
        && is_metadata_name(name)
}

/// Whether Kubernetes accepts the text as the value of a label, or as a key without prefix.
fn is_metadata_name(name: &str) -> bool {
    const BYTES_MAX: usize = 63;
    let is_edge = |next: char| next.is_ascii_alphanumeric();
    let is_inner = |next: char| is_edge(next) || matches!(next, '-' | '_' | '.');
    name.len() <= BYTES_MAX
        && name.starts_with(is_edge)
        && name.ends_with(is_edge)
        && name.chars().all(is_inner)
}

fn check_placement(
    placement: &Placement,
    shards: Option<u32>,
    check: &mut impl FnMut(bool, &'static str, &str),
) {
    let zones = &placement.preferred_leader_zones;
    check(
        zones.iter().collect::<BTreeSet<_>>().len() == zones.len(),
        "spec.placement.preferredLeaderZones",
        "must list each zone once",
    );
    if let Some(splitting) = &placement.splitting {
        check(
            splitting.max_shards.is_none() || shards <= splitting.max_shards,
            "spec.placement.splitting.maxShards",
            "must be at least spec.shards",
        );
        check(
            !matches!(splitting.commands_per_second, Some(1..100)),
            "spec.placement.splitting.commandsPerSecond",
            "must be 0, or at least 100",
        );
    }
    if let Some(rebalancing) = &placement.rebalancing {
        check(
            // This also fails if only `maxMovesPerNode` is set.
            rebalancing.max_moves_per_node <= rebalancing.max_moves,
            "spec.placement.rebalancing.maxMovesPerNode",
            "needs a maxMoves that is at least as high",
        );
    }
    for rule in &placement.rules {
        check(
            rule.conversation.is_some() != rule.user.is_some(),
            "spec.placement.rules",
            "a rule needs either conversation or user",
        );
        check(
            // `isolate` gives the slot a shard of its own, which needs no members. `exclusive`
            // moves all other shards off the members, so it needs some.
            !rule.members.is_empty() || (rule.isolate && !rule.exclusive),
            "spec.placement.rules",
            "a rule needs members, unless it only isolates",
        );
    }
}

fn check_issuers(auth: &Auth, check: &mut impl FnMut(bool, &'static str, &str)) {
    let field = "spec.auth.issuers";
    // With several sources of tokens, one could sign for another's users. So each must state its
    // prefix, even an empty one.
    let is_alone = auth.issuers.len() == 1 && auth.jwks.is_none();
    check(
        is_alone || auth.issuers.iter().all(|one| one.user_prefix.is_some()),
        field,
        "each needs a userPrefix if there are several, or spec.auth.jwks; an empty one shares the users without a prefix",
    );
    for one in &auth.issuers {
        check(
            one.jwks.is_some() || one.jwks_url.is_some() || one.issuer.starts_with("https://"),
            field,
            "discovery needs an issuer with https://; or set jwksUrl or jwks",
        );
        let fetches = one.jwks_url.is_some() || one.ca.is_some() || one.refresh_interval.is_some();
        check(
            one.jwks.is_none() || !fetches,
            field,
            "jwks cannot be used with jwksUrl, ca or refreshInterval",
        );
    }
}

fn check_console(console: &Console, check: &mut impl FnMut(bool, &'static str, &str)) {
    check(
        console.oidc.is_none() || console.url.is_some(),
        "spec.console.oidc",
        "needs spec.console.url: the identity provider sends people back to this address",
    );
    check(
        // Both or neither must be set.
        console.oidc.is_some() != console.roles.is_empty(),
        "spec.console.roles",
        "must be set together with spec.console.oidc: a person without a role has no access",
    );
    check(
        console
            .url
            .as_ref()
            .is_none_or(|url| !url.ends_with(":443")),
        "spec.console.url",
        "must omit the default port (443), as browsers do",
    );
    let ttl = console.session_ttl.map(Duration::from);
    check(
        ttl.is_none_or(|ttl| (SESSION_TTL_MIN..=SESSION_TTL_MAX).contains(&ttl)),
        "spec.console.sessionTtl",
        "must be from 1s to 24h",
    );
}

fn check_push(push: &Push, check: &mut impl FnMut(bool, &'static str, &str)) {
    let mut ids = BTreeSet::new();
    for app in &push.apps {
        check(
            app.apns.is_some() || app.fcm.is_some(),
            "spec.push.apps",
            &format!("{} needs apns, fcm, or both", app.id),
        );
        check(
            ids.insert(&app.id),
            "spec.push.apps",
            &format!("must list {} only once", app.id),
        );
    }
}

fn check_media(media: &Media, check: &mut impl FnMut(bool, &'static str, &str)) {
    // The upper limits of the size and of `urlTtl` are those of S3. `orphanTtl` is the time after
    // which a file that no message refers to is deleted.
    let size = quantity::bytes(&media.max_upload_size);
    check(
        size.is_some_and(|size| (1..=UPLOAD_BYTES_MAX).contains(&size)),
        "spec.media.maxUploadSize",
        "must be from 1 to 5Gi",
    );
    check(
        media
            .max_upload_size_per_day
            .as_ref()
            .is_none_or(|per_day| {
                quantity::bytes(per_day)
                    .is_some_and(|per_day| per_day == 0 || Some(per_day) >= size)
            }),
        "spec.media.maxUploadSizePerDay",
        "must be 0, or at least maxUploadSize",
    );
    check(
        (URL_TTL_MIN..=URL_TTL_MAX).contains(&Duration::from(media.url_ttl)),
        "spec.media.urlTtl",
        "must be from 1s to 168h",
    );
    check(
        media.orphan_ttl >= media.url_ttl,
        "spec.media.orphanTtl",
        "must be at least spec.media.urlTtl",
    );
    check(
        media.retention.is_none_or(|kept| kept >= media.orphan_ttl),
        "spec.media.retention",
        "must be at least spec.media.orphanTtl; leave it unset to keep files without limit",
    );
}

/// Whether the name is a DNS label that begins with a letter, as the name of a Service must be.
fn is_label(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    name.bytes().all(inner)
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && !name.ends_with('-')
}
