//! Users find new messages within seconds, and only those that they may read. This holds after all
//! nodes were killed, after the loss of the index, and for messages in the cold tier.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::proto as v1;
use carillon_client::{Api, BackendClient, Credentials, Range, text};
use carillon_proto::admin::PassKind;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, FAILPOINTS, http_get};
use carillon_tests::load::seed;
use futures_util::future::try_join_all;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::erasure::deadline::wait_for_pass;
use super::tiers::{self, api, wait_offloaded};

/// The target is two seconds. A busy machine may need longer.
const FOUND_LIMIT: Duration = Duration::from_secs(20);
/// The lag of an index above which searches are incomplete.
const REPORTED_LAG: Duration = Duration::from_secs(10);
/// A little more than the time before its watermark from which a restarted node reads.
const REREAD: Duration = Duration::from_secs(11);
const START_LIMIT: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PEOPLE: [&str; 4] = ["ann", "bea", "cem", "dov"];
const GROUPS: [&str; 3] = ["team", "club", "crew"];
const WORDS: [&str; 5] = ["apple", "brick", "cloud", "drum", "eagle"];
/// Rounds of random actions, and actions in each. After each round, the test compares what users
/// find with what they can read.
const ROUNDS: usize = 8;
const STEPS: usize = 25;

fn options(cold: &TempDir) -> ClusterOptions {
    let mut options = tiers::options(cold);
    options.extra_config.push_str("\n[search]\n");
    options
}

async fn start_one_shard() -> Result<Cluster> {
    Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        extra_config: "\n[search]\n".to_owned(),
        ..ClusterOptions::default()
    })
    .await
}

async fn page(api: &Api, query: &str, token: &str, size: u32) -> Result<v1::SearchResponse> {
    let request = v1::SearchRequest {
        query: query.to_owned(),
        page_token: token.to_owned(),
        page_size: size,
        ..v1::SearchRequest::default()
    };
    Ok(api.call(request).await?)
}

/// Returns the hits as `conversation/seq`, newest first.
async fn found(api: &Api, query: &str) -> Result<Vec<String>> {
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        let found = page(api, query, &token, 7).await?;
        let messages = found.hits.into_iter().filter_map(|hit| hit.message);
        all.extend(messages.map(|message| format!("{}/{}", message.conversation_id, message.seq)));
        token = found.next_page_token;
        if token.is_empty() {
            return Ok(all);
        }
    }
}

/// Waits until the search returns exactly the expected messages.
async fn finds(api: &Api, query: &str, expected: &[&str]) -> Result<()> {
    eventually(FOUND_LIMIT, async || {
        let now = found(api, query).await.expect("the search succeeds");
        ensure!(now == expected, "{query:?} finds {now:?}, not {expected:?}");
        Ok(())
    })
    .await
}

