//! Load shedding on one node, and the limit of messages that wait for one shard. An overloaded node
//! rejects reads first, an overloaded shard rejects sends early, and an unavailable shard does not
//! affect other shards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use carillon_client::{BackendClient, Client, Credentials, Range};
use carillon_core::{ConversationId, Slot, UserId};
use carillon_proto::admin::{Problem, ProblemKind};
use carillon_proto::v1::{self, server_frame};
use carillon_tests::harness::{
    Cluster, ClusterOptions, LOAD_SHEDDING_DELAY, NodeOptions, Syncs, http_get, require_simulation,
};
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use futures_util::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

/// With this value a node is always overloaded: every task starts later than that.
const ALWAYS_SHEDDING: (&str, &str) = (LOAD_SHEDDING_DELAY, "1ns");
/// The overloaded node.
const SHEDDING: u64 = 1;
/// Time limit until the node reports the overload.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

/// There is one replica per shard, so a lost node makes a third of the shards unavailable and does
/// not affect the others.
const NODES: u64 = 3;
const SHARDS: u32 = 6;
const LOST: u64 = 3;
/// Messages that wait for an unavailable shard: far more than are allowed once the node knows that
/// the shard is unavailable, and fewer than a stream may have in flight.
const WAITING: u64 = 200;
/// Time until a node knows that a shard is unavailable: five seconds, and a reserve for busy
/// machines.
const SILENT_WITHIN: Duration = Duration::from_secs(8);
/// Time limit for a message to a healthy shard meanwhile, and for an immediate rejection.
const PROMPT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The shard syncs one log entry at a time, and a message fills an entry. So it stores about 60
/// messages a second, whatever the processor.
const SMALL_ENTRIES: &str = "\n[raft]\nentries_in_flight_max = 1\nentry_bytes_max = 4096\n";
const SLOW_SYNC: Duration = Duration::from_millis(15);
const TEXT_BYTES: usize = 3_000;
const SEND_LIMIT: &str = "shard_sends_in_flight_max";
/// Streams that overload the shard. With one send each, they stay below the lowest limit.
const SENDERS: u32 = 4;
/// Messages of each stream that measure the capacity.
const MEASURED_SENDS: u32 = 15;
/// Messages that a client sends at once: more than the limit lets one stream have in flight.
const PIPELINED_SENDS: u64 = 16;
/// Calls at the same time: more than the limit.
const CALLS: u32 = 40;
/// Time until the limit is in force, and the shard has answered the sends from before.
const SETTLING_TIME: Duration = Duration::from_secs(4);
/// Time limit for an accepted send. The target is 250 ms. Without a limit, a send would wait as long
/// as the overload has lasted.
const LATENCY_MAX: Duration = Duration::from_secs(1);
/// The part of its capacity that the overloaded shard must give to the streams.
const THROUGHPUT_SHARE_MIN: f64 = 0.75;
/// Time after the load in which the limit ends.
const CALM_WITHIN: Duration = Duration::from_secs(4);

fn assert_overloaded<T: std::fmt::Debug>(outcome: std::result::Result<T, Status>) {
    let status = rpc::assert_rejected(outcome, Code::Unavailable, "OVERLOADED");
    let retry = status.get_details_retry_info();
    let retry = retry.and_then(|retry| retry.retry_delay);
    assert!(retry.is_some_and(|delay| !delay.is_zero()), "{status:?}");
}

