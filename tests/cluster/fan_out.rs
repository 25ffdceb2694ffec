//! Groups whose messages come faster than the inboxes take them. Times are virtual, and the disk
//! limits the rate, so neither depends on the machine.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use carillon_proto::admin::{Problem, ProblemKind};
use carillon_tests::harness::{Cluster, ClusterOptions, Syncs, require_simulation};
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::tiers::api;

/// The shard syncs one log entry at a time. An entry holds many sends, but only two deliveries to a
/// big group.
const SMALL_ENTRIES: &str = "\n[raft]\nentries_in_flight_max = 1\nentry_bytes_max = 16384\n";
const SLOW_SYNC: Duration = Duration::from_millis(30);
const MEMBERS: usize = 120;
const ID_BYTES: usize = 60;
const GROUPS: usize = 4;
/// Calls in flight for each group.
const SENDERS: usize = 8;
const PAUSE: Duration = Duration::from_millis(100);
/// Time in which the delivery window finds its size.
const SETTLING_TIME: Duration = Duration::from_secs(3);
/// Time limit from a send in a direct conversation until its inbox entry.
const ARRIVAL_MAX: Duration = Duration::from_millis(400);
const LIMIT: Duration = Duration::from_secs(20);

fn group(number: usize) -> String {
    format!("g{}", number % GROUPS)
}

/// Sends to a group, and counts the rejections. Returns only with an error.
async fn flood(address: &str, sender: usize, rejected: &Cell<u32>) -> Result<()> {
    let mut chat = rpc::chat(address)?;
    for number in 0..u64::MAX {
        let send = rpc::send_request(
            &group(sender),
            &format!("{sender}-{number}"),
            rpc::text("hi"),
        );
        let outcome = chat.send_message(rpc::as_user("bot", send)).await;
        if outcome.is_err() {
            let status = rpc::assert_rejected(outcome, Code::ResourceExhausted, "RATE_LIMITED");
            let is_throttled = rpc::error_metadata(&status, "limit") == "delivery_lag_ms_max";
            rejected.set(rejected.get() + u32::from(is_throttled));
            sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Ann and Ben are in no group, and notice nothing.
async fn check_bystanders(address: &str) -> Result<()> {
    let (mut ann, _) = Session::open(address, "ann", "phone", None).await?;
    let (mut ben, _) = Session::open(address, "ben", "phone", None).await?;
    for number in 0..10 {
        let (began, id) = (Instant::now(), number.to_string());
        ann.say(&rpc::direct_id("ann", "ben"), &id, "hi").await?;
        ben.delivery().await?;
        let took = began.elapsed();
        println!("a direct message arrived after {took:?}");
        ensure!(took < ARRIVAL_MAX, "a direct message took {took:?}");
        let request = ann.send(&group(number), &id, rpc::text("hi")).await?;
        let error = ann.rejected(request).await?;
        ensure!(error.reason == "CONVERSATION_NOT_FOUND", "{error:?}");
    }
    Ok(())
}

#[tokio::test]
async fn flooded_groups_are_throttled_and_others_stay_fast() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let cluster = Cluster::start(ClusterOptions {
        nodes: 2,
        shards: 1,
        replication_factor: 1,
        extra_config: SMALL_ENTRIES.to_owned(),
        ..ClusterOptions::default()
    })
    .await?;
    let members = Vec::from_iter((0..MEMBERS).map(|number| format!("{number:0ID_BYTES$}")));
    let members = Vec::from_iter(members.iter().map(String::as_str));
    let bot = api(&cluster, "bot")?;
    for id in (0..GROUPS).map(group) {
        bot.create_group(Some(id.as_str().into()), &id, &members)
            .await?;
    }
    let direct = rpc::direct_id("ann", "ben");
    api(&cluster, "ben")?
        .send(direct.as_str(), rpc::text("hi"))
        .await?;
    for node in cluster.node_ids() {
        cluster.set_syncs(node, Syncs::Slow(SLOW_SYNC))?;
    }

    let (addresses, rejected) = (cluster.client_addresses(), [0, 0].map(Cell::new));
    let floods = (0..GROUPS * SENDERS).map(|sender| {
        let node = sender / GROUPS % 2;
        flood(&addresses[node], sender, &rejected[node])
    });
    let is_overload = |problem: &Problem| problem.kind() == ProblemKind::NodeOverloaded;
    let checks = async {
        sleep(SETTLING_TIME).await;
        check_bystanders(&addresses[0]).await?;
        cluster.wait_problem(is_overload).await
    };
    let problem = tokio::select! {
        ended = try_join_all(floods) => bail!("the load has ended: {ended:?}"),
        problem = checks => problem?,
    };
    ensure!(problem.message.contains("throttles"), "{problem:?}");
    ensure!(
        rejected.iter().all(|count| count.get() > 0),
        "each node must reject sends: {rejected:?}"
    );

    eventually(LIMIT, async || {
        let problems = cluster.problems().await?;
        ensure!(!problems.iter().any(is_overload), "{problems:#?}");
        Ok(())
    })
    .await?;
    let (mut member, _) = Session::open(&addresses[0], members[0], "phone", None).await?;
    let (mut entries, mut inbox_seq) = (0, 0);
    for id in (0..GROUPS).map(group) {
        entries += member.say(&id, "after", "calm again").await?.seq;
        inbox_seq = member.delivery().await?.inbox_seq;
    }
    ensure!(
        inbox_seq == entries,
        "the inbox has {inbox_seq} of {entries} entries"
    );
    Ok(())
}
