//! Threads, which cluster version 2 adds, on messages that the baseline has stored.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use carillon_e2e::chat::{ChatCluster, NAME, Trial};
use carillon_proto::v1;
use carillon_tests::{eventually, rpc};
use serde_json::Value;

use super::old_app::{ANN, BOB};
use crate::command::printed;
use crate::standby::client;

const GROUP: &str = "history";
/// The last imported message. The newest 64 entries are not offloaded.
const LAST_IMPORTED: u64 = 300;
/// The fewest messages in the cold tier: one range, which has the cold root.
const COLD_MESSAGES_MIN: u64 = 64;
/// The date of the imported messages: September 2020.
const IMPORTED_AT_MS: i64 = 1_600_000_000_000;
/// Two messages of Bob: a cold one and a hot one.
pub const ROOTS: [u64; 2] = [10, LAST_IMPORTED + 1];
/// The text of Ann's replies.
pub const REPLY: &str = "a-reply";
/// Time limit for a step with its retries.
pub const STEP_LIMIT: Duration = Duration::from_secs(90);

/// The threads of the two roots.
pub fn ids() -> [String; 2] {
    ROOTS.map(|root| rpc::thread_id(GROUP, root))
}

/// Creates the group with Bob's messages, and offloads the old ones.
pub async fn store_roots(trial: &Trial) -> Result<()> {
    store_history(trial, GROUP, BOB, ANN).await
}

/// Creates a group of two users, in which the sender has written the cold and the hot one of `ROOTS`.
pub async fn store_history(trial: &Trial, id: &str, sender: &str, reader: &str) -> Result<()> {
    let (chat, cold_before) = (&trial.chat, cold_messages(trial).await?);
    let target = chat.access().await?.target(&chat.address().await?)?;
    let group = v1::CreateConversationRequest {
        conversation_id: id.to_owned(),
        name: "History".to_owned(),
        member_ids: vec![reader.to_owned()],
        request_id: "create".to_owned(),
        ..Default::default()
    };
    let group = rpc::as_user(sender, group);
    target.chat().create_conversation(group).await?;
    // The first entry is the group's system message.
    let old = (2..=LAST_IMPORTED).map(|seq| v1::ImportedMessage {
        sender_id: sender.to_owned(),
        client_message_id: format!("old{seq}"),
        content: Some(rpc::text(format!("message {seq}"))),
        sent_at_ms: IMPORTED_AT_MS,
        ..Default::default()
    });
    let import = v1::ImportMessagesRequest {
        conversation_id: id.to_owned(),
        first_seq: 2,
        messages: old.collect(),
    };
    let import = rpc::within(import, STEP_LIMIT);
    target.backend().import_messages(import).await?;
    let hot = rpc::as_user(sender, rpc::send_request(id, "hot", rpc::text("hot")));
    let seq = target.chat().send_message(hot).await?.get_ref().seq;
    ensure!(seq == ROOTS[1], "the hot message has seq {seq}");
    // Only delivered messages are offloaded.
    eventually(STEP_LIMIT, async || {
        printed(trial, &["admin", NAME, "offload", id]).await?;
        let cold = cold_messages(trial).await? - cold_before;
        ensure!(cold >= COLD_MESSAGES_MIN, "only {cold} messages are cold");
        Ok(())
    })
    .await
}

pub async fn cold_messages(trial: &Trial) -> Result<u64> {
    let output = printed(trial, &["admin", NAME, "tiers", "--output", "json"]).await?;
    let tiers: Value = serde_json::from_str(&output)?;
    let shards = tiers["shards"].as_array().context("no shards")?.iter();
    Ok(shards.filter_map(|one| one["cold_messages"].as_u64()).sum())
}

fn reply_in(thread: &str) -> tonic::Request<v1::SendMessageRequest> {
    rpc::as_user(ANN, rpc::send_request(thread, REPLY, rpc::text(REPLY)))
}

/// Checks that the cluster rejects a reply to each root for this reason.
pub async fn check_rejected(chat: &ChatCluster, reason: &str) -> Result<()> {
    let client = client(chat).await?;
    for thread in ids() {
        let message = eventually(STEP_LIMIT, async || {
            let Err(status) = client.clone().send_message(reply_in(&thread)).await else {
                bail!("the cluster has accepted a reply in {thread}");
            };
            ensure!(rpc::error_summary(&status).reason == reason, "{status:?}");
            Ok(status.message().to_owned())
        });
        println!("a reply in {thread} gets {reason}: {}", message.await?);
    }
    Ok(())
}

/// Ann replies to each root.
pub async fn reply(chat: &ChatCluster) -> Result<()> {
    let client = client(chat).await?;
    for thread in ids() {
        let sent = eventually(STEP_LIMIT, async || {
            Ok(client.clone().send_message(reply_in(&thread)).await?)
        });
        let seq = sent.await?.get_ref().seq;
        ensure!(seq == 1, "the first reply in {thread} has seq {seq}");
    }
    check_replies(chat).await
}

/// Waits until each root has its text, and counts one reply.
pub async fn check_replies(chat: &ChatCluster) -> Result<()> {
    let client = client(chat).await?;
    eventually(STEP_LIMIT, async || {
        let request = rpc::as_user(BOB, rpc::seqs_request(GROUP, ROOTS));
        let page = client.clone().list_messages(request).await?.into_inner();
        let roots = page.messages.iter().filter(|root| root.content().is_some());
        ensure!(roots.map(rpc::reply_count).eq([Some(1); 2]), "{page:?}");
        Ok(())
    })
    .await
}
