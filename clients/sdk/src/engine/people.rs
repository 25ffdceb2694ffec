//! What the views show about other users: profiles, presence, typing and receipts. Also the watch
//! that brings them: the request that tells the node which conversations and users are on the screen.
//!
//! Profiles are stored. Presence, typing and receipts, the read positions of other members, are
//! only in memory. No event reports a changed profile. So the engine reads one again when its user
//! writes, when a timeline opens, and after an hour. The `advance_…` methods run after each batch
//! of inputs, and send the requests that are due.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use carillon_client::ConversationId;
use carillon_proto::limits::{USERS_MAX, WATCHED_CONVERSATIONS_MAX, WATCHED_USERS_MAX};
use carillon_proto::v1;
use carillon_proto::v1::ephemeral_event::Kind;

use super::io::{Effect, Request, Response};
use super::time::Retry;
use super::{Engine, Purpose, ViewId, ids, render};
use crate::error::{Error, Result};
use crate::model::User;
use crate::updates::{Publisher, Reader};

/// Members of a conversation whose receipts a timeline has.
const RECEIPTS_MAX: usize = 100;
/// Age from which a shown profile is fetched again.
const PROFILE_AGE_MAX_MS: u64 = 3_600_000;
/// Minimum time between two reads of the profiles of senders. No event reports a changed profile.
const SENDERS_INTERVAL_MS: u64 = 3_000;
/// The same for the senders of large groups and rooms, where each message has many readers.
const LARGE_SENDERS_INTERVAL_MS: u64 = 30_000;
/// Time between two typing events of the user.
const TYPING_INTERVAL_MS: u64 = 3_000;
/// Time for which a typing event of another user shows.
/// It is twice the interval, so that a late event does not end the indicator.
const TYPING_SHOWN_MS: u64 = 6_000;

struct PresenceView {
    publisher: Publisher<v1::Presence, ()>,
    users: Vec<String>,
}

#[derive(Default)]
pub(super) struct People {
    views: BTreeMap<ViewId, PresenceView>,
    presences: HashMap<String, Arc<v1::Presence>>,
    /// The last watch that was sent on this connection. `None` makes the engine send it again.
    watch: Option<v1::Watch>,
    /// The conversations that the cluster did not find for it.
    not_found: Vec<String>,
    watch_retry: Retry,
    wanted_profiles: BTreeSet<String>,
    profile_retry: Retry,
    /// The users who have written since the last read of senders; at most `USERS_MAX`.
    senders: BTreeSet<String>,
    /// The uptimes of that read, and of the next one.
    senders_read_ms: Option<u64>,
    senders_due_ms: Option<u64>,
    /// Shown profiles that were fetched before this Unix time are fetched again.
    outdated_before_ms: i64,
}

impl People {
    pub(super) fn connected(&mut self) {
        self.watch = None;
        (self.watch_retry, self.profile_retry) = Default::default();
    }

    /// Makes the engine send the watch again if the cluster did not find this conversation before.
    pub(super) fn conversation_exists(&mut self, id: &str) {
        if self.not_found.iter().any(|other| other == id) {
            self.watch = None;
        }
    }

    /// Marks all profiles as outdated, except for those that were just fetched.
    pub(super) fn timeline_opened(&mut self, unix_ms: i64) {
        self.outdated_before_ms = unix_ms - SENDERS_INTERVAL_MS.cast_signed();
    }

    /// Plans to read the profile of a message's sender again.
    pub(super) fn message_arrived(&mut self, message: &v1::Message, is_large: bool) {
        if message.content().is_none()
            || message.sender_id.is_empty()
            || self.senders.len() >= USERS_MAX
        {
            return;
        }
        self.senders.insert(message.sender_id.clone());
        let wait_ms = if is_large {
            LARGE_SENDERS_INTERVAL_MS
        } else {
            SENDERS_INTERVAL_MS
        };
        // One request reads all senders, so the earliest time counts.
        let due_ms = self.senders_read_ms.map_or(0, |at_ms| at_ms + wait_ms);
        self.senders_due_ms = Some(due_ms.min(self.senders_due_ms.unwrap_or(u64::MAX)));
    }

