//! `carillon admin backup`: backups of a cluster in an object store.
//!
//! The nodes do all the work. The commands make a call and show its progress; only `prune` decides
//! anything here. The cold tier has old messages as segments in an object store. The log archive
//! has copies of the Raft logs, which extend a backup to later times. Progress counts slots, the
//! fixed parts into which the data is hashed.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use carillon_client::admin_proto as proto;
use carillon_client::{AdminClient, ClientError};
use carillon_proto::errors::Reason;
use carillon_proto::json::to_value;
use carillon_types::slots::SLOTS;
use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use serde_json::json;
use tokio::time::sleep;

use crate::arguments::{Output, length};
use crate::failure::interrupted;
use crate::format;
use crate::output;

/// Maximum number of attempts without progress, when nodes or the store fail.
const TRIES_MAX: u32 = 10;
/// Pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub struct BackupArguments {
    /// Object store, such as s3://BUCKET/PREFIX
    ///
    /// Also gs://… and az://…, and file:///DIRECTORY for a development cluster. The nodes need the
    /// credentials in their environment.
    #[arg(
        long,
        alias = "to",
        env = "CARILLON_BACKUPS",
        value_name = "URL",
        global = true,
        default_value = ""
    )]
    store: String,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up the cluster
    Create(CreateArguments),
    /// Show to which times the cluster can be restored
    ///
    /// It needs no --store: it reads the stores of the log archive and of the last backup.
    Status,
    /// List backups
    List,
    /// Verify that a backup can be restored
    ///
    /// It reads the whole backup. The exit code is 1 if files are damaged, or if it lacks segments.
    Verify(VerifyArguments),
    /// Repair cold-tier files from backups
    Repair,
    /// Delete backups
    Delete(DeleteArguments),
    /// Delete old backups
    ///
    /// It keeps the newest backup that was verified.
    Prune(PruneArguments),
}

#[derive(Debug, Args)]
struct CreateArguments {
    /// Name of the backup (default: the time)
    ///
    /// With the name of an interrupted backup the command continues it.
    #[arg(long)]
    name: Option<String>,
    /// Maximum transfer rate of each node, MB/s
    #[arg(long, value_name = "MB", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
}

#[derive(Debug, Args)]
struct VerifyArguments {
    /// Name of the backup (default: the newest)
    name: Option<String>,
    /// Cluster ID of the backup (default: this cluster)
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
}

#[derive(Debug, Args)]
struct DeleteArguments {
    /// Names of the backups
    #[arg(required = true)]
    names: Vec<String>,
    /// Cluster ID of the backups (default: this cluster)
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
}

