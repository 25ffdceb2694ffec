//! All records of the state.

use carillon_core::contacts::{BlockMode, ContactState};
use carillon_core::error::CommandError;
use carillon_core::groups::settings::{Profile, Role};
use carillon_core::ids::{InboxSeq, MessageId, NodeId, Seq, ShardId, SlotRange, TimestampMs};
use carillon_core::merge::{MergeId, MergeState};
use carillon_core::records::OwnReactions;
use carillon_core::records::*;
use carillon_core::retries::numbering::{CommandId, CommandNumber, LastCommands, RouterId};
use carillon_core::support::SupportState;
use carillon_core::tiers::{BlockSize, SegmentId, SegmentLocation};
use carillon_core::timeline::annotations::{Reaction, Revision};
use carillon_core::users::settings::{QuietHours, UserSettings};
use carillon_core::users::{Account, ProfileField, Status};
use carillon_core::version::ClusterVersion;

use crate::stored_forms::changes::{NOTIFICATIONS, RULES, rating, scheduled};
use crate::stored_forms::fixture::{Forms, Value};
use crate::stored_forms::{id, name, text};

pub fn location() -> SegmentLocation {
    SegmentLocation {
        segment: SegmentId(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10),
        at: 300,
        blocks: vec![BlockSize {
            bytes: 301,
            content_bytes: 302,
            checksum: 303,
        }],
    }
}

pub fn profile() -> Profile {
    Profile {
        avatar_url: text("a.png"),
        announcement: text("hello"),
        attributes: [(text("size"), text("XL"))].into(),
    }
}

pub fn draft() -> DraftRecord {
    DraftRecord {
        at: TimestampMs(400),
        draft: Draft {
            text: text("hi"),
            reply_to: Seq(300),
        },
    }
}

pub fn scheduled_record() -> ScheduledRecord {
    ScheduledRecord {
        scheduled: scheduled(),
        is_being_sent: false,
        rejected: Some(CommandError::NotAMember),
    }
}

pub fn support_record() -> SupportRecord {
    SupportRecord {
        state: SupportState::Closed,
        since: TimestampMs(400),
        agent: Some(id("bob")),
        rating: Some(rating()),
    }
}

/// Adds a value without flags, and then with each of these flags alone. If several flags are set,
/// their order makes no difference.
fn add_with_flags<T: Value + Clone, const COUNT: usize>(
    forms: &mut Forms,
    value: &T,
    flags: [fn(&mut T) -> &mut bool; COUNT],
) {
    forms.add(value);
    for flag in flags {
        let mut value = value.clone();
        *flag(&mut value) = true;
        forms.add(&value);
    }
}

pub fn add(forms: &mut Forms) {
    add_conversation_records(forms);
    add_message_records(forms);
    add_inbox_records(forms);
    add_user_records(forms);
    add_shard_records(forms);
}

fn add_conversation_records(forms: &mut Forms) {
    forms.add(&ConversationInfo {
        kind: ConversationKind::Channel,
        name: name("Team"),
        creator: Some(id("ann")),
        created_at: TimestampMs(400),
        request_id: Some(id("r-1")),
        profile: profile(),
    });
    let head = ConversationHead {
        last_seq: Seq(300),
        last_at: TimestampMs(400),
        last_message_id: MessageId(301),
        member_count: 302,
        dedup_pruned_seq: Seq(299),
        rules: RULES,
        is_large: false,
        resized_seq: Seq(303),
        last_message: LastMessage {
            seq: Seq(304),
            at: TimestampMs(401),
        },
        is_guarded: false,
        is_room: false,
        is_broadcast: false,
        awaiting_readers: 305,
        join_requests: 306,
        trimmed_through: Seq(307),
        trim_at: TimestampMs(402),
        retained_through: Seq(308),
        imported_through: Seq(309),
        dedup_pruned_at: TimestampMs(403),
        dedup_timer: Seq(300),
        revision: Revision(310),
        is_channel: false,
        has_withheld: false,
        bans: 311,
        changed_messages: 312,
        evicted_revision: Revision(313),
        active_week: 314,
        writers: 315,
        offload_at: Some(TimestampMs(314)),
        has_threads: false,
        access_epoch: 0,
    };
    add_with_flags(
        forms,
        &head,
        [
            |head| &mut head.is_large,
            |head| &mut head.is_guarded,
            |head| &mut head.is_room,
            |head| &mut head.is_broadcast,
            |head| &mut head.is_channel,
            |head| &mut head.has_withheld,
            |head| &mut head.has_threads,
        ],
    );
    let mut rules = RULES;
    rules.large_group_threshold = 100;
    forms.add(&ConversationHead { rules, ..head });
    forms.add(&MemberRecord {
        role: Role::Admin,
        joined_seq: Seq(300),
        left_seq: Some(Seq(301)),
        earlier: vec![MembershipPeriod {
            joined: Seq(298),
            left: Seq(299),
        }],
        muted_until: Some(TimestampMs(400)),
    });
    forms.add(&ReaderRecord {
        read_seq: Seq(300),
        hidden_through: Seq(299),
        hides: true,
        private_read_seq: Seq(301),
        last_sent_at: Some(TimestampMs(400)),
        reopened_after: None,
    });
    forms.add(&OutboxRecord {
        delivered_through: Seq(300),
    });
    forms.add(&JoinRecord {
        at: TimestampMs(400),
        request_message: text("hello"),
        rejected_until: Some(TimestampMs(401)),
    });
    forms.add(&support_record());
}

