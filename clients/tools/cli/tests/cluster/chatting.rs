//! Steps of the cluster test: files, lists, settings, and changes in a running chat.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{CarillonProcess, PATIENCE, Place, texts};

/// Runs a command whose arguments have no spaces, and returns its JSON.
pub fn ask(place: &Place, line: &str) -> Value {
    place.ask(&line.split(' ').collect::<Vec<_>>())
}

/// Sends a message, and waits until the recipient's inbox has it.
pub fn deliver(place: &Place, sender: &str, recipient: &str, text: &str) {
    let head = ask(place, &format!("sync --as {recipient}"))["inbox_head"].as_u64();
    ask(
        place,
        &format!("send --as {sender} --to {recipient} {text}"),
    );
    let cursor = head.unwrap_or(0);
    ask(
        place,
        &format!("sync --as {recipient} --cursor {cursor} --wait 30"),
    );
}

pub fn chat_opens_and_answers_a_thread(place: &Place) {
    deliver(place, "theo", "thea", "lunch?");
    ask(place, "send --as theo -c thread:1,@thea pizza");
    let mut chat =
        CarillonProcess::start(&mut place.carillon(&["chat", "--as", "thea", "--with", "theo"]));
    chat.wait_for("lunch?  [1 reply in thread 1]");
    chat.type_line("/thread 1");
    chat.wait_for("theo › lunch?");
    chat.wait_for("theo  pizza");
    chat.type_line("pasta");
    chat.type_line("/with theo");
    chat.wait_for("lunch?  [2 replies in thread 1]");
}

pub fn files_share_a_caption(place: &Place) {
    let mut send = place.carillon(&["send", "--as", "fay", "--to", "finn", "two files"]);
    for name in ["dog.png", "notes.txt"] {
        let file = place.dir.join(name);
        std::fs::write(&file, name).expect("a file");
        send.arg("--file").arg(file);
    }
    let output = send.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let history = ask(place, "history --as finn --with fay");
    assert_eq!(texts(&history), ["two files"]);
    let attachments = &history["messages"][0]["content"]["attachments"];
    assert_eq!(attachments[0]["image"]["media"]["name"], "dog.png");
    assert_eq!(attachments[1]["file"]["media"]["name"], "notes.txt");
}

pub fn list_has_names_and_previews(place: &Place) {
    ask(place, "user set lea --name Leandra");
    deliver(place, "lea", "lou", "lunch?");
    let output = place
        .carillon(&["conversation", "list", "--as", "lou"])
        .output();
    let table = String::from_utf8(output.expect("it runs").stdout).expect("text");
    let row = table.lines().nth(1).expect("a row");
    let cells: Vec<&str> = row.split_whitespace().collect();
    assert_eq!(
        cells,
        ["1", "Leandra", "direct:lea,lou", "1", "Leandra:", "lunch?"]
    );

    let list = ask(place, "conversation list --as lou");
    let token = list["change_token"].as_str().expect("a token");
    let changes = format!("conversation list --as lou --changed-after {token}");
    assert_eq!(ask(place, &changes)["conversations"], Value::Null);
    let in_2100_ms = 4_102_444_800_000_i64;
    let mentions = json!({"level": "NOTIFICATION_LEVEL_MENTIONS", "until_ms": in_2100_ms});
    let request = json!({"conversation_id": "@lea", "notifications": mentions});
    place.call("lou", "UpdateConversationState", &request);
    let changed = ask(place, &changes);
    let setting = &changed["conversations"][0]["state"]["notifications"];
    assert_eq!(
        setting["level"], "NOTIFICATION_LEVEL_MENTIONS",
        "{changed:#}"
    );
    assert!(
        setting["until_ms"].is_i64() && changed["badge"].is_null(),
        "{changed:#}"
    );
}

pub fn settings_and_private_reads_apply(place: &Place) {
    let changes = [
        json!({"presence": false, "notifications": {"level": "NOTIFICATION_LEVEL_NONE"}}),
        json!({"quiet_hours": {"from_minute": 1_320, "to_minute": 420}}),
        json!({"time_zone": "Europe/Berlin"}),
    ];
    for update in changes {
        place.call("sam", "UpdateSettings", &json!({"update": update}));
    }
    let settings = &ask(place, "call --as sam GetSettings")["settings"];
    let expected = json!({
        "can_message": "WHO_EVERYONE",
        "can_add": "WHO_EVERYONE",
        "searchable": false,
        "read_receipts": true,
        "presence": false,
        "notifications": {"level": "NOTIFICATION_LEVEL_NONE"},
        "quiet_hours": {"from_minute": 1_320, "to_minute": 420},
        "time_zone": "Europe/Berlin",
    });
    assert_eq!(settings, &expected);

    deliver(place, "sue", "sam", "hello");
    let request = json!({"conversation_id": "@sue", "read_seq": 1, "private": true});
    let read = place.call("sam", "MarkRead", &request);
    assert_eq!(read["read_seq"], 1);
    let receipts = place.call("sue", "ListReceipts", &json!({"conversation_id": "@sam"}));
    assert!(receipts["read_count"].is_null(), "{receipts:#}");

    deliver(place, "sue", "sam", "again");
    let chat = ["chat", "--as", "sam", "--with", "sue", "--private-reads"];
    CarillonProcess::start(&mut place.carillon(&chat)).finish();
    let list = ask(place, "conversation list --as sam");
    assert_eq!(list["conversations"][0]["state"]["read_seq"], 2, "{list:#}");
    let receipts = place.call("sue", "ListReceipts", &json!({"conversation_id": "@sam"}));
    assert!(receipts["read_count"].is_null(), "{receipts:#}");
}

