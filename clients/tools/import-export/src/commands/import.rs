//! `carillon import`: reads a file, and imports its users and conversations.
//!
//! An import keeps no state of its own. It compares the cluster with the file and adds the rest, so
//! the same command continues an interrupted import.
//!
//! An *omission* is a part of the file that is left out. The report counts each kind, and only some
//! kinds change the exit code.

use std::cell::Cell;
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{BufReader, ErrorKind};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow};
use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::failure::{advised, explain};
use carillon_cli::format::printable;
use carillon_cli::output;
use carillon_client::{BackendClient, ClientError};
use carillon_import_export::{
    ExportSorter, Format, Omission, Omissions, ReadError, SortedExport, UserMap, read,
};
use carillon_proto::twin;
use clap::{Args, ValueEnum};
use futures_util::stream::{self, StreamExt as _};
use serde_json::json;

use super::context::{Accounts, Import};
use super::files::Files;
use super::report::{self, ReportArguments};
use super::{connect, conversation, has_threads};

/// Number of conversations that are imported concurrently.
const CONVERSATIONS_MAX: usize = 8;
/// After this number of conversations in a row for which the cluster was unavailable, the import
/// does not start further ones. One short outage can fail all concurrent ones, so it takes two
/// such rounds.
const UNAVAILABLE_MAX: usize = 2 * CONVERSATIONS_MAX;
/// The exit code if an import or export has ended, but could not read or store some data. Unlike
/// after a failure, another run alone changes nothing. 2 is the code for invalid arguments.
pub(super) const INCOMPLETE: u8 = 3;

/// The program that wrote a file.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum SourceFormat {
    /// A file of `carillon export`
    Jsonl,
    /// result.json of Telegram Desktop
    Telegram,
    /// The zip file of a Slack workspace
    Slack,
    /// import.jsonl of a Mattermost bulk export
    Mattermost,
}

/// The options of `carillon import`.
#[derive(Debug, Args)]
pub struct ImportArguments {
    /// File to import
    file: PathBuf,
    /// Program that wrote the file
    #[arg(long, value_enum)]
    from: SourceFormat,
    /// Show what would be done, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Make public groups and channels invite-only
    ///
    /// Otherwise every user of the cluster can join them and read their history.
    #[arg(long)]
    invite_only: bool,
    /// File that maps user IDs, one `OLD,NEW` on each line
    ///
    /// Users who are not in it keep their IDs.
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,
    #[command(flatten)]
    report: ReportArguments,
}

/// The results of the conversations, by id: the numbers of their new messages.
type Outcomes<'a> = BTreeMap<&'a str, anyhow::Result<u64>>;

pub async fn import(
    arguments: ImportArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    // Only an API key adds members whose settings ask for an invitation.
    let cluster = &cluster.for_backend();
    let format =
        twin!(arguments.from, SourceFormat => Format { Jsonl, Telegram, Slack, Mattermost });
    let omissions = &arguments.report.omissions()?;
    let mut export = sorted(&arguments, format, omissions)?;
    if arguments.invite_only {
        export.make_invite_only();
    }
    let export = &export;
    let conversations = export.conversations();
    // The sorter drops conversations without members. The first member is the owner.
    let owners = conversations
        .iter()
        .map(|entry| &entry.conversation.members[0]);
    // A client needs some user; later calls name their own. An empty file and a dry run only print
    // the report, and never connect.
    let any_user = owners.chain(export.users().map(|user| &user.id)).next();
    let Some(any_user) = any_user.filter(|_| !arguments.dry_run) else {
        return report(export, &Outcomes::new(), omissions, output);
    };

    let total = conversations.iter().map(|entry| entry.messages).sum();
    let mut import = Import {
        export,
        format,
        omissions,
        files: Files::new(export, format, &arguments.file, omissions),
        accounts: Accounts::default(),
        backend: BackendClient::new(&cluster.endpoints, cluster.credentials()?)?,
        chat: connect(cluster, any_user).await?,
        bar: output::progress_bar(output, total, "{bar:32} {pos}/{len} messages  {eta}"),
    };

    // This check comes first, so that a cluster without the feature stays unchanged.
    import.check_threads().await?;
    import.accounts = import.profiles().await?;
    let outcomes = import.conversations().await;
    import.bar.finish_and_clear();

    // Bans come last, because the import acts as the users. The creator of a failed conversation stays
    // active for the next run.
    let has_failed = |id: &str| outcomes.get(id).is_some_and(Result::is_err);
    let all = conversations.iter().map(|entry| &entry.conversation);
    let failed = all.filter(|conversation| has_failed(&conversation.id));
    // The creator is the member as whom the import acts: the first who may read all messages, or
    // else the owner.
    let owners: HashSet<&str> = failed.map(|failed| failed.creator().as_str()).collect();
    let banned = import.ban_deactivated(|user| owners.contains(user)).await;
    let code = report(export, &outcomes, omissions, output)?;
    // An error of the bans is returned only now, so that the report is printed in any case.
    banned.map(|()| code)
}

/// Reads the whole file.
fn sorted(
    arguments: &ImportArguments,
    format: Format,
    omissions: &Omissions,
) -> anyhow::Result<SortedExport> {
    let cannot_read = |path: &PathBuf| format!("cannot read {}", path.display());
    let user_map = match &arguments.users {
        Some(path) => {
            let file = std::fs::read(path).with_context(|| cannot_read(path))?;
            UserMap::parse(&file, omissions)
        }
        None => UserMap::default(),
    };
    let temporary = "cannot write temporary files; TMPDIR names their directory";
    let mut sorter = ExportSorter::new(user_map, omissions).context(temporary)?;
    let file = File::open(&arguments.file).with_context(|| cannot_read(&arguments.file))?;
    match read(BufReader::new(file), format, &mut sorter) {
        // Reading cannot fill a disk, so this error is from the temporary files of the sorter.
        Err(ReadError::Io(error)) if error.kind() == ErrorKind::StorageFull => {
            return Err(error).context(temporary);
        }
        was_read => was_read.with_context(|| cannot_read(&arguments.file))?,
    }
    sorter.finish().context(temporary)
}

