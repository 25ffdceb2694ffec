//! Makes the automatic base backups of the log archive, as a pass that continues after an interruption.
//!
//! The position of the pass is the name of the backup. A backup uses the files that an earlier attempt with
//! its name has copied. It still takes new snapshots, so it reads the state again, and copies the chunks
//! that have changed since.
//!
//! Has no state: [`NodeContext::passes`] has the progress.

use std::time::Duration;

use carillon_backup_format::Manifest;
use carillon_clock::now;
use carillon_config::LogArchiveConfig;
use carillon_control::map::PassKind;
use carillon_core::SLOTS;
use carillon_objects::UPLOAD_BYTES_PER_S;
use tokio::sync::mpsc;

use crate::{BackupCreation, BackupRequest, BackupStore, NodeContext, make};

const KIND: PassKind = PassKind::BaseBackup;

/// The name of a backup taken at this time.
pub(super) fn name_of(at_ms: i64) -> String {
    let since_epoch = Duration::from_millis(at_ms.max(0) as u64);
    let time = humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + since_epoch);
    time.to_string().replace([':', '.'], "-")
}

/// Completes the interrupted base backup, or makes a new one. Returns its name and its manifest.
///
/// # Errors
/// The cause. The next call continues, also on another node.
pub(super) async fn make_or_continue(
    context: &NodeContext,
    config: &LogArchiveConfig,
    backup_store: &BackupStore,
    cluster: &str,
) -> anyhow::Result<(String, Manifest)> {
    let interrupted = context.passes.status(KIND).progress.running;
    let name = match interrupted.and_then(|pass| String::from_utf8(pass.position).ok()) {
        // The attempt may have completed just before its node stopped.
        Some(name) if !backup_store.is_name_used(cluster, &name).await? => name,
        _ => name_of(now().0),
    };
    let request = BackupRequest {
        store: config.store.clone(),
        directory: cluster.to_owned(),
        name,
        bytes_per_s: UPLOAD_BYTES_PER_S,
        is_automatic: true,
    };

    let (reporter, reports) = mpsc::channel(1);
    let making = async {
        // Dropping the sender ends `record_progress`.
        let reporter = reporter;
        make(context, &request, &reporter).await
    };
    let (made, ()) = tokio::join!(making, record_progress(context, &request.name, reports));
    context.passes.update(KIND, |status| match &made {
        Ok(_) => {
            status.progress.finish(now(), None);
            status.error = None;
        }
        Err(error) => status.error = Some(format!("{error:#}")),
    });
    if made.is_err() {
        // Until the next attempt, the marker must not keep operators from deleting backups.
        backup_store.abandon(cluster, &request.name).await?;
    }
    Ok((request.name, made?))
}

/// Ends an interrupted pass whose backup is no longer needed, because the archive has another base.
pub(super) fn end_needless(context: &NodeContext) {
    if context.passes.status(KIND).progress.running.is_some() {
        context.passes.update(KIND, |status| {
            status.progress.finish(now(), None);
            status.error = None;
        });
    }
}

/// Stores the name at once, and each further percent of copied slots.
async fn record_progress(
    context: &NodeContext,
    name: &str,
    mut reports: mpsc::Receiver<BackupCreation>,
) {
    let mut slots = 0;
    loop {
        let percent = (100 * slots / u32::from(SLOTS)).min(99) as u8;
        context.passes.update(KIND, |status| {
            // An attempt that fails at the same point each time makes no progress.
            let running = status.progress.running.as_ref();
            if running.is_none_or(|pass| pass.position != name.as_bytes() || pass.percent < percent)
            {
                status.progress.advance(name.into(), percent, now());
                status.error = None;
            }
        });
        match reports.recv().await {
            Some(report) => slots = report.slots,
            None => return,
        }
    }
}
