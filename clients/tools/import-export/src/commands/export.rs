//! `carillon export`: writes conversations as a user sees them, with their files.
//!
//! It writes JSON lines for `carillon import`, or a Parquet table of only the messages. Profiles
//! come last, when all named users are known. What the file cannot hold is an *omission*, which the
//! report counts.
//!
//! An import of the file must never show more than the source did. So the export also reads
//! restrictions: bans, blocks and join times. If the credentials cannot read one, it writes a
//! stricter one. A user's *posts* are the conversation `posts:<user>`, which followers read. A
//! *thread* has the replies to one message, its *root*, in a *parent* conversation.

mod description;
mod source;
mod tenant;
mod threads;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::commands::group::all_members;
use carillon_cli::output;
use carillon_client::proto::message::Body;
use carillon_client::proto::{self as v1, list_conversations_request::Which};
use carillon_client::{Api, BackendClient, ClientError};
use carillon_import_export::{
    Conversation, FilePiece, Item, Message, Omission, Omissions, Reaction, Table, User, is_upload,
    posts_id, visit_files, write,
};
use carillon_proto::errors::Reason;
use carillon_proto::limits::{PAGE_ENTRIES_MAX, USERS_MAX};
use clap::{Args, ValueEnum};
use futures_util::TryStreamExt as _;
use indicatif::ProgressBar;
use serde_json::json;

use self::description::described;
use self::threads::{Selection, root_of, select};
use super::files::NO_SUCH_FILE;
use super::import::INCOMPLETE;
use super::report::{self, ReportArguments};
use super::restrictions::{add_bans, close, late_members};
use super::{connect, has_reason, has_replies};

/// Size from which the bytes of a file are written as a line. That is 256 KiB in Base64.
const PIECE_BYTES: usize = 192 << 10;
/// Number of written files that are remembered. Beyond it, a file that several messages refer to
/// may be written again.
const REMEMBERED_MAX: usize = 10_000;

/// The options of `carillon export`.
#[derive(Debug, Args)]
pub struct ExportArguments {
    /// User whose conversations are exported
    #[arg(long = "as", visible_alias = "user", value_name = "USER")]
    #[arg(required_unless_present = "tenant")]
    user: Option<String>,
    /// Export all conversations and users of this tenant
    ///
    /// After an interruption, run the same command again. Needs an API key with the scopes `users` and
    /// `chat.read`.
    #[arg(long, value_name = "TENANT", requires = "to")]
    #[arg(conflicts_with_all = ["user", "conversations", "format", "own_view"])]
    tenant: Option<String>,
    /// Conversation IDs (default: all of the user's)
    #[arg(value_name = "CONVERSATION")]
    conversations: Vec<String>,
    /// Output file (default: standard output)
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Format of the file
    #[arg(long, value_enum, default_value_t = ExportFormat::Jsonl)]
    format: ExportFormat,
    /// Leave out the uploaded files
    #[arg(long)]
    without_files: bool,
    /// Read nothing as other users, such as their blocks
    #[arg(long)]
    own_view: bool,
    /// Ignore the bans and blocks that cannot be read
    #[arg(long)]
    ignore_bans: bool,
    #[command(flatten)]
    report: ReportArguments,
}

/// The format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ExportFormat {
    /// JSON lines, which `carillon import` reads
    Jsonl,
    /// A table of the messages, for DuckDB, Spark or pandas
    Parquet,
}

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

struct Export<'a> {
    user: Api,
    user_id: String,
    /// The file gets all users of a tenant, each with all their blocks.
    has_all_users: bool,
    /// Whether the export tries to read restrictions as other users, which needs an API key.
    reads_as_others: bool,
    backend: BackendClient,
    /// The user's privacy settings and blocks, if the credentials can read them.
    privacy: Option<User>,
    ignores_bans: bool,
    out: ExportWriter,
    omissions: &'a Omissions,
    has_files: bool,
    /// The addresses of the files that were written last.
    written: HashSet<String>,
    /// The users whose profiles the export needs.
    users: BTreeSet<String>,
    messages: u64,
    files: u64,
}

