//! The rule for who sees what: [`Reader`] (`docs/internals/decisions/0119-one-reader.md`).
//!
//! All reads for a user go through it. It checks the membership, the history visibility, blocks, and the
//! messages that the user has hidden.
//!
//! Commands may be applied between two reads of a query. So each method reads the user's access
//! when it is called.
//!
//! A *thread* has the replies to one message, its *root*, in another conversation, its *parent*. A
//! *visitor* reads without being a member, and has `joined_seq` 0. A *withheld* message is visible
//! only to its sender, because of a shadow block. An entry is *countable* if it is a user's
//! message. A *preview* shows a public group to a user who has not joined it.
//!
//! A preview shows no more than joining would. The client asks for it in its request, because SDKs
//! take a successful read as a sign that the user is a member.

use carillon_codec::{Decode, Encode};

use super::entries::{edit_records, message};
use super::pages::VisibleTimeline;
use super::readers::HiddenMessages;
use crate::error::CommandError;
use crate::files::{FileUse, Holder, MediaId};
use crate::groups::permissions::{Action, allows};
use crate::groups::settings::{JoinRule, Role};
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::{ConversationKeys, SlotKeys};
use crate::kinds;
use crate::names::public_group_terms;
use crate::read::{contact, is_blocked_by, offer, user};
use crate::records::{ConversationHead, EditRecord, MemberRecord, MessageRecord};
use crate::threads::read::inherited as threads;
use crate::timeline::system_message;
use crate::view::ReadView;

/// Maximum number of the newest messages with a file among which a reader must see one.
/// It bounds the work of one check. A user who hides all of these loses the file there.
const FILE_USES_MAX: usize = 100;

/// A user who wants to read a conversation. The user may have no access to it.
pub struct Reader<'a, V> {
    view: &'a V,
    conversation: &'a ConversationId,
    user: &'a UserId,
    now: TimestampMs,
    /// Whether a preview counts as access.
    accepts_preview: bool,
    /// Read at its first use.
    hidden: Option<HiddenMessages<'a, V>>,
}

/// A user's right to read a conversation.
#[derive(Clone, Debug)]
pub struct Access {
    pub(crate) head: ConversationHead,
    /// Visitors, agents and readers of public posts have a record that is not stored. In a thread it
    /// has the role and the mute in the parent.
    pub member: MemberRecord,
}

impl Access {
    /// Whether the user's role allows an action.
    pub fn allows(&self, action: Action) -> bool {
        allows(self.member.role, action, self.head.rules)
    }

    /// The first entry that the history visibility allows.
    pub fn history_start(&self) -> Seq {
        self.member.sees_from(self.head.rules)
    }

    /// The first entry that the user may fetch.
    pub fn first_seq(&self) -> Seq {
        let (head, start) = (&self.head, self.history_start());
        match head.rules.retention.entries {
            // A room shows only its last `stored` entries. Older ones may still exist, because an
            // entry is not trimmed while a retry of its send must be recognised.
            stored @ 1.. if kinds::has_strict_retention(head) => {
                start.max(Seq(head.last_seq.0.saturating_sub(stored.into()) + 1))
            }
            _ => start,
        }
    }
}

/// How much of an entry a reader sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    /// All of it.
    Whole,
    /// A system message without the members whom the group hides.
    Concealed,
    /// Only its position.
    Hidden,
}

/// What a read mark must know of its conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReadCheck {
    /// The last entry.
    pub last_seq: Seq,
    /// All entries through this one are in the inboxes.
    pub delivered_through: Seq,
    /// Whether the expiry of a message through `last_seq` waits for a reader.
    pub awaits_readers: bool,
    /// The user reads a thread as neither a member nor a guest, so no delivery gives them a read position.
    pub has_no_row: bool,
}

impl<'a, V: ReadView> Reader<'a, V> {
    /// Reads nothing yet. `now` is the time at which bans are checked.
    pub fn new(
        view: &'a V,
        conversation: &'a ConversationId,
        user: &'a UserId,
        now: TimestampMs,
    ) -> Self {
        Self {
            view,
            conversation,
            user,
            now,
            accepts_preview: false,
            hidden: None,
        }
    }

    /// Chooses whether a preview counts as access. By default it does not, so a user who only
    /// previews a group can do nothing there unless the call asks for this.
    #[must_use]
    pub fn with_preview(self, accepts_preview: bool) -> Self {
        Self {
            accepts_preview,
            ..self
        }
    }

