//! The model of grants, sanctions and the rules of a group: members invite, link, remove, mute and
//! write, while their roles and the rules change, and the application's moderators interfere.

use std::collections::BTreeSet;

use bytes::Bytes;
use carillon_core::command::{
    AddMembers, AdvanceOutbox, ChangeGroup, CreateGroup, EndGrants, JoinGroup, ModerateGroup,
    RemoveMembers, SendMessage, SetInviteCode,
};
use carillon_core::contacts::consent::{Consent, InviteCode};
use carillon_core::groups::joining::{JOIN_INTERVAL_MS, REJOIN_AFTER_MS};
use carillon_core::groups::settings::{
    GroupChange, GroupModeration, GroupPermission, GroupRules, HistoryVisibility, JoinRule, Role,
    SettingsChange,
};
use carillon_core::memory::MemoryView;
use carillon_core::read;
use carillon_core::records::{ConversationKind, ShardClock};
use carillon_core::timeline::partials::PartialAudience;
use carillon_core::users::credential::Credential;
use carillon_core::*;
use proptest::prelude::*;

use crate::baseline;

const USERS: usize = 5;
/// An encoded `Content` with `mentions_all`.
const MENTIONS_ALL: &[u8] = b"\x30\x01";

/// The user who acts; none: the application's moderators.
type Actor = Option<usize>;

#[derive(Clone, Debug)]
enum Op {
    Add(usize, usize),
    Invite(usize, usize),
    /// With the flag, the user has the invite code.
    Join(usize, bool),
    SetCode(usize),
    /// With the days of the ban.
    Remove(Actor, usize, Option<i64>),
    /// With the hours of the mute.
    Mute(Actor, usize, Option<i64>),
    SetRole(usize, Role),
    NewOwner(usize),
    /// Whether only admins add, list and mention all; whether the group is public; the slow mode.
    Rules([bool; 4], u32),
    /// Whether the group allows a preview, and whether new members see the whole history.
    Preview(bool, bool),
    EndGrants(usize),
    /// The credential with which the first user has invited the second one has ended.
    EndInvitation(usize, usize),
    /// With the flag, the message mentions all.
    Send(usize, bool),
    Wait(i64),
}

fn any_op() -> impl Strategy<Value = Op> {
    let user = || 0..USERS;
    let actor = || prop::option::weighted(0.7, 0..USERS);
    let length = || prop::option::of(1..4i64);
    let role = prop::sample::select(vec![Role::Member, Role::Admin, Role::Owner]);
    let flags = prop::array::uniform4(prop::bool::weighted(0.3));
    prop_oneof![
        6 => (user(), user()).prop_map(|(actor, user)| Op::Add(actor, user)),
        8 => (user(), user()).prop_map(|(actor, user)| Op::Invite(actor, user)),
        6 => (user(), any::<bool>()).prop_map(|(user, has_code)| Op::Join(user, has_code)),
        3 => user().prop_map(Op::SetCode),
        4 => (actor(), user(), length()).prop_map(|(actor, user, days)| Op::Remove(actor, user, days)),
        2 => user().prop_map(|user| Op::Remove(Some(user), user, None)),
        4 => (actor(), user(), length()).prop_map(|(actor, user, hours)| Op::Mute(actor, user, hours)),
        5 => (user(), role).prop_map(|(user, role)| Op::SetRole(user, role)),
        1 => user().prop_map(Op::NewOwner),
        3 => (flags, 0..3u32).prop_map(|(flags, minutes)| Op::Rules(flags, minutes * 60)),
        3 => prop::array::uniform2(prop::bool::weighted(0.8)).prop_map(|[allow, whole]| Op::Preview(allow, whole)),
        1 => user().prop_map(Op::EndGrants),
        1 => (user(), user()).prop_map(|(inviter, user)| Op::EndInvitation(inviter, user)),
        10 => (user(), any::<bool>()).prop_map(|(user, mentions_all)| Op::Send(user, mentions_all)),
        4 => prop_oneof![3 => 0..100_000i64, 1 => 0..2 * REJOIN_AFTER_MS].prop_map(Op::Wait),
    ]
}

fn id(user: usize) -> UserId {
    UserId::copied(&format!("u{user}")).expect("a valid id")
}

