//! Notifications: each unread message that notifies reaches each inactive target, and no read or
//! deleted one does, also while leaders die.
//!
//! Several leaders work at once, at any speed, and die between any two steps. Their commands arrive
//! late and repeatedly.

mod known_bugs;
mod prefetch;
mod sequences;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use carillon_core::command::{
    BeginNotifications, Command, CompleteNotifications, HideMessages, NotifyHidden,
};
use carillon_core::jobs::Job;
use carillon_core::notifications::decision::Decision;
use carillon_core::notifications::{RETENTION_MS, Subject};
use carillon_core::records::ConversationKind;
use carillon_core::timeline::delivery::Mentions;
use carillon_core::users::settings::NotificationLevel;
use carillon_core::{DeviceId, Reply, Seq, TimestampMs, UserId, keys, read};
use proptest::prelude::*;
use proptest::sample::{Index, select};

use self::world::{ACCEPTED, Answer, BROWSER, OVERLOADED, Registration, TIMED_OUT, World, id};
use crate::due::all_due_timers;

/// The first one owns the groups.
const USERS: [&str; 3] = ["al", "bo", "cy"];
const CONVERSATIONS: [&str; 4] = ["direct:al,bo", "small", "large", "channel"];
/// The only device that is active at times.
const DESKTOP: &str = "desktop";
const DEVICES: [&str; 3] = ["phone", BROWSER, DESKTOP];

type Name = &'static str;

#[derive(Clone, Debug)]
enum Op {
    Send(Name, Name, Mentions),
    Delete(Name, Index),
    Read(Name, Name, Index),
    Hide(Name, Name, Index),
    FanOut(Name),
    SetActive(Name, bool),
    Tick(i64),
    /// A leader reads a due job.
    Start(Index),
    /// A leader does the next step of a job. A provider gives this answer.
    Continue(Index, Answer),
    /// A leader dies. The next command of each job may still arrive.
    Die,
    /// An earlier command arrives again, or late.
    Repeat(Index),
    /// A healthy leader works for this time.
    Work(i64),
}

/// The rest of a job that a leader has started.
enum Task {
    Decided(Box<Decision>),
    Commands(Vec<Command>),
}

struct Message {
    seq: Seq,
    sender: Name,
    mentions: Mentions,
    is_deleted: bool,
    hidden_by: BTreeSet<Name>,
}

struct Model {
    world: World,
    messages: BTreeMap<Name, Vec<Message>>,
    read: BTreeMap<(Name, Name), Seq>,
    levels: BTreeMap<(Name, Name), NotificationLevel>,
    tasks: Vec<Task>,
    late: Vec<Command>,
}

fn members(conversation: &str) -> &'static [Name] {
    if conversation.starts_with("direct:") {
        &["al", "bo"]
    } else {
        &USERS
    }
}

fn name_of(names: &[Name], id: &str) -> Name {
    let mut names = names.iter().copied();
    names.find(|name| *name == id).expect("a known name")
}

impl Model {
    fn new(levels: &[Option<NotificationLevel>]) -> Model {
        let mut world = World::new();
        world.create("small", ConversationKind::Group, false, &USERS);
        world.create("large", ConversationKind::Group, true, &USERS);
        world.create("channel", ConversationKind::Channel, true, &USERS);
        let first = world.store(CONVERSATIONS[0], "al", &Mentions::Nobody);
        world.fan_out(&id(CONVERSATIONS[0]));
        world.read(CONVERSATIONS[0], "bo", first.expect("a sent message"));
        let (mut choices, mut chosen) = (levels.iter().copied().cycle(), BTreeMap::new());
        for conversation in CONVERSATIONS {
            for user in members(conversation) {
                if let Some(level) = choices.next().flatten() {
                    world.choose_level(conversation, user, level);
                    chosen.insert((*user, conversation), level);
                }
            }
        }
        for user in USERS {
            for device in DEVICES {
                world.register(user, device, &format!("{user}-{device}"));
            }
        }
        Model {
            world,
            messages: CONVERSATIONS.map(|name| (name, Vec::new())).into(),
            read: BTreeMap::new(),
            levels: chosen,
            tasks: Vec::new(),
            late: Vec::new(),
        }
    }

