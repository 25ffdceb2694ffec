//! A shard with notifications, the steps of its leader, and the screens of the devices.

use std::collections::BTreeMap;

use carillon_core::batch_context::BatchContext;
use carillon_core::command::*;
use carillon_core::contacts::consent::Who;
use carillon_core::groups::settings::SettingsChange;
use carillon_core::inbox::conversation_state::{ConversationStateChange, ReadMarker};
use carillon_core::jobs::{DueJob, Job, JobSchedule, Priority, Wakeup};
use carillon_core::memory::MemoryView;
use carillon_core::notifications::decision::{Decision, Delays, Outgoing};
use carillon_core::notifications::push::{
    Address, Destination, Outcome, PushResult, PushTargetChange, TokenOwner,
};
use carillon_core::notifications::{NotificationKind, PushReport, Subject};
use carillon_core::records::{ConversationKind, ShardClock};
use carillon_core::text::Text;
use carillon_core::timeline::delivery::{DeliveryInfo, Mentions};
use carillon_core::users::credential::Credential;
use carillon_core::users::settings::{NotificationLevel, NotificationSetting};
use carillon_core::{
    ApplyContext, ConversationId, ConversationName, DeviceId, MESSAGE_ID_EPOCH_MS, Reply, Seq,
    ShardId, SlotRange, TimestampMs, UserId, apply, keys, read,
};

use crate::baseline;

pub const DELAYS: Delays = Delays {
    delay_ms: 3_000,
    while_active_ms: 30_000,
};
/// The device whose target is a Web Push subscription.
pub const BROWSER: &str = "browser";
/// The answers of a provider: the outcome and the HTTP status.
pub type Answer = (Outcome, u16);
pub const ACCEPTED: Answer = (Outcome::Accepted, 200);
pub const OVERLOADED: Answer = (Outcome::Unavailable { retry_after_ms: 0 }, 503);
pub const TIMED_OUT: Answer = (Outcome::Unavailable { retry_after_ms: 0 }, 0);

pub fn id<T: std::str::FromStr<Err = carillon_core::ParseIdError>>(id: &str) -> T {
    id.parse().expect("a valid id")
}

pub fn destination(device: &str, token: &str) -> Destination {
    let token = Text::cut(token);
    Destination {
        app_id: Text::cut("app"),
        address: match device {
            BROWSER => Address::WebPush(token),
            _ => Address::FcmFid(token),
        },
        keys: None,
    }
}

/// A send that the shard has allowed.
#[derive(Clone, Debug)]
pub struct Sending {
    pub outgoing: Outgoing,
    pub subject: Subject,
    /// None for `clear`.
    pub shows: Option<(NotificationKind, Seq)>,
}

pub struct World {
    pub view: MemoryView,
    pub now: TimestampMs,
    pub slots: SlotRange,
    clock: ShardClock,
    /// The state and the clock of another replica.
    replica: (MemoryView, ShardClock),
    /// The leader finds jobs only through it, so a missing wakeup loses a notification.
    schedule: JobSchedule,
    /// The active devices of users, with the time of their last frame.
    pub active: BTreeMap<UserId, Vec<(DeviceId, TimestampMs)>>,
    /// The entry that each device shows for a subject.
    pub screens: BTreeMap<(UserId, DeviceId, Subject), Seq>,
    /// All that providers have accepted, as `user device subject kind seq`.
    log: Vec<String>,
    sends: u32,
}

impl World {
    pub fn new() -> World {
        World {
            view: MemoryView::new(),
            now: TimestampMs(MESSAGE_ID_EPOCH_MS + 1_000),
            slots: SlotRange::ALL,
            clock: ShardClock::default(),
            replica: (MemoryView::new(), ShardClock::default()),
            schedule: JobSchedule::default(),
            active: BTreeMap::new(),
            screens: BTreeMap::new(),
            log: Vec::new(),
            sends: 0,
        }
    }

