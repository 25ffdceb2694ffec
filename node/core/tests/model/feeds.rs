//! Feeds against a naive merge of all posts. Authors cross the threshold in both directions, and the
//! fan-out lags, crashes and repeats entries, also between the pages of one listing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{
    AddMembers, AdvanceOutbox, ChangeAccount, ChangeFollowers, ChangeMessage, CreateGroup, Deliver,
    EraseConsentRecords, ImportMessage, ModerateMessage, RemoveMembers, SendMessage, UpdateBlocker,
    UpdateContact, UpdateFollow,
};
use carillon_core::contacts::{BlockMode, ContactChange, ContactState, ContactStatus};
use carillon_core::feeds::FollowersChange;
use carillon_core::groups::settings::{HistoryVisibility, JoinRule, SettingsChange};
use carillon_core::keys::{self, ConversationKeys, UserKeys};
use carillon_core::memory::MemoryView;
use carillon_core::read::{self, FeedQuery};
use carillon_core::records::{BlockerRecord, ConversationKind, FollowState, ShardClock};
use carillon_core::users::AccountChange;
use carillon_core::{
    ApplyContext, ClientMessageId, Command, ConversationId, ConversationName, MESSAGE_ID_EPOCH_MS,
    MessageId, Reply, RequestId, Seq, ShardId, SlotRange, TimestampMs, UserId, apply,
};
use proptest::prelude::*;

use crate::baseline;

/// The number of users. A source is the number of an author, or [`CHANNEL`].
const USERS: u16 = 5;
const CHANNEL: u16 = u16::MAX;
/// The user who writes to the channel.
const OWNER: u16 = 0;

fn user(number: u16) -> UserId {
    UserId::copied(&format!("user{number}")).expect("an id")
}

fn conversation(source: u16) -> ConversationId {
    match source {
        CHANNEL => ConversationId::copied("news").expect("an id"),
        author => ConversationId::posts(&user(author)),
    }
}

fn writer(source: u16) -> UserId {
    user(if source == CHANNEL { OWNER } else { source })
}

/// A reader and a source.
type Pair = (u16, u16);

#[derive(Clone, Debug)]
enum Op {
    Post(u16),
    /// Deletes the message with this index, modulo their number.
    Delete(usize),
    Follow(Pair),
    Unfollow(Pair),
    Approve(Pair),
    Add(Pair),
    /// The second half of `AddFollowers`, which other changes may have overtaken.
    Update(Pair),
    Remove(Pair),
    Rules(u16, JoinRule, u32),
    Block(Pair, bool),
    Ban(u16, bool),
    /// Joins the channel, or leaves it.
    Channel(u16, bool),
    /// Delivers this number of entries of a source.
    Deliver(u16, u64),
    AdvanceOutbox(u16),
    Crash,
    /// Reads the next page of a user's listing, with this size.
    Page(u16, usize),
}

fn any_op() -> impl Strategy<Value = Op> {
    let source = || prop_oneof![5 => 0..USERS, 1 => Just(CHANNEL)];
    let pair = || (0..USERS, 1..USERS).prop_map(|(one, step)| (one, (one + step) % USERS));
    let rule = prop_oneof![4 => Just(JoinRule::Public), 1 => Just(JoinRule::OnRequest)];
    let followers = prop_oneof![
        5 => pair().prop_map(Op::Follow),
        2 => pair().prop_map(Op::Unfollow),
        2 => pair().prop_map(Op::Approve),
        2 => pair().prop_map(Op::Add),
        2 => pair().prop_map(Op::Update),
        1 => pair().prop_map(Op::Remove),
        4 => (0..USERS, rule, 0..5_u32).prop_map(|(of, rule, size)| Op::Rules(of, rule, size)),
        1 => (pair(), any::<bool>()).prop_map(|(pair, is_on)| Op::Block(pair, is_on)),
        1 => (0..USERS, any::<bool>()).prop_map(|(of, is_on)| Op::Ban(of, is_on)),
        2 => (1..USERS, any::<bool>()).prop_map(|(of, is_in)| Op::Channel(of, is_in)),
    ];
    prop_oneof![
        10 => followers,
        8 => source().prop_map(Op::Post),
        2 => any::<usize>().prop_map(Op::Delete),
        8 => (source(), 1..6_u64).prop_map(|(source, count)| Op::Deliver(source, count)),
        2 => source().prop_map(Op::AdvanceOutbox),
        1 => Just(Op::Crash),
        12 => (0..USERS, 1..4_usize).prop_map(|(of, limit)| Op::Page(of, limit)),
    ]
}

