//! Threads in a group, a direct conversation and posts, against an oracle. Users gain and lose access
//! while deliveries and timers lag, run in any order, and repeat.

mod oracle;
mod world;

use std::collections::BTreeSet;

use bytes::Bytes;
use carillon_core::command::{
    AddMembers, AnnotateMessage, ChangeAccount, ChangeFollowers, ChangeGroup, ChangeMessage,
    ChangeRelation, CreateGroup, HideMessages, JoinGroup, ModerateMessage, RemoveMembers,
    SendMessage, UpdateBlocker, UpdateContact,
};
use carillon_core::contacts::consent::Who;
use carillon_core::contacts::{
    BlockMode, ContactChange, ContactState, ContactStatus, RelationChange,
};
use carillon_core::feeds::FollowersChange;
use carillon_core::groups::settings::{
    GroupChange, GroupPermission, HistoryVisibility, JoinRule, SettingsChange,
};
use carillon_core::records::{BlockerRecord, ConversationKind};
use carillon_core::threads::ROW_KEPT_MS;
use carillon_core::timeline::annotations::{Annotation, Reaction};
use carillon_core::users::AccountChange;
use carillon_core::{
    ClientMessageId, Command, ConversationId, ConversationName, MessageId, Reply, RequestId, Seq,
    read,
};
use proptest::prelude::*;

use self::oracle::{Message, OWNER, PAIR, Parent, Thread};
use self::world::World;
use crate::model::USERS;
use crate::model::driver::user;

/// With more threads, each would get too few operations.
const THREADS_MAX: usize = 5;

/// What a user does in a thread. Each index counts modulo the number of its items.
#[derive(Clone, Debug)]
enum Action {
    Reply(Vec<u8>),
    /// The sender of the reply edits it.
    Edit(usize),
    /// The sender of the reply deletes it, or with true a moderator.
    Delete(usize, bool),
    React(usize, bool),
    Join,
    Leave,
    /// Reads through this many entries before the end.
    Read(u64),
    /// Hides the root, or with true all entries through it.
    Hide(bool),
    DeleteRoot,
}

/// A change of the access to a parent.
#[derive(Clone, Copy, Debug)]
enum Change {
    Add(u8),
    /// The owner removes a user, or with true the user leaves.
    Remove(u8, bool),
    ShowHistory(bool),
    BlockDirect(Option<BlockMode>),
    Follow(u8, bool),
    Private(bool),
    /// A user, whether the author is the blocker, and whether the block begins.
    Block(u8, bool, bool),
    Ban(bool),
}

#[derive(Clone, Debug)]
enum Op {
    Root(Parent, u8, Vec<u8>),
    Act(usize, u8, Action),
    Change(Change),
    /// Delivers some entries of a conversation, and with true advances its marker.
    Deliver(usize, u64, bool),
    Timer(usize),
    Repeat(usize),
    Crash,
    Tick,
    /// Ends all work, and lets half the life of a row pass.
    Wait,
}

fn any_op() -> impl Strategy<Value = Op> {
    let (index, flag, other) = (|| 0..60_usize, any::<bool>, || 1..USERS);
    let mentioned = || prop::collection::vec(0..USERS, 0..3);
    let action = prop_oneof![
        16 => mentioned().prop_map(Action::Reply),
        2 => index().prop_map(Action::Edit),
        4 => (index(), flag()).prop_map(|(at, flag)| Action::Delete(at, flag)),
        3 => (index(), flag()).prop_map(|(at, flag)| Action::React(at, flag)),
        3 => Just(Action::Join),
        3 => Just(Action::Leave),
        6 => (0..4_u64).prop_map(Action::Read),
        1 => flag().prop_map(Action::Hide),
        1 => Just(Action::DeleteRoot),
    ];
    let block = prop::sample::select(vec![
        None,
        None,
        Some(BlockMode::Reject),
        Some(BlockMode::Shadow),
    ]);
    let rarely = || prop::bool::weighted(0.3);
    let change = prop_oneof![
        5 => other().prop_map(Change::Add),
        3 => (other(), flag()).prop_map(|(who, flag)| Change::Remove(who, flag)),
        1 => prop::bool::weighted(0.7).prop_map(Change::ShowHistory),
        2 => block.prop_map(Change::BlockDirect),
        2 => (other(), flag()).prop_map(|(who, flag)| Change::Follow(who, flag)),
        1 => flag().prop_map(Change::Private),
        2 => (other(), flag(), rarely()).prop_map(|(who, by, is_on)| Change::Block(who, by, is_on)),
        1 => rarely().prop_map(Change::Ban),
    ];
    let parent = prop::sample::select(Parent::ALL.to_vec());
    prop_oneof![
        2 => (parent, 0..USERS, mentioned()).prop_map(|(to, who, named)| Op::Root(to, who, named)),
        30 => (index(), 0..USERS, action).prop_map(|(at, who, action)| Op::Act(at, who, action)),
        10 => change.prop_map(Op::Change),
        12 => (index(), 1..5_u64, flag()).prop_map(|(at, count, flag)| Op::Deliver(at, count, flag)),
        4 => index().prop_map(Op::Timer),
        3 => (0..1_000_usize).prop_map(Op::Repeat),
        1 => Just(Op::Crash),
        2 => Just(Op::Tick),
        1 => Just(Op::Wait),
    ]
}

