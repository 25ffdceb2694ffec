//! Changes of the filters, and the budget of their reports.

use carillon_core::Reply;
use carillon_core::command::{SaveFilters, SpendBudget};
use carillon_core::moderation::reports::ReportSubject;
use carillon_core::records::FiltersRecord;
use carillon_core::reply::ItemsAccepted;
use carillon_core::users::budget::Expense;

use crate::rules::chat::{Chat, user};

#[test]
fn change_of_filters_never_overwrites_an_unread_one() {
    let mut chat = Chat::new();
    for (replaces, version, list, is_saved, why) in [
        (0, 1, "a", true, "the first change"),
        (0, 1, "a", true, "its retry"),
        (0, 1, "b", false, "a concurrent change"),
        (1, 1, "b", false, "the same version"),
        (1, 5, "ab", true, "the next change"),
        (0, 1, "a", false, "a late retry"),
    ] {
        let list = list.into();
        let filters = FiltersRecord { version, list };
        let reply = chat.apply(SaveFilters { replaces, filters }).reply;
        let accepted = vec![is_saved];
        let expected: Reply = ItemsAccepted { accepted }.into();
        assert_eq!(reply, expected, "{why}");
    }
}

#[test]
fn reports_of_filters_have_their_own_budget() {
    let mut chat = Chat::new();
    let spend = |expense| SpendBudget {
        user: user("eve"),
        expense,
        per_day: 1,
    };
    for (id, is_allowed) in [(1, true), (1, true), (2, false)] {
        let reply = chat.apply(spend(Expense::FilterReport(id))).reply;
        assert_eq!(reply == Reply::Done, is_allowed, "{id}: {reply:?}");
    }
    let subject = Box::new(ReportSubject::User(user("eve")));
    for expense in [
        Expense::Report("c".parse().expect("a valid id"), subject),
        Expense::Contacts(vec![user("bob")]),
        Expense::Upload {
            id: 1,
            size_bytes: 1,
        },
    ] {
        assert_eq!(chat.apply(spend(expense)).reply, Reply::Done);
    }
}