    pub(super) fn want_profiles(&mut self, users: impl Iterator<Item = String>) {
        self.wanted_profiles.extend(users);
    }

    pub(super) fn close_view(&mut self, view: ViewId) {
        self.views.remove(&view);
        let users = self.users();
        self.presences.retain(|user, _| users.contains(user));
    }

    pub(super) fn update_presence(&mut self, presence: v1::Presence) {
        if self
            .views
            .values()
            .any(|view| view.users.contains(&presence.user_id))
        {
            self.presences
                .insert(presence.user_id.clone(), Arc::new(presence));
            self.publish();
        }
    }

    fn users(&self) -> BTreeSet<String> {
        self.views
            .values()
            .flat_map(|view| view.users.clone())
            .collect()
    }

    fn publish(&self) {
        for view in self.views.values() {
            let known = view
                .users
                .iter()
                .filter_map(|user| self.presences.get(user).cloned());
            view.publisher.publish(known.collect(), ());
        }
    }
}

impl Engine {
    pub(crate) fn open_presence(
        &mut self,
        view: ViewId,
        mut users: Vec<String>,
    ) -> Result<Reader<v1::Presence, ()>> {
        users.iter().try_for_each(|user| ids::check_user(user))?;
        let mut all = BTreeSet::new();
        users.retain(|user| all.insert(user.clone()));
        all.extend(self.people.users());
        if all.len() > WATCHED_USERS_MAX {
            let message =
                format!("a chat watches at most {WATCHED_USERS_MAX} users; close other views");
            return Err(Error::new("TOO_LARGE", message));
        }
        let (publisher, reader) = Publisher::new();
        self.people
            .views
            .insert(view, PresenceView { publisher, users });
        self.people.publish();
        Ok(reader)
    }

    pub(crate) fn set_typing(&mut self, view: ViewId, is_typing: bool) -> Result<()> {
        let (conversation, _) = self.timeline(view)?;
        let is_connected = self.is_connected();
        let Some(open) = self
            .conversations
            .get_mut(&conversation)
            .filter(|_| is_connected)
        else {
            return Ok(());
        };
        // `typing_due_ms` is set while the others see the user typing. Only then does a stop need
        // an event.
        let needs_event = match open.typing_due_ms {
            Some(due_ms) => !is_typing || due_ms <= self.clock.now.uptime_ms,
            None => is_typing,
        };
        if needs_event {
            open.typing_due_ms = is_typing.then(|| self.clock.after(TYPING_INTERVAL_MS));
            let kind = Kind::Typing(v1::Typing {
                stopped: !is_typing,
            });
            self.effects.push(Effect::Ephemeral { conversation, kind });
        }
        Ok(())
    }

    pub(super) fn apply_ephemeral_event(&mut self, event: v1::EphemeralEvent) {
        let Some(open) = self.conversations.get_mut(&event.conversation_id) else {
            return;
        };
        let user_id = event.sender_id;
        let (read_seq, delivered_seq) = match event.kind {
            Some(Kind::Partial(piece)) => {
                return self.apply_piece(&event.conversation_id, &user_id, &piece);
            }
            // The user's other devices send events, too. Of those, only partial messages show.
            _ if user_id == self.user => return,
            Some(Kind::Typing(typing)) => {
                if typing.stopped {
                    open.typing.remove(&user_id)
                } else {
                    open.typing
                        .insert(user_id, self.clock.after(TYPING_SHOWN_MS))
                };
                open.is_dirty = true;
                return;
            }
            Some(Kind::ReadSeq(seq)) => (seq, 0),
            Some(Kind::DeliveredSeq(seq)) => (0, seq),
            Some(Kind::Custom(custom)) => return open.deliver_event(user_id, custom),
            Some(Kind::StopClientMessageId(_)) | None => return,
        };
        self.add_receipt(
            &event.conversation_id,
            v1::Receipt {
                user_id,
                read_seq,
                delivered_seq,
            },
        );
    }