    fn is_unread(&self, user: Name, of: Name, seq: Seq) -> bool {
        self.read.get(&(user, of)).is_none_or(|read| *read < seq)
    }

    /// The message that the user's devices should show.
    fn expected(&self, user: Name, of: Name) -> Option<Seq> {
        let is_large = matches!(of, "large" | "channel");
        let default = match of {
            "large" => NotificationLevel::Mentions,
            _ => NotificationLevel::All,
        };
        let level = self.levels.get(&(user, of)).copied().unwrap_or(default);
        let notifies = |message: &&Message| {
            let is_mention = match &message.mentions {
                Mentions::Everyone => !is_large || message.sender == USERS[0],
                named => named.include(&id(user)),
            };
            let is_gone = message.is_deleted || message.hidden_by.contains(user);
            let needed = if is_mention {
                NotificationLevel::Mentions
            } else {
                NotificationLevel::All
            };
            message.sender != user && !is_gone && level >= needed
        };
        let newest = self.messages[of].iter().rfind(notifies)?;
        let is_for_user = members(of).contains(&user) && self.is_unread(user, of, newest.seq);
        is_for_user.then_some(newest.seq)
    }

    /// One of the last four messages of a conversation.
    fn recent(&mut self, of: Name, which: Index) -> Option<&mut Message> {
        let messages = self.messages.get_mut(of).expect("a known conversation");
        let back = which.index(4);
        messages.iter_mut().rev().nth(back)
    }

    fn step(&mut self, op: Op) {
        match op {
            Op::Send(to, sender, mentions) => {
                if let Some(seq) = self.world.store(to, sender, &mentions) {
                    self.messages.entry(to).or_default().push(Message {
                        seq,
                        sender,
                        mentions,
                        is_deleted: false,
                        hidden_by: BTreeSet::new(),
                    });
                }
            }
            Op::Delete(of, which) => {
                if let Some(message) = self.recent(of, which) {
                    message.is_deleted = true;
                    let (sender, seq) = (message.sender, message.seq);
                    self.world.delete(of, sender, seq);
                }
            }
            Op::Read(of, user, _) | Op::Hide(of, user, _) if !members(of).contains(&user) => {}
            Op::Read(of, user, which) => {
                if let Some(seq) = self.recent(of, which).map(|message| message.seq) {
                    self.world.read(of, user, seq);
                    let read = self.read.entry((user, of)).or_default();
                    *read = seq.max(*read);
                }
            }
            Op::Hide(of, user, which) => self.hide(of, user, which),
            Op::FanOut(of) => self.world.fan_out(&id(of)),
            Op::SetActive(user, is_active) => {
                let active = is_active.then(|| (id(DESKTOP), self.world.now));
                self.world.active.insert(id(user), Vec::from_iter(active));
            }
            Op::Tick(ms) => self.world.now.0 += ms,
            Op::Start(which) => self.start(which),
            Op::Continue(which, answer) if !self.tasks.is_empty() => {
                let task = self.tasks.swap_remove(which.index(self.tasks.len()));
                self.resume(task, answer);
            }
            Op::Repeat(which) if !self.late.is_empty() => {
                let command = which.get(&self.late).clone();
                self.world.apply(command);
            }
            Op::Continue(..) | Op::Repeat(_) => {}
            Op::Die => self.die(),
            Op::Work(ms) => drop(self.world.pass(ms)),
        }
    }

