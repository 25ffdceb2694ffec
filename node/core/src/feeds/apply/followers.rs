//! The author's side of feeds: the conversation with the posts, and its followers.
//!
//! Each author has one conversation for their posts, and its members are the followers.
//!
//! Each change is an unlisted system message, whose delivery updates the followers' shards. Unlike in
//! a group, a departure deletes the member's record at once: a former follower needs no earlier entry.
//! A change by a user with a shadow block has no entry, so only the gateway updates that user's shard.
//!
//! The *head* is the conversation's summary record. *Unlisted* entries are left out of pages. The
//! posts are in the author's shard, so this file can read the author's account and blocks. Comments
//! are threads of posts: `access_changed` makes them check again who may read.
//!
//! Invariants: `head.member_count` is the number of followers plus the author; `head.join_requests` is
//! the number of pending requests; no follower has a request.

use bytes::Bytes;

use crate::apply::{Apply, ApplyContext, count};
use crate::command::ChangeFollowers;
use crate::contacts::RequestMessage;
use crate::error::CommandError;
use crate::feeds::{ERASED_FOLLOWERS_MAX, FOLLOWERS_MAX, FollowersChange};
use crate::groups::apply::large_groups;
use crate::groups::apply::members::{
    delete_join_record, distinct, reject_joins, remove_request, save_join_record, within_limit,
};
use crate::groups::joining::REJOIN_AFTER_MS;
use crate::groups::settings::{JoinRule, Profile, Role, SettingsChange};
use crate::ids::{ConversationId, ConversationName, Seq, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::notifications::apply::jobs;
use crate::read;
use crate::records::{
    ConversationHead, ConversationInfo, ConversationKind, FollowState, JoinRecord, MemberRecord,
};
use crate::reply::{ConversationSummary, GroupChanged};
use crate::threads::apply::triggers as thread_triggers;
use crate::timeline::apply::entries::append;
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::users::Account;
use crate::version::ClusterVersion;
use crate::view::View;

impl Apply for ChangeFollowers {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<GroupChanged, CommandError> {
        let author = self.author;
        let mut posts = Posts::open(view, &author);
        // Posts have no mutes, and what their author changes reaches no inbox.
        let of_author = Writer::harmless(&author);
        let changed = match self.change {
            FollowersChange::Follow(user) => posts.follow(view, cx, user)?,
            FollowersChange::Unfollow(user) => {
                // No block keeps a follower from leaving.
                let writer = Writer::following(view, cx, &author, &user);
                let writer = writer.unwrap_or_else(|_| Writer::harmless(&user));
                posts.remove(view, cx, &writer, vec![user])
            }
            FollowersChange::Approve(mut users) => {
                users.retain(|user| posts.state(view, user) == FollowState::Requested);
                posts.add(view, cx, &of_author, users)?
            }
            FollowersChange::Add(users) => posts.add(view, cx, &of_author, users)?,
            FollowersChange::Remove(users) => posts.remove(view, cx, &of_author, users),
            FollowersChange::Rules {
                join_rule,
                large_group_threshold,
                reply_permission,
            } => {
                let change = SettingsChange {
                    join_rule,
                    large_group_threshold,
                    reply_permission,
                    ..SettingsChange::default()
                };
                posts.change_rules(view, cx, &of_author, change);
                Vec::new()
            }
            FollowersChange::Account => {
                // The author's account has changed, and a ban or a deletion hides all posts.
                // Without a post, that changes no feed. `None` below means that any user may have
                // lost access.
                if posts.head.last_message.seq > Seq(0) {
                    if read::user(view, &author).account.check(cx.at).is_err() {
                        thread_triggers::access_changed(view, cx, &posts.id, &mut posts.head, None);
                    }
                    let content = system_message::account_changed(&author);
                    posts.announce(view, cx, &of_author, &content);
                }
                Vec::new()
            }
        };

        let info = ConversationKeys::new(&posts.id).info().get(view);
        let info = info.unwrap_or_else(|| new_info(&author, cx.at));
        Ok(GroupChanged {
            changed,
            invited: Vec::new(),
            summary: ConversationSummary::new(&posts.id, info, &posts.head),
        })
    }
}

fn new_info(author: &UserId, at: TimestampMs) -> ConversationInfo {
    ConversationInfo {
        creator: Some(author.clone()),
        ..ConversationInfo::new(ConversationKind::Posts, at)
    }
}

/// Writes the info and the first member, together with the first entry.
pub(crate) fn create(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    author: &UserId,
    at: TimestampMs,
) {
    cx.save(view, &keys.info(), &new_info(author, at));
    let record = MemberRecord::joined(Role::Owner, Seq(1));
    cx.save(view, &keys.members().key(author), &record);
}

/// Removes an erased user from the followers of an author, and from the requests. If the author is
/// erased, removes a batch of the followers and of the requests from `first` on.
pub(crate) fn erase(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    author: &UserId,
    (erased, first): (&UserId, &UserId),
) {
    let id = ConversationId::posts(author);
    let keys = ConversationKeys::new(&id);
    let users = if erased == author {
        let followers = keys.members().starting_at(first.clone());
        let requests = keys.join_requests().starting_at(first.clone());
        let mut users = followers.ids(view, ERASED_FOLLOWERS_MAX);
        users.extend(requests.ids(view, ERASED_FOLLOWERS_MAX));
        users
    } else {
        vec![erased.clone()]
    };
    Posts::open(view, author).remove(view, cx, &Writer::harmless(erased), users.clone());
    // Rejections name the users, too, including those that a removal by the author has just stored.
    for user in &users {
        delete_join_record(view, &keys, user);
    }
}

/// Ends a user's request as if they had withdrawn it, so that their own shard learns of it.
pub(crate) fn withdraw(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    author: &UserId,
    user: &UserId,
) {
    Posts::open(view, author).remove(view, cx, &Writer::harmless(user), vec![user.clone()]);
}

/// The conversation of an author. It is stored with its first entry.
struct Posts<'a> {
    author: &'a UserId,
    id: ConversationId,
    head: ConversationHead,
}

