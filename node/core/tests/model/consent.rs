//! The model of consent: users block each other, choose who may add them, and add, invite, remove
//! and join each other in one group. The steps are those of a gateway, and the fan-out lags.

use std::collections::{BTreeMap, BTreeSet};

use carillon_core::command::{
    AddMembers, AdvanceOutbox, ChangeGroup, ChangeUserSettings, CreateGroup, DeclineInvitation,
    Deliver, JoinGroup, RemoveMembers, SetInviteCode, SpendBudget, UpdateContact,
};
use carillon_core::contacts::consent::{
    Admission, BUDGET_PERIOD_MS, Consent, InviteCode, REPEAT_PERIOD_MS, Who,
};
use carillon_core::contacts::{BlockMode, ContactChange, ContactState, ContactStatus};
use carillon_core::groups::joining::JOIN_INTERVAL_MS;
use carillon_core::groups::settings::{GroupChange, Role, SettingsChange};
use carillon_core::memory::MemoryView;
use carillon_core::read;
use carillon_core::records::{ConversationKind, ShardClock};
use carillon_core::timeline::delivery::DeliveryInfo;
use carillon_core::users::budget::Expense;
use carillon_core::users::credential::Credential;
use carillon_core::users::settings::UserSettingsChange;
use carillon_core::*;
use proptest::prelude::*;

use crate::baseline;

const USERS: usize = 6;
const BUDGET: usize = 3;

#[derive(Clone, Debug)]
enum Op {
    Add(usize, BTreeSet<usize>),
    Remove(usize, BTreeSet<usize>),
    Leave(usize),
    /// With the flag, the user has the invite code.
    Join(usize, bool),
    SetCode(bool),
    /// The first user's record of the second one: whether they are a contact, and blocked.
    Relate(usize, usize, bool, bool),
    Choose(usize, Who),
    FanOut,
    Wait(i64),
    Delete,
}

fn any_op() -> impl Strategy<Value = Op> {
    let some = || prop::collection::btree_set(0..USERS, 1..4);
    let who = prop::sample::select(vec![Who::Everyone, Who::Contacts, Who::Nobody]);
    prop_oneof![
        40 => (0..USERS, some()).prop_map(|(actor, users)| Op::Add(actor, users)),
        10 => (0..USERS, some()).prop_map(|(actor, users)| Op::Remove(actor, users)),
        10 => (1..USERS).prop_map(Op::Leave),
        15 => (0..USERS, any::<bool>()).prop_map(|(user, has_code)| Op::Join(user, has_code)),
        4 => any::<bool>().prop_map(Op::SetCode),
        20 => (0..USERS, 0..USERS, any::<(bool, bool)>())
            .prop_map(|(user, other, (is_contact, blocks))| Op::Relate(user, other, is_contact, blocks)),
        10 => (0..USERS, who).prop_map(|(user, who)| Op::Choose(user, who)),
        15 => Just(Op::FanOut),
        8 => (0..BUDGET_PERIOD_MS).prop_map(Op::Wait),
        3 => (0..REPEAT_PERIOD_MS).prop_map(Op::Wait),
        1 => Just(Op::Delete),
    ]
}

fn id(user: usize) -> UserId {
    UserId::copied(&format!("u{user}")).expect("a valid id")
}

fn ids<'a>(users: impl IntoIterator<Item = &'a usize>) -> Vec<UserId> {
    users.into_iter().copied().map(id).collect()
}

fn group() -> ConversationId {
    ConversationId::copied("team").expect("a valid id")
}

fn code(is_set: bool) -> InviteCode {
    InviteCode::parse(if is_set { "code" } else { "" }).expect("a valid code")
}

#[derive(Default)]
struct User {
    can_add: Who,
    contacts: BTreeSet<usize>,
    blocks: BTreeSet<usize>,
    contacted: BTreeSet<usize>,
    /// When the budget's period began, and how much of it is spent.
    budget: Option<(i64, usize)>,
    has_left: bool,
    was_removed: bool,
    /// When the user began their last membership; none if a member added them.
    joined_at: Option<i64>,
    /// The user was ever a member, or invited by a member whom they did not block.
    may_know_group: bool,
    /// For each inviter since the user was a member: the time, and whether the user blocked them.
    inviters: BTreeMap<usize, (i64, bool)>,
}