    fn hide(&mut self, of: Name, user: Name, which: Index) {
        let Some(message) = self.recent(of, which) else {
            return;
        };
        message.hidden_by.insert(user);
        let seqs = vec![message.seq];
        self.world.fan_out(&id(of));
        self.world.apply(HideMessages {
            conversation: id(of),
            user: id(user),
            seqs: seqs.clone(),
            through: Seq(0),
        });
        let reply = self.world.apply(NotifyHidden {
            user: id(user),
            conversation: id(of),
            seqs,
        });
        assert!(matches!(reply, Reply::ConversationState(_)), "{reply:?}");
    }

    fn start(&mut self, which: Index) {
        // The time of a decision identifies its attempts.
        self.world.now.0 += 1;
        let jobs = self.world.due_jobs();
        if jobs.is_empty() {
            return;
        }
        let job = which.get(&jobs);
        let Job::Notify(user, subject @ Subject::Conversation(of)) = &job.job else {
            let mut commands = self.world.job_commands(job);
            commands.reverse();
            return self.tasks.push(Task::Commands(commands));
        };
        let decision = self.world.decide(user, subject);
        let decision = decision.expect("each job has its record");
        let active = self.world.active.get(user).cloned().unwrap_or_default();
        let (user, of) = (
            name_of(&USERS, user.as_str()),
            name_of(&CONVERSATIONS, of.as_str()),
        );
        if let Some(candidate) = &decision.step.candidate {
            let mut all = self.messages[of].iter();
            let message = all.find(|message| message.seq == candidate.seq);
            let message = message.expect("only messages notify");
            assert!(!message.is_deleted && !message.hidden_by.contains(user));
            assert!(Some(message.seq) <= self.expected(user, of), "{decision:?}");
        }
        for outgoing in &decision.outgoing {
            let is_active = active.iter().any(|(device, _)| *device == outgoing.device);
            if outgoing.is_clear() {
                assert_ne!(outgoing.device.as_str(), BROWSER);
            } else {
                assert!(!is_active, "{decision:?}");
            }
        }
        self.tasks.push(Task::Decided(Box::new(decision)));
    }

    fn resume(&mut self, task: Task, answer: Answer) {
        let mut commands = match task {
            Task::Commands(commands) => commands,
            Task::Decided(decision) => {
                let user = name_of(&USERS, decision.step.user.as_str());
                let mut reports = Vec::new();
                for sending in self.world.begin(&decision) {
                    if let (Subject::Conversation(of), Some((_, seq))) =
                        (&sending.subject, sending.shows)
                    {
                        let of = name_of(&CONVERSATIONS, of.as_str());
                        assert!(self.is_unread(user, of, seq), "{sending:?}");
                    }
                    reports.push(self.world.transmit(sending, answer));
                }
                let complete = Command::from(CompleteNotifications { reports });
                return self.tasks.push(Task::Commands(vec![complete]));
            }
        };
        if let Some(command) = commands.pop() {
            self.late.push(command.clone());
            self.world.apply(command);
        }
        if !commands.is_empty() {
            self.tasks.push(Task::Commands(commands));
        }
    }

    fn die(&mut self) {
        for task in std::mem::take(&mut self.tasks) {
            self.late.extend(match task {
                Task::Commands(mut commands) => commands.pop(),
                Task::Decided(decision) => {
                    let steps = vec![decision.step];
                    Some(Command::from(BeginNotifications { steps }))
                }
            });
        }
        self.world.change_leader();
    }