#[tokio::test]
async fn overloaded_node_accepts_sends_and_rejects_reads() -> Result<()> {
    let mut options = ClusterOptions::default();
    let (name, value) = ALWAYS_SHEDDING;
    let own = NodeOptions {
        env: [(name.to_owned(), value.to_owned())].into(),
    };
    options.per_node.insert(SHEDDING, own);
    let cluster = Cluster::start(options).await?;
    let (shedding, calm) = (cluster.node(SHEDDING), cluster.node(2));
    eventually(NOTICED_WITHIN, async || {
        let (_, page) = http_get(&shedding.addresses().http, "/metrics", PROMPT).await?;
        ensure!(page.contains("\ncarillon_overload_level 2\n"), "{page}");
        Ok(())
    })
    .await?;

    let mut chat = rpc::chat(&shedding.addresses().client)?;
    let direct = rpc::direct_id("alice", "bob");
    let send = rpc::send_request(&direct, "m1", rpc::text("hello"));
    let sent = chat
        .send_message(rpc::as_user("alice", send))
        .await?
        .into_inner();
    assert_eq!(sent.seq, 1);
    let delete = v1::DeleteMessageRequest {
        conversation_id: direct.clone(),
        seq: 1,
    };
    chat.delete_message(rpc::as_user("alice", delete)).await?;

    let read = v1::ListMessagesRequest {
        conversation_id: direct.clone(),
        ..Default::default()
    };
    assert_overloaded(chat.list_messages(rpc::as_user("bob", read)).await);
    let sync = v1::SyncRequest::default();
    assert_overloaded(chat.sync(rpc::as_user("bob", sync)).await);
    let stream = Session::connect(&rpc::endpoint(&shedding.addresses().client)?).await;
    let error = stream
        .err()
        .context("the overloaded node accepted a stream")?;
    assert_overloaded(Err::<(), _>(error.downcast::<Status>()?));

    // Admin calls succeed, and clients that know another node are not affected.
    cluster.overview(SHEDDING).await?;
    let nodes = [shedding, calm].map(|node| node.addresses().client.clone());
    let client = || Client::builder(nodes.clone()).user("bob").prefer_first();
    client().connect().await?;
    let api = client().api()?;
    let page = api.list_messages(direct.as_str(), Range::default()).await?;
    assert_eq!((page.messages.len(), page.last_seq), (1, 2));
    assert!(page.messages[0].deletion().is_some(), "{page:?}");
    Ok(())
}

/// The slots of the shards that become unavailable with node `LOST`.
struct Shards {
    lost: Vec<(u32, u32)>,
}

impl Shards {
    async fn of(cluster: &Cluster) -> Result<Self> {
        let shards = cluster.shards().await?;
        let lost = shards
            .iter()
            .filter(|shard| shard.shard_id != 0 && shard.leader_node_id == LOST);
        let lost: Vec<_> = lost
            .map(|shard| (shard.slot_first, shard.slot_last))
            .collect();
        ensure!(!lost.is_empty(), "node {LOST} leads nothing: {shards:?}");
        Ok(Self { lost })
    }

    fn has_lost(&self, slot: Slot) -> bool {
        let slot = u32::from(slot.0);
        let mut lost = self.lost.iter();
        lost.any(|(first, last)| (*first..=*last).contains(&slot))
    }

    /// Returns a direct conversation of a user in a shard that is lost, or in one that is not.
    fn conversation(&self, user: &str, is_lost: bool) -> Result<String> {
        let ids = (0..10_000).map(|number| rpc::direct_id(user, &format!("friend{number}")));
        let mut ids = ids.filter(|id| {
            let id = ConversationId::copied(id);
            id.is_ok_and(|id| self.has_lost(id.slot()) == is_lost)
        });
        ids.next().context("no conversation is in such a shard")
    }
}

