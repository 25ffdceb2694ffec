//! `carillon admin erase-user`: erases users after a confirmation, and says what remains.
//!
//! The cluster does the work, and streams its progress. It reads the places in which the users have
//! written, and reads them again to verify. It also rewrites the segments of the cold
//! tier, which has old messages in an object store. Compaction removes the deleted bytes from the
//! nodes' files. An interrupted erasure can be repeated.

use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use carillon_types::slots::SLOTS;
use clap::Args;

use crate::arguments::Output;
use crate::format::printable;
use crate::{confirm, failure, output};

#[derive(Debug, Args)]
pub struct EraseArguments {
    /// User IDs, at most 100
    #[arg(required = true, value_name = "USER")]
    users: Vec<String>,
    /// Show what would be done, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not rewrite the files of the nodes
    #[arg(long)]
    skip_compaction: bool,
    /// Confirm without a prompt: the IDs, joined by commas
    #[arg(long, value_name = "USERS")]
    confirm: Option<String>,
}

pub async fn run(
    admin: &AdminClient,
    arguments: EraseArguments,
    output: Output,
) -> anyhow::Result<()> {
    let EraseArguments {
        users,
        dry_run,
        skip_compaction,
        confirm,
    } = arguments;

    // No user ID has a comma.
    let ids = users.join(",");
    if !dry_run {
        let warning = format!(
            "This permanently erases all messages, files and the profile of {}, for everyone.",
            printable(&ids)
        );
        confirm::require(&ids, confirm.as_deref(), &warning)?;
    }

    let request = proto::EraseUserRequest {
        user_ids: users,
        dry_run,
        skip_compaction,
    };
    let verb = if dry_run { "count" } else { "erase" };
    let doing = format!("cannot {verb} all data of {}", printable(&ids));
    let failed = |error| failure::interrupted(error, &doing);
    let mut progress = admin.start(request).await.map_err(failed)?;
    let bar = output::progress_bar(output, SLOTS.into(), "{bar:32} {percent}%  {msg}");

    // Each response has the totals so far, so the last one is the result.
    let mut last = proto::EraseUserResponse::default();
    while let Some(now) = progress.next().await.map_err(failed)? {
        last = now;
        bar.set_position(now.slots.into());
        bar.set_message(progress_text(&now));
    }
    bar.finish_and_clear();
    anyhow::ensure!(last.done, "{doing}; run the command again");

    if output == Output::Json {
        output::json(&to_value(&last))?;
        return check_segments(&last);
    }
    let (messages, files, entries) = (last.messages, last.files, last.entries);
    let users = printable(&ids);
    if dry_run {
        output::line(&format!(
            "would erase {messages} messages and {files} files of {users}; scanned {entries} entries"
        ))?;
        return check_segments(&last);
    }
    output::line(&format!(
        "erased {messages} messages and {files} files of {users}; a second scan of {entries} \
         entries found no further message"
    ))?;
    report_remains(skip_compaction)?;
    check_segments(&last)
}

/// Fails if the erasure has skipped lost segments, because a repair restores their messages.
/// `segments_damaged` counts failed rewrites, and `ranges_lost` the ranges that no scan could read.
fn check_segments(last: &proto::EraseUserResponse) -> anyhow::Result<()> {
    if last.segments_damaged == 0 && last.ranges_lost == 0 {
        return Ok(());
    }
    Err(failure::advised(
        "cannot erase messages in lost cold-tier segments; a repair makes them readable again",
        "repair or abandon the segments as `carillon admin status` says, and run this command again",
    ))
}

/// Describes the present phase of an erasure.
fn progress_text(progress: &proto::EraseUserResponse) -> String {
    let (shards, nodes) = (progress.shards_rewriting, progress.nodes_compacting);
    if shards > 0 {
        format!("rewriting cold-tier files: {shards} shards remaining")
    } else if nodes > 0 {
        format!("rewriting the files of the nodes: {nodes} remaining")
    } else if progress.pass_number > 1 {
        format!("verifying: {} messages found", progress.messages)
    } else {
        format!("scanning: {} messages found", progress.messages)
    }
}

fn report_remains(skip_compaction: bool) -> anyhow::Result<()> {
    output::line(
        "these remain: IDs, audit records, and what others wrote or forwarded; old cold-tier \
         segments are deleted after cold.orphan_ttl",
    )?;
    if skip_compaction {
        output::line(
            "the files of the nodes have the deleted bytes until store.erasure_deadline, or until \
             you erase a user without --skip-compaction",
        )?;
    }
    output::line("if the cluster has a standby, run this command there too, to clear its files")?;
    output::line(
        "older backups and log archives still have the data until they are deleted; delete old \
         backups with: carillon admin backup prune",
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erasure_fails_with_lost_segments() {
        for (segments_damaged, ranges_lost, is_ok) in [(0, 0, true), (1, 0, false), (0, 1, false)] {
            let last = proto::EraseUserResponse {
                segments_damaged,
                ranges_lost,
                ..Default::default()
            };
            assert_eq!(check_segments(&last).is_ok(), is_ok);
        }
    }
}