/// Exports conversations as a user sees them, or a whole tenant.
pub async fn export(
    arguments: ExportArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    match (&arguments.tenant, &arguments.to, &arguments.user) {
        (Some(name), Some(to), _) => tenant::export(&arguments, (name, to), cluster, output).await,
        (_, _, Some(user)) => export_user(&arguments, user, cluster, output).await,
        _ => anyhow::bail!("nothing to export; give --as, or --tenant and --to"),
    }
}

async fn export_user(
    arguments: &ExportArguments,
    user_id: &str,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let user = connect(cluster, user_id).await?;
    let are_all = arguments.conversations.is_empty();
    let omissions = &arguments.report.omissions()?;
    let rows = match all_of(&user).await {
        // An API key may be limited to the named conversations.
        Err(error) if !are_all => {
            omissions.add(Omission::State, &format!("{error:#}"));
            Vec::new()
        }
        rows => rows?,
    };

    // Posts are in no conversation list.
    let own_posts = posts_id(user_id);
    let mut ids: Vec<String> = if are_all {
        let listed = rows.iter().map(|row| row.0.clone());
        listed.chain([own_posts.clone()]).collect()
    } else {
        arguments.conversations.clone()
    };
    let mut states: HashMap<String, v1::ConversationState> = rows.into_iter().collect();

    let out = create(arguments.to.as_deref())?;
    let own = if_permitted(privacy(&user, user_id).await, omissions);
    let mut export = Export::new(arguments, cluster, user, out, omissions)?;
    export.privacy = own.context("cannot export the settings and blocks")?;
    if are_all {
        ids.extend(export.own_threads().await?);
        count_thread_states(&states, omissions);
    }

    let selected = select(&ids);
    let bar = progress_bar(arguments, selected.len(), output);
    let has_own_posts = selected.contains_key(&own_posts);
    for (id, selection) in selected {
        let written = match export.user.get_conversation(id.as_str()).await {
            // Each conversation in the user's list is selected whole. This one is selected only for
            // its threads, so the user has left or hidden it, and the export respects that. The
            // posts of other users are never in the list, so their threads are exported.
            Ok(parent)
                if are_all
                    && !selection.is_whole
                    && parent.kind() != v1::ConversationKind::Posts =>
            {
                omissions.add(Omission::HiddenConversation, &id);
                Ok(())
            }
            Ok(conversation) => {
                export.state(&id, user_id, states.remove(&id).unwrap_or_default())?;
                export
                    .conversation(conversation, selection, id == own_posts)
                    .await
            }
            // The user has never posted.
            Err(ClientError::ConversationNotFound(_)) if id == own_posts => Ok(()),
            Err(ClientError::ConversationNotFound(_)) if are_all => {
                omissions.add(Omission::HiddenConversation, &id);
                Ok(())
            }
            Err(error) => Err(error.into()),
        };
        written.with_context(|| format!("cannot export {id}"))?;
        bar.inc(1);
    }
    bar.finish_and_clear();

    // Blocks are private, so the file keeps only those of users who appear in it. With the user's
    // posts it keeps all: a block is what keeps any other user from reading them.
    if !has_own_posts && let Some(own) = &mut export.privacy {
        own.blocks
            .retain(|block| export.users.contains(&block.user_id));
    }
    let written = export.profiles().await;
    written.context("cannot export the profiles of the users")?;
    export.out.finish()?;

    print_report(
        arguments.to.as_deref(),
        export.messages,
        export.files,
        omissions,
        output,
    )?;
    let tallies = omissions.tallies();
    // Other omissions are expected. This one means that the cluster has lost stored messages.
    let has_lost = tallies.contains_key(&Omission::UnavailableMessage);
    Ok(ExitCode::from(if has_lost { INCOMPLETE } else { 0 }))
}

/// Creates the output file. Without one, the export goes to standard output.
fn create(to: Option<&Path>) -> anyhow::Result<Box<dyn Write + Send>> {
    let Some(file) = to else {
        return Ok(Box::new(io::stdout()));
    };
    let created = File::create(file).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(Box::new(created))
}