    fn add_receipt(&mut self, id: &str, receipt: v1::Receipt) {
        let Some(open) = self.conversations.get_mut(id) else {
            return;
        };
        let has_space = open.receipts.len() < RECEIPTS_MAX;
        match open.receipts.get_mut(&receipt.user_id) {
            Some(known) => {
                known.read_seq = known.read_seq.max(receipt.read_seq);
                known.delivered_seq = known.delivered_seq.max(receipt.delivered_seq);
            }
            None if has_space => drop(open.receipts.insert(receipt.user_id.clone(), receipt)),
            None => {}
        }
        open.is_dirty = true;
    }

    /// Returns a user from the store, and whether the profile must be fetched.
    pub(super) fn stored_user(&self, id: &str) -> Result<(User, bool)> {
        Ok(match self.store.profile(id)? {
            Some((profile, fetched_at_ms)) => {
                let (now_ms, before_ms) = (self.clock.now.unix_ms, self.people.outdated_before_ms);
                // After the clock was set back, `before_ms` is in the future. It is then ignored,
                // because even a new fetch would count as outdated.
                let is_outdated = (fetched_at_ms < before_ms && before_ms <= now_ms)
                    || now_ms.abs_diff(fetched_at_ms) > PROFILE_AGE_MAX_MS;
                (render::user(&profile), is_outdated)
            }
            // An empty id means that no user made the entry, so there is no profile to fetch.
            None => (render::user(&empty_profile(id.to_owned())), !id.is_empty()),
        })
    }

    /// Stores a profile, and updates the views and the direct conversation that show it.
    pub(super) fn save_profile(&mut self, profile: v1::Profile) -> Result<()> {
        let known = self.store.profile(&profile.user_id)?;
        // Only a changed profile makes the conversation lists read the store again.
        if known.map_or(0, |(known, _)| known.changed_at_ms) != profile.changed_at_ms {
            self.touch_all();
        }
        let user = render::user(&profile);
        self.invalidate_items(|item| item.sender.id == user.id && item.sender != user);
        self.store.save_profile(&profile, self.clock.now.unix_ms)?;
        self.people.wanted_profiles.remove(&profile.user_id);
        self.touch_timelines();

        let direct = ConversationId::direct(&self.user, &profile.user_id);
        if let Some(mut row) = self.store.row(direct.as_str())?
            && let Some(other) = &mut row.summary.other_user
            && other.changed_at_ms < profile.changed_at_ms
        {
            *other = profile;
            self.save_row(row)?;
        }
        Ok(())
    }

    pub(super) fn advance_people(&mut self) {
        if !self.is_connected() {
            return;
        }
        self.advance_watch();

        // A user stays in `wanted_profiles` until the answer is stored, so a second request would
        // repeat the first.
        if self.is_waiting_for(|purpose| matches!(purpose, Purpose::Profiles(_))) {
            return;
        }

        let people = &mut self.people;
        if (people.senders_due_ms).is_some_and(|at_ms| self.clock.has_reached(at_ms)) {
            people.wanted_profiles.append(&mut people.senders);
            people.senders_read_ms = Some(self.clock.now.uptime_ms);
            people.senders_due_ms = None;
        }

        if !self.people.wanted_profiles.is_empty() && self.people.profile_retry.is_due(&self.clock)
        {
            let wanted = self.people.wanted_profiles.iter().take(USERS_MAX);
            let user_ids: Vec<_> = wanted.cloned().collect();
            let purpose = Purpose::Profiles(user_ids.clone());
            self.request(
                purpose,
                Request::Profiles(v1::GetProfilesRequest { user_ids }),
            );
        }
    }

    /// Whether the changes of a conversation arrive live.
    pub(super) fn is_watched(&self, id: &str) -> bool {
        let watched = self
            .people
            .watch
            .iter()
            .flat_map(|watch| &watch.conversation_ids);
        watched.into_iter().any(|other| other == id)
    }

