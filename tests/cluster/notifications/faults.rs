//! Notifications while providers hang or fail, a channel keeps the nodes busy, shards split, and a
//! leader is killed.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{ConversationId, SentMessage, text};
use carillon_core::UserId;
use carillon_proto::v1::{ConversationKind, notification::Kind};
use carillon_tests::eventually;
use carillon_tests::harness::{ClockFault, ClusterOptions, is_simulated};
use carillon_tests::push::{Answer, FakeDevice, FakeProviders, Provider};
use tokio::time::{Instant, sleep};

use super::{
    CHANNEL, DELAY, NOTIFIED_LIMIT, PUBLISHER, QUIET, Setup, about, case, has_only, notified,
    summary,
};
use crate::counts::Scrape;

/// Each node leads one shard.
const SHARDS: u32 = 3;
/// The value of `push.sends_per_s`.
const SENDS_PER_S: usize = 50;
/// Each node needs 13 s for its part of these.
const SUBSCRIBERS: usize = 2_000;
/// Maximum number of log entries for a post that notifies one of them. To tell all takes over 30.
const POST_ENTRIES_MAX: f64 = 20.0;
/// More users on each node than a destination may have requests in flight at first.
const HANGING_USERS: usize = 60;
/// Enough users to be in both halves of each shard.
const SPLIT_USERS: usize = 24;
/// Maximum time by which other work delays a notification.
const LATENESS_MAX: Duration = Duration::from_secs(3);
/// Time limit until a notification arrives that was retried for some seconds.
const RETRIED_LIMIT: Duration = Duration::from_secs(70);
/// Time limit for a split, and until the preferred nodes lead.
const OPERATION_LIMIT: Duration = Duration::from_secs(30);
/// Number of messages during the outage of a provider, and the pause after each.
const OUTAGE_MESSAGES: usize = 200;
const OUTAGE_PAUSE: Duration = Duration::from_millis(30);
const HOUR_MS: i64 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn notifications_survive_faults_and_bursts() -> Result<()> {
    let options = ClusterOptions {
        shards: SHARDS,
        ..ClusterOptions::default()
    };
    let fields = format!("sends_per_s = {SENDS_PER_S}");
    let mut setup = Setup::start(FakeProviders::start().await?, &fields, options).await?;
    setup
        .cluster
        .wait_preferred_leaders(OPERATION_LIMIT)
        .await?;
    let mut failures = vec![
        // It comes first, because it counts all log entries.
        case("members without targets cost no entry", no_targets(&setup)).await,
        case("a hanging provider delays no other", hanging(&setup)).await,
        case("a channel delays no direct message", burst(&setup)).await,
        case("pending notifications survive splits", splits(&setup)).await,
    ];
    // It comes last, because it changes the clocks and leaves a node down.
    failures.push(
        case(
            "an outage ends with the newest messages",
            outage(&mut setup),
        )
        .await,
    );
    setup.finish(failures).await
}

/// Creates a group. Returns its members, and a target of each.
async fn group_with_targets(
    setup: &Setup,
    group: &str,
    (count, provider): (usize, Provider),
) -> Result<(Vec<String>, Vec<FakeDevice>)> {
    let users: Vec<String> = (0..count)
        .map(|number| format!("{group}{number}"))
        .collect();
    let members: Vec<&str> = users.iter().map(String::as_str).collect();
    let owner = setup.user("owner")?;
    owner.create_group(Some(group.into()), "", &members).await?;
    let mut targets = Vec::new();
    for user in &users {
        targets.push(setup.target(user, "phone", provider).await?);
    }
    Ok((users, targets))
}

async fn say(setup: &Setup, group: &str) -> Result<SentMessage> {
    Ok(setup.user("owner")?.send(group, text("hello")).await?)
}

async fn all_notified(targets: &[FakeDevice], sent: &SentMessage, limit: Duration) -> Result<()> {
    let deadline = Instant::now() + limit;
    for target in targets {
        notified(
            target,
            &about(Kind::Message, sent),
            deadline - Instant::now(),
        )
        .await?;
    }
    Ok(())
}

