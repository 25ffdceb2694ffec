//! The keys that belong to a whole slot, or to the shard that begins with it. They have no owner's
//! id.
//!
//! A *slot* is one hash value of ids, and a shard owns a range of them. Each key is `slot ‖ kind ‖
//! parameters ‖ id in the table`. A row below has the kind's stored number, which never changes,
//! and the method that builds the key. `erase` names the step of a user's erasure that clears the
//! records.
//!
//! The rest of the file writes and parses the parts of these keys. A *job*, work that the leader
//! starts at a given time, is stored wholly in its key. A *standby* is a cluster that replays the
//! log of another one, its *source*.
//!
//! A *dead letter* is a webhook event that the application backend has rejected. A *holder* is a
//! conversation or a user that uses a file. A *step* is one command of a call with an idempotency
//! key. The *ledger* lists erasures and bans in an object store, so that a restore applies them
//! again. To *offload* moves old messages to the *cold tier*, an object store.

use bytes::{Bytes, BytesMut};
use carillon_codec::Reader;

use super::{Key, KeyRange, ParsePart, Part, RawKey, SharedErasure, Table};
use crate::contacts::consent::RecordOwner;
use crate::erasure::footprints::Footprint;
use crate::files::{FileUse, Holder, MediaId};
use crate::ids::{ConversationId, MessageId, SLOTS, Seq, Slot, TimestampMs, UserId};
use crate::jobs::timers::Timer;
use crate::jobs::{Due, Job, Priority};
use crate::ledger::LedgerEntry;
use crate::moderation::audit::AuditId;
use crate::moderation::reports::{OriginalCopy, ReportId, ReportState};
use crate::names::{Term, UserList};
use crate::notifications::push::TokenHash;
use crate::records::{
    AuditRecord, ConversationKind, DeadLetterRecord, ErasureProgress, ErasureRecord, ExpiredSteps,
    FileRecord, FileRewrite, FiltersRecord, ReferenceRecord, ReportRecord, ReportedMessageRecord,
    ReporterRecord, RoleRecord, SegmentUse, SourceShard, StatementRecord, TenantRecord,
    TokenOwners, WebhookRecord,
};
use crate::reply::StepRecord;
use crate::retries::idempotency::{IdempotencyKey, Step};
use crate::retries::numbering::LastCommands;
use crate::tenants::{Tenant, TenantId};
use crate::tiers::SegmentId;
use crate::webhooks::{EventId, OF_CONVERSATION, OF_INBOX, OF_REPORT, TimelineId};

/// The keys of one slot.
pub struct SlotKeys(pub Slot);