async fn kill_all(cluster: &mut Cluster, forget: bool, failpoints: &str) -> Result<()> {
    cluster.kill_all().await?;
    for node in cluster.node_ids() {
        if forget {
            std::fs::remove_dir_all(cluster.node(node).data_dir().join("search"))?;
        }
        let env = &mut cluster.options_of(node).env;
        env.insert(FAILPOINTS.to_owned(), failpoints.to_owned());
    }
    cluster.spawn_all()?;
    cluster.wait_all_ready(START_LIMIT).await?;
    cluster.wait_all_leaders(START_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn search_returns_only_messages_user_may_read() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let mut cluster = Cluster::start(options(&cold)).await?;
    let (ann, bea, cem) = (
        api(&cluster, "ann")?,
        api(&cluster, "bea")?,
        api(&cluster, "cem")?,
    );
    ann.create_group(Some("team".into()), "Team", &["bea"])
        .await?;
    ann.send("team", text("The Café opens at nine")).await?;
    ann.send("team", text("no coffee for the others")).await?;
    bea.send("direct:bea,cem", text("a secret café in 北京市"))
        .await?;
    finds(&ann, "cafe", &["team/2"]).await?;
    finds(&bea, "cafe", &["direct:bea,cem/1", "team/2"]).await?;
    finds(&bea, "北京", &["direct:bea,cem/1"]).await?;
    finds(&cem, "from:bea caf*", &["direct:bea,cem/1"]).await?;
    finds(&cem, "opens", &[]).await?;
    let shown = page(&ann, "opens nine", "", 0).await?;
    let hit = shown.hits.first().context("there is no hit")?;
    let words = hit.ranges.iter();
    let words = words.map(|range| &hit.snippet[range.start as usize..range.end as usize]);
    ensure!(words.collect::<Vec<_>>() == ["opens", "nine"], "{hit:?}");

    // The application backend finds the messages of all users.
    let server = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    for (conversation, expected) in [("", 2), ("team", 1), ("direct:bea,cem", 1)] {
        let request = v1::SearchRequest {
            query: "cafe".to_owned(),
            conversation_id: conversation.to_owned(),
            ..v1::SearchRequest::default()
        };
        let found = server.call(request).await?;
        ensure!(found.hits.len() == expected, "{conversation}: {found:?}");
    }

    // New members find earlier messages only if the group allows it. Former members find nothing.
    ann.edit_message("team", 3, text("tea for the others"))
        .await?;
    finds(&ann, "coffee", &[]).await?;
    finds(&ann, "tea", &["team/3"]).await?;
    ann.delete_message("team", 2).await?;
    finds(&ann, "cafe", &[]).await?;
    finds(&bea, "cafe", &["direct:bea,cem/1"]).await?;
    cem.call(hide("direct:bea,cem", Vec::new(), 1)).await?;
    finds(&cem, "secret", &[]).await?;
    finds(&bea, "secret", &["direct:bea,cem/1"]).await?;
    ann.remove_members("team", &["bea"]).await?;
    finds(&bea, "tea", &[]).await?;
    finds(&ann, "\"tea (for :-)", &["team/3"]).await?;
    finds(&ann, "tea after:2020", &["team/3"]).await?;
    finds(&ann, "tea before:2020", &[]).await?;
    for (query, time_zone, reason) in [
        ("tea ".repeat(65), "Europe/Berlin", "TOO_LARGE"),
        ("tea".to_owned(), "Europe/Atlantis", "INVALID_TIME_ZONE"),
    ] {
        let request = v1::SearchRequest {
            query,
            time_zone: time_zone.to_owned(),
            ..v1::SearchRequest::default()
        };
        let rejected = ann
            .call(request)
            .await
            .err()
            .context("an invalid request was accepted")?;
        ensure!(rejected.reason() == Some(reason), "{rejected}");
    }
    let elsewhere = v1::SearchRequest {
        query: "tea".to_owned(),
        conversation_id: "team".to_owned(),
        ..v1::SearchRequest::default()
    };
    let rejected = cem
        .call(elsewhere)
        .await
        .err()
        .context("a non-member could search the group")?;
    ensure!(
        rejected.reason() == Some("CONVERSATION_NOT_FOUND"),
        "{rejected}"
    );

    // Messages acknowledged just before all nodes are killed are found afterwards.
    let mut sent = Vec::new();
    for number in 0..30 {
        let new = ann
            .send("team", text(format!("biscuit no. {number}")))
            .await?;
        sent.insert(0, format!("team/{}", new.seq));
    }
    let sent: Vec<&str> = sent.iter().map(String::as_str).collect();
    for is_lost in [false, true] {
        kill_all(&mut cluster, is_lost, "").await?;
        finds(&ann, "biscuit", &sent).await?;
        finds(&ann, "cafe OR tea", &["team/3"]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_messages_in_cold_tier() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let mut cluster = Cluster::start(options(&cold)).await?;
    tiers::import(&cluster).await?;
    let bo = api(&cluster, "bo")?;
    wait_offloaded(&cluster).await?;
    finds(&bo, "message 77", &["history/77"]).await?;
    // With the index rebuilt from the object store.
    kill_all(&mut cluster, true, "").await?;
    finds(&bo, "message 77", &["history/77"]).await?;
    finds(&bo, "message 2999", &["history/2999"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_index_gets_the_newest_messages_first_and_continues_after_a_restart() -> Result<()> {
    let mut cluster = start_one_shard().await?;
    tiers::import(&cluster).await?;
    let bo = api(&cluster, "bo")?;
    let sent = bo.send(tiers::GROUP, text("today")).await?;
    let newest = format!("history/{}", sent.seq);

    // Each slot takes a second in each round, so the old years come much later.
    kill_all(&mut cluster, true, "search.history=delay(1000)").await?;
    finds(&bo, "today", &[&newest]).await?;
    let before = wait_for_pass(&cluster, PassKind::IndexMessages, |pass| pass.percent > 0).await?;
    finds(&bo, "message 77", &[]).await?;

    kill_all(&mut cluster, false, "search.history=error").await?;
    let after = wait_for_pass(&cluster, PassKind::IndexMessages, |pass| {
        !pass.error.is_empty()
    })
    .await?;
    ensure!(
        after.percent >= before.percent,
        "{before:?} became {after:?}"
    );
    finds(&bo, "today", &[&newest]).await?;

    kill_all(&mut cluster, false, "").await?;
    finds(&bo, "message 77", &["history/77"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn long_catch_up_keeps_its_progress_after_a_crash() -> Result<()> {
    const MISSED: usize = 12;
    let mut cluster = start_one_shard().await?;
    let al = api(&cluster, "al")?;
    al.send("direct:al,al", text("before")).await?;
    finds(&al, "before", &["direct:al,al/1"]).await?;
    kill_all(&mut cluster, false, "search.commit=error").await?;
    for number in 0..MISSED {
        al.send(format!("direct:al,user{number}"), text("missed"))
            .await?;
    }
    cluster.flush_shard(1, 1).await?;

    kill_all(&mut cluster, false, "search.catch_up=delay(2000)").await?;
    let some = eventually(FOUND_LIMIT, async || {
        let count = found(&al, "missed").await?.len();
        ensure!((1..MISSED).contains(&count), "{count} are found");
        Ok(count)
    })
    .await?;
    kill_all(&mut cluster, false, "search.catch_up=error").await?;
    ensure!(
        found(&al, "missed").await?.len() >= some,
        "the progress is lost"
    );

    kill_all(&mut cluster, false, "").await?;
    eventually(FOUND_LIMIT, async || {
        ensure!(found(&al, "missed").await?.len() == MISSED);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_messages_offloaded_just_before_crash() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let mut cluster = Cluster::start(options(&cold)).await?;
    let al = api(&cluster, "al")?;
    al.create_group(Some("first".into()), "First", &[]).await?;
    al.send("first", text("something".to_owned())).await?;
    finds(&al, "something", &["first/2"]).await?;
    // From now on the indexes store nothing on disk.
    kill_all(&mut cluster, false, "search.commit=error").await?;
    tiers::import(&cluster).await?;
    wait_offloaded(&cluster).await?;
    // Flush the log, so that it does not replay the messages into the index.
    for shard in cluster.shards().await? {
        for replica in &shard.replicas {
            cluster.flush_shard(shard.shard_id, replica.node_id).await?;
        }
    }
    kill_all(&mut cluster, false, "").await?;
    finds(&al, "message 77", &["history/77"]).await?;
    finds(&al, "message 2999", &["history/2999"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_messages_sent_while_the_index_could_not_be_written() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 2,
        replication_factor: 1,
        ..options(&cold)
    })
    .await?;
    let al = api(&cluster, "al")?;
    al.create_group(Some("team".into()), "Team", &[]).await?;
    al.send("team", text("note before")).await?;
    finds(&al, "note", &["team/2"]).await?;
    let index = cluster.node(1).data_dir().join("search");
    let aside = index.with_extension("aside");
    std::fs::rename(&index, &aside)?;
    al.send("team", text("note during")).await?;
    cluster
        .wait_log(1, "cannot update search index", FOUND_LIMIT)
        .await?;
    std::fs::rename(&aside, &index)?;
    al.send("team", text("note after")).await?;
    finds(&al, "note", &["team/4", "team/3", "team/2"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn search_is_incomplete_while_the_index_lags() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let mut cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        ..options(&cold)
    })
    .await?;
    let al = api(&cluster, "al")?;
    al.create_group(Some("team".into()), "Team", &[]).await?;
    let answers = async |hits: usize, incomplete: bool| {
        eventually(REPORTED_LAG + FOUND_LIMIT, async || {
            let found = page(&al, "note", "", 1).await.expect("the search succeeds");
            let is_expected = (found.hits.len(), found.incomplete) == (hits, incomplete);
            ensure!(is_expected, "{found:?}");
            Ok(())
        })
        .await
    };
    // An index without a first commit is incomplete at once, whatever its lag.
    al.send("team", text("first")).await?;
    finds(&al, "first", &["team/2"]).await?;
    kill_all(&mut cluster, false, "search.commit=error").await?;
    al.send("team", text("note")).await?;
    answers(0, true).await?;
    let http = &cluster.node(1).addresses().http;
    let (_, metrics) = http_get(http, "/metrics", FOUND_LIMIT).await?;
    let mut lines = metrics.lines();
    let lag_s = lines.find_map(|line| line.strip_prefix("carillon_search_index_lag_seconds "));
    let lag_s: f64 = lag_s.context("the metric is missing")?.parse()?;
    assert!(lag_s >= REPORTED_LAG.as_secs_f64(), "{lag_s}");
    kill_all(&mut cluster, false, "").await?;
    answers(1, false).await
}

/// The order shows that the indexer is shared: a later message is found before an earlier one.
#[tokio::test(flavor = "multi_thread")]
async fn burst_of_long_texts_does_not_hold_back_messages_of_others() -> Result<()> {
    const BURST: usize = 150;
    let mut cluster = start_one_shard().await?;
    // Slow commits keep the backlog from ending before the searches, however fast the machine is.
    kill_all(&mut cluster, false, "search.commit=delay(3000)").await?;
    let (eve, bob) = (api(&cluster, "eve")?, api(&cluster, "bob")?);
    eve.create_group(Some("team".into()), "Team", &["bob"])
        .await?;
    bob.send("team", text("first")).await?;
    finds(&bob, "first", &["team/2"]).await?;
    let long = format!("burst{}", " ".repeat(60_000) + "end");
    try_join_all((0..BURST).map(|_| eve.send("team", text(&long)))).await?;
    let last = bob.send("team", text("last")).await?;
    finds(&bob, "last", &[&format!("team/{}", last.seq)]).await?;
    let early = page(&bob, "burst", "", BURST as u32).await?.hits.len();
    ensure!(early < BURST, "the whole burst was indexed first");

    // The backlog is in memory. Its messages survive its loss, also after much later commits.
    sleep(REREAD).await;
    for word in ["later", "latest"] {
        let sent = bob.send("team", text(word)).await?;
        finds(&bob, word, &[&format!("team/{}", sent.seq)]).await?;
    }
    kill_all(&mut cluster, false, "").await?;
    let all: Vec<String> = (3..last.seq)
        .rev()
        .map(|seq| format!("team/{seq}"))
        .collect();
    finds(
        &bob,
        "burst",
        &Vec::from_iter(all.iter().map(String::as_str)),
    )
    .await
}

/// A slow cycle sees the shard at a later time than the changes that it indexes.
#[tokio::test(flavor = "multi_thread")]
async fn messages_sent_during_slow_cycle_are_found_after_crash() -> Result<()> {
    let mut cluster = start_one_shard().await?;
    let ann = api(&cluster, "ann")?;
    ann.create_group(Some("team".into()), "Team", &[]).await?;
    ann.send("team", text("first")).await?;
    finds(&ann, "first", &["team/2"]).await?;
    let slow = REREAD + Duration::from_secs(2);
    let failpoint = format!("search.read=delay({})", slow.as_millis());
    kill_all(&mut cluster, false, &failpoint).await?;

    // The first cycle reads all conversations. The second one reads `team`, but no group that is
    // created after its start.
    let (mut expected, mut ticks, mut commits) = (Vec::new(), 0, 0);
    let deadline = Instant::now() + 2 * (slow + FOUND_LIMIT);
    while commits < 2 {
        ensure!(Instant::now() < deadline, "{commits} commits");
        let group = format!("group{}", expected.len());
        ann.create_group(Some(group.as_str().into()), "Group", &[])
            .await?;
        ann.send(&group, text("needle")).await?;
        expected.insert(0, format!("{group}/2"));
        ann.send("team", text("tick")).await?;
        let now = found(&ann, "tick").await?.len();
        commits += usize::from(std::mem::replace(&mut ticks, now) < now);
        sleep(5 * POLL_INTERVAL).await;
    }
    kill_all(&mut cluster, false, "").await?;
    let expected = Vec::from_iter(expected.iter().map(String::as_str));
    finds(&ann, "needle", &expected).await
}

fn hide(conversation: &str, seqs: Vec<u64>, through_seq: u64) -> v1::HideMessagesRequest {
    v1::HideMessagesRequest {
        conversation_id: conversation.to_owned(),
        seqs,
        through_seq,
    }
}

/// Executes a random action of a random user. It may be rejected.
async fn step(rng: &mut StdRng, people: &[Api], sent: &mut Vec<(usize, &str, u64)>) {
    let (who, group) = (rng.random_range(0..PEOPLE.len()), *one(rng, &GROUPS));
    let (api, owner) = (&people[who], &people[0]);
    let other = one(rng, &PEOPLE[1..]);
    let old = sent.choose(rng).copied();
    match rng.random_range(0..15) {
        0 => _ = owner.remove_members(group, &[other]).await,
        1 | 2 => _ = owner.add_members(group, &[other]).await,
        3 => {
            let conversation_id = group.to_owned();
            _ = api
                .call(v1::HideConversationRequest { conversation_id })
                .await;
        }
        4 => {
            let history = if rng.random() {
                v1::HistoryVisibility::FromStart
            } else {
                v1::HistoryVisibility::FromJoin
            };
            let update = v1::ConversationUpdate {
                history_visibility: history.into(),
                ..v1::ConversationUpdate::default()
            };
            let request = v1::UpdateConversationRequest {
                conversation_id: group.to_owned(),
                update: Some(update),
            };
            _ = owner.call(request).await;
        }
        5 | 6 if let Some((_, group, seq)) = old => _ = api.call(hide(group, vec![seq], 0)).await,
        7 if let Some((who, group, seq)) = old => _ = people[who].delete_message(group, seq).await,
        8 if let Some((who, group, seq)) = old => {
            let said = text(one(rng, &WORDS).to_string());
            _ = people[who].edit_message(group, seq, said).await;
        }
        9 if let Some((_, group, seq)) = old => {
            _ = api.call(hide(group, Vec::new(), seq)).await;
        }
        _ => {
            let said = format!("{} {}", one(rng, &WORDS), one(rng, &WORDS));
            if let Ok(new) = api.send(group, text(said)).await {
                sent.push((who, group, new.seq));
            }
        }
    }
}

fn one<'a, T>(rng: &mut StdRng, of: &'a [T]) -> &'a T {
    of.choose(rng).expect("the slice is not empty")
}

/// Returns the messages with this word that a user can read.
async fn readable(api: &Api, word: &str) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for group in GROUPS {
        // Non-members can read nothing.
        let messages = tiers::all_pages(api, group, Range::after(0)).await;
        for message in messages.unwrap_or_default() {
            if let Some(content) = message.content()
                && content.text.split(' ').any(|part| part == word)
            {
                all.push(format!("{group}/{}", message.seq));
            }
        }
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn search_matches_readable_messages_after_random_actions() -> Result<()> {
    let seed = seed();
    println!("run again with CARILLON_TEST_SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let cold = tempfile::tempdir()?;
    let cluster = Cluster::start(options(&cold)).await?;
    let people: Result<Vec<Api>> = PEOPLE.iter().map(|user| api(&cluster, user)).collect();
    let people = people?;
    for group in GROUPS {
        people[0]
            .create_group(Some(group.into()), group, &["bea", "cem"])
            .await?;
    }
    let mut sent = Vec::new();
    for round in 0..ROUNDS {
        for _ in 0..STEPS {
            step(&mut rng, &people, &mut sent).await;
        }
        for (user, api) in PEOPLE.iter().zip(&people) {
            for word in WORDS {
                let mut expected = readable(api, word).await?;
                expected.sort();
                eventually(FOUND_LIMIT, async || {
                    let mut now = found(api, word).await.expect("the search succeeds");
                    now.sort();
                    ensure!(
                        now == expected,
                        "round {round}: {user} finds {now:?} with {word}, and can read {expected:?}"
                    );
                    Ok(())
                })
                .await?;
            }
        }
    }
    ensure!(sent.len() > ROUNDS, "only {} were sent", sent.len());
    Ok(())
}