/// Counts the user's choices for threads as omissions. An imported thread is in no user's
/// conversation list, where such choices are stored.
fn count_thread_states(states: &HashMap<String, v1::ConversationState>, omissions: &Omissions) {
    for (id, state) in states.iter().filter(|(id, _)| root_of(id).is_some()) {
        if state.pinned || state.draft.is_some() || state.notifications.is_some() {
            omissions.add(Omission::State, id);
        }
    }
}

/// Returns the bar that counts conversations. It shows only if the export goes to a file.
fn progress_bar(arguments: &ExportArguments, conversations: usize, output: Output) -> ProgressBar {
    if arguments.to.is_some() {
        let template = "{bar:32} {pos}/{len} conversations  {eta}";
        output::progress_bar(output, conversations as u64, template)
    } else {
        ProgressBar::hidden()
    }
}

/// Prints the totals and the omissions. Without a file `to`, standard output has the export itself, so
/// only the omissions appear, as notes.
fn print_report(
    to: Option<&Path>,
    messages: u64,
    files: u64,
    omissions: &Omissions,
    output: Output,
) -> anyhow::Result<()> {
    let lines = report::lines(omissions);
    match (to, output) {
        (None, _) => lines.iter().try_for_each(|line| output::note(line))?,
        (Some(to), Output::Table) => {
            let to = to.display();
            output::line(&format!(
                "exported {messages} messages and {files} files to {to}"
            ))?;
            lines.iter().try_for_each(|line| output::line(line))?;
        }
        (Some(_), Output::Json) => {
            let report = json!({ "messages": messages, "files": files });
            output::json(&report::with_omissions(report, omissions))?;
        }
    }
    report::finish(omissions)
}

/// Returns the ids and states of all conversations in a user's list, including archived ones.
async fn all_of(user: &Api) -> anyhow::Result<Vec<(String, v1::ConversationState)>> {
    let (mut ids, mut page_token) = (Vec::new(), String::new());
    loop {
        let which = Which::Filter(v1::ConversationFilter::All.into());
        let request = v1::ListConversationsRequest {
            which: Some(which),
            page_size: PAGE_ENTRIES_MAX,
            page_token,
        };
        let page = user.call(request).await;
        let page = page.context("cannot list the conversations")?;
        let listed = page.conversations.into_iter();
        ids.extend(listed.map(|row| (row.conversation_id, row.state.unwrap_or_default())));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(ids);
        }
    }
}

/// Reads the privacy settings and the blocks of a user.
async fn privacy(api: &Api, id: &str) -> Result<User, ClientError> {
    let mut settings = api.call(v1::GetSettingsRequest {}).await?.settings;
    // The cluster does not say whether the user chose these permissive values, or they are its
    // defaults. Without them, the stricter defaults of another cluster apply.
    if let Some(settings) = &mut settings {
        settings.searchable.take_if(|is_on| *is_on);
        for who in [&mut settings.can_message, &mut settings.can_add] {
            if *who == i32::from(v1::Who::Everyone) {
                *who = v1::Who::Unspecified.into();
            }
        }
    }
    let mut user = User {
        id: id.to_owned(),
        settings: settings.map(Box::new),
        ..User::default()
    };
    let mut request = v1::ListContactsRequest::default();
    request.set_filter(v1::ContactFilter::Blocked);
    loop {
        let page = api.call(request.clone()).await?;
        for contact in page.contacts {
            user.blocks.push(v1::BlockUserRequest {
                user_id: contact.user_id,
                block_mode: contact.block_mode,
            });
        }
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(user);
        }
    }
}

/// Returns `None`, and counts an omission, if the cluster rejects a read of restrictions.
fn if_permitted<T>(
    read: Result<T, ClientError>,
    omissions: &Omissions,
) -> Result<Option<T>, ClientError> {
    match read {
        Err(error) if !error.is_transient() => {
            omissions.add(Omission::UserRestriction, &error.to_string());
            Ok(None)
        }
        read => read.map(Some),
    }
}