struct Invitation {
    /// The inviters, each with whether the user blocked them. The members see the last one.
    inviters: Vec<(usize, bool)>,
    /// The inviter whom the user sees; none if the user cannot accept.
    offered_by: Option<usize>,
}

impl Invitation {
    fn last(&self) -> usize {
        self.inviters.last().expect("an inviter").0
    }

    /// Takes inviters out. Returns whether the invitation stays.
    fn keep_without(&mut self, former: &BTreeSet<usize>) -> bool {
        self.inviters.retain(|(user, _)| !former.contains(user));
        if self.offered_by.is_some_and(|user| former.contains(&user)) {
            let next = self.inviters.iter().find(|(_, is_blocked)| !is_blocked);
            self.offered_by = next.map(|(user, _)| *user);
            return self.offered_by.is_some();
        }
        !self.inviters.is_empty()
    }
}

#[derive(Default)]
struct Model {
    view: MemoryView,
    clock: ShardClock,
    now_ms: i64,
    version: u64,
    users: [User; USERS],
    members: BTreeSet<usize>,
    invitations: BTreeMap<usize, Invitation>,
    code_creator: Option<usize>,
}

impl Model {
    fn new(large_group_threshold: u32) -> Model {
        let mut model = Model::default();
        model.apply(CreateGroup {
            conversation: group(),
            name: ConversationName::default(),
            creator: id(0),
            members: Vec::new(),
            request_id: RequestId::copied("request").expect("a valid id"),
            kind: ConversationKind::Group,
            settings: Box::new(SettingsChange {
                large_group_threshold: Some(large_group_threshold),
                ..SettingsChange::default()
            }),
            consent: Some(Consent::default()),
        });
        model.enter(0);
        model
    }

    fn apply(&mut self, command: impl Into<Command>) -> Reply {
        let now = TimestampMs(MESSAGE_ID_EPOCH_MS + self.now_ms);
        let end = self.end();
        let command = command.into();
        let shard = baseline::Shard::whole(ShardId(1), self.clock);
        baseline::record(&self.view, shard, (crate::newest_batch(), now), &command);
        let mut cx = ApplyContext::new(ShardId(1), SlotRange::ALL, now, &mut self.clock)
            .with_batch_context(crate::newest_batch());
        let effects = apply(&mut self.view, &mut cx, command);
        let reported = match effects.side_effect {
            Some(SideEffect::Stored { .. }) => 1,
            Some(SideEffect::StoredAfterSystemMessage { .. }) => 2,
            _ => 0,
        };
        assert_eq!(
            self.end().0,
            end.0 + reported,
            "the fan-out learns of each entry"
        );
        effects.reply
    }

    fn end(&self) -> Seq {
        read::conversation(&self.view, &group()).map_or(Seq(0), |summary| summary.last_seq)
    }

    fn owner(&self) -> Option<usize> {
        (0..USERS).find(|user| {
            let membership = crate::reader(&self.view, &group(), &id(*user)).access();
            matches!(membership, Ok(access) if access.member.role == Role::Owner)
        })
    }

    fn can_accept(&self, user: usize) -> bool {
        self.offered_by(user).is_some()
    }

    fn offered_by(&self, user: usize) -> Option<usize> {
        self.invitations.get(&user)?.offered_by
    }

    /// If `actor` has invited `user` within a week: whether the user blocked them then.
    fn recent_invitation(&self, actor: usize, user: usize) -> Option<bool> {
        let (at, was_blocked) = self.users[user].inviters.get(&actor)?;
        (self.now_ms - at < REPEAT_PERIOD_MS).then_some(*was_blocked)
    }

