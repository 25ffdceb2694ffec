//! A new declaration indexes old messages, hot and cold, while the rest of the search works. Then
//! users page through all shards by its values.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::proto as v1;
use carillon_client::{Api, BackendClient, ClientError, Credentials, text};
use carillon_proto::admin::{ProblemKind, Severity};
use carillon_proto::json::from_value;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, FAILPOINTS};
use serde_json::{Value, json};

use super::tiers::{self, GROUP, MESSAGES, api, wait_offloaded};

/// Time limit until a message is indexed, on a busy machine.
const FOUND_LIMIT: Duration = Duration::from_secs(20);
const START_LIMIT: Duration = Duration::from_secs(40);
const DECLARATION: &str = "CARILLON_NODE__SEARCH__ATTRIBUTES__RANK";
/// The imported message whose rank is no number. The rank of each other one is its negated seq.
const WRONG_SEQ: u64 = 4;
/// Ascending ranks of new messages, each in a group of its own. A double cannot tell the last two
/// apart.
const RANKS: [&str; 6] = [
    "-0.5",
    "7",
    "7.0",
    "10",
    "9007199254740992",
    "9007199254740993",
];

fn ranked(rank: &str) -> v1::Content {
    v1::Content {
        attributes: [("rank".to_owned(), rank.to_owned())].into(),
        ..text("offer")
    }
}

fn imported(seq: u64, rank: &str) -> v1::ImportedMessage {
    v1::ImportedMessage {
        sender_id: "al".to_owned(),
        client_message_id: format!("old{seq}"),
        content: Some(ranked(rank)),
        sent_at_ms: 1_600_000_000_000 + seq as i64,
        ..Default::default()
    }
}

fn request(json: Value) -> v1::SearchRequest {
    from_value(json).expect("a search")
}

/// Searches the ranks from -5 on, two on a page.
fn by_rank(direction: &str) -> v1::SearchRequest {
    request(json!({
        "filter": {"attribute": {"name": "rank", "range": {"gte": "-5"}}},
        "order": format!("SEARCH_ORDER_ATTRIBUTE_{direction}"),
        "order_attribute": "rank",
        "page_size": 2,
    }))
}

/// Returns the ranks on all pages.
async fn ranks(api: &Api, mut request: v1::SearchRequest) -> Result<Vec<String>> {
    let mut all = Vec::new();
    loop {
        let page = api.call(request.clone()).await?;
        for message in page.hits.iter().filter_map(|hit| hit.message.as_ref()) {
            let content = message.content().context("a hit has no content")?;
            all.extend(content.attributes.get("rank").cloned());
        }
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.page_token = page.next_page_token;
    }
}

async fn finds(api: &Api, request: v1::SearchRequest, expected: &[&str]) -> Result<()> {
    eventually(FOUND_LIMIT, async || {
        let found = ranks(api, request.clone()).await?;
        ensure!(found == expected, "{request:?} finds {found:?}");
        Ok(())
    })
    .await
}

#[track_caller]
fn assert_rejected<T>(result: Result<T, ClientError>, reason: &str) {
    let error = result.err();
    let actual = error.as_ref().and_then(|error| error.reason());
    assert_eq!(actual, Some(reason), "{error:?}");
}

