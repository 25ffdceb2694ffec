//! Generators of commands, and of the changes that they contain.

use carillon_core::command::*;
use carillon_core::contacts::consent::Who;
use carillon_core::contacts::{ContactChange, RelationChange};
use carillon_core::groups::settings::{GroupChange, GroupSize, SettingsChange};
use carillon_core::inbox::conversation_state::{ConversationStateChange, HideHistory, ReadMarker};
use carillon_core::jobs::timers::Timer;
use carillon_core::merge::MergeId;
use carillon_core::moderation::reports::ReportId;
use carillon_core::notifications::CustomContent;
use carillon_core::notifications::push::{Address, Destination, TargetKeys, TokenHash};
use carillon_core::records::{ConversationKind, FiltersRecord};
use carillon_core::schedule::ScheduleChange;
use carillon_core::support::SupportChange;
use carillon_core::tiers::{BlockSize, MessageRangeValue, SegmentId, SegmentLocation};
use carillon_core::timeline::annotations::Annotation;
use carillon_core::timeline::delivery::{ContactLink, DeliveryInfo, Mentions};
use carillon_core::users::credential::Credential;
use carillon_core::users::devices::{ConcurrentDevices, DeviceEvent};
use carillon_core::users::settings::UserSettingsChange;
use carillon_core::users::{AccountChange, ProfileChange, ProfileField};
use carillon_core::webhooks::{DeadLetterChange, EventId, TimelineId, WebhookPosition};
use carillon_core::{
    CommandError, DeviceId, InboxSeq, MessageId, NodeId, SLOTS, Seq, ShardId, Slot, SlotRange,
    TimestampMs, UserTag,
};
use proptest::prelude::*;

use crate::codecs::values::{
    any_attributes, any_block, any_bytes, any_client_message_id, any_contact_status,
    any_conversation, any_device, any_draft, any_expiry, any_group_permission, any_history,
    any_joining, any_last_message, any_name, any_notifications, any_quiet_hours, any_rating,
    any_reaction, any_request, any_role, any_scheduled, any_status, any_tags, any_text, any_user,
    any_users,
};

fn any_settings() -> impl Strategy<Value = SettingsChange> {
    let words = (
        prop::option::of(any_name()),
        prop::option::of(any_text()),
        prop::option::of(any_text()),
        any_attributes(),
    );
    let rules = (
        prop::option::of(any_group_permission()),
        prop::option::of(any_group_permission()),
        prop::option::of(any_history()),
        prop::option::of(any_joining()),
    );
    let later = (
        prop::option::of(any_group_permission()),
        prop::option::of(any_group_permission()),
        prop::option::of(any_group_permission()),
        any::<Option<bool>>(),
    );
    (words, rules, later, any::<[Option<u32>; 4]>()).prop_map(|(words, rules, later, numbers)| {
        let (name, avatar_url, announcement, attributes) = words;
        let (send_permission, add_members_permission, history_visibility, join_rule) = rules;
        let [
            large_group_threshold,
            retention_days,
            retention_entries,
            slow_mode_s,
        ] = numbers;
        let (mention_all_permission, list_members_permission, reply_permission, allow_preview) =
            later;
        SettingsChange {
            name,
            avatar_url,
            announcement,
            attributes,
            send_permission,
            add_members_permission,
            history_visibility,
            large_group_threshold,
            join_rule,
            retention_days,
            retention_entries,
            slow_mode_s,
            mention_all_permission,
            list_members_permission,
            reply_permission,
            allow_preview,
        }
    })
}

/// Generates commands for timers, scheduled messages, joining, support, imports and offloading.
fn any_report() -> impl Strategy<Value = ReportId> {
    (any::<u64>(), 0..SLOTS).prop_map(|(number, slot)| ReportId {
        number: MessageId(number),
        slot: Slot(slot),
    })
}

