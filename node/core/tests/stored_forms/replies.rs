//! All replies to commands, and the errors in them.

use carillon_core::contacts::{BlockMode, ContactState, ContactStatus};
use carillon_core::error::CommandError;
use carillon_core::files::MediaId;
use carillon_core::ids::{MessageId, Seq, TimestampMs};
use carillon_core::inbox::conversation_state::ConversationState;
use carillon_core::records::{ConversationKind, ConversationRow};
use carillon_core::reply::{
    ConversationSummary, GroupChanged, GroupCreated, ItemsAccepted, MessageChanged, MessageSent,
    MessagesHidden, PushTargetSet, ReadMarked, RelationChanged, Reply, RoleProgress, TokenClaimed,
};
use carillon_core::tiers::SegmentId;
use carillon_core::timeline::annotations::Revision;
use carillon_core::users::settings::UserSettings;

use crate::stored_forms::changes::RULES;
use crate::stored_forms::fixture::Forms;
use crate::stored_forms::records::{draft, profile, scheduled_record, support_record};
use crate::stored_forms::{id, name, text};

pub fn add(forms: &mut Forms) {
    forms.add_variants(&replies());
    forms.add_variants(&errors());
    forms.add_variants(&[
        RoleProgress::Done {
            clock: Default::default(),
        },
        RoleProgress::Partial { from: "key".into() },
        RoleProgress::Outdated,
        RoleProgress::Diverged,
    ]);
}

fn replies() -> Vec<Reply> {
    let summary = ConversationSummary {
        conversation: id("team"),
        kind: ConversationKind::Channel,
        name: name("Team"),
        creator: Some(id("ann")),
        created_at: TimestampMs(400),
        last_seq: Seq(300),
        member_count: 301,
        rules: RULES,
        profile: profile(),
        is_large: false,
        trimmed_through: Seq(299),
        join_requests: 302,
    };
    let state = Box::new(ConversationState {
        row: ConversationRow::default(),
        draft: Some(draft()),
        next_mention: Seq(300),
    });
    vec![
        Reply::Sent(MessageSent {
            seq: Seq(300),
            message_id: MessageId(301),
            at: TimestampMs(400),
            duplicate: true,
        }),
        Reply::GroupCreated(GroupCreated {
            summary: summary.clone(),
            existed: true,
            invited: vec![id("cy")],
        }),
        Reply::GroupChanged(GroupChanged {
            changed: vec![id("bob")],
            summary,
            invited: vec![id("cy")],
        }),
        Reply::ConversationState(state.clone()),
        Reply::RelationChanged(RelationChanged {
            status: ContactStatus {
                version: MessageId(300),
                state: ContactState::Contact,
                block_mode: Some(BlockMode::Shadow),
            },
            system_message_seq: Some(Seq(301)),
        }),
        Reply::Contact(Box::default()),
        Reply::User(Box::default()),
        Reply::Support(Box::new(support_record())),
        Reply::Scheduled(Some(Box::new(scheduled_record()))),
        Reply::JoinRequested,
        Reply::MessagesHidden(MessagesHidden { through: Seq(300) }),
        Reply::MessageChanged(MessageChanged {
            revision: Revision(300),
            is_changed: true,
        }),
        Reply::ReadMarked(ReadMarked {
            state,
            hides_receipts: true,
            blocked: Default::default(),
        }),
        Reply::UserSettings(UserSettings::default()),
        Reply::Resolution(Box::new(crate::stored_forms::reports::resolution())),
        Reply::Done,
        Reply::Rejected(CommandError::NotAMember),
        Reply::Meta("hi".into()),
        Reply::Moved,
        Reply::MergePending,
        Reply::ReadOnly,
        Reply::Skipped,
        Reply::RoleProgress(RoleProgress::Outdated),
        Reply::PushTargetSet(PushTargetSet {
            registration: MessageId(300),
            is_confirmed: true,
        }),
        Reply::TokenClaimed(TokenClaimed {
            is_claimed: true,
            earlier: vec![crate::stored_forms::push::owner()],
        }),
        Reply::ItemsAccepted(ItemsAccepted {
            accepted: vec![true, false],
        }),
    ]
}

fn errors() -> Vec<CommandError> {
    let (max, actual) = (300, 301);
    let until = TimestampMs(400);
    vec![
        CommandError::ConversationNotFound,
        CommandError::NotAMember,
        CommandError::ConversationExists,
        CommandError::InsufficientRole,
        CommandError::MembersLimit { max, actual },
        CommandError::NotAGroup,
        CommandError::NoThreads,
        CommandError::IdempotencyKeyExpired { now: until },
        CommandError::AlreadyApplied {
            first: Some(crate::stored_forms::idempotency::COMMAND),
        },
        CommandError::AlreadyRejected,
        CommandError::SeqBeyondEnd { end: Seq(300) },
        CommandError::NotDeliveredYet,
        CommandError::AttributesLimit { max, actual },
        CommandError::Muted { until },
        CommandError::SlowMode { until },
        CommandError::UserRemoved { user: id("bob") },
        CommandError::UserNotAMember,
        CommandError::OwnerRequired,
        CommandError::MessageNotFound,
        CommandError::NotSender,
        CommandError::MessageDeleted,
        CommandError::ChangeWindowExpired,
        CommandError::ReactionsLimit { max },
        CommandError::OwnReactionsLimit { max },
        CommandError::ProfileFieldLocked {
            field: carillon_core::users::ProfileField::Name,
        },
        CommandError::BansLimit { max },
        CommandError::PinsLimit { max },
        CommandError::BlockedByRecipient,
        CommandError::RecipientBlocked,
        CommandError::NotAContact,
        CommandError::UserNotAContact,
        CommandError::Banned {
            until: Some(until),
            reason: text("spam"),
        },
        CommandError::UserDeleted,
        CommandError::JoinRequestRejected { until },
        CommandError::ConversationNotEmpty,
        CommandError::ImportOutOfOrder { next: Seq(300) },
        CommandError::AwaitingReadersLimit { max },
        CommandError::ScheduledLimit { max },
        CommandError::NotScheduled,
        CommandError::AlreadySending,
        CommandError::CredentialRevoked,
        CommandError::AssignedToAnotherAgent { agent: id("bob") },
        CommandError::SupportConversationOpen,
        CommandError::Offloaded {
            conversation: id("team"),
            last: Seq(300),
        },
        CommandError::EditsLimit { max },
        CommandError::ReportNotFound,
        CommandError::NotReportable,
        CommandError::ReportsLimit {
            max,
            until: TimestampMs(400),
        },
        CommandError::RetryTooOld,
        CommandError::ReservedKind,
        CommandError::NeedsLookup,
        CommandError::MentionsUnchecked,
        CommandError::InvitationsLimit { max },
        CommandError::NewContactsLimit {
            max,
            until: TimestampMs(400),
        },
        CommandError::FileNotFound { file: MediaId(300) },
        CommandError::LargeGroupsLimit { max },
        CommandError::CopiesUnpaid { size_bytes: 300 },
        CommandError::BroadcastsLimit { max },
        CommandError::StorageLimit {
            max: 300,
            until: TimestampMs(400),
        },
        CommandError::UploadsLimit {
            max: 300,
            until: TimestampMs(400),
        },
        CommandError::InvitedTooOften {
            user: id("ann"),
            max,
            until: TimestampMs(400),
        },
        CommandError::SegmentLost {
            segment: SegmentId(300),
        },
    ]
}