    /// Applies a command. Each takes a millisecond.
    pub fn apply(&mut self, command: impl Into<Command>) -> Reply {
        let batch = BatchContext {
            push_delay_ms: Some(DELAYS.delay_ms),
            ..crate::newest_batch()
        };
        let command: Command = command.into();
        let shard = baseline::Shard {
            slots: self.slots,
            ..baseline::Shard::whole(ShardId(1), self.clock)
        };
        baseline::record(&self.view, shard, (batch, self.now), &command);
        let (view, clock) = &mut self.replica;
        let mut cx =
            ApplyContext::new(ShardId(1), self.slots, self.now, clock).with_batch_context(batch);
        apply(view, &mut cx, command.clone());
        let mut cx = ApplyContext::new(ShardId(1), self.slots, self.now, &mut self.clock)
            .with_batch_context(batch);
        let effects = apply(&mut self.view, &mut cx, command);
        for wakeup in cx.wakeups() {
            self.schedule.note(*wakeup);
        }
        self.now.0 += 1;
        effects.reply
    }

    /// The number of keys of a kind.
    pub fn keys_of(&self, kind: u8) -> usize {
        // No leader uploads the entries of the ledger here.
        let of_ledger = [keys::JOB, carillon_core::jobs::Priority::Ledger as u8];
        let all = self.view.iter().map(|(key, _)| key);
        all.filter(|key| keys::kind_of(key) == Some(kind) && !key[2..].starts_with(&of_ledger))
            .count()
    }

    /// Creates a group whose owner is the first member.
    pub fn create(
        &mut self,
        group: &str,
        kind: ConversationKind,
        is_large: bool,
        members: &[&str],
    ) {
        let reply = self.apply(CreateGroup {
            conversation: id(group),
            name: ConversationName::default(),
            creator: id(members[0]),
            members: members.iter().map(|member| id(member)).collect(),
            request_id: id("r"),
            kind,
            settings: Box::new(SettingsChange {
                large_group_threshold: is_large.then_some(1),
                ..SettingsChange::default()
            }),
            consent: None,
        });
        assert!(matches!(reply, Reply::GroupCreated(_)), "{reply:?}");
        self.fan_out(&id(group));
    }

    /// Stores a message, without its fan-out; none if it is rejected.
    pub fn store(&mut self, to: &str, sender: &str, mentions: &Mentions) -> Option<Seq> {
        // The fields `text`, `mentioned_user_ids` and `mentions_all` of a `Content`.
        let mut content = b"\x0a\x02hi".to_vec();
        match mentions {
            Mentions::Nobody => {}
            Mentions::Users(users) => {
                for user in users {
                    content.extend([0x2a, user.as_bytes().len() as u8]);
                    content.extend(user.as_bytes());
                }
            }
            Mentions::Everyone => content.extend([0x30, 1]),
        }
        self.sends += 1;
        let reply = self.apply(SendMessage {
            conversation: id(to),
            sender: id(sender),
            client_message_id: id(&format!("m{}", self.sends)),
            content: content.into(),
            can_message: Some(Who::Everyone),
            expiry: None,
            first_attempt: None,
            consenting: None,
        });
        match reply {
            Reply::Sent(sent) => Some(sent.seq),
            _ => None,
        }
    }

    /// Delivers all undelivered entries of a conversation.
    pub fn fan_out(&mut self, of: &ConversationId) {
        let Some(delivered) = read::outbox_marker(&self.view, of) else {
            return;
        };
        let end = read::timeline_end(&self.view, of);
        for seq in (delivered.0 + 1..=end.0).map(Seq) {
            let message =
                read::unrestricted::message(&self.view, of, seq).expect("the entry is stored");
            let recipients = read::recipients(&self.view, of, seq);
            let leaving = recipients.iter().filter(|(_, leaves)| *leaves);
            self.apply(Deliver {
                conversation: of.clone(),
                seq,
                at: message.at,
                delivery_info: DeliveryInfo::of(&message),
                sender: message.sender,
                countable: message.countable,
                leaving: leaving.map(|(user, _)| user.clone()).collect(),
                users: recipients.into_iter().map(|(user, _)| user).collect(),
            });
        }
        let items = vec![(of.clone(), end)];
        self.apply(AdvanceOutbox { items });
    }