/// A protobuf `Content` with a text and mentions.
fn content(text: &str, mentioned: &[u8]) -> Bytes {
    let field = |tag: u8, bytes: &[u8]| [&[tag, bytes.len() as u8], bytes].concat();
    let ids = mentioned.iter().map(|who| user(*who));
    let ids = ids.flat_map(|id| field(0x2a, id.as_bytes()));
    field(0x0a, text.as_bytes())
        .into_iter()
        .chain(ids)
        .collect()
}

fn set<T: Ord>(all: &mut BTreeSet<T>, one: T, is_in: bool) {
    if is_in {
        all.insert(one);
    } else {
        all.remove(&one);
    }
}

impl World {
    fn with_parents(is_large: bool, mentioned: &[u8]) -> World {
        let mut world = World::default();
        world.accept(CreateGroup {
            conversation: Parent::Group.id(),
            name: ConversationName::default(),
            creator: user(OWNER),
            members: (1..USERS).map(user).collect(),
            request_id: RequestId::copied("r").expect("an id"),
            kind: ConversationKind::Group,
            settings: Box::new(SettingsChange {
                large_group_threshold: is_large.then_some(3),
                ..SettingsChange::default()
            }),
            consent: None,
        });
        world.oracle.joined = (0..USERS).map(|who| (who, Seq(1))).collect();
        world.change(Change::ShowHistory(true));
        world.change(Change::Private(false));
        for parent in Parent::ALL {
            world.root(parent, 1, mentioned);
        }
        world
    }

    /// Sends a message to a parent or to one of its threads; none if it is rejected.
    fn send(
        &mut self,
        (conversation, parent): (ConversationId, Parent),
        sender: u8,
        mentioned: &[u8],
    ) -> Option<Message> {
        let id = format!("m{}", self.commands);
        let reply = self.apply(SendMessage {
            conversation,
            sender: user(sender),
            client_message_id: ClientMessageId::copied(&id).expect("an id"),
            content: content(&id, mentioned),
            can_message: Some(Who::Everyone),
            expiry: None,
            first_attempt: None,
            consenting: None,
        })?;
        let Reply::Sent(sent) = reply else {
            panic!("the reply to a message is {reply:?}");
        };
        Some(Message {
            seq: sent.seq,
            at: sent.at,
            sender,
            mentioned: mentioned.to_vec(),
            is_withheld: self.oracle.withholds(parent, sender).expect("no block"),
            is_deleted: false,
            reactors: BTreeSet::new(),
        })
    }

    fn root(&mut self, parent: Parent, sender: u8, mentioned: &[u8]) {
        let sender = if parent == Parent::Posts {
            OWNER
        } else {
            sender
        };
        if self.oracle.threads.len() < THREADS_MAX
            && let Some(root) = self.send((parent.id(), parent), sender, mentioned)
        {
            self.oracle.threads.push(Thread::new(parent, root));
        }
    }

