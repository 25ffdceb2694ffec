//! The frame `Watch`: the conversations and users that a device has on its screen.
//!
//! Each frame replaces the previous one. A watching stream gets the changes of messages, typing
//! events and presence. It may also ask for *live messages*: copies of new messages that arrive
//! before their entries in the user's inbox.
//!
//! While a user gets live messages, the user's shard may buffer these inbox entries for up to a
//! second. `end_buffering` makes it deliver them now. It is called whenever a stream may have
//! stopped getting live messages.

use std::collections::BTreeSet;

use carillon_api::error::Failure;
use carillon_api::limits::{WATCHED_CONVERSATIONS_MAX, WATCHED_TEAMS_MAX, WATCHED_USERS_MAX};
use carillon_core::records::Side;
use carillon_core::{ConversationId, UserId};
use carillon_proto::errors::Reason;
use carillon_proto::v1;
use carillon_proto::v1::recent_error::Kind;
use carillon_proto::v1::server_frame::Frame;
use futures_util::future::try_join_all;

use super::{Identity, Reader};
use crate::rejections::RequestIds;

/// A valid `Watch`.
struct CheckedWatch {
    conversations: Vec<(ConversationId, v1::Conversation)>,
    /// The conversations that do not exist for this user. They do not fail the frame.
    not_found_ids: Vec<String>,
    users: BTreeSet<UserId>,
    teams: BTreeSet<ConversationId>,
}

impl Reader {
    /// Replaces what the stream watches, and answers the frame. Later frames of this stream wait
    /// until the conversations are read. A rejected frame changes nothing.
    pub(super) async fn watch(&mut self, identity: &Identity, request_id: u64, watch: v1::Watch) {
        let (is_live, has_feed) = (watch.live_messages, watch.feed);
        let checked = match self.check_watch(identity, watch).await {
            Ok(checked) => checked,
            Err(failure) => {
                self.session
                    .record_error(Kind::Stream, "Watch", &failure, &RequestIds::default());
                return self
                    .session
                    .answer(Frame::Error(failure.into_request_error(request_id)));
            }
        };

        let (ids, conversations): (Vec<_>, Vec<_>) = checked.conversations.into_iter().unzip();

        // Rooms have no members, and a thread can be read without joining it. So no inbox gets
        // their messages for this user, and the stream must also *enter* them to get these.
        let rooms = ids
            .iter()
            .zip(&conversations)
            .filter(|(id, one)| one.kind() == v1::ConversationKind::Room || id.is_thread());
        let rooms: Vec<ConversationId> = rooms.map(|(id, _)| id.clone()).collect();
        let user = &identity.user;

        // No frame of an old conversation follows the answer, and none of a new one precedes it. So
        // `set_watched` runs twice: here it only removes, and below it adds. `gets_live_messages`
        // changes between both: removals need its old value, and additions its new one.
        let remaining = self.watched.iter().filter(|id| ids.contains(id));
        self.set_watched(user, remaining.cloned().collect());
        self.session.answer(Frame::WatchAck(v1::WatchAck {
            request_id,
            conversations,
            not_found_ids: checked.not_found_ids,
        }));

        if std::mem::replace(&mut self.gets_live_messages, is_live) != is_live {
            // The remaining conversations are watched again with the new setting. Each then gets a
            // first `MessagesUpdated` frame, after which the client can rely on that setting.
            let subscriptions = &self.streams.live.subscriptions;
            for id in &self.watched {
                subscriptions.unwatch(id, user, self.number);
                subscriptions.watch(id, user, self.number, &self.session, is_live);
                subscriptions.end_buffering(user, id);
            }
        }
        self.set_watched(user, ids);
        // `enter_room` is false for a room that the stream has entered already, so it counts once.
        for room in rooms {
            if self.session.enter_room(&room) {
                self.streams.live.subscriptions.enter_room(user, room);
            }
        }

        self.set_watched_users(user, checked.users);
        let live = &self.streams.live;
        live.watch_feed(&self.session, &mut self.feed, user, has_feed);
        live.watch_teams(&self.session, &mut self.teams, user, checked.teams);
    }

    /// Replaces the users whose presence the stream watches. A stream that watches none, before and
    /// after, does not touch the shared table.
    pub(super) fn set_watched_users(&mut self, reader: &UserId, users: BTreeSet<UserId>) {
        let has_watched = std::mem::replace(&mut self.watches_presence, !users.is_empty());
        if has_watched || self.watches_presence {
            let stream = (self.number, &self.session);
            self.streams.live.watch_presence(stream, reader, users);
        }
    }

