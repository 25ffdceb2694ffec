//! The values and records of consent.

use carillon_core::contacts::consent::{InvitationChange, RecordOwner, Who};
use carillon_core::ids::{Seq, TimestampMs};
use carillon_core::records::{
    AuthorRecord, BlockedUsers, BudgetRecord, ContactedRecord, ConversationRow, DepartureRecord,
    GroupCount, InvitationRecord, InviteCodeRecord, Offer, OwnerRecord, RecentGroup, RecentInviter,
};
use carillon_core::users::budget::Expense;
use carillon_core::users::credential::Credential;
use carillon_core::users::settings::UserSettings;

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::{id, text};

pub fn add(forms: &mut Forms) {
    forms.add_variants(&[Who::Everyone, Who::Contacts, Who::Nobody]);
    forms.add_variants(&[InvitationChange::Begin, InvitationChange::End]);
    forms.add(&InvitationRecord {
        inviters: vec![RecentInviter {
            user: id("ann"),
            at: TimestampMs(400),
            was_withheld: false,
            credential: Credential::ApiKey(7_001),
        }],
        offer: Some(Offer {
            seq: Seq(300),
            inviter: id("bob"),
        }),
    });
    forms.add(&InviteCodeRecord {
        credential: Credential::ApiKey(7_001),
        code: text("code"),
        creator: id("ann"),
    });
    forms.add(&AuthorRecord { user: id("ann") });
    forms.add(&OwnerRecord { user: id("ann") });
    forms.add(&DepartureRecord {
        has_left: true,
        was_removed: false,
        muted_until: Some(TimestampMs(401)),
        inviters: vec![RecentInviter {
            user: id("ann"),
            at: TimestampMs(400),
            was_withheld: true,
            credential: Credential::ApiKey(7_001),
        }],
    });
    forms.add(&ContactedRecord {
        groups: vec![RecentGroup {
            group: id("team"),
            at: TimestampMs(400),
        }],
    });
    forms.add_variants(&[
        RecordOwner::User(id("ann")),
        RecordOwner::Group {
            group: id("team"),
            outsider: id("bob"),
        },
    ]);
    forms.add(&BudgetRecord {
        since: TimestampMs(400),
        spent: 300,
        last: Some(Expense::FilterReport(7)),
    });
    forms.add(&GroupCount { count: 300 });
    forms.add(&BlockedUsers {
        named: vec![id("bob")],
        unnamed: 300,
    });
    forms.add(&UserSettings {
        can_message: Some(Who::Contacts),
        can_add: Some(Who::Nobody),
        searchable: Some(true),
        ..UserSettings::default()
    });
    forms.add(&ConversationRow {
        is_invited: true,
        ..ConversationRow::default()
    });
}
