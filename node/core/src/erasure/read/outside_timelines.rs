//! Finds what the erasure of a user must remove outside of timelines.
//!
//! These are the *consent records* of groups and of other users that name the user: requests, invitations,
//! departures, follows, contacted users and blocks. They also are the user's texts in group profiles and
//! in ratings.
//!
//! The erasure sends a command for each find, and repeats the query until it finds nothing. So a
//! limit here only postpones records to the next round. A *departure* is a group's history with a
//! user who is no member, the *outsider*.

use crate::contacts::consent::RecordOwner;
use crate::feeds::ERASED_FOLLOWERS_MAX;
use crate::groups::settings::{GroupText, SettingsChange};
use crate::ids::{ConversationId, ConversationName, Slot, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::read::follow_state;
use crate::records::{ConversationInfo, FollowState, SupportRecord};
use crate::text::Text;
use crate::view::ReadView;

/// The maximum number of an author's followers, and of requests, that one query reads. They
/// make 16 commands. A larger factor saves rounds, and makes each query longer.
const FOLLOWERS_READ_MAX: usize = 16 * ERASED_FOLLOWERS_MAX;

/// Finds the owners of at most `limit` consent records in a slot, each with one of `users` whom the
/// record names. It reads all such records of the slot.
pub fn record_owners(
    view: &impl ReadView,
    slot: Slot,
    users: &[UserId],
    limit: usize,
) -> Vec<(UserId, RecordOwner)> {
    // A group's record names a user as its outsider, or as one of its inviters. Further users in
    // the same record are found in a later round.
    let in_group = |(group, outsider): (ConversationId, UserId),
                    invites: &dyn Fn(&UserId) -> bool| {
        let user = users
            .iter()
            .find(|user| **user == outsider || invites(user))?;
        Some((user.clone(), RecordOwner::Group { group, outsider }))
    };
    let of_user = |(owner, other): (UserId, UserId)| {
        users
            .contains(&other)
            .then_some((other, RecordOwner::User(owner)))
    };

    let requests = ConversationKeys::in_slot(slot, ConversationKeys::join_requests).all();
    // A request has no inviters. Each kind below gets what the earlier ones leave of `limit`.
    let mut owners = requests.select(view, limit, |entry| in_group(entry.id(), &|_| false));
    let invitations = ConversationKeys::in_slot(slot, ConversationKeys::invitations).all();
    owners.extend(invitations.select(view, limit - owners.len(), |entry| {
        let invitation = entry.record();
        in_group(entry.id(), &|user| invitation.names(user))
    }));
    let departures = ConversationKeys::in_slot(slot, ConversationKeys::departures).all();
    owners.extend(departures.select(view, limit - owners.len(), |entry| {
        let inviters = entry.record().inviters;
        in_group(entry.id(), &|user| {
            inviters.iter().any(|by| by.user == *user)
        })
    }));

    // A follower is a member of the author's posts. One look-up for each author saves a scan of all
    // followers.
    let heads = ConversationKeys::in_slot(slot, ConversationKeys::head).all();
    owners.extend(heads.select(view, limit - owners.len(), |entry| {
        let group = Some(entry.id().0).filter(ConversationId::is_posts)?;
        let follows = |user: &&UserId| follow_state(view, &group, user) == FollowState::Following;
        let outsider = users.iter().find(follows)?.clone();
        Some((outsider.clone(), RecordOwner::Group { group, outsider }))
    }));
    // An erased author also loses all followers. The posts are in the author's own slot.
    for user in users.iter().filter(|user| user.slot() == slot) {
        let batches = follower_batches(view, user).into_iter();
        let batches = batches.map(|batch| (user.clone(), batch));
        owners.extend(batches.take(limit - owners.len()));
    }

    let contacted = UserKeys::in_slot(slot, UserKeys::contacted).all();
    owners.extend(contacted.select(view, limit - owners.len(), |entry| of_user(entry.id())));
    let blockers = UserKeys::in_slot(slot, UserKeys::blockers).all();
    owners.extend(blockers.select(view, limit - owners.len(), |entry| of_user(entry.id())));
    owners
}

/// Whether the consent records of an owner name a user. [`record_owners`] finds the same without an index.
pub(super) fn names_user(view: &impl ReadView, owner: &RecordOwner, user: &UserId) -> bool {
    match owner {
        RecordOwner::User(owner) => {
            let keys = UserKeys::new(owner);
            keys.contacted().get(view, user).is_some() || keys.blockers().get(view, user).is_some()
        }
        RecordOwner::Group { group, outsider } => {
            let (keys, is_own) = (ConversationKeys::new(group), outsider == user);
            let invitation = keys.invitations().get(view, outsider);
            let departure = keys.departures().get(view, outsider);
            let follows = || follow_state(view, group, user) == FollowState::Following;
            invitation.is_some_and(|of| is_own || of.names(user))
                || departure
                    .is_some_and(|of| is_own || of.inviters.iter().any(|by| by.user == *user))
                || (is_own && keys.join_requests().get(view, user).is_some())
                || (is_own && group.is_posts() && follows())
        }
    }
}

/// The first user of each batch of an author's followers and requests. One command removes
/// [`ERASED_FOLLOWERS_MAX`] users from there on.
pub(super) fn follower_batches(view: &impl ReadView, author: &UserId) -> Vec<RecordOwner> {
    // An author's posts are a conversation, whose members are the author and the followers. A
    // request to follow is a request to join it.
    let posts = ConversationId::posts(author);
    let keys = ConversationKeys::new(&posts);
    let mut followers = keys.members().all().ids(view, FOLLOWERS_READ_MAX);
    followers.retain(|user| user != author);
    let requests = keys.join_requests().all().ids(view, FOLLOWERS_READ_MAX);
    [followers, requests]
        .into_iter()
        .flat_map(|users| users.into_iter().step_by(ERASED_FOLLOWERS_MAX))
        .map(|outsider| RecordOwner::Group {
            group: posts.clone(),
            outsider,
        })
        .collect()
}

/// The user who has last written a text of a conversation. Texts of the creator have no record.
pub(crate) fn author(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    info: &ConversationInfo,
    text: &GroupText,
) -> Option<UserId> {
    let stored = keys.authors().get(view, text).map(|author| author.user);
    stored.or_else(|| info.creator.clone())
}

/// The change that removes the texts of `user` from a conversation's info; none if it has none.
pub(crate) fn removal_of_texts(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    info: &ConversationInfo,
    user: &UserId,
) -> Option<SettingsChange> {
    let is_theirs = |text: GroupText, value: &str| {
        !value.is_empty() && author(view, keys, info, &text).as_ref() == Some(user)
    };
    let profile = &info.profile;
    let mut change = SettingsChange {
        name: is_theirs(GroupText::Name, info.name.as_str()).then(ConversationName::default),
        avatar_url: is_theirs(GroupText::AvatarUrl, profile.avatar_url.as_str())
            .then(Text::default),
        announcement: is_theirs(GroupText::Announcement, profile.announcement.as_str())
            .then(Text::default),
        ..SettingsChange::default()
    };
    for (name, value) in &profile.attributes {
        if is_theirs(GroupText::Attribute(name.clone()), value.as_str()) {
            change.attributes.insert(name.clone(), Text::default());
        }
    }
    (change != SettingsChange::default()).then_some(change)
}

/// The record of a support conversation whose rating has a comment by `user`.
pub(crate) fn commented_support(
    view: &impl ReadView,
    conversation: &ConversationId,
    user: &UserId,
) -> Option<SupportRecord> {
    let (_, customer) = conversation.support_pair()?;
    let record = ConversationKeys::new(conversation).support().get(view)?;
    let has_comment = !record.rating.as_ref()?.comment.is_empty();
    (customer == *user && has_comment).then_some(record)
}

/// Those of `users` who have a text in the info or the rating of a conversation.
pub(crate) fn authors_of_texts<'a>(
    view: &impl ReadView,
    conversation: &ConversationId,
    users: &[&'a UserId],
) -> impl Iterator<Item = &'a UserId> {
    let keys = ConversationKeys::new(conversation);
    let info = keys.info().get(view);
    // One scan of the authors saves the reads for each user.
    let authors = keys.authors().all();
    let mut authors = authors.select(view, usize::MAX, |entry| Some(entry.record().user));
    authors.extend(info.as_ref().and_then(|info| info.creator.clone()));
    users.iter().copied().filter(move |user| {
        let info = info.as_ref().filter(|_| authors.contains(user));
        info.is_some_and(|info| removal_of_texts(view, &keys, info, user).is_some())
            || commented_support(view, conversation, user).is_some()
    })
}
