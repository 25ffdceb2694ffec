//! Moderation with `carillon call` and `carillon user`.

use serde_json::{Value, json};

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

/// Makes a call of `carillon.v1.Moderation`.
fn moderate(place: &Place, method: &str, request: &Value) -> Value {
    place.ask(&["call", method, &request.to_string()])
}

pub fn moderator_handles_abuse(place: &Place) {
    report_is_resolved(place);
    messages_of_a_user_are_deleted(place);
    slow_mode_is_explained(place);
    account_is_restricted(place);
}

fn report_is_resolved(place: &Place) {
    deliver(place, "troll", "vic", "insult");
    let report = json!({
        "request_id": "r1", "conversation_id": "@troll", "user_id": "troll", "seqs": [1],
        "reason": "REPORT_REASON_HARASSMENT",
    });
    place.call("vic", "CreateReport", &report);
    let open = ask(place, "call ListReports");
    let id = &open["reports"][0]["report_id"];
    let decision =
        json!({"report_id": id, "decision": "REPORT_DECISION_UPHELD", "moderator": "mia"});
    moderate(place, "ResolveReport", &decision);
    assert_eq!(ask(place, "call ListReports"), json!({}));
}

fn messages_of_a_user_are_deleted(place: &Place) {
    let delete_all = "user delete-messages troll --since 1h";
    assert_fails(place, delete_all, "--confirm troll");
    let deleted = ask(place, &format!("{delete_all} --confirm troll"));
    assert_eq!(deleted["deleted_messages"], 1, "{deleted}");
    let shown = table(place, "history --as vic --with troll");
    assert!(shown.contains("[deleted by a moderator]"), "{shown}");
}

fn slow_mode_is_explained(place: &Place) {
    ask(place, "group create --as olga --id porch");
    ask(place, "group add --as olga porch pete");
    let request = json!({"conversation_id": "porch", "slow_mode_s": 3_600});
    moderate(place, "ModerateGroup", &request);
    ask(place, "send --as pete -c porch one");
    assert_fails(place, "send --as pete -c porch two", "slow mode");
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