/// One stream sends to an unavailable shard and to healthy ones. The healthy shards answer as
/// usual, because the unavailable one cannot use up the capacity of the stream.
#[tokio::test]
async fn unavailable_shard_does_not_block_other_shards() -> Result<()> {
    let options = ClusterOptions {
        nodes: NODES,
        shards: SHARDS,
        replication_factor: 1,
        // Longer than the test runs.
        extra_config: "\n[clients]\ncall_timeout = \"60s\"\n".to_owned(),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(options).await?;
    let shards = Shards::of(&cluster).await?;
    let user = (0..10_000).map(|number| format!("user{number}"));
    let mut user = user.filter(|id| {
        let id = UserId::copied(id);
        id.is_ok_and(|id| !shards.has_lost(id.slot()))
    });
    let user = user.next().context("all shards are lost")?;
    let (silent, healthy) = (
        shards.conversation(&user, true)?,
        shards.conversation(&user, false)?,
    );
    let address = cluster.node(1).addresses().client.clone();
    let (mut stream, _) = Session::open(&address, &user, "phone", None).await?;
    stream.say(&silent, "first", "first").await?;
    stream.say(&healthy, "first", "first").await?;
    let bob = (0..10_000).map(|number| format!("bob{number}")).find(|id| {
        let direct = ConversationId::copied(&rpc::direct_id(&user, id));
        UserId::copied(id).is_ok_and(|id| shards.has_lost(id.slot()))
            && direct.is_ok_and(|id| !shards.has_lost(id.slot()))
    });
    let bob = bob.context("no user is in a lost shard")?;
    let with_bob = rpc::direct_id(&user, &bob);
    stream.say(&with_bob, "first", "first").await?;

    cluster.kill9(LOST).await?;
    for number in 0..WAITING {
        stream
            .send(&silent, &format!("{number}"), rpc::text("wait"))
            .await?;
    }
    let lost_at = Instant::now();
    let mut said = 0;
    while lost_at.elapsed() < SILENT_WITHIN {
        let began = Instant::now();
        said += 1;
        stream.say(&healthy, &format!("{said}"), "goes on").await?;
        let took = began.elapsed();
        ensure!(took < PROMPT, "a healthy shard took {took:?}");
        sleep(POLL_INTERVAL).await;
    }

    // Too many messages wait already. The next one is rejected at once, with a time to retry after.
    let began = Instant::now();
    let request = stream.send(&silent, "late", rpc::text("late")).await?;
    let rejected = stream.rejected(request).await?;
    assert_eq!(
        (Code::from_i32(rejected.code), rejected.reason.as_str()),
        (Code::Unavailable, "NO_LEADER"),
        "{rejected:?}"
    );
    assert!(rejected.retry_delay_ms.is_some(), "{rejected:?}");
    let took = began.elapsed();
    ensure!(took < PROMPT, "the rejection took {took:?}");

    // The silence of the conversation's or the recipient's shard is an explanation, and no error.
    let backend = BackendClient::new(std::slice::from_ref(&address), Credentials::default())?;
    for (conversation_id, steps) in [(silent.clone(), 1), (with_bob, 3)] {
        let request = v1::ExplainDeliveryRequest {
            conversation_id,
            user_id: bob.clone(),
            seq: 1,
            ..Default::default()
        };
        let explained = backend.call(request).await?;
        assert_eq!(
            (explained.cause(), explained.steps.len()),
            (v1::DeliveryCause::ShardUnavailable, steps),
            "{explained:?}"
        );
    }

    // Once the node is back, every message is accepted exactly once, whatever its earlier answer
    // was.
    cluster.restart(LOST).await?;
    let mut ids: Vec<String> = (0..WAITING).map(|number| number.to_string()).collect();
    ids.push("late".to_owned());
    let mut chat = rpc::chat(&address)?;
    let mut seqs = Vec::new();
    for id in ids {
        let again = rpc::send_request(&silent, &id, rpc::text("again"));
        let sent = eventually(NOTICED_WITHIN, async || {
            let sent = chat.send_message(rpc::as_user(&user, again.clone())).await;
            sent.map_err(|status| {
                rpc::assert_rejected(Err::<(), _>(status), Code::Unavailable, "NO_LEADER").into()
            })
        });
        seqs.push(sent.await?.into_inner().seq);
    }
    seqs.sort_unstable();
    assert!(
        seqs.into_iter().eq(2..=WAITING + 2),
        "messages are missing or duplicated"
    );
    Ok(())
}

fn large_text() -> v1::Content {
    rpc::text("x".repeat(TEXT_BYTES))
}

/// What became of the sends that began in one second.
#[derive(Debug, Default)]
struct Second {
    accepted: u32,
    rejected: u32,
    latency_max: Duration,
}

/// The time at which a send began, and its latency; `None` if it was rejected.
type Attempt = (Instant, Option<Duration>);

/// A stream that sends to its own conversation.
struct Sender {
    session: Session,
    conversation: String,
    attempts: Vec<Attempt>,
}

impl Sender {
    async fn connect(address: &str, number: u32) -> Result<Self> {
        let user = format!("sender{number}");
        let (mut session, _) = Session::open(address, &user, "phone", None).await?;
        let conversation = rpc::direct_id(&user, "reader");
        session.say(&conversation, "first", "first").await?;
        Ok(Self {
            session,
            conversation,
            attempts: Vec::new(),
        })
    }

    /// Sends messages, `at_once` at a time. All must be accepted.
    async fn send_all(&mut self, name: &str, rounds: u32, at_once: u64) -> Result<()> {
        for round in 0..rounds {
            let mut requests = Vec::new();
            for number in 0..at_once {
                let id = format!("{name}-{round}-{number}");
                let send = self.session.send(&self.conversation, &id, large_text());
                requests.push(send.await?);
            }
            for request in requests {
                self.session.sent(request).await?;
            }
        }
        Ok(())
    }

    /// Sends at a fixed pace, rejected messages first. Returns only with an error.
    async fn offer(&mut self, mut next: Instant, interval: Duration) -> Result<()> {
        let mut in_flight = BTreeMap::<u64, (u64, Instant)>::new();
        let mut rejected = BTreeSet::<u64>::new();
        let mut messages = 0;
        loop {
            // Both branches are cancel-safe.
            let frame = tokio::select! {
                () = sleep_until(next) => None,
                frame = self.session.next() => Some(frame?),
            };
            match frame {
                None => {
                    next += interval;
                    messages += 1;
                    let number = rejected.pop_first().unwrap_or(messages);
                    let id = number.to_string();
                    let send = self.session.send(&self.conversation, &id, large_text());
                    in_flight.insert(send.await?, (number, Instant::now()));
                }
                Some(server_frame::Frame::SendAck(ack)) => {
                    let send = in_flight.remove(&ack.request_id);
                    let (_, began) = send.with_context(|| format!("unexpected: {ack:?}"))?;
                    self.attempts.push((began, Some(began.elapsed())));
                }
                Some(server_frame::Frame::Error(error)) => {
                    let limit = error.metadata.get("limit").map(String::as_str);
                    let is_expected = Code::from_i32(error.code) == Code::ResourceExhausted
                        && error.reason == "RATE_LIMITED"
                        && limit == Some(SEND_LIMIT)
                        && error.retry_delay_ms.is_some_and(|delay_ms| delay_ms > 0);
                    let send = in_flight.remove(&error.request_id).filter(|_| is_expected);
                    let (number, began) = send.with_context(|| format!("unexpected: {error:?}"))?;
                    rejected.insert(number);
                    self.attempts.push((began, None));
                }
                Some(_) => {}
            }
        }
    }
}

/// Prints the answered sends of each second since `began`, and returns them.
fn print_seconds(senders: &[Sender], began: Instant) -> Vec<Second> {
    let mut seconds = Vec::new();
    seconds.resize_with(began.elapsed().as_secs() as usize + 1, Second::default);
    for (at, latency) in senders.iter().flat_map(|sender| &sender.attempts) {
        let second = &mut seconds[(*at - began).as_secs() as usize];
        second.accepted += u32::from(latency.is_some());
        second.rejected += u32::from(latency.is_none());
        second.latency_max = second.latency_max.max(latency.unwrap_or_default());
    }
    for (index, second) in seconds.iter().enumerate() {
        println!("{index} s: {second:?}");
    }
    seconds
}

/// Calls `SendMessage` more often at once than the overloaded shard allows.
async fn check_calls_are_rejected(address: &str) -> Result<()> {
    let (chat, conversation) = (rpc::chat(address)?, rpc::direct_id("sender0", "reader"));
    let calls = (0..CALLS).map(|number| {
        let send = rpc::send_request(&conversation, &format!("call-{number}"), large_text());
        let mut chat = chat.clone();
        async move { chat.send_message(rpc::as_user("sender0", send)).await }
    });
    let mut outcomes = join_all(calls).await;
    outcomes.retain(|outcome| outcome.is_err());
    ensure!(!outcomes.is_empty(), "all {CALLS} calls were accepted");
    for outcome in outcomes {
        let status = rpc::assert_rejected(outcome, Code::ResourceExhausted, "RATE_LIMITED");
        let retry = status.get_details_retry_info();
        let retry = retry.and_then(|retry| retry.retry_delay);
        let is_named = rpc::error_metadata(&status, "limit") == SEND_LIMIT;
        ensure!(is_named && retry > Some(Duration::ZERO), "{status:?}");
    }
    Ok(())
}

/// Lets the Rust client send several messages at once to a conversation that has one message.
async fn check_retries_keep_order(client: &Client, conversation: &str) -> Result<()> {
    let mut pending = Vec::new();
    for number in 0..PIPELINED_SENDS {
        let send = client.start_send(conversation, number.to_string(), large_text());
        pending.push(send.await?);
    }
    let sent = try_join_all(pending).await?;
    let seqs: Vec<u64> = sent.iter().map(|message| message.seq).collect();
    let page = client.api().list_messages(conversation, Range::default());
    let last_seq = page.await?.last_seq;
    ensure!(
        last_seq == PIPELINED_SENDS + 1 && seqs.iter().copied().eq(2..=last_seq),
        "the client's messages are at {seqs:?} of {last_seq}"
    );
    Ok(())
}

/// Four streams offer a shard twice as many messages as it can store.
#[tokio::test]
async fn overloaded_shard_rejects_sends_early_and_stays_fast() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let options = ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        extra_config: SMALL_ENTRIES.to_owned(),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let outcome = overload_shard(&cluster).await;
    outcome.inspect_err(|_| cluster.print_logs())
}