fn any_timed_command() -> impl Strategy<Value = Command> {
    let change = prop_oneof![
        any_scheduled().prop_map(|scheduled| ScheduleChange::Set(Box::new(scheduled))),
        Just(ScheduleChange::Cancel),
        Just(ScheduleChange::Sent),
        Just(ScheduleChange::Rejected(CommandError::NotAMember)),
    ];
    let timer = prop_oneof![
        (any_conversation(), any::<u64>()).prop_map(|(of, seq)| Timer::Expire(of, Seq(seq))),
        any_conversation().prop_map(Timer::Trim),
        any_conversation().prop_map(Timer::PurgeGroup),
        (any_conversation(), any_user()).prop_map(|(of, user)| Timer::ExpireJoinRecord(of, user)),
        any_report().prop_map(Timer::DeleteReport),
        (any_conversation(), any::<u64>())
            .prop_map(|(of, seq)| Timer::PurgeReactions(of, Seq(seq))),
        (any_user(), any_client_message_id()).prop_map(|(user, id)| Timer::Send(user, id)),
        (any_user(), any::<u64>()).prop_map(|(of, seq)| Timer::ExpireInbox(of, InboxSeq(seq))),
        (any_conversation(), any::<u64>()).prop_map(|(of, seq)| Timer::PruneDedups(of, Seq(seq))),
        (
            any_conversation(),
            any::<u64>(),
            prop::option::of(any_user())
        )
            .prop_map(|(of, seq, user)| Timer::CheckThreads(of, Seq(seq), user)),
        any_conversation().prop_map(|thread| Timer::CheckGuests(thread, None)),
        any_conversation().prop_map(Timer::AddMentioned),
        (any_user(), any_conversation()).prop_map(|(user, of)| Timer::ExpireRow(user, of)),
    ];
    let support = prop_oneof![
        prop::option::of(any_user()).prop_map(SupportChange::Assign),
        Just(SupportChange::Close),
        any_rating().prop_map(SupportChange::Rate),
    ];
    prop_oneof![
        (any_conversation(), any_user(), support).prop_map(|(conversation, actor, change)| {
            Command::from(ChangeSupport {
                conversation,
                actor,
                change,
            })
        }),
        (any_user(), any_client_message_id(), change)
            .prop_map(|(user, id, change)| Command::from(ChangeSchedule { user, id, change })),
        (
            any_conversation(),
            any_user(),
            any_client_message_id(),
            any::<(u64, i64)>(),
            any_bytes()
        )
            .prop_map(
                |(conversation, sender, client_message_id, (seq, at), content)| Command::from(
                    ImportMessage {
                        conversation,
                        seq: Seq(seq),
                        sender,
                        client_message_id,
                        sent_at: TimestampMs(at),
                        edits: (seq > u64::MAX / 2).then(|| Box::new(ImportedEdits {
                            at: TimestampMs(at),
                            former: vec![carillon_core::records::EditRecord {
                                until: TimestampMs(at),
                                content: content.clone(),
                            }],
                        })),
                        content,
                        expiry: None,
                        is_continuation: at > 0,
                        is_withheld: false,
                    }
                )
            ),
        (any_conversation(), any::<(u64, u64, u64)>(), any_location()).prop_map(
            |(conversation, (first, last, checksum), location)| Command::from(Offload {
                conversation,
                first: Seq(first),
                last: Seq(last),
                checksum,
                location,
            })
        ),
        (any_conversation(), any_user(), any::<u64>()).prop_map(|(conversation, sender, seq)| {
            Command::from(EraseMessage {
                conversation,
                sender,
                seq: Seq(seq),
            })
        }),
        (
            any_conversation(),
            any::<u64>(),
            prop::collection::vec(any_value(), 0..4),
            any_location()
        )
            .prop_map(
                |(conversation, last, values, location)| Command::from(Rehydrate {
                    conversation,
                    last: Seq(last),
                    values,
                    location,
                })
            ),
        (any::<i64>(), timer).prop_map(|(at, timer)| Command::from(RunTimer {
            at: TimestampMs(at),
            timer,
        })),
        (any_conversation(), any_user(), any_text()).prop_map(|(conversation, user, message)| {
            Command::from(JoinGroup {
                conversation,
                user,
                message,
                invite_code: Default::default(),
            })
        }),
        (any_conversation(), any_user(), any_users()).prop_map(|(conversation, actor, users)| {
            Command::from(RejectJoinRequests {
                conversation,
                actor,
                users,
            })
        }),
    ]
}

