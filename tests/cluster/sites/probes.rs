//! Clients that measure latencies. Unlike the devices of the load, they stay on one node.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result};
use carillon_core::ConversationId;
use carillon_proto::admin::ShardStatus;
use carillon_proto::v1::CreateConversationRequest;
use carillon_proto::v1::server_frame::Frame;
use carillon_tests::harness::{Cluster, is_simulated};
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use futures_util::future::{try_join, try_join_all};
use tokio::time::{Instant, sleep};

/// Number of messages that a probe measures in virtual time, and in real time.
const MESSAGES_SIMULATED: u32 = 8;
const MESSAGES_REAL: u32 = 50;
/// The pause before a message, in milliseconds. It varies, so that probes do not send in step.
const PAUSE_MS: std::ops::Range<u64> = 0..800;
/// Time limit for a call, including its retries.
const RETRY_LIMIT: Duration = Duration::from_secs(30);
/// Maximum number of names that are tried to find a group of a shard.
const NAMES_MAX: u32 = 10_000;

/// A group of a sender and a reader, who both use one node.
pub struct Probe {
    pub node: u64,
    address: String,
    group: String,
    sender: String,
    reader: String,
}

/// Times from a send to its acknowledgement, and to its arrival at the reader.
#[derive(Default)]
pub struct Latencies {
    acks: Vec<Duration>,
    deliveries: Vec<Duration>,
}

fn percentile(times: &[Duration], percent: usize) -> Duration {
    let mut times = times.to_vec();
    times.sort_unstable();
    let time = times.get(times.len() * percent / 100);
    time.copied().unwrap_or_default()
}

impl Latencies {
    pub fn median_ack(&self) -> Duration {
        percentile(&self.acks, 50)
    }
}

impl fmt::Display for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cells = [&self.acks, &self.deliveries].map(|times| {
            let [median, tail] = [50, 99].map(|percent| percentile(times, percent).as_millis());
            format!("{median} ms | {tail} ms")
        });
        f.write_str(&cells.join(" | "))
    }
}

/// Creates a probe for each shard on each node. Returns them by node.
pub async fn create(cluster: &Cluster, name: &str) -> Result<Vec<Vec<Probe>>> {
    let shards = cluster.data_shards().await?;
    let on_node = |node: u64| {
        let probes = shards.iter();
        let probes = probes.map(|shard| Probe::new(cluster, node, shard, name));
        probes.collect::<Result<Vec<Probe>>>()
    };
    let nodes = cluster.node_ids().into_iter();
    let all = nodes.map(on_node).collect::<Result<Vec<_>>>()?;
    try_join_all(all.iter().flatten().map(Probe::create_group)).await?;
    Ok(all)
}

/// Runs probes at the same time, and returns the latencies of all.
pub async fn measure(probes: &[Probe]) -> Result<Latencies> {
    let mut all = Latencies::default();
    for one in try_join_all(probes.iter().map(Probe::measure)).await? {
        all.acks.extend(one.acks);
        all.deliveries.extend(one.deliveries);
    }
    Ok(all)
}

fn new_message_id() -> String {
    format!("probe-{}", rand::random::<u64>())
}

impl Probe {
    fn new(cluster: &Cluster, node: u64, shard: &ShardStatus, name: &str) -> Result<Self> {
        let slots = shard.slot_first..=shard.slot_last;
        let mut groups = (0..NAMES_MAX).map(|number| format!("{name}-{node}-{number}"));
        let group = groups.find(|group| {
            ConversationId::copied(group).is_ok_and(|id| slots.contains(&u32::from(id.slot().0)))
        });
        let group = group.with_context(|| format!("no group is in {shard:?}"))?;
        Ok(Self {
            node,
            address: cluster.node(node).addresses().client.clone(),
            sender: format!("sender-{group}"),
            reader: format!("reader-{group}"),
            group,
        })
    }

    async fn create_group(&self) -> Result<()> {
        let request = CreateConversationRequest {
            conversation_id: self.group.clone(),
            name: "Probe".to_owned(),
            member_ids: vec![self.reader.clone()],
            request_id: "create".to_owned(),
            ..Default::default()
        };
        let mut chat = rpc::chat(&self.address)?;
        eventually(RETRY_LIMIT, async || {
            let request = rpc::as_user(&self.sender, request.clone());
            chat.create_conversation(request).await?;
            Ok(())
        })
        .await
    }

    /// Sends one message, with retries, and returns how long that took.
    pub async fn time_until_acknowledged(&self) -> Result<Duration> {
        let (began, mut chat) = (Instant::now(), rpc::chat(&self.address)?);
        let request = rpc::send_request(&self.group, &new_message_id(), rpc::text("probe"));
        eventually(RETRY_LIMIT, async || {
            let request = rpc::as_user(&self.sender, request.clone());
            chat.send_message(request).await?;
            Ok(began.elapsed())
        })
        .await
    }

    async fn measure(&self) -> Result<Latencies> {
        let sender = Session::open(&self.address, &self.sender, "phone", None);
        let reader = Session::open(&self.address, &self.reader, "phone", None);
        let ((mut sender, _), (mut reader, _)) = try_join(sender, reader).await?;
        let messages = if is_simulated() {
            MESSAGES_SIMULATED
        } else {
            MESSAGES_REAL
        };
        let mut latencies = Latencies::default();
        for _ in 0..messages {
            sleep(Duration::from_millis(rand::random_range(PAUSE_MS))).await;
            let (id, began) = (new_message_id(), Instant::now());
            let acknowledged = async {
                sender.say(&self.group, &id, "probe").await?;
                anyhow::Ok(began.elapsed())
            };
            // A `Resync` may take the place of the entry. The delivery then has no time.
            let delivered = reader.expect("the message", |frame| match frame {
                Frame::InboxEntry(entry) => {
                    let message = entry.message.as_ref()?;
                    (message.client_message_id == id).then(|| Some(began.elapsed()))
                }
                Frame::Resync(_) => Some(None),
                _ => None,
            });
            let times = try_join(acknowledged, delivered).await;
            let (ack, delivery) = times.with_context(|| format!("a probe in {}", self.group))?;
            latencies.acks.push(ack);
            latencies.deliveries.extend(delivery);
        }
        Ok(latencies)
    }
}
