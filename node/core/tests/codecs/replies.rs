//! Generators of replies and errors.

use carillon_core::records::ConversationKind;
use carillon_core::reply::{
    ConversationSummary, GroupChanged, GroupCreated, MessageChanged, MessageSent, MessagesHidden,
    ReadMarked, RelationChanged,
};
use carillon_core::timeline::annotations::Revision;
use carillon_core::{CommandError, MessageId, Reply, Seq, TimestampMs};
use proptest::prelude::*;

use crate::codecs::values::{
    any_bytes, any_contact, any_contact_status, any_conversation, any_name, any_profile,
    any_row_state, any_rules, any_scheduled_record, any_support, any_text, any_user,
    any_user_record, any_user_settings, any_users,
};

pub fn any_summary() -> impl Strategy<Value = ConversationSummary> {
    (
        any_conversation(),
        any_name(),
        prop::option::of(any_user()),
        any::<i64>(),
        any::<u64>(),
        any::<u32>(),
        any_rules(),
        (any_profile(), any::<bool>()),
    )
        .prop_map(
            |(conversation, name, creator, at, last_seq, member_count, rules, more)| {
                let (profile, is_large) = more;
                let trimmed_through = Seq(if is_large { last_seq / 2 } else { 0 });
                ConversationSummary {
                    kind: if conversation.is_direct() {
                        ConversationKind::Direct
                    } else {
                        ConversationKind::Group
                    },
                    conversation,
                    name,
                    creator,
                    created_at: TimestampMs(at),
                    last_seq: Seq(last_seq),
                    member_count,
                    rules,
                    profile,
                    is_large,
                    trimmed_through,
                    join_requests: member_count % 3,
                }
            },
        )
}

pub fn any_reply() -> impl Strategy<Value = Reply> {
    let error = prop_oneof![
        Just(CommandError::ConversationNotFound),
        Just(CommandError::NotAMember),
        Just(CommandError::ConversationExists),
        Just(CommandError::InsufficientRole),
        any::<(u32, u32)>().prop_map(|(max, actual)| CommandError::MembersLimit { max, actual }),
        Just(CommandError::NotAGroup),
        Just(CommandError::NoThreads),
        any::<u64>().prop_map(|end| CommandError::SeqBeyondEnd { end: Seq(end) }),
        Just(CommandError::NotDeliveredYet),
        any::<(u32, u32)>().prop_map(|(max, actual)| CommandError::AttributesLimit { max, actual }),
        any::<i64>().prop_map(|until| CommandError::Muted {
            until: TimestampMs(until)
        }),
        Just(CommandError::UserNotAMember),
        Just(CommandError::OwnerRequired),
        Just(CommandError::MessageNotFound),
        Just(CommandError::NotSender),
        Just(CommandError::MessageDeleted),
        Just(CommandError::ChangeWindowExpired),
        any::<u32>().prop_map(|max| CommandError::EditsLimit { max }),
        Just(CommandError::RetryTooOld),
        Just(CommandError::ReservedKind),
        any::<u32>().prop_map(|max| CommandError::ReactionsLimit { max }),
        any::<u32>().prop_map(|max| CommandError::PinsLimit { max }),
        Just(CommandError::BlockedByRecipient),
        Just(CommandError::RecipientBlocked),
        Just(CommandError::NotAContact),
        Just(CommandError::UserNotAContact),
        (any::<Option<i64>>(), any_text()).prop_map(|(until, reason)| CommandError::Banned {
            until: until.map(TimestampMs),
            reason,
        }),
        Just(CommandError::UserDeleted),
        Just(CommandError::NeedsLookup),
        Just(CommandError::MentionsUnchecked),
        any::<i64>().prop_map(|until| CommandError::JoinRequestRejected {
            until: TimestampMs(until)
        }),
        any::<u32>().prop_map(|max| CommandError::ScheduledLimit { max }),
        any::<u32>().prop_map(|max| CommandError::AwaitingReadersLimit { max }),
        any::<u64>().prop_map(|next| CommandError::ImportOutOfOrder { next: Seq(next) }),
        Just(CommandError::ConversationNotEmpty),
        Just(CommandError::SupportConversationOpen),
        (any_conversation(), any::<u64>()).prop_map(|(conversation, last)| {
            CommandError::Offloaded {
                conversation,
                last: Seq(last),
            }
        }),
        any_user().prop_map(|agent| CommandError::AssignedToAnotherAgent { agent }),
        Just(CommandError::NotScheduled),
        Just(CommandError::AlreadySending),
    ];
    prop_oneof![
        any::<(u64, u64, i64, bool)>().prop_map(|(seq, message_id, at, duplicate)| Reply::Sent(
            MessageSent {
                seq: Seq(seq),
                message_id: MessageId(message_id),
                at: TimestampMs(at),
                duplicate,
            }
        )),
        (any_summary(), any::<bool>()).prop_map(|(summary, existed)| Reply::GroupCreated(
            GroupCreated {
                summary,
                existed,
                invited: Vec::new()
            }
        )),
        (any_users(), any_summary()).prop_map(|(changed, summary)| Reply::GroupChanged(
            GroupChanged {
                changed,
                summary,
                invited: Vec::new()
            }
        )),
        any::<(u64, bool)>().prop_map(|(revision, is_changed)| {
            Reply::MessageChanged(MessageChanged {
                revision: Revision(revision),
                is_changed,
            })
        }),
        (any_row_state(), any::<bool>()).prop_map(|(state, hides_receipts)| {
            Reply::ReadMarked(ReadMarked {
                state: Box::new(state),
                hides_receipts,
                blocked: Default::default(),
            })
        }),
        any_user_settings().prop_map(Reply::UserSettings),
        any_row_state().prop_map(|state| Reply::ConversationState(Box::new(state))),
        any::<u64>().prop_map(|through| Reply::MessagesHidden(MessagesHidden {
            through: Seq(through)
        })),
        (any_contact_status(), any::<Option<u64>>()).prop_map(|(status, seq)| {
            Reply::RelationChanged(RelationChanged {
                status,
                system_message_seq: seq.map(Seq),
            })
        }),
        any_contact().prop_map(|record| Reply::Contact(Box::new(record))),
        any_user_record().prop_map(|record| Reply::User(Box::new(record))),
        prop::option::of(any_scheduled_record())
            .prop_map(|record| Reply::Scheduled(record.map(Box::new))),
        Just(Reply::JoinRequested),
        any_support().prop_map(|record| Reply::Support(Box::new(record))),
        Just(Reply::Done),
        Just(Reply::Moved),
        Just(Reply::MergePending),
        Just(Reply::ReadOnly),
        Just(Reply::Skipped),
        error.prop_map(Reply::Rejected),
        any_bytes().prop_map(Reply::Meta),
    ]
}