fn any_group_change() -> impl Strategy<Value = GroupChange> {
    prop_oneof![
        any_settings().prop_map(GroupChange::Settings),
        (any_user(), any_role()).prop_map(|(member, role)| GroupChange::Role { member, role }),
        (any_user(), any::<Option<i64>>()).prop_map(|(member, until)| GroupChange::Mute {
            member,
            until: until.map(TimestampMs)
        }),
        Just(GroupChange::Delete),
    ]
}

fn any_annotation() -> impl Strategy<Value = Annotation> {
    prop_oneof![
        any_reaction().prop_map(Annotation::Reaction),
        Just(Annotation::Pin)
    ]
}

fn any_deliver_run() -> impl Strategy<Value = Command> {
    let messages = prop::collection::vec((any::<i64>().prop_map(TimestampMs), any_user()), 0..4);
    (any_conversation(), any::<u64>(), messages, any_users()).prop_map(
        |(conversation, first, messages, users)| {
            Command::from(DeliverRun {
                conversation,
                first: Seq(first),
                messages,
                users,
            })
        },
    )
}

fn any_delivery_info() -> impl Strategy<Value = DeliveryInfo> {
    let mentions = prop_oneof![
        Just(Mentions::Nobody),
        any_users().prop_map(Mentions::Users),
        Just(Mentions::Everyone),
    ];
    let size = prop::option::of(prop_oneof![Just(GroupSize::Small), Just(GroupSize::Large)]);
    let contact_link = any::<Option<(u64, bool)>>();
    (
        mentions,
        any::<[Option<u64>; 2]>(),
        prop::option::of(any_last_message()),
        size,
        contact_link,
    )
        .prop_map(
            |(mentions, [deletes, reads], last_message, size, contact_link)| DeliveryInfo {
                mentions,
                deletes: deletes.map(Seq),
                reads: reads.map(Seq),
                last_message,
                size,
                contact_link: contact_link.map(|(version, is_mutual)| ContactLink {
                    version: MessageId(version),
                    is_mutual,
                }),
                invitation: None,
                feed: None,
            },
        )
}

fn any_device_command() -> impl Strategy<Value = Command> {
    let concurrent_devices = prop_oneof![
        Just(ConcurrentDevices::Unlimited),
        Just(ConcurrentDevices::OnePerPlatform),
        Just(ConcurrentDevices::One),
    ];
    let node = any::<u64>().prop_map(NodeId);
    let device_event = prop_oneof![
        (any_text(), node.clone(), concurrent_devices, any_text()).prop_map(
            |(platform, node, concurrent_devices, client)| DeviceEvent::Connected {
                platform,
                node,
                concurrent_devices,
                client,
            }
        ),
        node.clone()
            .prop_map(|node| DeviceEvent::StillConnected { node }),
        node.prop_map(|node| DeviceEvent::Disconnected { node }),
    ];
    prop_oneof![
        (any_user(), any_device(), device_event).prop_map(|(user, device, device_event)| {
            Command::from(UpdateDevice {
                user,
                device,
                device_event,
            })
        }),
        (any_user(), any_device())
            .prop_map(|(user, device)| Command::from(DeleteDevice { user, device })),
    ]
}

fn any_push_command() -> impl Strategy<Value = Command> {
    let address = prop_oneof![
        (any_text(), any::<bool>())
            .prop_map(|(token, is_sandbox)| Address::Apns { token, is_sandbox }),
        any_text().prop_map(Address::WebPush),
    ];
    let destination = (any_text(), address, any_bytes(), any_bytes());
    let destination =
        destination.prop_map(|(app_id, address, public_key, auth_secret)| Destination {
            app_id,
            address,
            keys: Some(TargetKeys {
                public_key,
                auth_secret,
            })
            .filter(|keys| !keys.public_key.is_empty()),
        });
    let content = (any_text(), any_text(), any_text(), any::<bool>());
    let content = content.prop_map(|(title, text, data, is_urgent)| CustomContent {
        title,
        text,
        data,
        is_urgent,
    });
    prop_oneof![
        (any_user(), any_device(), destination).prop_map(|(user, device, destination)| {
            Command::from(SetPushTarget {
                credential: Credential::ApiKey(7_001),
                user,
                device,
                destination,
            })
        }),
        any::<(u128, u64)>().prop_map(|(token, registration)| Command::from(ReleasePushToken {
            token: TokenHash(token),
            registration: MessageId(registration),
        })),
        (any_user(), content).prop_map(|(user, content)| Command::from(SendNotification {
            user,
            id: "n1".parse().expect("a valid id"),
            content,
        })),
    ]
}

