//! Imports one conversation: the group, its members, its messages, their reactions and pins, and
//! the mutes and choices of members. Each step adds only what is missing, so all steps run again
//! after an interruption.
//!
//! Members come before messages, because they may not see earlier ones. A member who joined later
//! comes after the last message that they must not read.
//!
//! The import acts as the *creator*: the first member who may read all messages. If the real owner
//! joined *late*, the creator hands the group over at the end. The file numbers messages by
//! *index*, and the cluster by *seq*; `Progress` maps them by reading the timeline. A *foreign*
//! message is in the cluster, but not in the file. An *omission* is a part of the file that is left
//! out and reported.

mod threads;

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use carillon_cli::commands::group::all_members;
use carillon_client::proto as v1;
use carillon_client::proto::moderate_group_request::Action;
use carillon_client::proto::update_member_request::Change;
use carillon_client::{Api, ClientError};
use carillon_import_export::{Conversation, ExportedConversation, Kind, Message, Omission, fit};
use carillon_proto::errors::Reason;
use carillon_proto::limits::{BAN_SECONDS_MAX, IMPORTED_MAX, MEMBERS_CHANGED_MAX};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use prost::Message as _;

use super::context::{Import, RETRIES_MAX};
use super::progress::Progress;
use super::{annotations, has_reason};

/// Maximum total size of the messages in one call, in bytes, so that calls stay short.
const IMPORTED_BYTES_MAX: usize = 512 << 10;
/// Number of uploads at which a call ends, because the node moves each of them in the store.
const IMPORTED_FILES_MAX: usize = 32;
/// Number of members with which a group is created. The others are added afterwards.
const FIRST_MEMBERS_MAX: usize = 100;
/// Number of members whose choices are set concurrently.
const STATES_MAX: usize = 16;
/// Number of times that the messages continue after a system message has taken their position: a
/// user has joined, or a message has expired.
const INTERRUPTIONS_MAX: u32 = 100;
/// The reasons for which the cluster rejects a message for its own sake, before it stores any.
const INVALID_MESSAGE: [Reason; 4] = [
    Reason::InvalidContent,
    Reason::InvalidId,
    Reason::TooLarge,
    Reason::MediaNotFound,
];
/// The reasons for which the cluster rejects the calls of a user who is not in an existing group:
/// the group is invisible to them, but its id is taken.
const OUTSIDER: [Reason; 2] = [Reason::ConversationExists, Reason::ConversationNotFound];

struct ConversationImport<'a> {
    import: &'a Import<'a>,
    exported: &'a ExportedConversation,
    conversation: &'a Conversation,
    id: &'a str,
    /// Makes calls as the user who owns the conversation in the cluster now.
    owner: Api,
    progress: Progress<'a>,
    /// The number of messages that this run has added.
    new_messages: u64,
}

/// A message whose files are uploaded.
struct Prepared {
    index: u64,
    /// The index of the earlier message to which it replies.
    reply_to: Option<u64>,
    message: Message,
}

/// Imports what the cluster lacks of a conversation. Returns the number of new messages.
pub(super) async fn import<'a>(
    import: &'a Import<'a>,
    exported: &'a ExportedConversation,
) -> anyhow::Result<u64> {
    let conversation = &exported.conversation;
    let owner = conversation.creator();
    // The sorter prefers an active creator, so this one has no active replacement. An earlier run
    // has completed the conversation and then banned its members, so the import cannot read it.
    if import.export.is_deactivated(owner)
        && import.accounts.is_restricted(owner)
        && exists(import, conversation).await?
    {
        import
            .omissions
            .add(Omission::BannedOwner, &conversation.id);
        return Ok(0);
    }

    let error = match import_as(import, exported, owner).await {
        Ok(new_messages) => return Ok(new_messages),
        Err(error) => error,
    };
    // The owner has left since the last run, or a newer export starts with another member.
    let is_outsider = |error: &ClientError| has_reason(error, &OUTSIDER);
    if error.downcast_ref().is_some_and(is_outsider)
        && let Some(owner) = present_owner(&import.chat, conversation).await?
    {
        return import_as(import, exported, &owner).await;
    }
    Err(error)
}

