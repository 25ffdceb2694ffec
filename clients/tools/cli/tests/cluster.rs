//! Tests `carillon dev` and the other commands with a real cluster, including the death of a node.
//! They need the executable `carillon-node` beside `carillon`, or its path in `CARILLON_NODE_BIN`.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

#[path = "cluster/chatting.rs"]
mod chatting;
#[path = "cluster/moderation.rs"]
mod moderation;
#[path = "cluster/push.rs"]
mod push;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

/// Timeout for the start of a cluster, and for its recovery after a loss, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(90);

/// A running `carillon` process with its output lines. It is killed when dropped.
struct CarillonProcess {
    child: Child,
    stdin: Option<ChildStdin>,
    lines: mpsc::Receiver<String>,
    seen: Vec<String>,
}

impl CarillonProcess {
    fn start(command: &mut Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it runs");
        let stdin = child.stdin.take();
        let stdout = BufReader::new(child.stdout.take().expect("piped"));
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self {
            child,
            stdin,
            lines,
            seen: Vec::new(),
        }
    }

    /// Waits for a line that contains `part`.
    fn wait_for(&mut self, part: &str) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => {
                    self.seen.push(line.clone());
                    if line.contains(part) {
                        return line;
                    }
                }
                Err(error) => panic!("no line with {part:?} ({error}); output: {:#?}", self.seen),
            }
        }
    }

    fn wait_for_json(&mut self, state: &str) -> Value {
        let line = self.wait_for(&format!("\"state\":\"{state}\""));
        serde_json::from_str(&line).expect("JSON")
    }

    fn type_line(&mut self, line: &str) {
        let stdin = self.stdin.as_mut().expect("not closed");
        writeln!(stdin, "{line}").expect("it reads");
    }

    /// Closes stdin, and waits for a successful exit.
    fn finish(mut self) -> Vec<String> {
        drop(self.stdin.take());
        let status = self.child.wait().expect("it ends");
        self.seen.extend(self.lines.iter());
        assert!(status.success(), "{status}: {:#?}", self.seen);
        std::mem::take(&mut self.seen)
    }

    fn signal(&self, signal: libc::c_int) {
        send_signal(self.child.id(), signal);
    }
}

impl Drop for CarillonProcess {
    fn drop(&mut self) {
        // After a successful test, the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn send_signal(pid: u32, signal: libc::c_int) {
    let pid = libc::pid_t::try_from(pid).expect("a process id");
    #[expect(unsafe_code, reason = "std can only send SIGKILL to children")]
    // SAFETY: kill does not access memory. The process ID belongs to a process that this test has
    // started.
    let sent = unsafe { libc::kill(pid, signal) };
    assert_eq!(sent, 0, "signal {signal} to {pid}");
}

/// The directory and ports of a cluster. The directory is deleted when this value is dropped.
struct Place {
    dir: PathBuf,
    base: u16,
}

impl Place {
    fn new() -> Self {
        let random: u64 = rand::random();
        let dir = std::env::temp_dir().join(format!("carillon-cluster-{random:x}"));
        // Outgoing connections get the ports from 32,768 on, and could take one of a stopped node.
        let base = (10_000 + (random % 25) as u16 * 310..32_000)
            .step_by(310)
            .find(|base| {
                (1..=4u16)
                    .flat_map(|id| [0, 100, 200, 400].map(|kind| base + kind + id))
                    .all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok())
            })
            .expect("free ports");
        Self { dir, base }
    }

    fn endpoints(&self) -> String {
        let each = (1..=3).map(|id| format!("127.0.0.1:{}", self.base + id));
        each.collect::<Vec<_>>().join(",")
    }

    fn dev(&self) -> Command {
        let mut command = self.carillon(&["dev", "-o", "json", "--demo", "--data"]);
        command
            .arg(&self.dir)
            .args(["--port-base", &self.base.to_string()])
            .env("CARILLON_NODE__SEARCH__ATTRIBUTES__PRICE", "number");
        command
    }