    fn act(&mut self, index: usize, who: u8, action: &Action) {
        let thread = &self.oracle.threads[index];
        let (conversation, parent, root) = (thread.id.clone(), thread.parent, thread.root.seq);
        // Most users of the direct conversation are its own.
        let is_own = parent == Parent::Direct && who != OWNER;
        let who = if is_own {
            PAIR[usize::from(who % 2)]
        } else {
            who
        };
        let may_read = self.oracle.may_read(index, who);
        match *action {
            Action::Reply(ref mentioned) => {
                let reply = self.send((conversation, parent), who, mentioned);
                let may_reply = may_read && self.oracle.withholds(parent, who).is_some();
                assert_eq!(reply.is_some(), may_reply);
                if let Some(reply) = reply {
                    self.oracle.reply(index, reply);
                }
            }
            Action::Edit(at) | Action::Delete(at, _) | Action::React(at, _) => {
                if let Some(at) = at.checked_rem(thread.replies.len()) {
                    self.change_reply((index, at), who, action);
                }
            }
            Action::Join => {
                let reply = self.apply(JoinGroup {
                    conversation,
                    user: user(who),
                    message: Default::default(),
                    invite_code: Default::default(),
                });
                assert_eq!(reply.is_some(), may_read);
                self.oracle.admit(index, who);
            }
            Action::Leave => {
                let reply = self.apply(RemoveMembers {
                    conversation,
                    actor: user(who),
                    members: vec![user(who)],
                    banned_until: None,
                });
                assert_eq!(reply.is_some(), may_read);
                let thread = &mut self.oracle.threads[index];
                thread.remove(who);
                if may_read && !thread.has_replies() {
                    thread.declined.insert(who);
                }
            }
            Action::Read(rest) => {
                let end = read::timeline_end(&self.view, &conversation);
                self.mark_read(index, who, Seq(end.0.saturating_sub(rest)));
            }
            Action::Hide(_) if parent == Parent::Posts => {}
            Action::Hide(is_through) => {
                let reply = self.apply(HideMessages {
                    conversation: parent.id(),
                    user: user(who),
                    seqs: Vec::from_iter((!is_through).then_some(root)),
                    through: if is_through { root } else { Seq(0) },
                });
                if reply.is_some() {
                    self.oracle.hide((parent, root), who, is_through);
                }
            }
            Action::DeleteRoot => {
                self.accept(ModerateMessage {
                    conversation: parent.id(),
                    seq: root,
                    reactor: None,
                });
                self.oracle.threads[index].root.is_deleted = true;
            }
        }
    }

    fn change_reply(&mut self, (index, at): (usize, usize), who: u8, action: &Action) {
        let thread = &self.oracle.threads[index];
        let (conversation, reply) = (thread.id.clone(), &thread.replies[at]);
        let (seq, sender_reads) = (reply.seq, self.oracle.may_read(index, reply.sender));
        let change = |content| ChangeMessage {
            conversation: conversation.clone(),
            actor: user(reply.sender),
            seq,
            content,
            window_ms: u64::MAX,
        };
        match *action {
            Action::Delete(_, is_moderated) => {
                let may = is_moderated || sender_reads || thread.parent == Parent::Posts;
                let command = if is_moderated {
                    Command::from(ModerateMessage {
                        conversation: conversation.clone(),
                        seq,
                        reactor: None,
                    })
                } else {
                    Command::from(change(None))
                };
                assert_eq!(self.apply(command).is_some(), may);
                let reply = &mut self.oracle.threads[index].replies[at];
                reply.is_deleted |= may;
                reply.reactors.retain(|_| !may);
            }
            Action::React(_, is_set) => {
                let takes_back = !is_set && reply.reactors.contains(&who);
                let reply = self.apply(AnnotateMessage {
                    conversation,
                    actor: user(who),
                    seq,
                    annotation: Annotation::Reaction(Reaction::parse("+").expect("a reaction")),
                    is_set,
                    reactor: None,
                });
                assert!(takes_back || reply.is_none() || self.oracle.may_read(index, who));
                let is_changed =
                    matches!(reply, Some(Reply::MessageChanged(one)) if one.is_changed);
                assert!(is_changed || !takes_back, "user{who} takes back a reaction");
                if is_changed {
                    let reactors = &mut self.oracle.threads[index].replies[at].reactors;
                    set(reactors, who, is_set);
                }
            }
            _ => {
                let edit = change(Some(content(&self.commands.to_string(), &reply.mentioned)));
                assert!(self.apply(edit).is_none() || sender_reads);
            }
        }
    }

    fn change_followers(&mut self, change: FollowersChange) {
        let author = user(OWNER);
        self.accept(ChangeFollowers { author, change });
    }