fn any_user_command() -> impl Strategy<Value = Command> {
    let words = (
        prop::option::of(any_text()),
        prop::option::of(any_text()),
        prop::option::of(any_status()),
        any_attributes(),
    );
    let profile = words.prop_map(|(name, avatar_url, status, attributes)| ProfileChange {
        name,
        avatar_url,
        status,
        attributes,
        tags: Some(vec![UserTag::copied("vip").expect("a valid tag")]),
        locked_fields: ProfileField::parse("attributes.role").map(|field| vec![field]),
        locked_for_all: Some(vec![ProfileField::Name]),
    });
    let account = prop_oneof![
        Just(AccountChange::Reactivate),
        (any::<Option<i64>>(), any_text()).prop_map(|(until, reason)| AccountChange::Ban {
            until: until.map(TimestampMs),
            reason,
        }),
        Just(AccountChange::Delete),
        Just(AccountChange::SignOut),
        Just(AccountChange::Erase),
        any::<i64>().prop_map(|at| AccountChange::RevokeTokens {
            issued_before: TimestampMs(at)
        }),
    ];
    let choices = (
        prop::option::of(any_notifications()),
        prop::option::of(any_quiet_hours()),
    );
    let settings = (
        any::<[Option<bool>; 2]>(),
        choices,
        prop::option::of(any_text()),
    );
    let settings = settings.prop_map(|(flags, (notifications, quiet_hours), time_zone)| {
        let [hides_receipts, hides_presence] = flags;
        UserSettingsChange {
            hides_receipts,
            hides_presence,
            notifications,
            quiet_hours,
            time_zone,
            can_message: None,
            can_add: None,
            searchable: hides_presence,
        }
    });
    prop_oneof![
        (any_user(), settings)
            .prop_map(|(user, change)| Command::from(ChangeUserSettings { user, change })),
        (any_user(), profile).prop_map(|(user, change)| Command::from(ChangeProfile {
            user,
            change: Box::new(change),
        })),
        (any_user(), account)
            .prop_map(|(user, change)| Command::from(ChangeAccount { user, change })),
    ]
}

fn any_position() -> impl Strategy<Value = WebhookPosition> {
    let timeline = prop_oneof![
        any_conversation().prop_map(TimelineId::Conversation),
        any_user().prop_map(TimelineId::Inbox),
        any_report().prop_map(TimelineId::Report),
    ];
    (timeline, any::<u64>()).prop_map(|(timeline, through)| WebhookPosition { timeline, through })
}

/// Generates commands for contacts and blocks.
fn any_contact_command() -> impl Strategy<Value = Command> {
    let relation = prop_oneof![
        any_text().prop_map(RelationChange::Request),
        Just(RelationChange::Delete),
        any_block().prop_map(RelationChange::Block),
    ];
    let notes = (prop::option::of(any_text()), prop::option::of(any_tags()));
    let contact = prop_oneof![
        any_contact_status().prop_map(ContactChange::Status),
        notes.prop_map(|(nickname, tags)| ContactChange::Notes { nickname, tags }),
    ];
    prop_oneof![
        (any_conversation(), any_user(), relation).prop_map(|(conversation, actor, change)| {
            Command::from(ChangeRelation {
                conversation,
                actor,
                change,
            })
        }),
        (any_user(), any_user(), contact).prop_map(|(user, contact, change)| {
            Command::from(UpdateContact {
                user,
                contact,
                change,
            })
        }),
    ]
}

fn any_read_marker() -> impl Strategy<Value = ReadMarker> {
    any::<(u64, Option<u64>)>().prop_map(|(seq, end)| ReadMarker {
        seq: Seq(seq),
        verified_end: end.map(Seq),
    })
}

