//! Pushes changes from the shard's leader to the nodes that subscribe to them: new entries of
//! inboxes and of timelines, revisions, and changes of presence. Devices that are not reached read
//! the entries later.
//!
//! An *inbox* is a user's ordered list of everything new, and a *delivery* is one entry in it. A
//! *timeline* has the entries of a conversation; nodes subscribe to those of large groups, whose
//! messages are in no inbox. A *revision* numbers the edits, deletions, reactions and pins of a
//! conversation. Its *watchers* have it on their screen. System messages are the entries that are
//! not `countable`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use carillon_api::concealment::ConcealedEntry;
use carillon_api::convert::{
    self, Envelope, contact, conversation_state, encode_message, hidden_message,
};
use carillon_api::limits::DEVICE_REPORT_INTERVAL;
use carillon_clock::now;
use carillon_core::apply::{Delivery, SideEffect};
use carillon_core::groups::settings::GroupSize;
use carillon_core::ids::{ConversationId, NodeId, Seq, TimestampMs, UserId};
use carillon_core::read;
use carillon_core::read::Reader;
use carillon_core::records::{MessageRecord, UserRecord};
use carillon_core::timeline::annotations::Revision;
use carillon_core::timeline::system_message::{self, AffectedUsers};
use carillon_proto::v1;
use carillon_routing::pushes::{
    EntryKind, FeedTopic, Push, RemainingMembers, RevisionUpdate, Target, Targets, TimelineUpdate,
    send_push,
};
use carillon_routing::query::UserDevices;
use carillon_store::unless_bad_block;
use prost::Message as _;

use crate::Replica;
use crate::invitees::InvitationDelivery;
use crate::queue::Origin;
use crate::subscribers::SETTLING;

/// A device counts as offline if it was not reported as connected for this time, in milliseconds.
/// Two intervals leave time for a report that is late.
const ONLINE_MS_MAX: i64 = 2 * DEVICE_REPORT_INTERVAL.as_millis() as i64;
/// Interval at which watchers read a device again whose node may only have lost a report, in
/// milliseconds. The next report pushes nothing.
const OVERDUE_CHECK_MS: i64 = 60_000;

impl Replica {
    /// Notifies users, subscribers and webhooks about the side effect of a command.
    pub(super) fn notify(&self, event: &SideEffect, origin: &Origin) {
        // The effect of a delivery lacks the encoded messages, which its origin has kept.
        match (event, origin) {
            (
                SideEffect::Delivered {
                    deliveries,
                    size,
                    changes_invitations,
                    changes_feeds,
                    ..
                },
                Origin::Deliver { message, .. },
            ) => {
                self.report_deliveries(deliveries);
                if *changes_feeds {
                    self.notify_feeds(deliveries.iter().map(|delivery| &delivery.user));
                }

                // The entry adds its users to a large group, or makes their group large. Their
                // nodes must then subscribe to its timeline.
                let kind = match size {
                    Some(GroupSize::Large) => EntryKind::Enlarging,
                    Some(GroupSize::Small) | None => EntryKind::Message,
                };
                if *changes_invitations {
                    self.push_invitations(kind, message, deliveries)
                } else {
                    self.push_entry(kind, message, deliveries.iter().map(target_of))
                }
            }
            (SideEffect::RunDelivered { deliveries, .. }, Origin::Run { messages, .. }) => {
                // Each user who got a message of the run got the last one.
                self.report_deliveries(deliveries.last().map_or(&[], Vec::as_slice));
                for (message, deliveries) in messages.iter().zip(deliveries) {
                    self.push_entry(
                        EntryKind::Message,
                        message,
                        deliveries.iter().map(target_of),
                    );
                }
            }
            (
                SideEffect::ConversationStateChanged { .. }
                | SideEffect::ContactChanged { .. }
                | SideEffect::Hidden { .. },
                _,
            ) => self.push_own_inbox_entries(event),
            _ => self.notify_without_inbox_entry(event),
        }
    }