fn add_message_records(forms: &mut Forms) {
    let reaction = Reaction::parse("+1").expect("a valid reaction");
    let changes = MessageChanges {
        edits: 2,
        edited_at: TimestampMs(400),
        deleted: Some(Deletion {
            by: Some(id("bob")),
            at: TimestampMs(401),
            is_moderated: false,
        }),
        revision: Revision(303),
    };
    forms.add(&Deletion {
        by: None,
        at: TimestampMs(401),
        is_moderated: true,
    });
    let message = MessageRecord {
        message_id: MessageId(300),
        sender: id("ann"),
        client_message_id: Some(id("m-1")),
        at: TimestampMs(402),
        countable: false,
        content: "hi".into(),
        changes: Some(Box::new(changes)),
        deletes: Some(Seq(301)),
        is_withheld: false,
        reached: None,
        expires: Some(Expires::AfterRead(60)),
        reads: Some(Seq(302)),
        is_unlisted: false,
        changed: Some(ChangedMessage {
            seq: Seq(304),
            revision: Revision(305),
            is_history_visible: true,
        }),
        last_message: Some(LastMessage {
            seq: Seq(306),
            at: TimestampMs(403),
        }),
    };
    add_with_flags(
        forms,
        &message,
        [
            |message| &mut message.countable,
            |message| &mut message.is_withheld,
            |message| &mut message.is_unlisted,
        ],
    );
    forms.add(&EditRecord {
        until: TimestampMs(400),
        content: "hi".into(),
    });
    forms.add(&MessageAnnotations {
        revision: Revision(300),
        record_revision: Revision(299),
        pinned: true,
        reactions: vec![(reaction.clone(), 3)],
        thread: None,
    });
    forms.add(&OwnReactions {
        reactions: vec![reaction],
    });
    forms.add(&RevisionRecord { seq: Seq(300) });
    forms.add(&AnnotationRecord {
        by: id("ann"),
        at: TimestampMs(400),
    });
    forms.add(&DedupRecord {
        seq: Seq(300),
        message_id: MessageId(301),
        at: TimestampMs(400),
    });
    forms.add(&OffloadedRangeRecord {
        first: Seq(298),
        messages: 299,
        location: location(),
        bytes: 300,
        last_id: MessageId(301),
        last_at: TimestampMs(400),
    });
    forms.add(&SegmentUse {
        messages: 300,
        bytes: 301,
    });
    let block = SeqBlock::decode_slice(&[1, 2, 0, 5]).expect("a version, a length and a bitmap");
    assert!(block.contains(Seq(8)) && block.contains(Seq(10)));
    forms.add(&block);
}