    fn carillon(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_carillon"));
        command
            .args(arguments)
            .env("CARILLON_ENDPOINTS", self.endpoints());
        command
    }

    /// Runs a command that must succeed, and returns its JSON.
    fn ask(&self, arguments: &[&str]) -> Value {
        let output = self
            .carillon(arguments)
            .args(["-o", "json"])
            .output()
            .expect("it runs");
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {err}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    /// Makes a call as `user` that must succeed, and returns its response.
    fn call(&self, user: &str, method: &str, request: &Value) -> Value {
        self.ask(&["call", "--as", user, method, &request.to_string()])
    }

    /// Runs a command that must fail, and returns its error.
    fn rejected(&self, arguments: &[&str]) -> String {
        let output = self.carillon(arguments).output().expect("it runs");
        assert!(!output.status.success(), "{arguments:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the files of the cluster are in {}", self.dir.display());
        } else {
            let _ = std::fs::remove_dir_all(&self.dir);
        }
    }
}

fn require_node_binary() {
    let beside = Path::new(env!("CARGO_BIN_EXE_carillon")).with_file_name("carillon-node");
    assert!(
        beside.is_file() || std::env::var_os("CARILLON_NODE_BIN").is_some(),
        "{} does not exist: run `make build` first",
        beside.display()
    );
}

fn texts(history: &Value) -> Vec<&str> {
    let messages = history["messages"].as_array().expect("a list");
    let texts = messages.iter().map(|m| m["content"]["text"].as_str());
    texts.map(|text| text.unwrap_or("(notice)")).collect()
}

#[test]
fn commands_work_and_chats_survive_a_killed_node() {
    require_node_binary();
    let place = Place::new();
    let mut dev = CarillonProcess::start(&mut place.dev());
    let ready = dev.wait_for_json("ready");
    dev.wait_for_json("demo");
    data_directory_is_locked(&place);
    commands_work(&place);
    chats_survive_a_killed_node(&place, &mut dev, &ready);

    dev.signal(libc::SIGTERM);
    let stopped = dev.wait_for_json("stopped");
    assert_eq!(stopped["killed"], false, "no node had to be killed");
    dev.finish();

    let mut dev = CarillonProcess::start(&mut place.dev());
    dev.wait_for_json("demo");
    let history = place.ask(&["history", "--as", "bob", "--with", "alice"]);
    let texts = texts(&history);
    assert_eq!(texts.last(), Some(&"after the loss"), "{texts:?}");
    let sums = place.ask(&["admin", "checksum"]);
    assert_eq!(sums["consistent"], true, "{sums:#}");
    dev.signal(libc::SIGINT);
    dev.wait_for_json("stopped");
    dev.finish();
}

fn data_directory_is_locked(place: &Place) {
    let output = place.dev().output().expect("it runs");
    assert_eq!(output.status.code(), Some(1));
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(err.contains("running"), "{err}");
}