    fn check_end(&mut self) {
        self.world.active.clear();
        for conversation in CONVERSATIONS {
            self.world.fan_out(&id(conversation));
        }
        self.world.pass(3_600_000);
        for user in USERS {
            for of in CONVERSATIONS {
                let expected = self.expected(user, of);
                for device in DEVICES {
                    let screen: (UserId, DeviceId, Subject) =
                        (id(user), id(device), Subject::Conversation(id(of)));
                    let shown = self.world.screens.get(&screen).copied();
                    // Nothing clears a browser, and an active desktop has shown the message itself.
                    let is_exempt = match expected {
                        None => device == BROWSER,
                        Some(_) => device == DESKTOP,
                    };
                    assert!(
                        is_exempt || shown == expected,
                        "{screen:?} shows {shown:?}, not {expected:?}"
                    );
                }
            }
        }
        assert_eq!(self.world.pass(RETENTION_MS), [""; 0]);
        let kinds = [keys::NOTIFICATION, keys::MEMBERS_MARKER, keys::JOB];
        let timers = all_due_timers(&self.world.view, TimestampMs(i64::MAX), usize::MAX).timers;
        assert_eq!(
            kinds.map(|kind| self.world.keys_of(kind)),
            [0, 0, timers.len()]
        );
    }
}

fn any_op() -> impl Strategy<Value = Op> {
    let of = || select(CONVERSATIONS.to_vec());
    let user = || select(USERS.to_vec());
    let mentions = prop_oneof![
        3 => Just(Mentions::Nobody),
        2 => user().prop_map(|user| Mentions::Users(vec![id(user)])),
        1 => Just(Mentions::Everyone),
    ];
    let answer = select(vec![ACCEPTED, ACCEPTED, OVERLOADED, TIMED_OUT]);
    prop_oneof![
        6 => (of(), user(), mentions).prop_map(|(to, sender, named)| Op::Send(to, sender, named)),
        2 => (of(), any::<Index>()).prop_map(|(of, which)| Op::Delete(of, which)),
        3 => (of(), user(), any::<Index>()).prop_map(|(of, user, which)| Op::Read(of, user, which)),
        1 => (of(), user(), any::<Index>()).prop_map(|(of, user, which)| Op::Hide(of, user, which)),
        6 => of().prop_map(Op::FanOut),
        1 => (user(), any::<bool>()).prop_map(|(user, is_active)| Op::SetActive(user, is_active)),
        3 => prop_oneof![3 => 0i64..5_000, 1 => 0i64..70_000].prop_map(Op::Tick),
        8 => any::<Index>().prop_map(Op::Start),
        12 => (any::<Index>(), answer).prop_map(|(which, answer)| Op::Continue(which, answer)),
        1 => Just(Op::Die),
        2 => any::<Index>().prop_map(Op::Repeat),
        1 => (0i64..70_000).prop_map(Op::Work),
    ]
}

fn any_level() -> impl Strategy<Value = Option<NotificationLevel>> {
    use NotificationLevel::{All, Mentions};
    select(vec![
        None,
        None,
        Some(All),
        Some(Mentions),
        Some(NotificationLevel::None),
    ])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn unread_messages_reach_inactive_targets_while_leaders_die(
        levels in prop::collection::vec(any_level(), 11),
        ops in prop::collection::vec(any_op(), 1..300),
    ) {
        let mut model = Model::new(&levels);
        for op in ops {
            model.step(op);
        }
        model.check_end();
    }

    /// Registrations of one token race, and some never end.
    #[test]
    fn push_token_has_one_owner_while_registrations_race(
        starts in prop::collection::vec(select(USERS.to_vec()), 1..8),
        steps in prop::collection::vec((any::<Index>(), prop::bool::weighted(0.1)), 0..60),
    ) {
        let mut world = World::new();
        let owners = |world: &World| {
            let has_target = |user: &Name| !read::push_targets(&world.view, &id(user)).is_empty();
            Vec::from_iter(USERS.into_iter().filter(has_target))
        };
        let starts = starts.iter().map(|user| Registration::new(user, "phone", "token"));
        let mut running = Vec::from_iter(starts);
        for (which, is_released) in steps {
            let index = which.index(running.len());
            running[index].step(&mut world);
            if is_released {
                world.pass(70_000);
            }
            prop_assert!(owners(&world).len() <= 1);
        }
        world.register("bo", "phone", "token");
        prop_assert_eq!(owners(&world), ["bo"]);
    }
}
