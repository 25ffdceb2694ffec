//! All commands.

use carillon_core::command::*;
use carillon_core::contacts::consent::{Consent, InvitationChange, RecordOwner, Who};
use carillon_core::contacts::{ContactChange, RelationChange};
use carillon_core::groups::settings::{GroupChange, GroupModeration, GroupSize};
use carillon_core::ids::{
    InboxSeq, MessageId, NodeId, Replica, ReplicaId, Seq, ShardId, Slot, SlotRange, TimestampMs,
};
use carillon_core::inbox::conversation_state::{ConversationStateChange, HideHistory, ReadMarker};
use carillon_core::jobs::timers::{Expiry, Timer};
use carillon_core::merge::MergeId;
use carillon_core::records::{
    BlockerRecord, ConversationKind, Draft, ErasureRecord, FiltersRecord, LastMessage, RoleEpoch,
    SourcePosition,
};
use carillon_core::retries::numbering::{CommandAttempt, CommandId, CommandNumber, RouterId};
use carillon_core::schedule::ScheduleChange;
use carillon_core::support::SupportChange;
use carillon_core::tiers::MessageRangeValue;
use carillon_core::timeline::annotations::Annotation;
use carillon_core::timeline::delivery::{ContactLink, DeliveryInfo, Mentions};
use carillon_core::users::budget::Expense;
use carillon_core::users::credential::Credential;
use carillon_core::users::devices::DeviceEvent;
use carillon_core::users::settings::{QuietHours, UserSettingsChange};
use carillon_core::users::{AccountChange, ProfileChange, ProfileField, Status};
use carillon_core::webhooks::{DeadLetterChange, EventId, TimelineId, WebhookPosition};

use crate::stored_forms::changes::NOTIFICATIONS;
use crate::stored_forms::fixture::Forms;
use crate::stored_forms::records::location;
use crate::stored_forms::{id, name, text};

pub fn add(forms: &mut Forms) {
    let commands = [
        message_commands(),
        group_commands(),
        user_commands(),
        crate::stored_forms::reports::commands(),
        crate::stored_forms::files::commands(),
        crate::stored_forms::feeds::commands(),
        shard_commands(),
        crate::stored_forms::audit::commands(),
        crate::stored_forms::push::commands(),
        crate::stored_forms::threads::commands(),
        crate::stored_forms::ledger::commands(),
        crate::stored_forms::erasures::commands(),
        crate::stored_forms::tenants::commands(),
        crate::stored_forms::idempotency::commands(),
    ];
    forms.add_variants(&commands.concat());
    let from = || "key".into();
    let target = SourcePosition {
        shard: ShardId(5),
        slots: SlotRange::ALL,
        index: 300,
    };
    forms.add_variants(&[
        RoleStep::Demote,
        RoleStep::Activate {
            clock: Default::default(),
        },
        RoleStep::Clear { from: from() },
        RoleStep::Put {
            pairs: vec![(from(), "hi".into())],
        },
        RoleStep::Replay {
            targets: vec![target],
        },
        RoleStep::Discard { from: from() },
    ]);
}

fn message_commands() -> Vec<Command> {
    vec![
        Command::from(SendMessage {
            conversation: id("team"),
            sender: id("ann"),
            client_message_id: id("m-1"),
            content: "hi".into(),
            can_message: Some(Who::Everyone),
            expiry: Some(Expiry {
                after_s: 300,
                starts_on_read: true,
            }),
            first_attempt: Some(TimestampMs(400)),
            consenting: None,
        }),
        Command::from(ImportMessage {
            conversation: id("team"),
            seq: Seq(300),
            sender: id("ann"),
            client_message_id: id("m-1"),
            sent_at: TimestampMs(400),
            content: "hi".into(),
            edits: Some(Box::new(ImportedEdits {
                at: TimestampMs(500),
                former: vec![carillon_core::records::EditRecord {
                    until: TimestampMs(500),
                    content: "ho".into(),
                }],
            })),
            expiry: Some(Expiry {
                after_s: 600,
                starts_on_read: false,
            }),
            is_continuation: true,
            is_withheld: true,
        }),
        Command::from(ImportAnnotation {
            conversation: id("team"),
            seq: Seq(300),
            user: id("ann"),
            annotation: Annotation::Pin,
            at: TimestampMs(400),
        }),
        Command::from(ChangeMessage {
            conversation: id("team"),
            actor: id("ann"),
            seq: Seq(300),
            content: Some("hi".into()),
            window_ms: 400,
        }),
        Command::from(EraseMessage {
            conversation: id("team"),
            sender: id("ann"),
            seq: Seq(300),
        }),
        Command::from(EraseTexts {
            conversation: id("team"),
            user: id("ann"),
            seq: Some(Seq(300)),
        }),
        Command::from(AnnotateMessage {
            conversation: id("team"),
            actor: id("ann"),
            seq: Seq(300),
            annotation: Annotation::Pin,
            is_set: true,
            reactor: Some(id("bob")),
        }),
        Command::from(UpdateReceipt {
            conversation: id("team"),
            user: id("ann"),
            seq: Seq(300),
            is_private: true,
        }),
        Command::from(HideMessages {
            conversation: id("team"),
            user: id("ann"),
            seqs: vec![Seq(300), Seq(301)],
            through: Seq(302),
        }),
    ]
}