fn add_inbox_records(forms: &mut Forms) {
    let entry = InboxRecord {
        conversation: id("team"),
        seq: Seq(300),
        sender_is_self: false,
        countable: false,
        previous: InboxSeq(301),
        counted: 302,
        skips: [InboxSeq(303), InboxSeq(304)],
    };
    add_with_flags(
        forms,
        &entry,
        [
            |entry| &mut entry.sender_is_self,
            |entry| &mut entry.countable,
        ],
    );
    for entry in [
        InboxEntry::Message(entry),
        InboxEntry::ConversationState(id("team")),
        InboxEntry::Hidden(id("team"), Seq(300)),
        InboxEntry::Contact(id("bob")),
    ] {
        forms.add(&entry);
    }
    let preferences = ConversationPreferences {
        is_root_mentioned: false,
        pinned: false,
        archived: false,
        marked_unread: false,
        hidden: false,
        has_draft: false,
        notifications: Some(NOTIFICATIONS),
        hidden_through: Seq(300),
    };
    add_with_flags(
        forms,
        &preferences,
        [
            |preferences| &mut preferences.pinned,
            |preferences| &mut preferences.archived,
            |preferences| &mut preferences.marked_unread,
            |preferences| &mut preferences.hidden,
            |preferences| &mut preferences.has_draft,
        ],
    );
    forms.add(&ConversationRow {
        last_delivered: Seq(300),
        newest_at: TimestampMs(401),
        last_inbox_seq: InboxSeq(301),
        unread: 302,
        read_seq: Seq(303),
        last_at: TimestampMs(400),
        left: false,
        delivered: 304,
        counted: 305,
        skips: [InboxSeq(306), InboxSeq(307)],
        active_seq: Seq(308),
        mentions: 309,
        changed: InboxSeq(310),
        timeline_only_through: Seq(311),
        preferences,
        is_invited: false,
        expires_at: TimestampMs(0),
    });
    forms.add(&draft());
    for is_last_exact in [false, true] {
        forms.add(&InboxHead {
            last: InboxSeq(300),
            expired_through: InboxSeq(64),
            timed_through: InboxSeq(256),
            expires_at: Some(TimestampMs(400)),
            has_push_targets: true,
            is_last_exact,
        });
    }
    forms.add(&CursorRecord {
        inbox_seq: InboxSeq(300),
    });
}

fn add_user_records(forms: &mut Forms) {
    forms.add(&UserRecord {
        name: text("Ann"),
        avatar_url: text("a.png"),
        status: Status {
            text: text("away"),
            until: Some(TimestampMs(400)),
        },
        attributes: [(text("size"), text("XL"))].into(),
        tags: vec![id("vip")],
        account: Account::Active,
        changed_at: TimestampMs(401),
        changed_without_status_at: TimestampMs(399),
        locked_fields: vec![ProfileField::Status],
        tokens_revoked_before: Some(TimestampMs(398)),
    });
    let settings = UserSettings {
        hides_receipts: false,
        hides_presence: false,
        notifications: Some(NOTIFICATIONS),
        quiet_hours: QuietHours::new(1_320, 420),
        time_zone: text("Europe/Berlin"),
        can_message: None,
        can_add: None,
        searchable: None,
    };
    add_with_flags(
        forms,
        &settings,
        [
            |settings| &mut settings.hides_receipts,
            |settings| &mut settings.hides_presence,
        ],
    );
    forms.add(&Relation {
        version: MessageId(300),
        requested: [true, false],
        blocks: [Some(BlockMode::Shadow), None],
        is_open: false,
        announced_at: [None, Some(TimestampMs(400))],
    });
    forms.add(&ContactRecord {
        state: ContactState::Contact,
        state_version: MessageId(300),
        block_mode: Some(BlockMode::Shadow),
        block_version: MessageId(301),
        since: TimestampMs(400),
        nickname: text("Bo"),
        tags: vec![text("work")],
    });
    forms.add(&DeviceRecord {
        platform: text("ios"),
        first_at: TimestampMs(400),
        seen_at: TimestampMs(401),
        node: NodeId(5),
        client: text("acme/2"),
    });
    forms.add(&scheduled_record());
}

fn add_shard_records(forms: &mut Forms) {
    forms.add(&ShardClock {
        last_ms: TimestampMs(400),
        counter: 300,
        cluster_version: ClusterVersion(3),
    });
    forms.add(&MergeState {
        prepared_by: Some(MergeId(300)),
        seen: MergeId(301),
        absorbed: MergeId(299),
    });
    forms.add(&RoleRecord {
        epoch: RoleEpoch(300),
        role: ShardRole::Standby,
    });
    forms.add_variants(&[
        ShardRole::Primary,
        ShardRole::Demoted,
        ShardRole::Standby,
        ShardRole::Loading,
    ]);
    forms.add(&SourceShard {
        position: SourcePosition {
            shard: ShardId(5),
            slots: SlotRange::ALL,
            index: 300,
        },
        clock: ShardClock {
            last_ms: TimestampMs(400),
            counter: 301,
            cluster_version: ClusterVersion(3),
        },
        merges: MergeState::default(),
    });
    forms.add(&WebhookRecord { sent_through: 300 });
    forms.add(&ErasureRecord {
        at: TimestampMs(400),
    });
    forms.add(&FiltersRecord {
        version: 300,
        list: "hi".into(),
    });
    forms.add(&DeadLetterRecord { status: 404 });
    forms.add(&LastCommands {
        ids: vec![CommandId {
            router: RouterId(300),
            number: CommandNumber(302),
        }],
        evicted_through: CommandNumber(301),
    });
}