    pub fn delete(&mut self, of: &str, actor: &str, seq: Seq) {
        let reply = self.apply(ChangeMessage {
            conversation: id(of),
            actor: id(actor),
            seq,
            content: None,
            window_ms: u64::MAX,
        });
        assert!(matches!(reply, Reply::MessageChanged(_)), "{reply:?}");
    }

    fn change_state(&mut self, of: &str, user: &str, change: ConversationStateChange) {
        let reply = self.apply(UpdateConversationState {
            user: id(user),
            conversation: id(of),
            change,
        });
        assert!(matches!(reply, Reply::ConversationState(_)), "{reply:?}");
    }

    pub fn read(&mut self, of: &str, user: &str, seq: Seq) {
        let verified_end = Some(seq);
        let change = ConversationStateChange {
            read: Some(ReadMarker { seq, verified_end }),
            ..ConversationStateChange::default()
        };
        self.change_state(of, user, change);
    }

    pub fn choose_level(&mut self, of: &str, user: &str, level: NotificationLevel) {
        let change = ConversationStateChange {
            notifications: Some(Some(NotificationSetting { level, until: None })),
            ..ConversationStateChange::default()
        };
        self.change_state(of, user, change);
    }

    /// Registers a target with all its steps.
    pub fn register(&mut self, user: &str, device: &str, token: &str) {
        let mut registration = Registration::new(user, device, token);
        while registration.step(self) {}
    }

    /// A new leader reads all slots that have keys.
    pub fn change_leader(&mut self) {
        let all = self.slots;
        self.schedule = JobSchedule::default();
        for priority in Priority::NOTIFICATIONS {
            let used = read::used_slots(&self.view, all, all.first);
            self.schedule.note_slots(priority, used);
        }
    }

    /// The due jobs, by priority. They stay in the schedule.
    pub fn due_jobs(&mut self) -> Vec<DueJob> {
        let (mut jobs, mut wakeups) = (Vec::new(), Vec::new());
        for priority in Priority::NOTIFICATIONS {
            while let Some(slot) = self.schedule.take(priority, self.slots, self.now) {
                let due = read::due_jobs(&self.view, (slot, priority), self.now, 3, |_| false);
                wakeups.extend(due.next);
                wakeups.extend(due.jobs.iter().map(|job| Wakeup { slot, due: job.due }));
                jobs.extend(due.jobs);
            }
        }
        for wakeup in wakeups {
            self.schedule.note(wakeup);
        }
        jobs
    }

    pub fn decide(&self, user: &UserId, subject: &Subject) -> Option<Decision> {
        let pending = read::pending_notification(&self.view, user, subject, self.now)?;
        let query = pending.source_query.as_ref();
        let source = query.and_then(|query| read::notification_source(&self.view, query, self.now));
        let active = self.active.get(user).cloned().unwrap_or_default();
        Some(pending.decide(source.map(|source| source.candidate), &active, DELAYS))
    }

    /// Stores a decision, and returns the sends that the shard allows.
    pub fn begin(&mut self, decision: &Decision) -> Vec<Sending> {
        let step = &decision.step;
        let steps = vec![step.clone()];
        let Reply::ItemsAccepted(reply) = self.apply(BeginNotifications { steps }) else {
            panic!("the decision was rejected: {decision:?}");
        };
        assert_eq!(reply.accepted.len(), decision.outgoing.len());
        let all = decision.outgoing.iter().zip(reply.accepted);
        all.filter(|(_, is_accepted)| *is_accepted)
            .map(|(outgoing, _)| Sending {
                outgoing: outgoing.clone(),
                subject: step.subject.clone(),
                shows: step.candidate.as_ref().map(|found| (found.kind, found.seq)),
            })
            .collect()
    }

