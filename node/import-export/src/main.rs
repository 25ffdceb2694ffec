//! `carillon-import-export`, the program behind `carillon import` and `carillon export`.
//!
//! An import keeps no state of its own, because the cluster knows how many messages of each
//! conversation it has. So the same command continues an interrupted import.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use carillon_client::proto::{self as v1, list_conversations_request::Which};
use carillon_client::{Api, BackendClient, ClientError, Range};
use carillon_import_export::{
    Conversation, Format, Item, Kind, Message, SortedExport, Table, User, read, write,
};
use clap::{Args, Parser as _, Subcommand, ValueEnum};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use indicatif::{ProgressBar, ProgressStyle};
use prost::Message as _;
use serde_json::json;

use carillon_cli::arguments::{Actor, Arguments, Cluster, Output};
use carillon_cli::commands::api;
use carillon_cli::failure::advised;
use carillon_cli::format::printable;
use carillon_cli::{output, program};

/// Maximum number of messages in one call.
const IMPORTED_MAX: usize = 500;
/// Maximum total size of the messages in one call, in bytes, so that calls stay short.
const IMPORTED_BYTES_MAX: usize = 512 << 10;
/// Number of conversations that are imported concurrently.
const CONVERSATIONS_MAX: usize = 8;
/// Number of members with which a group is created. The others are added afterwards.
const FIRST_MEMBERS_MAX: usize = 100;
/// Maximum number of users in one call.
const USERS_MAX: usize = 100;
/// Number of entries on one page.
const PAGE_ENTRIES: u32 = 500;