    fn invite(&mut self, actor: usize, user: usize) {
        let is_blocked = self.users[user].blocks.contains(&actor);
        let recent = self.recent_invitation(actor, user);
        let reaches = !is_blocked && !self.can_accept(user) && recent != Some(false);
        let known = self.invitations.get(&user);
        if !reaches && known.is_some_and(|known| recent.is_some() || known.last() == actor) {
            return;
        }
        let mut inviters = known.map_or(Vec::new(), |known| known.inviters.clone());
        inviters.retain(|(other, _)| *other != actor);
        inviters.push((actor, is_blocked));
        let invitation = Invitation {
            inviters,
            offered_by: self.offered_by(user).or(reaches.then_some(actor)),
        };
        self.invitations.insert(user, invitation);
        let user = &mut self.users[user];
        user.inviters.insert(actor, (self.now_ms, is_blocked));
        user.may_know_group |= reaches;
    }

    fn decline(&mut self, user: usize) {
        self.invitations.remove(&user);
        self.users[user].has_left = true;
    }

    fn enter(&mut self, user: usize) {
        self.members.insert(user);
        self.invitations.remove(&user);
        let user = &mut self.users[user];
        (user.has_left, user.was_removed, user.may_know_group) = (false, false, true);
        user.inviters.clear();
        user.joined_at = None;
    }

    /// Returns whether the budget was large enough.
    fn spend(&mut self, actor: usize, others: &BTreeSet<usize>) -> bool {
        let reply = self.apply(SpendBudget {
            user: id(actor),
            expense: Expense::Contacts(ids(others)),
            per_day: BUDGET as u64,
        });
        let (now_ms, user) = (self.now_ms, &mut self.users[actor]);
        let strangers: Vec<usize> = others
            .difference(&user.contacted)
            .copied()
            .filter(|other| *other != actor)
            .collect();
        let period = user
            .budget
            .filter(|(since, _)| now_ms - since < BUDGET_PERIOD_MS);
        let (since, spent) = period.unwrap_or((now_ms, 0));
        let is_enough = spent + strangers.len() <= BUDGET;
        assert_eq!(reply == Reply::Done, is_enough, "{reply:?}");
        if is_enough && !strangers.is_empty() {
            user.budget = Some((since, spent + strangers.len()));
            user.contacted.extend(strangers);
        }
        is_enough
    }

    fn add(&mut self, actor: usize, users: &BTreeSet<usize>) {
        let candidates = users - &self.members;
        if self.members.contains(&actor) && !self.spend(actor, &candidates) {
            return;
        }
        let mut consent = Consent::default();
        for user in ids(users) {
            match read::admission(&self.view, &user, &id(actor), Who::Everyone) {
                Admission::Add => {}
                Admission::Invite => consent.invite.push(user),
                Admission::Withhold => consent.withhold.push(user),
            }
        }
        let reply = self.apply(AddMembers {
            conversation: group(),
            actor: id(actor),
            members: ids(users),
            consent: Some(consent),
        });
        let (added, invited): (Vec<usize>, Vec<usize>) = candidates.iter().partition(|user| {
            let user = &self.users[**user];
            let is_allowed = match user.can_add {
                Who::Everyone => true,
                Who::Contacts => user.contacts.contains(&actor),
                Who::Nobody => false,
            };
            is_allowed && !user.blocks.contains(&actor) && !user.has_left
        });
        let is_repeated = invited.iter().any(|user| {
            !self.invitations.contains_key(user) && self.recent_invitation(actor, *user).is_some()
        });
        let undoes_removal =
            self.owner() != Some(actor) && users.iter().any(|user| self.users[*user].was_removed);
        let reply = match reply {
            Reply::Rejected(CommandError::NotAMember) if !self.members.contains(&actor) => return,
            Reply::Rejected(CommandError::UserRemoved { .. }) if undoes_removal => return,
            other if undoes_removal => panic!("a member has added a removed user: {other:?}"),
            Reply::Rejected(CommandError::InvitedTooOften { .. }) if is_repeated => return,
            Reply::Rejected(CommandError::NotDeliveredYet) => return,
            Reply::GroupChanged(reply) if self.members.contains(&actor) && !is_repeated => reply,
            other => panic!("unexpected reply to an addition: {other:?}"),
        };
        assert_eq!((reply.changed, reply.invited), (ids(&added), ids(&invited)));
        assert_eq!(reply.summary.last_seq, self.end());
        added.into_iter().for_each(|user| self.enter(user));
        invited
            .into_iter()
            .for_each(|user| self.invite(actor, user));
    }

