//! Profiles, accounts, bans and erasure of users.

use bytes::Bytes;
use carillon_core::command::{
    ChangeAccount, ChangeProfile, ChangeSchedule, UpdateConversationState, UpdateDevice,
};
use carillon_core::inbox::conversation_state::ConversationStateChange;
use carillon_core::records::{Draft, UserRecord};
use carillon_core::schedule::{ScheduleChange, ScheduledMessage};
use carillon_core::text::Text;
use carillon_core::users::credential::Credential;
use carillon_core::users::devices::{ConcurrentDevices, DeviceEvent};
use carillon_core::users::settings::{UserSettings, UserSettingsChange};
use carillon_core::users::{Account, AccountChange, ProfileChange, ProfileField, Status};
use carillon_core::{read, *};

use crate::due::due_timers;
use crate::rules::chat::{Chat, conversation, user};

const PHONE: &str = "phone";

fn text<const MAX: usize>(text: &str) -> Text<MAX> {
    Text::parse(text.to_owned()).expect("a valid text")
}

impl Chat {
    fn profile(&mut self, change: ProfileChange) -> UserRecord {
        let command = ChangeProfile {
            user: user("al"),
            change: Box::new(change),
        };
        match self.apply(command).reply {
            Reply::User(record) => *record,
            other => panic!("unexpected reply to a profile change: {other:?}"),
        }
    }

    /// Changes the account. Returns it, and whether all of the user's streams must end.
    fn account(&mut self, change: AccountChange) -> (Account, bool) {
        let user = user("al");
        let effects = self.apply(ChangeAccount { user, change });
        let Reply::User(record) = effects.reply else {
            panic!("unexpected reply to an account change: {:?}", effects.reply);
        };
        (record.account, disconnected(effects.side_effect))
    }

    /// Reports that the phone connects, or is still connected. Returns whether it is disconnected.
    fn phone(&mut self, comes: bool) -> bool {
        let node = NodeId(1);
        let device_event = if comes {
            DeviceEvent::Connected {
                platform: text("ios"),
                node,
                concurrent_devices: ConcurrentDevices::Unlimited,
                client: Text::default(),
            }
        } else {
            DeviceEvent::StillConnected { node }
        };
        let effects = self.apply(UpdateDevice {
            user: user("al"),
            device: DeviceId::copied(PHONE).expect("a valid id"),
            device_event,
        });
        disconnected(effects.side_effect)
    }
}

fn disconnected(event: Option<SideEffect>) -> bool {
    match event {
        Some(SideEffect::PresenceChanged { .. } | SideEffect::TokensRevoked { .. }) | None => false,
        Some(SideEffect::UserDisconnected { .. }) => true,
        Some(SideEffect::DevicesDisconnected { devices, .. }) => {
            assert_eq!(devices.len(), 1);
            devices[0].as_str() == PHONE
        }
        other => panic!("unexpected side effect: {other:?}"),
    }
}

#[test]
fn profile_change_updates_only_given_fields() {
    let mut chat = Chat::new();
    assert_eq!(read::user(&chat.view, &user("al")), UserRecord::default());
    let named = chat.profile(ProfileChange {
        name: Some(text("Alice")),
        attributes: [(text("team"), text("red"))].into(),
        ..ProfileChange::default()
    });
    let pictured = chat.profile(ProfileChange {
        avatar_url: Some(text("https://example.com/a.png")),
        attributes: [(text("team"), text("")), (text("floor"), text("2"))].into(),
        ..ProfileChange::default()
    });
    assert_eq!(pictured.name.as_str(), "Alice");
    assert_eq!(pictured.attributes, [(text("floor"), text("2"))].into());
    // Both changes have the same time, but `changed_at` always increases.
    assert!(pictured.changed_at > named.changed_at);
    let same = chat.profile(ProfileChange {
        name: Some(text("Alice")),
        ..ProfileChange::default()
    });
    assert_eq!(
        same, pictured,
        "an unchanged value does not change the record"
    );
    assert_eq!(read::user(&chat.view, &user("al")), pictured);
}

#[test]
fn profile_attributes_share_one_size_limit() {
    let mut chat = Chat::new();
    let attribute = |name: &str| ProfileChange {
        attributes: [(text(name), text(&"x".repeat(10_000)))].into(),
        ..ProfileChange::default()
    };
    let first = chat.profile(attribute("a"));
    let second = ChangeProfile {
        user: user("al"),
        change: Box::new(attribute("b")),
    };
    let rejected = chat.apply(second).reply;
    assert!(
        matches!(
            rejected,
            Reply::Rejected(CommandError::AttributesLimit { .. })
        ),
        "{rejected:?}"
    );
    assert_eq!(read::user(&chat.view, &user("al")), first);
}