/// The core, its fan-out, and the model.
#[derive(Default)]
struct World {
    view: MemoryView,
    clock: ShardClock,
    commands: u32,
    /// The last entry of each source that the fan-out has delivered since its crash.
    dispatched: BTreeMap<u16, Seq>,
    /// Where the next page of each user starts.
    positions: BTreeMap<u16, Option<MessageId>>,
    /// The messages that are not deleted.
    messages: Vec<(MessageId, u16, Seq)>,
    /// Who follows what, and through which entry the feed must have its messages.
    follows: BTreeMap<Pair, Seq>,
    requests: BTreeSet<Pair>,
    removed: BTreeSet<Pair>,
    needs_approval: BTreeSet<u16>,
    blocks: BTreeSet<Pair>,
    banned: BTreeSet<u16>,
}

impl World {
    fn with_channel() -> World {
        let mut world = World::default();
        world.accept(CreateGroup {
            conversation: conversation(CHANNEL),
            name: ConversationName::default(),
            creator: user(OWNER),
            members: Vec::new(),
            request_id: RequestId::copied("r").expect("an id"),
            kind: ConversationKind::Channel,
            settings: Box::new(SettingsChange {
                history_visibility: Some(HistoryVisibility::FromStart),
                large_group_threshold: Some(2),
                ..SettingsChange::default()
            }),
            consent: None,
        });
        world.follows.insert((OWNER, CHANNEL), Seq(0));
        world
    }

    fn now(&self) -> TimestampMs {
        // Several posts have the same time.
        TimestampMs(MESSAGE_ID_EPOCH_MS + i64::from(self.commands / 8))
    }

    fn apply(&mut self, command: impl Into<Command>) -> Reply {
        self.commands += 1;
        let (now, batch) = (
            self.now(),
            BatchContext {
                push_delay_ms: Some(1),
                ..crate::newest_batch()
            },
        );
        let command = command.into();
        let shard = baseline::Shard::whole(ShardId(1), self.clock);
        baseline::record(&self.view, shard, (batch, now), &command);
        let cx = ApplyContext::new(ShardId(1), SlotRange::ALL, now, &mut self.clock);
        let mut cx = cx.with_batch_context(batch);
        apply(&mut self.view, &mut cx, command).reply
    }

    fn accept(&mut self, command: impl Into<Command>) -> Reply {
        let reply = self.apply(command);
        assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
        reply
    }

    fn change(&mut self, author: u16, change: FollowersChange) -> bool {
        let author = user(author);
        let reply = self.apply(ChangeFollowers { author, change });
        !matches!(reply, Reply::Rejected(_))
    }

    fn end(&self, source: u16) -> Seq {
        read::timeline_end(&self.view, &conversation(source))
    }

    fn is_blocked(&self, (one, other): Pair) -> bool {
        self.blocks.contains(&(one, other)) || self.blocks.contains(&(other, one))
    }

    fn begin(&mut self, pair: Pair) {
        self.requests.remove(&pair);
        self.removed.remove(&pair);
        self.follows.entry(pair).or_default();
    }

    /// Returns whether the user followed or had asked.
    fn stop(&mut self, pair: Pair) -> bool {
        self.follows.remove(&pair).is_some() || self.requests.remove(&pair)
    }

    /// The second half of the calls `Follow` and `Unfollow`.
    fn update_follow(&mut self, (reader, author): Pair) {
        let record = read::follow_of(&self.view, &conversation(author), &user(reader));
        self.accept(UpdateFollow {
            user: user(reader),
            author: user(author),
            record,
        });
        let end = self.end(author);
        let follow = self.follows.entry((reader, author));
        follow.and_modify(|due| *due = end);
    }