    /// Passes a notification to its provider. The device gets it unless the provider has failed.
    pub fn transmit(&mut self, sending: Sending, (outcome, status): Answer) -> PushReport {
        let outgoing = sending.outgoing;
        if outcome == Outcome::Accepted || status == 0 {
            let name = match &sending.subject {
                Subject::Conversation(conversation) => conversation.as_str(),
                Subject::Custom(custom) => custom.as_str(),
            };
            let shown = match sending.shows {
                Some((NotificationKind::Custom, _)) => "Custom".to_owned(),
                Some((kind, seq)) => format!("{kind:?} {seq}"),
                None => "Clear".to_owned(),
            };
            let (user, device) = (outgoing.user.clone(), outgoing.device.clone());
            self.log.push(format!("{user} {device} {name} {shown}"));
            let screen = (user, device, sending.subject);
            match sending.shows {
                Some((_, seq)) => self.screens.insert(screen, seq),
                None => self.screens.remove(&screen),
            };
        }
        outgoing.report(PushResult {
            outcome,
            status,
            message: Text::default(),
            at: self.now,
        })
    }

    /// The commands of a job other than a notification, in their order.
    pub fn job_commands(&self, job: &DueJob) -> Vec<Command> {
        let Some(plan) = read::job_plan(&self.view, job) else {
            return Vec::new();
        };
        let commands = [
            plan.notify.map(Command::from),
            plan.release.map(Command::from),
            Some(Command::from(plan.advance)),
        ];
        commands.into_iter().flatten().collect()
    }

    /// Lets time pass while a healthy leader runs all jobs when they are due. Returns what devices
    /// have got since the last call, sorted.
    pub fn run(&mut self, for_ms: i64, provider: impl Fn(&Outgoing) -> Answer) -> Vec<String> {
        let is_equal = self.view == self.replica.0 && self.clock == self.replica.1;
        assert!(is_equal, "the state depends on the cache");
        let end = self.now.later(for_ms);
        for _ in 0..100_000 {
            let times = Priority::NOTIFICATIONS.map(|priority| self.schedule.next_at(priority));
            let Some(next) = times.into_iter().flatten().min().filter(|at| *at <= end) else {
                self.now = self.now.max(end);
                self.log.sort();
                return std::mem::take(&mut self.log);
            };
            self.now = self.now.max(next);
            for job in self.due_jobs() {
                for command in self.job_commands(&job) {
                    self.apply(command);
                }
                if let Job::Notify(user, subject) = &job.job
                    && let Some(decision) = self.decide(user, subject)
                {
                    for sending in self.begin(&decision) {
                        let answer = provider(&sending.outgoing);
                        let reports = vec![self.transmit(sending, answer)];
                        self.apply(CompleteNotifications { reports });
                    }
                }
            }
        }
        panic!("the jobs do not end: {:?}", self.due_jobs());
    }

    /// The same with providers that accept everything.
    pub fn pass(&mut self, for_ms: i64) -> Vec<String> {
        self.run(for_ms, |_| ACCEPTED)
    }
}

/// The remaining steps of a gateway that registers a target.
pub struct Registration {
    pub set: SetPushTarget,
    /// The next command is the last one.
    commands: Vec<Command>,
}

impl Registration {
    pub fn new(user: &str, device: &str, token: &str) -> Registration {
        let set = SetPushTarget {
            credential: Credential::Anonymous,
            user: id(user),
            device: id(device),
            destination: destination(device, token),
        };
        let commands = vec![Command::from(set.clone())];
        Registration { set, commands }
    }

    /// Runs the next step; false if there was none.
    pub fn step(&mut self, world: &mut World) -> bool {
        let Some(command) = self.commands.pop() else {
            return false;
        };
        let change = |owner: TokenOwner, change| {
            Command::from(ChangePushTarget {
                user: owner.user,
                device: owner.device,
                change,
            })
        };
        match world.apply(command) {
            Reply::PushTargetSet(set) if !set.is_confirmed => {
                let owner = TokenOwner {
                    user: self.set.user.clone(),
                    device: self.set.device.clone(),
                    registration: set.registration,
                };
                let token = self.set.destination.address.token_hash(Default::default());
                self.commands = vec![
                    change(owner.clone(), PushTargetChange::Confirm(set.registration)),
                    Command::from(ClaimPushToken { token, owner }),
                ];
            }
            Reply::TokenClaimed(claimed) => {
                assert!(claimed.is_claimed);
                for owner in claimed.earlier {
                    let revoke = PushTargetChange::Revoke(owner.registration);
                    self.commands.push(change(owner, revoke));
                }
            }
            reply => assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}"),
        }
        true
    }
}