crate::kinds! {
    SlotKeys, erase: SharedErasure;

    /// Each conversation, by the week of its last entry or revision.
    ACTIVE = 120: active() -> Table<(u32, ConversationId), ()>, erase: Keep;
    /// The dead letters, in the order of their rejection.
    DEAD_LETTER = 37: dead_letters() -> Table<(TimestampMs, EventId), DeadLetterRecord>,
        erase: Keep;
    /// The reports in a state, by their number.
    REPORT = 72: reports(state: ReportState) -> Table<MessageId, ReportRecord>, erase: WithReports;
    /// The copies of a report's messages.
    REPORTED_MESSAGE = 73:
        reported_messages(report: MessageId) -> Table<Seq, ReportedMessageRecord>,
        erase: WithReports;
    /// The copies of the originals of a report's reposts, by the position of the repost.
    REPORTED_ORIGINAL = 134: reported_originals(report: MessageId) -> Table<Seq, OriginalCopy>,
        erase: WithReports;
    /// The users who have made a report.
    REPORTER = 74: reporters(report: MessageId) -> Table<UserId, ReporterRecord>,
        erase: WithReports;
    /// The statements of a report, numbered in the order of their reporters.
    STATEMENT = 75: statements(report: MessageId) -> Table<u32, StatementRecord>,
        erase: WithReports;
    /// The reports whose subjects have a fingerprint.
    REPORT_SUBJECT = 76: reports_about(fingerprint: u64) -> Table<MessageId, ()>, erase: Keep;
    /// The reports whose webhook event is unsent.
    WEBHOOK_REPORT = 77: report_webhooks() -> Table<MessageId, WebhookRecord>, erase: Keep;
    /// The filters of the cluster, in [`FILTERS_SLOT`](crate::records::FILTERS_SLOT).
    FILTERS = 80: filters() -> Key<FiltersRecord>, erase: Keep;
    /// The last erasure of users, in [`ERASURE_SLOT`](crate::records::ERASURE_SLOT).
    LAST_ERASURE = 121: last_erasure() -> Key<ErasureRecord>, erase: Keep;
    /// The latest erasure of each user, in the same slot.
    ERASURE = 150: erasures() -> Table<UserId, ErasureProgress>, erase: Keep;
    /// The erasures whose data is hidden but may be in files, in the same slot: by their number, with
    /// the time of their request.
    HIDDEN_ERASURE = 151: hidden_erasures() -> Table<(MessageId, (TimestampMs, UserId)), ()>,
        erase: Keep;
    /// The latest request to rewrite the nodes' files, in the same slot.
    FILE_REWRITE = 152: file_rewrite() -> Key<FileRewrite>, erase: Keep;
    /// The footprint index: the places of this slot in which a user has left something.
    FOOTPRINT = 153: footprints(user: &UserId) -> Table<Footprint, ()>, erase: Keep;
    /// The tenants, in [`TENANTS_SLOT`](crate::records::TENANTS_SLOT).
    TENANT = 160: tenants() -> Table<TenantId, TenantRecord>, erase: Keep;
    /// The tenants that have a walk, in the same slot: by the time of its next step.
    TENANT_WALK = 161: tenant_walks() -> Table<(TimestampMs, TenantId), ()>, erase: Keep;
    /// The audit log, oldest first. It has no content, and must still show who has read or erased
    /// the data of an erased user.
    AUDIT = 90: audit_records() -> Table<AuditId, AuditRecord>, erase: Keep;
    /// The jobs, earliest first. Those of a user's notifications and scheduled messages are erased
    /// with them.
    JOB = 55: jobs(priority: Priority) -> Table<(TimestampMs, Job), ()>, erase: Keep;
    /// The offload timers, oldest first for each kind of conversation.
    OFFLOAD_TIMER = 126:
        offload_timers() -> Table<(ConversationKind, (TimestampMs, ConversationId)), ()>,
        erase: Keep;
    /// The segments of the cold tier that have messages of this slot.
    SEGMENT_USE = 127: segment_uses() -> Table<SegmentId, SegmentUse>, erase: Keep;
    /// The claims of push tokens.
    TOKEN_OWNERS = 56: token_owners() -> Table<TokenHash, TokenOwners>, erase: WithPushTargets;
    /// The uploaded files.
    FILE = 64: files() -> Table<MediaId, FileRecord>, erase: WithFiles;
    /// The references to a file.
    FILE_REFERENCE = 65: file_references(file: MediaId) -> Table<Holder, ReferenceRecord>,
        erase: WithFiles;
    /// The files in this slot that a user has uploaded, and whose objects may exist.
    UPLOAD = 66: uploads(uploader: &UserId) -> Table<MediaId, ()>, erase: WithFiles;
    /// The records of a holder in this slot that refer to files.
    FILE_USE = 67: file_uses(holder: &Holder) -> Table<(MediaId, FileUse), ()>, erase: WithFiles;
    /// The references to a file that are not released, by the position of their audience.
    FILE_AUDIENCE = 68: file_audiences(file: MediaId) -> Table<(u8, Holder), ()>, erase: WithFiles;
    /// The name index of the users in this slot.
    USER_TERM = 108: user_terms(list: UserList<'_>) -> Table<(Term, UserId), ()>, erase: WithProfile;
    /// The name index of the public groups in this slot.
    GROUP_TERM = 109: group_terms(tenant: Tenant<'_>) -> Table<(Term, ConversationId), ()>, erase: WithTexts;
    /// The last command of each router that has recently changed the slot.
    LAST_COMMANDS = 123: last_commands() -> Key<LastCommands>, cached: true, erase: Keep;
    /// The answered steps of calls, by the time and the hash of their idempotency key, and their id.
    STEP = 124: steps() -> Table<(TimestampMs, (u128, u64)), StepRecord>, erase: Keep;
    /// How far the steps are deleted.
    EXPIRED_STEPS = 125: expired_steps() -> Key<ExpiredSteps>, erase: Keep;
    /// The role of the shard.
    ROLE = 60: role() -> Key<RoleRecord>, cached: true, erase: Keep;
    /// On a standby: the role that the shard of the source has there.
    SOURCE_ROLE = 61: source_role() -> Key<RoleRecord>, erase: Keep;
    /// On a standby: the shard of the source.
    SOURCE_SHARD = 62: source_shard() -> Key<SourceShard>, erase: Keep;
    /// On a standby: the log entries of a shard of the source that wait to be replayed, by index.
    STAGED = 63: staged(shard: u32) -> Table<u64, Bytes>, erase: Keep;
}

impl SlotKeys {
    fn prefix(&self, kind: u8) -> RawKey {
        RawKey::new(self.0, kind)
    }

    /// The first key and the end of the keys that only a standby has.
    /// This needs the three kinds from [`SOURCE_ROLE`] to [`STAGED`] to have consecutive numbers.
    pub fn of_standby(&self) -> (RawKey, RawKey) {
        (self.prefix(SOURCE_ROLE), self.prefix(STAGED + 1))
    }

    /// The references to all files of the slot.
    pub fn all_file_references(&self) -> Table<(MediaId, Holder), ReferenceRecord> {
        self.prefix(FILE_REFERENCE).into()
    }

    /// The uses of all holders of the slot.
    pub fn all_file_uses(&self) -> Table<(Holder, (MediaId, FileUse)), ()> {
        self.prefix(FILE_USE).into()
    }

    /// The key of a job. It equals the key in [`Self::jobs`], but needs no copy of the job.
    pub fn job(&self, due: Due, job: &Job) -> Key<()> {
        self.prefix(JOB).with(&(due.priority, (due.at, job))).into()
    }

    /// The key of a step.
    pub fn step(&self, Step { key, id }: Step) -> Key<StepRecord> {
        self.steps().key((key.at, (key.hash, id)))
    }

    /// The steps of one call, by their id.
    pub fn steps_of(&self, key: IdempotencyKey) -> KeyRange<u64, StepRecord> {
        Table::from(self.prefix(STEP).with(&(key.at, key.hash))).all()
    }

    /// The conversations that have changed in this week or later.
    pub fn active_since(&self, week: u32) -> KeyRange<(u32, ConversationId), ()> {
        let mut range = self.active().all();
        range.from = range.from.with(&week);
        range
    }

    /// The offload timers of the kinds after the one with this number.
    pub fn offload_timers_after(
        &self,
        kind: u8,
    ) -> KeyRange<(ConversationKind, (TimestampMs, ConversationId)), ()> {
        let mut range = self.offload_timers().all();
        range.from = range.from.with(&(kind + 1));
        range
    }

    /// The jobs of a priority that are due at this time or later.
    pub fn jobs_since(&self, due: Due) -> KeyRange<(TimestampMs, Job), ()> {
        let mut range = self.jobs(due.priority).all();
        range.from = range.from.with(&due.at);
        range
    }

    /// The dead letters that were rejected at this time or later.
    pub fn dead_letters_since(
        &self,
        at: TimestampMs,
    ) -> KeyRange<(TimestampMs, EventId), DeadLetterRecord> {
        let mut range = self.dead_letters().all();
        range.from = range.from.with(&at);
        range
    }
}

impl Timer {
    /// The key of this timer's job.
    pub fn key(self, at: TimestampMs) -> Key<()> {
        let priority = match self {
            Timer::File(_) => Priority::File,
            _ => Priority::Timer,
        };
        SlotKeys(self.slot()).job(Due { priority, at }, &Job::Timer(self))
    }
}

impl Part for Timer {
    fn write(&self, key: &mut RawKey) {
        match self {
            Timer::Expire(of, seq) => (Timer::EXPIRE, (of, seq)).write(key),
            // `(of, ())` ends the id with a zero, as `ConversationKeys::trimming` writes it.
            Timer::Trim(of) => (Timer::TRIM, (of, ())).write(key),
            Timer::PurgeGroup(of) => (Timer::PURGE_GROUP, (of, ())).write(key),
            Timer::ExpireJoinRecord(of, user) => (Timer::EXPIRE_JOIN_RECORD, (of, user)).write(key),
            Timer::DeleteReport(report) => (Timer::DELETE_REPORT, report).write(key),
            Timer::ExpireAuditRecord(slot, id) => {
                (Timer::EXPIRE_AUDIT_RECORD, (slot, id)).write(key)
            }
            Timer::ExpireSteps(slot) => (Timer::EXPIRE_STEPS, slot).write(key),
            Timer::Send(user, id) => (Timer::SEND, (user, id)).write(key),
            Timer::ExpireInbox(user, before) => (Timer::EXPIRE_INBOX, (user, before)).write(key),
            Timer::PruneDedups(of, seq) => (Timer::PRUNE_DEDUPS, (of, seq)).write(key),
            Timer::PurgeReactions(of, seq) => (Timer::PURGE_REACTIONS, (of, seq)).write(key),
            Timer::CheckThreads(of, first, user) => {
                (Timer::CHECK_THREADS, (of, (first, user.as_ref()))).write(key)
            }
            Timer::CheckGuests(of, from) => (Timer::CHECK_GUESTS, (of, from.as_ref())).write(key),
            Timer::AddMentioned(thread) => (Timer::ADD_MENTIONED, thread).write(key),
            Timer::ExpireRow(user, thread) => (Timer::EXPIRE_ROW, (user, thread)).write(key),
            Timer::File(timer) => (Timer::FILE, timer).write(key),
        }
    }
}

impl ParsePart for Timer {
    fn parse(bytes: &[u8]) -> Option<Timer> {
        let (tag, rest) = bytes.split_first()?;
        match *tag {
            Timer::EXPIRE => ParsePart::parse(rest).map(|(of, seq)| Timer::Expire(of, seq)),
            Timer::TRIM => ParsePart::parse(rest).map(|(of, ())| Timer::Trim(of)),
            Timer::PURGE_GROUP => ParsePart::parse(rest).map(|(of, ())| Timer::PurgeGroup(of)),
            Timer::EXPIRE_JOIN_RECORD => {
                ParsePart::parse(rest).map(|(of, user)| Timer::ExpireJoinRecord(of, user))
            }
            Timer::DELETE_REPORT => ParsePart::parse(rest).map(Timer::DeleteReport),
            Timer::EXPIRE_AUDIT_RECORD => {
                ParsePart::parse(rest).map(|(slot, id)| Timer::ExpireAuditRecord(slot, id))
            }
            Timer::EXPIRE_STEPS => ParsePart::parse(rest).map(Timer::ExpireSteps),
            Timer::SEND => ParsePart::parse(rest).map(|(user, id)| Timer::Send(user, id)),
            Timer::EXPIRE_INBOX => {
                ParsePart::parse(rest).map(|(user, before)| Timer::ExpireInbox(user, before))
            }
            Timer::PRUNE_DEDUPS => {
                ParsePart::parse(rest).map(|(of, seq)| Timer::PruneDedups(of, seq))
            }
            Timer::PURGE_REACTIONS => {
                ParsePart::parse(rest).map(|(of, seq)| Timer::PurgeReactions(of, seq))
            }
            // No user is stored as an empty id, which does not parse as a user.
            Timer::CHECK_THREADS => match ParsePart::parse(rest) {
                Some((of, (first, user))) => Some(Timer::CheckThreads(of, first, Some(user))),
                None => ParsePart::parse(rest)
                    .map(|(of, (first, ()))| Timer::CheckThreads(of, first, None)),
            },
            Timer::CHECK_GUESTS => match ParsePart::parse(rest) {
                Some((of, from)) => Some(Timer::CheckGuests(of, Some(from))),
                None => ParsePart::parse(rest).map(|(of, ())| Timer::CheckGuests(of, None)),
            },
            Timer::ADD_MENTIONED => ParsePart::parse(rest).map(Timer::AddMentioned),
            Timer::EXPIRE_ROW => {
                ParsePart::parse(rest).map(|(user, of)| Timer::ExpireRow(user, of))
            }
            Timer::FILE => ParsePart::parse(rest).map(Timer::File),
            _ => None,
        }
    }
}

impl SlotKeys {
    /// The key of the job that uploads an entry of the ledger.
    pub fn ledger_job(entry: &LedgerEntry) -> Key<()> {
        let (priority, at) = (Priority::Ledger, entry.at);
        SlotKeys(entry.slot()).job(Due { priority, at }, &Job::Ledger(Box::new(entry.clone())))
    }
}

/// The tags of footprints in keys. They are on disk and never change.
pub(super) const OF_ENTRIES: u8 = 1;
const OF_TEXTS: u8 = 2;
const OF_USER_CONSENT: u8 = 3;
const OF_GROUP_CONSENT: u8 = 4;
const OF_REPORTED: u8 = 5;

impl Part for Footprint {
    fn write(&self, key: &mut RawKey) {
        match self {
            Footprint::Entries(conversation, block) => {
                (OF_ENTRIES, (conversation, block)).write(key)
            }
            Footprint::Texts(conversation) => (OF_TEXTS, conversation).write(key),
            Footprint::Consent(RecordOwner::User(owner)) => (OF_USER_CONSENT, owner).write(key),
            Footprint::Consent(RecordOwner::Group { group, outsider }) => {
                (OF_GROUP_CONSENT, (group, outsider)).write(key)
            }
            Footprint::Report(report) => (OF_REPORTED, report).write(key),
        }
    }
}

impl ParsePart for Footprint {
    fn parse(bytes: &[u8]) -> Option<Footprint> {
        let (tag, rest) = bytes.split_first()?;
        match *tag {
            OF_ENTRIES => ParsePart::parse(rest).map(|(of, block)| Footprint::Entries(of, block)),
            OF_TEXTS => ParsePart::parse(rest).map(Footprint::Texts),
            OF_USER_CONSENT => ParsePart::parse(rest)
                .map(RecordOwner::User)
                .map(Footprint::Consent),
            OF_GROUP_CONSENT => ParsePart::parse(rest).map(|(group, outsider)| {
                Footprint::Consent(RecordOwner::Group { group, outsider })
            }),
            OF_REPORTED => ParsePart::parse(rest).map(Footprint::Report),
            _ => None,
        }
    }
}

impl Part for LedgerEntry {
    fn write(&self, key: &mut RawKey) {
        let mut bytes = BytesMut::new();
        carillon_codec::Encode::write(self, &mut bytes);
        key.push(&bytes);
    }
}

impl Part for Slot {
    const BYTES: Option<usize> = u32::BYTES;

    fn write(&self, key: &mut RawKey) {
        u32::from(self.0).write(key);
    }
}

impl ParsePart for Slot {
    fn parse(bytes: &[u8]) -> Option<Slot> {
        let slot = u16::try_from(u32::parse(bytes)?).ok()?;
        (slot < SLOTS).then_some(Slot(slot))
    }
}

impl Part for UserList<'_> {
    fn write(&self, key: &mut RawKey) {
        match self {
            // The tags are stored. They follow the order of the variants, on which searches rely.
            UserList::Accounts => key.push(&[1]),
            UserList::Searchable(tenant) => (2_u8, *tenant).write(key),
            UserList::Undecided(tenant) => (3_u8, *tenant).write(key),
            UserList::Members(group) => (4_u8, *group).write(key),
        }
    }
}

impl Part for Tenant<'_> {
    fn write(&self, key: &mut RawKey) {
        // The prefix ends with its separator, so the keys of two tenants do not mix. It is empty in
        // a cluster without tenants.
        key.push(self.prefix().as_bytes());
    }
}