impl<'a> Posts<'a> {
    fn open(view: &impl View, author: &'a UserId) -> Self {
        let id = ConversationId::posts(author);
        let head = ConversationKeys::new(&id).head().get(view);
        let head = head.unwrap_or_else(ConversationHead::posts);
        Posts { author, id, head }
    }

    fn state(&self, view: &impl View, user: &UserId) -> FollowState {
        read::follow_state(view, &self.id, user)
    }

    /// Lets a user follow, or stores their request. Returns the user if they are a new follower.
    fn follow(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        user: UserId,
    ) -> Result<Vec<UserId>, CommandError> {
        let state = self.state(view, &user);
        if user == *self.author || state == FollowState::Following {
            return Ok(Vec::new());
        }

        let account = read::user(view, self.author).account;
        if matches!(account, Account::Deleted { .. }) {
            return Err(CommandError::NotAMember);
        }
        let writer = Writer::following(view, cx, self.author, &user)?;
        let keys = ConversationKeys::new(&self.id);
        let known = keys.join_requests().get(view, &user);
        let rejected_until = known.and_then(|known| known.rejected_until);
        if let Some(until) = rejected_until.filter(|until| cx.at < *until) {
            return Err(CommandError::JoinRequestRejected { until });
        }

        match self.head.rules.join_rule {
            JoinRule::Invite => Err(CommandError::NotAMember),
            JoinRule::Public => self.add(view, cx, &writer, vec![user]),
            JoinRule::OnRequest if state == FollowState::Requested => Ok(Vec::new()),
            JoinRule::OnRequest => {
                self.head.join_requests += 1;
                let record = JoinRecord {
                    at: cx.at,
                    request_message: RequestMessage::default(),
                    rejected_until: None,
                };
                save_join_record(view, cx, &keys, &user, &record);
                let content = system_message::join_requested(&user, &RequestMessage::default());
                self.announce(view, cx, &writer, &content);
                if cx.cluster_version() >= ClusterVersion::V2 && !writer.is_withheld() {
                    // This plans the notification about the request.
                    jobs::announce_waiting(view, cx, &self.id, self.head.last_seq);
                }
                Ok(Vec::new())
            }
        }
    }