pub fn chat_lists_unread_broadcasts(place: &Place) {
    ask(place, "user set bea --tag beta");
    ask(place, "send --as acme -c broadcast:beta news");
    let mut chat = CarillonProcess::start(&mut place.carillon(&["chat", "--as", "bea"]));
    chat.wait_for("broadcast:beta");
    chat.type_line("/switch broadcast:beta");
    chat.wait_for("acme  news");
    chat.finish();
}

pub fn chat_skips_long_line_and_removes_its_store_after_a_signal(place: &Place) {
    let temporary = tempfile::tempdir().expect("a directory");
    let mut command = place.carillon(&["chat", "--as", "tia", "--with", "tom"]);
    let mut chat = CarillonProcess::start(command.env("TMPDIR", temporary.path()));
    chat.type_line(&"x".repeat(70_000));
    chat.type_line("short\u{9b}");
    chat.wait_for("tia  short");
    chat.signal(libc::SIGQUIT);
    assert!(!chat.child.wait().expect("the chat ends").success());
    let left = temporary.path().read_dir().expect("a directory");
    assert_eq!(left.count(), 0);
    let list = [
        "call",
        "--as",
        "tia",
        "ListMessages",
        r#"{"conversation_id": "@tom"}"#,
    ];
    let listed = place.carillon(&list).output().expect("it runs").stdout;
    let listed = String::from_utf8_lossy(&listed);
    assert!(
        listed.contains(r"short\u009b") && !listed.contains("xxx"),
        "{listed}"
    );
}

pub fn chat_shows_changes_live_and_after_returning(place: &Place) {
    // One more than the chat shows when it opens a conversation.
    const LATER_MESSAGES: usize = 21;
    let mut chat =
        CarillonProcess::start(&mut place.carillon(&["chat", "--as", "cleo", "--with", "cal"]));
    chat.wait_for("no messages yet");
    deliver(place, "cal", "cleo", "first");
    chat.wait_for("cal  first");
    for (command, shown) in [
        (
            r#"call --as cal AddReaction {"conversation_id":"@cleo","seq":1,"reaction":"👍"}"#,
            "cal  first  👍 1",
        ),
        (
            r#"call --as cal PinMessage {"conversation_id":"@cleo","seq":1}"#,
            "cal  first (pinned)  👍 1",
        ),
        (
            r#"call --as cal EditMessage {"conversation_id":"@cleo","seq":1,"content":{"text":"second"}}"#,
            "cal  second (edited) (pinned)  👍 1",
        ),
    ] {
        ask(place, command);
        chat.wait_for(shown);
    }
    let mut other =
        CarillonProcess::start(&mut place.carillon(&["chat", "--as", "cal", "--with", "cleo"]));
    other.wait_for("cal  second");
    chat.type_line("hello");
    chat.wait_for("read by cal");
    chat.type_line("/delete");
    other.wait_for("cleo  [deleted]");
    chat.wait_for("cleo  [deleted]");
    for number in 1..=LATER_MESSAGES {
        other.type_line(&format!("number {number}"));
    }
    chat.wait_for(&format!("number {LATER_MESSAGES}"));
    other.finish();

    chat.type_line("/with cleo");
    chat.wait_for("no messages yet");
    ask(
        place,
        r#"call --as cal UnpinMessage {"conversation_id":"@cleo","seq":1}"#,
    );
    chat.type_line("/switch cal");
    chat.wait_for("cal  second (edited)  👍 1");
    let lines = chat.finish();
    let changes = lines.iter().filter(|line| line.contains("has changed"));
    assert_eq!(changes.count(), 5, "each change is shown once: {lines:#?}");
    assert!(
        !lines.iter().any(|line| line.contains("* c")),
        "unlisted entries: {lines:#?}"
    );

    let changed = ask(place, "history --as cleo --with cal --changed-after 4");
    assert_eq!(
        (texts(&changed), &changed["revision"]),
        (vec!["second"], &5.into())
    );
}

pub fn searches_filter_sort_and_find_names(place: &Place) {
    let call = |method: &str, request: Value| place.call("seller", method, &request);
    call("UpdateProfile", json!({"update": {"name": "Sam Vendor"}}));
    let update = json!({"join_rule": "JOIN_RULE_PUBLIC"});
    let market = json!({
        "conversation_id": "market", "name": "Flea market", "request_id": "r", "update": update,
    });
    call("CreateConversation", market);
    for (id, price) in [("lamp", "10"), ("bike", "120"), ("cup", "9.5")] {
        let content = json!({"text": price, "attributes": {"price": price}});
        let send =
            json!({"conversation_id": "market", "client_message_id": id, "content": content});
        call("SendMessage", send);
    }
    let groups = call("SearchPublicGroups", json!({"query": "flea"}));
    assert_eq!(groups["groups"][0]["conversation_id"], "market", "{groups}");
    for (name, count) in [("vend", 1), ("buyer", 0)] {
        let found = call(
            "ListMembers",
            json!({"conversation_id": "market", "query": name}),
        );
        let members = found["members"].as_array().map_or(0, Vec::len);
        assert_eq!(members, count, "{found}");
    }
    let filter = json!({"attribute": {"name": "price", "range": {"lt": "50"}}});
    let search =
        format!("search --as seller -c market --sort ascending --by price --filter {filter}");
    let deadline = Instant::now() + PATIENCE;
    loop {
        let found = ask(place, &search);
        let hits = found["hits"].as_array().into_iter().flatten();
        let snippets = Vec::from_iter(hits.filter_map(|hit| hit["snippet"].as_str()));
        if snippets == ["9.5", "10"] {
            break;
        }
        assert!(Instant::now() < deadline, "{found}");
        std::thread::sleep(Duration::from_millis(200));
    }
    let error = place.rejected(&["search", "--as", "seller", "--sort", "descending", "bike"]);
    assert!(error.contains("--by"), "{error}");
}