#[derive(Debug, Args)]
struct PruneArguments {
    /// Keep this many of the newest backups
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..))]
    keep_last: u32,
    /// Also keep backups younger than this, such as 30d
    #[arg(long, value_name = "AGE", value_parser = length)]
    keep_within: Option<Duration>,
    /// Show what would be done, but change nothing
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(
    admin: &AdminClient,
    arguments: BackupArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let BackupArguments { store, command } = arguments;
    if store.is_empty() && !matches!(command, BackupCommand::Status) {
        return Err(crate::failure::advised(
            "no object store is set",
            "use --store s3://BUCKET/PREFIX, or set CARILLON_BACKUPS",
        ));
    }
    match command {
        BackupCommand::Create(arguments) => create(admin, store, arguments, output).await?,
        BackupCommand::Status => return status(admin, output).await,
        BackupCommand::List => {
            let request = proto::ListBackupsRequest {
                store: store.clone(),
            };
            let all = admin.call(request).await;
            list(&all.context("cannot list the backups")?, output)?;
        }
        BackupCommand::Verify(arguments) => {
            return verify(admin, store, arguments, output).await;
        }
        BackupCommand::Repair => return repair(admin, &store, output).await,
        BackupCommand::Delete(DeleteArguments { names, cluster }) => {
            delete(admin, store, names, cluster, output).await?;
        }
        BackupCommand::Prune(arguments) => prune(admin, store, &arguments, output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Shows the last backup and the range of the log archive. Fails if a store cannot be read.
async fn status(admin: &AdminClient, output: Output) -> anyhow::Result<ExitCode> {
    let status = admin.call(proto::GetBackupStatusRequest {}).await;
    let status = status.context("cannot get the status of the backups")?;
    let backup = match &status.last_backup {
        Some(backup) => format!(
            "{}, as of {}, {}",
            format::printable(&backup.name),
            format::format_time(backup.taken_at_ms),
            match backup.verified_at_ms {
                0 => "not verified",
                _ => "verified",
            }
        ),
        None => "none found".to_owned(),
    };
    let archive = match &status.log_archive {
        Some(archive) => format!(
            "any time from {} through {}",
            format::format_time(archive.from_ms),
            format::format_time(archive.through_ms)
        ),
        None if status.log_archive_configured => "no base backup found".to_owned(),
        None => "not configured".to_owned(),
    };
    let text = format!("last backup  {backup}\nlog archive  {archive}");
    output::result(output, &text, &to_value(&status))?;
    for error in &status.errors {
        output::note(&format::printable(error))?;
    }
    Ok(ExitCode::from(u8::from(!status.errors.is_empty())))
}

async fn create(
    admin: &AdminClient,
    store: String,
    arguments: CreateArguments,
    output: Output,
) -> anyhow::Result<()> {
    let template = "{bar:32} {percent}%  {msg}";
    let bar = output::progress_bar(output, SLOTS.into(), template);
    let mut request = proto::CreateBackupRequest {
        store: store.clone(),
        name: arguments.name.unwrap_or_default(),
        bytes_per_s_max: arguments.rate * 1_000_000,
    };

    // An attempt that gets further than all earlier ones resets the count, so that a long backup
    // survives many interruptions.
    let (mut tries, mut furthest) = (0, 0);
    let done = loop {
        let before = furthest;
        match attempt(admin, &mut request, &bar, &mut furthest).await {
            Ok(done) => break done,
            Err(error) if is_temporary(&error) && tries < TRIES_MAX => {
                tries = if furthest > before { 1 } else { tries + 1 };
                bar.set_message(format!("{error}; will retry"));
                sleep(RETRY_INTERVAL).await;
            }
            Err(error) => {
                bar.abandon();
                let what = match request.name.as_str() {
                    name if is_temporary(&error) && !name.is_empty() => {
                        format!("backup {name} is incomplete; continue it with --name {name}")
                    }
                    _ => "cannot create a backup".to_owned(),
                };
                return Err(error).context(what);
            }
        }
    };
    bar.finish_and_clear();

    if output == Output::Json {
        return Ok(output::json(&to_value(&done))?);
    }
    output::line(&format!(
        "created backup {}: {}, {} of it new",
        done.name,
        format::bytes(done.bytes),
        format::bytes(done.new_bytes)
    ))?;
    if !done.lost_segments.is_empty() {
        let count = done.lost_segments.len();
        output::line(&format!(
            "it lacks {count} lost cold-tier segments; see: carillon admin status"
        ))?;
    }
    if done.omits_uploads {
        output::line("it has no uploaded files; copy the bucket of [media] separately")?;
    }

    let restore = match store.strip_prefix("file://") {
        Some(directory) => format!("carillon dev --data NEW --restore {directory}"),
        None => format!("set restore.store = \"{store}\" in the configuration of its nodes"),
    };
    output::line(&format!("to restore it into a new cluster: {restore}"))?;
    Ok(())
}

/// Whether an error is temporary, such as an unreachable node or store.
fn is_temporary(error: &ClientError) -> bool {
    match error {
        ClientError::Unavailable { .. } | ClientError::Timeout { .. } => true,
        error => error.reason() == Some(Reason::BackupInterrupted.name()),
    }
}

/// Creates the backup until it is done or fails. The first response sets the backup's name in the
/// request, so that the next attempt continues it.
async fn attempt(
    admin: &AdminClient,
    request: &mut proto::CreateBackupRequest,
    bar: &ProgressBar,
    furthest: &mut u32,
) -> Result<proto::Backup, ClientError> {
    let mut progress = admin.start(request.clone()).await?;
    loop {
        let Some(now) = progress.next().await? else {
            return Err(ClientError::Unavailable {
                what: "create_backup",
                endpoint: "the node".to_owned(),
                message: "the stream ended early".to_owned(),
            });
        };
        request.name = now.name;
        *furthest = now.slots.max(*furthest);
        bar.set_position(now.slots.into());
        let (all, new) = (format::bytes(now.bytes), format::bytes(now.new_bytes));
        bar.set_message(format!("{all}, {new} new"));
        if let Some(done) = now.done {
            return Ok(done);
        }
    }
}

fn list(found: &proto::ListBackupsResponse, output: Output) -> anyhow::Result<()> {
    let all = &found.backups;
    if output == Output::Json {
        return Ok(output::json(&to_value(found))?);
    }
    if all.is_empty() {
        return Ok(output::line("no backups")?);
    }

    let mut table = output::table(&[
        "cluster id",
        "cluster",
        "name",
        "time",
        "size",
        "new",
        "verified",
        "lacks",
    ]);
    for backup in all {
        let [at, size, new] = if backup.unfinished {
            ["incomplete", "", ""].map(str::to_owned)
        } else {
            [
                format::format_time(backup.taken_at_ms),
                format::bytes(backup.bytes),
                format::bytes(backup.new_bytes),
            ]
        };
        let (cluster, called) = (&backup.cluster_id, &backup.cluster_name);
        let cells = [cluster, called, &backup.name].map(|text| format::printable(text));
        let verified = match backup.verified_at_ms {
            // A failed verification resets the time to 0.
            0 if backup.damaged => "DAMAGED".to_owned(),
            0 => "no".to_owned(),
            at_ms => format::format_time(at_ms),
        };
        let lost = backup.lost_segments.len();
        let lost = (lost > 0).then(|| format!("{lost} lost segments"));
        let uploads = backup.omits_uploads.then(|| "uploaded files".to_owned());
        let lacks = Vec::from_iter(lost.into_iter().chain(uploads)).join(", ");
        table.add_row(cells.into_iter().chain([at, size, new, verified, lacks]));
    }
    output::show(&table)?;

    for archive in &found.log_archives {
        output::line(&format!(
            "{}: point-in-time recovery from {} to {}",
            format::printable(&archive.cluster_id),
            format::format_time(archive.from_ms),
            format::format_time(archive.through_ms)
        ))?;
    }
    Ok(())
}

async fn verify(
    admin: &AdminClient,
    store: String,
    arguments: VerifyArguments,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let VerifyArguments { name, cluster } = arguments;
    let mut all = complete_backups(admin, &store, cluster.as_deref()).await?;
    all.retain(|backup| name.as_ref().is_none_or(|name| *name == backup.name));
    // The list is sorted, so this is the newest match.
    let backup = all.pop().ok_or_else(|| {
        crate::failure::advised(
            "this cluster has no such backup",
            "run `carillon admin backup list`; for a backup of another cluster, add --cluster ID",
        )
    })?;
    let (name, lost) = (backup.name, backup.lost_segments.len());

    // For an empty cluster ID, the node uses the directory of its own new backups.
    let request = proto::VerifyBackupRequest {
        store,
        cluster_id: cluster.unwrap_or_default(),
        name: name.clone(),
    };
    let doing = || format!("cannot read backup {name}");
    let mut progress = admin.start(request).await.with_context(doing)?;
    let bar = output::progress_bar(output, 0, "{bar:32} {pos}/{len} files  {eta}");
    // Each response has the numbers so far, but only new problems.
    let mut all = proto::VerifyBackupResponse::default();
    while let Some(now) = progress.next().await.with_context(doing)? {
        bar.set_length(now.files_total);
        bar.set_position(now.files);
        all.files = now.files;
        all.files_total = now.files_total;
        all.problems.extend(now.problems);
        all.archive_problem = now.archive_problem;
    }
    bar.finish_and_clear();

    let (files, problems) = (all.files, &all.problems);
    if output == Output::Json {
        let mut value = to_value(&all);
        value["name"] = name.into();
        value["lost_segments"] = backup.lost_segments.into();
        output::json(&value)?;
    } else if problems.is_empty() && lost > 0 {
        output::line(&format!(
            "backup {name} can be restored, but lacks {lost} cold-tier segments that were lost; \
             repair or abandon them, and create a new backup"
        ))?;
    } else if problems.is_empty() {
        output::line(&format!("backup {name} is valid: {files} files"))?;
    } else {
        for problem in problems {
            output::line(&format::printable(problem))?;
        }
        output::line(&format!(
            "backup {name} cannot be restored: {} of {files} files are damaged. Create a new \
             backup, which copies them again",
            problems.len()
        ))?;
    }

    let has_gap = !all.archive_problem.is_empty();
    if has_gap && output != Output::Json {
        output::line(&format::printable(&all.archive_problem))?;
        output::line("later times need a later backup; if the cluster still runs, create one now")?;
    }
    Ok(if problems.is_empty() && lost == 0 && !has_gap {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn repair(admin: &AdminClient, store: &str, output: Output) -> anyhow::Result<ExitCode> {
    let failed = |error| interrupted(error, "cannot check the whole cold tier");
    let request = proto::RepairSegmentsRequest {
        store: store.to_owned(),
    };
    let mut progress = admin.start(request).await.map_err(failed)?;
    let bar = output::progress_bar(output, 0, "{bar:32} {pos}/{len} segments  {eta}");
    // Each response has the numbers so far, but only new names.
    let mut all = proto::RepairSegmentsResponse::default();
    while let Some(now) = progress.next().await.map_err(failed)? {
        bar.set_length(now.segments_total);
        bar.set_position(now.segments);
        all.segments = now.segments;
        all.segments_total = now.segments_total;
        all.repaired.extend(now.repaired);
        all.lost.extend(now.lost);
    }
    bar.finish_and_clear();

    if output == Output::Json {
        output::json(&to_value(&all))?;
    } else {
        for segment in &all.lost {
            output::line(&format!(
                "{segment} is damaged or missing, and no backup has it"
            ))?;
        }
        output::line(&format!(
            "checked {} segments: {} repaired, {} lost",
            all.segments,
            all.repaired.len(),
            all.lost.len()
        ))?;
    }

    if !all.repaired.is_empty() {
        output::note(
            "if you erased users while these segments were lost, their messages are back; run \
             `carillon admin erase-user` for them again",
        )?;
    }
    Ok(if all.lost.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Returns the complete backups of one cluster, oldest first.
async fn complete_backups(
    admin: &AdminClient,
    store: &str,
    cluster: Option<&str>,
) -> anyhow::Result<Vec<proto::Backup>> {
    let cluster = match cluster {
        Some(cluster) => cluster.to_owned(),
        None => {
            let known = admin.get_cluster().await;
            let known = known.context("cannot get the cluster's ID")?;
            // If a copy of this cluster has taken its directory in the store, its new backups have
            // another ID.
            match known.fork_cluster_id.as_str() {
                "" => known.cluster_id,
                _ => known.fork_cluster_id,
            }
        }
    };
    let request = proto::ListBackupsRequest {
        store: store.to_owned(),
    };
    let mut all = admin.call(request).await?.backups;
    all.retain(|backup| backup.cluster_id == cluster && !backup.unfinished);
    all.sort_by_key(|backup| backup.taken_at_ms);
    Ok(all)
}

async fn delete(
    admin: &AdminClient,
    store: String,
    names: Vec<String>,
    cluster: Option<String>,
    output: Output,
) -> anyhow::Result<()> {
    let request = proto::DeleteBackupsRequest {
        store,
        cluster_id: cluster.unwrap_or_default(),
        names: names.clone(),
    };
    let deleted = admin.call(request).await;
    let deleted =
        deleted.map_err(|error| interrupted(error, "the deletion of backups has failed"))?;
    if output == Output::Json {
        let mut value = to_value(&deleted);
        value["names"] = names.into();
        return Ok(output::json(&value)?);
    }
    output::line(&if deleted.cleanup_deferred {
        format!(
            "deleted {}; a backup is running, so the next deletion removes the unused files",
            names.join(", ")
        )
    } else {
        format!("deleted {}: {} files", names.join(", "), deleted.files)
    })?;
    Ok(())
}

/// Returns the names of the backups to delete. `all` is sorted, oldest first.
/// A backup goes only if it is both before the last `keep_last` and older than `keep_within`.
fn backups_to_prune(
    all: &[proto::Backup],
    keep_last: u32,
    keep_within: Duration,
    now_ms: i64,
) -> Vec<String> {
    let before_ms = now_ms.saturating_sub(keep_within.as_millis() as i64);

    // Only intact backups count toward `keep_last`. `candidates` is the number of backups, damaged
    // or not, before the oldest of those that stay. With too few intact ones, it is 0.
    let intact = Vec::from_iter((0..all.len()).filter(|index| !all[*index].damaged));
    let first_kept = intact.len().checked_sub(keep_last as usize);
    let candidates = first_kept.map_or(0, |first| intact.get(first).copied().unwrap_or(all.len()));
    let old = all[..candidates]
        .iter()
        .filter(|backup| backup.taken_at_ms <= before_ms);

    // The newest verified backup always stays.
    let verified = all.iter().rfind(|backup| backup.verified_at_ms > 0);
    let old = old.filter(|backup| Some(*backup) != verified);
    old.map(|backup| backup.name.clone()).collect()
}

async fn prune(
    admin: &AdminClient,
    store: String,
    arguments: &PruneArguments,
    output: Output,
) -> anyhow::Result<()> {
    let all = complete_backups(admin, &store, None).await;
    let all = all.context("cannot list the backups")?;
    let keep_within = arguments.keep_within.unwrap_or_default();
    let names = backups_to_prune(&all, arguments.keep_last, keep_within, format::now_ms());
    // During a contest, a running copy of this cluster uses the same store, and neither may delete.
    // Only a dry run needs this note, because it does not ask the cluster to delete.
    if !names.is_empty()
        && arguments.dry_run
        && let Some(contest) = super::stores::contest(admin).await?
    {
        output::note(&format!(
            "the deletion must wait until this has ended: {contest}"
        ))?;
    }
    if names.is_empty() || arguments.dry_run {
        return match output {
            Output::Json => Ok(output::json(&json!({ "names": names }))?),
            Output::Table if names.is_empty() => Ok(output::line("nothing to delete")?),
            Output::Table => Ok(output::line(&format!(
                "would delete: {}",
                names.join(", ")
            ))?),
        };
    }
    delete(admin, store, names, None, output).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_respects_keep_last_and_keep_within() {
        const DAY: Duration = Duration::from_secs(24 * 60 * 60);
        let day_ms = DAY.as_millis() as i64;
        let mut all: Vec<proto::Backup> = (1..=5)
            .map(|day| proto::Backup {
                name: day.to_string(),
                taken_at_ms: day * day_ms,
                ..proto::Backup::default()
            })
            .collect();
        let old = |keep, days| backups_to_prune(&all, keep, days * DAY, 6 * day_ms).join(" ");
        assert_eq!(old(3, 0), "1 2");
        assert_eq!(old(1, 3), "1 2 3");
        assert_eq!(old(4, 3), "1");
        assert_eq!(old(1, 9), "");
        assert_eq!(old(9, 0), "");
        (all[0].verified_at_ms, all[1].verified_at_ms) = (1, 1);
        assert_eq!(
            backups_to_prune(&all, 1, Duration::ZERO, 6 * day_ms),
            ["1", "3", "4"]
        );
        all[4].damaged = true;
        assert_eq!(
            backups_to_prune(&all, 1, Duration::ZERO, 6 * day_ms),
            ["1", "3"]
        );
    }
}
