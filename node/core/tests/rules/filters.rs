//! Changes of the filters.

use carillon_core::Reply;
use carillon_core::command::SaveFilters;
use carillon_core::records::FiltersRecord;
use carillon_core::reply::ItemsAccepted;

use crate::chat::Chat;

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