fn group() -> ConversationId {
    ConversationId::copied("team").expect("a valid id")
}

fn code(has_code: bool) -> InviteCode {
    InviteCode::parse(if has_code { "code" } else { "" }).expect("a valid code")
}

fn is_accepted(reply: &Reply) -> bool {
    !matches!(reply, Reply::Rejected(_))
}

/// A user. Times are in milliseconds since the start.
#[derive(Default)]
struct User {
    inviters: BTreeSet<usize>,
    /// The user has left, or was removed or invited.
    is_known: bool,
    has_left: bool,
    was_removed: bool,
    banned_until: i64,
    muted_until: i64,
    last_sent: Option<i64>,
    /// When the user last joined on their own.
    joined: Option<i64>,
}

/// It takes roles and rules from the core. The main model checks them.
#[derive(Default)]
struct Model {
    view: MemoryView,
    clock: ShardClock,
    now_ms: i64,
    users: [User; USERS],
    code_creator: Option<usize>,
}

impl Model {
    fn apply(&mut self, command: impl Into<Command>) -> Reply {
        let (before, end, now) = (self.view.clone(), self.end(), self.time(0));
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
        assert!(is_accepted(&effects.reply) || self.view == before);
        effects.reply
    }

    fn time(&self, after_ms: i64) -> TimestampMs {
        TimestampMs(MESSAGE_ID_EPOCH_MS + self.now_ms + after_ms)
    }

    fn end(&self) -> Seq {
        read::timeline_end(&self.view, &group())
    }

    fn rules(&self) -> GroupRules {
        let summary = read::conversation(&self.view, &group());
        summary.expect("the group exists").rules
    }

    fn role(&self, user: usize) -> Option<Role> {
        let access = crate::reader(&self.view, &group(), &id(user)).access();
        access.ok().map(|access| access.member.role)
    }

    fn owner(&self) -> Option<usize> {
        (0..USERS).find(|user| self.role(*user) == Some(Role::Owner))
    }

    fn is_admin(&self, user: usize) -> bool {
        self.role(user).is_some_and(|role| role != Role::Member)
    }

    fn is_muted(&self, user: usize) -> bool {
        self.now_ms < self.users[user].muted_until
    }

    fn may_add(&self, actor: usize, user: usize) -> bool {
        let rules = self.rules();
        let members_may = rules.add_members_permission == GroupPermission::Everyone
            && rules.list_members_permission == GroupPermission::Everyone
            && !self.users[user].was_removed;
        self.is_admin(actor) || (members_may && self.role(actor).is_some())
    }

    fn change(&mut self, actor: usize, change: GroupChange) -> Reply {
        self.apply(ChangeGroup {
            conversation: group(),
            actor: id(actor),
            change,
        })
    }

    /// Applies an action of the application's moderators, whose entries name no actor.
    fn moderate(&mut self, action: GroupModeration) -> Reply {
        let (conversation, end) = (group(), self.end());
        let reply = self.apply(ModerateGroup {
            conversation,
            action,
        });
        for seq in (end.0 + 1..=self.end().0).map(Seq) {
            let entry = read::unrestricted::message(&self.view, &group(), seq)
                .expect("the entry is stored");
            assert!(
                timeline::system_message::lacks_actor(&entry.content),
                "{entry:?}"
            );
        }
        reply
    }

    /// Only the mute and the last message outlast a return.
    fn enter(&mut self, user: usize) {
        self.users[user] = User {
            muted_until: self.users[user].muted_until,
            last_sent: self.users[user].last_sent,
            ..User::default()
        };
    }

    fn add(&mut self, actor: usize, user: usize, only_invites: bool) {
        let may = self.may_add(actor, user) && !self.is_muted(actor);
        let is_new = self.role(user).is_none();
        let reply = self.apply(AddMembers {
            conversation: group(),
            actor: id(actor),
            members: vec![id(user)],
            consent: only_invites.then(|| Consent {
                invite: vec![id(user)],
                withhold: Vec::new(),
                ..Consent::default()
            }),
        });
        let is_repeated = matches!(reply, Reply::Rejected(CommandError::InvitedTooOften { .. }));
        assert_eq!(is_accepted(&reply) || is_repeated, may, "{reply:?}");
        if !is_new || !is_accepted(&reply) {
            return;
        }
        if !only_invites {
            return self.enter(user);
        }
        // A repetition within a week adds no inviter. The model of consent checks that.
        if read::grantors(&self.view, &group(), &id(user), "")
            .contains(&(id(actor), Credential::Anonymous))
        {
            self.users[user].inviters.insert(actor);
        }
        self.users[user].is_known = true;
    }