    /// Pushes the entries that a command has added to the inbox of one user, without a delivery.
    fn push_own_inbox_entries(&self, event: &SideEffect) {
        match event {
            SideEffect::ConversationStateChanged {
                user,
                conversation,
                inbox_seq,
                state,
            } => {
                let target = Target {
                    user: user.as_bytes(),
                    inbox_seq: inbox_seq.0,
                    unread: state.row.unread,
                    mentions: state.row.all_mentions(),
                };
                let subject = conversation_state(conversation, state).encode_to_vec();
                self.push_entry(EntryKind::State, &subject.into(), [target].into_iter());
            }
            SideEffect::ContactChanged {
                user,
                contact: other,
                inbox_seq,
                record,
            } => {
                let target = Target {
                    inbox_seq: inbox_seq.0,
                    ..target_without_entry(user)
                };
                let subject = contact(other, record).encode_to_vec();
                self.push_entry(EntryKind::Contact, &subject.into(), [target].into_iter());

                // A block hides posts and presence.
                self.notify_feeds([user]);
                self.notify_presence(user.as_bytes());
            }
            SideEffect::Hidden {
                user,
                conversation,
                entries,
                unread,
                mentions,
            } => {
                for (inbox_seq, seq) in entries {
                    let target = Target {
                        user: user.as_bytes(),
                        inbox_seq: inbox_seq.0,
                        unread: *unread,
                        mentions: *mentions,
                    };
                    let mut subject = Envelope::default().encoded();
                    hidden_message(conversation, *seq).encode_raw(&mut subject);
                    self.push_entry(EntryKind::Message, &subject.into(), [target].into_iter());
                }
            }
            _ => {}
        }
    }

    /// Passes on a side effect that is in no inbox: to webhooks, to watchers, or to the nodes that
    /// must end a user's streams.
    fn notify_without_inbox_entry(&self, event: &SideEffect) {
        match event {
            SideEffect::Reported { report } => {
                if let Some(observer) = &self.services.observer {
                    observer.reported(self.shard, *report);
                }
            }
            SideEffect::DeadLettersEvicted { events } => {
                if let Some(observer) = &self.services.observer {
                    observer.on_dead_letters_dropped(events);
                }
            }
            SideEffect::Revised {
                conversation,
                revision,
                reactor,
            } => self.notify_watchers(conversation, *revision, reactor.as_ref()),
            SideEffect::FeedsChanged { users } => self.notify_feeds(users),
            SideEffect::PresenceChanged { user } => self.notify_presence(user.as_bytes()),
            SideEffect::DevicesDisconnected { user, devices } => {
                self.notify_presence(user.as_bytes());
                for device in devices {
                    let targets = [target_without_entry(user)].into_iter();
                    self.push_entry(EntryKind::DeviceEnded, &device.to_bytes(), targets);
                }
            }
            SideEffect::UserDisconnected { user, record } => {
                self.notify_presence(user.as_bytes());
                self.push_account(EntryKind::UserDisconnected, user, record);
            }
            SideEffect::TokensRevoked { user, record } => {
                self.push_account(EntryKind::TokensRevoked, user, record);
            }
            _ => {}
        }
    }

    /// Tells the worker for webhooks whose inboxes have new entries.
    fn report_deliveries(&self, deliveries: &[Delivery]) {
        if let Some(observer) = &self.services.observer {
            let mut users = deliveries.iter().map(|delivery| &delivery.user);
            observer.delivered(self.shard, &mut users);
        }
    }

    /// Sets whether each device is online; the stored state has only the device's last node. Returns
    /// the earliest time at which the result may change without a push.
    pub(super) fn add_online_state(&self, user: &mut UserDevices) -> Option<TimestampMs> {
        let (id, now_ms) = (user.user_id.as_bytes(), now().0);
        let mut changes_ms = Vec::new();
        for (device, node) in &mut user.devices {
            // Node 0 means that the device is not connected. It stays offline until a push.
            if *node == NodeId(0) || !self.subscribers.may_be_connected(id, *node) {
                continue;
            }
            // Its node may have died with the device, and have another session of the user now.
            let overdue_ms = device.last_seen_ms + ONLINE_MS_MAX;
            device.online = now_ms < overdue_ms;
            changes_ms.push(if !device.online {
                now_ms + OVERDUE_CHECK_MS
            } else if self.subscribers.is_connected(id, *node) {
                overdue_ms
            } else {
                // The leader is new, and the device's node has not subscribed again. The leader
                // waits `SETTLING` for that, so the answer may change by then.
                now_ms + SETTLING.as_millis() as i64
            });
        }
        changes_ms.into_iter().min().map(TimestampMs)
    }