fn group_commands() -> Vec<Command> {
    vec![
        Command::from(CreateGroup {
            conversation: id("team"),
            name: name("Team"),
            creator: id("ann"),
            members: vec![id("bob"), id("cy")],
            request_id: id("r-1"),
            kind: ConversationKind::Channel,
            settings: Box::default(),
            consent: Some(Consent {
                invite: vec![id("dan")],
                withhold: vec![id("eve")],
                credential: Credential::ApiKey(7_001),
            }),
        }),
        Command::from(AddMembers {
            conversation: id("team"),
            actor: id("ann"),
            members: vec![id("bob")],
            consent: Some(Consent {
                invite: vec![id("dan")],
                withhold: vec![id("eve")],
                credential: Credential::ApiKey(7_001),
            }),
        }),
        Command::from(RemoveMembers {
            conversation: id("team"),
            actor: id("ann"),
            members: vec![id("bob")],
            banned_until: Some(TimestampMs(400)),
        }),
        Command::from(ChangeGroup {
            conversation: id("team"),
            actor: id("ann"),
            change: GroupChange::Delete,
        }),
        Command::from(ModerateGroup {
            conversation: id("team"),
            action: GroupModeration::Delete,
        }),
        Command::from(EndGrants {
            conversation: id("team"),
            grantor: id("ann"),
            invitee: Some(id("bob")),
        }),
        Command::from(JoinGroup {
            conversation: id("team"),
            user: id("ann"),
            message: text("hello"),
            invite_code: text("code"),
        }),
        Command::from(SetInviteCode {
            credential: Credential::ApiKey(7_001),
            conversation: id("team"),
            actor: id("ann"),
            invite_code: text("code"),
        }),
        Command::from(SpendBudget {
            user: id("ann"),
            expense: Expense::Contacts(vec![id("bob")]),
            per_day: 300,
        }),
        Command::from(ReserveMembership {
            user: id("ann"),
            actor: id("bob"),
            groups_max: 300,
        }),
        Command::from(CountInvitations {
            user: id("ann"),
            group: id("team"),
            invitees: vec![id("bob")],
        }),
        Command::from(DeclineInvitation {
            conversation: id("team"),
            user: id("ann"),
            inviter: id("bob"),
        }),
        Command::from(RecordErasure {
            erasure: ErasureRecord {
                at: TimestampMs(400),
            },
        }),
        Command::from(EraseConsentRecords {
            owner: RecordOwner::User(id("ann")),
            user: id("bob"),
        }),
        Command::from(UpdateBlocker {
            user: id("ann"),
            blocker: id("bob"),
            record: BlockerRecord {
                version: MessageId(300),
                is_blocking: true,
            },
        }),
        Command::from(RejectJoinRequests {
            conversation: id("team"),
            actor: id("ann"),
            users: vec![id("bob")],
        }),
        Command::from(ChangeSupport {
            conversation: id("support:desk,ann"),
            actor: id("bob"),
            change: SupportChange::Close,
        }),
    ]
}

fn user_commands() -> Vec<Command> {
    vec![
        Command::from(ChangeRelation {
            conversation: id("direct:ann,bob"),
            actor: id("ann"),
            change: RelationChange::Delete,
        }),
        Command::from(UpdateContact {
            user: id("ann"),
            contact: id("bob"),
            change: ContactChange::Notes {
                nickname: None,
                tags: None,
            },
        }),
        Command::from(UpdateDevice {
            user: id("ann"),
            device: id("phone"),
            device_event: DeviceEvent::Disconnected { node: NodeId(5) },
        }),
        Command::from(DeleteDevice {
            user: id("ann"),
            device: id("phone"),
        }),
        Command::from(ChangeProfile {
            user: id("ann"),
            change: Box::new(ProfileChange {
                name: Some(text("Ann")),
                avatar_url: Some(text("a.png")),
                status: Some(Status {
                    text: text("away"),
                    until: Some(TimestampMs(300)),
                }),
                attributes: [(text("size"), text("XL"))].into(),
                tags: Some(vec![id("vip")]),
                locked_fields: Some(vec![ProfileField::Name]),
                locked_for_all: Some(vec![ProfileField::Status]),
            }),
        }),
        Command::from(ChangeAccount {
            user: id("ann"),
            change: AccountChange::Delete,
        }),
        Command::from(ChangeSchedule {
            user: id("ann"),
            id: id("m-1"),
            change: ScheduleChange::Cancel,
        }),
        Command::from(UpdateConversationState {
            user: id("ann"),
            conversation: id("team"),
            change: ConversationStateChange {
                read: Some(ReadMarker {
                    seq: Seq(300),
                    verified_end: Some(Seq(301)),
                }),
                pinned: Some(true),
                archived: Some(false),
                marked_unread: None,
                notifications: Some(Some(NOTIFICATIONS)),
                draft: Some(Draft {
                    text: text("hi"),
                    reply_to: Seq(302),
                }),
                hidden: Some(HideHistory {
                    through: Seq(303),
                    hides_conversation: true,
                }),
                replaces_draft_at: None,
            },
        }),
        Command::from(MarkRead {
            user: id("ann"),
            conversation: id("team"),
            marker: ReadMarker {
                seq: Seq(300),
                verified_end: Some(Seq(301)),
            },
        }),
        Command::from(ChangeUserSettings {
            user: id("ann"),
            change: UserSettingsChange {
                hides_receipts: Some(true),
                hides_presence: Some(false),
                notifications: Some(Some(NOTIFICATIONS)),
                quiet_hours: Some(QuietHours::new(1_320, 420)),
                time_zone: Some(text("Europe/Berlin")),
                can_message: Some(Who::Contacts),
                can_add: Some(Who::Nobody),
                searchable: Some(true),
            },
        }),
        Command::from(NotifyHidden {
            user: id("ann"),
            conversation: id("team"),
            seqs: vec![Seq(300), Seq(301)],
        }),
        Command::from(RewindInbox {
            user: id("ann"),
            conversation: id("team"),
            end: Seq(300),
            inbox_head: InboxSeq(301),
        }),
        Command::from(AckCursor {
            user: id("ann"),
            device: id("phone"),
            inbox_seq: InboxSeq(300),
        }),
    ]
}

