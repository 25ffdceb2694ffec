//! Idempotency keys: a change takes effect once, however often and wherever its client repeats it.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::methods::{ADMIN, Method, takes_idempotency_key};
use carillon_tests::harness::http::post_json_with;
use carillon_tests::rpc::{self, CALL_LIMIT};
use serde_json::Value;

use crate::fixtures::Cast;
use crate::webhook_receiver::WebhookReceiver;

/// Each case ends with a change, a call that undoes it, and a read that shows the difference. Calls
/// before these prepare it. Ann owns the group `team` with Ben, and its message 2.
///
/// A call is its user, its method and its request. `$` makes an id unique.
const CASES: &[&[&str]] = &[
    &[
        r#"ann UpdateMember {"conversation_id":"team$","member_id":"ben$","role":"MEMBER_ROLE_ADMIN"}"#,
        r#"ann UpdateMember {"conversation_id":"team$","member_id":"ben$","role":"MEMBER_ROLE_MEMBER"}"#,
        MEMBERS,
    ],
    &[ADD_CY, REMOVE_CY, MEMBERS],
    &[ADD_CY, REMOVE_CY, ADD_CY, MEMBERS],
    &[OPEN_TEAM, CY_JOINS, CY_LEAVES, MEMBERS],
    &[
        ADD_CY,
        r#"ann ModerateGroup {"conversation_id":"team$","remove":{"member_id":"cy$"}}"#,
        ADD_CY,
        MEMBERS,
    ],
    &[
        r#"ann UpdateConversation {"conversation_id":"team$","update":{"join_rule":"JOIN_RULE_ON_REQUEST"}}"#,
        r#"ann RejectJoinRequests {"conversation_id":"team$","user_ids":["cy$"]}"#,
        CY_JOINS,
        r#"ann ListJoinRequests {"conversation_id":"team$"}"#,
    ],
    &[
        r#"ann UpdateConversation {"conversation_id":"team$","update":{"attributes":{"a":"1","b":"2","c":"3"}}}"#,
        r#"ann UpdateConversation {"conversation_id":"team$","update":{"attributes":{"a":"4"}}}"#,
        TEAM,
    ],
    &[
        r#"ann CreateConversation {"conversation_id":"new$","name":"New","request_id":"r"}"#,
        r#"ann DeleteConversation {"conversation_id":"new$"}"#,
        r#"ann GetConversation {"conversation_id":"new$"}"#,
    ],
    &[CREATE_CODE, DELETE_CODE, TEAM],
    &[DELETE_CODE, CREATE_CODE, TEAM],
    &[
        r#"ann EditMessage {"conversation_id":"team$","seq":2,"content":{"text":"one"}}"#,
        r#"ann EditMessage {"conversation_id":"team$","seq":2,"content":{"text":"two"}}"#,
        MESSAGES,
    ],
    &[REACT, UNREACT, MESSAGES],
    &[UNREACT, REACT, MESSAGES],
    &[PIN, UNPIN, MESSAGES],
    &[UNPIN, PIN, MESSAGES],
    &[
        r#"ann HideConversation {"conversation_id":"team$"}"#,
        SAY_MORE,
        MESSAGES,
    ],
    &[
        r#"ann DeleteMessages {"conversation_id":"team$","seqs":[3],"reason":"spam"}"#,
        SAY_MORE,
        MESSAGES,
    ],
    &[
        r#"ann UpdateConversationState {"conversation_id":"team$","pinned":true}"#,
        r#"ann UpdateConversationState {"conversation_id":"team$","pinned":false}"#,
        r#"ann UpdateConversationState {"conversation_id":"team$","archived":false}"#,
    ],
    &[FOLLOW, UNFOLLOW, FOLLOWERS],
    &[
        r#"ann UpdateConversation {"conversation_id":"posts:ann$","update":{"join_rule":"JOIN_RULE_PUBLIC"}}"#,
        r#"ann UpdateConversation {"conversation_id":"posts:ann$","update":{"join_rule":"JOIN_RULE_ON_REQUEST"}}"#,
        r#"ann GetAuthor {"user_id":"ann$"}"#,
    ],
    &[FOLLOW, UNFOLLOW, FOLLOW, FOLLOWERS],
    &[ADD_FOLLOWER, REMOVE_FOLLOWER, FOLLOWERS],
    &[REMOVE_FOLLOWER, ADD_FOLLOWER, FOLLOWERS],
    &[SCHEDULE, CANCEL, SCHEDULED],
    &[SCHEDULE, CANCEL, SCHEDULE, SCHEDULED],
    &[ADD_CONTACT, DELETE_CONTACT, CONTACTS],
    &[ADD_CONTACT, DELETE_CONTACT, ADD_CONTACT, CONTACTS],
    &[
        ADD_CONTACT,
        r#"ann UpdateContact {"user_id":"ben$","nickname":"B"}"#,
        r#"ann UpdateContact {"user_id":"ben$","nickname":"Benny"}"#,
        CONTACTS,
    ],
    &[BLOCK, UNBLOCK, CONTACTS],
    &[UNBLOCK, BLOCK, CONTACTS],
    &[
        r#"ann UpdateProfile {"update":{"name":"A"}}"#,
        r#"ann UpdateProfile {"update":{"name":"Ann"}}"#,
        r#"ann GetProfiles {"user_ids":["ann$"]}"#,
    ],
    &[
        r#"ann UpdateSettings {"update":{"searchable":true}}"#,
        r#"ann UpdateSettings {"update":{"searchable":false}}"#,
        "ann GetSettings {}",
    ],
    &[SET_TARGET, DELETE_DEVICE, DEVICES],
    &[DELETE_DEVICE, SET_TARGET, DEVICES],
    &[
        SET_TARGET,
        r#"ann SignOutUser {"user_id":"ben$"}"#,
        SET_TARGET,
        DEVICES,
    ],
    &[
        r#"ann UpdateUsers {"users":[{"user_id":"ben$","update":{"name":"B"}},{"user_id":"cy$","update":{"name":"C"}}]}"#,
        r#"ben UpdateProfile {"update":{"name":"Ben"}}"#,
        r#"ann GetProfiles {"user_ids":["ben$"]}"#,
    ],
    &[BAN, REACTIVATE, BEN_CALLS],
    &[REACTIVATE, BAN, BEN_CALLS],
    &[
        r#"ann DeleteUser {"user_id":"ben$"}"#,
        REACTIVATE,
        BEN_CALLS,
    ],
    &[r#"ann EraseUser {"user_id":"ben$"}"#, REACTIVATE, BEN_CALLS],
    &[ADD_FILTER, DELETE_FILTER, FILTERED],
    &[DELETE_FILTER, ADD_FILTER, FILTERED],
];

/// The methods without a case, because no call undoes them, or they need a setting of their own.
const WITHOUT_CASE: &str = "
    DeleteMessage DeleteConversation HideMessages RevokeTokens CreateReport ResolveReport
    AssignSupportConversation CloseSupportConversation RateSupportConversation
    ImportMessages ImportAnnotations SendNotification DeleteDeadLetters RetryDeadLetters
    UpdateTenant EraseTenant
    CreateUpload DeleteMedia ReadMedia ReadMessages TestFilters TestPushTargets TestWebhook";

const TEAM: &str = r#"ann GetConversation {"conversation_id":"team$"}"#;
const MEMBERS: &str = r#"ann ListMembers {"conversation_id":"team$"}"#;
const ADD_CY: &str = r#"ann AddMembers {"conversation_id":"team$","member_ids":["cy$"]}"#;
const REMOVE_CY: &str = r#"ann RemoveMembers {"conversation_id":"team$","member_ids":["cy$"]}"#;
const OPEN_TEAM: &str = r#"ann UpdateConversation {"conversation_id":"team$","update":{"join_rule":"JOIN_RULE_PUBLIC"}}"#;
const CY_JOINS: &str = r#"cy JoinConversation {"conversation_id":"team$"}"#;
const CY_LEAVES: &str = r#"cy RemoveMembers {"conversation_id":"team$","member_ids":["cy$"]}"#;
const CREATE_CODE: &str = r#"ann CreateInviteCode {"conversation_id":"team$"}"#;
const DELETE_CODE: &str = r#"ann DeleteInviteCode {"conversation_id":"team$"}"#;
const MESSAGES: &str = r#"ann ListMessages {"conversation_id":"team$"}"#;
const SAY_MORE: &str = r#"ben SendMessage {"conversation_id":"team$","client_message_id":"more","content":{"text":"more"}}"#;
const REACT: &str = r#"ann AddReaction {"conversation_id":"team$","seq":2,"reaction":"+1"}"#;
const UNREACT: &str = r#"ann DeleteReaction {"conversation_id":"team$","seq":2,"reaction":"+1"}"#;
const PIN: &str = r#"ann PinMessage {"conversation_id":"team$","seq":2}"#;
const UNPIN: &str = r#"ann UnpinMessage {"conversation_id":"team$","seq":2}"#;
const FOLLOWERS: &str = "ann ListFollowers {}";
const FOLLOW: &str = r#"ben Follow {"user_id":"ann$"}"#;
const UNFOLLOW: &str = r#"ben Unfollow {"user_id":"ann$"}"#;
const ADD_FOLLOWER: &str = r#"ann AddFollowers {"user_ids":["ben$"]}"#;
const REMOVE_FOLLOWER: &str = r#"ann RemoveFollowers {"user_ids":["ben$"]}"#;
const SCHEDULED: &str = "ann ListScheduledMessages {}";
const SCHEDULE: &str = r#"ann ScheduleMessage {"conversation_id":"team$","client_message_id":"later","content":{"text":"hi"},"send_at_ms":TOMORROW}"#;
const CANCEL: &str = r#"ann CancelScheduledMessage {"client_message_id":"later"}"#;
const CONTACTS: &str = r#"ann ListContacts {"filter":"CONTACT_FILTER_ALL"}"#;
const ADD_CONTACT: &str = r#"ann AddContact {"user_id":"ben$"}"#;
const DELETE_CONTACT: &str = r#"ann DeleteContact {"user_id":"ben$"}"#;
const BLOCK: &str = r#"ann BlockUser {"user_id":"ben$"}"#;
const UNBLOCK: &str = r#"ann UnblockUser {"user_id":"ben$"}"#;
const DEVICES: &str = "ben ListDevices {}";
const SET_TARGET: &str =
    r#"ben SetPushTarget {"device_id":"phone","webhook_token":"token$","unencrypted":true}"#;
const DELETE_DEVICE: &str = r#"ben DeleteDevice {"device_id":"phone"}"#;
const BEN_CALLS: &str = "ben GetSettings {}";
const BAN: &str = r#"ann BanUser {"user_id":"ben$"}"#;
const REACTIVATE: &str = r#"ann ReactivateUser {"user_id":"ben$"}"#;
const FILTERED: &str = r#"ann TestFilters {"text":"zebra$"}"#;
const ADD_FILTER: &str = r#"ann UpdateFilters {"filters":[{"word":"zebra$","action":"MASK"}]}"#;
const DELETE_FILTER: &str = r#"ann UpdateFilters {"deleted_filters":[{"word":"zebra$"}]}"#;

const LIFETIME_MS: i64 = 10 * 60 * 1000;

fn now_ms() -> i64 {
    let now = std::time::UNIX_EPOCH.elapsed().expect("a time after 1970");
    now.as_millis() as i64
}

fn new_key(at_ms: i64) -> String {
    format!("{at_ms}-{:032x}", rand::random::<u128>())
}

/// Ann's group, and the calls of one case.
struct Team {
    cast: Cast,
    tomorrow_ms: i64,
}

impl Team {
    async fn new(parent: &Cast) -> Result<Self> {
        let cast = parent.another();
        let (ann, ben) = (cast.id("ann"), cast.id("ben"));
        let team = cast.group("team", &ann, &[&ben]).await?;
        let sent = cast.say(&ann, &team, "first", "hello").await?;
        cast.delivered(&ann, &team, sent.seq).await?;
        let tomorrow_ms = now_ms() + 86_400_000;
        Ok(Self { cast, tomorrow_ms })
    }

    /// Makes a call with JSON. Returns its response, or the reason of its error.
    async fn call(&self, node: u64, call: &str, key: &str) -> Result<Result<Value, String>> {
        let call = call.replace('$', &self.cast.id(""));
        let call = call.replace("TOMORROW", &self.tomorrow_ms.to_string());
        let parts: Vec<_> = call.splitn(3, ' ').collect();
        let method = Method::all().find(|method| method.name() == parts[1]);
        let service = method.context("no such method")?.service();
        let path = format!("/carillon.v1.{service}/{}", parts[1]);
        let user = self.cast.id(parts[0]);
        let headers = [("Carillon-User", user.as_str()), ("Idempotency-Key", key)];
        let address = &self.cast.cluster.node(node).addresses().web;
        let (status, body) = post_json_with(address, &path, &headers, parts[2], CALL_LIMIT).await?;
        let body: Value = serde_json::from_str(&body).context(body)?;
        let reason = body["details"][0]["debug"]["reason"].as_str();
        let reason = reason.unwrap_or_default().to_owned();
        Ok(if status == 200 { Ok(body) } else { Err(reason) })
    }

    /// Makes a call that must succeed, with a key of its own.
    async fn run(&self, call: &str) -> Result<Value> {
        let answer = self.call(1, call, &new_key(now_ms())).await?;
        answer.map_err(|reason| anyhow::anyhow!("{call}: {reason}"))
    }

    async fn check(&self, case: &[&str]) -> Result<()> {
        let [before @ .., change, undo, read] = case else {
            anyhow::bail!("the case is too short");
        };
        for call in before {
            self.run(call).await?;
        }
        let read = async || self.call(3, read, &new_key(now_ms())).await;
        let key = new_key(now_ms());
        let first = self.call(2, change, &key).await?;
        ensure!(first.is_ok(), "the change fails: {first:?}");
        let changed = read().await?;
        self.run(undo).await?;
        let undone = read().await?;
        ensure!(undone != changed, "the read shows nothing: {undone:?}");
        let late = self.call(3, change, &key).await?;
        ensure!(late.is_ok(), "the late attempt fails: {late:?}");
        let after = read().await?;
        ensure!(after == undone, "{undone:?} has become {after:?}");
        Ok(())
    }
}

#[test]
fn each_method_with_a_key_has_a_case() {
    let changes = CASES.iter().map(|case| case[case.len() - 3]);
    let tested = changes.filter_map(|call| call.split(' ').nth(1));
    let listed: BTreeSet<_> = tested.chain(WITHOUT_CASE.split_whitespace()).collect();
    let methods = Method::all().filter(|method| !method.is_of(ADMIN));
    let names = methods.map(Method::name).filter(|name| *name != "Connect");
    let keyed: BTreeSet<_> = names.filter(|name| takes_idempotency_key(name)).collect();
    assert_eq!(listed, keyed);
}

#[tokio::test(flavor = "multi_thread")]
async fn late_attempt_does_not_undo_a_later_change() -> Result<()> {
    // Only this cluster accepts push targets.
    let (_receiver, cast) = WebhookReceiver::start().await?;
    let mut failures = Vec::new();
    for case in CASES {
        if let Err(error) = Team::new(&cast).await?.check(case).await {
            failures.push(format!("{}: {error:#}", case[case.len() - 3]));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_gets_the_first_response() -> Result<()> {
    let cast = Cast::new().await?;
    let team = Team::new(&cast).await?;
    for change in [ADD_CY, REMOVE_CY, CREATE_CODE, REACT, BLOCK, BAN] {
        let key = new_key(now_ms());
        let first = team.call(1, change, &key).await?;
        ensure!(first.is_ok(), "{change}: {first:?}");
        assert_eq!(team.call(2, change, &key).await?, first, "{change}");
    }
    Ok(())
}

/// These calls go on after their first command, with what they read then.
#[tokio::test(flavor = "multi_thread")]
async fn late_attempt_continues_only_from_the_present_state() -> Result<()> {
    let cast = Cast::new().await?;
    let (team, key) = (Team::new(&cast).await?, new_key(now_ms()));
    let open_posts = OPEN_TEAM.replace("team$", "posts:ann$");
    for change in [&open_posts, BLOCK] {
        team.call(1, change, &key).await?.expect("accepted");
    }
    team.run(&open_posts.replace("PUBLIC", "ON_REQUEST"))
        .await?;
    team.run(UNBLOCK).await?;
    team.run(&FOLLOW.replace("ben", "cy")).await?;
    let followers = team.run(FOLLOWERS).await?;
    team.call(2, &open_posts, &key).await?.expect("accepted");
    assert_eq!(team.run(FOLLOWERS).await?, followers);
    let contact = team.call(2, BLOCK, &key).await?.expect("accepted");
    assert_eq!(contact["contact"]["block_mode"], Value::Null, "{contact}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_call_does_not_succeed_in_a_late_attempt() -> Result<()> {
    let cast = Cast::new().await?;
    let team = Team::new(&cast).await?;
    let (by_shard, by_node) = (new_key(now_ms()), new_key(now_ms()));
    let not_found = Err("CONVERSATION_NOT_FOUND".to_owned());
    assert_eq!(team.call(1, CY_JOINS, &by_shard).await?, not_found);
    team.run(OPEN_TEAM).await?;
    assert_eq!(team.call(2, CY_JOINS, &by_shard).await?, not_found);

    let react = REACT.replace("ann", "ben");
    team.run(BAN).await?;
    assert_eq!(team.call(1, &react, &by_node).await?, Err("BANNED".into()));
    team.run(REACTIVATE).await?;
    let late = team.call(2, &react, &by_node).await?;
    assert_eq!(late, Err("ALREADY_REJECTED".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn key_belongs_to_one_caller_and_one_request() -> Result<()> {
    let cast = Cast::new().await?;
    let (team, key) = (Team::new(&cast).await?, new_key(now_ms()));
    let mut revisions = BTreeSet::new();
    let others = [REACT.replace("ann", "ben"), REACT.replace("+1", "-1")];
    for call in [REACT, &others[0], &others[1], UNREACT] {
        let response = team.call(1, call, &key).await?.expect("accepted");
        ensure!(revisions.insert(response.to_string()), "{call} is dropped");
    }
    // The order of fields and of a map's entries does not make another request.
    let update = |map| format!(r#"ann UpdateProfile {{"update":{{"attributes":{{{map}}}}}}}"#);
    let first = team.call(1, &update(r#""a":"1","b":"2""#), &key).await?;
    team.run(&update(r#""a":"3""#)).await?;
    assert_eq!(
        team.call(2, &update(r#""b":"2","a":"1""#), &key).await?,
        first
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_or_expired_key_is_rejected_unless_the_call_takes_none() -> Result<()> {
    let cast = Cast::new().await?;
    let team = Team::new(&cast).await?;
    let request = rpc::within(carillon_proto::v1::GetServerInfoRequest {}, CALL_LIMIT);
    let server = cast.chat(1)?.get_server_info(request).await?.into_inner();
    assert!(server.features.contains(&"idempotency_keys".to_owned()));
    let (now_ms, before) = (server.server_time_ms, team.run(MEMBERS).await?);
    for (key, reason) in [
        (
            new_key(now_ms - LIFETIME_MS - 1_000),
            "IDEMPOTENCY_KEY_EXPIRED",
        ),
        (new_key(now_ms + 2 * LIFETIME_MS), "IDEMPOTENCY_KEY_EXPIRED"),
        (format!("{now_ms}-short"), "INVALID_REQUEST"),
        (new_key(now_ms / 1_000), "INVALID_REQUEST"),
        ("a".repeat(32), "INVALID_REQUEST"),
    ] {
        for change in [ADD_CY, BAN] {
            assert_eq!(team.call(1, change, &key).await?, Err(reason.into()));
        }
        assert_eq!(team.call(1, MEMBERS, &key).await?, Ok(before.clone()));
    }
    assert!(team.call(1, SAY_MORE, "none").await?.is_ok());
    assert!(team.call(1, ADD_CY, &new_key(now_ms)).await?.is_ok());
    Ok(())
}