    fn change(&mut self, change: Change) {
        // Only a return to the group is promised to revive nothing before the timers have run.
        if let Change::ShowHistory(true)
        | Change::Follow(_, true)
        | Change::Private(false)
        | Change::Block(_, _, false)
        | Change::Ban(false) = change
        {
            self.run_timers();
        }
        let (conversation, actor) = (Parent::Group.id(), user(OWNER));
        match change {
            Change::Add(who) => {
                let reply = self.apply(AddMembers {
                    conversation: conversation.clone(),
                    actor,
                    members: vec![user(who)],
                    consent: None,
                });
                if reply.is_some() {
                    let end = read::timeline_end(&self.view, &conversation);
                    self.oracle.joined.entry(who).or_insert(end);
                }
            }
            Change::Remove(who, leaves) => {
                self.apply(RemoveMembers {
                    conversation,
                    actor: if leaves { user(who) } else { actor },
                    members: vec![user(who)],
                    banned_until: None,
                });
                self.oracle.joined.remove(&who);
            }
            Change::ShowHistory(is_on) => {
                let history = [HistoryVisibility::FromJoin, HistoryVisibility::FromStart];
                self.accept(ChangeGroup {
                    conversation,
                    actor,
                    change: GroupChange::Settings(SettingsChange {
                        history_visibility: Some(history[usize::from(is_on)]),
                        ..SettingsChange::default()
                    }),
                });
                self.oracle.shows_history = is_on;
            }
            Change::BlockDirect(mode) => {
                self.accept(ChangeRelation {
                    conversation: Parent::Direct.id(),
                    actor: user(PAIR[1]),
                    change: RelationChange::Block(mode),
                });
                self.oracle.direct_block = mode;
            }
            Change::Follow(who, is_on) => {
                self.change_followers(if is_on {
                    FollowersChange::Add(vec![user(who)])
                } else {
                    FollowersChange::Unfollow(user(who))
                });
                set(&mut self.oracle.followers, who, is_on);
            }
            Change::Private(is_on) => {
                self.change_followers(FollowersChange::Rules {
                    join_rule: Some([JoinRule::Public, JoinRule::OnRequest][usize::from(is_on)]),
                    large_group_threshold: None,
                    reply_permission: Some(GroupPermission::Everyone),
                });
                self.oracle.is_private = is_on;
            }
            Change::Block(who, is_by_author, is_on) => self.block(who, is_by_author, is_on),
            Change::Ban(is_on) => {
                let ban = AccountChange::Ban {
                    until: None,
                    reason: Default::default(),
                };
                self.accept(ChangeAccount {
                    user: actor,
                    change: if is_on {
                        ban
                    } else {
                        AccountChange::Reactivate
                    },
                });
                self.change_followers(FollowersChange::Account);
                self.oracle.is_banned = is_on;
            }
        }
    }

    /// Stores a block in the author's shard.
    fn block(&mut self, who: u8, is_by_author: bool, is_blocking: bool) {
        let version = MessageId(self.commands);
        if is_by_author {
            self.accept(UpdateContact {
                user: user(OWNER),
                contact: user(who),
                change: ContactChange::Status(ContactStatus {
                    version,
                    state: ContactState::Stranger,
                    block_mode: is_blocking.then_some(BlockMode::Reject),
                }),
            });
        } else {
            self.accept(UpdateBlocker {
                user: user(OWNER),
                blocker: user(who),
                record: BlockerRecord {
                    version,
                    is_blocking,
                },
            });
        }
        set(&mut self.oracle.blocks, (who, is_by_author), is_blocking);
    }

    fn step(&mut self, op: &Op) {
        match *op {
            Op::Root(parent, who, ref mentioned) => self.root(parent, who, mentioned),
            Op::Act(at, who, ref action) => self.act(at % self.oracle.threads.len(), who, action),
            Op::Change(change) => self.change(change),
            Op::Deliver(at, count, advances) => {
                let undelivered = self.undelivered();
                if let Some(at) = at.checked_rem(undelivered.len()) {
                    self.deliver(&undelivered[at], count, advances);
                }
            }
            Op::Timer(at) => _ = self.run_timer(at),
            Op::Repeat(at) => {
                if let Some(at) = at.checked_rem(self.repeatable.len()) {
                    let (command, before) = (self.repeatable[at].clone(), self.view.clone());
                    // A timer may have been set again for the same time.
                    let is_timer = matches!(command, Command::RunTimer(_));
                    self.accept(command);
                    assert!(is_timer || self.view == before, "a repeated delivery");
                }
            }
            Op::Crash => self.dispatched.clear(),
            Op::Tick => self.elapsed_ms += 1,
            Op::Wait => {
                self.settle();
                // No command is under way for days.
                self.repeatable.clear();
                self.elapsed_ms += ROW_KEPT_MS / 2;
                self.expire_guests();
            }
        }
        self.oracle.remove_members_without_access();
        self.check();
    }
}

proptest! {
    #[test]
    fn threads_equal_their_oracle(
        is_large: bool,
        mentioned in prop::collection::vec(0..USERS, 0..3),
        ops in prop::collection::vec(any_op(), 0..150),
    ) {
        let mut world = World::with_parents(is_large, &mentioned);
        for op in &ops {
            world.step(op);
        }
        world.settle();
        world.read_all();
        for _ in 0..6 {
            world.step(&Op::Wait);
        }
        world.check_no_rows();
    }
}
