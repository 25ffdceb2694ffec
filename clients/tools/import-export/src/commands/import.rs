//! `carillon import`: reads a file, and imports its users and conversations.
//!
//! An import keeps no state of its own. It compares the cluster with the file and adds the rest, so
//! the same command continues an interrupted import.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, ErrorKind};
use std::path::PathBuf;

use anyhow::{Context as _, anyhow};
use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::failure::advised;
use carillon_cli::format::printable;
use carillon_cli::output;
use carillon_client::proto as v1;
use carillon_client::{BackendClient, ClientError};
use carillon_import_export::{
    ExportSorter, Format, Omission, Omissions, ReadError, SortedExport, User, UserMap, read,
};
use carillon_proto::errors::Reason;
use carillon_proto::limits::USERS_MAX;
use clap::{Args, ValueEnum};
use futures_util::stream::{self, StreamExt as _};
use serde_json::json;

use super::context::Import;
use super::files::Files;
use super::report::{self, ReportArguments};
use super::{connect, conversation, has_reason};

/// Number of conversations that are imported concurrently.
const CONVERSATIONS_MAX: usize = 8;
/// After this number of conversations in a row for which the cluster was unavailable, the import
/// does not start further ones.
const UNAVAILABLE_MAX: usize = 2 * CONVERSATIONS_MAX;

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
    /// File that maps user IDs, one `OLD,NEW` on each line
    ///
    /// Users who are not in it keep their IDs.
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,
    #[command(flatten)]
    report: ReportArguments,
}

/// The results of the conversations, by id.
type Outcomes<'a> = BTreeMap<&'a str, anyhow::Result<()>>;

pub async fn import(
    arguments: ImportArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let format = match arguments.from {
        SourceFormat::Jsonl => Format::Jsonl,
        SourceFormat::Telegram => Format::Telegram,
        SourceFormat::Slack => Format::Slack,
        SourceFormat::Mattermost => Format::Mattermost,
    };
    let omissions = &arguments.report.omissions()?;
    let export = &sorted(&arguments, format, omissions)?;
    let conversations = export.conversations();
    let owners = conversations
        .iter()
        .map(|entry| &entry.conversation.members[0]);
    let any_user = owners.chain(export.users().map(|user| &user.id)).next();
    let Some(any_user) = any_user.filter(|_| !arguments.dry_run) else {
        return report(export, &Outcomes::new(), omissions, output);
    };
    let total = conversations.iter().map(|entry| entry.messages).sum();
    let import = Import {
        export,
        format,
        omissions,
        files: Files::new(export, format, &arguments.file, omissions),
        backend: BackendClient::new(&cluster.endpoints, cluster.credentials()?)?,
        chat: connect(cluster, any_user).await?,
        bar: output::progress_bar(output, total, "{bar:32} {pos}/{len} messages  {eta}"),
    };
    import.profiles().await?;
    let outcomes = import.conversations().await;
    import.bar.finish_and_clear();
    report(export, &outcomes, omissions, output)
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
        Err(ReadError::Io(error)) if error.kind() == ErrorKind::StorageFull => {
            return Err(error).context(temporary);
        }
        was_read => was_read.with_context(|| cannot_read(&arguments.file))?,
    }
    sorter.finish().context(temporary)
}

impl<'a> Import<'a> {
    /// Sets the parts of the users' profiles that are empty in the cluster.
    async fn profiles(&self) -> anyhow::Result<()> {
        let users = self.export.users();
        let users = users.filter(|user| !user.name.is_empty() || user.profile.is_some());
        for users in users.collect::<Vec<_>>().chunks(USERS_MAX) {
            let user_ids = users.iter().map(|user| user.id.clone()).collect();
            let known = self.backend.call(v1::GetUsersRequest { user_ids }).await;
            let mut updates = Vec::new();
            for (user, known) in users
                .iter()
                .zip(known.context("cannot get the users")?.users)
            {
                updates.extend(self.profile_update(user, known).await?);
            }
            let updated = self.update_users(updates).await;
            updated.context("cannot set the profiles of the users")?;
        }
        Ok(())
    }