/// Checks that a direct message notifies a target in time.
async fn is_prompt(setup: &Setup, user: &str, target: &FakeDevice) -> Result<()> {
    let sent = setup.greet("ann", user).await?;
    let expected = about(Kind::Message, &sent);
    let arrived = notified(target, &expected, DELAY + LATENESS_MAX).await;
    arrived.context("a direct message is late").map(drop)
}

async fn hanging(setup: &Setup) -> Result<()> {
    let (group, provider) = ("hanging", Provider::OtherWebPush);
    let (users, hanging) = group_with_targets(setup, group, (HANGING_USERS, provider)).await?;
    let mut working = Vec::new();
    for user in &users {
        working.push(setup.target(user, "tablet", Provider::Fcm).await?);
    }
    let browser = setup
        .target("bob.web", "browser", Provider::WebPush)
        .await?;
    setup.providers.answer(provider, Answer::Hang);
    let sent = say(setup, group).await?;
    let others = all_notified(&working, &sent, DELAY + LATENESS_MAX).await;
    others.context("the other targets of the same users are late")?;
    is_prompt(setup, "bob.web", &browser).await?;
    setup.providers.answer(provider, Answer::Accept);
    let retried = all_notified(&hanging, &sent, RETRIED_LIMIT).await;
    retried.context("after the provider has recovered")?;
    let once = [about(Kind::Message, &sent)];
    working
        .iter()
        .try_for_each(|target| has_only(target, &once))
}

async fn no_targets(setup: &Setup) -> Result<()> {
    let (owner, channel) = (setup.user(PUBLISHER)?, "letters");
    let members = (0..SUBSCRIBERS).map(|number| UserId::copied(&format!("reader{number}")));
    let mut members: Vec<UserId> = members.collect::<Result<_, _>>()?;
    // A pass has this order, so the notification of the last member shows that it is nearly over.
    members.sort_by_key(|user| user.slot().0.reverse_bits());
    let last = members[SUBSCRIBERS - 1].as_str();
    let phone = setup.target(last, "phone", Provider::Fcm).await?;
    let (kind, ids) = (
        ConversationKind::Channel,
        members.iter().map(UserId::to_string),
    );
    owner
        .create_conversation(kind, Some(channel.into()), channel, &[])
        .await?;
    owner.add_many_members(channel, ids, |_| {}).await?;
    // The members join with entries of their own.
    sleep(QUIET).await;
    let entries = async || {
        Scrape::of(&setup.cluster)
            .await?
            .sum("carillon_entries_proposed_total")
    };
    let before = entries().await?;
    let post = owner.send(channel, text("news")).await?;
    notified(&phone, &about(Kind::Message, &post), RETRIED_LIMIT).await?;
    let count = entries().await? - before;
    println!("the post took {count} entries");
    ensure!(count <= POST_ENTRIES_MAX, "the post took {count} entries");
    Ok(())
}

async fn burst(setup: &Setup) -> Result<()> {
    // Bob has the subscribers' provider, and their limits.
    let phone = setup.target("bob.burst", "phone", Provider::Fcm).await?;
    let targets = setup.fill_channel(SUBSCRIBERS, &[Provider::Fcm]).await?;
    let before = setup.providers.accepted();
    let post = setup.user(PUBLISHER)?.send(CHANNEL, text("news")).await?;
    setup.wait_accepted(before + 1, NOTIFIED_LIMIT).await?;
    let began = Instant::now();
    is_prompt(setup, "bob.burst", &phone).await?;
    let all = before + SUBSCRIBERS + 1;
    setup.wait_accepted(all, RETRIED_LIMIT).await?;
    // A node may send the notifications of one second at once, and the test sees the first late.
    let (took, least_s) = (
        began.elapsed(),
        SUBSCRIBERS / (SHARDS as usize * SENDS_PER_S) - 2,
    );
    ensure!(
        took >= Duration::from_secs(least_s as u64),
        "the nodes exceed push.sends_per_s: all were sent in {took:?}"
    );
    let others = targets.iter().filter(|target| target.received().len() != 1);
    let others = others.count();
    ensure!(others == 0, "{others} subscribers got none, or several");
    for target in targets.iter().step_by(SUBSCRIBERS / 10) {
        let found = notified(target, &about(Kind::Message, &post), Duration::ZERO).await?;
        ensure!(found.badge == Some(1), "{found:?}");
    }
    Ok(())
}