    fn follow(&mut self, pair: Pair) {
        let is_new = !self.follows.contains_key(&pair);
        let may = !is_new || !(self.is_blocked(pair) || self.removed.contains(&pair));
        let change = FollowersChange::Follow(user(pair.0));
        assert_eq!(self.change(pair.1, change), may);
        if !may {
            return;
        }
        if is_new && self.needs_approval.contains(&pair.1) {
            self.requests.insert(pair);
        } else {
            self.begin(pair);
        }
        self.update_follow(pair);
    }

    fn post(&mut self, source: u16) {
        let id = format!("m{}", self.commands);
        let reply = self.accept(SendMessage {
            conversation: conversation(source),
            sender: writer(source),
            client_message_id: ClientMessageId::copied(&id).expect("an id"),
            content: Bytes::from_static(b"hello"),
            can_message: None,
            expiry: None,
            first_attempt: None,
            consenting: None,
        });
        let Reply::Sent(sent) = reply else {
            panic!("the reply to a post is {reply:?}");
        };
        self.messages.push((sent.message_id, source, sent.seq));
    }

    fn block(&mut self, pair: Pair, is_blocking: bool) {
        let version = MessageId(u64::from(self.commands) + 1);
        self.accept(UpdateContact {
            user: user(pair.0),
            contact: user(pair.1),
            change: ContactChange::Status(ContactStatus {
                version,
                state: ContactState::Stranger,
                block_mode: is_blocking.then_some(BlockMode::Reject),
            }),
        });
        self.accept(UpdateBlocker {
            user: user(pair.1),
            blocker: user(pair.0),
            record: BlockerRecord {
                version,
                is_blocking,
            },
        });
        set(&mut self.blocks, pair, is_blocking);
    }

    fn change_channel(&mut self, member: u16, is_in: bool) {
        let (conversation, actor) = (conversation(CHANNEL), user(OWNER));
        let members = vec![user(member)];
        if is_in {
            let reply = self.apply(AddMembers {
                conversation,
                actor,
                members,
                consent: None,
            });
            // A user cannot join too often before the deliveries.
            if !matches!(reply, Reply::Rejected(_)) {
                self.begin((member, CHANNEL));
            }
        } else {
            self.accept(RemoveMembers {
                conversation,
                actor,
                members,
                banned_until: None,
            });
            self.stop((member, CHANNEL));
        }
    }

    fn step(&mut self, op: &Op) {
        match *op {
            Op::Post(source) => self.post(source),
            Op::Delete(_) if self.messages.is_empty() => {}
            Op::Delete(index) => {
                let (_, source, seq) = self.messages.remove(index % self.messages.len());
                self.accept(ChangeMessage {
                    conversation: conversation(source),
                    actor: writer(source),
                    seq,
                    content: None,
                    window_ms: u64::MAX,
                });
            }
            Op::Follow(pair) => self.follow(pair),
            Op::Unfollow(pair) => {
                assert!(self.change(pair.1, FollowersChange::Unfollow(user(pair.0))));
                self.stop(pair);
                self.update_follow(pair);
            }
            Op::Approve(pair) => {
                assert!(self.change(pair.1, FollowersChange::Approve(vec![user(pair.0)])));
                if self.requests.contains(&pair) {
                    self.begin(pair);
                }
            }
            Op::Add(pair) => {
                assert!(self.change(pair.1, FollowersChange::Add(vec![user(pair.0)])));
                self.begin(pair);
            }
            Op::Update(pair) => self.update_follow(pair),
            Op::Remove(pair) => {
                assert!(self.change(pair.1, FollowersChange::Remove(vec![user(pair.0)])));
                if self.stop(pair) {
                    self.removed.insert(pair);
                }
            }
            Op::Rules(author, rule, threshold) => {
                let rules = FollowersChange::Rules {
                    join_rule: Some(rule),
                    large_group_threshold: Some(threshold),
                    reply_permission: None,
                };
                assert!(self.change(author, rules));
                set(&mut self.needs_approval, author, rule != JoinRule::Public);
            }
            Op::Block(pair, is_on) => self.block(pair, is_on),
            Op::Ban(author, is_on) => {
                let change = if is_on {
                    AccountChange::Ban {
                        until: None,
                        reason: Default::default(),
                    }
                } else {
                    AccountChange::Reactivate
                };
                let user = user(author);
                self.accept(ChangeAccount { user, change });
                assert!(self.change(author, FollowersChange::Account));
                set(&mut self.banned, author, is_on);
            }
            Op::Channel(member, is_in) => self.change_channel(member, is_in),
            Op::Deliver(source, count) => self.deliver(source, count),
            Op::AdvanceOutbox(source) => {
                let items = vec![(conversation(source), self.dispatched(source))];
                self.accept(AdvanceOutbox { items });
            }
            Op::Crash => self.dispatched.clear(),
            Op::Page(reader, limit) => {
                let before = self.positions.get(&reader).copied().flatten();
                let (_, next) = self.page(reader, before, limit);
                self.positions.insert(reader, next);
            }
        }
    }

