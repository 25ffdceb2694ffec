//! The end of a scenario: waits for all answers and deliveries, scans the cluster through every
//! node, checks the histories, and compares the replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use carillon_proto::v1;
use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::checker::{self, Report};
use crate::harness::Cluster;
use crate::history::{
    ConversationId, Entry, FinalState, History, InboxScan, InboxSeq, Scan, Seq, Summary, UserId,
};
use crate::load::{Load, inbox_entry, is_transient};
use crate::rpc::{self, Chat};
use crate::sends::Sends;
use crate::timeline;

/// Time limit from the end of sending until every message has an answer.
const DRAIN_LIMIT: Duration = Duration::from_secs(20);
/// Time limit from then until every device has its whole inbox.
const DELIVERY_LIMIT: Duration = Duration::from_secs(20);
/// Time limit for the checksums of all shards.
const CHECKSUM_LIMIT: Duration = Duration::from_secs(20);
/// Number of entries in a page of an inbox.
const PAGE_LIMIT: u32 = 500;
/// Number of entries at the end of an inbox that are read through every node.
const INBOX_END_ENTRIES: u64 = 100;
/// Maximum number of attempts of a call of the final scans. After many pauses a node counts as
/// overloaded, and rejects reads for some seconds.
const TRIES_MAX: u32 = 100;
/// Delay between two attempts.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Ends a load, and checks the histories and the replicas.
pub async fn verify(cluster: &Cluster, load: Load) -> Result<Report> {
    let (report, _) = verify_and_keep(cluster, load).await?;
    Ok(report)
}

/// Like [`verify`], and also returns the history. [`verify_again`] checks another cluster that
/// starts from the data of this one against it.
pub async fn verify_and_keep(cluster: &Cluster, load: Load) -> Result<(Report, History)> {
    let reset_at = verified(through(cluster)?, load).await?;
    cluster.check_checksums(CHECKSUM_LIMIT).await?;
    Ok(reset_at)
}

/// Checks that a cluster has everything that the clients of another one saw.
pub async fn verify_again(cluster: &Cluster, history: &History) -> Result<Report> {
    let nodes = through(cluster)?;
    let mut last = FinalState::default();
    let totals = scan_all(&nodes, &history.conversations, &mut last).await?;
    read_user_states(&nodes, totals.keys(), &mut last).await?;
    let history = History {
        last,
        ..history.clone()
    };
    let report = clean(&history)?;
    cluster.check_checksums(CHECKSUM_LIMIT).await?;
    Ok(report)
}

/// Ends a load, and checks what clients of these nodes see. The names appear in messages. Also
/// returns statistics about the sends since the last [`Load::reset_longest_pause`].
pub async fn verify_through(nodes: Vec<(String, Chat)>, load: Load) -> Result<(Report, Sends)> {
    let reset_at = load.reset_at();
    let (report, history) = verified(nodes, load).await?;
    Ok((report, Sends::of(&history.devices, reset_at)))
}

/// Returns clients of all running nodes, with their names.
fn through(cluster: &Cluster) -> Result<Vec<(String, Chat)>> {
    let named = |id| {
        let chat = rpc::chat(&cluster.node(id).addresses().client)?;
        Ok((format!("node {id}"), chat))
    };
    cluster.up_ids().into_iter().map(named).collect()
}

fn clean(history: &History) -> Result<Report> {
    let report = checker::check(history);
    if !report.is_clean() {
        bail!("the cluster violated its guarantees: {report}");
    }
    Ok(report)
}

/// Boxed, so that this crate compiles the scans: the test programs are not optimized.
fn verified(
    nodes: Vec<(String, Chat)>,
    load: Load,
) -> LocalBoxFuture<'static, Result<(Report, History)>> {
    Box::pin(scan_and_check(nodes, load))
}

async fn scan_and_check(nodes: Vec<(String, Chat)>, mut load: Load) -> Result<(Report, History)> {
    load.drain(DRAIN_LIMIT).await?;
    let started = Instant::now();
    let conversations = load.conversations().clone();
    let mut last = FinalState::default();
    let totals = scan_all(&nodes, &conversations, &mut last).await?;
    let delivered = load.wait_delivered(&totals, DELIVERY_LIMIT).await;
    read_user_states(&nodes, totals.keys(), &mut last).await?;
    let heads = last
        .inboxes
        .iter()
        .map(|scan| (scan.user.clone(), scan.head))
        .collect();
    let delivered = delivered.and(load.wait_inboxes(&heads, DELIVERY_LIMIT).await);
    let pace = load.pace();
    let history = History {
        conversations,
        devices: load.finish().await?,
        last,
    };
    let report = clean(&history)?;
    println!(
        "checked in {:?}: {report}; longest pause {:?}",
        started.elapsed(),
        pace.longest_pause
    );
    delivered?;
    Ok((report, history))
}