    /// Whether a user of this shard may have a session on any node.
    pub fn may_be_online(&self, user: &UserId) -> bool {
        self.subscribers.may_be_online(user.as_bytes())
    }

    /// Pushes a system message about invitations: whole to members, and to each invited user with
    /// their own id only.
    fn push_invitations(&self, kind: EntryKind, message: &Bytes, deliveries: &[Delivery]) {
        // Sessions that miss an entry read it from the inbox.
        let Some(entry) = InvitationDelivery::decode(message) else {
            return;
        };
        let (invited, members): (Vec<_>, Vec<_>) = deliveries
            .iter()
            .partition(|delivery| entry.names(&delivery.user));
        self.push_entry(kind, message, members.into_iter().map(target_of));
        for delivery in invited {
            let own = entry.encode_for(&delivery.user);
            self.push_entry(kind, &own, [target_of(delivery)].into_iter());
        }
    }

    /// Sends the changed account of a user to the nodes with streams of the user.
    fn push_account(&self, kind: EntryKind, user: &UserId, record: &UserRecord) {
        let target = target_without_entry(user);
        let subject = convert::user(user, record, now()).encode_to_vec();
        self.push_entry(kind, &subject.into(), [target].into_iter());
    }

    /// Pushes an entry to the nodes with sessions of its recipients.
    fn push_entry<'a>(
        &self,
        kind: EntryKind,
        subject: &Bytes,
        targets: impl Iterator<Item = Target<'a>>,
    ) {
        let mut nodes: Vec<(NodeId, Vec<Target<'_>>)> = Vec::new();
        {
            let inboxes = self.subscribers.inboxes.lock();
            for target in targets {
                for node in inboxes.nodes(target.user) {
                    match nodes.iter_mut().find(|(other, _)| *other == node) {
                        Some((_, list)) => list.push(target),
                        None => nodes.push((node, vec![target])),
                    }
                }
            }
        }

        for (node, list) in nodes {
            let push = Push::Inbox {
                kind,
                subject,
                targets: Targets::Listed(&list),
            };
            self.push(node, push);
        }
    }

    /// Pushes timeline entries to the nodes that subscribe to their groups and rooms. Called in
    /// order for each entry that is stored while the replica leads.
    pub fn push_timeline_entries(&self, entries: &[(ConversationId, Seq, MessageRecord)]) {
        for (conversation, _, record) in entries {
            if let Some(changed) = record.changed {
                self.notify_watchers(conversation, changed.revision, None);
            }
            // The entry may have changed the summary under its root.
            if let Some((parent, _)) = conversation.root()
                && self.subscribers.watcher_count(parent.as_bytes()) > 0
                && let Some(revision) = unless_bad_block(|| read::revision(self.reader(), &parent))
            {
                self.notify_watchers(&parent, revision, None);
            }
        }

        self.notify_feed_sources(entries);

        // Most shards have no subscribers of timelines.
        if self.subscribers.timelines.lock().is_empty() {
            return;
        }
        for (group, seq, record) in entries {
            let nodes: Vec<NodeId> = {
                let timelines = self.subscribers.timelines.lock();
                timelines.nodes(group.as_bytes()).collect()
            };
            // Only its sender may see a withheld message: the recipient has blocked them in secret.
            if nodes.is_empty() || record.is_withheld {
                continue;
            }

            // If the disk is damaged there, it is unknown who may see the entry. The nodes notice
            // the gap at the next one.
            let Some((conceals_members, access_epoch)) = unless_bad_block(|| {
                let conceals = read::conceals_members(self.reader(), group, record);
                (conceals, read::access_epoch(self.reader(), group))
            }) else {
                continue;
            };

            let mut message = Vec::new();
            encode_message(group, *seq, record, &mut message);
            // If the disk is damaged there, the entry goes out without the changed message.
            let entry = unless_bad_block(|| self.with_changed_message(group, *seq, record));
            let with_changed = record.changed.zip(entry.flatten());
            let update = TimelineUpdate {
                group: group.clone(),
                seq: *seq,
                remaining: remaining_members(record),
                message: message.into(),
                with_changed: with_changed
                    .map(|(changed, entry)| (changed.seq, entry.encode_to_vec().into())),
                conceals_members,
                access_epoch,
            };

            for node in nodes {
                self.push(node, Push::Timeline(&update));
            }
        }
    }

    /// Encodes an entry with its [`Envelope`], for its delivery to inboxes.
    pub(super) fn encode_delivery(
        &self,
        conversation: &ConversationId,
        seq: Seq,
        record: &MessageRecord,
    ) -> Bytes {
        // The recipient's node then reports the delivery, for the sender's receipt.
        let is_watched = record.countable
            && conversation.is_direct()
            && self.subscribers.watcher_count(conversation.as_bytes()) > 0;
        let mut out = Envelope {
            message_id: record.message_id,
            is_watched,
            was_buffered: false,
        }
        .encoded();
        if conversation.is_posts() {
            // Followers read posts in their feeds.
            return out.into();
        }
        match self.with_changed_message(conversation, seq, record) {
            Some(entry) => entry.encode_raw(&mut out),
            None => encode_message(conversation, seq, record, &mut out),
        }
        out.into()
    }

    /// The same as [`Self::encode_delivery`] for each of the users who may not see the members whom
    /// the entry names. Empty for most entries.
    pub(super) fn encode_concealed<'a>(
        &self,
        group: &ConversationId,
        seq: Seq,
        record: &MessageRecord,
        users: impl Iterator<Item = &'a UserId>,
    ) -> BTreeMap<UserId, Bytes> {
        if group.is_posts() || !read::conceals_members(self.reader(), group, record) {
            return BTreeMap::new();
        }
        let encode = |message: &v1::Message| {
            let envelope = Envelope {
                message_id: record.message_id,
                ..Envelope::default()
            };
            let mut out = envelope.encoded();
            message.encode_raw(&mut out);
            Bytes::from(out)
        };
        let entry = ConcealedEntry::of(convert::message(group, seq, record.clone()));
        let anonymous = encode(entry.anonymous());
        users
            .filter(|user| !Reader::new(self.reader(), group, user, now()).sees_members())
            .map(|user| {
                let own = entry.own(user).map(|own| encode(&own));
                (user.clone(), own.unwrap_or_else(|| anonymous.clone()))
            })
            .collect()
    }

    /// An entry about an edit or a deletion, with the changed message in it. `None` if the message
    /// has changed again: the recipients of this entry may have left before that.
    fn with_changed_message(
        &self,
        conversation: &ConversationId,
        seq: Seq,
        record: &MessageRecord,
    ) -> Option<v1::Message> {
        let change = record.changed?;
        let changed = self.message(conversation, change.seq)?;
        if changed.changes().revision != change.revision {
            return None;
        }
        let mut entry = convert::message(conversation, seq, record.clone());
        convert::embed(
            &mut entry,
            convert::annotated_message(self.reader(), conversation, change.seq, changed),
        );
        Some(entry)
    }

    /// Notifies the nodes with watchers of a conversation that its messages have changed.
    fn notify_watchers(
        &self,
        conversation: &ConversationId,
        revision: Revision,
        reactor: Option<&UserId>,
    ) {
        let nodes: Vec<NodeId> = {
            let watchers = self.subscribers.watchers.lock();
            watchers.nodes(conversation.as_bytes()).collect()
        };
        let update = RevisionUpdate {
            conversation: conversation.clone(),
            revision,
            reactor: reactor.cloned(),
        };
        for node in nodes {
            self.push(node, Push::Revision(&update));
        }
    }

    /// Notifies the nodes with streams that watch the feeds of these users.
    fn notify_feeds<'a>(&self, users: impl IntoIterator<Item = &'a UserId>) {
        let mut pushes: Vec<(NodeId, FeedTopic)> = Vec::new();
        {
            let feeds = self.subscribers.feeds.lock();
            for user in users {
                let nodes = feeds.nodes(user.as_bytes());
                pushes.extend(nodes.map(|node| (node, FeedTopic::User(user.clone()))));
            }
        }
        for (node, topic) in pushes {
            self.push(node, Push::Feed(&topic));
        }
    }

    /// Notifies the nodes whose watched feeds have these entries without a delivery, and authors of
    /// changes of their followers. The entries of a support conversation count as its team's.
    fn notify_feed_sources(&self, entries: &[(ConversationId, Seq, MessageRecord)]) {
        let mut pushes: BTreeSet<(NodeId, ConversationId)> = BTreeSet::new();
        let mut authors: BTreeSet<UserId> = BTreeSet::new();
        {
            let sources = self.subscribers.feed_sources.lock();
            for (id, _, record) in entries {
                if let Some((team, _)) = id.support_pair() {
                    let nodes = sources.nodes(team.as_bytes());
                    pushes.extend(nodes.map(|node| (node, team.clone())));
                } else if record.countable
                    || record.changed.is_some()
                    || system_message::is_trimming(&record.content)
                    || (id.is_posts() && read::changes_posts(record))
                {
                    // The entry adds, changes or removes something that a feed shows.
                    pushes.extend(sources.nodes(id.as_bytes()).map(|node| (node, id.clone())));
                } else {
                    // The other system messages of an author's posts are about followers.
                    authors.extend(id.author());
                }
            }
        }
        for (node, id) in pushes {
            self.push(node, Push::Feed(&FeedTopic::Source(id)));
        }
        if !authors.is_empty() {
            self.notify_feeds(&authors);
        }
    }

    /// Notifies the nodes that watch a user that the user's presence may have changed.
    pub(super) fn notify_presence(&self, user: &[u8]) {
        let nodes: Vec<NodeId> = {
            let presence = self.subscribers.presence.lock();
            presence.nodes(user).collect()
        };
        for node in nodes {
            self.push(node, Push::Presence(user));
        }
    }

    /// Sends a push to a node, which may be this one.
    pub(crate) fn push(&self, node: NodeId, push: Push<'_>) {
        // Without a link the push is dropped. That node subscribes again when it is back.
        if node == self.services.cluster.me() {
            self.services.sessions.on_push(push);
        } else if let Some(link) = self.services.cluster.relay(node) {
            send_push(&link, self.shard, push);
        }
    }
}

/// The recipient of a push that is not an inbox entry, and so has no position and no counts.
fn target_without_entry(user: &UserId) -> Target<'_> {
    Target {
        user: user.as_bytes(),
        inbox_seq: 0,
        unread: 0,
        mentions: 0,
    }
}

fn target_of(delivery: &Delivery) -> Target<'_> {
    Target {
        user: delivery.user.as_bytes(),
        inbox_seq: delivery.inbox_seq.0,
        unread: delivery.unread,
        mentions: delivery.mentions,
    }
}

/// The members that a large group still has after this entry.
fn remaining_members(record: &MessageRecord) -> RemainingMembers {
    if record.countable {
        return RemainingMembers::All;
    }
    // The group is small again, so its members get all later entries from their inboxes.
    if system_message::size(&record.content) == Some(GroupSize::Small) {
        return RemainingMembers::Nobody;
    }
    match system_message::affected_users(&record.content) {
        AffectedUsers::Leaving(users) => RemainingMembers::AllBut(users),
        AffectedUsers::EveryoneLeaves => RemainingMembers::Nobody,
        AffectedUsers::Users(_) | AffectedUsers::Nobody => RemainingMembers::All,
    }
}