    fn dispatched(&self, source: u16) -> Seq {
        let marker = read::outbox_marker(&self.view, &conversation(source));
        let known = self.dispatched.get(&source).copied();
        known.or(marker).unwrap_or(self.end(source))
    }

    fn deliver(&mut self, source: u16, count: u64) {
        let (of, from, end) = (
            conversation(source),
            self.dispatched(source),
            self.end(source),
        );
        let through = Seq(from.0.saturating_add(count)).min(end);
        for seq in (from.0 + 1..=through.0).map(Seq) {
            let message =
                read::unrestricted::message(&self.view, &of, seq).expect("the entry is stored");
            let recipients = read::recipients(&self.view, &of, seq);
            let leaving = recipients.iter().filter(|(_, leaves)| *leaves);
            self.accept(Deliver {
                conversation: of.clone(),
                seq,
                at: message.at,
                sender: message.sender.clone(),
                countable: message.countable,
                delivery_info: read::delivery_info(&self.view, &of, &message),
                leaving: leaving.map(|(user, _)| user.clone()).collect(),
                users: recipients.iter().map(|(user, _)| user.clone()).collect(),
            });
        }
        self.dispatched.insert(source, through);
        for ((_, followed), due) in &mut self.follows {
            if *followed == source && through == end {
                *due = end;
            }
        }
    }

    /// The naive merge: all messages that a user may see, newest first, each with whether it must
    /// have arrived.
    fn expected(&self, reader: u16) -> Vec<(MessageId, bool)> {
        let visible = self.messages.iter().filter_map(|&(id, source, seq)| {
            if source == reader {
                return Some((id, true));
            }
            let due = self.follows.get(&(reader, source))?;
            let is_hidden = self.is_blocked((reader, source)) || self.banned.contains(&source);
            (!is_hidden).then_some((id, seq <= *due))
        });
        let mut all: Vec<_> = visible.collect();
        all.sort_unstable_by_key(|(id, _)| Reverse(*id));
        all
    }

    /// Reads a page as a gateway does, and compares it with the same range of the naive merge.
    /// Returns it with the start of the next page.
    fn page(
        &self,
        reader: u16,
        before: Option<MessageId>,
        limit: usize,
    ) -> (Vec<MessageId>, Option<MessageId>) {
        let id = user(reader);
        let mut sources = read::feed_sources(&self.view, &id, before, limit);
        sources
            .conversations
            .extend(read::channels(&self.view, &id).expect("few groups"));
        let query = FeedQuery {
            user: &id,
            before,
            floor: sources.floor,
            limit,
            bytes_max: usize::MAX,
            channels_only: true,
            now: self.now(),
        };
        let page = read::feed(&self.view, &sources.conversations, &query);
        let rest_before = page.rest_before.unwrap_or(sources.floor);
        let end = before.unwrap_or(MessageId(u64::MAX));
        assert!(rest_before < end, "the listing makes no progress");
        let messages = page.messages.iter();
        let shown: Vec<MessageId> = messages.map(|(_, _, one)| one.message_id).collect();
        let expected: Vec<MessageId> = self
            .expected(reader)
            .into_iter()
            .filter(|(id, is_due)| {
                (rest_before..end).contains(id) && (*is_due || shown.contains(id))
            })
            .map(|(id, _)| id)
            .collect();
        assert_eq!(shown, expected, "{id} from {rest_before} to {end}");
        assert!(shown.len() <= limit);
        (shown, (rest_before > MessageId(0)).then_some(rest_before))
    }

