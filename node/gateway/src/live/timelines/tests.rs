//! Tests of the subscriptions to large groups, without shards.

use bytes::Bytes;

use super::*;

fn user(id: &str) -> UserId {
    UserId::copied(id).expect("an id")
}

fn group(users: &[&str]) -> Group {
    Group {
        users: users.iter().map(|id| (user(id), MEMBER)).collect(),
        unknown: users.iter().map(|id| user(id)).collect(),
        ..Group::default()
    }
}

const MEMBER: Subscriber = Subscriber {
    from: None,
    visible_from: Seq(0),
    is_member: true,
    streams: 0,
    has_joined: false,
};

fn names(mut users: Vec<(UserId, bool)>) -> Vec<String> {
    users.sort_unstable();
    let users = users.iter();
    users.map(|(user, _)| user.as_str().to_owned()).collect()
}

#[test]
fn members_get_entries_after_their_start() {
    let mut group = group(&["al", "bo", "zed"]);
    assert_eq!(
        group.accept(Seq(8), &RemainingMembers::All),
        Some(vec![]),
        "no user is admitted yet"
    );
    let admitted = group.admit(Seq(7), vec![user("al"), user("bo")]);
    let begins = [(user("al"), Seq(8), true), (user("bo"), Seq(8), true)];
    assert_eq!(admitted, begins);
    // A removed user is not kept.
    group.remove(&user("zed"));
    let get = |group: &mut Group, seq, remaining| group.accept(Seq(seq), remaining).map(names);
    assert_eq!(
        get(&mut group, 8, &RemainingMembers::All),
        Some(vec![]),
        "a repeated entry"
    );
    assert_eq!(
        get(&mut group, 9, &RemainingMembers::All),
        Some(vec!["al".to_owned(), "bo".to_owned()])
    );
    let removal = RemainingMembers::AllBut(vec![user("bo")]);
    assert_eq!(get(&mut group, 10, &removal), Some(vec!["al".to_owned()]));
    assert!(
        group.removed.is_empty(),
        "removals are kept only during a query"
    );
    assert_eq!(
        get(&mut group, 12, &RemainingMembers::All),
        None,
        "entry 11 is missing"
    );
    assert_eq!(
        group.users[&user("al")],
        MEMBER,
        "the leader must be asked again"
    );
    assert_eq!(get(&mut group, 13, &RemainingMembers::All), Some(vec![]));
    group.admit(Seq(12), vec![user("al")]);
    assert_eq!(group.users[&user("al")].from, Some(Seq(13)));
}

#[test]
fn user_removed_during_query_is_not_admitted() {
    let mut group = group(&["al", "bo"]);
    group.accept(Seq(5), &RemainingMembers::AllBut(vec![user("bo")]));
    // The user's own shard still lists the user as a member.
    group.expect(&user("bo")).is_member = true;
    let admitted = group.admit(Seq(4), vec![user("al"), user("bo")]);
    assert_eq!(admitted, [(user("al"), Seq(5), true)]);
}

#[test]
fn late_subscriber_gets_no_earlier_entries() {
    let mut group = group(&["al"]);
    group.admit(Seq(3), vec![user("al")]);
    group.expect(&user("bo")).is_member = true;
    // The leader is at entry 5 already; entries 4 and 5 are in flight.
    assert_eq!(
        group.admit(Seq(5), vec![user("bo")]),
        [(user("bo"), Seq(5), true)]
    );
    for seq in [4, 5] {
        let get = group.accept(Seq(seq), &RemainingMembers::All).map(names);
        assert_eq!(get, Some(vec!["al".to_owned()]), "{seq}");
    }
    let get = group
        .accept(Seq(6), &RemainingMembers::All)
        .expect("in order");
    assert_eq!(get.len(), 2);
}