#[test]
fn user_cannot_change_locked_fields() {
    let role = |value: &str| ProfileChange {
        attributes: [(text("role"), text(value))].into(),
        ..ProfileChange::default()
    };
    let named = ProfileChange {
        name: Some(text("Staff")),
        ..ProfileChange::default()
    };
    let pictured = ProfileChange {
        avatar_url: Some(text("a.png")),
        ..ProfileChange::default()
    };
    let away = ProfileChange {
        status: Some(Status {
            text: text("away"),
            until: None,
        }),
        ..ProfileChange::default()
    };
    let changes = [named, pictured, away, role("staff"), role("")];
    for (lock, rejected) in [
        ("name", &[0][..]),
        ("avatar_url", &[1][..]),
        ("status", &[2][..]),
        ("attributes", &[3, 4][..]),
        ("attributes.role", &[3, 4][..]),
        ("attributes.team", &[][..]),
    ] {
        let field = ProfileField::parse(lock).expect("a field");
        assert_eq!(field.to_string(), lock);
        for (own, for_all) in [(vec![field.clone()], vec![]), (vec![], vec![field.clone()])] {
            for (index, change) in changes.iter().enumerate() {
                let mut chat = Chat::new();
                let before = chat.profile(ProfileChange {
                    locked_fields: Some(own.clone()),
                    ..role("guest")
                });
                let by_user = |change: ProfileChange| ProfileChange {
                    locked_for_all: Some(for_all.clone()),
                    ..change
                };
                assert_eq!(chat.profile(by_user(role("guest"))), before, "no change");
                let command = ChangeProfile {
                    user: user("al"),
                    change: Box::new(by_user(change.clone())),
                };
                let reply = chat.apply(command).reply;
                if rejected.contains(&index) {
                    let field = field.clone();
                    let error = CommandError::ProfileFieldLocked { field };
                    assert_eq!(reply, Reply::Rejected(error), "{lock}, {change:?}");
                    assert_eq!(read::user(&chat.view, &user("al")), before);
                    assert_ne!(chat.profile(change.clone()), before, "the backend may");
                } else {
                    assert!(
                        matches!(reply, Reply::User(_)),
                        "{lock}, {change:?}: {reply:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn revocation_of_tokens_is_never_undone() {
    let mut chat = Chat::new();
    let revoke = |at| AccountChange::RevokeTokens {
        issued_before: TimestampMs(at),
    };
    assert_eq!(chat.account(revoke(500)), (Account::Active, false));
    for change in [revoke(400), AccountChange::Erase, AccountChange::Reactivate] {
        chat.account(change.clone());
        let revoked_before = read::user(&chat.view, &user("al")).tokens_revoked_before;
        assert_eq!(revoked_before, Some(TimestampMs(500)), "{change:?}");
    }
}

#[test]
fn banned_user_may_return_after_the_ban_expires() {
    let mut chat = Chat::new();
    assert!(!chat.phone(true));
    let until = TimestampMs(chat.now.0 + 1_000);
    let ban = AccountChange::Ban {
        until: Some(until),
        reason: text("spam"),
    };
    let (account, disconnected) = chat.account(ban);
    assert!(disconnected);
    let rejected = account.check(chat.now);
    assert!(matches!(rejected, Err(CommandError::Banned { .. })));
    assert!(chat.phone(true), "a new connection of a banned user");
    assert!(chat.phone(false), "a late report of a banned user's device");
    chat.now = until;
    assert_eq!(account.check(chat.now), Ok(()));
    assert!(!chat.phone(true));
}

#[test]
fn signed_out_user_may_sign_in_again() {
    let mut chat = Chat::new();
    chat.phone(true);
    assert_eq!(
        chat.account(AccountChange::SignOut),
        (Account::Active, true)
    );
    // The shard does not know all devices, so a repeated call disconnects the user again.
    assert_eq!(
        chat.account(AccountChange::SignOut),
        (Account::Active, true)
    );
    assert!(!chat.phone(true));
    assert_eq!(
        chat.account(AccountChange::Reactivate),
        (Account::Active, false)
    );
}

#[test]
fn erased_user_leaves_no_records() {
    let mut chat = Chat::new();
    chat.profile(ProfileChange {
        name: Some(text("Alice")),
        avatar_url: Some(text("https://example.com/a.png")),
        attributes: [(text("team"), text("red"))].into(),
        ..ProfileChange::default()
    });
    chat.change_user_settings(
        "al",
        UserSettingsChange {
            time_zone: Some(text("Europe/Berlin")),
            ..UserSettingsChange::default()
        },
    );
    chat.phone(true);
    chat.sent("direct:al,bo", "al", "m");
    chat.deliver_all("direct:al,bo");
    let draft = UpdateConversationState {
        user: user("al"),
        conversation: conversation("direct:al,bo"),
        change: ConversationStateChange {
            draft: Some(Draft {
                text: text("well"),
                ..Draft::default()
            }),
            ..ConversationStateChange::default()
        },
    };
    assert!(matches!(
        chat.apply(draft).reply,
        Reply::ConversationState(_)
    ));
    let later = ChangeSchedule {
        user: user("al"),
        id: ClientMessageId::copied("later").expect("a valid id"),
        change: ScheduleChange::Set(Box::new(ScheduledMessage {
            credential: Credential::Anonymous,
            conversation: conversation("direct:al,bo"),
            content: Bytes::from_static(b"tomorrow"),
            at: TimestampMs(chat.now.0 + 1_000),
            expiry: None,
            needs_consent: true,
        })),
    };
    assert!(matches!(chat.apply(later).reply, Reply::Scheduled(Some(_))));
    let (account, disconnected) = chat.account(AccountChange::Erase);
    assert!(disconnected && account == Account::Deleted { at: chat.now });
    let changed_at = read::user(&chat.view, &user("al")).changed_at;
    let left = UserRecord {
        account,
        changed_at,
        changed_without_status_at: changed_at,
        ..UserRecord::default()
    };
    assert_eq!(read::user(&chat.view, &user("al")), left);
    assert_eq!(
        read::user_settings(&chat.view, &user("al")),
        UserSettings::default()
    );
    assert_eq!(read::devices(&chat.view, &user("al")), []);
    chat.now.0 += 2_000;
    let due = due_timers(&chat.view, chat.now, 10);
    assert!(due.timers.is_empty(), "{:?}", due.timers);
    let state = read::row_state(&chat.view, &user("al"), &conversation("direct:al,bo"));
    assert!(state.is_some_and(|state| state.draft.is_none()));
    // A repeated erasure changes nothing but the ledger.
    let without_ledger = |chat: &Chat| {
        let of_ledger = [Some(keys::JOB), Some(keys::LEDGER_POSITION)];
        let mut all = Vec::from_iter(chat.view.iter());
        all.retain(|(key, _)| !of_ledger.contains(&keys::kind_of(key)));
        format!("{all:?}")
    };
    let before = without_ledger(&chat);
    chat.account(AccountChange::Erase);
    assert_eq!(without_ledger(&chat), before);
}

#[test]
fn deleted_user_stays_deleted_until_reactivated() {
    let mut chat = Chat::new();
    let before = chat.profile(ProfileChange {
        name: Some(text("Alice")),
        ..ProfileChange::default()
    });
    let (deleted, _) = chat.account(AccountChange::Delete);
    assert_eq!(deleted, Account::Deleted { at: chat.now });
    chat.now.0 += 5;
    assert_eq!(chat.account(AccountChange::Delete).0, deleted);
    let ban = AccountChange::Ban {
        until: Some(chat.now),
        reason: text(""),
    };
    assert_eq!(
        chat.account(ban).0,
        deleted,
        "a ban does not replace a deletion"
    );
    assert_eq!(chat.account(AccountChange::Reactivate).0, Account::Active);
    let after = read::user(&chat.view, &user("al"));
    assert_eq!(after.name, before.name);
}

#[test]
fn record_without_status_does_not_show_when_the_status_changes() {
    let mut chat = Chat::new();
    let name = |name| ProfileChange {
        name: Some(text(name)),
        ..ProfileChange::default()
    };
    let named = chat.profile(name("Alice"));
    for status in ["away", ""] {
        let changed = chat.profile(ProfileChange {
            status: Some(Status {
                text: text(status),
                until: None,
            }),
            ..ProfileChange::default()
        });
        assert!(changed.changed_at > named.changed_at);
        assert_eq!(changed.without_status(), named);
    }
    let renamed = chat.profile(name("Al"));
    assert_eq!(renamed.clone().without_status(), renamed);
}
