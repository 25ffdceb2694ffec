//! Load shedding on one node, and the limit of messages that wait for one shard. An overloaded node
//! rejects reads first, and an unavailable shard does not affect other shards.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Client, Range};
use carillon_core::{ConversationId, Slot, UserId};
use carillon_proto::v1;
use carillon_tests::harness::{Cluster, ClusterOptions, NodeOptions, http_get};
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

/// With this value a node is always overloaded: every task starts later than that.
const LOAD_SHEDDING_DELAY: (&str, &str) = ("CARILLON_NODE__CLIENTS__LOAD_SHEDDING_DELAY", "1ns");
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

fn assert_overloaded<T: std::fmt::Debug>(outcome: std::result::Result<T, Status>) {
    let status = rpc::assert_rejected(outcome, Code::Unavailable, "OVERLOADED");
    let retry = status.get_details_retry_info();
    let retry = retry.and_then(|retry| retry.retry_delay);
    assert!(retry.is_some_and(|delay| !delay.is_zero()), "{status:?}");
}

#[tokio::test]
async fn overloaded_node_accepts_sends_and_rejects_reads() -> Result<()> {
    let mut options = ClusterOptions::default();
    let (name, value) = LOAD_SHEDDING_DELAY;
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