    /// Sends the watch if it has changed. Above the limit, it has the conversations that were opened last.
    fn advance_watch(&mut self) {
        let mut open: Vec<_> = self.conversations.iter().collect();
        // The ids of views increase, so the highest one tells when a conversation was last opened.
        open.sort_by_key(|(_, open)| Reverse(open.views.keys().next_back()));
        let newest = open.into_iter().take(WATCHED_CONVERSATIONS_MAX);
        let watch = v1::Watch {
            conversation_ids: newest.map(|(id, _)| id.clone()).collect(),
            user_ids: self.people.users().into_iter().collect(),
            feed: !self.feeds.is_empty(),
            // The session asks for live messages if its node has them.
            ..Default::default()
        };
        if self.people.watch.as_ref() != Some(&watch)
            && !self.is_waiting_for(|purpose| matches!(purpose, Purpose::Watch))
            && self.people.watch_retry.is_due(&self.clock)
        {
            self.people.watch = Some(watch.clone());
            self.request(Purpose::Watch, Request::Watch(watch));
        }
    }

    pub(super) fn watch_answered(&mut self, result: Result<Response>) {
        let ack = match result {
            Ok(Response::Watch(ack)) => ack,
            // `people.watch` stays set, so the same watch is not sent again on this connection.
            Err(error) if !error.is_transient => {
                return tracing::warn!(%error, "the cluster rejected the watch");
            }
            _ => {
                self.people.watch = None;
                return self.people.watch_retry.fail(&self.clock, &mut self.random);
            }
        };

        self.people.watch_retry = Retry::default();
        self.people.not_found = ack.not_found_ids;
        for conversation in ack.conversations {
            let id = conversation.conversation_id.clone();
            self.entry_exists(&id, conversation.last_seq);
            let Some(open) = self.conversations.get_mut(&id) else {
                continue;
            };
            open.is_room = conversation.kind() == v1::ConversationKind::Room;
            open.is_dirty |= conversation.root.is_some();
            open.root = conversation.root;
            // Later receipts come live. Those of a large group are too expensive to read unasked.
            if !std::mem::replace(&mut open.has_receipts, true)
                && !conversation.large
                && !open.is_room
            {
                let request = v1::ListReceiptsRequest {
                    conversation_id: id.clone(),
                    page_size: RECEIPTS_MAX as u32,
                    ..Default::default()
                };
                self.request(Purpose::Receipts(id), Request::Receipts(request));
            }
        }
    }

    /// After a failure the timeline has only the live receipts, until the next connection.
    pub(super) fn receipts_fetched(&mut self, id: &str, result: Result<Response>) {
        if let Ok(Response::Receipts(receipts)) = result {
            receipts
                .into_iter()
                .for_each(|receipt| self.add_receipt(id, receipt));
        }
    }

    pub(super) fn profiles_fetched(
        &mut self,
        users: Vec<String>,
        result: Result<Response>,
    ) -> Result<()> {
        let profiles = match result {
            Ok(Response::Profiles(profiles)) if profiles.len() == users.len() => profiles,
            _ => {
                self.people
                    .profile_retry
                    .fail(&self.clock, &mut self.random);
                return Ok(());
            }
        };
        self.people.profile_retry = Retry::default();
        profiles.into_iter().try_for_each(|mut profile| {
            // The cluster returns an empty profile for a user of another tenant. A page of a
            // broadcast may have brought the real one, so the stored profile stays.
            if profile == empty_profile(profile.user_id.clone()) {
                profile = self
                    .store
                    .profile(&profile.user_id)?
                    .map_or(profile, |known| known.0);
            }
            // Views show only the name and the picture, so the store does not need the attributes.
            profile.attributes.clear();
            self.save_profile(profile)
        })
    }
}

fn empty_profile(user_id: String) -> v1::Profile {
    v1::Profile {
        user_id,
        ..Default::default()
    }
}
