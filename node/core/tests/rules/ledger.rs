//! The entries of the ledger: each change of an account has one, and they bring an older state up to
//! date.

use carillon_core::command::{ApplyLedgerEntry, ChangeAccount, FinishLedgerEntry, UpdateDevice};
use carillon_core::jobs::{Job, Priority};
use carillon_core::ledger::LedgerEntry;
use carillon_core::text::Text;
use carillon_core::users::devices::{ConcurrentDevices, DeviceEvent};
use carillon_core::users::{Account, AccountChange};
use carillon_core::version::ClusterVersion;
use carillon_core::*;
use proptest::prelude::*;
use proptest::sample::select;

use crate::rules::chat::{Chat, START, user};

const DAY_MS: i64 = 24 * 3_600_000;
const REASON: &str = "a text about Eve";

fn phone() -> DeviceId {
    DeviceId::copied("phone").expect("a valid id")
}

/// Each command that makes an entry.
fn changes() -> Vec<Command> {
    let ban = |until| AccountChange::Ban {
        until,
        reason: Text::cut(REASON),
    };
    let issued_before = START.later(7);
    let of_account = [
        AccountChange::Reactivate,
        ban(None),
        ban(Some(START.later(DAY_MS))),
        AccountChange::Delete,
        AccountChange::SignOut,
        AccountChange::Erase,
        AccountChange::RevokeTokens { issued_before },
    ];
    let command = |change| {
        let user = user("eve");
        Command::from(ChangeAccount { user, change })
    };
    Vec::from(of_account.map(command))
}

fn with_device() -> Chat {
    let mut chat = Chat::new();
    chat.apply(UpdateDevice {
        user: user("eve"),
        device: phone(),
        device_event: DeviceEvent::Connected {
            platform: Default::default(),
            node: NodeId(1),
            concurrent_devices: ConcurrentDevices::Unlimited,
            client: Default::default(),
        },
    });
    chat
}

/// The entries that wait for their upload, oldest first.
fn waiting(chat: &Chat) -> Vec<LedgerEntry> {
    let jobs = keys::SlotKeys(user("eve").slot()).jobs(Priority::Ledger);
    let jobs = jobs.all().ids(&chat.view, usize::MAX).into_iter();
    let entries = jobs.map(|(_, job)| match job {
        Job::Ledger(entry) => *entry,
        other => panic!("{other:?} has the priority of the ledger"),
    });
    entries.collect()
}

/// What a restore must keep of Eve: all but the reason of a ban, and the time of a deletion.
fn restrictions(chat: &Chat) -> impl PartialEq + std::fmt::Debug + use<> {
    let record = read::user(&chat.view, &user("eve"));
    let account = match record.account {
        Account::Active => ("active", None),
        Account::Banned { until, .. } => ("banned", until),
        Account::Deleted { .. } => ("deleted", None),
    };
    let devices = read::devices(&chat.view, &user("eve")).len();
    (account, record.tokens_revoked_before, devices)
}

#[test]
fn each_change_waits_as_one_entry_without_text_until_its_upload() {
    for change in changes() {
        let mut chat = with_device();
        chat.apply(change.clone());
        let [entry] = <[_; 1]>::try_from(waiting(&chat)).expect("one entry");
        assert!(!format!("{entry:?}").contains(REASON), "{change:?}");
        chat.apply(FinishLedgerEntry {
            entry: entry.into(),
        });
        assert_eq!(waiting(&chat), []);
    }
}

#[test]
fn cluster_version_1_stores_no_entry() {
    let mut chat = Chat::new();
    chat.cluster_version = ClusterVersion::V1;
    for change in changes() {
        chat.apply(change);
    }
    assert_eq!(waiting(&chat), []);
    assert_eq!(chat.keys_of(keys::LEDGER_POSITION), 0);
}

proptest! {
    #[test]
    fn ledger_brings_each_backup_up_to_date_whatever_the_clock_does(
        steps in prop::collection::vec((select(changes()), select(vec![0, 5, -DAY_MS, DAY_MS])), 1..8),
        backup_after in 0..8_usize,
    ) {
        let (mut source, mut restored) = (with_device(), with_device());
        for (index, (change, shift_ms)) in steps.into_iter().enumerate() {
            source.now = START.later(DAY_MS + shift_ms);
            source.apply(change);
            if index < backup_after {
                restored.view = source.view.clone();
            }
        }
        for entry in waiting(&source) {
            restored.apply(ApplyLedgerEntry { entry: entry.into() });
        }
        prop_assert_eq!(restrictions(&restored), restrictions(&source));
        prop_assert_eq!(waiting(&restored), waiting(&source));

        // A restore that begins again changes nothing.
        let applied = restored.view.clone();
        for entry in waiting(&source) {
            restored.apply(ApplyLedgerEntry { entry: entry.into() });
        }
        prop_assert_eq!(restored.view, applied);
    }
}
