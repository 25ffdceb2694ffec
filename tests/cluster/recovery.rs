//! Shards that lost two of their three replicas are recovered from the remaining one. Its data is
//! kept, chat continues, and the lost nodes cannot do harm when they return.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use carillon_client::{AdminClient, Api, text};
use carillon_core::slots::SLOTS;
use carillon_core::{Slot, UserId};
use carillon_proto::admin::{
    CancelDemotionRequest, DemoteRequest, DemotionPhase, NodeState, PlanShardRecoveryRequest,
    Problem, ProblemKind, ShardStatus, UpdateClusterSettingsRequest,
};
use carillon_proto::v1;
use carillon_proto::v1::disconnect::Reason;
use carillon_tests::access::Access;
use carillon_tests::harness::{Cluster, ClusterOptions, RESTART_LIMIT};
use carillon_tests::load::Load;
use carillon_tests::scenario::Scenario;
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use tokio::time::sleep;

use super::archive::archived;
use super::damage::empty_data;
use super::standby::wait_demotion;
use super::tiers::{admin, api};

/// Time limit for the progress of the load.
const PROGRESS_LIMIT: Duration = Duration::from_secs(20);
/// Time limit for all replica moves under load, with the limits of the cluster settings.
const MOVES_LIMIT: Duration = Duration::from_secs(90);
/// Time limit for the recovery of all shards, with nodes that crash meanwhile.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
/// Time after which a holder has told a file of its first use.
const USE_REPORTED_AFTER: Duration = Duration::from_secs(3);
/// Number of uploads among which one is in a given half of the slots.
const UPLOADS_MAX: usize = 30;
const PICTURE: &[u8] = b"a picture";
const SHARDS: u32 = 8;
const REPLICAS: usize = 3;
/// Failpoints of a node that recovers a shard.
const STEPS: [&str; 4] = [
    "node.recovery.begun",
    "raft.recovery.voted",
    "node.recovery.log_begun",
    "node.recovery.recorded",
];

/// Five nodes, so that the meta group keeps its quorum without two of them.
fn scenario() -> Scenario {
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(240);
    scenario.cluster = ClusterOptions {
        nodes: 5,
        shards: SHARDS,
        ..ClusterOptions::default()
    };
    scenario
}

fn nodes_of(shard: &ShardStatus) -> BTreeSet<u64> {
    shard
        .replicas
        .iter()
        .map(|replica| replica.node_id)
        .collect()
}

/// Returns the two nodes that have the most shards in common, and these shards.
async fn worst_pair(cluster: &Cluster) -> Result<([u64; 2], Vec<u32>)> {
    let shards = cluster.shards().await?;
    let nodes = cluster.node_ids();
    let pairs = nodes.iter().flat_map(|node| {
        let others = nodes.iter().filter(move |other| *other > node);
        others.map(move |other| [*node, *other])
    });
    let hit = |pair: &[u64; 2]| -> Vec<u32> {
        let on_both = |shard: &&ShardStatus| {
            let on = nodes_of(shard);
            shard.shard_id != 0 && pair.iter().all(|node| on.contains(node))
        };
        shards
            .iter()
            .filter(on_both)
            .map(|shard| shard.shard_id)
            .collect()
    };
    let worst = pairs.max_by_key(|pair| hit(pair).len());
    let worst = worst.context("there are no pairs")?;
    let hit = hit(&worst);
    ensure!(!hit.is_empty(), "no shard is on {worst:?}");
    Ok((worst, hit))
}

/// Kills the two nodes one after the other. Messages that are acknowledged in between need the
/// remaining replica, so it has everything that was acknowledged before.
async fn lose(cluster: &mut Cluster, load: &Load, lost: [u64; 2]) -> Result<()> {
    // Without rebalancing, the test can tell when all shards are recovered.
    let calm = UpdateClusterSettingsRequest {
        rebalance: Some(false),
        ..UpdateClusterSettingsRequest::default()
    };
    cluster.update_cluster_settings(calm).await?;
    cluster.kill9(lost[0]).await?;
    load.wait_progress_within(PROGRESS_LIMIT).await?;
    cluster.kill9(lost[1]).await
}

/// Marks both nodes lost. Recovery is rejected before that.
async fn mark_all_lost(cluster: &Cluster, lost: [u64; 2], shard: u32) -> Result<()> {
    let early = cluster.recovery(shard).await?;
    // Silence proves no loss, so the advice is the page that says how to prove it.
    let advises = |text| early.blockers.iter().any(|why| why.contains(text));
    ensure!(
        advises("lost-quorum.md") && !advises("mark-lost"),
        "{early:?}"
    );
    let rejected = cluster.recover(shard).await;
    let rejected = rejected
        .expect_err("the killed nodes may return")
        .to_string();
    ensure!(rejected.contains("lost-quorum.md"), "{rejected}");
    for node in lost {
        cluster.mark_lost(node).await?;
    }
    Ok(())
}