    fn join(&mut self, user: usize, has_code: bool) {
        let (known, is_member) = (&self.users[user], self.role(user).is_some());
        let is_open = self.rules().join_rule == JoinRule::Public
            || (has_code && self.code_creator.is_some() && !known.was_removed);
        let is_early = known
            .joined
            .is_some_and(|at| self.now_ms < at + JOIN_INTERVAL_MS);
        let waits = is_early || self.now_ms < known.banned_until.max(known.muted_until);
        let may = is_member || !known.inviters.is_empty() || (is_open && !waits);
        let reply = self.apply(JoinGroup {
            conversation: group(),
            user: id(user),
            message: Default::default(),
            invite_code: code(has_code),
        });
        assert_eq!(is_accepted(&reply), may, "{reply:?}");
        if may && !is_member {
            self.enter(user);
            self.users[user].joined = Some(self.now_ms);
        }
    }

    fn remove(&mut self, actor: Actor, user: usize, days: Option<i64>) {
        let (was_member, is_public) = (
            self.role(user).is_some(),
            self.rules().join_rule == JoinRule::Public,
        );
        let is_sanction = actor.is_none_or(|actor| actor != user && self.is_admin(actor));
        let banned_until = days.map(|days| self.time(days * REJOIN_AFTER_MS));
        let reply = match actor {
            Some(actor) => self.apply(RemoveMembers {
                conversation: group(),
                actor: id(actor),
                members: vec![id(user)],
                banned_until,
            }),
            None => self.moderate(GroupModeration::Remove {
                member: id(user),
                banned_until,
            }),
        };
        if !is_accepted(&reply) {
            let needs_owner = reply == Reply::Rejected(CommandError::OwnerRequired);
            return assert!(actor.is_some() || needs_owner, "{reply:?}");
        }
        assert_eq!(self.role(user), None);
        let known = &mut self.users[user];
        known.inviters.clear();
        known.is_known |= was_member || (actor.is_none() && days.is_some());
        known.has_left |= actor == Some(user);
        if is_sanction && (was_member || known.has_left || (known.is_known && days.is_some())) {
            let days = days.unwrap_or(i64::from(is_public));
            known.was_removed = true;
            known.banned_until = known.banned_until.max(self.now_ms + days * REJOIN_AFTER_MS);
        }
    }

    fn mute(&mut self, actor: Actor, user: usize, hours: Option<i64>) {
        let length_ms = hours.map(|hours| hours * 3_600_000);
        let (member, until) = (id(user), length_ms.map(|ms| self.time(ms)));
        let reply = match actor {
            Some(actor) => self.change(actor, GroupChange::Mute { member, until }),
            None => self.moderate(GroupModeration::Mute { member, until }),
        };
        assert!(actor.is_some() || is_accepted(&reply) == self.role(user).is_some());
        if is_accepted(&reply) {
            self.users[user].muted_until = self.now_ms + length_ms.unwrap_or_default();
        }
    }

    /// A piece fails like its message, and otherwise reaches exactly the members.
    fn check_piece(&self, message: &SendMessage, error: Option<&CommandError>) {
        let ids = (&message.sender, &message.client_message_id);
        let found = PartialAudience::of(&self.view, &message.conversation, ids, None, self.time(0));
        assert_eq!(found.as_ref().err(), error);
        if let Ok(audience) = found {
            let audience = audience.expect("an unfinished message");
            for user in 0..USERS {
                assert_eq!(
                    audience.includes(&self.view, &id(user)),
                    self.role(user).is_some()
                );
            }
        }
    }