    /// Checks the whole feed and the counts of a user, after all deliveries.
    fn check_end(&self, reader: u16) {
        let (mut all, mut next) = self.page(reader, None, 2);
        while next.is_some() {
            let (shown, rest) = self.page(reader, next, 2);
            all.extend(shown);
            next = rest;
        }
        let expected = self.expected(reader).into_iter();
        assert_eq!(all, expected.map(|(id, _)| id).collect::<Vec<_>>());

        let (id, posts) = (user(reader), conversation(reader));
        let count = |has: &dyn Fn(u16) -> bool| (0..USERS).filter(|one| has(*one)).count() as u32;
        let counts = read::follow_counts(&self.view, &id);
        let following = count(&|other| self.follows.contains_key(&(reader, other)));
        let requested = count(&|other| self.requests.contains(&(reader, other)));
        assert_eq!((counts.following, counts.requested), (following, requested));
        let head = read::posts_head(&self.view, &posts);
        let followers = count(&|other| self.follows.contains_key(&(other, reader)));
        let requests = count(&|other| self.requests.contains(&(other, reader)));
        assert_eq!(
            (head.member_count - 1, head.join_requests),
            (followers, requests)
        );

        let indexed = UserKeys::new(&id).newest_posts().all().count(&self.view);
        assert!(indexed <= following as usize, "one entry for each author");
        let rows = UserKeys::new(&id).rows().all().ids(&self.view, usize::MAX);
        assert!(!rows.iter().any(ConversationId::is_posts), "{rows:?}");
        let marker = ConversationKeys::new(&posts).members_marker();
        let news = marker.get(&self.view).map(|one| [one.current, one.next]);
        let mut news = news.into_iter().flatten();
        assert!(
            news.all(|one| one.messages.is_none()),
            "posts notify no user"
        );
    }
}

fn set<T: Ord>(all: &mut BTreeSet<T>, one: T, is_in: bool) {
    if is_in {
        all.insert(one);
    } else {
        all.remove(&one);
    }
}

proptest! {
    #[test]
    fn feeds_equal_a_naive_merge(ops in prop::collection::vec(any_op(), 0..200)) {
        let mut world = World::with_channel();
        for op in &ops {
            world.step(op);
        }
        for source in (0..USERS).chain([CHANNEL]) {
            world.deliver(source, u64::MAX);
        }
        for reader in 0..USERS {
            world.check_end(reader);
        }
    }
}

#[test]
fn first_page_asks_only_popular_and_recent_authors() {
    let mut world = World::default();
    for author in 1..=200 {
        if author <= 5 {
            world.step(&Op::Rules(author, JoinRule::Public, 0));
        }
        world.follow((0, author));
        world.post(author);
        world.deliver(author, u64::MAX);
    }
    let sources = read::feed_sources(&world.view, &user(0), None, 10);
    assert_eq!(sources.conversations.len(), 1 + 5 + 10);
    assert_eq!(world.page(0, None, 10).0.len(), 10);
    assert_eq!(read::inbox_head(&world.view, &user(0)).0, 0);

    world.post(1);
    let (popular, seq) = (conversation(1), world.end(1));
    assert_eq!(read::recipients(&world.view, &popular, seq), []);
}