/// Requests the recovery of these shards, and retries until it is accepted.
pub async fn recover(cluster: &Cluster, shards: &[u32]) -> Result<()> {
    for shard in shards {
        eventually(RECOVERY_LIMIT, async || cluster.recover(*shard).await).await?;
    }
    Ok(())
}

/// Requests the recovery until it is decided. The node that decides may crash before it answers.
async fn order(cluster: &Cluster, shard: u32) -> Result<()> {
    eventually(RECOVERY_LIMIT, async || {
        match cluster.recover(shard).await {
            Err(error) if format!("{error:#}").contains("is being recovered") => Ok(()),
            // The survivor reaches its failpoint only after the decision.
            Err(_) if !cluster.crashed_ids().is_empty() => Ok(()),
            result => result,
        }
    })
    .await
}

/// Waits until each shard has a leader and all its replicas, all on these nodes.
async fn wait_recovered(cluster: &Cluster, on: &[u64]) -> Result<()> {
    eventually(MOVES_LIMIT, async || {
        for shard in cluster.wait_idle(Duration::ZERO).await? {
            let nodes = nodes_of(&shard);
            let is_whole = nodes.len() == REPLICAS && nodes.iter().all(|node| on.contains(node));
            ensure!(is_whole, "not recovered: {shard:?}");
        }
        Ok(())
    })
    .await
}

