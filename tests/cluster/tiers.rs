//! Old messages in the cold tier can be read, deleted, pinned and reacted to like others,
//! whichever node crashes. An unreachable store and a damaged segment are reported.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::admin_proto::{GetTiersRequest, OffloadConversationRequest};
use carillon_client::{AdminClient, Api, BackendClient, Client, Credentials, Range, text};
use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;
use carillon_tests::harness::{Cluster, ClusterOptions, is_simulated};
use carillon_tests::{eventually, rpc};
use tempfile::TempDir;
use tonic::Code;

pub(super) const GROUP: &str = "history";
/// Messages in the group. The newest `HOT_ENTRIES_MIN` of them are not offloaded.
pub(super) const MESSAGES: u64 = 3_000;
const HOT_ENTRIES_MIN: u64 = 10;
/// A rest at each end may be too short for a range.
const OFFLOADED_MIN: u64 = MESSAGES - HOT_ENTRIES_MIN - 2 * 64;
const IMPORTED_TOGETHER: usize = 500;
/// Time at which the first imported message was sent: September 2020.
const FIRST_SENT_AT_MS: i64 = 1_600_000_000_000;
/// Time limit until all old messages are offloaded.
pub(super) const OFFLOAD_LIMIT: Duration = Duration::from_secs(60);
/// Time limit until imported messages are delivered.
const DELIVERY_LIMIT: Duration = Duration::from_secs(2);
const PAGE: u32 = 200;
/// Setting that deletes segments 8 s after their last use.
pub(super) const ORPHAN_TTL: &str = "orphan_ttl = \"8s\"\n";
/// Conversations with a segment each: more than compaction leaves as they are.
const SMALL: usize = 20;
/// Time limit until a started node is ready.
const READY_LIMIT: Duration = Duration::from_secs(40);

pub(super) fn options(store: &TempDir) -> ClusterOptions {
    let store = store.path().display();
    ClusterOptions {
        extra_config: format!(
            "\n[cold]\nstore = \"file://{store}\"\nscan_interval = \"1s\"\nhot_entries_min = {HOT_ENTRIES_MIN}\n\
             cache_bytes = 0\ndisk_cache_bytes = 0\nbatch_linger = \"0s\"\ncompact_after = \"3s\"\n"
        ),
        ..ClusterOptions::default()
    }
}

pub(super) fn api(cluster: &Cluster, user: &str) -> Result<Api> {
    Ok(Client::builder(cluster.client_addresses())
        .user(user)
        .api()?)
}

pub(super) fn admin(cluster: &Cluster) -> Result<AdminClient> {
    Ok(AdminClient::new(&cluster.client_addresses())?)
}

fn says(seq: u64) -> String {
    format!(
        "message {seq}: {}",
        "lorem ipsum ".repeat((seq % 40) as usize)
    )
}

/// Imports a group with messages that are years old. The first entry is the group's system message.
pub(super) async fn import(cluster: &Cluster) -> Result<()> {
    let id = Some(GROUP.into());
    api(cluster, "al")?
        .create_group(id, "History", &["bo"])
        .await?;
    let server = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    let seqs: Vec<u64> = (2..=MESSAGES).collect();
    for part in seqs.chunks(IMPORTED_TOGETHER) {
        let messages = part.iter().map(|seq| v1::ImportedMessage {
            sender_id: if seq % 2 == 0 { "al" } else { "bo" }.to_owned(),
            client_message_id: format!("old{seq}"),
            content: Some(text(says(*seq))),
            sent_at_ms: FIRST_SENT_AT_MS + *seq as i64,
            ..Default::default()
        });
        let last = server
            .import_messages(GROUP, part[0], messages.collect())
            .await?;
        ensure!(Some(&last) == part.last(), "{last}");
    }
    Ok(())
}

/// Waits until all old messages are offloaded, and returns their number.
pub(super) async fn wait_offloaded(cluster: &Cluster) -> Result<u64> {
    let admin = admin(cluster)?;
    eventually(OFFLOAD_LIMIT, async || {
        let cold = cold_messages(&admin).await?;
        ensure!(cold >= OFFLOADED_MIN, "only {cold} messages are offloaded");
        Ok(cold)
    })
    .await
}