    /// Replaces the watched conversations, and leaves the rooms among the old ones.
    pub(super) fn set_watched(&mut self, user: &UserId, ids: Vec<ConversationId>) {
        let subscriptions = &self.streams.live.subscriptions;
        for id in self.watched.iter().filter(|id| !ids.contains(id)) {
            subscriptions.unwatch(id, user, self.number);
            if self.gets_live_messages {
                // The device now shows its conversation list, which is built from inbox entries. So
                // those must no longer wait in the buffer.
                subscriptions.end_buffering(user, id);
            }
            // A stream enters its broadcasts like rooms when it starts, and stays in them whatever
            // it watches.
            if !id.is_broadcast() && self.session.leave_room(id) {
                subscriptions.leave_room(user, id.clone());
            }
        }
        for id in ids.iter().filter(|id| !self.watched.contains(id)) {
            subscriptions.watch(
                id,
                user,
                self.number,
                &self.session,
                self.gets_live_messages,
            );
        }
        self.watched = ids;
    }

    /// Checks the frame, and reads the conversations that it names.
    async fn check_watch(
        &mut self,
        identity: &Identity,
        mut watch: v1::Watch,
    ) -> Result<CheckedWatch, Failure> {
        let (streams, user) = (&self.streams, &identity.user);

        // The key of this device's share of its user's rate limit.
        let device = Some(&*identity.share_key);
        streams.admission.rate_limiter.acquire_call(
            self.session.caller(),
            user.as_bytes(),
            device,
            "Watch",
            self.heard_at,
        )?;

        // If users may not read presence, their ids are ignored. An error would also keep the
        // client from watching its conversations.
        if streams
            .limits
            .consent
            .denies_call(self.session.caller(), "GetPresence")
        {
            watch.user_ids.clear();
        }
        check_counts(&watch)?;

        let users = watch
            .user_ids
            .into_iter()
            .map(UserId::parse)
            .collect::<Result<_, _>>()?;
        // Membership is not checked here. The watch of a team ends if the user is no member.
        let teams = watch.support_team_ids.into_iter();
        let teams = teams.map(ConversationId::parse).collect::<Result<_, _>>()?;
        let mut ids = Vec::new();
        for id in watch.conversation_ids {
            let id = ConversationId::parse(id)?;
            if !ids.contains(&id) {
                ids.push(id);
            }
        }

        let deadline = self.heard_at + streams.limits.op_timeout;
        let found = try_join_all(ids.iter().map(|id| async move {
            match streams.shards.conversation(user, id, deadline).await {
                Err(failure) if failure.reason == Reason::ConversationNotFound => {
                    Ok(empty_direct_conversation(id, user))
                }
                // The cluster does not offer this kind of conversation yet. It counts as not found,
                // because an error would keep the client from watching its other conversations.
                Err(failure) if failure.reason == Reason::UpgradeNotFinalized => Ok(None),
                found => found.map(Some),
            }
        }));
        let found = found.await?;

        let mut checked = CheckedWatch {
            conversations: Vec::new(),
            not_found_ids: Vec::new(),
            users,
            teams,
        };
        for (id, conversation) in ids.into_iter().zip(found) {
            match conversation {
                Some(conversation) => checked.conversations.push((id, conversation)),
                None => checked.not_found_ids.push(id.as_str().to_owned()),
            }
        }
        Ok(checked)
    }
}

/// Checks the number of ids in each list of the frame.
fn check_counts(watch: &v1::Watch) -> Result<(), Failure> {
    for (limit, max, ids) in [
        (
            "watched_conversations_max",
            WATCHED_CONVERSATIONS_MAX,
            &watch.conversation_ids,
        ),
        ("watched_users_max", WATCHED_USERS_MAX, &watch.user_ids),
        (
            "watched_teams_max",
            WATCHED_TEAMS_MAX,
            &watch.support_team_ids,
        ),
    ] {
        if ids.len() > max {
            return Err(Failure::argument_limit(limit, max as u64, ids.len() as u64));
        }
    }
    Ok(())
}

/// A direct conversation of the user before its first message, so that a client can already watch
/// it; `None` for all other ids. `Side::of` is `None` unless the user is one of the pair. Notes are
/// a user's conversation with themselves.
fn empty_direct_conversation(id: &ConversationId, user: &UserId) -> Option<v1::Conversation> {
    Side::of(id, user).map(|_| v1::Conversation {
        conversation_id: id.as_str().to_owned(),
        kind: v1::ConversationKind::Direct.into(),
        member_count: if id.is_notes() { 1 } else { 2 },
        first_seq: 1,
        ..Default::default()
    })
}
