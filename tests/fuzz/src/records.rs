//! Commands, replies, keys and records: the content of frames, snapshots, segments and backups.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use carillon_codec::{Decode, Encode, Reader};
use carillon_control::map::{MetaCommand, MetaReply, MetaState, ShardMap};
use carillon_control::streams::NodeReport;
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{self, BatchReader};
use carillon_core::explanation::{Explanation, Question};
use carillon_core::jobs::Priority;
use carillon_core::keys::{self, ConversationKeys, SlotKeys, UserKeys};
use carillon_core::notifications::{SourceQuery, SummaryQuery};
use carillon_core::read::LargeGroupSummary;
use carillon_core::records::*;
use carillon_core::reply::StepRecord;
use carillon_core::retries::numbering::LastCommands;
use carillon_core::timeline::system_message;
use carillon_core::users::settings::UserSettings;
use carillon_core::{Command, ConversationId, Reply, Slot, TimestampMs, UserId};

use crate::input::{from_hex, named, repository_file, split_name};

/// The files with a valid value of each type and variant.
const FORMS: [&str; 2] = [
    "node/core/tests/stored_forms/forms.txt",
    "node/control/tests/stored_forms/forms.txt",
];

type Parser = fn(&Bytes) -> bool;

macro_rules! round_trips {
    ($($value:ident)+) => { &[$((stringify!($value), round_trip::<$value>)),+] };
}

const VALUES: &[(&str, Parser)] = round_trips! {
    Command Reply MetaCommand MetaReply MetaState ShardMap NodeReport AuditRecord
    AnnotationRecord BlockedUsers BlockerRecord BudgetRecord ContactRecord ConversationHead
    ConversationInfo ConversationRow CursorRecord DeadLetterRecord DedupRecord DepartureRecord
    DeviceRecord DraftRecord EditRecord InboxEntry InboxHead InboxRecord InvitationRecord
    ErasureRecord LedgerPosition FiltersRecord LastCommands StepRecord ExpiredSteps
    JoinRecord MemberRecord MessageAnnotations MessageRecord OffloadedRangeRecord OutboxRecord
    InviteCodeRecord OwnerRecord
    OwnReactions ReaderRecord Relation RevisionRecord ScheduledRecord SeqBlock ShardClock
    SupportRecord UserRecord UserSettings WebhookRecord ContactedRecord
    GroupCount ThreadRecord JoinedThread
    ReportRecord ReportedMessageRecord ReporterRecord StatementRecord
    FileRecord ReferenceRecord SegmentUse TenantRecord
    RoleRecord SourceShard PushDevices PushTargetRecord TokenOwners NotificationRecord
    MembersMarker SourceQuery SummaryQuery LargeGroupSummary Question Explanation
};

fn parser_of(name: &str) -> Option<Parser> {
    match name {
        "Batch" => Some(batch),
        "Key" => Some(key),
        "SystemMessage" => Some(system_message),
        _ => Some(VALUES.iter().find(|(value, _)| *value == name)?.1),
    }
}

pub fn run(input: &[u8]) -> bool {
    let (name, body) = split_name(input);
    parser_of(name).is_some_and(|parser| parser(&Bytes::copy_from_slice(body)))
}

/// A decoded value survives a round trip.
fn round_trip<T: Decode + Encode + PartialEq + Debug>(bytes: &Bytes) -> bool {
    let Ok(value) = Reader::shared("value", bytes).read_all::<T>() else {
        return false;
    };
    let mut encoded = BytesMut::new();
    value.write(&mut encoded);
    assert_eq!(Reader::borrowed("value", &encoded).read_all(), Ok(value));
    true
}

/// An entry of the Raft log or the log archive.
fn batch(bytes: &Bytes) -> bool {
    command::is_exclusive_batch(bytes);
    let _ = command::offloaded(bytes.clone());
    let _ = BatchReader::new(bytes.clone()).and_then(BatchReader::into_bytes);
    BatchReader::new(bytes.clone()).is_ok_and(|mut batch| batch.all(|command| command.is_ok()))
}

/// The keys that a scan over a whole shard parses.
fn key(key: &Bytes) -> bool {
    let slot = keys::slot_of(key).unwrap_or(Slot(0));
    let accepted = [
        SlotKeys(slot).audit_records().parse(key).is_ok(),
        SlotKeys(slot).dead_letters().parse(key).is_ok(),
        SlotKeys(slot).jobs(Priority::Direct).parse(key).is_ok(),
        ConversationKeys::in_slot(slot, ConversationKeys::head)
            .parse(key)
            .is_ok(),
        ConversationKeys::in_slot(slot, ConversationKeys::messages)
            .parse(key)
            .is_ok(),
        ConversationKeys::in_slot(slot, ConversationKeys::edit_records)
            .parse(key)
            .is_ok(),
        UserKeys::in_slot(slot, UserKeys::user).parse(key).is_ok(),
    ];
    accepted.contains(&true)
}

fn system_message(content: &Bytes) -> bool {
    system_message::is_trimming(content);
    system_message::makes_contacts(content);
    system_message::invitations(content);
    system_message::affected_users(content);
    system_message::with_size(content, system_message::size(content));
    true
}

pub fn seeds() -> Vec<Vec<u8>> {
    let (mut seeds, mut commands) = (Vec::new(), Vec::new());
    for line in FORMS.map(repository_file).concat().lines() {
        let (variant, form) = line.split_once(' ').unwrap_or_default();
        let name = variant.split("::").next().unwrap_or_default();
        if parser_of(name).is_some() {
            seeds.push(named(name, from_hex(form)));
        }
        if name == "Command" {
            commands.push(Bytes::from(from_hex(form)));
        }
    }
    let batch = command::encode_batch(BatchContext::default(), TimestampMs(7), &commands[..3]);
    let user: UserId = "ann".parse().expect("an id");
    let team: ConversationId = "team".parse().expect("an id");
    let added = system_message::members_added(&user, std::slice::from_ref(&user));
    seeds.extend([
        named("Batch", batch),
        named("Key", &ConversationKeys::new(&team).head()[..]),
        named("SystemMessage", added),
    ]);
    seeds
}