async fn restart(cluster: &mut Cluster, kind: &str, failpoints: &str) -> Result<()> {
    cluster.kill_all().await?;
    let env = &mut cluster.options_of(1).env;
    env.insert(DECLARATION.to_owned(), kind.to_owned());
    env.insert(FAILPOINTS.to_owned(), failpoints.to_owned());
    cluster.spawn_all()?;
    cluster.wait_all_ready(START_LIMIT).await?;
    cluster.wait_all_leaders(START_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_declaration_indexes_old_messages_and_sorts_them() -> Result<()> {
    let cold = tempfile::tempdir()?;
    let mut options = ClusterOptions {
        nodes: 1,
        shards: 4,
        replication_factor: 1,
        ..tiers::options(&cold)
    };
    options.extra_config.push_str("\n[search]\n");
    let mut cluster = Cluster::start(options).await?;
    let (al, bo) = (api(&cluster, "al")?, api(&cluster, "bo")?);
    let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    al.create_group(Some(GROUP.into()), "History", &[]).await?;
    for seqs in Vec::from_iter(2..=MESSAGES).chunks(500) {
        let messages = seqs.iter().map(|seq| match *seq {
            WRONG_SEQ => imported(WRONG_SEQ, "high"),
            seq => imported(seq, &format!("-{seq}")),
        });
        let messages = messages.collect();
        backend.import_messages(GROUP, seqs[0], messages).await?;
    }
    for (number, rank) in RANKS.into_iter().enumerate() {
        let group = format!("group{number}");
        let members: &[&str] = if rank == "10" { &["bo"] } else { &[] };
        al.create_group(Some(group.as_str().into()), "Group", members)
            .await?;
        al.send(&group, ranked(rank)).await?;
    }
    wait_offloaded(&cluster).await?;
    let typed = |query: &str| request(json!({"query": query}));
    finds(&al, typed("attr:rank=-3"), &["-3"]).await?;
    finds(&al, typed("attr:rank=9007199254740993"), &RANKS[5..]).await?;
    for undeclared in [by_rank("ASCENDING"), typed("attr:rank>1")] {
        assert_rejected(al.call(undeclared).await, "ATTRIBUTE_NOT_DECLARED");
    }

    // While the old messages cannot be read, only the new attribute is missing.
    restart(&mut cluster, "number", "search.reindex=error").await?;
    al.send("group1", ranked("8")).await?;
    finds(&al, typed("offer in:group1"), &["8", "7"]).await?;
    for unindexed in [by_rank("ASCENDING"), typed("attr:rank>1")] {
        assert_rejected(al.call(unindexed).await, "ATTRIBUTE_NOT_INDEXED");
    }
    let problem = cluster.wait_problem(|problem| {
        problem.kind() == ProblemKind::SearchIndexLagging
            && problem.message.contains("attribute rank as number: 0%")
    });
    problem.await?;
    let wrong = || ranked("high");
    assert_rejected(al.send("group1", wrong()).await, "INVALID_ATTRIBUTE");
    let edited = al.edit_message("group1", 2, wrong()).await;
    assert_rejected(edited, "INVALID_ATTRIBUTE");
    let scheduled = al.call(v1::ScheduleMessageRequest {
        conversation_id: "group1".to_owned(),
        client_message_id: "later".to_owned(),
        content: Some(wrong()),
        ..Default::default()
    });
    assert_rejected(scheduled.await, "INVALID_ATTRIBUTE");
    let next = MESSAGES + 1;
    let import = backend.import_messages(GROUP, next, vec![imported(next, "high")]);
    assert_rejected(import.await, "INVALID_ATTRIBUTE");

    // Slow work is no fault.
    restart(&mut cluster, "number", "search.reindex=delay(600000)").await?;
    eventually(FOUND_LIMIT, async || {
        let problems = cluster.problems_with_info().await?;
        let is_reported = problems.iter().any(|problem| {
            (problem.kind(), problem.severity()) == (ProblemKind::SearchReindexing, Severity::Info)
                && problem.message.contains("attribute rank as number: 0%")
        });
        ensure!(is_reported, "{problems:#?}");
        Ok(())
    })
    .await?;

    // The declaration is not new at this start, but its work continues.
    restart(&mut cluster, "number", "").await?;
    let mut expected = [&["-5", "-3", "-2"][..], &RANKS[..3], &["8"], &RANKS[3..]].concat();
    finds(&al, by_rank("ASCENDING"), &expected).await?;
    expected.reverse();
    finds(&al, by_rank("DESCENDING"), &expected).await?;
    finds(&bo, by_rank("DESCENDING"), &["10"]).await?;
    eventually(FOUND_LIMIT, async || {
        let metrics = cluster.metrics(1).await?;
        let is_done = metrics.contains("carillon_search_reindex_remaining_slots 0\n");
        ensure!(is_done, "slots remain");
        Ok(())
    })
    .await?;
    let cold_ranks = backend.call(typed("attr:rank<-1")).await?;
    ensure!(cold_ranks.total == MESSAGES - 2, "{}", cold_ranks.total);
    al.edit_message("group3", 2, ranked("-6")).await?;
    finds(&bo, by_rank("DESCENDING"), &[]).await?;

    restart(&mut cluster, "keyword", "").await?;
    finds(&al, typed("attr:rank=hi*"), &["high"]).await?;
    assert_rejected(al.call(by_rank("ASCENDING")).await, "INVALID_FILTER");

    // A deleted message is offloaded again before the indexer sees the change.
    let matches = async |expected: u64| {
        eventually(FOUND_LIMIT, async || {
            let total = backend.call(typed("attr:rank=-3")).await?.total;
            ensure!(total == expected, "{total} messages match");
            Ok(())
        })
        .await
    };
    matches(1).await?;
    restart(&mut cluster, "keyword", "search.read=error").await?;
    al.delete_message(GROUP, 3).await?;
    wait_offloaded(&cluster).await?;
    restart(&mut cluster, "keyword", "").await?;
    matches(0).await?;
    Ok(())
}