fn main() -> ExitCode {
    let arguments = Arguments::<Command>::parse();
    let (cluster, output) = (arguments.cluster, arguments.output);
    program::run(output, async move {
        match arguments.command {
            Command::Import(arguments) => import(arguments, &cluster, output).await?,
            Command::Export(arguments) => export(arguments, &cluster, output).await?,
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// The subcommands.
#[derive(Debug, Subcommand)]
enum Command {
    /// Import conversations from another chat
    ///
    /// Import conversations before users send messages to them. Outside of development mode this
    /// needs an API key with the scopes `users` and `chat.write` (--token-file).
    Import(ImportArguments),
    /// Export conversations to a file
    Export(ExportArguments),
}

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

#[derive(Debug, Args)]
struct ImportArguments {
    /// File to import
    file: PathBuf,
    /// Program that wrote the file
    #[arg(long, value_enum)]
    from: SourceFormat,
    /// Show what would be done, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// File that maps user IDs, one `OLD,NEW` on each line
    ///
    /// Users who are not in it keep their IDs.
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct ExportArguments {
    #[command(flatten)]
    actor: Actor,
    /// Conversation IDs (default: all of the user's)
    #[arg(value_name = "CONVERSATION")]
    conversations: Vec<String>,
    /// Output file (default: standard output)
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Format of the file
    #[arg(long, value_enum, default_value_t = ExportFormat::Jsonl)]
    format: ExportFormat,
}

/// The format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ExportFormat {
    /// JSON lines, which `carillon import` reads
    Jsonl,
    /// A table of the messages, for DuckDB, Spark or pandas
    Parquet,
}

/// The output of an export.
enum ExportWriter {
    Lines(Box<dyn Write + Send>),
    Table(Box<Table<Box<dyn Write + Send>>>),
}

impl ExportWriter {
    fn write(&mut self, item: &Item) -> io::Result<()> {
        match (self, item) {
            (ExportWriter::Lines(out), item) => write(out, item),
            (ExportWriter::Table(table), Item::Message(message)) => table.push(message),
            (ExportWriter::Table(_), _) => Ok(()),
        }
    }

    fn finish(self) -> io::Result<()> {
        match self {
            ExportWriter::Lines(mut out) => out.flush(),
            ExportWriter::Table(table) => table.finish(),
        }
    }
}

/// Imports a file.
async fn import(
    arguments: ImportArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let names = match &arguments.users {
        Some(file) => names(file)?,
        None => HashMap::new(),
    };
    let format = match arguments.from {
        SourceFormat::Jsonl => Format::Jsonl,
        SourceFormat::Telegram => Format::Telegram,
        SourceFormat::Slack => Format::Slack,
        SourceFormat::Mattermost => Format::Mattermost,
    };
    let file = arguments.file;
    let reading = tokio::task::spawn_blocking(move || -> anyhow::Result<SortedExport> {
        let mut export = SortedExport::new(names).context(
            "cannot create a temporary directory for \
            the import",
        )?;
        let says = read(&file, format, &mut export);
        says.with_context(|| format!("cannot read {}", file.display()))?;
        Ok(export)
    });
    let export = reading.await??;
    if arguments.dry_run {
        return report(&export, &BTreeMap::new(), output);
    }
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    name_users(&export, &server).await?;
    let (export, imported) = import_all(export, &server, cluster, output).await?;
    report(&export, &imported, output)
}

/// Reads the map of user ids: lines `OLD,NEW`.
fn names(file: &Path) -> anyhow::Result<HashMap<String, String>> {
    let lines = std::fs::read_to_string(file);
    let lines = lines.with_context(|| format!("cannot read {}", file.display()))?;
    let lines = lines.lines().filter(|line| !line.trim().is_empty());
    let name = |(number, line): (usize, &str)| {
        let Some((there, here)) = line.split_once(',') else {
            bail!("{}, entry {}: expected OLD,NEW", file.display(), number + 1);
        };
        Ok((there.trim().to_owned(), here.trim().to_owned()))
    };
    lines.enumerate().map(name).collect()
}

/// Sets the names of users in the cluster. Users who already have a name keep it.
async fn name_users(export: &SortedExport, server: &BackendClient) -> anyhow::Result<()> {
    let named: Vec<&User> = export
        .users()
        .filter(|user| !user.name.is_empty())
        .collect();
    for users in named.chunks(USERS_MAX) {
        let ids: Vec<&str> = users.iter().map(|user| user.id.as_str()).collect();
        let known = server.get_users(&ids).await;
        let known = known.context("cannot get the users")?;
        let has_name = |user: &v1::User| {
            let profile = user.profile.as_ref();
            profile.is_some_and(|profile| !profile.name.is_empty())
        };
        let updates = users.iter().zip(&known);
        let updates = updates.filter(|(_, known)| !has_name(known));
        let updates: Vec<v1::UserUpdate> = updates
            .map(|(user, _)| v1::UserUpdate {
                user_id: user.id.clone(),
                update: Some(v1::ProfileUpdate {
                    name: Some(user.name.clone()),
                    ..Default::default()
                }),
                tags: None,
            })
            .collect();
        if !updates.is_empty() {
            let updated = server.update_users(updates).await;
            updated.context("cannot set the names of the users")?;
        }
    }
    Ok(())
}

/// Imports all conversations, [`CONVERSATIONS_MAX`] at a time. Returns for each its number of
/// messages, or the reason why its import failed.
async fn import_all(
    mut export: SortedExport,
    server: &BackendClient,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<(SortedExport, BTreeMap<String, Result<u64, String>>)> {
    let found = export.conversations();
    let (ids, counts): (Vec<String>, Vec<u64>) = found
        .map(|(id, found)| (id.to_owned(), found.messages))
        .unzip();
    let bar = match output {
        Output::Table => ProgressBar::new(counts.iter().sum()),
        Output::Json => ProgressBar::hidden(),
    };
    let style = ProgressStyle::with_template("{bar:32} {pos}/{len} messages  {eta}");
    bar.set_style(style.expect("a valid template"));
    let imports = stream::iter(ids).map(|id| {
        // Reads the messages of a conversation only when its import starts, so that few are in
        // memory.
        let whole = export.messages(&id).map(|messages| {
            let conversation = export.conversation(&id).cloned();
            (conversation, export.members(&id), messages)
        });
        let bar = bar.clone();
        async move {
            let (conversation, members, messages) = whole.context(
                "the temporary files are \
                damaged",
            )?;
            let done = import_one(server, cluster, &id, conversation, members, messages, &bar);
            let done = match done.await {
                Ok(count) => Ok(count),
                // The failure of one conversation does not prevent the import of the others.
                Err(error) => Err(format!("{error:#}")),
            };
            anyhow::Ok((id, done))
        }
    });
    let imported = imports.buffer_unordered(CONVERSATIONS_MAX).try_collect();
    let imported = imported.await?;
    bar.finish_and_clear();
    Ok((export, imported))
}

async fn import_one(
    server: &BackendClient,
    cluster: &Cluster,
    id: &str,
    conversation: Option<Conversation>,
    members: Vec<String>,
    messages: Vec<Message>,
    bar: &ProgressBar,
) -> anyhow::Result<u64> {
    let Some(owner) = members.first() else {
        bail!("it has no members");
    };
    let owner = api(cluster, owner)?;
    let last_seq = match owner.get_conversation(id).await {
        Ok(known) => known.last_seq,
        Err(ClientError::ConversationNotFound(_)) => {
            create(&owner, id, conversation.as_ref(), &members).await?
        }
        Err(error) => return Err(error).context("cannot get the conversation"),
    };
    let first_seq = first_seq(&owner, id, last_seq, messages.first()).await?;
    let seqs = (first_seq..).zip(&messages);
    let seqs: HashMap<&str, u64> = seqs.map(|(seq, one)| (one.id.as_str(), seq)).collect();
    let done = (last_seq + 1).saturating_sub(first_seq);
    let done = messages.len().min(usize::try_from(done)?);
    bar.inc(done as u64);
    let mut next_seq = first_seq + done as u64;
    let (mut part, mut bytes) = (Vec::new(), 0);
    for (left, message) in (0..messages.len() - done).rev().zip(&messages[done..]) {
        let answered = message.reply_to.as_deref();
        let imported = to_imported_message(message, answered.and_then(|id| seqs.get(id).copied()));
        bytes += imported.encoded_len();
        part.push(imported);
        if left == 0 || part.len() == IMPORTED_MAX || bytes >= IMPORTED_BYTES_MAX {
            let count = part.len() as u64;
            let taken = server.import_messages(id, next_seq, std::mem::take(&mut part));
            taken.await.context("cannot import its messages")?;
            next_seq += count;
            bytes = 0;
            bar.inc(count);
        }
    }
    Ok(messages.len() as u64)
}

/// Creates the conversation, and returns its last seq.
async fn create(
    owner: &Api,
    id: &str,
    conversation: Option<&Conversation>,
    members: &[String],
) -> anyhow::Result<u64> {
    if id.starts_with("direct:") {
        // A direct conversation is created by its first message.
        return Ok(0);
    }
    let name = conversation.map_or(id, |conversation| &conversation.name);
    let name = if name.is_empty() { id } else { name };
    let (first, others) = members[1..].split_at(FIRST_MEMBERS_MAX.min(members.len() - 1));
    let first: Vec<&str> = first.iter().map(String::as_str).collect();
    let created = match conversation.map(|conversation| conversation.kind) {
        Some(Kind::Channel) => owner.create_channel(Some(id.into()), name, &first).await,
        _ => owner.create_group(Some(id.into()), name, &first).await,
    };
    let created = created.context("cannot create the conversation")?;
    if others.is_empty() {
        return Ok(created.last_seq);
    }
    let added = owner.add_many_members(id, others.iter().cloned(), |_| {});
    added.await.context("cannot add its members")?;
    let now = owner.get_conversation(id).await;
    Ok(now.context("cannot get the conversation")?.last_seq)
}

/// Returns the seq of the first imported message. If there is none yet, returns the next free seq,
/// after the system messages about new members.
async fn first_seq(
    owner: &Api,
    id: &str,
    last_seq: u64,
    first: Option<&Message>,
) -> anyhow::Result<u64> {
    let mut next = (last_seq > 0).then(|| Range::after(0).limit(PAGE_ENTRIES));
    while let Some(range) = next {
        let page = owner.list_messages(id, range.clone()).await;
        let page = page.context("cannot read its messages")?;
        let mut contents = page.messages.iter();
        if let Some(contents) = contents.find(|message| !message.client_message_id.is_empty()) {
            let is_ours = first.is_some_and(|first| first.id == contents.client_message_id);
            return match is_ours {
                true => Ok(contents.seq),
                false => Err(advised(
                    "it already has other messages",
                    "import it before users send messages to it, or change its ID in the file",
                )),
            };
        }
        next = range.next(&page);
    }
    Ok(last_seq + 1)
}

fn to_imported_message(message: &Message, answered_seq: Option<u64>) -> v1::ImportedMessage {
    let mut content = message.content.clone();
    if let Some(seq) = answered_seq {
        content.reply_to_seq = seq;
    }
    v1::ImportedMessage {
        sender_id: message.sender.clone(),
        client_message_id: message.id.clone(),
        content: Some(content),
        sent_at_ms: message.sent_at_ms,
    }
}

/// Prints the conversations, the result of the import, and the skipped items.
fn report(
    export: &SortedExport,
    imported: &BTreeMap<String, Result<u64, String>>,
    output: Output,
) -> anyhow::Result<()> {
    let failed = imported.values().filter(|done| done.is_err()).count();
    match output {
        Output::Table => {
            let mut table = output::table(&["conversation", "name", "members", "messages", ""]);
            for (id, found) in export.conversations() {
                let name = found.conversation.as_ref().map(|known| known.name.as_str());
                let outcome = match imported.get(id) {
                    None => String::new(),
                    Some(Ok(_)) => "imported".to_owned(),
                    Some(Err(why)) => format!("not imported: {why}"),
                };
                table.add_row([
                    printable(id),
                    printable(name.unwrap_or_default()),
                    export.members(id).len().to_string(),
                    found.messages.to_string(),
                    outcome,
                ]);
            }
            output::show(&table)?;
            for (what, count) in export.skipped() {
                output::line(&format!("skipped: {count} × {what}"))?;
            }
        }
        Output::Json => {
            let conversations = export.conversations().map(|(id, found)| {
                let done = imported.get(id);
                json!({
                    "conversation_id": id,
                    "members": export.members(id).len(),
                    "messages": found.messages,
                    "imported": done.is_some_and(Result::is_ok),
                    "problem": done.and_then(|done| done.as_ref().err()),
                })
            });
            output::json(&json!({
                "conversations": conversations.collect::<Vec<_>>(),
                "left_out": export.skipped(),
            }))?;
        }
    }
    if failed > 0 {
        return Err(advised(
            format!("{failed} conversations were not imported completely"),
            "run the same command again; it skips the messages that are already imported",
        ));
    }
    Ok(())
}

/// Exports conversations as a user sees them.
async fn export(
    arguments: ExportArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let user = api(cluster, &arguments.actor.user)?;
    let ids = match arguments.conversations.is_empty() {
        true => all_of(&user).await?,
        false => arguments.conversations,
    };
    let out: Box<dyn Write + Send> = match &arguments.to {
        Some(file) => {
            let created = File::create(file);
            let created = created.with_context(|| format!("cannot write {}", file.display()))?;
            Box::new(BufWriter::new(created))
        }
        None => Box::new(BufWriter::new(io::stdout())),
    };
    let mut out = match arguments.format {
        ExportFormat::Jsonl => ExportWriter::Lines(out),
        ExportFormat::Parquet => ExportWriter::Table(Box::new(Table::new(out)?)),
    };
    let bar = match (output, &arguments.to) {
        (Output::Table, Some(_)) => ProgressBar::new(ids.len() as u64),
        _ => ProgressBar::hidden(),
    };
    let style = ProgressStyle::with_template("{bar:32} {pos}/{len} conversations  {msg}");
    bar.set_style(style.expect("a valid template"));
    let mut people = BTreeSet::new();
    let mut count = 0;
    for id in ids {
        bar.set_message(printable(&id));
        let written = export_one(&user, &id, &mut people, &mut out).await;
        count += written.with_context(|| format!("cannot export {id}"))?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    let people: Vec<&str> = people.iter().map(String::as_str).collect();
    for ids in people.chunks(USERS_MAX) {
        let profiles = user.get_profiles(ids).await;
        for profile in profiles.context("cannot read the profiles of the users")? {
            let (id, name) = (profile.user_id, profile.name);
            out.write(&Item::User(User { id, name }))?;
        }
    }
    out.finish()?;
    if let (Output::Table, Some(file)) = (output, &arguments.to) {
        output::line(&format!("exported {count} messages to {}", file.display()))?;
    }
    Ok(())
}

/// Returns the ids of all conversations in a user's list, including archived ones.
async fn all_of(user: &Api) -> anyhow::Result<Vec<String>> {
    let (mut ids, mut page_token) = (Vec::new(), String::new());
    loop {
        let which = Which::Filter(v1::ConversationFilter::All.into());
        let page = user.list_conversations_with(Some(which), PAGE_ENTRIES, &page_token);
        let page = page.await.context("cannot list the conversations")?;
        let listed = page.conversations.into_iter();
        ids.extend(listed.map(|one| one.conversation_id));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(ids);
        }
    }
}

async fn export_one(
    user: &Api,
    id: &str,
    people: &mut BTreeSet<String>,
    out: &mut ExportWriter,
) -> anyhow::Result<u64> {
    let conversation = user.get_conversation(id).await?;
    let mut members = members(user, id).await?;
    if let Some(position) = members.iter().position(|(_, is_owner)| *is_owner) {
        members.swap(0, position);
    }
    let members: Vec<String> = members.into_iter().map(|(member, _)| member).collect();
    people.extend(members.iter().cloned());
    out.write(&Item::Conversation(Conversation {
        id: id.to_owned(),
        kind: match conversation.kind() {
            v1::ConversationKind::Direct => Kind::Direct,
            v1::ConversationKind::Channel => Kind::Channel,
            _ => Kind::Group,
        },
        name: conversation.name,
        members,
    }))?;
    let (mut next, mut count) = (Some(Range::after(0).limit(PAGE_ENTRIES)), 0);
    while let Some(range) = next {
        let page = user.list_messages(id, range.clone()).await?;
        next = range.next(&page);
        for message in page.messages {
            let Some(message) = to_exported_message(message) else {
                continue;
            };
            people.insert(message.sender.clone());
            out.write(&Item::Message(Box::new(message)))?;
            count += 1;
        }
    }
    Ok(count)
}

/// Converts a message for the export. Returns `None` for system messages and deleted messages.
fn to_exported_message(message: v1::Message) -> Option<Message> {
    let Some(v1::message::Body::Content(mut content)) = message.body else {
        return None;
    };
    let answered = std::mem::take(&mut content.reply_to_seq);
    Some(Message {
        conversation: message.conversation_id,
        id: message.seq.to_string(),
        sender: message.sender_id,
        sent_at_ms: message.sent_at_ms,
        reply_to: (answered > 0).then(|| answered.to_string()),
        content,
    })
}

/// Returns all members, and for each whether they are the owner.
async fn members(user: &Api, id: &str) -> anyhow::Result<Vec<(String, bool)>> {
    let (mut members, mut page_token) = (Vec::new(), String::new());
    loop {
        let page = user.list_members(id, PAGE_ENTRIES, &page_token).await?;
        let listed = page.members.into_iter();
        members.extend(listed.map(|member| {
            let is_owner = member.role() == v1::MemberRole::Owner;
            (member.user_id, is_owner)
        }));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(members);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_cli::arguments::faulty_help;
    use clap::CommandFactory as _;

    #[test]
    fn cli_definition_is_valid() {
        let command = Arguments::<Command>::command();
        assert_eq!(faulty_help(&command), Vec::<String>::new());
        command.debug_assert();
    }
}