/// Scans all conversations, and returns for each user the sum of their last `seq`.
async fn scan_all(
    nodes: &[(String, Chat)],
    conversations: &BTreeMap<ConversationId, BTreeSet<UserId>>,
    last: &mut FinalState,
) -> Result<BTreeMap<UserId, u64>> {
    let mut totals: BTreeMap<UserId, u64> = BTreeMap::new();
    for (conversation, members) in conversations {
        let reader = members.first().context("the conversation has no members")?;
        for (number, (via, chat)) in nodes.iter().enumerate() {
            let scan = scan(chat, via, conversation, reader).await?;
            if number == 0 {
                for member in members {
                    *totals.entry(member.clone()).or_default() += scan.last_seq.0;
                }
            }
            last.scans.push(scan);
        }
    }
    Ok(totals)
}

/// Reads the inbox and the conversation list of each user. All nodes read an inbox from the same
/// leader, so they take turns at the full scans, and the others read only its end.
async fn read_user_states(
    nodes: &[(String, Chat)],
    users: impl Iterator<Item = &UserId>,
    last: &mut FinalState,
) -> Result<()> {
    for (turn, user) in users.enumerate() {
        let mut after = InboxSeq(0);
        for (via, chat) in nodes.iter().cycle().skip(turn).take(nodes.len()) {
            let scan = scan_inbox(chat, via, user, after).await?;
            after = InboxSeq(scan.head.0.saturating_sub(INBOX_END_ENTRIES));
            last.inboxes.push(scan);
        }
        let (_, chat) = nodes.first().context("no node is up")?;
        summarise(chat, user, last).await?;
    }
    Ok(())
}

/// Retries a call while the nodes recover.
async fn retried<T, F>(what: &str, mut call: F) -> Result<T>
where
    F: AsyncFnMut() -> Result<tonic::Response<T>, Status>,
{
    for tried in 1.. {
        match call().await {
            Ok(answer) => return Ok(answer.into_inner()),
            Err(status) if is_transient(status.code()) && tried < TRIES_MAX => {
                sleep(RETRY_AFTER).await;
            }
            Err(status) => return Err(status).with_context(|| what.to_owned()),
        }
    }
    unreachable!("the loop above ends only by returning")
}

async fn scan(
    chat: &Chat,
    via: &str,
    conversation: &ConversationId,
    reader: &UserId,
) -> Result<Scan> {
    let list = |request: v1::ListMessagesRequest| {
        let call = async move || {
            let request = rpc::as_user(reader.as_str(), request.clone());
            chat.clone().list_messages(request).await
        };
        retried("`ListMessages` failed", call)
    };
    let timeline = timeline::read_with(conversation.as_str(), list).await;
    let timeline = timeline.with_context(|| format!("could not scan {conversation} via {via}"))?;
    Ok(Scan {
        via: via.to_owned(),
        conversation: conversation.clone(),
        entries: timeline.entries.iter().map(Entry::of).collect(),
        last_seq: Seq(timeline.last_seq),
    })
}

async fn scan_inbox(chat: &Chat, via: &str, user: &UserId, after: InboxSeq) -> Result<InboxScan> {
    let mut scan = InboxScan {
        via: via.to_owned(),
        user: user.clone(),
        after,
        entries: Vec::new(),
        head: InboxSeq(0),
    };
    let mut cursor = after.0;
    loop {
        let request = v1::SyncRequest {
            inbox_cursor: cursor,
            page_size: PAGE_LIMIT,
            wait_ms: 0,
            ..Default::default()
        };
        let what = format!("could not scan the inbox of {user} via {via}");
        let call = async || {
            chat.clone()
                .sync(rpc::as_user(user.as_str(), request.clone()))
                .await
        };
        let page = retried(&what, call).await?;
        scan.entries
            .extend(page.entries.iter().filter_map(inbox_entry));
        scan.head = InboxSeq(page.inbox_head);
        if page.entries.is_empty() || page.inbox_cursor >= page.inbox_head {
            return Ok(scan);
        }
        if page.inbox_cursor <= cursor {
            bail!("{what}: the cursor {cursor} does not advance");
        }
        cursor = page.inbox_cursor;
    }
}

async fn summarise(chat: &Chat, user: &UserId, last: &mut FinalState) -> Result<()> {
    let mut page_token = String::new();
    loop {
        let request = v1::ListConversationsRequest {
            page_size: 7,
            page_token: page_token.clone(),
            which: None,
        };
        let what = format!("could not list the conversations of {user}");
        let call = async || {
            let request = rpc::as_user(user.as_str(), request.clone());
            chat.clone().list_conversations(request).await
        };
        let page = retried(&what, call).await?;
        for row in &page.conversations {
            let state = row.state.as_ref().context("a row has no state")?;
            last.summaries.push(Summary {
                user: user.clone(),
                conversation: row.conversation_id.as_str().into(),
                unread: state.unread,
                read_seq: Seq(state.read_seq),
                preview: row.last_message.as_ref().map(|message| Seq(message.seq)),
            });
        }
        if page.next_page_token.is_empty() {
            last.unread_totals.push((user.clone(), page.unread_total));
            return Ok(());
        }
        page_token = page.next_page_token;
    }
}