    async fn profile_update(
        &self,
        user: &User,
        known: v1::User,
    ) -> anyhow::Result<Option<v1::UserUpdate>> {
        // The name of an erased user must not return.
        if let Some(v1::user::Restriction::DeletedAtMs(_)) = known.restriction {
            return Ok(None);
        }
        let known = known.profile.unwrap_or_default();
        let mut update = user.profile.as_deref().cloned().unwrap_or_default();
        let is_unnamed = known.name.is_empty() && !user.name.is_empty();
        update.name = is_unnamed.then(|| user.name.clone());
        update.status.take_if(|_| known.status.is_some());
        update.avatar_url.take_if(|_| !known.avatar_url.is_empty());
        let attributes = &mut update.attributes;
        attributes.retain(|name, _| !known.attributes.contains_key(name));
        if update.avatar_url.is_some() {
            let (api, location) = (self.chat.as_user(&user.id)?, format!("user {}", user.id));
            let avatar = &mut update.avatar_url;
            self.files.upload_avatar(&api, avatar, &location).await?;
        }
        let is_change = update != v1::ProfileUpdate::default();
        Ok(is_change.then(|| v1::UserUpdate {
            user_id: user.id.clone(),
            update: Some(update),
            ..Default::default()
        }))
    }

    /// Updates users. Of a profile that the cluster rejects, it sets only the name.
    async fn update_users(&self, updates: Vec<v1::UserUpdate>) -> Result<(), ClientError> {
        let invalid = [
            Reason::TooLarge,
            Reason::QuotaReached,
            Reason::InvalidRequest,
            Reason::MediaNotFound,
        ];
        let mut parts = vec![updates];
        while let Some(mut part) = parts.pop().filter(|part| !part.is_empty()) {
            let error = match self.backend.update_users(part.clone()).await {
                Ok(_) => continue,
                Err(error) if has_reason(&error, &invalid) => error,
                Err(error) => return Err(error),
            };
            if let [user] = &mut part[..] {
                let location = format!("user {}: {error}", user.user_id);
                self.omissions.add(Omission::Setting, &location);
                user.update = user.update.take().map(|update| v1::ProfileUpdate {
                    name: update.name,
                    ..Default::default()
                });
                self.backend.update_users(part).await?;
            } else {
                parts.extend([part.split_off(part.len() / 2), part]);
            }
        }
        Ok(())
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
) -> anyhow::Result<()> {
    let rows = export.conversations().iter().map(|exported| {
        let outcome = outcomes.get(exported.conversation.id.as_str());
        let outcome = outcome.map(|done| done.as_ref().map_err(|error| format!("{error:#}")));
        (&exported.conversation, exported.messages, outcome)
    });
    match output {
        Output::Table => {
            let mut table = output::table(&["conversation", "name", "members", "messages", ""]);
            for (conversation, messages, outcome) in rows {
                table.add_row([
                    printable(&conversation.id),
                    printable(&conversation.name),
                    conversation.members.len().to_string(),
                    messages.to_string(),
                    match outcome {
                        None => String::new(),
                        Some(Ok(())) => "imported".to_owned(),
                        Some(Err(why)) => printable(&format!("not imported: {why}")),
                    },
                ]);
            }
            output::show(&table)?;
            let lines = report::lines(omissions);
            lines.iter().try_for_each(|line| output::line(line))?;
        }
        Output::Json => {
            let conversations = rows.map(|(conversation, messages, outcome)| {
                json!({
                    "conversation_id": conversation.id,
                    "members": conversation.members.len(),
                    "messages": messages,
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
        0 => Ok(()),
        failed => Err(advised(
            format!("{failed} conversations were not imported completely"),
            "remove the causes that the report names, and run the same command again; it \
             continues where it stopped",
        )),
    }
}