impl<'a> Export<'a> {
    fn new(
        arguments: &ExportArguments,
        cluster: &Cluster,
        user: Api,
        out: Box<dyn Write + Send>,
        omissions: &'a Omissions,
    ) -> anyhow::Result<Self> {
        let out: Box<dyn Write + Send> = Box::new(BufWriter::new(out));
        Ok(Self {
            user,
            backend: BackendClient::new(&cluster.endpoints, cluster.credentials()?)?,
            privacy: None,
            ignores_bans: arguments.ignore_bans,
            user_id: arguments.user.clone().unwrap_or_default(),
            has_all_users: arguments.tenant.is_some(),
            reads_as_others: arguments.format == ExportFormat::Jsonl && !arguments.own_view,
            out: match arguments.format {
                ExportFormat::Jsonl => ExportWriter::Lines(out),
                ExportFormat::Parquet => ExportWriter::Table(Box::new(Table::new(out)?)),
            },
            omissions,
            has_files: arguments.format == ExportFormat::Jsonl && !arguments.without_files,
            written: HashSet::new(),
            users: BTreeSet::new(),
            messages: 0,
            files: 0,
        })
    }

    /// Writes what the user has chosen for a conversation.
    fn state(&mut self, id: &str, user: &str, mut known: v1::ConversationState) -> io::Result<()> {
        // An import cannot store a read position, so the mark replaces the unread count.
        if known.unread > 0 && matches!(self.out, ExportWriter::Lines(_)) {
            self.omissions.add(Omission::ReadPosition, id);
            known.marked_unread = true;
        }
        // Positions differ between clusters.
        if let Some(draft) = &mut known.draft
            && std::mem::take(&mut draft.reply_to_seq) != 0
        {
            self.omissions
                .add(Omission::ReplyTarget, &format!("{id}, draft"));
        }
        let state = v1::UpdateConversationStateRequest {
            conversation_id: String::new(),
            pinned: known.pinned.then_some(true),
            archived: known.archived.then_some(true),
            marked_unread: known.marked_unread.then_some(true),
            notifications: known.notifications,
            draft: known.draft,
            replaces_draft_at_ms: None,
        };
        if state == v1::UpdateConversationStateRequest::default() {
            return Ok(());
        }
        self.out.write(&Item::State {
            conversation: id.to_owned(),
            user: user.to_owned(),
            state: Box::new(state),
        })
    }

    /// Writes the description of a conversation, and then its selected messages and threads.
    async fn conversation(
        &mut self,
        conversation: v1::Conversation,
        mut selection: Selection,
        are_own_posts: bool,
    ) -> anyhow::Result<()> {
        let id = conversation.conversation_id.clone();
        self.file(&conversation.avatar_url, &id).await?;
        let members = match conversation.kind() {
            v1::ConversationKind::Posts if are_own_posts => self.followers().await?,
            // Only the author can list the followers.
            v1::ConversationKind::Broadcast | v1::ConversationKind::Posts => Vec::new(),
            _ => all_members(&self.user, &id).await?,
        };

        // Only groups have join times and a list of bans to read. A table is never imported, so it
        // needs no restrictions.
        let (reads_group_rules, may_have_bans) = match conversation.kind() {
            _ if matches!(self.out, ExportWriter::Table(_)) => (false, false),
            v1::ConversationKind::Direct
            | v1::ConversationKind::Support
            | v1::ConversationKind::Broadcast => (false, false),
            // The author's blocks are the bans of posts. The file has all of them only if the
            // author is this user, and the privacy settings were readable.
            v1::ConversationKind::Posts if self.has_all_users => (false, false),
            v1::ConversationKind::Posts => (false, !are_own_posts || self.privacy.is_none()),
            _ => (true, true),
        };
        let mut joined_after_ms = BTreeMap::new();
        if reads_group_rules
            && conversation.history_visibility() != v1::HistoryVisibility::FromStart
        {
            joined_after_ms = late_members(&self.user, &conversation, &members).await?;
        }

        let last_seq = conversation.last_seq;
        let mut described = described(conversation, members, joined_after_ms);
        // `source` pages through the timeline up to `last_seq`, which was read before the members.
        let mut source = self.source(&described, id.clone(), last_seq).await?;
        let knows_bans = reads_group_rules && self.read_bans(&mut described).await?;

        // Without its bans, an imported conversation would be open to the banned users. `close`
        // lets only its admins admit users.
        if may_have_bans && !knows_bans && !self.ignores_bans {
            close(&mut described);
            self.omissions.add(Omission::Bans, &id);
        }
        self.users.extend(described.members.iter().cloned());
        self.out.write(&Item::Conversation(described.clone()))?;

        while selection.is_whole
            && let Some(page) = source.next_page(&self.user).await?
        {
            for entry in page {
                let seq = entry.seq;
                let is_root = selection.roots.remove(&seq) || has_replies(&entry);
                self.entry(&mut source, entry).await?;
                if is_root {
                    // `None`: the root is written already.
                    self.thread(&described, seq, None).await?;
                }
            }
        }
        // The pages did not have these roots, so `thread` writes each one through `source`.
        for seq in selection.roots {
            self.thread(&described, seq, Some(&mut source)).await?;
        }
        Ok(())
    }

