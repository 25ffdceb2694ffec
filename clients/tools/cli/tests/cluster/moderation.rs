//! `carillon report` and `carillon moderation`.

use serde_json::json;

use super::Place;
use super::chatting::{ask, deliver};

/// Runs a command whose arguments have no spaces, and returns its table.
fn table(place: &Place, line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    let output = place.carillon(&words).output().expect("it runs");
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn assert_fails(place: &Place, line: &str, part: &str) {
    let error = place.rejected(&line.split(' ').collect::<Vec<_>>());
    assert!(error.contains(part), "{line}: {error}");
}

pub fn moderator_handles_abuse(place: &Place) {
    report_is_resolved_once(place);
    messages_and_files_are_deleted(place);
    group_is_moderated(place);
    owner_restricts_members(place);
    account_is_restricted(place);
    filters_are_changed(place);
}

fn report_is_resolved_once(place: &Place) {
    deliver(place, "troll", "vic", "insult");
    ask(place, "edit --as troll --to vic 1 harmless");
    ask(place, "report --as vic --about troll --reason harassment 1");
    let open = ask(place, "moderation reports list");
    let id = open["reports"][0]["report_id"].as_str().expect("a report");
    let shown = table(place, &format!("moderation reports show {id}"));
    for part in ["insult", "harmless", "harassment", "vic", "open"] {
        assert!(shown.contains(part), "{part} in {shown}");
    }
    let resolve = format!("moderation reports resolve {id}");
    ask(place, &format!("{resolve} upheld --moderator mia"));
    assert_fails(place, &format!("{resolve} dismissed"), "upheld by mia");
    assert_eq!(ask(place, "moderation reports list"), json!({}));
    let resolved = table(place, "moderation reports list --resolved");
    assert!(resolved.contains("upheld by mia"), "{resolved}");
}

fn messages_and_files_are_deleted(place: &Place) {
    let file = place.dir.join("abuse.png");
    std::fs::write(&file, "abuse").expect("a file");
    let file = file.to_str().expect("UTF-8");
    place.ask(&["send", "--as", "troll", "--to", "val", "--file", file]);
    let read = "moderation messages read -c direct:troll,val";
    assert_fails(place, read, "add --reason");
    let read = format!("{read} --reason test");
    let page = ask(place, &read);
    let media = &page["messages"][0]["content"]["attachments"][0]["image"]["media"];
    let url = media["url"].as_str().expect("a file");
    let shown = table(place, &read);
    assert!(shown.contains(url), "{shown}");
    assert!(shown.contains("abuse.png"), "{shown}");
    let links = ask(place, &format!("moderation media read {url}"));
    assert!(links["urls"][0].is_string(), "{links}");
    let deleted = ask(place, &format!("moderation media delete {url}"));
    assert_eq!(deleted["deleted_count"], 1, "{deleted}");

    let delete = "moderation messages delete -c direct:troll,val 1 99";
    assert_fails(place, delete, "no messages of users at [99]");
    let shown = table(place, &read);
    assert!(shown.contains("[deleted by a moderator]"), "{shown}");

    let delete_all = "moderation messages delete-from troll --since 1h";
    assert_fails(place, delete_all, "--confirm troll");
    let deleted = ask(place, &format!("{delete_all} --confirm troll"));
    assert_eq!(deleted["deleted_messages"], 1, "{deleted}");
    let shown = table(place, "history --as vic --with troll");
    assert!(!shown.contains("harmless"), "{shown}");
}

fn group_is_moderated(place: &Place) {
    ask(place, "group create --as troll --id den");
    ask(place, "group add --as troll den vic");
    let send = "send --as troll -c den hi";
    ask(place, "moderation group mute den troll --for 1h");
    assert_fails(place, send, "muted");
    ask(place, "moderation group unmute den troll");
    ask(place, send);
    let slowed = ask(place, "moderation group slow-mode den 30");
    assert_eq!(slowed["conversation"]["slow_mode_s"], 30);
    ask(place, "moderation group set-owner den vic");
    ask(place, "moderation group remove den troll --ban-for 7d");
    let members = ask(place, "group members --as vic -c den");
    assert_eq!(members["members"].as_array().map(Vec::len), Some(1));
    assert_eq!(members["members"][0]["role"], "MEMBER_ROLE_OWNER");
    ask(place, "moderation group delete den --confirm den");
    assert_fails(place, "send --as vic -c den hi", "cannot send to den");
}

fn owner_restricts_members(place: &Place) {
    ask(place, "group create --as olga --id porch");
    ask(place, "group add --as olga porch pete");
    let set = |option: &str| ask(place, &format!("group set --as olga porch {option}"));
    let admins = "GROUP_PERMISSION_ADMINS";
    let group = set("--mention-all-permission admins");
    assert_eq!(group["mention_all_permission"], admins, "{group}");
    assert_ne!(group["list_members_permission"], admins, "{group}");
    let group = set("--list-members-permission admins");
    assert_eq!(group["list_members_permission"], admins, "{group}");
    let group = set("--slow-mode-seconds 3600 --join-rule public");
    assert_eq!(group["slow_mode_s"], 3600, "{group}");
    ask(place, "send --as pete -c porch one");
    assert_fails(place, "send --as pete -c porch two", "slow mode");

    // Each removal bans for a day, so only the limit shows that the node gets the number.
    let remove = "group remove --as olga porch pete --ban-seconds";
    assert_fails(place, &format!("{remove} 315360001"), "315360000");
    let removed = ask(place, &format!("{remove} 604800"));
    assert_eq!(removed["removed_ids"], json!(["pete"]), "{removed}");
    assert_fails(place, "group join --as pete porch", "cannot join porch");
}

fn account_is_restricted(place: &Place) {
    let locked = ask(place, "user set lola --name Lola --lock name");
    assert_eq!(
        locked["users"][0]["locked_fields"],
        json!(["name"]),
        "{locked}"
    );
    let unlocked = place.ask(&["user", "set", "lola", "--lock", ""]);
    assert!(
        unlocked["users"][0]["locked_fields"][0].is_null(),
        "{unlocked}"
    );
    let revoked = table(place, "user revoke-tokens lola");
    assert!(revoked.contains("tokens from before"), "{revoked}");
}

fn filters_are_changed(place: &Place) {
    let filters = |rest: &str| ask(place, &format!("moderation filters {rest}"));
    filters("add report --word casino");
    let file = place.dir.join("filters.txt");
    std::fs::write(&file, "mask word darn\nreject domain spam.example\n").expect("a file");
    let file = file.to_str().expect("UTF-8");
    let replaced = place.ask(&["moderation", "filters", "replace", file]);
    assert_eq!(replaced["filter_count"], 2, "{replaced}");
    let listed = table(place, "moderation filters list");
    assert!(
        listed.contains("darn") && !listed.contains("casino"),
        "{listed}"
    );
    assert_eq!(filters("test Darn it")["text"], "**** it");
    assert_eq!(filters("test www.spam.example")["rejected"], true);
    assert_eq!(
        filters("delete --word darn --domain spam.example"),
        json!({})
    );
}