    fn send(&mut self, user: usize, mentions_all: bool) {
        let (rules, known, is_admin) = (self.rules(), &self.users[user], self.is_admin(user));
        let at = |ms: i64| TimestampMs(MESSAGE_ID_EPOCH_MS + ms);
        let is_slow = rules.slow_mode_s > 0 && !is_admin;
        let pause_end = known
            .last_sent
            .map(|sent| sent + i64::from(rules.slow_mode_s) * 1_000);
        let may_mention = is_admin || rules.mention_all_permission == GroupPermission::Everyone;
        let error = if self.role(user).is_none() {
            Some(CommandError::NotAMember)
        } else if self.now_ms < known.muted_until {
            Some(CommandError::Muted {
                until: at(known.muted_until),
            })
        } else if mentions_all && !may_mention {
            Some(CommandError::InsufficientRole)
        } else {
            let until = pause_end.filter(|end| is_slow && self.now_ms < *end);
            until.map(|until| CommandError::SlowMode { until: at(until) })
        };
        let message = SendMessage {
            conversation: group(),
            sender: id(user),
            client_message_id: ClientMessageId::copied(&self.end().to_string())
                .expect("a valid id"),
            content: if mentions_all {
                Bytes::from_static(MENTIONS_ALL)
            } else {
                Bytes::new()
            },
            can_message: None,
            expiry: None,
            first_attempt: None,
            consenting: None,
        };
        if !mentions_all {
            self.check_piece(&message, error.as_ref());
        }
        let reply = self.apply(message.clone());
        if let Some(error) = error {
            return assert_eq!(reply, Reply::Rejected(error));
        }
        assert!(matches!(reply, Reply::Sent(_)), "{reply:?}");
        let retry = self.apply(message);
        assert!(
            matches!(&retry, Reply::Sent(sent) if sent.duplicate),
            "{retry:?}"
        );
        if is_slow {
            self.users[user].last_sent = Some(self.now_ms);
        }
    }

    fn set_rules(&mut self, owner: usize, [add, list, mention, is_public]: [bool; 4], slow: u32) {
        let permission = |only_admins: bool| {
            Some(if only_admins {
                GroupPermission::Admins
            } else {
                GroupPermission::Everyone
            })
        };
        let change = SettingsChange {
            add_members_permission: permission(add),
            list_members_permission: permission(list),
            mention_all_permission: permission(mention),
            join_rule: Some(if is_public {
                JoinRule::Public
            } else {
                JoinRule::Invite
            }),
            slow_mode_s: Some(slow),
            ..SettingsChange::default()
        };
        let before = self.rules();
        self.change(owner, GroupChange::Settings(change));
        if self.is_muted(owner) {
            return assert_eq!(self.rules(), before);
        }
        assert_eq!(self.rules().slow_mode_s, slow);
        for user in 0..USERS {
            let is_hidden = !crate::reader(&self.view, &group(), &id(user)).sees_members();
            assert_eq!(is_hidden, list && !self.is_admin(user));
        }
    }

    fn set_preview(&mut self, owner: usize, allow: bool, shows_whole_history: bool) {
        let change = SettingsChange {
            allow_preview: Some(allow),
            history_visibility: Some(if shows_whole_history {
                HistoryVisibility::FromStart
            } else {
                HistoryVisibility::FromJoin
            }),
            ..SettingsChange::default()
        };
        self.change(owner, GroupChange::Settings(change));
        assert!(self.is_muted(owner) || self.rules().allow_preview == allow);
    }

    /// A user outside of the group reads it exactly if it has a preview, and has not removed them.
    fn check_previews(&self) {
        let rules = self.rules();
        let has_preview = rules.allow_preview
            && rules.join_rule == JoinRule::Public
            && rules.history_visibility == HistoryVisibility::FromStart
            && self.owner().is_some();
        for user in (0..USERS).filter(|user| self.role(*user).is_none()) {
            let (known, group, id) = (&self.users[user], group(), id(user));
            let rejoins_at = known.joined.map_or(0, |at| at + JOIN_INTERVAL_MS);
            let waits = self.now_ms < rejoins_at.max(known.banned_until).max(known.muted_until);
            let reader = read::Reader::new(&self.view, &group, &id, self.time(0));
            let may_read = reader.with_preview(true).may_read(Seq(1));
            assert_eq!(
                may_read,
                has_preview && !(known.was_removed && waits),
                "{id}"
            );
        }
    }