impl Part for TenantId {
    fn write(&self, key: &mut RawKey) {
        key.push(self.prefix().as_bytes());
    }
}

impl ParsePart for TenantId {
    fn parse(bytes: &[u8]) -> Option<TenantId> {
        TenantId::from_prefix(str::from_utf8(bytes).ok()?)
    }
}

impl Part for Term {
    fn write(&self, key: &mut RawKey) {
        // A term has no zero byte, so a zero can end it when another part follows.
        key.push(self.0.as_bytes());
    }
}

impl ParsePart for Term {
    fn parse(bytes: &[u8]) -> Option<Term> {
        String::from_utf8(bytes.to_vec()).ok().map(Term)
    }
}

impl Part for ConversationKind {
    const BYTES: Option<usize> = Some(1);

    fn write(&self, key: &mut RawKey) {
        key.push(&[*self as u8]);
    }
}

impl ParsePart for ConversationKind {
    fn parse(bytes: &[u8]) -> Option<ConversationKind> {
        Reader::borrowed("kind", bytes).read_all().ok()
    }
}

impl Part for ReportState {
    const BYTES: Option<usize> = Some(1);

    fn write(&self, key: &mut RawKey) {
        key.push(&[*self as u8]);
    }
}

impl Part for ReportId {
    const BYTES: Option<usize> = Some(4 + 8);