fn any_row_change() -> impl Strategy<Value = ConversationStateChange> {
    (
        prop::option::of(any_read_marker()),
        any::<[Option<bool>; 3]>(),
        prop::option::of(any_notifications()),
        prop::option::of(any_draft()),
        any::<Option<(u64, bool)>>(),
    )
        .prop_map(|(read, flags, notifications, draft, hidden)| {
            let [pinned, archived, marked_unread] = flags;
            ConversationStateChange {
                read,
                pinned,
                archived,
                marked_unread,
                notifications,
                draft,
                hidden: hidden.map(|(through, hides_conversation)| HideHistory {
                    through: Seq(through),
                    hides_conversation,
                }),
                replaces_draft_at: pinned.map(|is_set| TimestampMs(is_set.into())),
            }
        })
}

/// Generates commands for per-user conversation state, and for edits and annotations of messages.
fn any_own_command() -> impl Strategy<Value = Command> {
    let seqs = prop::collection::vec(any::<u64>().prop_map(Seq), 0..5);
    prop_oneof![
        (any_user(), any_conversation(), any_row_change()).prop_map(
            |(user, conversation, change)| Command::from(UpdateConversationState {
                user,
                conversation,
                change,
            })
        ),
        (any_user(), any_conversation(), seqs, any::<Option<u64>>()).prop_map(
            |(user, conversation, seqs, through)| match through {
                None => Command::from(NotifyHidden {
                    user,
                    conversation,
                    seqs,
                }),
                Some(through) => Command::from(HideMessages {
                    conversation,
                    user,
                    seqs,
                    through: Seq(through),
                }),
            }
        ),
        (
            any_conversation(),
            any_user(),
            any::<u64>(),
            any_annotation(),
            any::<bool>()
        )
            .prop_map(|(conversation, actor, seq, annotation, is_set)| {
                Command::from(AnnotateMessage {
                    conversation,
                    actor,
                    seq: Seq(seq),
                    annotation,
                    is_set,
                    reactor: None,
                })
            }),
        (
            any_conversation(),
            any_user(),
            any::<(u64, i64)>(),
            any_annotation()
        )
            .prop_map(|(conversation, user, (seq, at), annotation)| {
                Command::from(ImportAnnotation {
                    conversation,
                    seq: Seq(seq),
                    user,
                    annotation,
                    at: TimestampMs(at),
                })
            }),
        (any_conversation(), any_user(), any::<(u64, bool)>()).prop_map(
            |(conversation, user, (seq, is_private))| Command::from(UpdateReceipt {
                conversation,
                user,
                seq: Seq(seq),
                is_private,
            })
        ),
        (any_user(), any_conversation(), any_read_marker()).prop_map(
            |(user, conversation, marker)| Command::from(MarkRead {
                user,
                conversation,
                marker
            })
        ),
    ]
}

fn any_location() -> impl Strategy<Value = SegmentLocation> {
    let block = any::<(u32, u32, u32)>().prop_map(|(bytes, content_bytes, checksum)| BlockSize {
        bytes,
        content_bytes,
        checksum,
    });
    let blocks = prop::collection::vec(block, 0..3);
    (any::<u128>(), any::<u64>(), blocks).prop_map(|(segment, at, blocks)| SegmentLocation {
        segment: SegmentId(segment),
        at,
        blocks,
    })
}

fn any_value() -> impl Strategy<Value = MessageRangeValue> {
    (any::<u64>(), any::<u32>(), any_bytes()).prop_map(|(seq, part, value)| MessageRangeValue {
        seq: Seq(seq),
        part,
        value,
    })
}