    /// The same user's reader of another conversation.
    pub fn beside<'b>(&'b self, conversation: &'b ConversationId) -> Reader<'b, V> {
        Reader::new(self.view, conversation, self.user, self.now).with_preview(self.accepts_preview)
    }

    /// The state that it reads.
    pub fn view(&self) -> &'a V {
        self.view
    }

    /// The conversation that it reads.
    pub fn conversation(&self) -> &'a ConversationId {
        self.conversation
    }

    /// The user for whom it reads.
    pub fn user(&self) -> &'a UserId {
        self.user
    }

    /// The user's right to read the conversation now.
    ///
    /// # Errors
    /// [`CommandError::ConversationNotFound`] and [`CommandError::NotAMember`].
    pub fn access(&self) -> Result<Access, CommandError> {
        if self.is_barred_from_posts() {
            return Err(CommandError::NotAMember);
        }
        self.access_despite_blocks()
    }

    /// [`Self::access`] for a report, which an author must not prevent with a block.
    pub(crate) fn access_despite_blocks(&self) -> Result<Access, CommandError> {
        if let Some((parent, root)) = self.conversation.root() {
            let access = self.access_through(&parent, root);
            // One error for all causes, so that it tells nothing about the root.
            return access.map_err(|_| CommandError::NotAMember);
        }

        let keys = ConversationKeys::new(self.conversation);
        let read_member = || keys.members().get(self.view, self.user);
        // The member is read before the head, so the head is at least as new as the membership.
        let stored = read_member();
        let head = keys
            .head()
            .get(self.view)
            .ok_or(CommandError::ConversationNotFound)?;
        // If the conversation was created after the first read, read the member again.
        let mut member = head.find_member(stored.or_else(read_member));

        if self.conversation.is_posts() && head.rules.join_rule == JoinRule::Public {
            // A user who can follow at once can also read without following.
            member.get_or_insert_with(|| MemberRecord::joined(Role::Member, Seq(0)));
        } else if let Some((team, customer)) = self.conversation.support_pair()
            && customer != *self.user
        {
            // All members of a support team can read its conversations. An agent who has left the team
            // cannot, even if they handled the customer.
            let in_team = Reader::new(self.view, &team, self.user, self.now).access();
            in_team.map_err(|_| CommandError::NotAMember)?;
            // With `joined_seq` 1, the agent sees the whole history and is no visitor.
            member.get_or_insert_with(|| MemberRecord::joined(Role::Member, Seq(1)));
        } else if member.is_none() && self.accepts_preview && self.may_preview(&head) {
            member = Some(MemberRecord::joined(Role::Member, Seq(0)));
        }
        let member = member.ok_or(CommandError::NotAMember)?;
        Ok(Access { head, member })
    }

    /// Whether the group has a preview, and its admins do not keep the user out.
    fn may_preview(&self, head: &ConversationHead) -> bool {
        if !head.rules.has_preview() || !self.is_public_group() {
            return false;
        }
        let keys = ConversationKeys::new(self.conversation);
        let request = keys.join_requests().get(self.view, self.user);
        let rejected_until = request.and_then(|request| request.rejected_until);
        // A user who has left by choice may have to wait before joining again, but is not banned.
        let departure = keys.departures().get(self.view, self.user);
        rejected_until.is_none_or(|until| until <= self.now)
            || departure.is_some_and(|departure| departure.has_left && !departure.was_removed)
    }

    /// Whether the search of public groups lists the conversation.
    pub fn is_public_group(&self) -> bool {
        let keys = ConversationKeys::new(self.conversation);
        let group = keys.info().get(self.view).zip(keys.head().get(self.view));
        group.is_some_and(|(info, head)| !public_group_terms(&info, &head).is_empty())
    }

    /// [`Self::access`] for a change of a thread. It tells a reader of the parent if that has no
    /// threads. A missing, deleted or hidden root has the error of a read.
    pub(crate) fn access_to_root(&self) -> Result<Access, CommandError> {
        match self.conversation.root() {
            Some((parent, root)) if !self.is_barred_from_posts() => {
                self.access_through(&parent, root).map_err(|why| match why {
                    CommandError::NoThreads => why,
                    _ => CommandError::NotAMember,
                })
            }
            _ => Err(CommandError::NotAMember),
        }
    }

    /// The access to a thread, which is that to its root. Does not read the root, which may be cold.
    fn access_through(&self, parent: &ConversationId, root: Seq) -> Result<Access, CommandError> {
        let mut reader = self.beside(parent);
        let there = reader.access_despite_blocks()?;
        if root < there.history_start() || (reader.has_hidden(root) && !self.is_reopened(parent)) {
            return Err(CommandError::MessageNotFound);
        }
        let head = threads::thread_head(self.view, self.conversation, (parent, &there.head), root)?;

        // A user is a member of the thread only if they joined it during their present membership
        // of the parent. All other readers are visitors.
        let joined = ConversationKeys::new(parent).joined_threads(self.user);
        let present = threads::parent_joined_seq(parent, Some(&there.member));
        let members = ConversationKeys::new(self.conversation).members();
        let joined_seq = joined
            .get(self.view, root)
            .filter(|joined| joined.parent_joined_seq == present)
            .and_then(|_| members.get(self.view, self.user))
            .map_or(Seq(0), |member| member.joined_seq);
        let member = MemberRecord {
            muted_until: there.member.muted_until,
            ..MemberRecord::joined(there.member.role, joined_seq)
        };
        Ok(Access { head, member })
    }

    /// Whether a reply has reached the user in this thread since they hid the history of its parent.
    fn is_reopened(&self, parent: &ConversationId) -> bool {
        let record = |of| {
            ConversationKeys::new(of)
                .readers()
                .get(self.view, self.user)
        };
        let after = record(self.conversation).and_then(|record| record.reopened_after);
        after.is_some() && after == record(parent).map(|record| record.hidden_through)
    }

    /// Whether these are posts, or comments on one, that even a follower may not see now: one of the
    /// two users blocks the other, or the author is banned or deleted.
    pub(crate) fn is_barred_from_posts(&self) -> bool {
        let author = match self.conversation.root() {
            Some((parent, _)) => parent.author(),
            None => self.conversation.author(),
        };
        let author = author.filter(|author| author != self.user);
        author.is_some_and(|author| {
            contact(self.view, &author, self.user).block_mode.is_some()
                || is_blocked_by(self.view, &author, self.user)
                || user(self.view, &author).account.check(self.now).is_err()
        })
    }

    /// Whether the user may fetch this entry now.
    pub fn may_read(&self, seq: Seq) -> bool {
        self.access().is_ok_and(|access| seq >= access.first_seq())
    }

    /// Whether the user may learn who the members are. An outsider counts as an ordinary member.
    pub fn sees_members(&self) -> bool {
        !hides_members(self.view, self.conversation)
            || self
                .access()
                .is_ok_and(|access| access.allows(Action::ListMembers))
    }

    /// Whether the user has hidden an entry.
    pub fn has_hidden(&mut self, seq: Seq) -> bool {
        let read = || HiddenMessages::of(self.view, self.conversation, self.user);
        self.hidden.get_or_insert_with(read).contains(seq)
    }

    /// How much the user sees of an entry from their timeline, feed or inbox.
    pub fn visibility(&mut self, seq: Seq, entry: &MessageRecord) -> Visibility {
        if self.has_hidden(seq) || !entry.is_seen_by(self.user) {
            Visibility::Hidden
        } else if names_members(entry) && !self.sees_members() {
            Visibility::Concealed
        } else {
            Visibility::Whole
        }
    }

    /// Whether pages show the user who has sent an entry, or did so until the user hid it.
    pub(crate) fn sees_sender(&self, entry: &MessageRecord) -> bool {
        let is_involved =
            || entry.sender == *self.user || system_message::names(&entry.content, self.user);
        entry.is_seen_by(self.user)
            && (entry.countable || !system_message::lacks_actor(&entry.content))
            && (!names_members(entry) || self.sees_members() || is_involved())
    }

    /// The part of the timeline that the user sees.
    ///
    /// # Errors
    /// Those of [`Self::access`].
    pub fn timeline(&self) -> Result<VisibleTimeline<'a, V>, CommandError> {
        self.access().map(|access| self.timeline_with(access))
    }

    /// [`Self::timeline`] for a feed, which has read the head. Public posts are only in the feeds of
    /// followers.
    pub(crate) fn followed_timeline(
        &self,
        head: ConversationHead,
    ) -> Option<VisibleTimeline<'a, V>> {
        let members = ConversationKeys::new(self.conversation).members();
        let member = head.find_member(members.get(self.view, self.user))?;
        (!self.is_barred_from_posts()).then(|| self.timeline_with(Access { head, member }))
    }

    pub(crate) fn timeline_with(&self, access: Access) -> VisibleTimeline<'a, V> {
        let first = access.first_seq();
        VisibleTimeline::new(self.view, self.conversation, access.head, self.user, first)
    }

    /// Reads a message of a user.
    ///
    /// # Errors
    /// Those of [`Self::access`]; [`CommandError::MessageNotFound`] unless the user sees all of it.
    pub fn message(&mut self, seq: Seq) -> Result<MessageRecord, CommandError> {
        let may_read = seq >= self.access()?.first_seq();
        let found = may_read.then(|| message(self.view, self.conversation, seq));
        found
            .flatten()
            .filter(|found| found.countable && self.visibility(seq, found) == Visibility::Whole)
            .ok_or(CommandError::MessageNotFound)
    }

    /// Reads the former contents of a message, oldest first.
    ///
    /// # Errors
    /// Those of [`Self::message`].
    pub fn edits(&mut self, seq: Seq) -> Result<Vec<EditRecord>, CommandError> {
        self.message(seq)?;
        Ok(edit_records(self.view, self.conversation, seq))
    }

    /// Reads an entry that the caller has found in the user's inbox or timeline. The user may have
    /// left since, and then gets no content that may be newer than the delivery.
    pub fn delivered(&mut self, seq: Seq) -> Option<(MessageRecord, Visibility)> {
        let entry = message(self.view, self.conversation, seq)?;
        let is_edited = entry.changes().edits > 0 && entry.changes().deleted.is_none();
        // An edit may have come after the user left.
        let visibility = if is_edited && !self.may_read(seq) {
            Visibility::Hidden
        } else {
            self.visibility(seq, &entry)
        };
        Some((entry, visibility))
    }

    /// Reads the message whose edit or deletion a delivered entry reports. A deleted message has no
    /// content, so it needs no access.
    pub fn changed_by(&self, entry: &MessageRecord) -> Option<(Seq, MessageRecord)> {
        let seq = entry.changed?.seq;
        let changed = message(self.view, self.conversation, seq)?;
        (changed.changes().deleted.is_some() || self.may_read(seq)).then_some((seq, changed))
    }

    /// Whether the user sees the avatar or a message that uses a file. Reads no message: a deleted
    /// one has no use, and a withheld one is hidden for its recipient.
    pub(crate) fn sees_file(&mut self, file: MediaId) -> bool {
        let holder = Holder::Conversation(self.conversation.clone());
        let uses = || SlotKeys(holder.slot()).file_uses(&holder);
        let avatar = uses().key((file, FileUse::Avatar));
        let is_avatar = self.view.get(&avatar).is_some();
        let Ok(access) = self.access() else {
            return is_avatar && self.sees_from_outside();
        };
        let at = |seq| (file, FileUse::Message(seq));
        let messages = uses().range(at(access.first_seq()), at(Seq(u64::MAX)));
        let newest = messages.reversed(true).ids(self.view, FILE_USES_MAX);
        let is_seen = |(_, used)| matches!(used, FileUse::Message(seq) if !self.has_hidden(seq));
        is_avatar || newest.into_iter().any(is_seen)
    }

    /// Whether an invitation or the search of public groups shows the user the group's avatar.
    fn sees_from_outside(&self) -> bool {
        offer(self.view, self.conversation, self.user).is_some() || self.is_public_group()
    }

    /// Reads what a read mark must know of the conversation.
    ///
    /// # Errors
    /// Those of [`Self::access`].
    pub fn read_check(&self) -> Result<ReadCheck, CommandError> {
        let Access { head, member } = self.access()?;
        // The marker exists only while entries wait for delivery.
        let keys = ConversationKeys::new(self.conversation);
        let marker = keys.outbox().get(self.view);
        Ok(ReadCheck {
            last_seq: head.last_seq,
            delivered_through: marker.map_or(head.last_seq, |marker| marker.delivered_through),
            awaits_readers: head.awaiting_readers > 0,
            has_no_row: self.conversation.is_thread()
                && member.is_visitor()
                && keys.guests().get(self.view, self.user).is_none(),
        })
    }
}

/// Whether an entry is [`Visibility::Concealed`] for ordinary members. A push to many users asks this
/// before it asks their readers.
pub fn conceals_members(
    view: &impl ReadView,
    group: &ConversationId,
    entry: &MessageRecord,
) -> bool {
    names_members(entry) && hides_members(view, group)
}

fn names_members(entry: &MessageRecord) -> bool {
    !entry.countable && system_message::names_members(&entry.content)
}

fn hides_members(view: &impl ReadView, conversation: &ConversationId) -> bool {
    let head = threads::head(view, conversation);
    head.is_some_and(|head| !allows(Role::Member, Action::ListMembers, head.rules))
}
