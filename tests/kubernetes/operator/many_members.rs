//! `make e2e-scale`: a cluster grows from 3 to 24 members, and shrinks to 6, while clients chat. In
//! between it restarts zone by zone, loses Pods to evictions, and has a member that hangs.
//!
//! The test needs the whole machine, so `scale/run.sh` runs it alone. It kills no operator, because
//! the documentation quotes its durations.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use carillon_crds::cluster::MemberState;
use carillon_crds::{ImCluster, ImShard};
use carillon_e2e::chat::{ChatCluster, NAME, is, is_ready};
use carillon_e2e::{Bed, Cluster, is_running, until};
use carillon_tests::load::Load;
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{DeleteParams, ListParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::progress::{
    container, evict, fresh_status, narrated, say, try_evict, while_status_holds,
};

const MEMBERS_DEFAULT: usize = 24;
/// Each of the three zones then has more members than the test evicts.
const MEMBERS_MIN: usize = 12;
const MEMBERS_AT_END: usize = 6;
const REPLICAS: usize = 3;
const SHARDS_PER_NODE: usize = 2;
const MAX_UNAVAILABLE: usize = 8;
/// Number of members of one zone that are evicted together.
const EVICTED: usize = 3;
/// How far the replicas of a member may differ from the mean, in percent.
const IMBALANCE_PERCENT_MAX: usize = 20;
/// Time limit for a change of all members.
const CHANGE_LIMIT: Duration = Duration::from_secs(20 * 60);
/// Time limit for the recovery of some members.
const HEAL_LIMIT: Duration = Duration::from_secs(6 * 60);
/// Rebalancing has ended if no replica moves for this time.
const STANDSTILL_LIMIT: Duration = Duration::from_secs(3 * 60);
/// Time limit for a reaction of the operator. It is below the timeout of a reconciliation.
const REACTION_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Acknowledged messages that count as progress.
const SOME_MESSAGES: u64 = 24;

/// The zone of each member.
type Zones = BTreeMap<String, String>;

struct Scenario<'a> {
    cluster: &'a Cluster,
    bed: &'a Bed,
    chat: &'a ChatCluster,
    load: &'a Load,
    /// The rows of the table of durations.
    rows: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: make e2e-scale"]
async fn cluster_grows_restarts_by_zones_heals_and_shrinks() -> anyhow::Result<()> {
    let members = match std::env::var("MEMBERS") {
        Ok(text) if !text.is_empty() => text.parse().context("MEMBERS is not a number")?,
        _ => MEMBERS_DEFAULT,
    };
    ensure!(
        members >= MEMBERS_MIN,
        "set MEMBERS to {MEMBERS_MIN} or more"
    );
    let Some((cluster, bed)) = Cluster::with_bed("many members").await? else {
        return Ok(());
    };
    let spec = json!({
        "shards": null,
        "shardsPerNode": SHARDS_PER_NODE,
        // The namespace limits each member to 512 MiB, and the nodes fit their caches to that.
        "resources": {"requests": {"cpu": "20m", "memory": "64Mi"}},
        "updateStrategy": {"maxUnavailable": MAX_UNAVAILABLE},
        // The kubelet waits this long before it kills the member that hangs.
        "podTemplate": {"terminationGracePeriodSeconds": 30},
        // All members share a few cores. With the defaults, heartbeats would take much of the CPU
        // time, and members that wait for it would lose their leaderships.
        "config": {"raft": {
            "heartbeat_interval": "400ms",
            "election_timeout_min": "1500ms",
            "election_timeout_max": "2s",
        }},
    });
    let chat = ChatCluster::create(&cluster, "many", &spec).await?;
    narrated(&chat, chat.ready()).await?;
    let load = chat.load(chat.address().await?).await?;

    let mut scenario = Scenario {
        cluster: &cluster,
        bed: &bed,
        chat: &chat,
        load: &load,
        rows: Vec::new(),
    };
    let outcome = narrated(&chat, scenario.run(members)).await;
    // Also after a failure, for the steps before it.
    println!("\n| step | duration, s | result |\n|---|---|---|");
    println!("{}\n", scenario.rows.join("\n"));
    outcome?;

    say(&chat, "checking what the clients saw");
    let (report, sends) = chat.check(load).await?;
    say(&chat, format!("{report}; {sends}"));
    chat.remove().await
}

impl Scenario<'_> {
    async fn run(&mut self, members: usize) -> anyhow::Result<()> {
        let chat = self.chat;
        let grown = self.scale(REPLICAS, members).await?;
        let most = shards(&grown).context("the status has no shards")?;
        let wanted = SHARDS_PER_NODE * members;
        ensure!(most >= wanted, "{most} shards, and not {wanted}");
        let mut zones = Zones::new();
        for member in grown.status.context("no status")?.members {
            zones.insert(member.name, member.zone.context("a member has no zone")?);
        }

        let keeps_shards = |seen: &ImCluster| {
            let now = shards(seen).unwrap_or(most);
            ensure!(now >= most, "{most} shards were merged into {now}");
            Ok(())
        };
        let rest = async {
            self.roll_out(&zones).await.context("the rollout")?;
            self.drain_host(&zones).await.context("the evictions")?;
            self.hang(&zones).await.context("the hung member")?;
            self.scale(members, MEMBERS_AT_END).await.map(drop)
        };
        while_status_holds(chat, keeps_shards, rest).await
    }

    /// Adds a row to the table, and checks that clients can still chat.
    async fn record(&mut self, step: &str, began: Instant, result: &str) -> anyhow::Result<()> {
        let row = format!("| {step} | {} | {result} |", began.elapsed().as_secs());
        say(self.chat, &row);
        self.rows.push(row);
        let progress = self.load.wait_acknowledged(SOME_MESSAGES, REACTION_LIMIT);
        progress.await.with_context(|| format!("after: {step}"))
    }

    async fn scale(&mut self, from: usize, to: usize) -> anyhow::Result<ImCluster> {
        let (chat, began) = (self.chat, Instant::now());
        let step = format!("scale from {from} to {to} members");
        say(chat, &step);
        let (namespace, replicas) = (&chat.namespace.name, format!("--replicas={to}"));
        let scale = [
            "scale",
            "imcluster",
            NAME,
            &replicas,
            "--namespace",
            namespace,
        ];
        self.bed.kubectl(&scale).await?;
        let has_all = |seen: &ImCluster| {
            let members = seen.status.iter().flat_map(|status| &status.members);
            is_ready(seen) && members.count() == to
        };
        let what = format!("to be Ready with {to} members");
        chat.until(&what, CHANGE_LIMIT, has_all).await?;
        let ready_s = began.elapsed().as_secs();

        // Ready does not wait for moves that only even out the members.
        let (mut last, mut changed_at) = (String::new(), Instant::now());
        let (seen, balance) = loop {
            let error = match balanced(chat).await {
                Ok(found) => break found,
                Err(error) => format!("{error:#}"),
            };
            if error != last {
                (last, changed_at) = (error, Instant::now());
            }
            let (took, still) = (began.elapsed(), changed_at.elapsed());
            ensure!(
                took < CHANGE_LIMIT && still < STANDSTILL_LIMIT,
                "{step}: after {took:?}, and without a change for {still:?}: {last}"
            );
            sleep(POLL_INTERVAL).await;
        };
        let result = format!("Ready after {ready_s} s; {balance}");
        self.record(&step, began, &result).await?;
        Ok(seen)
    }

    async fn roll_out(&mut self, zones: &Zones) -> anyhow::Result<()> {
        let (chat, began) = (self.chat, Instant::now());
        say(chat, "restarting all members");
        let old = chat.pods().await?;
        chat.change(json!({"podTemplate": {"annotations": {"restart": "1"}}}))
            .await?;
        let most = timeout(CHANGE_LIMIT, follow_restarts(chat, &old, zones)).await;
        let most = most.with_context(|| format!("it has not ended within {CHANGE_LIMIT:?}"))??;
        ensure!(most > 1, "the members have restarted one at a time");
        chat.until("to be Ready", HEAL_LIMIT, is_healthy).await?;
        let step = format!("restart {} members by zones", zones.len());
        let result = format!("up to {most} members of one zone were down together");
        self.record(&step, began, &result).await
    }

    /// Evicts members of one Kubernetes node. It is cordoned, so they stay down with their volumes.
    async fn drain_host(&mut self, zones: &Zones) -> anyhow::Result<()> {
        let (chat, began) = (self.chat, Instant::now());
        let (first, zone) = zones.first_key_value().context("no member")?;
        let (host, _) = container(chat, first).await?;
        let mut victims = Vec::new();
        for pod in chat.pods().await? {
            if json!(pod.spec)["nodeName"] == host && victims.len() < EVICTED {
                victims.push(pod.name_any());
            }
        }
        ensure!(victims.len() > 1, "{host} has only {victims:?}");
        let elsewhere = zones.iter().find(|(_, other)| *other != zone);
        let (protected, _) = elsewhere.context("all members are in one zone")?;

        say(chat, format!("evicting {victims:?} from {host}"));
        let nodes = Api::<Node>::all(self.cluster.client.clone());
        nodes.cordon(&host).await?;
        let evicting = async {
            for (count, victim) in (1..).zip(&victims) {
                evict(chat, victim, REACTION_LIMIT).await?;
                // Before and after the operator has seen the eviction.
                for _ in 0..3 {
                    ensure!(
                        !try_evict(chat, protected).await?,
                        "{protected} of another zone was evicted, with {:?} down",
                        &victims[..count]
                    );
                    sleep(POLL_INTERVAL).await;
                }
            }
            let are_down = |seen: &ImCluster| {
                is(seen, "Available", "True") && victims.iter().all(|name| !serves(seen, name))
            };
            let what = "to be Available without the evicted members";
            chat.until(what, REACTION_LIMIT, are_down).await
        };
        let outcome = evicting.await;
        nodes.uncordon(&host).await?;
        outcome?;
        chat.until("to be Ready", HEAL_LIMIT, is_healthy).await?;
        let step = format!("evict {} members of one zone", victims.len());
        let result = "the budget protected the other zones meanwhile";
        self.record(&step, began, result).await
    }

    /// Pauses a member's process. Its liveness probe ends that after a minute or two.
    async fn hang(&mut self, zones: &Zones) -> anyhow::Result<()> {
        let (chat, began) = (self.chat, Instant::now());
        let (hung, zone) = zones.first_key_value().context("no member")?;
        let mut neighbours = zones.iter().skip(1).filter(|(_, other)| *other == zone);
        let (neighbour, _) = neighbours.next().context("the zone has one member")?;
        say(chat, format!("pausing the process of {hung}"));
        let (host, id) = container(chat, hung).await?;
        self.bed.signal_container(&host, &id, "STOP").await?;
        let is_noticed = |seen: &ImCluster| is(seen, "Available", "True") && !serves(seen, hung);
        let what = format!("to be Available without {hung}");
        chat.until(&what, REACTION_LIMIT, is_noticed).await?;
        let noticed_s = began.elapsed().as_secs();

        // The operator still reports and repairs.
        let asked = Instant::now();
        fresh_status(chat, REACTION_LIMIT).await?;
        let status_s = asked.elapsed().as_secs_f64();
        say(chat, format!("deleting the Pod of {neighbour}"));
        let pods = chat.namespace.api::<Pod>();
        let old = pods.get(neighbour).await?.uid();
        pods.delete(neighbour, &DeleteParams::default().grace_period(1))
            .await?;
        let is_new = |pod: &Pod| pod.uid() != old;
        until(&pods, neighbour, "to be recreated", REACTION_LIMIT, is_new).await?;

        chat.until("to heal", HEAL_LIMIT, is_healthy).await?;
        let result = format!(
            "the status showed it after {noticed_s} s, and followed a change in {status_s:.1} s"
        );
        self.record("one member hangs until it is restarted", began, &result)
            .await
    }
}

