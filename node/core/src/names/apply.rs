//! Updates the index that finds users and public groups by their names.
//!
//! The index has a key for each *term* of a name, in each list in which a search may find its owner.
//!
//! Each entry is in the slot of its user or group. The user's shard also learns of each membership
//! from a delivery. So the command that changes a name or a membership changes the index, too, and no
//! name is copied to another shard.
//!
//! A term is a word without case and accents. The lists are: all accounts, for the application
//! backend; the searchable users of each *tenant*, a customer's range of ids; and the members of
//! each large group. Small groups need no list, because a search reads their members. Users who
//! have not set `searchable` are in a separate list of their tenant, [`UserList::Undecided`].
//!
//! Invariant: [`crate::keys::USER_TERM`] has exactly the terms of each user in
//! [`UserList::Accounts`], in the list of the user's setting, and in the list of each
//! [`crate::keys::INDEXED_GROUP`].

use crate::apply::ApplyContext;
use crate::ids::{ConversationId, UserId};
use crate::keys::{SlotKeys, UserKeys};
use crate::names::{INDEXED_GROUPS_MAX, Term, Terms, UserList, user_terms};
use crate::read;
use crate::records::{GroupCount, UserRecord};
use crate::users::settings::UserSettings;
use crate::view::View;

/// Follows a change of a user's record.
pub(crate) fn user_changed(
    view: &mut impl View,
    cx: &ApplyContext<'_>,
    user: &UserId,
    before: &UserRecord,
    after: &UserRecord,
) {
    // This list also has the id and the attributes, so it may change although the name has not.
    let accounts = UserList::Accounts;
    let (old, new) = (accounts.terms(user, before), accounts.terms(user, after));
    replace(view, accounts, user, &old, &new);
    let (old, new) = (user_terms(before), user_terms(after));
    if old == new {
        return;
    }
    let tenant = cx.batch.tenancy.index_of(user.as_str());
    if let Some(list) = UserList::of(tenant, &read::user_settings(view, user)) {
        replace(view, list, user, &old, &new);
    }
    let keys = UserKeys::new(user);
    let count = indexed_groups(view, &keys);
    for group in keys.indexed_groups().all().ids(view, count as usize) {
        replace(view, UserList::Members(&group), user, &old, &new);
    }
}

/// Follows a change of a user's settings.
pub(crate) fn settings_changed(
    view: &mut impl View,
    cx: &ApplyContext<'_>,
    user: &UserId,
    before: &UserSettings,
    after: &UserSettings,
) {
    if before.searchable == after.searchable {
        return;
    }
    let (terms, none) = (user_terms(&read::user(view, user)), Terms::new());
    let tenant = cx.batch.tenancy.index_of(user.as_str());
    if let Some(list) = UserList::of(tenant, before) {
        replace(view, list, user, &terms, &none);
    }
    if let Some(list) = UserList::of(tenant, after) {
        replace(view, list, user, &none, &terms);
    }
}

/// Adds a user to the index of a large group, unless the user is in that of too many groups. The
/// limit bounds the work of a rename. In further groups, the index does not find the user by name.
pub(crate) fn add_member(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    group: &ConversationId,
    user: &UserId,
) {
    let keys = UserKeys::new(user);
    let (marker, count) = (
        keys.indexed_groups().key(group),
        indexed_groups(view, &keys),
    );
    // Only groups have such a list. The marker exists if the user is in it already.
    if !group.is_group() || count >= INDEXED_GROUPS_MAX || view.get(&marker).is_some() {
        return;
    }
    view.put(&marker, b"");
    let record = GroupCount { count: count + 1 };
    cx.save(view, &keys.indexed_group_count(), &record);
    let terms = user_terms(&read::user(view, user));
    replace(view, UserList::Members(group), user, &Terms::new(), &terms);
}

/// Removes a user from the index of a group, which the user has left or which has become small.
pub(crate) fn remove_member(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    group: &ConversationId,
    user: &UserId,
) {
    let keys = UserKeys::new(user);
    let marker = keys.indexed_groups().key(group);
    if view.get(&marker).is_none() {
        return;
    }
    view.delete(&marker);
    match indexed_groups(view, &keys).saturating_sub(1) {
        0 => view.delete(&keys.indexed_group_count()),
        count => cx.save(view, &keys.indexed_group_count(), &GroupCount { count }),
    }
    let terms = user_terms(&read::user(view, user));
    replace(view, UserList::Members(group), user, &terms, &Terms::new());
}

fn indexed_groups(view: &impl View, keys: &UserKeys<'_>) -> u32 {
    let record = keys.indexed_group_count().get(view);
    record.map_or(0, |record| record.count)
}

/// Changes a user's terms in one list, and writes only the keys that differ.
fn replace(view: &mut impl View, list: UserList<'_>, user: &UserId, old: &Terms, new: &Terms) {
    let keys = SlotKeys(user.slot());
    let key = |term: &Term| keys.user_terms(list).key((term.clone(), user.clone()));
    for term in old.difference(new) {
        view.delete(&key(term));
    }
    for term in new.difference(old) {
        view.put(&key(term), b"");
    }
}

/// Follows a change of a group's [`crate::names::public_group_terms`].
pub(crate) fn group_changed(
    view: &mut impl View,
    cx: &ApplyContext<'_>,
    group: &ConversationId,
    old: &Terms,
    new: &Terms,
) {
    let keys = SlotKeys(group.slot());
    let tenant = cx.batch.tenancy.index_of(group.as_str());
    let key = |term: &Term| keys.group_terms(tenant).key((term.clone(), group.clone()));
    for term in old.difference(new) {
        view.delete(&key(term));
    }
    for term in new.difference(old) {
        view.put(&key(term), b"");
    }
}