#[test]
fn participants_are_counted_once_until_last_stream_leaves() {
    let mut group = group(&["al"]);
    for id in ["al", "bo", "bo"] {
        group.enter(&user(id));
    }
    assert_eq!(group.participant_count, 2);
    group.admit(Seq(3), vec![user("al"), user("bo")]);
    let get = group
        .accept(Seq(4), &RemainingMembers::All)
        .expect("in order");
    assert!(get.contains(&(user("al"), true)) && get.contains(&(user("bo"), false)));
    group.leave(&user("bo"));
    assert_eq!((group.participant_count, group.users.len()), (2, 2));
    group.leave(&user("bo"));
    group.leave(&user("al"));
    assert_eq!(
        (group.participant_count, group.users.len()),
        (0, 1),
        "members stay"
    );
    group.enter(&user("bo"));
    group.accept(Seq(5), &RemainingMembers::AllBut(vec![user("bo")]));
    assert_eq!(group.participant_count, 0);
    // The user's stream does not know of the removal yet.
    group.leave(&user("bo"));
    assert_eq!(group.participant_count, 0);
}

fn team() -> ConversationId {
    ConversationId::copied("team").expect("an id")
}

fn timelines() -> Timelines {
    Timelines::new(Arc::new(Registry::new()), Arc::default())
}

fn answer(last_entry: u64, members: &[u32]) -> TopicState {
    TopicState {
        last_entry,
        members: members.to_vec(),
        ..TopicState::default()
    }
}

#[test]
fn answer_from_before_reset_is_ignored() {
    let (timelines, al) = (timelines(), user("al"));
    assert_eq!(timelines.set_large_groups(&al, vec![team()]), [team()]);
    let early = timelines.request(&team(), 10).expect("al is in the group");
    assert_eq!(timelines.groups_in(SlotRange::ALL), [team()]);
    timelines.reset(&team());
    assert!(timelines.apply_answer(&team(), &early, &answer(5, &[0])));
    let request = timelines.request(&team(), 10).expect("al is in the group");
    assert_eq!(
        request.users,
        std::slice::from_ref(&al),
        "the new leader must be asked"
    );
    assert!(!timelines.apply_answer(&team(), &request, &answer(7, &[0])));
    assert!(timelines.has_large_groups(&al));
    assert_eq!(timelines.set_large_groups(&al, Vec::new()), [team()]);
    assert!(timelines.request(&team(), 10).is_none());
}

#[test]
fn users_beyond_limit_are_in_next_request() {
    let timelines = timelines();
    for id in ["al", "bo", "cy"] {
        timelines.enter(&user(id), &team());
    }
    let request = timelines.request(&team(), 2).expect("a room with users");
    assert_eq!((request.users.len(), request.participant_count), (2, 3));
    assert!(timelines.apply_answer(&team(), &request, &answer(7, &[0, 1])));
    let request = timelines.request(&team(), 2).expect("a room with users");
    assert_eq!(request.users.len(), 1);
    assert!(!timelines.apply_answer(&team(), &request, &answer(7, &[0])));
}

#[test]
fn user_who_joins_again_during_query_is_in_next_request() {
    let (timelines, al) = (timelines(), user("al"));
    timelines.set_large_groups(&al, vec![team()]);
    let request = timelines.request(&team(), 10).expect("al is in the group");
    timelines.on_update(&TimelineUpdate {
        group: team(),
        seq: Seq(5),
        remaining: RemainingMembers::AllBut(vec![al.clone()]),
        message: Bytes::new(),
        with_changed: None,
        conceals_members: false,
        access_epoch: 0,
    });
    timelines.set_large_groups(&al, vec![team()]);
    assert!(timelines.apply_answer(&team(), &request, &answer(4, &[0])));
    let request = timelines.request(&team(), 10).expect("al is in the group");
    assert_eq!(request.users, [al]);
}

#[test]
fn only_subscribed_broadcast_admits_without_query() {
    for id in [ConversationId::broadcast(None), team()] {
        let timelines = timelines();
        assert!(!timelines.enter(&user("al"), &id));
        let request = timelines.request(&id, 10).expect("a request");
        assert!(!timelines.apply_answer(&id, &request, &answer(7, &[0])));
        assert_eq!(timelines.enter(&user("bo"), &id), id.is_broadcast());
        let from = timelines.state.lock().groups[&id].users[&user("bo")].from;
        assert_eq!(from, id.is_broadcast().then_some(Seq(7)));
        timelines.reset(&id);
        assert!(!timelines.enter(&user("cy"), &id), "after a new leader");
    }
}