async fn splits(setup: &Setup) -> Result<()> {
    let (cluster, group) = (&setup.cluster, "split");
    let (_, targets) = group_with_targets(setup, group, (SPLIT_USERS, Provider::Apns)).await?;
    for target in &targets {
        target.answer(Answer::Error(429, "TooManyRequests"));
    }
    let pending = say(setup, group).await?;
    eventually(NOTIFIED_LIMIT, async || {
        let has_attempt = |target: &FakeDevice| !target.received().is_empty();
        ensure!(targets.iter().all(has_attempt), "a target got no attempt");
        Ok(())
    })
    .await?;
    let shards = cluster.data_shards().await?;
    for (count, shard) in (shards.len() + 1..).zip(&shards) {
        cluster.split(shard.shard_id).await?;
        cluster.wait_split(count, OPERATION_LIMIT).await?;
    }
    for target in &targets {
        target.answer(Answer::Accept);
    }
    let survived = all_notified(&targets, &pending, RETRIED_LIMIT).await;
    survived.context("the message from before the splits")?;
    let later = say(setup, group).await?;
    let arrived = all_notified(&targets, &later, RETRIED_LIMIT).await;
    arrived.context("the message after the splits")
}

/// The target uses Web Push, whose JWT stays valid when only the clocks of the nodes jump.
async fn outage(setup: &mut Setup) -> Result<()> {
    let (bob, provider) = ("bob.outage", Provider::WebPush);
    let browser = setup.target(bob, "browser", provider).await?;
    setup.providers.answer(provider, Answer::Error(503, ""));
    let mut senders = Vec::new();
    for sender in ["ann", "cy", "di"] {
        senders.push((setup.user(sender)?, ConversationId::direct(sender, bob)));
    }
    let mut sent = Vec::new();
    for (api, direct) in senders.iter().cycle().take(OUTAGE_MESSAGES) {
        sent.push(api.send(direct, text("hello")).await?);
        sleep(OUTAGE_PAUSE).await;
    }
    let [.., first, second, read] = sent.as_slice() else {
        unreachable!("each conversation has messages");
    };

    // The heartbeats of a whole hour would cost more CPU time than all other cases.
    let skipped_ms = if is_simulated() { HOUR_MS } else { 0 };
    if skipped_ms > 0 {
        let (cluster, fault) = (&mut setup.cluster, ClockFault::shifted(skipped_ms));
        let ids = cluster.node_ids();
        ids.iter().try_for_each(|id| cluster.pause(*id))?;
        ids.iter()
            .try_for_each(|id| cluster.set_clock(*id, fault))?;
        ids.iter().try_for_each(|id| cluster.resume(*id))?;
    }
    eventually(RETRIED_LIMIT, async || {
        let last = browser.received().pop().context("no attempt")?;
        let last = browser.keys.decrypt(&last.payload)?;
        let is_late = last.created_at_ms >= read.sent_at_ms + skipped_ms;
        ensure!(is_late, "the retries have ended with {last:?}");
        Ok(())
    })
    .await?;

    setup.read(bob, read).await?;
    let slot = u32::from(UserId::copied(bob)?.slot().0);
    let leader = eventually(OPERATION_LIMIT, async || {
        let shards = setup.cluster.wait_idle(Duration::ZERO).await?;
        let shard = shards.iter().find(|shard| slot <= shard.slot_last);
        Ok(shard.context("no shard has Bob's slot")?.leader_node_id)
    });
    let leader = leader.await?;
    setup.cluster.kill9(leader).await?;
    setup.providers.answer(provider, Answer::Accept);
    let expected = [about(Kind::Message, first), about(Kind::Message, second)];
    for one in &expected {
        notified(&browser, one, RETRIED_LIMIT).await?;
    }
    sleep(QUIET).await;
    // After a leader has changed, a notification may come twice.
    let found: Vec<_> = browser.notifications()?.iter().map(summary).collect();
    let is_right = found.iter().all(|one| expected.contains(one));
    ensure!(is_right, "Bob has {found:?}, not only {expected:?}");
    Ok(())
}