/// Checks that an imported message is the one with this `seq`, or deleted if `deleted` names it.
pub(super) fn is_right(seq: u64, message: &v1::Message, deleted: &[u64]) -> Result<()> {
    ensure!(message.seq == seq, "{} is where {seq} belongs", message.seq);
    let body = message.content().map(|content| content.text.clone());
    if (2..=MESSAGES).contains(&seq) {
        let expected = (!deleted.contains(&seq)).then(|| says(seq));
        ensure!(body == expected, "{seq} says {body:?}");
        ensure!(
            body.is_some() || message.deletion().is_some(),
            "{message:?}"
        );
    }
    Ok(())
}

/// Returns the messages of a page and of all further pages.
pub(super) async fn all_pages(
    api: &Api,
    conversation: &str,
    first: Range,
) -> Result<Vec<v1::Message>> {
    let (mut all, mut next) = (Vec::new(), Some(first));
    while let Some(range) = next {
        let page = api.list_messages(conversation, range.clone()).await?;
        next = range.next(&page);
        all.extend(page.messages);
    }
    Ok(all)
}

/// Checks all pages, from both ends.
pub(super) async fn check(api: &Api, deleted: &[u64]) -> Result<()> {
    let forward = all_pages(api, GROUP, Range::after(0).limit(PAGE)).await?;
    let mut backward = all_pages(api, GROUP, Range::newest(PAGE)).await?;
    backward.reverse();
    for seen in [forward, backward] {
        // Only the entries after the import can be unlisted.
        for (seq, message) in (1..=MESSAGES).zip(&seen) {
            is_right(seq, message, deleted)?;
        }
        ensure!(
            seen.is_sorted_by(|a, b| a.seq < b.seq),
            "the pages are out of order"
        );
        ensure!(
            seen.len() as u64 >= MESSAGES,
            "the timeline has only {} messages",
            seen.len()
        );
    }
    Ok(())
}

/// Returns the reactions to a message, and the count of each.
pub(super) async fn reactions(
    api: &Api,
    conversation: &str,
    seq: u64,
) -> Result<Vec<(String, u32)>> {
    let page = api.list_messages(conversation, Range::seqs([seq])).await?;
    let message = page.messages.first().context("there is no such message")?;
    let all = message.reactions().iter();
    Ok(all
        .map(|count| (count.reaction.clone(), count.count))
        .collect())
}

/// Returns the segments of the only cluster in the store.
pub(super) fn segments(store: &Path) -> Result<Vec<PathBuf>> {
    let mut clusters = list(&store.join("segments"))?;
    clusters.retain(|directory| !directory.ends_with("_markers"));
    let [cluster] = clusters.as_slice() else {
        anyhow::bail!("one directory for the cluster is expected: {clusters:?}");
    };
    list(cluster)
}

fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let files = std::fs::read_dir(directory)?;
    files.map(|file| Ok(file?.path())).collect()
}