    fn remove(&mut self, actor: usize, users: &BTreeSet<usize>) {
        let is_owner = self.owner() == Some(actor);
        let reply = self.apply(RemoveMembers {
            conversation: group(),
            actor: id(actor),
            members: ids(users),
            banned_until: None,
        });
        if self.can_accept(actor) && users.iter().eq([&actor]) {
            assert!(
                matches!(reply, Reply::GroupChanged(reply) if reply.summary.last_seq == Seq(0))
            );
            return self.decline(actor);
        }
        if !self.members.contains(&actor) {
            return assert_eq!(reply, Reply::Rejected(CommandError::NotAMember));
        }
        let has_invited = |user| {
            self.invitations
                .get(user)
                .is_some_and(|known| known.last() == actor && known.inviters.len() == 1)
        };
        if !is_owner && !users.iter().all(|user| *user == actor || has_invited(user)) {
            return assert_eq!(reply, Reply::Rejected(CommandError::InsufficientRole));
        }
        if is_owner && reply == Reply::Rejected(CommandError::OwnerRequired) {
            return;
        }
        let former = users & &self.members;
        self.invitations
            .retain(|_, known| known.keep_without(&former));
        self.code_creator
            .take_if(|creator| former.contains(&*creator));
        for user in users {
            self.invitations.remove(user);
            if self.members.remove(user) {
                self.users[*user].has_left = *user == actor;
                self.users[*user].was_removed = *user != actor;
            } else if is_owner && self.users[*user].has_left {
                self.users[*user].was_removed = true;
            }
        }
    }

    fn join(&mut self, user: usize, has_code: bool) {
        let reply = self.apply(JoinGroup {
            conversation: group(),
            user: id(user),
            message: Default::default(),
            invite_code: code(has_code),
        });
        let by_code = has_code && self.code_creator.is_some() && !self.users[user].was_removed;
        let may_join = self.members.contains(&user)
            || self.can_accept(user)
            || (by_code && !self.members.is_empty());
        let is_member = self.members.contains(&user);
        let joined_at = self.users[user].joined_at;
        let is_early = !is_member
            && !self.can_accept(user)
            && joined_at.is_some_and(|at| self.now_ms < at + JOIN_INTERVAL_MS);
        match reply {
            Reply::GroupChanged(_) if is_member => {}
            Reply::GroupChanged(_) if may_join && !is_early => {
                self.enter(user);
                self.users[user].joined_at = Some(self.now_ms);
            }
            Reply::Rejected(CommandError::JoinRequestRejected { .. }) if may_join && is_early => {}
            Reply::Rejected(CommandError::NotDeliveredYet) if may_join => {}
            Reply::Rejected(CommandError::NotAMember) if !may_join => {}
            other => panic!("unexpected reply to a user who joins: {other:?}"),
        }
    }

    fn relate(&mut self, user: usize, other: usize, is_contact: bool, blocks: bool) {
        self.version += 1;
        self.apply(UpdateContact {
            user: id(user),
            contact: id(other),
            change: ContactChange::Status(ContactStatus {
                version: MessageId(self.version),
                state: if is_contact {
                    ContactState::Contact
                } else {
                    ContactState::Stranger
                },
                block_mode: blocks.then_some(BlockMode::Shadow),
            }),
        });
        if blocks {
            self.apply(DeclineInvitation {
                conversation: group(),
                user: id(user),
                inviter: id(other),
            });
            if self.offered_by(user) == Some(other) {
                self.decline(user);
            }
        }
        let user = &mut self.users[user];
        for (set, is_in) in [(&mut user.contacts, is_contact), (&mut user.blocks, blocks)] {
            set.remove(&other);
            set.extend(is_in.then_some(other));
        }
    }

