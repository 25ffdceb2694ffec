//! Nodes crash, pause and restart under load. No acknowledged message is lost, duplicated or
//! reordered.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_core::UserId;
use carillon_proto::admin::UpdateClusterSettingsRequest;
use carillon_proto::v1::list_messages_request::Start;
use carillon_proto::v1::{self, disconnect};
use carillon_tests::harness::{Cluster, ClusterOptions, GRACEFUL_STOP_LIMIT, Signal, http_get};
use carillon_tests::load::{Load, LoadOptions};
use carillon_tests::scenario::Scenario;
use carillon_tests::session::{End, Session};
use carillon_tests::{eventually, rpc, timeline};
use tokio::time::{Instant, sleep};

use super::archive::now_ms;

/// Time limit for the progress of the load with a node down, including the election.
const PROGRESS_LIMIT: Duration = Duration::from_secs(10);
/// Maximum time without any acknowledgement while a minority is down. It is far longer than one
/// election: this limit only detects a cluster that hangs, and the benchmark measures the time.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Time limit until each shard has its preferred leader. A node leads about six shards, and gets
/// one back every half second.
const RETURN_LIMIT: Duration = Duration::from_secs(30);
/// How often a majority is paused.
const MAJORITY_PAUSES: u32 = 15;
/// Duration of each pause: a little longer than a leader accepts proposals without hearing from a
/// majority.
const LEASE: Duration = Duration::from_millis(750);
/// Time limit until probes report that a node is isolated. Silent connections are detected by then.
const NOT_READY_LIMIT: Duration = Duration::from_secs(12);
/// Longer than a silent connection is kept open.
const STILL_ALONE: Duration = Duration::from_secs(6);
/// Time after the loss of the quorum until answers that were in flight have arrived.
const SETTLE: Duration = Duration::from_millis(700);
/// Number of settings changes while a node is paused.
const CHANGES: u32 = 10;
const FIRST_RATE: u32 = 10_000;
/// How long the test checks that nothing is acknowledged.
const NO_PROGRESS: Duration = Duration::from_secs(2);