fn shards(seen: &ImCluster) -> Option<usize> {
    Some(seen.status.as_ref()?.shards.as_ref()?.total as usize)
}

fn serves(seen: &ImCluster, name: &str) -> bool {
    let mut members = seen.status.iter().flat_map(|status| &status.members);
    members.any(|member| member.name == name && member.state == MemberState::Ready)
}

fn is_healthy(seen: &ImCluster) -> bool {
    is_ready(seen) && is(seen, "ShardsHealthy", "True")
}

/// Checks that no work remains, and that each member has about the mean number of replicas. Returns
/// the cluster, and these numbers in words.
async fn balanced(chat: &ChatCluster) -> anyhow::Result<(ImCluster, String)> {
    let seen = chat.namespace.api::<ImCluster>().get(NAME).await?;
    let status = seen.status.as_ref().context("no status")?;
    let total = shards(&seen).context("the status has no shards")?;
    let members = status.members.iter();
    let mut replicas: BTreeMap<_, usize> = members.map(|one| (one.name.clone(), 0)).collect();
    let all = chat.namespace.api::<ImShard>();
    for shard in all.list(&ListParams::default()).await? {
        for replica in shard.status.into_iter().flat_map(|status| status.replicas) {
            *replicas.entry(replica.member).or_default() += 1;
        }
    }

    let (sum, count) = (replicas.values().sum::<usize>(), status.members.len());
    ensure!(
        is_healthy(&seen) && status.remaining_work.is_none(),
        "the cluster is not healthy, or has work left: {:?}; replicas: {replicas:?}",
        status.remaining_work
    );
    ensure!(
        sum == REPLICAS * total && replicas.len() == count,
        "the ImShards do not match {total} shards on {count} members: {replicas:?}"
    );
    let is_near = |own: &usize| (own * count).abs_diff(sum) * 100 <= sum * IMBALANCE_PERCENT_MAX;
    ensure!(
        replicas.values().all(is_near),
        "a member differs from the mean by more than {IMBALANCE_PERCENT_MAX} %: {replicas:?}"
    );
    let least = replicas.values().min().context("no member")?;
    let most = replicas.values().max().context("no member")?;
    let words = format!("{total} shards; each member has {least} to {most} replicas");
    Ok((seen, words))
}