/// Two nodes are lost permanently, with their disks.
#[tokio::test(flavor = "multi_thread")]
async fn recovers_shards_after_quorum_loss() {
    scenario()
        .run(async |cluster, load| {
            let (lost, hit) = worst_pair(cluster).await?;
            lose(cluster, load, lost).await?;
            for node in lost {
                let disk = cluster.node(node).data_dir().to_owned();
                cluster.remove(node).await?;
                std::fs::remove_dir_all(disk)?;
            }
            mark_all_lost(cluster, lost, hit[0]).await?;
            let other = (1..=SHARDS).find(|shard| !hit.contains(shard));
            if let Some(other) = other {
                let rejected = cluster.recover(other).await;
                rejected.expect_err("the shard has a quorum");
            }
            recover(cluster, &hit).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await?;
            let left = cluster.node_ids();
            wait_recovered(cluster, &left).await?;
            for node in lost {
                cluster.remove_node(node).await?;
            }
            let events = cluster.events().await?;
            let text = format!("recovery of shard {} started", hit[0]);
            let event = events.iter().find(|event| event.message.contains(&text));
            let event = event.with_context(|| format!("{events:?}"))?;
            ensure!(event.actor == "the tests", "{event:?}");
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}

/// Returns names whose slots belong to the shard.
pub fn names_in(shard: &ShardStatus) -> impl Iterator<Item = String> {
    let slots = shard.slot_first..=shard.slot_last;
    let names = (0..).map(|number| format!("name{number}"));
    names.filter(move |name| slots.contains(&u32::from(Slot::of(name.as_bytes()).0)))
}

/// Uploads files until one has its record in the shard. Returns its address.
async fn upload_in(uploader: &Api, shard: &ShardStatus) -> Result<String> {
    for _ in 0..UPLOADS_MAX {
        let file = uploader.upload("a.png", "image/png", PICTURE.len() as u64, PICTURE);
        let url = file.await?.url;
        if (shard.slot_first..=shard.slot_last).contains(&u32::from(Slot::of(url.as_bytes()).0)) {
            return Ok(url);
        }
    }
    bail!("no upload is in shard {}", shard.shard_id)
}

/// The survivor of a group's shard lacks messages that inboxes in another shard have. It also lacks
/// the only reference to a file, which a message in that other shard uses.
#[tokio::test(flavor = "multi_thread")]
async fn inboxes_and_files_follow_a_shard_that_lost_commands() -> Result<()> {
    let media = tempfile::tempdir()?;
    let mut cluster = Cluster::start(ClusterOptions {
        shards: 2,
        extra_config: super::media::config(media.path()),
        ..scenario().cluster
    })
    .await?;
    let shards = cluster.data_shards().await?;
    let [of_group, of_users] = [&shards[0], &shards[1]].map(nodes_of);
    let survivor = of_group.difference(&of_users).next().copied();
    let survivor = survivor.context("the shards are on the same nodes")?;
    let lost = Vec::from_iter(of_group.into_iter().filter(|node| *node != survivor));
    let group = names_in(&shards[0]).next().context("no name")?;
    let users = Vec::from_iter(names_in(&shards[1]).take(4));
    let users = Vec::from_iter(users.iter().map(String::as_str));
    let [sender, lister, syncer, absent] = [0, 1, 2, 3].map(|user| api(&cluster, users[user]));
    let (sender, lister, syncer, absent) = (sender?, lister?, syncer?, absent?);
    let id = Some(group.as_str().into());
    sender.create_group(id, "group", &users[1..]).await?;
    // Returns the last entry and the unread count in a user's list.
    let row = async |user: &Api| {
        let mut list = user.list_conversations(1, "").await?.conversations;
        let state = list.pop().and_then(|row| row.state).context("no row")?;
        anyhow::Ok((state.last_seq, state.unread))
    };
    let wait_row = async |user: &Api, expected: (u64, u32)| {
        eventually(RECOVERY_LIMIT, async || {
            let seen = row(user).await?;
            ensure!(seen == expected, "the row is {seen:?}, not {expected:?}");
            Ok(())
        })
        .await
    };
    let texts = async |user: &Api| {
        let entries = user.sync(0, 100, Duration::ZERO).await?.entries;
        let messages = entries.into_iter().filter_map(|entry| entry.message);
        let messages = messages.filter(|message| message.system().is_none());
        anyhow::Ok(Vec::from_iter(
            messages.map(|message| message.content().cloned()),
        ))
    };
    let kept = sender.send(group.as_str(), text("kept")).await?.seq;
    let uploader = api(&cluster, "uploader")?;
    let album = names_in(&shards[1]).nth(users.len()).context("no name")?;
    let id = Some(album.as_str().into());
    uploader.create_group(id, "album", &["viewer"]).await?;
    let file = upload_in(&uploader, &shards[0]).await?;
    cluster.check_checksums(RECOVERY_LIMIT).await?;
    cluster.kill9(survivor).await?;
    let picture = super::media::picture(&file, 0);
    uploader.send(album.as_str(), picture).await?;
    // Otherwise the album would still report its use after the recovery. No call shows that.
    sleep(USE_REPORTED_AFTER).await;
    for _ in 0..3 {
        sender.send(group.as_str(), text("lost")).await?;
    }
    wait_row(&absent, (kept + 3, 4)).await?;
    absent.mark_read(group.as_str(), kept + 3).await?;
    for node in &lost {
        cluster.kill9(*node).await?;
    }
    cluster.spawn(survivor)?;
    for node in lost {
        eventually(RECOVERY_LIMIT, async || cluster.mark_lost(node).await).await?;
    }
    recover(&cluster, &[shards[0].shard_id]).await?;

    wait_row(&lister, (kept, 1)).await?;
    assert_eq!(texts(&syncer).await?, [Some(text("kept"))]);
    let new = sender.send(group.as_str(), text("new")).await?.seq;
    assert_eq!(new, kept + 1);
    for (user, unread) in [(&lister, 2), (&syncer, 2), (&absent, 1)] {
        wait_row(user, (new, unread)).await?;
        assert_eq!(texts(user).await?, ["kept", "new"].map(text).map(Some));
    }
    eventually(RECOVERY_LIMIT, async || {
        let download = uploader.download(&file).await;
        download
            .map(drop)
            .context("the file has lost its reference")
    })
    .await
}

/// The shard has a filter that the surviving replica of the meta group lacks.
#[tokio::test(flavor = "multi_thread")]
async fn recovered_meta_group_gets_the_latest_filters() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions {
        shards: 1,
        replication_factor: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let survivor = nodes_of(&cluster.data_shards().await?[0]).pop_first();
    let survivor = survivor.context("the shard has no replica")?;
    for node in cluster.node_ids() {
        if node != survivor {
            cluster.kill9(node).await?;
        }
    }
    cluster
        .wait_problem(|problem| problem.kind() == ProblemKind::MetaGroupUnavailable)
        .await?;
    let address = &cluster.node(survivor).addresses().client;
    let moderator = Access::default().target(address)?.moderation();
    let filter = v1::Filter {
        pattern: Some(v1::filter::Pattern::Word("ass".to_owned())),
        action: v1::filter::Action::Reject.into(),
    };
    let request = v1::UpdateFiltersRequest {
        filters: vec![filter],
        ..Default::default()
    };
    let request = rpc::within(request, rpc::CALL_LIMIT);
    let updated = moderator.clone().update_filters(request).await;
    ensure!(updated.is_err(), "the meta group has published the filter");
    recover(&cluster, &[0]).await?;
    // Unlike `GetFilters`, this call publishes nothing.
    eventually(RECOVERY_LIMIT, async || {
        let request = v1::TestFiltersRequest {
            text: "ass".to_owned(),
            filters: Vec::new(),
        };
        let tested = moderator.clone().test_filters(request).await?.into_inner();
        ensure!(
            tested.rejected,
            "the node has the old filters; the update had {updated:?}"
        );
        Ok(())
    })
    .await
}

/// Both lost nodes return with their disks at the same time. Together they are a majority of the
/// old replicas, and must not act as one.
#[tokio::test(flavor = "multi_thread")]
async fn returning_lost_nodes_cannot_form_old_quorum() {
    scenario()
        .run(async |cluster, load| {
            let (lost, hit) = worst_pair(cluster).await?;
            lose(cluster, load, lost).await?;
            mark_all_lost(cluster, lost, hit[0]).await?;
            recover(cluster, &hit).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await?;
            cluster.spawn_all()?;
            for node in lost {
                cluster.wait_ready(node, RESTART_LIMIT).await?;
                let asks = |problem: &Problem| problem.action.contains(&format!("uncordon {node}"));
                cluster.wait_problem(asks).await?;
                let log = cluster.node(node).log_text();
                ensure!(
                    !log.contains("replica deleted"),
                    "node {node} has not waited"
                );
                cluster.set_node_state(node, NodeState::Active).await?;
                cluster
                    .wait_log(node, "replica deleted", RESTART_LIMIT)
                    .await?;
            }
            wait_recovered(cluster, &cluster.node_ids()).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}

/// The node that recovers a shard crashes at each step, and continues after each restart.
#[tokio::test(flavor = "multi_thread")]
async fn shard_recovery_survives_crash_at_each_step() {
    scenario()
        .run(async |cluster, load| {
            let (lost, hit) = worst_pair(cluster).await?;
            let left: Vec<u64> = cluster.node_ids();
            let left = left.into_iter().filter(|node| !lost.contains(node));
            let left: Vec<u64> = left.collect();
            lose(cluster, load, lost).await?;
            mark_all_lost(cluster, lost, hit[0]).await?;
            for node in lost {
                cluster.remove(node).await?;
            }
            let survivor = cluster.recovery(hit[0]).await?.survivor_node_id;
            ensure!(left.contains(&survivor), "node {survivor}");
            cluster.kill9(survivor).await?;
            for (number, step) in STEPS.iter().enumerate() {
                cluster.arm(&[survivor], step)?;
                cluster.spawn(survivor)?;
                if number == 0 {
                    order(cluster, hit[0]).await?;
                }
                // After a restart the recovery continues automatically, up to the next failpoint.
                let status = cluster.wait_exit(survivor, RESTART_LIMIT).await;
                status.with_context(|| format!("{step} was not reached"))?;
            }
            cluster.restart(survivor).await?;
            recover(cluster, &hit[1..]).await?;
            wait_recovered(cluster, &left).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}

/// Two of three nodes are lost, and with them the meta group. The survivor restarts, too.
#[tokio::test(flavor = "multi_thread")]
async fn one_survivor_recovers_the_cluster_and_fences_the_others() {
    let mut scenario = Scenario::standard();
    (scenario.cluster.shards, scenario.limit) = (2, Duration::from_secs(240));
    let run = scenario.run(async |cluster, load| {
        let before = cluster.overview(1).await?;
        // The old leader keeps its id, so its last entry looks like that of a recovery.
        let survivor = before.meta_leader_node_id;
        let lost = [survivor % 3 + 1, (survivor + 1) % 3 + 1];
        cluster.kill9(lost[0]).await?;
        load.wait_progress_within(PROGRESS_LIMIT).await?;
        // Like a machine without power, it does not even reject connections.
        cluster.pause(lost[1])?;
        cluster.kill9(survivor).await?;
        cluster.spawn(survivor)?;
        let advice = cluster
            .wait_problem(|problem| problem.kind() == ProblemKind::MetaGroupUnavailable)
            .await?;
        // The survivor cannot tell this from being cut off.
        ensure!(!advice.action.contains("recover-cluster"), "{advice:?}");
        let admin = AdminClient::new(&[cluster.node(survivor).addresses().client.clone()])?;
        let request = PlanShardRecoveryRequest { shard_id: 0 };
        admin.call(request).await?;
        recover(cluster, &[0, 1]).await?;
        let user = (0..).map(|number| format!("user{number}"));
        let mut user =
            user.filter(|user| UserId::copied(user).is_ok_and(|id| id.slot().0 < SLOTS / 2));
        let (user, address) = (
            user.next().context("no user")?,
            &cluster.node(survivor).addresses().client,
        );
        let open = async || Session::open(address, &user, "phone", None).await;
        let (mut session, _) = eventually(RECOVERY_LIMIT, open).await?;
        recover(cluster, &[2]).await?;
        ensure!(session.disconnect().await?.reason() == Reason::HistoryChanged);
        cluster.wait_ready(survivor, RESTART_LIMIT).await?;
        load.wait_progress_within(PROGRESS_LIMIT).await?;
        let after = cluster.overview(survivor).await?;
        ensure!(after.history_generation != before.history_generation);
        // Together they would be a majority of the old meta group and of the old shards.
        cluster.resume(lost[1])?;
        cluster.wait_exit(lost[1], RESTART_LIMIT).await?;
        for old in lost {
            empty_data(cluster.node(old).data_dir())?;
        }
        cluster.spawn_all()?;
        for old in lost {
            let new = eventually(MOVES_LIMIT, async || cluster.rebuilt_id(old).await).await?;
            cluster.renumber(old, new);
        }
        wait_recovered(cluster, &cluster.node_ids()).await
    });
    run.await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_that_loses_its_quorum_during_a_split_is_recovered() -> Result<()> {
    // The survivor lacks the entry of the split, or has applied it.
    for point in [None, Some("shard.split_applied")] {
        let mut options = ClusterOptions::default();
        (options.nodes, options.shards) = (5, 1);
        let mut cluster = Cluster::start(options).await?;
        send_to_many_slots(&cluster, 1).await?;
        let nodes = Vec::from_iter(nodes_of(&cluster.data_shards().await?[0]));
        let lost = [nodes[1], nodes[2]];
        cluster.transfer(1, nodes[0]).await?;
        if let Some(point) = point {
            cluster.arm(&lost, point)?;
            cluster.split(1).await?;
        }
        for node in lost {
            match point {
                Some(_) => drop(cluster.wait_exit(node, RESTART_LIMIT).await?),
                None => cluster.kill9(node).await?,
            }
        }
        cluster.disarm()?;
        cluster.split(1).await?;
        for node in lost {
            cluster.mark_lost(node).await?;
        }
        recover(&cluster, &[1]).await?;
        wait_recovered(&cluster, &cluster.up_ids()).await?;
        ensure!(cluster.data_shards().await?.len() == 2);
        send_to_many_slots(&cluster, 2).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn survivor_that_has_missed_a_split_and_a_change_of_the_role_is_recovered() -> Result<()> {
    let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut options = archived(&store, &cold);
    (options.nodes, options.shards) = (5, 1);
    let mut cluster = Cluster::start(options).await?;
    send_to_many_slots(&cluster, 1).await?;
    let nodes = Vec::from_iter(nodes_of(&cluster.data_shards().await?[0]));
    admin(&cluster)?.call(DemoteRequest {}).await?;
    wait_demotion(&admin(&cluster)?, Some(DemotionPhase::Demoted)).await?;
    cluster.stop_gracefully(nodes[0]).await?;
    admin(&cluster)?
        .call(CancelDemotionRequest::default())
        .await?;
    wait_demotion(&admin(&cluster)?, None).await?;
    cluster.split(1).await?;
    eventually(RECOVERY_LIMIT, async || {
        ensure!(cluster.data_shards().await?.len() == 2);
        Ok(())
    })
    .await?;
    for node in &nodes[1..] {
        cluster.kill9(*node).await?;
    }
    cluster.spawn(nodes[0])?;
    for node in &nodes[1..] {
        eventually(RECOVERY_LIMIT, async || cluster.mark_lost(*node).await).await?;
    }
    recover(&cluster, &[1]).await?;
    wait_recovered(&cluster, &cluster.up_ids()).await?;
    send_to_many_slots(&cluster, 2).await?;
    cluster.check_checksums(RESTART_LIMIT).await
}

/// Sends a message to each of some conversations, and checks the `seq` that it gets.
async fn send_to_many_slots(cluster: &Cluster, seq: u64) -> Result<()> {
    let ann = api(cluster, "ann")?;
    for chat in (0..8).map(|number| format!("direct:ann,user{number}")) {
        let sent = ann.send(chat.as_str(), text("hello")).await?;
        ensure!(sent.seq == seq, "{chat} continues with {}", sent.seq);
    }
    Ok(())
}