    /// Delivers all entries twice, and compares the users' rows.
    fn fan_out(&mut self) {
        let delivered = read::outbox_marker(&self.view, &group()).unwrap_or(self.end());
        let entries = delivered.0 + 1..=self.end().0;
        for seq in entries.clone().chain(entries).map(Seq) {
            let message = read::unrestricted::message(&self.view, &group(), seq)
                .expect("the entry is stored");
            let recipients = read::recipients(&self.view, &group(), seq);
            let leaving = recipients.iter().filter(|(_, leaves)| *leaves);
            self.apply(Deliver {
                conversation: group(),
                seq,
                at: message.at,
                delivery_info: DeliveryInfo::of(&message),
                sender: message.sender,
                countable: message.countable,
                leaving: leaving.map(|(user, _)| user.clone()).collect(),
                users: recipients.into_iter().map(|(user, _)| user).collect(),
            });
        }
        let items = vec![(group(), self.end())];
        self.apply(AdvanceOutbox { items });
        for user in 0..USERS {
            let row = read::row(&self.view, &id(user), &group());
            assert!(row.is_none() || self.users[user].may_know_group, "u{user}");
            let shown = row.map_or((false, false), |row| (row.is_listed(), row.is_invited));
            assert_eq!(
                shown,
                (self.members.contains(&user), self.can_accept(user)),
                "u{user}"
            );
        }
    }

    fn run(&mut self, op: Op) {
        match (op, self.owner()) {
            (Op::Add(actor, users), _) => self.add(actor, &users),
            (Op::Remove(actor, users), _) => self.remove(actor, &users),
            (Op::Leave(user), _) => self.remove(user, &[user].into()),
            (Op::Join(user, has_code), _) => self.join(user, has_code),
            (Op::Relate(user, other, is_contact, blocks), _) => {
                self.relate(user, other, is_contact, blocks)
            }
            (Op::Choose(user, who), _) => {
                let change = UserSettingsChange {
                    can_add: Some(who),
                    ..UserSettingsChange::default()
                };
                self.apply(ChangeUserSettings {
                    user: id(user),
                    change,
                });
                self.users[user].can_add = who;
            }
            (Op::FanOut, _) => self.fan_out(),
            (Op::Wait(ms), _) => self.now_ms += ms,
            (Op::SetCode(is_set), Some(owner)) => {
                self.apply(SetInviteCode {
                    credential: Credential::Anonymous,
                    conversation: group(),
                    actor: id(owner),
                    invite_code: code(is_set),
                });
                self.code_creator = is_set.then_some(owner);
            }
            (Op::Delete, Some(owner)) => {
                self.apply(ChangeGroup {
                    conversation: group(),
                    actor: id(owner),
                    change: GroupChange::Delete,
                });
                self.members.clear();
            }
            (Op::SetCode(_) | Op::Delete, None) => {}
        }
        if self.members.is_empty() {
            self.invitations.clear();
        }
        let members = read::members_page(&self.view, &group(), None, USERS).items;
        assert_eq!(
            members
                .into_iter()
                .map(|(user, _)| user)
                .collect::<Vec<_>>(),
            ids(&self.members)
        );
        let stored = read::invitations(&self.view, &group(), None, USERS).items;
        let stored = stored.into_iter().map(|(user, record)| {
            (
                user,
                record.last().user.clone(),
                record.offer.map(|offer| offer.inviter),
            )
        });
        let expected = self
            .invitations
            .iter()
            .map(|(user, known)| (id(*user), id(known.last()), known.offered_by.map(id)));
        assert_eq!(stored.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    }
}

proptest! {
    #[test]
    fn users_are_in_a_group_only_with_their_consent(
        threshold in prop::sample::select(vec![0, 2, 500]),
        ops in prop::collection::vec(any_op(), 1..120),
    ) {
        let mut model = Model::new(threshold);
        ops.into_iter().for_each(|op| model.run(op));
        model.fan_out();
    }
}
