//! `carillon export --tenant`: writes all conversations and users of a tenant into one file.
//!
//! It reads each conversation once, as the member who has joined first. After each page of the tenant's
//! lists it stores its position beside the file, so that the same command continues there.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use carillon_cli::arguments::{Cluster, Output};
use carillon_client::{ClientError, proto as v1};
use carillon_import_export::Omission;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use serde::{Deserialize, Serialize};

use super::threads::Selection;
use super::{Export, ExportArguments, ExportWriter, print_report};
use crate::commands::connect;
use crate::commands::import::INCOMPLETE;

/// The number of conversations or users between two stored positions.
const PAGE_SIZE: u32 = 20;
/// Maximum number of members as whom the export tries to read a conversation.
const READERS_MAX: usize = 8;

/// How far an export is.
#[derive(Default, Deserialize, Serialize)]
struct Position {
    tenant: String,
    /// The bytes of the file that belong to finished pages.
    length: u64,
    /// The conversations are done, and `page_token` is about the users.
    is_at_users: bool,
    page_token: String,
    messages: u64,
    files: u64,
    has_lost_messages: bool,
}

pub(super) async fn export(
    arguments: &ExportArguments,
    (tenant, to): (&str, &Path),
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let stored = to.with_added_extension("progress");
    let cannot_continue = || format!("cannot continue the export; delete {}", stored.display());
    let mut position: Position = match fs::read(&stored) {
        Err(error) if error.kind() == ErrorKind::NotFound => Position {
            tenant: tenant.to_owned(),
            ..Position::default()
        },
        read => serde_json::from_slice(&read?).with_context(cannot_continue)?,
    };
    let file = File::options().create(true).append(true).open(to);
    let file = file.with_context(|| format!("cannot write {}", to.display()))?;
    let is_same = position.tenant == tenant && position.length <= file.metadata()?.len();
    ensure!(is_same, cannot_continue());
    file.set_len(position.length)?;

    // Only an API key reads a suspended tenant.
    let cluster = &cluster.for_backend();
    // Each later call names its own user.
    let user = connect(cluster, tenant).await?;
    let omissions = &arguments.report.omissions()?;
    let mut export = Export::new(
        arguments,
        cluster,
        user,
        Box::new(file.try_clone()?),
        omissions,
    )?;
    (export.messages, export.files) = (position.messages, position.files);
    loop {
        let (tenant, token) = (tenant.to_owned(), std::mem::take(&mut position.page_token));
        position.page_token = if position.is_at_users {
            export.page_of_users(tenant, token).await?
        } else {
            export.page_of_conversations(tenant, token).await?
        };
        if let ExportWriter::Lines(out) = &mut export.out {
            out.flush()?;
        }
        file.sync_data()?;
        position.length = file.metadata()?.len();
        (position.messages, position.files) = (export.messages, export.files);
        position.has_lost_messages |= omissions
            .tallies()
            .contains_key(&Omission::UnavailableMessage);
        if position.page_token.is_empty() && std::mem::replace(&mut position.is_at_users, true) {
            break;
        }
        // A crash must not leave half a position.
        let new = stored.with_added_extension("new");
        fs::write(&new, serde_json::to_vec(&position)?)?;
        fs::rename(&new, &stored)?;
    }

    fs::remove_file(&stored)?;
    print_report(Some(to), export.messages, export.files, omissions, output)?;
    Ok(ExitCode::from(if position.has_lost_messages {
        INCOMPLETE
    } else {
        0
    }))
}

impl Export<'_> {
    /// Writes a page of a tenant's conversations. Returns the token of the next page.
    async fn page_of_conversations(
        &mut self,
        tenant: String,
        page_token: String,
    ) -> anyhow::Result<String> {
        let request = v1::ListTenantConversationsRequest {
            tenant,
            page_size: PAGE_SIZE,
            page_token,
        };
        let page = self.backend.call(request).await;
        let page = page.context("cannot list the conversations of the tenant")?;
        for id in &page.conversation_ids {
            let written = self.whole_conversation(id).await;
            written.with_context(|| format!("cannot export {id}"))?;
            // The list of the tenant's users has these, too.
            self.users.clear();
        }
        Ok(page.next_page_token)
    }

    async fn whole_conversation(&mut self, id: &str) -> anyhow::Result<()> {
        let author = id.strip_prefix("posts:");
        let readers = match author {
            Some(author) => vec![author.to_owned()],
            None => self.first_members(id).await?,
        };
        for reader in readers {
            (self.user, self.user_id) = (self.user.as_user(&reader)?, reader);
            match self.user.get_conversation(id).await {
                Err(ClientError::ConversationNotFound(_)) => {}
                conversation => {
                    let whole = Selection {
                        is_whole: true,
                        ..Selection::default()
                    };
                    return self
                        .conversation(conversation?, whole, author.is_some())
                        .await;
                }
            }
        }
        // The group is deleted, or no member can read it.
        self.omissions.add(Omission::HiddenConversation, id);
        Ok(())
    }

    /// The members who see most of a conversation's history.
    async fn first_members(&self, id: &str) -> anyhow::Result<Vec<String>> {
        let (mut first, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = v1::InspectConversationRequest {
                conversation_id: id.to_owned(),
                page_size: PAGE_ENTRIES_MAX,
                page_token,
            };
            let page = match self.backend.call(request).await {
                Err(ClientError::ConversationNotFound(_)) => return Ok(Vec::new()),
                page => page?,
            };
            for inspected in page.members {
                let member = inspected.member.unwrap_or_default();
                let sees_from = member.joined_seq.max(inspected.hidden_through_seq + 1);
                // The owner and the admins can list the members in any case.
                let is_ordinary = member.role() == v1::MemberRole::Member;
                first.push((sees_from, is_ordinary, member.user_id));
            }
            first.sort_unstable();
            first.truncate(READERS_MAX);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(first.into_iter().map(|(_, _, user)| user).collect());
            }
        }
    }

    /// Writes a page of a tenant's users. Returns the token of the next page.
    async fn page_of_users(
        &mut self,
        tenant: String,
        page_token: String,
    ) -> anyhow::Result<String> {
        let request = v1::ListTenantUsersRequest {
            tenant,
            page_size: PAGE_SIZE,
            page_token,
        };
        let page = self.backend.call(request).await;
        let page = page.context("cannot list the users of the tenant")?;
        let profiles = page.users.into_iter().filter_map(|user| user.profile);
        self.users.extend(profiles.map(|profile| profile.user_id));
        if let Some(first) = self.users.first() {
            self.user = self.user.as_user(first)?;
            self.profiles().await.context("cannot export the users")?;
        }
        Ok(page.next_page_token)
    }
}