    /// Adds the bans of a group. Returns whether the credentials can read them.
    async fn read_bans(&self, group: &mut Conversation) -> Result<bool, ClientError> {
        // Only the owner and admins can list bans. `described` has put the owner first.
        let is_admin = group.admins.contains(&self.user_id);
        let admin = match group.members.first() {
            Some(owner) if self.reads_as_others && !is_admin => owner.as_str(),
            _ => &self.user_id,
        };
        let read = add_bans(&self.user.as_user(admin)?, group).await;
        Ok(if_permitted(read, self.omissions)?.is_some())
    }

    /// Returns the user's followers.
    async fn followers(&self) -> anyhow::Result<Vec<v1::Member>> {
        let (mut followers, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = v1::ListFollowersRequest {
                requests: false,
                page_size: PAGE_ENTRIES_MAX,
                page_token,
            };
            let page = self.user.call(request).await?;
            followers.extend(page.user_ids.into_iter().map(|user_id| v1::Member {
                user_id,
                ..Default::default()
            }));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(followers);
            }
        }
    }

    /// Writes a message and its files. Counts an entry without a content as an omission.
    /// `is_withheld` says that the other user of a direct conversation must not see it, for example
    /// because they block the sender.
    async fn message(
        &mut self,
        entry: v1::Message,
        (pinned_by, pinned_at_ms): (String, i64),
        is_withheld: bool,
    ) -> anyhow::Result<()> {
        let location = format!("{}, message {}", entry.conversation_id, entry.seq);
        let omissions = self.omissions;
        let omit = |what| omissions.add(what, &location);
        let Some(Body::Content(mut content)) = entry.body else {
            omit(match entry.body {
                Some(Body::Deletion(why)) if why.reason() == v1::deletion::Reason::Unavailable => {
                    Omission::UnavailableMessage
                }
                Some(Body::Deletion(_)) => Omission::DeletedMessage,
                _ => Omission::SystemMessage,
            });
            return Ok(());
        };

        // A table has no columns for annotations and edits, so it counts them as omissions.
        let annotations = entry.annotations.unwrap_or_default();
        let (id, seq) = (entry.conversation_id, entry.seq);
        let (mut reactions, mut edits) = (Vec::new(), Vec::new());
        if let ExportWriter::Lines(_) = self.out {
            reactions = self.reactions(&id, seq, annotations.reactions).await?;
            if entry.edited_at_ms != 0 {
                let conversation_id = id.clone();
                let request = v1::ListEditsRequest {
                    conversation_id,
                    seq,
                };
                edits = self.user.call(request).await?.edits;
            }
        } else {
            let reactions = annotations.reactions.iter();
            reactions.for_each(|_| omit(Omission::Reaction));
            let expires = entry.expires_at_ms != 0 || entry.expires_after_read_s != 0;
            for (has_it, what) in [
                (annotations.pinned, Omission::Pin),
                (entry.edited_at_ms != 0, Omission::Edit),
                (expires, Omission::Expiry),
            ] {
                if has_it {
                    omit(what);
                }
            }
        }

        let reply_to_seq = std::mem::take(&mut content.reply_to_seq);
        self.users.insert(entry.sender_id.clone());
        self.messages += 1;
        // The original of a repost is another user's message, which may be deleted later.
        for attachment in &mut content.attachments {
            if let Some(v1::attachment::Kind::Repost(repost)) = &mut attachment.kind {
                repost.original = None;
            }
        }

        // In lines, a reply names its parent and its root's id, because an import changes the seqs.
        let thread = root_of(&id).filter(|_| matches!(self.out, ExportWriter::Lines(_)));
        let id_of = |seq: u64| match thread {
            Some((_, root)) => format!("{root}.{seq}"),
            None => seq.to_string(),
        };
        let mut message = Message {
            conversation: thread.map_or(id.as_str(), |(parent, _)| parent).to_owned(),
            id: id_of(seq),
            sender: entry.sender_id,
            sent_at_ms: entry.sent_at_ms,
            // This field, `root_at_us` and `is_placeholder` serve the readers of other formats.
            fraction_us: 0,
            reply_to: (reply_to_seq > 0).then(|| id_of(reply_to_seq)),
            root: thread.map(|(_, root)| root.to_string()),
            root_at_us: None,
            is_placeholder: false,
            content,
            is_pinned: annotations.pinned,
            reactions,
            pinned_by,
            pinned_at_ms,
            edited_at_ms: entry.edited_at_ms,
            edits,
            expires_at_ms: entry.expires_at_ms,
            expires_after_read_s: entry.expires_after_read_s,
            is_withheld,
        };

        self.files_of(&mut message, &location).await?;
        Ok(self.out.write(&Item::Message(Box::new(message)))?)
    }

    /// Writes the files of a message and of its earlier contents.
    async fn files_of(&mut self, message: &mut Message, location: &str) -> anyhow::Result<()> {
        let mut urls = Vec::new();
        for content in message.contents_mut() {
            visit_files(content, &mut |mut file| urls.push(file.url().clone()));
        }
        for url in urls {
            self.file(&url, location).await?;
        }
        Ok(())
    }

    /// Reads the users behind the reactions to a message.
    async fn reactions(
        &mut self,
        id: &str,
        seq: u64,
        counted: Vec<v1::Reaction>,
    ) -> anyhow::Result<Vec<Reaction>> {
        let mut reactions = Vec::new();
        for v1::Reaction { reaction, .. } in counted {
            let users = self.reactors(id, seq, &reaction).await?.into_iter();
            let (user_ids, reacted_at_ms): (Vec<String>, Vec<i64>) =
                users.map(|user| (user.user_id, user.reacted_at_ms)).unzip();
            self.users.extend(user_ids.iter().cloned());
            reactions.push(Reaction {
                reaction,
                user_ids,
                reacted_at_ms,
            });
        }
        Ok(reactions)
    }

    /// Returns the users with a reaction to a message.
    async fn reactors(
        &self,
        id: &str,
        seq: u64,
        reaction: &str,
    ) -> anyhow::Result<Vec<v1::ReactionUser>> {
        let (mut users, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = v1::ListReactionsRequest {
                conversation_id: id.to_owned(),
                seq,
                reaction: reaction.to_owned(),
                page_size: 0,
                page_token,
            };
            let page = self.user.call(request).await?;
            users.extend(page.users);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(users);
            }
        }
    }

    /// Writes the file at an address, if it is an upload.
    async fn file(&mut self, url: &str, location: &str) -> anyhow::Result<()> {
        if !is_upload(url) || self.written.contains(url) {
            return Ok(());
        }
        let location = format!("{location}: {url}");
        if !self.has_files {
            self.omissions.add(Omission::FileLinked, &location);
            return Ok(());
        }
        let cannot = || format!("cannot download {url}; --without-files leaves out all files");
        let mut download = match self.user.download(url).await {
            Err(error) if has_reason(&error, &NO_SUCH_FILE) => {
                self.omissions.add(Omission::FileDeleted, &location);
                return Ok(());
            }
            download => download.with_context(cannot)?,
        };

        // The end of the download shows only after its last bytes, so the last piece may be empty.
        let (mut offset, mut data, mut is_last) = (0, Vec::new(), false);
        while !is_last {
            match download.try_next().await.with_context(cannot)? {
                Some(bytes) => data.extend_from_slice(&bytes),
                None => is_last = true,
            }
            if is_last || data.len() >= PIECE_BYTES {
                let length = data.len() as u64;
                self.out.write(&Item::File(FilePiece {
                    url: url.to_owned(),
                    offset,
                    data: std::mem::take(&mut data),
                    is_last,
                }))?;
                offset += length;
            }
        }

        if self.written.len() >= REMEMBERED_MAX {
            self.written.clear();
        }
        self.written.insert(url.to_owned());
        self.files += 1;
        Ok(())
    }

    /// Reads the settings of another user, and their blocks of `users`, who are sorted.
    async fn privacy_among(&mut self, id: &str, users: &[&str]) -> anyhow::Result<Option<User>> {
        let read = privacy(&self.user.as_user(id)?, id).await;
        // `NotAllowed` means that the credentials cannot act as other users, as with a user's
        // token. They would be rejected once for each member, so this turns off all further reads
        // as others. The caller has checked `reads_as_others`, so this never turns it on.
        let is_token = |error| has_reason(error, &[Reason::NotAllowed]);
        self.reads_as_others = !read.as_ref().is_err_and(is_token);
        let mut user = if_permitted(read, self.omissions)?;
        if let Some(User { blocks, .. }) = user.as_mut().filter(|_| !self.has_all_users) {
            blocks.retain(|block| users.binary_search(&block.user_id.as_str()).is_ok());
        }
        Ok(user)
    }

    /// Writes the users whom the export has named, with their pictures. Blocks are private, so
    /// another user keeps only the blocks of users in the file.
    async fn profiles(&mut self) -> anyhow::Result<()> {
        let mut users = std::mem::take(&mut self.users);
        users.extend(self.privacy.as_ref().map(|own| own.id.clone()));
        let users: Vec<&str> = users.iter().map(String::as_str).collect();
        for ids in users.chunks(USERS_MAX) {
            let profiles = self.user.get_profiles(ids).await?;
            let user_ids = ids.iter().map(|id| (*id).to_owned()).collect();
            let accounts = self.backend.call(v1::GetUsersRequest { user_ids }).await;
            let accounts = if_permitted(accounts, self.omissions)?.unwrap_or_default();
            // Accounts come in the order of `ids`. Without the permission, the list is empty.
            let mut banned: HashSet<&str> = HashSet::new();
            for (id, account) in ids.iter().zip(accounts.users) {
                banned.extend(account.restriction.map(|_| *id));
            }
            for profile in profiles {
                let mut own = self.privacy.take_if(|own| own.id == profile.user_id);
                let is_deactivated = profile.deleted || banned.contains(profile.user_id.as_str());
                if own.is_none() && self.reads_as_others && (self.has_all_users || !is_deactivated)
                {
                    own = self.privacy_among(&profile.user_id, &users).await?;
                }
                if self.has_all_users {
                    // Each user can download their own picture.
                    self.user = self.user.as_user(&profile.user_id)?;
                }
                let location = format!("user {}", profile.user_id);
                self.file(&profile.avatar_url, &location).await?;
                let rest = v1::ProfileUpdate {
                    name: None,
                    avatar_url: Some(profile.avatar_url).filter(|url| !url.is_empty()),
                    status: profile.status,
                    attributes: profile.attributes,
                };
                self.out.write(&Item::User(User {
                    id: profile.user_id,
                    name: profile.name,
                    profile: (rest != v1::ProfileUpdate::default()).then(|| Box::new(rest)),
                    is_deactivated,
                    ..own.unwrap_or_default()
                }))?;
            }
        }
        Ok(())
    }
}
