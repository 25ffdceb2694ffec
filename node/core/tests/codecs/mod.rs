//! All codecs decode what they encode, and decoders never panic, whatever bytes they get.

mod commands;
mod replies;
mod values;

use bytes::{Bytes, BytesMut};
use carillon_codec::{Encode as _, Reader};
use carillon_core::batch_context::BatchContext;
use carillon_core::command::*;
use carillon_core::contacts::consent::Who;
use carillon_core::keys::ParsePart as _;
use carillon_core::merge::{MergeId, MergeState};
use carillon_core::records::*;
use carillon_core::tenants::Tenancy;
use carillon_core::text::Text;
use carillon_core::tiers::{SegmentId, SegmentLocation};
use carillon_core::timeline::annotations::Revision;
use carillon_core::users::settings::UserSettings;
use carillon_core::version::ClusterVersion;
use carillon_core::webhooks::WebhookPolicy;
use carillon_core::*;
use commands::any_command;
use proptest::prelude::*;
use replies::{any_reply, any_summary};
use values::{
    any_block, any_bytes, any_client_message_id, any_contact, any_conversation, any_last_message,
    any_reaction, any_request, any_role, any_row_state, any_scheduled_record, any_user,
    any_user_record, any_user_settings,
};

fn round_trip<R: Record + PartialEq + std::fmt::Debug>(record: &R) -> Result<(), TestCaseError> {
    let bytes = record.encoded();
    prop_assert_eq!(&R::decode(&bytes).expect("a valid encoding"), record);
    prop_assert_eq!(&R::decode_slice(&bytes).expect("a valid encoding"), record);
    for end in 0..bytes.len() {
        prop_assert!(
            R::decode_slice(&bytes[..end]).is_err(),
            "truncated at {}",
            end
        );
    }
    Ok(())
}