fn shard_commands() -> Vec<Command> {
    let merge_id = MergeId(7);
    vec![
        Command::from(Deliver {
            conversation: id("team"),
            seq: Seq(300),
            at: TimestampMs(400),
            sender: id("ann"),
            countable: true,
            delivery_info: DeliveryInfo {
                mentions: Mentions::Users(vec![id("dan")]),
                deletes: Some(Seq(301)),
                reads: Some(Seq(302)),
                last_message: Some(LastMessage {
                    seq: Seq(299),
                    at: TimestampMs(399),
                }),
                size: Some(GroupSize::Large),
                contact_link: Some(ContactLink {
                    version: MessageId(303),
                    is_mutual: true,
                }),
                invitation: Some(InvitationChange::End),
                feed: None,
            },
            users: vec![id("bob")],
            leaving: vec![id("cy")],
        }),
        Command::from(DeliverRun {
            conversation: id("team"),
            first: Seq(300),
            messages: vec![(TimestampMs(400), id("ann"))],
            users: vec![id("bob")],
        }),
        Command::from(AdvanceOutbox {
            items: vec![(id("team"), Seq(300))],
        }),
        Command::from(RunTimer {
            at: TimestampMs(400),
            timer: Timer::Trim(id("team")),
        }),
        Command::from(AdvanceWebhooks {
            positions: vec![WebhookPosition {
                timeline: TimelineId::Inbox(id("ann")),
                through: 300,
            }],
        }),
        Command::from(ChangeDeadLetter {
            event: EventId {
                timeline: TimelineId::Inbox(id("ann")),
                seq: 300,
            },
            change: DeadLetterChange::Remove,
        }),
        Command::from(SaveFilters {
            replaces: 300,
            filters: FiltersRecord {
                version: 301,
                list: "hi".into(),
            },
        }),
        Command::from(Offload {
            conversation: id("team"),
            first: Seq(300),
            last: Seq(301),
            checksum: 302,
            location: location(),
        }),
        Command::from(MoveOffloadTimer {
            conversation: id("team"),
            kind: carillon_core::records::ConversationKind::Group,
            from: TimestampMs(400),
            last_seq: Seq(300),
            to: Some(TimestampMs(401)),
        }),
        Command::from(Rehydrate {
            conversation: id("team"),
            last: Seq(300),
            values: vec![MessageRangeValue {
                seq: Seq(299),
                part: 2,
                value: "hi".into(),
            }],
            location: location(),
        }),
        Command::from(Checksum { nonce: 300 }),
        Command::from(Split {
            new_shard: ShardId(5),
            at: Slot(300),
            replicas: vec![Replica {
                replica_id: ReplicaId(6),
                node_id: NodeId(7),
            }],
        }),
        Command::from(PrepareMerge { merge_id }),
        Command::from(RollbackMerge { merge_id }),
        Command::from(CommitMerge {
            merge_id,
            shard: ShardId(5),
            slots: SlotRange {
                first: Slot(300),
                last: Slot(4_095),
            },
        }),
        Command::from(RunRoleStep {
            slots: SlotRange::ALL,
            epoch: RoleEpoch(300),
            step: RoleStep::Demote,
        }),
        Command::from(NextVersion),
        Command::Numbered(Numbered {
            attempt: CommandAttempt {
                id: CommandId {
                    router: RouterId(300),
                    number: CommandNumber(301),
                },
                slot: Slot(302),
                is_resent: true,
                step: None,
            },
            command: Box::new(Command::from(NextVersion)),
        }),
    ]
}