fn short_pause(load: &Load) -> Result<()> {
    let pause = load.pace().longest_pause;
    ensure!(pause < PAUSE_MAX, "nothing was acknowledged for {pause:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_leader_kill_in_real_time() {
    Scenario::standard()
        .run(async |cluster, load| {
            let victim = cluster.leader_heavy_node().await?;
            cluster.kill9(victim).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await?;
            short_pause(load)?;
            cluster.restart(victim).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_stop_without_quorum_and_resume() {
    Scenario::standard()
        .run(async |cluster, load| {
            let first = cluster.leader_heavy_node().await?;
            let second = first % 3 + 1;
            cluster.kill9(first).await?;
            cluster.kill9(second).await?;
            sleep(SETTLE).await;
            let before = load.pace().acknowledged;
            sleep(NO_PROGRESS).await;
            let after = load.pace().acknowledged;
            ensure!(
                before == after,
                "{} messages were acknowledged without a quorum",
                after - before
            );
            cluster.restart(first).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await?;
            cluster.restart(second).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}

/// A restarted node becomes leader of its preferred shards again, one shard at a time, under load.
#[tokio::test(flavor = "multi_thread")]
async fn preferred_leaders_return_after_restart() {
    let mut scenario = Scenario::standard();
    scenario.cluster.extra_config = "\n[raft]\npreferred_leader_delay = \"1s\"\n".to_owned();
    scenario
        .run(async |cluster, load| {
            cluster.wait_preferred_leaders(RETURN_LIMIT).await?;
            let victim = cluster.leader_heavy_node().await?;
            cluster.kill9(victim).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await?;
            cluster.restart(victim).await?;
            load.reset_longest_pause();
            cluster.wait_preferred_leaders(RETURN_LIMIT).await?;
            short_pause(load)?;
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}

/// A leader accepts no proposals while a majority does not answer, and continues in the same term.
/// Later proposals must not overtake those that it rejected meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_from_repeated_majority_pauses() {
    pause_majorities(3).await;
}

/// The same with most messages coming from nodes without a replica.
#[tokio::test(flavor = "multi_thread")]
async fn five_node_cluster_recovers_from_repeated_majority_pauses() {
    pause_majorities(5).await;
}

async fn pause_majorities(nodes: u64) {
    let mut scenario = Scenario::standard();
    scenario.cluster.nodes = nodes;
    // One shard, so that many messages could overtake each other.
    scenario.cluster.shards = 1;
    scenario.load = LoadOptions::heavy(scenario.load.seed);
    scenario
        .run(async |cluster, load| {
            for _ in 0..MAJORITY_PAUSES {
                let shards = cluster.shards().await?;
                let shard = shards.iter().find(|shard| shard.shard_id == 1);
                let shard = shard.context("there is no shard 1")?;
                let holders = shard.replicas.iter().map(|replica| replica.node_id);
                let others: Vec<u64> = holders.filter(|id| *id != shard.leader_node_id).collect();
                for id in &others {
                    cluster.pause(*id)?;
                }
                sleep(LEASE).await;
                for id in &others {
                    cluster.resume(*id)?;
                }
                load.wait_progress_within(PROGRESS_LIMIT).await?;
            }
            Ok(())
        })
        .await;
}

/// Readiness probes must not send clients to a node that cannot serve them, whichever node led its
/// shards.
#[tokio::test(flavor = "multi_thread")]
async fn isolated_node_is_not_ready() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    // The node leads no shard, so it notices only that the other nodes are unreachable.
    cluster.transfer_all_leaders(1).await?;
    for other in [2, 3] {
        cluster.pause(other)?;
    }
    let http = &cluster.node(1).addresses().http;
    let is_not_ready = async || {
        let (code, text) = http_get(http, "/readyz", NOT_READY_LIMIT).await?;
        ensure!(code == 503, "the isolated node is ready: {text}");
        Ok(())
    };
    eventually(NOT_READY_LIMIT, &is_not_ready).await?;
    // The node keeps reconnecting, and the kernel accepts the connections for the paused processes.
    let until = Instant::now() + STILL_ALONE;
    while Instant::now() < until {
        is_not_ready().await?;
        sleep(Duration::from_millis(100)).await;
    }
    // The metric that the alert uses must agree: unreachable leaders do not count as leaders.
    let (_, metrics) = http_get(http, "/metrics", NOT_READY_LIMIT).await?;
    let all_led = "carillon_shards_without_leader 0\n";
    ensure!(
        !metrics.contains(all_led),
        "the metric counts unreachable leaders"
    );
    for other in [2, 3] {
        cluster.resume(other)?;
    }
    cluster.wait_ready(1, RETURN_LIMIT).await
}

/// The leadership of a user's inbox shard is transferred, so no connection breaks. The node with
/// the user's stream has no replica of the shard, and must still learn of the new leader.
#[tokio::test(flavor = "multi_thread")]
async fn stream_on_node_without_replica_survives_leader_transfer() -> Result<()> {
    let options = ClusterOptions {
        nodes: 5,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let slot = u32::from(UserId::copied("listener")?.slot().0);
    let shards = cluster.data_shards().await?;
    let shard = shards.iter().find(|shard| slot <= shard.slot_last);
    let shard = shard.context("no shard has the user's slot")?;
    let holders: Vec<u64> = shard
        .replicas
        .iter()
        .map(|replica| replica.node_id)
        .collect();
    ensure!(holders.len() == 3, "replicas of the inbox: {holders:?}");
    let far = cluster
        .node_ids()
        .into_iter()
        .find(|id| !holders.contains(id));
    let far = cluster.node(far.context("every node has a replica")?);
    let (mut listener, _) =
        Session::open(&far.addresses().client, "listener", "phone", None).await?;
    let near = cluster.node(shard.leader_node_id);
    let (mut speaker, _) =
        Session::open(&near.addresses().client, "speaker", "phone", None).await?;
    let direct = rpc::direct_id("listener", "speaker");
    speaker.say(&direct, "before", "before").await?;
    listener.delivery().await?;
    for (turn, to) in holders.iter().cycle().skip(1).take(4).enumerate() {
        cluster.transfer(shard.shard_id, *to).await?;
        speaker
            .say(&direct, &format!("turn-{turn}"), "after")
            .await?;
        let entry = listener.delivery().await;
        let entry = entry.with_context(|| format!("after node {to} became leader"))?;
        ensure!(entry.message.is_some(), "an entry without a message");
    }
    Ok(())
}

/// A settings change through one node is visible on every other node, even on one that was paused.
#[tokio::test(flavor = "multi_thread")]
async fn resumed_node_returns_current_settings() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let away = 3;
    cluster.transfer_all_leaders(away).await?;
    for round in 1..=CHANGES {
        cluster.pause(away)?;
        let change = UpdateClusterSettingsRequest {
            snapshot_kib_per_s_max: Some(FIRST_RATE + round),
            ..UpdateClusterSettingsRequest::default()
        };
        cluster.update_cluster_settings(change).await?;
        cluster.resume(away)?;
        let told = cluster.settings_seen_by(away).await?;
        let rate = told.snapshot_kib_per_s_max;
        ensure!(
            rate == FIRST_RATE + round,
            "round {round}: node {away} returned {rate}"
        );
    }
    Ok(())
}

/// A stopping node sends `Disconnect` to its clients and answers the messages that it accepted. The
/// clients send the others to another node.
#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_answers_accepted_sends_and_disconnects_clients() -> Result<()> {
    const DISCONNECT_LIMIT: Duration = Duration::from_secs(5);
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let direct = rpc::direct_id("alice", "bob");
    let address = cluster.node(1).addresses().client.clone();
    let (mut alice, _) = Session::open(&address, "alice", "phone", None).await?;
    let mut requests = Vec::new();
    for number in 0..50 {
        requests.push(
            alice
                .send(&direct, &format!("m{number}"), rpc::text("x"))
                .await?,
        );
    }
    cluster.signal(1, Signal::Term)?;
    let disconnect = alice.disconnect().await?;
    assert_eq!(disconnect.reason(), disconnect::Reason::Draining);
    assert!(matches!(alice.end(DISCONNECT_LIMIT).await?, End::Closed));
    let mut stored = 0;
    for request in requests {
        // Either answered before the `Disconnect`, or not accepted and then sent to another node.
        stored += u64::from(alice.sent(request).await.is_ok());
    }
    println!("{stored} of 50 messages were answered before the disconnect");
    let (mut again, _) =
        Session::open(&cluster.node(2).addresses().client, "alice", "phone", None).await?;
    for number in 0..50 {
        let sent = again.say(&direct, &format!("m{number}"), "x").await?;
        ensure!(sent.seq == number + 1, "m{number} is at {}", sent.seq);
    }
    let status = cluster.wait_exit(1, GRACEFUL_STOP_LIMIT).await?;
    ensure!(status.success(), "node 1 exited with {status}");
    Ok(())
}

/// Expiries and scheduled messages that are due when their leader crashes are executed exactly
/// once.
#[tokio::test(flavor = "multi_thread")]
async fn due_timers_run_once_when_leader_crashes() -> Result<()> {
    const USERS: u64 = 60;
    const AHEAD_MS: i64 = 1_500;
    const DONE_LIMIT: Duration = Duration::from_secs(30);
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let victim = cluster.leader_heavy_node().await?;
    let mut chat = rpc::chat(&cluster.node(victim % 3 + 1).addresses().client)?;
    let at_ms = now_ms() + AHEAD_MS;
    let direct = |number: u64| rpc::direct_id(&format!("user{number}"), "reader");
    for number in 0..USERS {
        let user = format!("user{number}");
        let send = v1::SendMessageRequest {
            conversation_id: direct(number),
            client_message_id: "first".to_owned(),
            content: Some(rpc::text("gone soon")),
            expiry: Some(v1::Expiry {
                after_seconds: 2,
                starts_on_read: false,
            }),
            first_attempt_ms: 0,
        };
        chat.send_message(rpc::as_user(&user, send)).await?;
        let later = v1::ScheduleMessageRequest {
            conversation_id: direct(number),
            client_message_id: "second".to_owned(),
            content: Some(rpc::text("sent later")),
            expiry: None,
            // Some are due before the leader crashes, most at about that time or later.
            send_at_ms: at_ms + i64::try_from(number)? * 10,
        };
        chat.schedule_message(rpc::as_user(&user, later)).await?;
    }
    let wait = at_ms + 200 - now_ms();
    sleep(Duration::from_millis(wait.max(0).unsigned_abs())).await;
    cluster.kill9(victim).await?;
    for number in 0..USERS {
        eventually(DONE_LIMIT, async || {
            let request = rpc::list_request(&direct(number), Some(Start::AfterSeq(0)));
            let page = chat.list_messages(rpc::as_user("reader", request)).await?;
            let messages = page.into_inner().messages;
            let later = messages
                .iter()
                .filter(|message| message.client_message_id == "second");
            let (later, is_gone) = (later.count(), messages[0].deletion().is_some());
            assert!(later <= 1, "user{number}'s message was sent {later} times");
            ensure!(later == 1 && is_gone, "of user{number}: {messages:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// What a device shows of each conversation: the ids of the messages, and the unread count.
type ShownConversations = BTreeMap<String, (Vec<String>, u32)>;

/// Reads all messages of the conversations that changed after a `change_token`, or of all.
async fn all_of(
    chat: &mut rpc::Chat,
    user: &str,
    changed_after: Option<String>,
) -> Result<ShownConversations> {
    use v1::list_conversations_request::Which;
    let request = v1::ListConversationsRequest {
        which: changed_after.map(Which::ChangedAfter),
        ..Default::default()
    };
    let list = chat.list_conversations(rpc::as_user(user, request));
    let mut shown = ShownConversations::new();
    for conversation in list.await?.into_inner().conversations {
        let id = conversation.conversation_id;
        let entries = timeline::read(chat, user, &id).await?.entries;
        let texts = entries.into_iter().map(|message| message.client_message_id);
        let state = conversation.state.context("a row has no state")?;
        shown.insert(id, (texts.collect(), state.unread));
    }
    Ok(shown)
}

/// A device that was offline for longer than `inbox_ttl` reaches the same state as one that stayed
/// online, with exact unread counts, even if a node has crashed.
#[tokio::test(flavor = "multi_thread")]
async fn device_catches_up_after_inbox_entries_expired() -> Result<()> {
    /// Several times the number of entries that expire together.
    const MESSAGES: u64 = 1_100;
    const SEEN: u64 = 10;
    const EXPIRED_LIMIT: Duration = Duration::from_secs(30);
    let mut cluster = Cluster::start(ClusterOptions {
        extra_config: "\n[clients]\ninbox_ttl = \"1s\"\n".to_owned(),
        ..ClusterOptions::default()
    })
    .await?;
    let conversations = ["ann", "cid"].map(|other| rpc::direct_id(other, "bob"));
    let address = cluster.node(1).addresses().client.clone();
    let (mut there, _) = Session::open(&address, "bob", "phone", None).await?;
    let mut shown = ShownConversations::new();
    let mut writers = Vec::new();
    for (writer, conversation) in ["ann", "cid"].into_iter().zip(&conversations) {
        writers.push((
            Session::open(&address, writer, "pc", None).await?.0,
            conversation,
        ));
    }
    let mut change_token = None;
    for number in 0..MESSAGES {
        if number == SEEN {
            let request = rpc::as_user("bob", v1::ListConversationsRequest::default());
            let list = rpc::chat(&address)?.list_conversations(request).await?;
            change_token = Some(list.into_inner().change_token);
        }
        let (writer, conversation) = &mut writers[usize::from(number % 3 == 0)];
        let id = format!("m{number}");
        writer.say(conversation, &id, &id).await?;
        let (texts, unread) = shown.entry(conversation.to_string()).or_default();
        texts.push(id);
        *unread += 1;
    }
    // The device that is online gets all messages.
    for expected in 1..=MESSAGES {
        assert_eq!(there.delivery().await?.inbox_seq, expected);
    }
    let victim = cluster.leader_heavy_node().await?;
    cluster.kill9(victim).await?;
    let mut chat = rpc::chat(&cluster.node(victim % 3 + 1).addresses().client)?;
    let request = v1::SyncRequest {
        inbox_cursor: SEEN,
        ..Default::default()
    };
    let page = eventually(EXPIRED_LIMIT, async || {
        let request = rpc::as_user("bob", request.clone());
        let page = chat.sync(request).await?.into_inner();
        // Entries expire in ranges of 256. The last range is not full, and stays for an hour.
        let has_expired = page.expired_through >= MESSAGES / 256 * 256;
        ensure!(has_expired, "expired through {}", page.expired_through);
        Ok(page)
    });
    let page = page.await?;
    assert_eq!(page.entries[0].inbox_seq, page.expired_through + 1);
    assert_eq!(
        all_of(&mut chat, "bob", change_token).await?,
        shown,
        "the returning device differs"
    );
    assert_eq!(
        all_of(&mut chat, "bob", None).await?,
        shown,
        "a new device differs"
    );
    // A read position in the middle of the expired entries.
    let [conversation, _] = &conversations;
    let (texts, _) = &shown[conversation];
    let read_seq = texts.len() as u64 / 3;
    let read = rpc::mark_read_request(conversation, read_seq);
    let answer = chat
        .mark_read(rpc::as_user("bob", read))
        .await?
        .into_inner();
    assert_eq!(u64::from(answer.unread), texts.len() as u64 - read_seq);
    Ok(())
}
