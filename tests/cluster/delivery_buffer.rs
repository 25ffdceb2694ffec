//! A busy shard buffers the deliveries for which no device waits, and no client can tell. Times are
//! virtual.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use carillon_proto::v1::{self, client_frame, server_frame};
use carillon_tests::harness::{Cluster, ClusterOptions, require_simulation};
use carillon_tests::rpc;
use carillon_tests::session::Session;
use tokio::time::{Instant, sleep};

use super::counts::Scrape;
use super::tiers::api;

const GROUP: &str = "team";
const MEMBERS: usize = 60;
/// Time limit of a delivery that is not buffered: a round and a commit.
const PROMPT: Duration = Duration::from_millis(150);
/// The same for a buffered one.
const BUFFERED: Duration = Duration::from_millis(1_050);
/// A new subscription waits for all deliveries in this time, and a shard becomes busy.
const SETTLING_TIME: Duration = Duration::from_secs(2);

async fn start(other_group: &str) -> Result<Cluster> {
    let cluster = Cluster::start(ClusterOptions {
        nodes: 3,
        shards: 3,
        ..ClusterOptions::default()
    })
    .await?;
    cluster
        .wait_preferred_leaders(Duration::from_secs(60))
        .await?;
    for id in [GROUP, other_group] {
        let members = Vec::from_iter((0..MEMBERS).map(|number| format!("{id}{number}")));
        let members = Vec::from_iter(members.iter().map(String::as_str));
        api(&cluster, "bot")?
            .create_group(Some(id.into()), id, &members)
            .await?;
    }
    Ok(cluster)
}

/// Sends 50 messages a second, and returns the `seq` of the last.
async fn talk(cluster: &Cluster, group: &str, messages: u32) -> Result<u64> {
    let (bot, mut seq) = (api(cluster, "bot")?, 0);
    for _ in 0..messages {
        sleep(Duration::from_millis(20)).await;
        seq = bot.send(group, rpc::text("hi")).await?.seq;
    }
    Ok(seq)
}

/// Returns the time until a device has the inbox entry of a message.
async fn arrival(device: &mut Session, seq: u64) -> Result<Duration> {
    let began = Instant::now();
    while device
        .delivery()
        .await?
        .message
        .is_none_or(|message| message.seq < seq)
    {}
    Ok(began.elapsed())
}

async fn unread(address: &str, user: &str) -> Result<u64> {
    let list = rpc::as_user(user, v1::ListConversationsRequest::default());
    Ok(rpc::chat(address)?
        .list_conversations(list)
        .await?
        .into_inner()
        .unread_total)
}

async fn in_buffers(cluster: &Cluster) -> Result<f64> {
    Scrape::of(cluster)
        .await?
        .sum("carillon_deliveries_in_buffers")
}

async fn check_offline_members(cluster: &Cluster, address: &str) -> Result<()> {
    let buffered = async || {
        let seq = talk(cluster, GROUP, 3).await?;
        sleep(PROMPT).await;
        anyhow::Ok(seq)
    };
    let (seq, began) = (buffered().await?, Instant::now());
    let counts = tokio::try_join!(unread(address, "team0"), unread(address, "team0"))?;
    ensure!(
        counts == (seq - 1, seq - 1) && began.elapsed() < PROMPT,
        "reads got {counts:?}"
    );

    let seq = buffered().await?;
    let (mut device, welcome) = Session::open(address, "team1", "phone", None).await?;
    ensure!(
        welcome.inbox_head == seq || arrival(&mut device, seq).await? < PROMPT,
        "a new stream has waited for its entries"
    );

    buffered().await?;
    let mut change = v1::UpdateConversationStateRequest {
        conversation_id: GROUP.to_owned(),
        archived: Some(true),
        ..Default::default()
    };
    let member = api(cluster, "team2")?;
    member.call(change.clone()).await?;
    sleep(BUFFERED).await;
    (change.archived, change.marked_unread) = (None, Some(true));
    let state = member.call(change).await?.state.unwrap_or_default();
    ensure!(state.archived, "earlier messages have undone the archiving");
    Ok(())
}