async fn overload_shard(cluster: &Cluster) -> Result<()> {
    let address = cluster.node(1).addresses().client.as_str();
    let senders = (0..SENDERS).map(|number| Sender::connect(address, number));
    let mut senders = try_join_all(senders).await?;
    let client = Client::builder([address]).user("ann").connect().await?;
    let direct = rpc::direct_id("ann", "bob");
    client.send(direct.as_str(), rpc::text("first")).await?;

    cluster.set_syncs(1, Syncs::Slow(SLOW_SYNC))?;
    let began = Instant::now();
    let all = senders.iter_mut();
    let measured = try_join_all(all.map(|one| one.send_all("before", MEASURED_SENDS, 1)));
    measured.await.context("before the overload")?;
    let time_per_send = began.elapsed() / (SENDERS * MEASURED_SENDS);
    let capacity_per_s = time_per_send.as_secs_f64().recip();
    println!("the shard stores {capacity_per_s:.0} messages a second");
    ensure!(time_per_send >= SLOW_SYNC / 2, "syncs do not limit it");

    let is_overload = |problem: &Problem| problem.kind() == ProblemKind::NodeOverloaded;
    let (began, gap) = (Instant::now(), time_per_send / 2);
    let offers = senders.iter_mut().zip(0_u32..);
    let offers = offers.map(|(sender, number)| sender.offer(began + gap * number, gap * SENDERS));
    let checks = async {
        sleep(SETTLING_TIME).await;
        check_calls_are_rejected(address).await?;
        check_retries_keep_order(&client, &direct).await?;
        cluster.wait_problem(is_overload).await
    };
    let problem = tokio::select! {
        failure = try_join_all(offers) => failure.and_then(|_| bail!("the load has ended")),
        problem = checks => problem,
    };
    let seconds = print_seconds(&senders, began);
    let problem = problem?;
    ensure!(problem.message.contains("cannot keep up"), "{problem:?}");
    // The sends of the last seconds may lack their answers.
    let settled = seconds.get(SETTLING_TIME.as_secs() as usize..seconds.len() - 2);
    let settled = settled.filter(|settled| !settled.is_empty());
    let settled = settled.context("the problem has appeared too early")?;
    for second in settled {
        ensure!(second.rejected > 0, "no send was rejected: {second:?}");
        ensure!(second.latency_max <= LATENCY_MAX, "too slow: {second:?}");
    }
    let accepted: u32 = settled.iter().map(|second| second.accepted).sum();
    let accepted_per_s = f64::from(accepted) / settled.len() as f64;
    ensure!(
        accepted_per_s >= capacity_per_s * THROUGHPUT_SHARE_MIN,
        "the shard stored {accepted_per_s:.0} messages a second, and can store {capacity_per_s:.0}"
    );

    // A pause and not `eventually`: each rejected attempt would keep the limit in force.
    sleep(CALM_WITHIN).await;
    let all = senders.iter_mut();
    let burst = try_join_all(all.map(|one| one.send_all("after", 1, PIPELINED_SENDS)));
    burst.await.context("after the overload")?;
    eventually(NOTICED_WITHIN, async || {
        let problems = cluster.problems().await?;
        ensure!(!problems.iter().any(is_overload), "{problems:#?}");
        Ok(())
    })
    .await
}