fn commands_work(place: &Place) {
    let status = place.ask(&["admin", "status"]);
    assert_eq!(
        (
            &status["cluster"]["nodes_up"],
            &status["cluster"]["shards_with_leader"]
        ),
        (&3.into(), &6.into())
    );
    // The disk of this machine may be nearly full.
    let problems = status["problems"].as_array().expect("an array");
    for problem in problems {
        assert_eq!(problem["kind"], "PROBLEM_KIND_DISK_FILLING_UP");
    }
    assert_eq!(status["health"] == "healthy", problems.is_empty());
    let send = [
        "send", "--as", "alice", "--to", "cleo", "--id", "m1", "hi", "there",
    ];
    let (first, again) = (place.ask(&send), place.ask(&send));
    assert_eq!(
        (&first["seq"], &first["duplicate"]),
        (&1.into(), &Value::Null)
    );
    assert_eq!(
        (&again["seq"], &again["duplicate"]),
        (&1.into(), &true.into())
    );
    let history = place.ask(&["history", "--as", "cleo", "--with", "alice"]);
    assert_eq!(texts(&history), ["hi there"]);
    // The message may arrive after the acknowledgement.
    let sync = place.ask(&["sync", "--as", "cleo", "--wait", "30"]);
    assert_eq!(sync["entries"][0]["message"]["sender_id"], "alice");
    let list = place.ask(&["conversation", "list", "--as", "cleo"]);
    assert_eq!(list["unread_total"], 1);
    assert_eq!(list["conversations"][0]["state"]["unread"], 1);
    let error = place.rejected(&["history", "--as", "cleo", "-c", "weekend-trip"]);
    assert!(error.contains("who is not a member"), "{error}");
    place.ask(&["group", "add", "--as", "bob", "weekend-trip", "cleo"]);
    let members = place.call(
        "cleo",
        "ListMembers",
        &json!({"conversation_id": "weekend-trip"}),
    );
    assert_eq!(members["members"].as_array().map(Vec::len), Some(5));
    any_method_can_be_called(place);
    send_can_reply(place);
    messages_can_be_changed(place);
    chatting::files_share_a_caption(place);
    chatting::list_has_names_and_previews(place);
    chatting::settings_and_private_reads_apply(place);
    chatting::chat_lists_unread_broadcasts(place);
    chatting::chat_skips_long_line_and_removes_its_store_after_a_signal(place);
    chatting::chat_shows_changes_live_and_after_returning(place);
    chatting::chat_opens_and_answers_a_thread(place);
    chatting::searches_filter_sort_and_find_names(place);
    group_settings_apply(place);
    push::web_chat_has_its_manifest_and_its_service_worker(place);
    push::test_shows_the_answer_of_the_provider(place);
    import_and_export_work(place);
    bench_gets_each_message_on_each_transport(place);
    node_states_can_be_changed(place);
    shards_are_split_and_merged(place);
    placement_changes_are_planned_and_checked(place);
    removed_node_cannot_return(place);
    banned_user_sees_the_reason(place);
    audit_log_has_the_reason(place);
    moderation::moderator_handles_abuse(place);
    for table in [
        &["admin", "nodes"][..],
        &["admin", "events"],
        &["admin", "audit"],
        &["admin", "moves"],
        &["admin", "passes"],
        &["admin", "rules"],
        &["admin", "settings"],
        &["admin", "settings", "--shards-min", "12", "--dry-run"],
        &["admin", "join-token"],
        &["admin", "take-stores"],
        &["admin", "take-stores", "--confirm"],
        &["admin", "shards", "--long"],
        &["conversation", "list", "--as", "bob"],
        &["history", "--as", "bob", "-c", "weekend-trip"],
        &["sync", "--as", "bob"],
        &["webhooks", "dead-letters", "list"],
        &["errors", "--kind", "send"],
    ] {
        let output = place.carillon(table).output().expect("it runs");
        assert!(output.status.success() && !output.stdout.is_empty());
    }
}

fn audit_log_has_the_reason(place: &Place) {
    place.ask(&["user", "show", "zoe", "--reason", "ticket 42"]);
    let audit = place.ask(&["admin", "audit", "--target", "user/zoe", "--by", "anyone"]);
    let mut records = audit["records"].as_array().expect("an array").iter();
    let read = records.find(|record| record["method"] == "Backend.GetUsers");
    assert_eq!(read.expect("a record")["reason"], "ticket 42", "{audit:#}");
}

fn bench_gets_each_message_on_each_transport(place: &Place) {
    let line =
        "bench --users 18 --rate 50 --warmup 200ms --duration 2s --window 1s --reconnect-all";
    let report = place.ask(&line.split(' ').collect::<Vec<_>>());
    let (step, reconnect) = (&report["steps"][0], &report["reconnect_all"]);
    for count in [&step["errors"], &step["missing"], &reconnect["missing"]] {
        assert_eq!(count.as_u64(), Some(0), "{report:#}");
    }
    for latency in [
        &step["ack"],
        &step["open"],
        &step["inbox"],
        &reconnect["connect"],
    ] {
        assert!(latency["p50_ms"].is_number(), "{report:#}");
    }
    assert!(reconnect["seconds_until_all"].is_number(), "{report:#}");
    assert_eq!(
        step["windows"].as_array().map(Vec::len),
        Some(2),
        "{report:#}"
    );
}