/// Returns the first segment that a node has rewritten, according to its log.
fn renewed(log: &str) -> Option<String> {
    let line = log
        .lines()
        .find(|line| line.contains("rewriting offloaded messages"))?;
    let (_, after) = line.split_once("segment")?;
    let is_digit = |c: char| c.is_ascii_hexdigit();
    let name = after.trim_start_matches(|c| !is_digit(c));
    Some(name.chars().take_while(|c| is_digit(*c)).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn offloaded_messages_can_be_read_and_changed() -> Result<()> {
    let store = tempfile::tempdir()?;
    let mut options = options(&store);
    options
        .extra_config
        .push_str("excluded_conversations = [\"kept\"]\n");
    let mut cluster = Cluster::start(options).await?;
    small_group(&cluster, "kept").await?;
    import(&cluster).await?;
    wait_offloaded(&cluster).await?;
    let (al, bo) = (api(&cluster, "al")?, api(&cluster, "bo")?);
    check(&bo, &[]).await?;
    // An admin may delete messages of any age. The system messages of this come after all others.
    let deleted = [700, 2];
    for seq in deleted {
        al.delete_message(GROUP, seq).await?;
    }
    al.pin_message(GROUP, 1_500).await?;
    let request = v1::ListPinsRequest {
        conversation_id: GROUP.to_owned(),
        ..Default::default()
    };
    let pins = bo.call(request).await?;
    ensure!(pins.pins.len() == 1, "{pins:?}");
    check(&bo, &deleted).await?;
    // The changed messages are offloaded again, and the rest of their segments is rewritten.
    wait_offloaded(&cluster).await?;
    let renewed = eventually(OFFLOAD_LIMIT, async || {
        let name = (1..=3).find_map(|id| renewed(&cluster.node(id).log_text()));
        name.context("no segment with deleted messages was rewritten")
    });
    let renewed = renewed.await?;
    wait_offloaded(&cluster).await?;
    let request = OffloadConversationRequest {
        conversation_id: "kept".to_owned(),
    };
    let left = admin(&cluster)?.call(request).await?.messages;
    ensure!(
        left > 0,
        "the excluded conversation was offloaded automatically"
    );
    // The old segment is no longer needed.
    let files = segments(store.path())?;
    let file = files.iter().find(|file| file.ends_with(&renewed));
    std::fs::remove_file(file.context("the old segment is already deleted")?)?;
    cluster.kill_and_restart_all().await?;
    check(&bo, &deleted).await?;
    cluster.check_checksums(OFFLOAD_LIMIT).await
}

/// Starts a cluster whose scans skip the group, and offloads the group once. Also returns the number
/// of offloaded messages.
async fn offloaded_by_hand(store: &tempfile::TempDir) -> Result<(Cluster, u64)> {
    let mut options = options(store);
    let excluded = format!("excluded_conversations = [\"{GROUP}\"]\n");
    options.extra_config.push_str(&excluded);
    let cluster = Cluster::start(options).await?;
    import(&cluster).await?;
    let (admin, mut offloaded) = (admin(&cluster)?, 0);
    // Messages are offloaded only after their delivery.
    eventually(OFFLOAD_LIMIT, async || {
        let request = OffloadConversationRequest {
            conversation_id: GROUP.to_owned(),
        };
        offloaded += admin.call(request).await?.messages;
        ensure!(offloaded >= OFFLOADED_MIN, "only {offloaded} are offloaded");
        Ok(())
    })
    .await?;
    Ok((cluster, offloaded))
}

#[tokio::test(flavor = "multi_thread")]
async fn reaction_to_offloaded_message_brings_no_range_back() -> Result<()> {
    let store = tempfile::tempdir()?;
    // A range that came back would stay.
    let (cluster, mut offloaded) = offloaded_by_hand(&store).await?;
    let admin = admin(&cluster)?;
    let cold = wait_offloaded(&cluster).await?;
    let (al, bo) = (api(&cluster, "al")?, api(&cluster, "bo")?);
    al.add_reaction(GROUP, 700, "👍").await?;
    bo.add_reaction(GROUP, 700, "👍").await?;
    assert_eq!(reactions(&bo, GROUP, 700).await?, [("👍".into(), 2)]);
    let changes = bo.list_messages(GROUP, Range::changed_after(0)).await?;
    ensure!(changes.messages.len() == 1, "{changes:?}");
    is_right(700, &changes.messages[0], &[])?;
    assert_eq!(cold_messages(&admin).await?, cold);
    let request = OffloadConversationRequest {
        conversation_id: GROUP.to_owned(),
    };
    offloaded += admin.call(request).await?.messages;
    ensure!(offloaded <= MESSAGES, "messages were offloaded twice");
    cluster.check_checksums(OFFLOAD_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cold_tier_errors_are_reported_and_do_not_stop_chat() -> Result<()> {
    let store = tempfile::tempdir()?;
    // A scan would write to the store while this test moves and damages it.
    let (cluster, _) = offloaded_by_hand(&store).await?;
    wait_offloaded(&cluster).await?;
    let bo = api(&cluster, "bo")?;
    make_unreachable(store.path())?;
    let old = rpc::list_request(GROUP, Some(Start::AfterSeq(99)));
    let mut chat = rpc::chat(&cluster.node(1).addresses().client)?;
    let answer = chat.list_messages(rpc::as_user("bo", old)).await;
    rpc::assert_rejected(answer, Code::Unavailable, "COLD_TIER_UNAVAILABLE");
    bo.send(GROUP, text("still here")).await?;
    let newest = Range::newest(HOT_ENTRIES_MIN as u32);
    ensure!(bo.list_messages(GROUP, newest).await?.messages.len() as u64 == HOT_ENTRIES_MIN);
    make_reachable(store.path())?;
    check(&bo, &[]).await?;
    // One wrong bit in each segment.
    for file in segments(store.path())? {
        let mut bytes = std::fs::read(&file)?;
        let middle = bytes.len() / 3;
        bytes[middle] ^= 1;
        std::fs::write(&file, bytes)?;
    }
    let all = all_pages(&bo, GROUP, Range::after(0).limit(PAGE)).await?;
    let lost = all.iter().filter(|one| is_unavailable(one)).count();
    ensure!((1..all.len() / 2).contains(&lost), "{lost} are unavailable");
    for (seq, message) in (1..).zip(&all).filter(|(_, one)| !is_unavailable(one)) {
        is_right(seq, message, &[])?;
    }
    let logs: String = (1..=3).map(|id| cluster.node(id).log_text()).collect();
    ensure!(
        logs.contains("is damaged at byte"),
        "no log names the damaged byte"
    );
    if is_simulated() {
        check_retention_passes_lost_ranges(&cluster).await?;
    }
    Ok(())
}

async fn check_retention_passes_lost_ranges(cluster: &Cluster) -> Result<()> {
    // The group's first entry is from today, and no entry is trimmed on its first day.
    cluster.shift_all_clocks(2 * 86_400_000)?;
    let al = api(cluster, "al")?;
    let update = Some(v1::ConversationUpdate {
        retention_days: Some(1),
        ..Default::default()
    });
    let conversation_id = GROUP.to_owned();
    eventually(OFFLOAD_LIMIT, async || {
        let request = v1::UpdateConversationRequest {
            conversation_id: conversation_id.clone(),
            update: update.clone(),
        };
        Ok(al.call(request).await?)
    })
    .await?;
    eventually(OFFLOAD_LIMIT, async || {
        let page = al.list_messages(GROUP, Range::after(0).limit(1)).await?;
        let first = page.messages.first().context("no entry is left")?.seq;
        ensure!(first > MESSAGES, "the retention has stopped at {first}");
        Ok(())
    })
    .await
}

pub(super) fn is_unavailable(message: &v1::Message) -> bool {
    message.deletion().map(v1::Deletion::reason) == Some(v1::deletion::Reason::Unavailable)
}

/// Each message gets old before another pass, as with one message a day.
#[tokio::test(flavor = "multi_thread")]
async fn slow_conversation_needs_few_reads_and_survives_a_lost_segment() -> Result<()> {
    const DAYS: u64 = 150;
    /// Three times `scan_interval`.
    const IDLE_PASSES: Duration = Duration::from_secs(3);
    const POSTS: &str = "posts:al";
    let store = tempfile::tempdir()?;
    let mut options = options(&store);
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 1);
    let cluster = Cluster::start(options).await?;
    let (al, bo, admin) = (api(&cluster, "al")?, api(&cluster, "bo")?, admin(&cluster)?);
    let server = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    for seq in 1..=DAYS {
        let message = v1::ImportedMessage {
            sender_id: "al".to_owned(),
            client_message_id: format!("old{seq}"),
            content: Some(text(says(seq))),
            sent_at_ms: FIRST_SENT_AT_MS + seq as i64 * 86_400_000,
            ..Default::default()
        };
        server.import_messages(POSTS, seq, vec![message]).await?;
        let conversation_id = POSTS.to_owned();
        admin
            .call(OffloadConversationRequest { conversation_id })
            .await?;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    eventually(OFFLOAD_LIMIT, async || {
        ensure!(cold_messages(&admin).await? > DAYS - HOT_ENTRIES_MIN - 64);
        Ok(())
    })
    .await?;
    let counter = async |name: &'static str| {
        let metrics = cluster.metrics(1).await?;
        let value = metrics.lines().find_map(|line| line.strip_prefix(name));
        anyhow::Ok(value.context(name)?.parse::<u64>()?)
    };
    // Idle passes only seek. The compactor first checks each new segment once.
    let gets = "carillon_state_reads_total{kind=\"get\"} ";
    let seeks = "carillon_state_reads_total{kind=\"seek\"} ";
    eventually(OFFLOAD_LIMIT, async || {
        let before = (counter(gets).await?, counter(seeks).await?);
        tokio::time::sleep(IDLE_PASSES).await;
        ensure!(counter(seeks).await? > before.1, "no pass has run");
        let made = counter(gets).await? - before.0;
        ensure!(made == 0, "idle passes made {made} gets");
        Ok(())
    })
    .await?;
    let reads = async || counter("carillon_cold_blocks_read_total ").await;
    for (after, limit, reads_max) in [(0, 50, 2), (30, 50, 2), (60, 50, 2), (0, 100, 3)] {
        let before = reads().await?;
        let page = al
            .list_messages(POSTS, Range::after(after).limit(limit))
            .await?;
        assert_eq!(page.messages.len(), limit as usize);
        let needed = reads().await? - before;
        ensure!((1..=reads_max).contains(&needed), "{needed} reads");
    }
    // An export reads these pages.
    let export = async || all_pages(&al, POSTS, Range::after(0).limit(500)).await;
    for (seq, message) in (1..).zip(export().await?) {
        is_right(seq, &message, &[])?;
    }
    super::erasure::erase(&admin, "stranger", false).await?;

    let request = v1::FollowRequest {
        user_id: "al".to_owned(),
    };
    bo.call(request).await?;
    bo.add_reaction(POSTS, 1, "👍").await?;
    let oldest = segments(store.path())?.into_iter().min();
    let oldest = oldest.context("there is no segment")?;
    let content = std::fs::read(&oldest)?;
    std::fs::remove_file(&oldest)?;
    let exported = export().await?;
    let lost = exported.iter().filter(|one| is_unavailable(one)).count();
    ensure!(exported.len() as u64 == DAYS && (1..=64).contains(&lost));
    let request = v1::ListFeedRequest {
        page_size: 500,
        ..Default::default()
    };
    let feed = al.call(request).await?.messages;
    ensure!(feed.iter().rev().eq(&exported), "{feed:?}");
    super::erasure::erase(&admin, "bo", false).await?;
    std::fs::write(oldest, content)?;
    ensure!(!export().await?.iter().any(is_unavailable));
    ensure!(reactions(&al, POSTS, 1).await?.is_empty());
    Ok(())
}

/// Takes the files of a `file://` store away, like a disk that is not mounted.
pub(super) fn make_unreachable(store: &Path) -> Result<()> {
    Ok(std::fs::rename(store.join("segments"), store.join("away"))?)
}

pub(super) fn make_reachable(store: &Path) -> Result<()> {
    Ok(std::fs::rename(store.join("away"), store.join("segments"))?)
}

pub(super) async fn cold_messages(admin: &AdminClient) -> Result<u64> {
    let shards = admin.call(GetTiersRequest {}).await?.shards;
    Ok(shards.iter().map(|shard| shard.cold_messages).sum())
}

/// Creates a group with a few old messages, half of which can be offloaded.
pub(super) async fn small_group(cluster: &Cluster, id: &str) -> Result<()> {
    let server = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    api(cluster, "al")?
        .create_group(Some(id.into()), id, &["bo"])
        .await?;
    let messages = (2..=2 * HOT_ENTRIES_MIN).map(|seq| v1::ImportedMessage {
        sender_id: "al".to_owned(),
        client_message_id: format!("{id}-{seq}"),
        content: Some(text(format!("{id} says {seq}"))),
        sent_at_ms: FIRST_SENT_AT_MS + seq as i64,
        ..Default::default()
    });
    server.import_messages(id, 2, messages.collect()).await?;
    Ok(())
}

/// Creates a small group whose old messages are offloaded to a segment of their own.
pub(super) async fn offloaded_small_group(cluster: &Cluster, id: &str) -> Result<()> {
    small_group(cluster, id).await?;
    let admin = admin(cluster)?;
    // Messages are offloaded only after their delivery.
    let offloaded = eventually(DELIVERY_LIMIT, async || {
        let request = OffloadConversationRequest {
            conversation_id: id.to_owned(),
        };
        ensure!(admin.call(request).await?.messages > 0);
        Ok(())
    });
    // The periodic scan may have offloaded them first.
    offloaded.await.or(Ok(()))
}

/// Waits until the store has at most `files_max` segments, and only segments that are needed.
async fn few_files(cluster: &Cluster, store: &Path, files_max: usize) -> Result<()> {
    let admin = admin(cluster)?;
    eventually(OFFLOAD_LIMIT, async || {
        let shards = admin.call(GetTiersRequest {}).await?.shards;
        let needed: u32 = shards.iter().map(|shard| shard.segments).sum();
        let there = segments(store)?.len();
        // Shards that were split from one another share segments.
        ensure!(
            there <= files_max && there <= needed as usize,
            "the store has {there} segments, and {needed} are needed: {shards:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn small_segments_are_compacted_and_unused_segments_deleted() -> Result<()> {
    let store = tempfile::tempdir()?;
    let mut options = options(&store);
    options.extra_config.push_str(ORPHAN_TTL);
    let mut cluster = Cluster::start(ClusterOptions {
        shards: 1,
        ..options
    })
    .await?;
    import(&cluster).await?;
    for number in 0..SMALL {
        offloaded_small_group(&cluster, &format!("small-{number}")).await?;
    }
    let small = segments(store.path())?.len();
    ensure!(small > SMALL / 2, "there are only {small} segments");
    wait_offloaded(&cluster).await?;
    few_files(&cluster, store.path(), SMALL / 2).await?;
    // Both halves of a split shard refer to its segments, and so does the merged shard.
    let new = cluster.split(1).await?;
    cluster.wait_split(2, OFFLOAD_LIMIT).await?;
    let al = api(&cluster, "al")?;
    al.delete_message(GROUP, 700).await?;
    few_files(&cluster, store.path(), SMALL / 2).await?;
    ensure!(
        cluster.merge(1).await? == new,
        "the right neighbour is another shard"
    );
    cluster.wait_merge(1, new, OFFLOAD_LIMIT).await?;
    al.delete_message(GROUP, 2).await?;
    few_files(&cluster, store.path(), SMALL / 2).await?;
    // Restart, so that no cache has the messages.
    cluster.kill_and_restart_all().await?;
    check(&api(&cluster, "bo")?, &[700, 2]).await?;
    for number in 0..SMALL {
        let id = format!("small-{number}");
        let page = al.list_messages(&id, Range::forward_from(2)).await?;
        let all = page
            .messages
            .iter()
            .filter(|message| message.content().is_some());
        ensure!(
            all.count() as u64 >= 2 * HOT_ENTRIES_MIN - 1,
            "{id}: {page:?}"
        );
    }
    cluster.check_checksums(OFFLOAD_LIMIT).await
}

/// An operator may forget to mount the first disk. The node must not delete the data on the second
/// one.
#[tokio::test(flavor = "multi_thread")]
async fn node_keeps_data_on_second_disk_when_first_is_not_mounted() -> Result<()> {
    let warm = tempfile::tempdir()?;
    let mut cluster = Cluster::unstarted(ClusterOptions {
        nodes: 1,
        replication_factor: 1,
        extra_config: format!("\n[store]\nwarm_dir = \"{}\"\n", warm.path().display()),
        ..ClusterOptions::default()
    })?;
    let of_another = warm.path().join("state/000007.sst");
    std::fs::create_dir_all(warm.path().join("state"))?;
    std::fs::write(&of_another, "messages")?;
    cluster.spawn(1)?;
    ensure!(!cluster.wait_exit(1, READY_LIMIT).await?.success());
    let log = cluster.node(1).log_text();
    ensure!(log.contains("mount the disk that belongs to it"), "{log}");
    ensure!(
        of_another.exists(),
        "the file on the second disk was deleted"
    );
    std::fs::remove_file(&of_another)?;
    cluster.spawn(1)?;
    cluster.wait_ready(1, READY_LIMIT).await?;
    let status = cluster.node_status(1).await?;
    ensure!(status.warm_disk_bytes > 0, "{status:?}");
    Ok(())
}