/// Whether the cluster has a conversation that none of its members can read. The probe is an
/// annotation for seq 0: it changes nothing, but fails if the conversation is missing.
async fn exists(import: &Import<'_>, conversation: &Conversation) -> Result<bool, ClientError> {
    let request = v1::ImportAnnotationsRequest {
        conversation_id: conversation.id.clone(),
        annotations: vec![v1::ImportedAnnotation {
            user_id: conversation.members[0].clone(),
            ..Default::default()
        }],
    };
    match import.backend.call(request).await {
        Err(error) if has_reason(&error, &[Reason::ConversationNotFound]) => Ok(false),
        result => result.map(|_| true),
    }
}

/// Asks the first members in the file who owns their group in the cluster.
async fn present_owner(chat: &Api, group: &Conversation) -> Result<Option<String>, ClientError> {
    let creator = group.creator();
    let others = group.members.iter().filter(|user| *user != creator);
    for user in others.take(FIRST_MEMBERS_MAX) {
        let present = match all_members(&chat.as_user(user)?, &group.id).await {
            Err(error) if has_reason(&error, &OUTSIDER) => continue,
            present => present?,
        };
        let mut present = present.into_iter();
        let owner = present.find(|member| member.role() == v1::MemberRole::Owner);
        return Ok(owner.map(|owner| owner.user_id));
    }
    Ok(None)
}

/// Imports a conversation with the calls of one user. Returns the number of new messages.
async fn import_as<'a>(
    import: &'a Import<'a>,
    exported: &'a ExportedConversation,
    owner: &str,
) -> anyhow::Result<u64> {
    let conversation = &exported.conversation;
    let api = import.chat.as_user(owner)?;
    // A flat conversation keeps the replies in its own timeline, as an old release has imported
    // them.
    let is_flat = threads::is_flat(import, exported, &api).await?;
    let timeline = if is_flat {
        import.export.flat(exported)
    } else {
        import.export.parent(exported)
    };
    let mut this = ConversationImport {
        import,
        exported,
        conversation,
        id: &conversation.id,
        owner: api,
        progress: Progress::new(import, &conversation.id, timeline),
        new_messages: 0,
    };

    let existing = this.catch_up().await?;
    // Any user can create an empty group with this id, and wait for the messages. So another owner
    // than the creator is accepted only if the group has messages already.
    let has_messages = this.progress.next_index > 0 || this.progress.foreign_at_ms.is_some();
    ensure!(
        has_messages || owner == conversation.creator(),
        "{owner} owns another group with this ID; change the ID in the file"
    );

    // Only in a conversation that the import has created may it change members, roles and bans.
    let mut is_ours = true;
    if conversation.kind == Kind::Posts {
        if !has_messages {
            let set = this.set_follow_rules().await;
            set.context("cannot set its rules")?;
            this.catch_up().await?;
        }
    } else if conversation.kind != Kind::Direct {
        let group = match existing {
            Some(group) => group,
            None => this.create().await.context("cannot create it")?,
        };
        // If another user created a group with other messages, it may only share the id. Unreadable
        // entries may say that users have left.
        is_ours = this.progress.unreadable == 0
            && (this.progress.foreign_at_ms.is_none()
                || group.creator_id == *conversation.creator());
        let banned = this.ban(is_ours).await;
        banned.context("cannot set its bans")?;
        // `false` selects the members who read all messages. The late ones follow below.
        let added = this.add_members(is_ours, false).await;
        added.context("cannot add its members")?;
        this.catch_up().await?;
    }

    if is_ours && !conversation.joined_after_ms.is_empty() {
        let added = this.add_late_members().await;
        added.context("cannot add the members who joined later")?;
    }
    this.import_through(i64::MAX).await?;

    // Threads precede the change of roles, because only the creator reads all roots. Their error is
    // returned last, so that a failed thread does not prevent the mutes.
    let new_replies = if is_flat {
        Ok(0)
    } else {
        this.import_threads().await
    };

    if !conversation.joined_after_ms.is_empty() {
        let restored = this.restore_late_roles(is_ours).await;
        restored.context("cannot set the roles of its members")?;
    }
    // Followers come after the posts, so that the posts need no fan-out.
    if conversation.kind == Kind::Posts {
        let added = this.add_followers().await;
        added.context("cannot add the followers")?;
    }

    let annotated = annotations::import(import, exported, &this.progress).await;
    annotated.context("cannot set its reactions and pins")?;
    let states = this.set_states().await;
    states.context("cannot set the choices of its members")?;
    let muted = this.mute(is_ours).await;
    muted.context("cannot mute its members")?;
    Ok(this.new_messages + new_replies?)
}