/// Watches until each Pod of `old` has a ready successor, and returns the most members that were down
/// together. Fails if they are too many, or in two zones.
///
/// A member is down from the deletion of its Pod until the next one is ready. A probe that fails at
/// another time does not count: the busy machine causes that, and not the operator.
async fn follow_restarts(chat: &ChatCluster, old: &[Pod], zones: &Zones) -> anyhow::Result<usize> {
    let old: BTreeSet<_> = old.iter().map(|pod| pod.uid()).collect();
    let members = watcher::Config::default().labels("carillon.dev/member");
    let changes = watcher(chat.namespace.api::<Pod>(), members).default_backoff();
    let mut changes = pin!(changes.touched_objects());
    let (mut down, mut back, mut most) = (BTreeSet::new(), BTreeSet::new(), 0);
    while back.len() < zones.len() {
        let pod = match changes.next().await {
            Some(Ok(pod)) => pod,
            Some(Err(error)) => {
                say(chat, format!("the watch of Pods restarts: {error}"));
                continue;
            }
            None => bail!("the watch of Pods has ended"),
        };
        let (name, is_new) = (pod.name_any(), !old.contains(&pod.uid()));
        ensure!(zones.contains_key(&name), "{name} is a new member");
        let is_deleted = pod.metadata.deletion_timestamp.is_some();
        if is_new && !is_deleted && is_running(&pod) {
            down.remove(&name);
            back.insert(name);
        } else if (is_deleted || (is_new && !back.contains(&name))) && down.insert(name.clone()) {
            back.remove(&name);
            let hit: BTreeSet<_> = down.iter().map(|name| &zones[name]).collect();
            say(chat, format!("down in {hit:?}: {down:?}"));
            ensure!(hit.len() == 1, "{down:?} are down together, in {hit:?}");
            ensure!(down.len() <= MAX_UNAVAILABLE, "{down:?} are down together");
            most = most.max(down.len());
        }
    }
    Ok(most)
}