fn any_method_can_be_called(place: &Place) {
    let mut update = CarillonProcess::start(&mut place.carillon(&["call", "UpdateUsers", "-"]));
    update.type_line(r#"{"users": [{"user_id": "kim", "update": {"attributes": {"a": "b"}}}]}"#);
    update.finish();
    let found = place.call("kai", "GetProfiles", &json!({"userIds": ["kim"]}));
    assert_eq!(found["profiles"][0]["attributes"]["a"], "b", "{found:#}");
    // The wait is longer than the time limit of other calls.
    let page = place.call("kai", "Sync", &json!({"wait_ms": 5_500}));
    assert!(page["entries"].is_null(), "{page:#}");
    let error = place.rejected(&["call", "--as", "kai", "ListPins"]);
    assert!(error.contains("cannot call ListPins"), "{error}");
}

fn send_can_reply(place: &Place) {
    let send = ["send", "--as", "cleo", "--to", "alice", "--reply-to", "1"];
    place.ask(&[&send[..], &["--mention", "alice", "hello"]].concat());
    let history = place.ask(&["history", "--as", "alice", "--with", "cleo"]);
    let content = &history["messages"][1]["content"];
    assert_eq!(
        (&content["reply_to_seq"], &content["mentioned_user_ids"][0]),
        (&1.into(), &"alice".into())
    );
}

fn messages_can_be_changed(place: &Place) {
    let edit = json!({"conversation_id": "@cleo", "seq": 1, "content": {"text": "hi here"}});
    let edited = place.call("alice", "EditMessage", &edit);
    assert_eq!(edited["revision"], 1);
    let message = json!({"conversation_id": "@cleo", "seq": 1});
    let edits = place.call("alice", "ListEdits", &message);
    assert_eq!(edits["edits"][0]["content"]["text"], "hi there");
    let deleted = place.call("alice", "DeleteMessage", &message);
    assert_eq!(deleted["revision"], 2);
    let history = place.ask(&["history", "--as", "cleo", "--with", "alice"]);
    let first = &history["messages"][0];
    assert_eq!(
        (&first["deletion"]["actor_id"], first["content"].is_null()),
        (&"alice".into(), true)
    );
    assert_eq!(
        texts(&history).len(),
        2,
        "changes are unlisted: {history:#}"
    );
    let too_late = place.rejected(&["call", "--as", "alice", "EditMessage", &edit.to_string()]);
    assert!(too_late.contains("deleted"), "{too_late}");
}

fn group_settings_apply(place: &Place) {
    // The demo has created this group.
    let request = json!({"conversation_id": "weekend-trip"});
    let group = place.call("bob", "GetConversation", &request);
    let owner = group["conversation"]["creator_id"]
        .as_str()
        .expect("the group has a creator");
    let other = if owner == "alice" { "bob" } else { "alice" };
    let allow_sends = |permission: &str| {
        let update = json!({"send_permission": permission});
        let request = json!({"conversation_id": "weekend-trip", "update": update});
        place.call(owner, "UpdateConversation", &request);
    };
    allow_sends("GROUP_PERMISSION_ADMINS");
    let rejected = place.rejected(&["send", "--as", other, "-c", "weekend-trip", "hi"]);
    assert!(rejected.contains("role"), "{rejected}");
    let update_member = |field: &str, value: Value| {
        let request = json!({"conversation_id": "weekend-trip", "member_id": other, field: value});
        place.call(owner, "UpdateMember", &request);
    };
    update_member("role", json!("MEMBER_ROLE_ADMIN"));
    place.ask(&["send", "--as", other, "-c", "weekend-trip", "hi"]);
    update_member("mute_seconds", json!(3_600));
    place.rejected(&["send", "--as", other, "-c", "weekend-trip", "ho"]);
    update_member("mute_seconds", json!(0));
    allow_sends("GROUP_PERMISSION_EVERYONE");
}

/// Imports more messages than one call accepts, including a reply, and a conversation that must be
/// rejected.
fn import_and_export_work(place: &Place) {
    const MESSAGES: usize = 1_201;
    let conversation = json!({"conversation": {"conversation_id": "old-team",
        "kind": "group", "name": "The old team", "member_ids": ["ina", "ivo"]}});
    let mut lines = vec![conversation.to_string()];
    let mut say = |conversation: &str, number: usize| {
        let sender = ["ina", "ivo"][number % 2];
        let said = json!({"message": {"conversation_id": conversation,
            "id": number.to_string(), "sender_id": sender,
            "sent_at_ms": 1_600_000_000_000_u64 + number as u64,
            "reply_to": number.checked_sub(1_000).map(|answered| answered.to_string()),
            "content": {"text": format!("number {number}")}}});
        lines.push(said.to_string());
    };
    // Newest first: the import must sort them.
    (0..MESSAGES)
        .rev()
        .for_each(|number| say("old-team", number));
    say("direct:ina,ivo", 0);
    let file = place.dir.join("history.jsonl");
    std::fs::write(&file, lines.join("\n")).expect("a file");
    let import = ["import", "--from", "jsonl", file.to_str().expect("a path")];
    let there = place.ask(&[&import[..], &["--dry-run"]].concat());
    assert_eq!(there["conversations"][1]["messages"], MESSAGES, "{there:#}");
    place.rejected(&["history", "--as", "ina", "-c", "old-team"]);
    // Kill the import while it runs, and then repeat it twice.
    let mut begun = place.carillon(&import);
    let begun = begun.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut begun = begun.expect("it runs");
    let deadline = Instant::now() + PATIENCE;
    let there = ["history", "--as", "ina", "-c", "old-team", "-n", "1"];
    while !place
        .carillon(&there)
        .output()
        .expect("it runs")
        .status
        .success()
    {
        assert!(Instant::now() < deadline, "no message was imported in time");
    }
    begun.kill().expect("it can be killed");
    begun.wait().expect("it ends");
    for _ in 0..2 {
        let imported = place.ask(&import);
        let conversations = imported["conversations"].as_array().expect("a list");
        let all = conversations
            .iter()
            .all(|conversation| conversation["imported"] == true);
        assert!(all, "{imported:#}");
    }
    let history = place.ask(&["history", "--as", "ina", "-c", "old-team", "-n", "1"]);
    let last = &history["messages"][0];
    // The system message about the creation comes first.
    assert_eq!(last["seq"], MESSAGES + 1, "{last:#}");
    assert_eq!(
        last["sent_at_ms"],
        1_600_000_000_000_u64 + MESSAGES as u64 - 1
    );
    assert_eq!(last["content"]["reply_to_seq"], MESSAGES + 1 - 1_000);

    telegram_import_works(place);
    let copy = place.dir.join("copy.jsonl");
    let to = copy.to_str().expect("a path");
    let export = ["export", "--as", "ina", "--to", to, "old-team"];
    let output = place.carillon(&export).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let exported = std::fs::read_to_string(&copy).expect("a file");
    let messages = exported.lines().filter(|line| line.contains("\"message\""));
    assert_eq!(messages.count(), MESSAGES);
    let table = place.dir.join("copy.parquet");
    let to_table = table.to_str().expect("a path");
    let export = [
        "export", "--as", "ina", "--format", "parquet", "--to", to_table,
    ];
    let output = place.carillon(&export).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let table = std::fs::read(&table).expect("a file");
    assert!(table.starts_with(b"PAR1") && table.ends_with(b"PAR1"));

    // After a new message, the import must not add older ones.
    place.ask(&["send", "--as", "ina", "--to", "ivo", "hello"]);
    let other = exported.replace("old-team", "direct:ina,ivo");
    std::fs::write(&copy, other).expect("a file");
    let rejected = place.rejected(&["import", "--from", "jsonl", to]);
    assert!(rejected.contains("not imported"), "{rejected}");
}

fn telegram_import_works(place: &Place) {
    let said = |id: u32, from: u32, text: &str| {
        json!({"id": id, "type": "message", "date_unixtime": (1_500_000_000 + id).to_string(),
            "from": format!("No. {from}"), "from_id": format!("user{from}"), "text": text})
    };
    let (asked, answered) = (said(1, 1, "is anybody there?"), said(2, 2, "here"));
    // In the original order: the messages are last.
    let begins = r#""name":"Old friends","type":"private_group","id":77"#;
    let chat = format!("{{{begins},\"messages\":[{asked},{answered}]}}");
    let file = place.dir.join("result.json");
    std::fs::write(&file, chat).expect("a file");
    let file = file.to_str().expect("a path");
    let imported = place.ask(&["import", "--from", "telegram", file]);
    let conversation = &imported["conversations"][0];
    assert_eq!(
        (&conversation["messages"], &conversation["imported"]),
        (&2.into(), &true.into()),
        "{imported:#}"
    );
    let id = conversation["conversation_id"].as_str().expect("an id");
    let history = place.ask(&["history", "--as", "user1", "-c", id]);
    let texts = texts(&history);
    assert_eq!(texts[texts.len() - 2..], ["is anybody there?", "here"]);
}

fn shards_are_split_and_merged(place: &Place) {
    let split = place.ask(&["admin", "split", "6"]);
    assert_eq!(
        (&split["new_shard_id"], &split["done"]),
        (&7.into(), &true.into())
    );
    let no_neighbour = place.rejected(&["admin", "merge", "7"]);
    assert!(no_neighbour.contains("last slots"), "{no_neighbour}");
    let merged = place.ask(&["admin", "merge", "6"]);
    assert_eq!(
        (&merged["absorbed_shard_id"], &merged["done"]),
        (&7.into(), &true.into()),
        "{merged:#}"
    );
    let nothing = place.ask(&["admin", "merge", "6", "--cancel"]);
    assert!(nothing["changed"].is_null(), "{nothing:#}");
    let status = place.ask(&["admin", "status"]);
    assert_eq!(status["cluster"]["shards_with_leader"], 6, "{status:#}");
}

fn placement_changes_are_planned_and_checked(place: &Place) {
    let plan = place.ask(&["admin", "settings", "--shards-min", "12", "--dry-run"]);
    assert_eq!(plan["summary"]["splits"], 6, "{plan:#}");
    let rule = ["admin", "rules", "set", "vip", "--user", "alice"];
    let plan = place.ask(&[&rule[..], &["--isolate", "--dry-run"]].concat());
    assert_eq!(plan["summary"]["splits"], 2, "{plan:#}");
    for (line, why) in [
        ("admin rules set vip --user alice --nodes 99", "node 99"),
        ("admin rules remove vip", "no rule"),
        ("admin settings --replication-factor 7", "usable"),
        ("admin move 1 --from 1 --to 99", "node 99"),
    ] {
        let arguments: Vec<&str> = line.split(' ').collect();
        let error = place.rejected(&arguments);
        assert!(error.contains(why), "{error}");
    }
    let settings = place.ask(&["admin", "settings"]);
    assert_eq!(settings["shards_min"], 6, "{settings:#}");
    assert!(settings["rules"].is_null(), "{settings:#}");
}

fn node_states_can_be_changed(place: &Place) {
    let token = place.ask(&["admin", "join-token"]);
    assert_eq!(token["join_token"].as_str().map(str::len), Some(32));
    for (command, state) in [
        ("cordon", "NODE_STATE_CORDONED"),
        ("uncordon", "NODE_STATE_ACTIVE"),
    ] {
        let node = place.ask(&["admin", command, "2"]);
        assert_eq!(node["state"], state);
    }
    let needed = place.rejected(&["admin", "decommission", "2"]);
    assert!(
        needed.contains("2 active nodes remain for 3 replicas"),
        "{needed}"
    );
    let in_use = place.rejected(&["admin", "remove-node", "2"]);
    assert!(in_use.contains("active"), "{in_use}");
    let drain = ["admin", "drain", "2", "--wait"];
    let drained = place.ask(&drain);
    assert_eq!(
        (&drained["state"], &drained["leaders"]),
        (&"NODE_STATE_DRAINING".into(), &Value::Null)
    );
    let undone = place.ask(&["admin", "drain", "2", "--cancel"]);
    assert_eq!(undone["state"], "NODE_STATE_ACTIVE");
    let moves = place.ask(&["admin", "moves"]);
    assert!(moves["moves"].is_null(), "{moves:#}");
    let passes = place.ask(&["admin", "passes"]);
    let is_scrub = |pass: &Value| pass["kind"] == "PASS_KIND_SCRUB" && pass["node_id"] == 2;
    let listed = passes["passes"].as_array().expect("a list");
    assert!(listed.iter().any(is_scrub), "{passes:#}");
    let events = place.ask(&["admin", "events"]);
    let events = events["events"].as_array().expect("a list");
    let texts: Vec<&str> = events
        .iter()
        .filter_map(|event| event["message"].as_str())
        .collect();
    assert!(
        texts.contains(&"node 2 is cordoned, was active"),
        "{texts:?}"
    );
}

/// A node joins, and is decommissioned and removed. Then it cannot start with its old disk.
fn removed_node_cannot_return(place: &Place) {
    let join = || {
        let mut command = place.carillon(&["dev", "--join", "-o", "json", "--data"]);
        command.arg(&place.dir);
        command
    };
    let mut joined = CarillonProcess::start(&mut join());
    let ready = joined.wait_for_json("ready");
    assert_eq!(ready["nodes"][0]["node_id"], 4, "{ready:#}");
    place.ask(&["admin", "decommission", "4", "--wait"]);
    joined.signal(libc::SIGTERM);
    joined.wait_for_json("stopped");
    joined.finish();
    place.ask(&["admin", "remove-node", "4"]);
    let output = join().output().expect("it runs");
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{err}");
    assert!(err.contains("node 4 was removed"), "{err}");
    assert!(err.contains("--fresh"), "{err}");
    let unknown = place.rejected(&["admin", "remove-node", "9"]);
    assert!(unknown.contains("carillon admin nodes"), "{unknown}");
}

fn banned_user_sees_the_reason(place: &Place) {
    let mut chat =
        CarillonProcess::start(&mut place.carillon(&["chat", "--as", "dora", "--with", "bob"]));
    chat.wait_for("connected to");
    place.ask(&["user", "ban", "dora", "--reason", "Too loud"]);
    chat.wait_for("Too loud");
    chat.finish();
}

fn chats_survive_a_killed_node(place: &Place, dev: &mut CarillonProcess, ready: &Value) {
    let mut bob =
        CarillonProcess::start(&mut place.carillon(&["chat", "--as", "bob", "--with", "alice"]));
    bob.wait_for("Do you have a minute?");
    let mut alice =
        CarillonProcess::start(&mut place.carillon(&["chat", "--as", "alice", "--with", "bob"]));
    alice.type_line("before the loss");
    bob.wait_for("before the loss");
    bob.type_line("seen");
    alice.wait_for("bob  seen");

    let pid = ready["nodes"][0]["pid"].as_u64().expect("a process id");
    send_signal(u32::try_from(pid).expect("small"), libc::SIGKILL);
    let ended = dev.wait_for_json("node_ended");
    assert_eq!(
        (&ended["node_id"], &ended["running"]),
        (&1.into(), &2.into())
    );
    alice.type_line("after the loss");
    bob.wait_for("after the loss");
    bob.type_line("/members");
    bob.wait_for("alice");
    alice.finish();
    bob.finish();
    let list = place.ask(&["conversation", "list", "--as", "bob"]);
    let direct = list["conversations"].as_array().expect("a list").iter();
    let mut direct = direct.filter(|c| c["conversation_id"] == "direct:alice,bob");
    assert_eq!(
        direct.next().map(|c| c["state"]["unread"].is_null()),
        Some(true),
        "{list:#}"
    );
}
