//! A spammer is reported, and a moderator deletes her messages while a node dies. The report and its
//! event survive that, and her erasure deletes the copies.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, BackendClient, Credentials, Range, text};
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::Cluster;
use tokio::time::{sleep, timeout};

use super::erasure::erase;
use super::tiers::{self, GROUP, admin, api, wait_offloaded};
use super::webhooks::ReceivedEvents;

const GROUPS: usize = 40;
const ROOM: &str = "lobby";
const DIRECT: &str = "direct:bob,eve";
const SPAM: &str = "casino";
/// Time limit of each step, which may include an election.
const STEP_LIMIT: Duration = Duration::from_secs(60);
/// Much shorter than the deletion.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Eve writes to groups, a room and Bob, reacts, and leaves the groups. Returns these conversations.
async fn spam(bob: &Api, eve: &Api) -> Result<Vec<String>> {
    let mut all: Vec<String> = (0..GROUPS)
        .map(|number| format!("group-{number}"))
        .collect();
    for group in &all {
        bob.create_group(Some(group.into()), group, &["eve"])
            .await?;
    }
    let own = bob.send(&all[0], text("welcome")).await?;
    eve.add_reaction(&all[0], own.seq, "🎰").await?;
    bob.create_conversation(v1::ConversationKind::Room, Some(ROOM.into()), ROOM, &[])
        .await?;
    all.extend([ROOM, DIRECT].map(str::to_owned));
    for conversation in &all {
        eve.send(conversation, text(SPAM)).await?;
    }
    for group in &all[..GROUPS] {
        eve.remove_members(group, &["eve"]).await?;
    }
    Ok(all)
}

fn is_spam(message: &v1::Message) -> bool {
    message
        .content()
        .is_some_and(|content| content.text == SPAM)
        || !message.reactions().is_empty()
}

async fn has_spam(bob: &Api, conversation: &str) -> Result<bool> {
    let page = bob.list_messages(conversation, Range::newest(50)).await?;
    Ok(page.messages.iter().any(is_spam))
}

/// The numbers of Bob's previews with spam, of his unread messages, and of his search hits.
async fn traces(bob: &Api) -> Result<(usize, u64, usize)> {
    let list = bob.list_conversations(100, "").await?;
    let previews = list
        .conversations
        .iter()
        .filter_map(|row| row.last_message.as_ref());
    let request = v1::SearchRequest {
        query: SPAM.to_owned(),
        ..Default::default()
    };
    let hits = bob.call(request).await?.hits.len();
    Ok((
        previews.filter(|message| is_spam(message)).count(),
        list.unread_total,
        hits,
    ))
}

/// Follows the page tokens, and repeats calls that fail.
async fn delete_all(
    moderation: &BackendClient,
    mut request: v1::DeleteMessagesRequest,
) -> Result<()> {
    loop {
        let page = eventually(STEP_LIMIT, async || {
            Ok(moderation.call(request.clone()).await?)
        })
        .await?;
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(());
        }
    }
}

async fn only_report(moderation: &BackendClient) -> Result<v1::Report> {
    let mut page = moderation.call(v1::ListReportsRequest::default()).await?;
    ensure!(page.reports.len() == 1, "{page:?}");
    page.reports.pop().context("no report")
}

