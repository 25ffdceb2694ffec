//! Compares the configuration's section `[restore]` with the cluster's *origin*: whether it began empty, from
//! a backup, or as a standby. Only a new cluster follows that section. Without this check, an existing
//! cluster would silently ignore a request to restore it.
//!
//! The node reports a difference as a problem. The section may stay in the configuration after the
//! restore, so a section that describes the actual origin is no difference.
//!
//! Has no state: the meta group has the origin.

use carillon_config::RestoreConfig;
use carillon_control::map::{LedgerStep, MetaState};

use crate::restore_source::{configured_backup, target_ms};

/// How the cluster began, human-readable, if the configuration asks for another origin.
pub fn other_origin(config: &RestoreConfig, meta: &MetaState) -> Option<String> {
    let has_store = |store: &str| store.trim_end_matches('/') == config.store.trim_end_matches('/');

    // The conversion fails only for a time before 1970, which then counts as none.
    let target = target_ms(config).ok().flatten();

    // The cluster is a standby, or was one until its promotion. A restore that replaces a cluster
    // is promoted, too, but it has `restored_from`, and is compared below.
    let standby = meta.standby.as_ref();
    let standby = standby.map(|one| (&one.store, &one.source_cluster_id));
    let promoted = meta.promotion.as_ref();
    let promoted = promoted.map(|one| (&one.store, &one.source_cluster_id));
    if let Some((store, source)) = standby.or(promoted)
        && meta.restored_from.is_none()
    {
        // `config.standby` is not compared: the Kubernetes operator sets it only on the first
        // nodes.
        let has_source = configured_backup(config).is_none_or(|(named, _)| named == source);
        let fits = has_store(store) && has_source && target.is_none();
        return (!fits).then(|| format!("as a standby of cluster {source} in {store}"));
    }

    // A cluster that is not created yet will follow the section, so nothing differs.
    let Some(from) = &meta.restored_from else {
        return meta.exists().then(|| "empty".to_owned());
    };

    // The name of a backup identifies it, also in a copy of its store. With a target time, the
    // cluster began from a backup that it created, so the name configured then counts, too. A
    // section without a name means the newest backup, and fits only if the restore had no name
    // either.
    let has_backup = match &config.backup {
        Some(backup) => *backup == from.backup || config.backup == from.configured_backup,
        None => from.configured_backup.is_none() && has_store(&from.store),
    };

    let replaced = from.replaces.as_ref().map(|one| &one.cluster_id);
    if let Some(id) = config
        .replaces_cluster
        .as_ref()
        .filter(|id| replaced != Some(id))
    {
        return Some(format!("from a backup, but not in place of cluster {id}"));
    }

    // The ledger lists the erasures and bans that a restore applies again, unless it is omitted.
    let step = meta.source_ledger.as_ref().map(|ledger| ledger.step);
    if config.omit_ledger && step.is_some_and(|step| step != LedgerStep::Omitted) {
        return Some("from a backup, without omitting the ledger".to_owned());
    }

    let fits = has_backup && target == from.target_time.map(|at| at.0) && !config.standby;
    (!fits).then(|| format!("from backup {} in {}", from.backup, from.store))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use carillon_control::map::{Promotion, RestoredFrom};
    use carillon_core::ids::TimestampMs;

    use super::*;

    #[test]
    fn restore_fits_only_the_cluster_that_it_has_created() {
        let empty = MetaState {
            cluster_id: "b".to_owned(),
            ..MetaState::default()
        };
        let restored = |named: Option<&str>, target_ms: Option<i64>| MetaState {
            restored_from: Some(RestoredFrom {
                store: "s3://x".to_owned(),
                backup: "a/1".to_owned(),
                configured_backup: named.map(str::to_owned),
                target_time: target_ms.map(TimestampMs),
                ..RestoredFrom::default()
            }),
            ..empty.clone()
        };
        let promoted = MetaState {
            promotion: Some(Promotion {
                store: "s3://x".to_owned(),
                source_cluster_id: "a".to_owned(),
                replayed_through: TimestampMs(1),
                history_generation: None,
                rewound_at: TimestampMs(0),
            }),
            ..empty.clone()
        };
        let (newest, named) = (restored(None, None), restored(Some("a/1"), None));
        let timed = restored(None, Some(7));
        for (meta, store, backup, target_ms, fits) in [
            (&MetaState::default(), "s3://x", None, None, true),
            (&empty, "s3://x", None, None, false),
            (&newest, "s3://x/", None, None, true),
            (&newest, "s3://y", None, None, false),
            (&newest, "s3://x", Some("a/1"), None, true),
            (&named, "s3://y", Some("a/1"), None, true),
            (&named, "s3://x", Some("a/2"), None, false),
            (&named, "s3://x", None, None, false),
            (&timed, "s3://x", None, Some(7), true),
            (&timed, "s3://x", None, Some(8), false),
            (&promoted, "s3://x", None, None, true),
            (&promoted, "s3://y", None, None, false),
            (&promoted, "s3://x", Some("c/1"), None, false),
        ] {
            let config = RestoreConfig {
                store: store.to_owned(),
                backup: backup.map(str::to_owned),
                target_time: target_ms.map(|ms| UNIX_EPOCH + Duration::from_millis(ms)),
                standby: false,
                replaces_cluster: None,
                ledger_store: None,
                omit_ledger: false,
            };
            let other = other_origin(&config, meta);
            assert_eq!(other.is_none(), fits, "{config:?}: {other:?}");
        }
    }
}