proptest! {
    #[test]
    fn commands_round_trip(command in any_command()) {
        let bytes = command.encoded();
        prop_assert_eq!(&Command::decode(&bytes).expect("a valid encoding"), &command);
        for end in 0..bytes.len() {
            prop_assert!(Command::decode(&bytes.slice(..end)).is_err(), "truncated at {}", end);
        }
    }

    #[test]
    fn commands_with_a_thread_id_or_a_new_setting_need_version_2(command in any_command()) {
        // Random texts practically never contain these.
        let text = format!("{command:?}");
        let is_new = ["BeginThread(", "CountMentions(", "reply_permission: Some(", "allow_preview: Some(", "replaces_draft_at: Some(", "thread:"].map(|new| text.contains(new));
        let expected = match command {
            Command::NextVersion(_) => ClusterVersion::MAX.next(),
            _ if is_new.contains(&true) => ClusterVersion::V2,
            _ => ClusterVersion::V1,
        };
        prop_assert_eq!(required_version(&command.encoded()), expected);
    }

    #[test]
    fn borrowed_commands_are_encoded_like_owned_ones(command in any_command()) {
        let encoded = match &command {
            Command::SendMessage(message) => SendMessageRef {
                conversation: &message.conversation,
                sender: &message.sender,
                client_message_id: &message.client_message_id,
                content: &message.content,
                can_message: message.can_message,
                expiry: message.expiry,
                first_attempt: message.first_attempt,
                consenting: None,
            }
            .encoded(),
            Command::Deliver(entry) => DeliverRef {
                conversation: &entry.conversation,
                seq: entry.seq,
                at: entry.at,
                sender: &entry.sender,
                countable: entry.countable,
                delivery_info: &entry.delivery_info,
                users: &entry.users,
                leaving: &entry.leaving,
            }
            .encoded(),
            _ => return Ok(()),
        };
        prop_assert_eq!(encoded, command.encoded());
    }

    #[test]
    fn batches_round_trip(
        at: i64,
        entries: bool,
        missed: bool,
        inbox_ttl_s in prop_oneof![Just(0), any::<u32>()],
        push_delay_ms: Option<u32>,
        cluster_version in any::<u32>().prop_map(ClusterVersion),
        separator in prop::sample::select(vec!['.', '_', '-', ' ']),
        commands in prop::collection::vec(any_command(), 0..20),
    ) {
        let webhooks = WebhookPolicy { entries, missed };
        let tenancy = Tenancy::with_separator(separator).unwrap_or_default();
        let batch_context = BatchContext { cluster_version, webhooks, inbox_ttl_s, push_delay_ms, tenancy };
        let encoded: Vec<Bytes> = commands.iter().map(Command::encoded).collect();
        let batch = encode_batch(batch_context, TimestampMs(at), &encoded);
        let size: usize = encoded.iter().map(|command| pushed_bytes(command.len())).sum();
        prop_assert!(batch.len() <= command::BATCH_HEADER_BYTES_MAX + size);
        let reader = BatchReader::new(batch.clone()).expect("a valid batch");
        prop_assert_eq!((reader.at(), reader.batch_context()), (TimestampMs(at), batch_context));
        let decoded: Result<Vec<_>, _> = reader.collect();
        prop_assert_eq!(decoded, Ok(commands));
        // A truncated batch is an error, either of the header or of a command.
        for end in 0..batch.len() {
            let decoded = BatchReader::new(batch.slice(..end))
                .and_then(|reader| reader.collect::<Result<Vec<_>, _>>());
            prop_assert!(decoded.is_err(), "truncated at {}", end);
        }
    }

    #[test]
    fn replies_round_trip(reply in any_reply()) {
        let bytes = reply.encoded();
        prop_assert_eq!(&Reply::decode(&bytes).expect("a valid encoding"), &reply);
        for end in 0..bytes.len() {
            prop_assert!(Reply::decode(&bytes.slice(..end)).is_err(), "truncated at {}", end);
        }
    }

    #[test]
    fn conversation_records_round_trip(
        summary in any_summary(),
        request_id in prop::option::of(any_request()),
        numbers: [u64; 5],
        at: i64,
        left: Option<u64>,
        earlier in prop::collection::vec(any::<(u64, u64)>(), 0..8),
        role in any_role(),
        muted_until: Option<i64>,
        last_message in any_last_message(),
    ) {
        round_trip(&ConversationInfo {
            kind: summary.kind,
            name: summary.name,
            creator: summary.creator,
            created_at: summary.created_at,
            request_id,
            profile: summary.profile,
        })?;
        round_trip(&ConversationHead {
            last_seq: Seq(numbers[0]),
            last_at: TimestampMs(at),
            last_message_id: MessageId(numbers[1]),
            member_count: summary.member_count,
            dedup_pruned_seq: Seq(numbers[2]),
            rules: summary.rules,
            is_large: summary.is_large,
            resized_seq: Seq(numbers[3].max(1)),
            last_message,
            is_guarded: at % 2 == 0,
            is_room: at % 5 == 0,
            is_broadcast: at % 7 == 0,
            awaiting_readers: summary.member_count,
            join_requests: summary.join_requests,
            trimmed_through: summary.trimmed_through,
            trim_at: TimestampMs(at % 3),
            retained_through: summary.trimmed_through,
            imported_through: Seq(numbers[2] % 2),
            dedup_pruned_at: TimestampMs(at % 4),
            dedup_timer: Seq(numbers[1]),
            revision: Revision(numbers[4]),
            is_channel: at % 11 == 0,
            has_withheld: at % 13 == 0,
            bans: summary.join_requests,
            changed_messages: summary.member_count,
            evicted_revision: Revision(numbers[4] / 2),
            active_week: summary.member_count,
            writers: u128::from(numbers[3]) << 40,
            offload_at: Some(TimestampMs(numbers[3] as i64)),
            has_threads: at % 17 == 0,
            access_epoch: summary.join_requests,
        })?;
        round_trip(&JoinRecord {
            at: TimestampMs(at),
            request_message: Text::parse("hello").expect("a valid text"),
            rejected_until: muted_until.map(TimestampMs),
        })?;
        let stay = |(joined, left)| MembershipPeriod { joined: Seq(joined), left: Seq(left) };
        round_trip(&MemberRecord {
            role,
            joined_seq: Seq(numbers[3]),
            left_seq: left.map(Seq),
            earlier: earlier.into_iter().map(stay).collect(),
            muted_until: muted_until.map(TimestampMs),
        })?;
        round_trip(&DedupRecord {
            seq: Seq(numbers[0]),
            message_id: MessageId(numbers[1]),
            at: TimestampMs(at),
        })?;
        round_trip(&OutboxRecord { delivered_through: Seq(numbers[4]) })?;
        let merge_state = MergeState {
            prepared_by: left.map(MergeId),
            seen: MergeId(numbers[0]),
            absorbed: MergeId(numbers[1]),
        };
        let mut bytes = BytesMut::new();
        merge_state.write(&mut bytes);
        let reader = Reader::borrowed("merge state", &bytes);
        prop_assert_eq!(reader.read_all::<MergeState>(), Ok(merge_state));
        let counter = (numbers[0] % 1024) as u16;
        round_trip(&ShardClock { last_ms: TimestampMs(at), counter, ..ShardClock::default() })?;
    }

    #[test]
    fn message_and_inbox_records_round_trip(
        sender in any_user(),
        client_message_id in prop::option::of(any_client_message_id()),
        conversation in any_conversation(),
        content in any_bytes(),
        numbers: [u64; 6],
        at: i64,
        flags: [bool; 2],
        on_level: bool,
        deletes: Option<u64>,
        changed: Option<(u32, i64, bool)>,
        reactions in prop::collection::vec((any_reaction(), any::<u32>()), 0..3),
        last_message in prop::option::of(any_last_message()),
    ) {
        let changes = changed.map(|(edits, edited_at, deleted)| Box::new(MessageChanges {
            edits,
            edited_at: TimestampMs(edited_at),
            deleted: deleted.then(|| Deletion {
                by: on_level.then(|| sender.clone()),
                at: TimestampMs(at),
                is_moderated: flags[0],
            }),
            revision: Revision(numbers[5]),
        }));
        let (revision, record_revision) = (Revision(numbers[4]), Revision(numbers[5] % 3));
        let thread = flags[1].then(|| ThreadSummary {
            reply_count: numbers[0] as u32,
            last_reply_at: TimestampMs(at),
            repliers: vec![sender.clone()],
        });
        let pinned = flags[0];
        round_trip(&MessageAnnotations { revision, record_revision, pinned, reactions, thread })?;
        let root_sender = on_level.then(|| sender.clone());
        round_trip(&ThreadRecord { root_sender, has_replies: flags[0] })?;
        round_trip(&JoinedThread { parent_joined_seq: Seq(numbers[0]) })?;
        round_trip(&RevisionRecord { seq: Seq(numbers[0]) })?;
        round_trip(&EditRecord { until: TimestampMs(at), content: content.clone() })?;
        round_trip(&MessageRecord {
            message_id: MessageId(numbers[0]),
            sender,
            client_message_id,
            at: TimestampMs(at),
            countable: flags[0],
            content,
            changes,
            deletes: deletes.map(Seq),
            is_withheld: on_level,
            reached: None,
            expires: match flags {
                [true, true] => Some(Expires::At(TimestampMs(at))),
                [true, false] => Some(Expires::AfterRead(7)),
                _ => None,
            },
            reads: deletes.map(Seq),
            is_unlisted: flags[1],
            changed: deletes.map(|seq| ChangedMessage {
                seq: Seq(seq),
                revision,
                is_history_visible: flags[0],
            }),
            last_message,
        })?;
        round_trip(&CursorRecord { inbox_seq: InboxSeq(numbers[0]) })?;
        round_trip(&InboxHead {
            last: InboxSeq(numbers[0]),
            expired_through: InboxSeq(numbers[1]),
            ..InboxHead::default()
        })?;
        round_trip(&WebhookRecord { sent_through: numbers[0] })?;
        round_trip(&DeadLetterRecord { status: (numbers[0] % 1_000) as u16 })?;
        round_trip(&SegmentUse { messages: numbers[0], bytes: numbers[1] })?;
        round_trip(&OffloadedRangeRecord {
            bytes: numbers[2],
            last_id: MessageId(numbers[3]),
            last_at: TimestampMs(numbers[4] as i64),
            first: Seq(numbers[0]),
            messages: numbers[1] as u32,
            location: SegmentLocation {
                segment: SegmentId(numbers[2].into()),
                at: numbers[3],
                blocks: Vec::new(),
            },
        })?;
        let skips = if on_level {
            [InboxSeq(numbers[3]), InboxSeq(numbers[4])]
        } else {
            Skips::default()
        };
        let record = InboxRecord {
            conversation,
            seq: Seq(numbers[0]),
            sender_is_self: flags[0],
            countable: flags[1],
            previous: InboxSeq(numbers[1]),
            counted: numbers[2],
            skips,
        };
        round_trip(&InboxEntry::Message(record.clone()))?;
        round_trip(&record)?;
    }

    #[test]
    fn user_records_round_trip(
        state in any_row_state(),
        conversation in any_conversation(),
        by in any_user(),
        numbers: [u64; 2],
        hides: bool,
        at: i64,
        contact in any_contact(),
        (user, settings) in (any_user_record(), any_user_settings()),
        scheduled in any_scheduled_record(),
        blocks in [any_block(), any_block()],
    ) {
        round_trip(&contact)?;
        round_trip(&user)?;
        round_trip(&settings)?;
        round_trip(&scheduled)?;
        round_trip(&DeviceRecord {
            platform: Text::parse("web").expect("a valid text"),
            first_at: TimestampMs(at),
            seen_at: TimestampMs(at),
            node: NodeId(numbers[0]),
            client: Text::parse("acme/2").expect("a valid text"),
        })?;
        round_trip(&Relation {
            version: MessageId(numbers[0]),
            requested: [hides, at % 2 == 0],
            blocks,
            is_open: at % 3 == 0,
            announced_at: [hides.then_some(TimestampMs(at)), None],
        })?;
        round_trip(&InboxEntry::Contact(by.clone()))?;
        round_trip(&state.row)?;
        if let Some(draft) = &state.draft {
            round_trip(draft)?;
        }
        round_trip(&InboxEntry::ConversationState(conversation.clone()))?;
        round_trip(&InboxEntry::Hidden(conversation, Seq(numbers[0])))?;
        round_trip(&AnnotationRecord { by, at: TimestampMs(at) })?;
        round_trip(&ReaderRecord {
            read_seq: Seq(numbers[0]),
            hidden_through: Seq(numbers[1]),
            hides,
            private_read_seq: Seq(numbers[0] % 3),
            last_sent_at: hides.then_some(TimestampMs(at)),
            reopened_after: hides.then_some(Seq(numbers[1])),
        })?;
    }

    /// Small bytes are frequent, since many of them are valid versions, tags and lengths.
    #[test]
    fn decoders_do_not_panic_on_arbitrary_bytes(
        bytes in prop::collection::vec(prop_oneof![0u8..12, any::<u8>()], 0..80),
    ) {
        let shared = Bytes::from(bytes.clone());
        let _ = Command::decode(&shared);
        let _ = Reply::decode(&shared);
        let first_version = Bytes::from([&[1][..], &bytes].concat());
        let batch_format = Bytes::from([&[2][..], &bytes].concat());
        for versioned in [shared.clone(), first_version, batch_format] {
            if let Ok(batch) = BatchReader::new(versioned.clone()) {
                let _ = batch.collect::<Vec<_>>();
            }
            let _ = Reply::decode(&versioned);
            let _ = ConversationInfo::decode(&versioned);
            let _ = ConversationHead::decode(&versioned);
            let _ = MemberRecord::decode(&versioned);
            let _ = MessageRecord::decode(&versioned);
            let _ = DedupRecord::decode(&versioned);
            let _ = OutboxRecord::decode(&versioned);
            let _ = InboxRecord::decode(&versioned);
            let _ = ConversationRow::decode(&versioned);
            let _ = CursorRecord::decode(&versioned);
            let _ = InboxHead::decode(&versioned);
            let _ = WebhookRecord::decode(&versioned);
            let _ = DeadLetterRecord::decode(&versioned);
            let _ = OffloadedRangeRecord::decode(&versioned);
            let _ = EditRecord::decode(&versioned);
            let _ = SeqBlock::decode(&versioned);
            let _ = InboxEntry::decode(&versioned);
            let _ = DraftRecord::decode(&versioned);
            let _ = AnnotationRecord::decode(&versioned);
            let _ = MessageAnnotations::decode(&versioned);
            let _ = RevisionRecord::decode(&versioned);
            let _ = UserSettings::decode(&versioned);
            let _ = ReaderRecord::decode(&versioned);
            let _ = Relation::decode(&versioned);
            let _ = ContactRecord::decode(&versioned);
            let _ = DeviceRecord::decode(&versioned);
            let _ = UserRecord::decode(&versioned);
            let _ = ScheduledRecord::decode(&versioned);
            let _ = JoinRecord::decode(&versioned);
            let _ = ShardClock::decode(&versioned);
            let _ = PushDevices::decode(&versioned);
            let _ = PushTargetRecord::decode(&versioned);
            let _ = TokenOwners::decode(&versioned);
            let _ = carillon_core::records::FileRecord::decode(&versioned);
            let _ = carillon_core::records::ReferenceRecord::decode(&versioned);
            let _ = NotificationRecord::decode(&versioned);
            let _ = MembersMarker::decode(&versioned);
        }
        let _ = Seq::parse(&bytes);
        let _ = <(ConversationId, ())>::parse(&bytes);
        let _ = <(ConversationId, (Seq, u32))>::parse(&bytes);
        let _ = <(UserId, UserId)>::parse(&bytes);
        let _ = jobs::Job::parse(&bytes);
        let _ = jobs::timers::Timer::parse(&bytes);
        let timers = keys::SlotKeys(Slot(0)).jobs(jobs::Priority::Timer);
        let _ = timers.parse(&bytes);
        let _ = timers.parse(&[&[0, 0, keys::JOB, 4][..], &bytes].concat());
    }

    /// A batch with one changed byte decodes to an error or to other commands.
    #[test]
    fn decoders_do_not_panic_on_a_flipped_byte(
        commands in prop::collection::vec(any_command(), 1..5),
        at: prop::sample::Index,
        flip in 1u8..,
    ) {
        let encoded: Vec<Bytes> = commands.iter().map(Command::encoded).collect();
        let mut batch = encode_batch(BatchContext::default(), TimestampMs(7), &encoded).to_vec();
        let at = at.index(batch.len());
        batch[at] ^= flip;
        if let Ok(batch) = BatchReader::new(Bytes::from(batch)) {
            let _ = batch.collect::<Vec<_>>();
        }
    }

    #[test]
    fn parsed_conversation_ids_are_canonical(text in "(direct:)?[ab:]{0,3},?[ab:]{0,3}") {
        if let Ok(id) = ConversationId::copied(&text) {
            match id.direct_pair() {
                Some((a, b)) => {
                    prop_assert!(a <= b);
                    prop_assert_eq!(ConversationId::direct(&b, &a), id);
                }
                None => prop_assert!(!text.contains(':')),
            }
        }
    }
}

#[test]
fn decoded_commands_share_the_batch_buffer() {
    let command = SendMessage {
        conversation: ConversationId::copied("team").expect("a valid id"),
        sender: UserId::copied("alice").expect("a valid id"),
        client_message_id: ClientMessageId::copied("m1").expect("a valid id"),
        content: Bytes::from_static(b"content"),
        can_message: Some(Who::Everyone),
        expiry: None,
        first_attempt: None,
        consenting: None,
    };
    let batch = encode_batch(
        BatchContext::default(),
        TimestampMs(1),
        &[command.encoded()],
    );
    let memory = batch.as_ptr_range();
    let mut reader = BatchReader::new(batch.clone()).expect("a valid batch");
    let Some(Ok(Command::SendMessage(SendMessage {
        conversation,
        content,
        ..
    }))) = reader.next()
    else {
        panic!("the command does not decode");
    };
    assert!(memory.contains(&content.as_ptr()));
    assert!(memory.contains(&conversation.as_bytes().as_ptr()));
}