/// Deletes offloaded messages: one by its seq, and the newest ones of a sender.
async fn delete_offloaded(cluster: &Cluster, moderation: &BackendClient) -> Result<()> {
    let al = api(cluster, "al")?;
    let first = tiers::MESSAGES - 41;
    let page = al.list_messages(GROUP, Range::forward_from(first)).await?;
    let request = v1::DeleteMessagesRequest {
        conversation_id: GROUP.to_owned(),
        ..Default::default()
    };
    let by_seq = v1::DeleteMessagesRequest {
        seqs: vec![1_000],
        ..request.clone()
    };
    let by_sender = v1::DeleteMessagesRequest {
        sender_id: "bo".to_owned(),
        since_ms: page.messages[0].sent_at_ms,
        ..request
    };
    delete_all(moderation, by_seq).await?;
    delete_all(moderation, by_sender).await?;
    // Bo has written the messages with odd numbers.
    let deleted: Vec<u64> = (first..tiers::MESSAGES).step_by(2).chain([1_000]).collect();
    for from in [990, first - 4] {
        let page = al.list_messages(GROUP, Range::forward_from(from)).await?;
        for (seq, message) in (from..=tiers::MESSAGES).zip(&page.messages) {
            tiers::is_right(seq, message, &deleted)?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn spam_is_reported_and_deleted_everywhere_while_a_node_dies() -> Result<()> {
    let (cold, mut told) = (tempfile::tempdir()?, ReceivedEvents::listen().await?);
    let (webhooks, _secret) = told.config(&["report_created"])?;
    let mut options = tiers::options(&cold);
    options
        .extra_config
        .push_str(&format!("\n[search]\n{webhooks}"));
    let mut cluster = Cluster::start(options).await?;
    let moderation = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    tiers::import(&cluster).await?;
    wait_offloaded(&cluster).await?;
    delete_offloaded(&cluster, &moderation).await?;

    let (bob, eve) = (api(&cluster, "bob")?, api(&cluster, "eve")?);
    let conversations = spam(&bob, &eve).await?;
    eventually(STEP_LIMIT, async || {
        let found @ (previews, unread, hits) = traces(&bob).await?;
        ensure!(
            previews > GROUPS && unread > GROUPS as u64 && hits > 0,
            "{found:?}"
        );
        Ok(())
    })
    .await?;
    let mut request = v1::CreateReportRequest {
        request_id: "r".to_owned(),
        user_id: "eve".to_owned(),
        conversation_id: DIRECT.to_owned(),
        seqs: vec![1],
        reason: v1::ReportReason::Spam.into(),
        ..Default::default()
    };
    told.be_away(true);
    bob.call(request.clone()).await?;

    let victim = cluster.leader_heavy_node().await?;
    let of_eve = v1::DeleteMessagesRequest {
        sender_id: "eve".to_owned(),
        since_ms: 1,
        ..Default::default()
    };
    let kill = async {
        // The deletion visits the room before the groups.
        while has_spam(&bob, ROOM).await? {
            sleep(POLL_INTERVAL).await;
        }
        cluster.kill9(victim).await
    };
    let (deleted, killed) =
        tokio::join!(delete_all(&moderation, of_eve), timeout(STEP_LIMIT, kill));
    deleted?;
    killed.context("the room still has spam")??;
    eventually(STEP_LIMIT, async || {
        let found = traces(&bob).await?;
        ensure!(
            found == (0, 0, 0),
            "previews, unread messages and hits: {found:?}"
        );
        Ok(())
    })
    .await?;
    for conversation in &conversations {
        ensure!(
            !has_spam(&bob, conversation).await?,
            "{conversation} has spam"
        );
    }

    // No node that has seen the report is left, so the event comes from the state.
    cluster.restart(victim).await?;
    cluster.kill_and_restart_all().await?;
    told.be_away(false);
    let event = told.next_of("report_created").await?;
    let report = eventually(STEP_LIMIT, async || only_report(&moderation).await).await?;
    assert_eq!(event["report_id"], report.report_id.as_str(), "{event}");
    ensure!(
        report.messages[0].message.as_ref().is_some_and(is_spam),
        "{report:?}"
    );

    erase(&admin(&cluster)?, "eve", false).await?;
    let report = only_report(&moderation).await?;
    ensure!(
        report.messages.is_empty() && report.profile.is_none(),
        "{report:?}"
    );

    // A running leader posts the event of a new report, too.
    (request.conversation_id, request.seqs) = (String::new(), Vec::new());
    request.user_id = "al".to_owned();
    bob.call(request).await?;
    assert_eq!(told.next_of("report_created").await?["user_id"], "al");
    Ok(())
}