async fn check_devices(cluster: &Cluster, address: &str) -> Result<()> {
    let open = async |user, device| anyhow::Ok(Session::open(address, user, device, None).await?.0);
    let watching = async |user| {
        let mut device = open(user, "phone").await?;
        let watch = v1::Watch {
            conversation_ids: vec![GROUP.to_owned()],
            live_messages: true,
            ..Default::default()
        };
        device.request(client_frame::Frame::Watch(watch)).await?;
        let is_ack = |frame: &_| matches!(frame, server_frame::Frame::WatchAck(_)).then_some(());
        device.expect("a WatchAck", is_ack).await?;
        anyhow::Ok(device)
    };
    let (mut watcher, mut idle) = (watching("team3").await?, open("team4", "phone").await?);
    let (_phone, mut laptop) = (watching("team5").await?, open("team5", "laptop").await?);
    sleep(SETTLING_TIME).await;
    let seq = talk(cluster, GROUP, 1).await?;
    let took = tokio::try_join!(
        arrival(&mut idle, seq),
        arrival(&mut laptop, seq),
        arrival(&mut watcher, seq)
    )?;
    ensure!(
        took.0.max(took.1) < PROMPT && (PROMPT..BUFFERED).contains(&took.2),
        "{took:?}"
    );

    // The watcher drops a live message that overtakes a system message.
    let bot = api(cluster, "bot")?;
    bot.call(v1::AddMembersRequest {
        conversation_id: GROUP.to_owned(),
        member_ids: vec!["new".to_owned()],
    })
    .await?;
    let took = arrival(&mut watcher, talk(cluster, GROUP, 1).await?).await?;
    ensure!(
        took < PROMPT,
        "the message after a system message took {took:?}"
    );

    sleep(BUFFERED).await;
    let seq = talk(cluster, GROUP, 1).await?;
    sleep(PROMPT).await;
    watcher.watch(&[], &[]).await?;
    let took = arrival(&mut watcher, seq).await?;
    ensure!(
        took < PROMPT,
        "a message of a closed conversation took {took:?}"
    );
    Ok(())
}

#[tokio::test]
async fn buffered_deliveries_delay_no_waiting_client_and_survive_their_leader() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut cluster = start("noise").await?;
    let address = cluster.client_addresses()[0].clone();
    let checks = async {
        sleep(SETTLING_TIME).await;
        check_offline_members(&cluster, &address).await?;
        check_devices(&cluster, &address).await
    };
    tokio::select! {
        ended = talk(&cluster, "noise", u32::MAX) => bail!("the load has ended: {ended:?}"),
        checked = checks => checked?,
    }

    // Each node loses its buffer and its kept batches, with and without further messages.
    let mut expected = unread(&address, "team6").await?;
    for (node, afterwards) in cluster.node_ids().into_iter().zip([0, 5, 0]) {
        let buffered = async || {
            Scrape::of(&cluster)
                .await?
                .sum("carillon_deliveries_buffered_total")
        };
        let before = buffered().await?;
        talk(&cluster, GROUP, 90).await?;
        ensure!(buffered().await? > before, "no delivery was buffered");
        ensure!(
            in_buffers(&cluster).await? > 0.0,
            "no node shows its buffered messages"
        );
        cluster.kill9(node).await?;
        cluster.restart(node).await?;
        cluster.wait_all_leaders(Duration::from_secs(30)).await?;
        talk(&cluster, GROUP, afterwards).await?;
        expected += u64::from(90 + afterwards);
        sleep(SETTLING_TIME).await;
        for member in 6..26 {
            let count = unread(&address, &format!("team{member}")).await?;
            ensure!(
                count == expected,
                "member {member} has {count} of {expected} messages"
            );
        }
        cluster
            .wait_preferred_leaders(Duration::from_secs(60))
            .await?;
    }
    sleep(SETTLING_TIME).await;
    ensure!(
        in_buffers(&cluster).await? == 0.0,
        "delivered messages still count"
    );
    Ok(())
}