    /// Adds followers, and returns the new ones.
    fn add(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        writer: &Writer,
        users: Vec<UserId>,
    ) -> Result<Vec<UserId>, CommandError> {
        let keys = ConversationKeys::new(&self.id);
        let mut users = distinct(users);
        users.retain(|user| user != self.author && keys.members().get(view, user).is_none());
        if users.is_empty() {
            return Ok(users);
        }
        let member_count = self.head.member_count.saturating_add(count(users.len()));
        // The author is a member, but no follower.
        within_limit(member_count - 1, FOLLOWERS_MAX)?;
        self.head.member_count = member_count;
        // The followers join at the system message that `announce` appends below.
        let record = MemberRecord::joined(Role::Member, self.head.last_seq.next());
        for user in &users {
            cx.save(view, &keys.members().key(user), &record);
            remove_request(view, cx, &keys, &mut self.head, user);
        }
        let content = system_message::members_added(writer.user(), &users);
        self.announce(view, cx, writer, &content);
        Ok(users)
    }

    /// Removes followers and requests, and returns their users. A user whom the author removes must
    /// wait before following again.
    fn remove(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        writer: &Writer,
        users: Vec<UserId>,
    ) -> Vec<UserId> {
        let keys = ConversationKeys::new(&self.id);
        let mut removed = Vec::new();
        for user in distinct(users) {
            match self.state(view, &user) {
                FollowState::NotFollowing => continue,
                FollowState::Requested => remove_request(view, cx, &keys, &mut self.head, &user),
                FollowState::Following => {
                    view.delete(&keys.members().key(&user));
                    self.head.member_count -= 1;
                    // A former follower can still read public posts, and keeps their threads.
                    if self.head.rules.join_rule != JoinRule::Public {
                        let head = &mut self.head;
                        thread_triggers::access_changed(view, cx, &self.id, head, Some(&user));
                    }
                }
            }
            if writer.user() == self.author {
                reject_joins(view, cx, &keys, &user, Some(cx.at.later(REJOIN_AFTER_MS)));
            }
            removed.push(user);
        }
        if !removed.is_empty() {
            // `None`: no new owner, because the author always owns the posts.
            let content = system_message::members_removed(writer.user(), &removed, None);
            self.announce(view, cx, writer, &content);
        }
        removed
    }

    fn change_rules(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        writer: &Writer,
        change: SettingsChange,
    ) {
        // Posts have rules, but no name or profile. These only fill the parameters.
        let (mut name, mut profile) = (ConversationName::default(), Profile::default());
        let change = change.differing(&name, &profile, self.head.rules);
        if change == SettingsChange::default() {
            return;
        }
        // The posts stop being public, so users who do not follow lose their threads.
        if change.join_rule.is_some() && self.head.rules.join_rule == JoinRule::Public {
            thread_triggers::access_changed(view, cx, &self.id, &mut self.head, None);
        }
        change.apply_to(&mut name, &mut profile, &mut self.head.rules);
        self.announce(
            view,
            cx,
            writer,
            &system_message::updated(self.author, &change),
        );
    }

    /// Appends the system message about a change, and saves the head.
    fn announce(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        writer: &Writer,
        content: &Bytes,
    ) {
        let keys = ConversationKeys::new(&self.id);
        if writer.is_withheld() {
            if view.get(&keys.info()).is_none() {
                create(view, cx, &keys, self.author, cx.at);
            }
            // The follower's shard takes only a state with a newer version.
            self.head.last_message_id = cx.version();
            return cx.save(view, &keys.head(), &self.head);
        }

        // An author with many followers is *large*, and their posts are not delivered. A group must
        // deliver its last change of size before the next one. The deliveries of posts depend only
        // on the present size, so `u64::MAX` skips that wait.
        let size = large_groups::resize(&mut self.head, Seq(u64::MAX));
        let entry = writer.entry(|_| system_message::with_size(content, size));
        let message = append(view, cx, &keys, &mut self.head, entry);
        if self.head.last_seq == Seq(1) {
            create(view, cx, &keys, self.author, message.at);
        }
        cx.save(view, &keys.head(), &self.head);
        cx.report_stored(self.id.clone(), self.head.last_seq, message);
    }
}