impl<'a> Import<'a> {
    /// Fails if the file needs the feature `threads`, and the cluster lacks it.
    async fn check_threads(&self) -> anyhow::Result<()> {
        let threaded = self.export.conversations().iter().find(|exported| {
            let settings = exported.conversation.settings.as_deref();
            // A permission to reply (0 is unspecified) needs the feature, too.
            !exported.threads.is_empty() || settings.is_some_and(|all| all.reply_permission != 0)
        });
        let Some(threaded) = threaded else {
            return Ok(());
        };
        if has_threads(&self.chat).await? {
            return Ok(());
        }
        let id = &threaded.conversation.id;
        Err(advised(
            format!(
                "cannot import the file: {id} needs the feature `threads`, which the cluster lacks"
            ),
            "upgrade the cluster, finalize the upgrade, and run the same command again; the import \
             has changed nothing",
        ))
    }

    /// Imports all conversations. The failure of one does not prevent the import of the others.
    async fn conversations(&self) -> Outcomes<'a> {
        let unavailable = &Cell::new(0);
        let imports = stream::iter(self.export.conversations()).map(|exported| async move {
            let id = exported.conversation.id.as_str();
            if unavailable.get() >= UNAVAILABLE_MAX {
                return (id, Err(anyhow!("the cluster is unavailable")));
            }
            let outcome = conversation::import(self, exported).await;
            let error = outcome.as_ref().err();
            let error = error.and_then(|error| error.downcast_ref::<ClientError>());
            unavailable.set(if error.is_some_and(ClientError::is_transient) {
                unavailable.get() + 1
            } else {
                0
            });
            (id, outcome)
        });
        imports.buffer_unordered(CONVERSATIONS_MAX).collect().await
    }
}

/// Prints the conversations, the result of the import, and the omissions.
fn report(
    export: &SortedExport,
    outcomes: &Outcomes<'_>,
    omissions: &Omissions,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let rows = export.conversations().iter().map(|exported| {
        let outcome = outcomes.get(exported.conversation.id.as_str());
        let outcome = outcome.map(|done| done.as_ref().copied());
        let outcome = outcome.map(|done| done.map_err(|error| format!("{error:#}")));
        (
            &exported.conversation,
            exported.messages,
            exported.thread_count(),
            outcome,
        )
    });

    match output {
        Output::Table => {
            let mut table = output::table(&[
                "conversation",
                "name",
                "public",
                "members",
                "messages",
                "threads",
                "",
            ]);
            for (conversation, messages, threads, outcome) in rows {
                table.add_row([
                    printable(&conversation.id),
                    printable(&conversation.name),
                    if conversation.is_public() {
                        "yes"
                    } else {
                        "no"
                    }
                    .to_owned(),
                    conversation.members.len().to_string(),
                    messages.to_string(),
                    threads.to_string(),
                    match outcome {
                        None => String::new(),
                        Some(Ok(new)) if new == messages => "imported".to_owned(),
                        Some(Ok(0)) => "no new messages".to_owned(),
                        Some(Ok(new)) => format!("imported, {new} new"),
                        Some(Err(why)) => printable(&format!("not imported: {why}")),
                    },
                ]);
            }
            output::show(&table)?;
            let lines = report::lines(omissions);
            lines.iter().try_for_each(|line| output::line(line))?;
        }
        Output::Json => {
            let conversations = rows.map(|(conversation, messages, threads, outcome)| {
                json!({
                    "conversation_id": conversation.id,
                    "public": conversation.is_public(),
                    "members": conversation.members.len(),
                    "messages": messages,
                    "threads": threads,
                    "new_messages": outcome.clone().and_then(Result::ok),
                    "imported": outcome.as_ref().is_some_and(Result::is_ok),
                    "problem": outcome.and_then(Result::err),
                })
            });
            let report = json!({ "conversations": conversations.collect::<Vec<_>>() });
            output::json(&report::with_omissions(report, omissions))?;
        }
    }

    report::finish(omissions)?;
    match outcomes.values().filter(|done| done.is_err()).count() {
        0 => Ok(exit_code(export, omissions, output)),
        failed => Err(advised(
            format!("{failed} conversations were not imported completely"),
            "remove the causes that the report names, and run the same command again; it \
             continues where it stopped",
        )),
    }
}

/// Returns [`INCOMPLETE`], and says why, if the import has skipped what it could not read or store.
fn exit_code(export: &SortedExport, omissions: &Omissions, output: Output) -> ExitCode {
    let mut conversations = export.conversations().iter();
    let has_messages = conversations.any(|entry| entry.messages > 0);
    // If no message has a content, the file has it in a form that the reader does not know.
    let is_unread = |what| !has_messages && matches!(what, Omission::NoText | Omission::NoMessage);
    let failures: Vec<String> = omissions
        .tallies()
        .into_iter()
        .filter(|(what, _)| what.is_failure() || is_unread(*what))
        .map(|(what, tally)| format!("{} × {}", tally.count, what.text()))
        .collect();
    if failures.is_empty() {
        return ExitCode::SUCCESS;
    }
    let error = advised(
        format!("cannot import all of the file: {}", failures.join("; ")),
        "look at the entries that the report names. Correct them before the first import: a later \
         run cannot insert older messages",
    );
    explain(&error, output);
    ExitCode::from(INCOMPLETE)
}