pub fn any_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (
            any_conversation(),
            any_user(),
            any_client_message_id(),
            any_bytes(),
            (any::<bool>(), any_expiry(), any::<Option<i64>>())
        )
            .prop_map(|(conversation, sender, client_message_id, content, more)| {
                let (is_checked, expiry, first_attempt) = more;
                Command::from(SendMessage {
                    conversation,
                    sender,
                    client_message_id,
                    content,
                    can_message: is_checked.then_some(Who::Contacts),
                    expiry,
                    first_attempt: first_attempt.map(TimestampMs),
                    consenting: None,
                })
            }),
        (
            any_conversation(),
            any_name(),
            any_user(),
            any_users(),
            any_request(),
            prop::option::of(any_settings()),
        )
            .prop_map(|(conversation, name, creator, members, request_id, more)| {
                Command::from(CreateGroup {
                    conversation,
                    name,
                    creator,
                    members,
                    request_id,
                    kind: match more {
                        Some(_) => ConversationKind::Channel,
                        None => ConversationKind::Group,
                    },
                    settings: Box::new(more.unwrap_or_default()),
                    consent: None,
                })
            }),
        (any_conversation(), any_user(), any_users(), any::<bool>()).prop_map(
            |(conversation, actor, members, add)| {
                if add {
                    Command::from(AddMembers {
                        conversation,
                        actor,
                        members,
                        consent: None,
                    })
                } else {
                    Command::from(RemoveMembers {
                        conversation,
                        actor,
                        members,
                        banned_until: Some(TimestampMs(400)),
                    })
                }
            }
        ),
        (any_conversation(), any_user(), any_group_change()).prop_map(
            |(conversation, actor, change)| Command::from(ChangeGroup {
                conversation,
                actor,
                change,
            })
        ),
        (
            any_conversation(),
            any_user(),
            any::<(u64, u64)>(),
            prop::option::of(any_bytes())
        )
            .prop_map(|(conversation, actor, (seq, window_ms), content)| {
                Command::from(ChangeMessage {
                    conversation,
                    actor,
                    seq: Seq(seq),
                    content,
                    window_ms,
                })
            }),
        prop::collection::vec((any_conversation(), any::<u64>().prop_map(Seq)), 0..5)
            .prop_map(|items| Command::from(AdvanceOutbox { items })),
        prop::collection::vec(any_position(), 0..5)
            .prop_map(|positions| Command::from(AdvanceWebhooks { positions })),
        (any_position(), any::<Option<u16>>()).prop_map(|(position, status)| {
            Command::from(ChangeDeadLetter {
                event: EventId {
                    timeline: position.timeline,
                    seq: position.through,
                },
                change: status.map_or(DeadLetterChange::Remove, |status| DeadLetterChange::Store {
                    status,
                }),
            })
        }),
        (
            (
                any_conversation(),
                any::<u64>(),
                any::<i64>(),
                any_user(),
                any::<bool>(),
                any_delivery_info()
            ),
            any_users(),
            any_users(),
        )
            .prop_map(
                |((conversation, seq, at, sender, countable, delivery_info), users, leaving)| {
                    Command::from(Deliver {
                        conversation,
                        seq: Seq(seq),
                        at: TimestampMs(at),
                        sender,
                        countable,
                        delivery_info,
                        users,
                        leaving,
                    })
                }
            ),
        any_deliver_run(),
        (any_conversation(), any_user()).prop_map(|(conversation, root_sender)| {
            Command::from(BeginThread {
                conversation,
                root_sender,
            })
        }),
        (any_user(), any_user(), any::<u32>()).prop_map(|(user, other, new_contacts_per_day)| {
            Command::from(carillon_core::command::CountMentions {
                user,
                mentioned: vec![other],
                new_contacts_per_day,
            })
        }),
        any_own_command(),
        any_contact_command(),
        any_device_command(),
        any_push_command(),
        any_user_command(),
        any_timed_command(),
        (any_user(), "[a-z]{1,64}", any::<u64>()).prop_map(|(user, device, inbox_seq)| {
            Command::from(AckCursor {
                user,
                device: DeviceId::copied(&device).expect("a valid id"),
                inbox_seq: InboxSeq(inbox_seq),
            })
        }),
        (any::<[u64; 2]>(), any_bytes()).prop_map(|([replaces, version], list)| {
            let filters = FiltersRecord { version, list };
            Command::from(SaveFilters { replaces, filters })
        }),
        any::<u64>().prop_map(|nonce| Command::from(Checksum { nonce })),
        Just(Command::from(NextVersion)),
        (any::<u64>(), any::<u32>(), 0..SLOTS, 0..SLOTS).prop_map(|(id, shard, one, other)| {
            let merge_id = MergeId(id);
            match shard % 3 {
                0 => Command::from(PrepareMerge { merge_id }),
                1 => Command::from(RollbackMerge { merge_id }),
                _ => Command::from(CommitMerge {
                    merge_id,
                    shard: ShardId(shard),
                    slots: SlotRange {
                        first: Slot(one.min(other)),
                        last: Slot(one.max(other)),
                    },
                }),
            }
        }),
    ]
}