    fn run(&mut self, op: Op, owner: usize) {
        match op {
            Op::Add(actor, user) => self.add(actor, user, false),
            Op::Invite(actor, user) => self.add(actor, user, true),
            Op::Join(user, has_code) => self.join(user, has_code),
            Op::SetCode(actor) => {
                let reply = self.apply(SetInviteCode {
                    credential: Credential::Anonymous,
                    conversation: group(),
                    actor: id(actor),
                    invite_code: code(true),
                });
                if is_accepted(&reply) {
                    self.code_creator = Some(actor);
                }
            }
            Op::Remove(actor, user, days) => self.remove(actor, user, days),
            Op::Mute(actor, user, hours) => self.mute(actor, user, hours),
            Op::SetRole(user, role) => {
                self.change(
                    owner,
                    GroupChange::Role {
                        member: id(user),
                        role,
                    },
                );
            }
            Op::NewOwner(user) => {
                self.moderate(GroupModeration::NewOwner(id(user)));
                assert_eq!(self.owner(), Some(self.role(user).map_or(owner, |_| user)));
                assert!(self.is_admin(owner));
            }
            Op::Rules(flags, slow_mode_s) => self.set_rules(owner, flags, slow_mode_s),
            Op::Preview(allow, whole) => self.set_preview(owner, allow, whole),
            Op::EndGrants(user) => {
                self.apply(EndGrants {
                    conversation: group(),
                    grantor: id(user),
                    invitee: None,
                });
                self.code_creator.take_if(|creator| *creator == user);
                for known in &mut self.users {
                    known.inviters.remove(&user);
                }
            }
            Op::EndInvitation(inviter, user) => {
                self.apply(EndGrants {
                    conversation: group(),
                    grantor: id(inviter),
                    invitee: Some(id(user)),
                });
                self.users[user].inviters.remove(&inviter);
            }
            Op::Send(user, mentions_all) => self.send(user, mentions_all),
            Op::Wait(ms) => self.now_ms += ms,
        }
        if let Some(new) = self.owner().filter(|new| *new != owner) {
            self.users[new].muted_until = 0;
        }
        let items = vec![(group(), self.end())];
        self.apply(AdvanceOutbox { items });
        self.check_previews();
    }

    /// Ends each grant whose grantor could not make it now, and compares the others.
    fn check_grants(&mut self) {
        self.code_creator = self.code_creator.filter(|creator| self.is_admin(*creator));
        let creator = read::invite_code(&self.view, &group()).map(|known| known.creator);
        assert_eq!(creator, self.code_creator.map(id));
        for user in 0..USERS {
            let mut inviters = self.users[user].inviters.clone();
            inviters.retain(|inviter| self.may_add(*inviter, user));
            let expected: Vec<UserId> = inviters.iter().copied().map(id).collect();
            let stored = read::grantors(&self.view, &group(), &id(user), "");
            let stored: Vec<UserId> = stored.into_iter().map(|(inviter, _)| inviter).collect();
            assert_eq!(stored, expected, "the inviters of u{user}");
            let offer = read::offer(&self.view, &group(), &id(user));
            assert!(offer.is_none_or(|offer| expected.contains(&offer.inviter)));
            self.users[user].inviters = inviters;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn grants_end_with_their_right_and_only_moderators_lift_sanctions(
        threshold in prop::sample::select(vec![0, 2, 500]),
        ops in prop::collection::vec(any_op(), 1..100),
    ) {
        let mut model = Model::default();
        model.apply(CreateGroup {
            conversation: group(),
            name: ConversationName::default(),
            creator: id(0),
            members: vec![id(1), id(2)],
            request_id: RequestId::copied("request").expect("a valid id"),
            kind: ConversationKind::Group,
            settings: Box::new(SettingsChange {
                large_group_threshold: Some(threshold),
                ..SettingsChange::default()
            }),
            consent: None,
        });
        for op in ops {
            let Some(owner) = model.owner() else {
                break;
            };
            model.run(op, owner);
            model.check_grants();
        }
        for _attempt in 0..2 {
            prop_assert!(is_accepted(&model.moderate(GroupModeration::Delete)));
            prop_assert_eq!(model.owner(), None);
        }
    }
}