    fn write(&self, key: &mut RawKey) {
        (u32::from(self.slot.0), self.number).write(key);
    }
}

impl ParsePart for ReportId {
    fn parse(bytes: &[u8]) -> Option<ReportId> {
        let (slot, number): (u32, MessageId) = ParsePart::parse(bytes)?;
        ReportId::new(slot, number)
    }
}

impl Part for Priority {
    const BYTES: Option<usize> = Some(1);

    fn write(&self, key: &mut RawKey) {
        key.push(&[*self as u8]);
    }
}

impl Part for Job {
    fn write(&self, key: &mut RawKey) {
        match self {
            Job::Notify(user, subject) => (Job::NOTIFY, (user, subject)).write(key),
            Job::Members(of) => (Job::MEMBERS, of).write(key),
            Job::Mentions(of, seq) => (Job::MENTIONS, (of, seq)).write(key),
            Job::Release(token, id) => (Job::RELEASE, (token, id)).write(key),
            Job::Ledger(entry) => (Job::LEDGER, &**entry).write(key),
            Job::Erase(user) => (Job::ERASE, user).write(key),
            Job::Timer(timer) => (Job::TIMER, timer).write(key),
        }
    }
}

impl ParsePart for Job {
    fn parse(bytes: &[u8]) -> Option<Job> {
        let (tag, rest) = bytes.split_first()?;
        match *tag {
            Job::NOTIFY => ParsePart::parse(rest).map(|(user, subject)| Job::Notify(user, subject)),
            Job::MEMBERS => ParsePart::parse(rest).map(Job::Members),
            Job::MENTIONS => ParsePart::parse(rest).map(|(of, seq)| Job::Mentions(of, seq)),
            Job::RELEASE => ParsePart::parse(rest).map(|(token, id)| Job::Release(token, id)),
            Job::LEDGER => Reader::borrowed("job", rest)
                .read_all()
                .ok()
                .map(Job::Ledger),
            Job::ERASE => ParsePart::parse(rest).map(Job::Erase),
            Job::TIMER => ParsePart::parse(rest).map(Job::Timer),
            _ => None,
        }
    }
}

impl Part for EventId {
    fn write(&self, key: &mut RawKey) {
        match &self.timeline {
            TimelineId::Conversation(id) => (OF_CONVERSATION, (id, self.seq)).write(key),
            TimelineId::Inbox(id) => (OF_INBOX, (id, self.seq)).write(key),
            TimelineId::Report(id) => (OF_REPORT, (id, self.seq)).write(key),
        }
    }
}

impl ParsePart for EventId {
    fn parse(bytes: &[u8]) -> Option<EventId> {
        let (tag, rest) = bytes.split_first()?;
        let (timeline, seq) = match *tag {
            OF_CONVERSATION => {
                ParsePart::parse(rest).map(|(id, seq)| (TimelineId::Conversation(id), seq))?
            }
            OF_INBOX => ParsePart::parse(rest).map(|(id, seq)| (TimelineId::Inbox(id), seq))?,
            OF_REPORT => ParsePart::parse(rest).map(|(id, seq)| (TimelineId::Report(id), seq))?,
            _ => return None,
        };
        Some(EventId { timeline, seq })
    }
}