/// The seconds until a time in milliseconds since 1970, rounded up; 0 for a past time.
fn seconds_until(at_ms: i64) -> anyhow::Result<u32> {
    let at = Duration::from_millis(at_ms.try_into().unwrap_or_default());
    let left = at.saturating_sub(SystemTime::now().duration_since(UNIX_EPOCH)?);
    let seconds = left.as_millis().div_ceil(1_000);
    Ok(seconds.try_into().unwrap_or(u32::MAX))
}

impl ConversationImport<'_> {
    /// Compares the new entries of the timeline with the file. Returns the conversation, if it
    /// exists. It must follow each change that adds system messages, because `send` names the next
    /// seq.
    async fn catch_up(&mut self) -> anyhow::Result<Option<v1::Conversation>> {
        let existing = match self.owner.get_conversation(self.id).await {
            Ok(existing) => existing,
            Err(ClientError::ConversationNotFound(_)) if self.progress.last_seq == 0 => {
                return Ok(None);
            }
            Err(error) => return Err(error).context("cannot get it"),
        };
        let read = self.progress.catch_up(&self.owner, existing.last_seq).await;
        read.context("cannot read its messages")?;
        self.progress.check_continuable()?;
        Ok(Some(existing))
    }

    async fn create(&self) -> anyhow::Result<v1::Conversation> {
        let mut update = self.conversation.settings.as_deref().cloned();
        if let Some(update) = &mut update {
            let (files, avatar) = (&self.import.files, &mut update.avatar_url);
            files.upload_avatar(&self.owner, avatar, self.id).await?;
        }
        let kind = match self.conversation.kind {
            Kind::Channel => v1::ConversationKind::Channel,
            Kind::Room => v1::ConversationKind::Room,
            Kind::SupportTeam => v1::ConversationKind::SupportTeam,
            _ => v1::ConversationKind::Group,
        };
        let members = self.conversation.members.iter();
        // The first of them is the creator, who makes this call.
        let first = members.filter(|user| !self.is_late(user)).skip(1);
        let request = v1::CreateConversationRequest {
            conversation_id: self.id.to_owned(),
            name: self.conversation.name.clone(),
            member_ids: first.take(FIRST_MEMBERS_MAX).cloned().collect(),
            // The same in each run: the request of a killed import may still be in flight.
            request_id: "import".to_owned(),
            kind: kind.into(),
            update,
        };
        let created = self.owner.call(request).await?.conversation;
        created.context("the response to CreateConversation has no conversation")
    }

    /// Sets who can follow the author. It precedes the posts, so that private ones are never public.
    async fn set_follow_rules(&self) -> Result<(), ClientError> {
        if let Some(update) = self.conversation.settings.as_deref() {
            let request = v1::UpdateConversationRequest {
                conversation_id: self.id.to_owned(),
                update: Some(update.clone()),
            };
            self.owner.call(request).await?;
        }
        Ok(())
    }

    /// Adds the followers of the file, except those who may have left since an earlier run.
    async fn add_followers(&self) -> Result<(), ClientError> {
        let mut added = Vec::new();
        // The first member is the author.
        for user in &self.conversation.members[1..] {
            let is_deleted = self.import.accounts.deleted.contains(user);
            // An unreadable entry may say that this follower has left.
            if is_deleted || self.progress.unreadable > 0 || self.progress.removed.contains(user) {
                let location = format!("{}, user {user}", self.id);
                self.import
                    .omissions
                    .add(Omission::MemberNotAdded, &location);
            } else {
                added.push(user.clone());
            }
        }
        for users in added.chunks(MEMBERS_CHANGED_MAX) {
            let user_ids = users.to_vec();
            self.owner
                .call(v1::AddFollowersRequest { user_ids })
                .await?;
        }
        Ok(())
    }

    /// Whether a member must not read the earliest messages.
    fn is_late(&self, user: &str) -> bool {
        self.conversation.joined_after_ms.contains_key(user)
    }

    /// Imports the messages that late members must not read, and adds each member after them.
    async fn add_late_members(&mut self) -> anyhow::Result<()> {
        let mut joins: BTreeMap<i64, Vec<String>> = BTreeMap::new();
        for user in self.missing_members(true).await? {
            let after_ms = self.conversation.joined_after_ms[user];
            joins.entry(after_ms).or_default().push(user.clone());
        }
        for (after_ms, mut users) in joins {
            self.import_through(after_ms).await?;
            users.retain(|user| !self.progress.removed.contains(user));
            self.owner.add_many_members(self.id, users, |_| {}).await?;
            self.catch_up().await?;
        }
        Ok(())
    }

    /// Sets the roles of late members. If the owner is one, the creator hands the group over.
    async fn restore_late_roles(&mut self, may_change: bool) -> Result<(), ClientError> {
        self.add_members(may_change, true).await?;
        let group = self.conversation;
        // The file lists the real owner first.
        let (creator, owner) = (group.creator(), &group.members[0]);
        if creator == owner {
            return Ok(());
        }
        // `has_role` names the users whose role has ever changed. An earlier run has set it, or an
        // admin has changed it since, so it stays.
        if !self.progress.has_role.contains(owner) {
            let role = Change::Role(v1::MemberRole::Owner.into());
            self.change_member(owner, role, may_change).await?;
        }
        self.owner = self.import.chat.as_user(owner)?;
        // The transfer has made the creator an admin.
        if !self.progress.has_role.contains(creator) && !group.admins.contains(creator) {
            let role = Change::Role(v1::MemberRole::Member.into());
            self.change_member(creator, role, may_change).await?;
        }
        Ok(())
    }

    /// Returns the early or the late members of the file whom the group lacks.
    async fn missing_members(&self, are_late: bool) -> Result<Vec<&String>, ClientError> {
        let present = all_members(&self.owner, self.id).await?.into_iter();
        let present: HashSet<String> = present.map(|member| member.user_id).collect();
        let listed = self.conversation.members.iter();
        let listed = listed.filter(|user| self.is_late(user) == are_late);
        Ok(listed.filter(|user| !present.contains(*user)).collect())
    }

    /// Adds the missing members, and sets their roles. Counts those who are still missing.
    async fn add_members(&self, may_change: bool, are_late: bool) -> Result<(), ClientError> {
        let mut missing = self.missing_members(are_late).await?;
        if may_change && !missing.is_empty() {
            let users = missing.iter().map(|user| (*user).clone());
            let users = users.filter(|user| !self.progress.removed.contains(user));
            self.owner.add_many_members(self.id, users, |_| {}).await?;
            missing = self.missing_members(are_late).await?;
        }
        for user in missing {
            let location = format!("{}, user {user}", self.id);
            self.import
                .omissions
                .add(Omission::MemberNotAdded, &location);
        }
        let creator = self.conversation.creator();
        let admins = self.conversation.admins.iter();
        let admins = admins.filter(|user| *user != creator && self.is_late(user) == are_late);
        for admin in admins.filter(|user| !self.progress.has_role.contains(*user)) {
            let role = Change::Role(v1::MemberRole::Admin.into());
            self.change_member(admin, role, may_change).await?;
        }
        Ok(())
    }

    /// Sets the bans. They precede the messages, so that a banned user never reads one.
    async fn ban(&self, may_change: bool) -> anyhow::Result<()> {
        let bans = &self.conversation.banned_until_ms;
        if bans.is_empty() {
            return Ok(());
        }
        let present = all_members(&self.owner, self.id).await?.into_iter();
        let present: HashSet<String> = present.map(|member| member.user_id).collect();
        for (user, until_ms) in bans {
            // If an earlier run has reached the messages, it has set the bans. A banned user who is
            // a member now was admitted by an admin.
            if !may_change || (self.progress.next_index > 0 && present.contains(user)) {
                let location = format!("{}, user {user}", self.id);
                self.import.omissions.add(Omission::Role, &location);
            } else if !self.progress.removed.contains(user) {
                let request = v1::ModerateGroupRequest {
                    conversation_id: self.id.to_owned(),
                    action: Some(Action::Remove(v1::MemberRemoval {
                        member_id: user.clone(),
                        // A ban that has ended still records the removal, with the shortest ban.
                        ban_seconds: seconds_until(*until_ms)?.clamp(1, BAN_SECONDS_MAX),
                    })),
                };
                self.import.backend.call(request).await?;
            }
        }
        Ok(())
    }

    async fn mute(&self, may_change: bool) -> anyhow::Result<()> {
        for (user, until_ms) in &self.conversation.muted_until_ms {
            let seconds = seconds_until(*until_ms)?;
            if seconds > 0 && !self.progress.has_mute.contains(user) {
                let mute = Change::MuteSeconds(seconds);
                self.change_member(user, mute, may_change).await?;
            }
        }
        Ok(())
    }

    /// Changes a member. Counts the change as omitted unless `may_change` is set.
    async fn change_member(
        &self,
        user: &str,
        change: Change,
        may_change: bool,
    ) -> Result<(), ClientError> {
        let location = format!("{}, user {user}", self.id);
        if !may_change {
            self.import.omissions.add(Omission::Role, &location);
            return Ok(());
        }
        let request = v1::UpdateMemberRequest {
            conversation_id: self.id.to_owned(),
            member_id: user.to_owned(),
            change: Some(change),
        };
        self.count_rejection(self.owner.call(request).await, Omission::Role, &location)
    }

    /// Counts a part that the cluster has rejected for good. Returns the errors that another run
    /// may not have: credentials, outages, and errors without a reason.
    fn count_rejection<T>(
        &self,
        result: Result<T, ClientError>,
        what: Omission,
        location: &str,
    ) -> Result<(), ClientError> {
        match result {
            Ok(_) => {}
            Err(error @ ClientError::Unauthenticated(_)) => return Err(error),
            Err(error) if error.is_transient() || error.reason().is_none() => return Err(error),
            Err(error) => self
                .import
                .omissions
                .add(what, &format!("{location}: {error}")),
        }
        Ok(())
    }

    /// Imports the messages through a time, in milliseconds since 1970.
    async fn import_through(&mut self, through_ms: i64) -> anyhow::Result<()> {
        let is_overtaken = |error: &ClientError| has_reason(error, &[Reason::ImportOutOfOrder]);
        let mut interruptions = 0;
        while let Err(error) = self.import_messages(through_ms).await {
            if interruptions == INTERRUPTIONS_MAX || !error.downcast_ref().is_some_and(is_overtaken)
            {
                return Err(error.context("cannot import its messages"));
            }
            interruptions += 1;
            self.catch_up().await?;
        }
        Ok(())
    }

    async fn import_messages(&mut self, through_ms: i64) -> anyhow::Result<()> {
        let (files, timeline) = (&self.import.files, self.progress.timeline);
        let flat = self.import.export.flat(self.exported);
        let (mut batch, mut bytes, mut uploads) = (Vec::new(), 0, 0);
        for index in self.progress.next_index..timeline.messages {
            let mut message = timeline.message(index)?;
            if message.sent_at_ms > through_ms {
                break;
            }
            uploads += files.upload_all(&self.owner, &mut message).await?;

            let mut reply_to = None;
            // In a flat conversation, a reply refers to its root.
            if let Some(id) = message.reply_to.as_ref().or(message.root.as_ref()) {
                reply_to = timeline.index_of(id)?;
                // A reference cannot lead into or out of a thread. The target is in the file, but
                // in another timeline. A reply in a thread needs no reference to its root, so that
                // is no loss.
                if reply_to.is_none()
                    && message.root.as_ref() != Some(id)
                    && flat.index_of(id)?.is_some()
                {
                    let location = message.location();
                    self.import.omissions.add(Omission::ReplyTarget, &location);
                }
            }

            bytes += message.encoded_len();
            batch.push(Prepared {
                index,
                // A reply can only refer to an earlier message. The sorter has counted the others.
                reply_to: reply_to.filter(|target| *target < index),
                message,
            });
            let is_full = batch.len() == IMPORTED_MAX
                || bytes >= IMPORTED_BYTES_MAX
                || uploads >= IMPORTED_FILES_MAX;
            if is_full {
                self.send(&batch).await?;
                (batch, bytes, uploads) = (Vec::new(), 0, 0);
            }
        }
        if !batch.is_empty() {
            self.send(&batch).await?;
        }
        Ok(())
    }

    /// Sends messages. Halves a call that has an invalid message, until that message is alone.
    async fn send(&mut self, batch: &[Prepared]) -> Result<(), ClientError> {
        let Import {
            backend, omissions, ..
        } = self.import;
        let (mut parts, mut retries) = (vec![batch], 0);
        while let Some(part) = parts.pop() {
            let mut omitted = Vec::new();
            let messages = part.iter();
            let messages = messages.map(|message| self.to_imported(message, part, &mut omitted));
            let messages = messages.collect();
            // The call names its position. If another entry has taken it, the call fails with
            // `ImportOutOfOrder`, and `import_through` reads the timeline and continues.
            let first_seq = self.progress.last_seq + 1;
            match (
                backend.import_messages(self.id, first_seq, messages).await,
                part,
            ) {
                (Ok(_), _) => {
                    let new = part.iter().filter(|one| !one.message.is_placeholder);
                    self.new_messages += new.count() as u64;
                    part.iter()
                        .for_each(|message| self.progress.record(message.index));
                    for (what, location) in omitted {
                        omissions.add(what, &location);
                    }
                }
                (Err(error), _) if error.is_transient() && retries < RETRIES_MAX => {
                    retries += 1;
                    parts.push(part);
                }
                (Err(error), _) if !has_reason(&error, &INVALID_MESSAGE) => return Err(error),
                (Err(error), [one]) => {
                    let location = format!("{}: {error}", one.message.location());
                    omissions.add(Omission::RejectedMessage, &location);
                }
                (Err(_), _) => {
                    let (earlier, later) = part.split_at(part.len() / 2);
                    // `parts` is a stack, so the earlier half goes first, and the order stays.
                    parts.extend([later, earlier]);
                }
            }
        }
        Ok(())
    }

    /// Converts a message for a call that has the messages `part`.
    fn to_imported(
        &self,
        one: &Prepared,
        part: &[Prepared],
        omitted: &mut Vec<(Omission, String)>,
    ) -> v1::ImportedMessage {
        let mut content = one.message.content.clone();
        if let Some(target) = one.reply_to {
            // A target in this same call has no seq yet. It will get the one at its offset,
            // because the indexes of a part are consecutive, and a call stores them in that order.
            let seq = match target.checked_sub(part[0].index) {
                Some(offset) => Some(self.progress.last_seq + 1 + offset),
                None => self.progress.seq_of(target),
            };
            match seq {
                Some(seq) => content.reply_to_seq = seq,
                None => omitted.push((Omission::ReplyTarget, one.message.location())),
            }
        }
        // The reference and the new addresses of files may need more bytes.
        if fit(&mut content) {
            omitted.push((Omission::LongContent, one.message.location()));
        }
        let mut edits = one.message.edits.clone();
        for earlier in edits.iter_mut().filter_map(|edit| edit.content.as_mut()) {
            earlier.reply_to_seq = content.reply_to_seq;
            if fit(earlier) {
                omitted.push((Omission::LongContent, one.message.location()));
            }
        }
        v1::ImportedMessage {
            sender_id: one.message.sender.clone(),
            client_message_id: one.message.id.clone(),
            content: Some(content),
            sent_at_ms: one.message.sent_at_ms,
            edited_at_ms: one.message.edited_at_ms,
            edits,
            expires_at_ms: one.message.expires_at_ms,
            expires_after_read_s: one.message.expires_after_read_s,
            withheld: one.message.is_withheld,
        }
    }

    /// Sets what the members have chosen for the conversation.
    async fn set_states(&self) -> Result<(), ClientError> {
        let states = self.exported.states.iter();
        let states = states.filter(|(user, _)| !self.import.accounts.is_restricted(user));
        let calls = stream::iter(states).map(|(user, state)| self.set_state(user, state));
        calls.buffer_unordered(STATES_MAX).try_collect().await
    }

    async fn set_state(
        &self,
        user: &str,
        state: &v1::UpdateConversationStateRequest,
    ) -> Result<(), ClientError> {
        let location = format!("{}, user {user}", self.id);
        // Once users write here, their present choices may be newer than the file.
        if self.progress.foreign_at_ms.is_some() {
            self.import.omissions.add(Omission::State, &location);
            return Ok(());
        }
        let request = v1::UpdateConversationStateRequest {
            conversation_id: self.id.to_owned(),
            ..state.clone()
        };
        let updated = self.import.chat.as_user(user)?.call(request).await;
        self.count_rejection(updated, Omission::State, &location)
    }
}