#[test]
fn erasure_removes_a_follower_from_both_shards() {
    let (mut world, erased) = (World::default(), user(0));
    world.step(&Op::Rules(2, JoinRule::OnRequest, 500));
    for author in [1, 2] {
        world.post(author);
        world.follow((0, author));
        world.deliver(author, u64::MAX);
    }
    world.accept(ChangeAccount {
        user: erased.clone(),
        change: AccountChange::Erase,
    });
    for author in [1, 2] {
        let posts = conversation(author);
        let owners = |view: &MemoryView| {
            read::record_owners(view, posts.slot(), std::slice::from_ref(&erased), 10)
        };
        for (user, owner) in owners(&world.view) {
            world.accept(EraseConsentRecords { owner, user });
        }
        assert!(owners(&world.view).is_empty());
        let state = read::follow_state(&world.view, &posts, &erased);
        assert_eq!(state, FollowState::NotFollowing);
        world.deliver(author, u64::MAX);
    }
    let kinds = [keys::FOLLOW, keys::FOLLOW_COUNTS, keys::NEWEST_POST];
    let mut stored = world.view.iter().filter_map(|(key, _)| keys::kind_of(key));
    assert!(!stored.any(|kind| kinds.contains(&kind)));
}

#[test]
fn erased_author_loses_all_followers_and_requests() {
    let (mut world, erased, posts) = (World::default(), user(0), conversation(0));
    world.post(0);
    assert!(world.change(0, FollowersChange::Add((1..=600).map(user).collect())));
    world.step(&Op::Rules(0, JoinRule::OnRequest, 500));
    world.follow((601, 0));
    assert!(world.change(0, FollowersChange::Remove(vec![user(600)])));
    world.deliver(0, u64::MAX);
    world.accept(ChangeAccount {
        user: erased.clone(),
        change: AccountChange::Erase,
    });
    assert!(!world.change(0, FollowersChange::Follow(user(602))));
    let owners = |view: &MemoryView| {
        read::record_owners(view, posts.slot(), std::slice::from_ref(&erased), 10)
    };
    for _ in 0..2 {
        for (user, owner) in owners(&world.view) {
            world.accept(EraseConsentRecords { owner, user });
        }
    }
    assert!(owners(&world.view).is_empty());
    world.deliver(0, u64::MAX);
    let head = read::posts_head(&world.view, &posts);
    assert_eq!((head.member_count, head.join_requests), (1, 0));
    for follower in 1..=601 {
        let counts = read::follow_counts(&world.view, &user(follower));
        assert_eq!((counts.following, counts.requested), (0, 0), "{follower}");
    }
}

#[test]
fn followers_learn_of_a_ban_and_of_a_moderated_post() {
    let (mut world, posts) = (World::default(), conversation(1));
    world.step(&Op::Ban(2, true));
    assert_eq!(world.end(2), Seq(0), "a user without posts");
    world.post(1);
    world.follow((0, 1));
    let recipients = |world: &World| read::recipients(&world.view, &posts, world.end(1));
    world.step(&Op::Ban(1, true));
    assert_eq!(world.end(1), Seq(3));
    assert_eq!(recipients(&world), [(user(0), false)]);
    world.accept(ModerateMessage {
        conversation: posts.clone(),
        seq: Seq(1),
        reactor: None,
    });
    assert_eq!(world.end(1), Seq(4));
    assert_eq!(recipients(&world), [(user(0), false)]);
}

#[test]
fn import_creates_posts_of_their_author_only() {
    let mut world = World {
        commands: 80,
        ..World::default()
    };
    let post = |sender: u16| ImportMessage {
        conversation: conversation(1),
        seq: Seq(1),
        sender: user(sender),
        client_message_id: ClientMessageId::copied("old").expect("an id"),
        sent_at: TimestampMs(1),
        content: Bytes::from_static(b"hello"),
        edits: None,
        expiry: None,
        is_continuation: false,
        is_withheld: false,
    };
    assert!(matches!(world.apply(post(2)), Reply::Rejected(_)));
    let Reply::Sent(sent) = world.accept(post(1)) else {
        panic!("the import has another reply");
    };
    // Feeds know an imported post by an id of its original time.
    let posts = conversation(1);
    let indexed = ConversationKeys::new(&posts).feed_messages().all();
    let (id, _) = indexed.ids(&world.view, 1)[0];
    assert!(id < sent.message_id);
    world.messages.push((id, 1, sent.seq));
    world.follow((0, 1));
    for reader in [0, 1] {
        assert_eq!(world.page(reader, None, 10).0, [id]);
    }
}
