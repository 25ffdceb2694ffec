//! Erasing a user deletes all of their messages, reactions and files, also from the cold tier and
//! later backups, and nothing of other users. The erasure can be repeated if the node that runs it
//! crashes.

pub(super) mod deadline;
pub(super) mod markers;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use carillon_backup_format::{ChunkName, Content};
use carillon_client::admin_proto as proto;
use carillon_client::proto::attachment::Kind;
use carillon_client::{AdminClient, BackendClient, Credentials, Range, attaching, text};
use carillon_cold_format::Block;
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, is_simulated};
use carillon_tests::push::FakeProviders;
use tempfile::{NamedTempFile, TempDir};

use super::backup::{address, delete, files_in, try_backup};
use super::tiers::{
    self, GROUP, MESSAGES, OFFLOAD_LIMIT, ORPHAN_TTL, admin, api, reactions, wait_offloaded,
};
use super::webhooks::ReceivedEvents;

/// How long a node caches an account.
const ACCOUNT_CACHE_TTL: Duration = Duration::from_secs(10);
const PICTURE: &[u8] = b"a face";
/// Groups with a few old messages each; many groups share a block of a segment. Cy wrote one
/// message.
const NOTES: usize = 12;
const NOTE_MESSAGES: u64 = 24;
const CY_SAID: &str = markers::MARKER;
const BO_SAID: &str = "bo was here";

async fn notes(cluster: &Cluster) -> Result<()> {
    let server = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    for number in 0..NOTES {
        let id = format!("notes-{number}");
        let group = Some(id.as_str().into());
        api(cluster, "bo")?
            .create_group(group, &id, &["cy"])
            .await?;
        let messages = (2..=NOTE_MESSAGES).map(|seq| {
            let is_cy = number == 0 && seq == 5;
            v1::ImportedMessage {
                sender_id: if is_cy { "cy" } else { "bo" }.to_owned(),
                client_message_id: format!("{id}-{seq}"),
                content: Some(text(if is_cy { CY_SAID } else { BO_SAID })),
                sent_at_ms: 1_500_000_000_000 + seq as i64,
                ..Default::default()
            }
        });
        server.import_messages(&id, 2, messages.collect()).await?;
    }
    Ok(())
}

/// Whether a segment or a state file of a backup, with these bytes, contains a text.
pub(super) fn has(file: &Path, bytes: &[u8], said: &str) -> Result<bool> {
    let (mut found, said) = (false, said.as_bytes());
    let mut look = |value: &[u8]| found |= value.windows(said.len()).any(|part| part == said);
    if let Ok(index) = carillon_cold_format::check(bytes) {
        for place in index.blocks() {
            let at = place.at as usize;
            let block = Block::read(&bytes[at..at + place.size.bytes as usize], &place.size)?;
            block.each(&mut |_, entry| look(&entry.value))?;
        }
        return Ok(found);
    }
    let name = file.file_name().and_then(|name| name.to_str());
    if let Some(name) = name.and_then(ChunkName::parse) {
        look(Content::read(&name, bytes)?.as_ref());
    }
    Ok(found)
}

pub(super) fn is_in(store: &Path, said: &str) -> Result<bool> {
    for file in files_in(store)? {
        match std::fs::read(&file) {
            Ok(bytes) if has(&file, &bytes, said)? => return Ok(true),
            // The file may just have been deleted.
            Err(error) if file.exists() => return Err(error.into()),
            _ => {}
        }
    }
    Ok(false)
}

/// Erases users, whose ids are joined by commas.
pub(super) async fn erase(
    admin: &AdminClient,
    users: &str,
    dry_run: bool,
) -> Result<proto::EraseUserResponse> {
    let request = proto::EraseUserRequest {
        user_ids: users.split(',').map(str::to_owned).collect(),
        dry_run,
        skip_compaction: false,
    };
    let mut progress = admin.start(request).await?;
    let mut last = None;
    while let Some(now) = progress.next().await? {
        last = Some(now);
    }
    let last = last.context("the call reported no progress")?;
    ensure!(last.done, "the erasure is incomplete: {last:?}");
    Ok(last)
}

/// Erases a user in a source, and then from the disks of its standby.
pub(super) async fn check_standby(source: &Cluster, standby: &Cluster) -> Result<()> {
    api(source, "cy")?
        .send("direct:cy,cy", text(CY_SAID))
        .await?;
    let marked = || -> Result<Vec<_>> {
        let mut files = Vec::new();
        for id in standby.node_ids() {
            files.extend(markers::marked_files(standby.node(id).data_dir())?);
        }
        Ok(files)
    };
    let early = erase(&admin(standby)?, "cy", false).await;
    let why = format!("{:#}", early.err().context("the standby erased a user")?);
    ensure!(why.contains("in the primary cluster first"), "{why}");
    ensure!(!marked()?.is_empty(), "the standby lacks the message");
    erase(&admin(source)?, "cy", false).await?;
    erase(&admin(standby)?, "cy", false).await?;
    let left = marked()?;
    ensure!(left.is_empty(), "these files have the marker: {left:?}");
    Ok(())
}

/// Returns the sender of each message of a conversation, and whether the message has content.
async fn said(cluster: &Cluster, user: &str, conversation: &str) -> Result<Vec<(String, bool)>> {
    let range = Range::forward_from(1);
    let page = api(cluster, user)?
        .list_messages(conversation, range)
        .await?;
    let written = page.messages.into_iter();
    let written = written.filter(|message| !message.client_message_id.is_empty());
    Ok(written
        .map(|message| (message.sender_id.clone(), message.content().is_some()))
        .collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn erase_user_deletes_all_messages() -> Result<()> {
    let (cold, media) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut options = tiers::options(&cold);
    let files = super::media::config(media.path());
    options.extra_config.push_str(&files);
    let mut cluster = Cluster::start(options).await?;
    tiers::import(&cluster).await?;
    wait_offloaded(&cluster).await?;
    let (al, bo) = (api(&cluster, "al")?, api(&cluster, "bo")?);
    let size = PICTURE.len() as u64;
    let face = al.upload("face.png", "image/png", size, PICTURE).await?;
    let url = face.url.clone();
    let image = v1::Image {
        media: Some(face),
        ..Default::default()
    };
    let picture = attaching(text(""), Kind::Image(Box::new(image)), "");
    al.send("direct:al,bo", picture).await?;
    bo.send("direct:al,bo", text("nice")).await?;
    // Al forwards a file of Bo, deletes a message with an own file, and never sends another.
    let of_bo = bo.upload("bo.png", "image/png", size, PICTURE).await?.url;
    bo.send("posts:bo", super::media::picture(&of_bo, 0))
        .await?;
    al.send("direct:al,al", super::media::picture(&of_bo, 0))
        .await?;
    let regretted = al.upload("no.png", "image/png", size, PICTURE).await?.url;
    let sent = al.send("direct:al,al", super::media::picture(&regretted, 0));
    let request = v1::DeleteMessageRequest {
        conversation_id: "direct:al,al".to_owned(),
        seq: sent.await?.seq,
    };
    al.call(request).await?;
    al.upload("unsent.png", "image/png", size, PICTURE).await?;
    let named = v1::ProfileUpdate {
        name: Some("Al".to_owned()),
        ..Default::default()
    };
    let request = v1::UpdateProfileRequest {
        update: Some(named),
    };
    al.call(request).await?;

    let first = admin(&cluster)?;
    let found = erase(&first, "al", true).await?;
    // Every other message of the group, the picture, and the forwarded one.
    let theirs = MESSAGES / 2 + 2;
    ensure!((found.messages, found.files) == (theirs, 3), "{found:?}");
    ensure!(
        said(&cluster, "bo", "direct:al,bo").await? == [("al".into(), true), ("bo".into(), true)]
    );

    // The node that runs the erasure crashes halfway, and the erasure is repeated.
    let seeing_to_it = AdminClient::new(&[cluster.node(1).addresses().client.clone()])?;
    let request = proto::EraseUserRequest {
        user_ids: vec!["al".to_owned()],
        dry_run: false,
        skip_compaction: false,
    };
    let mut progress = seeing_to_it.start(request).await?;
    while let Some(now) = progress.next().await? {
        if now.messages > 0 {
            break;
        }
    }
    cluster.kill9(1).await?;
    drop(progress);
    cluster.restart(1).await?;
    let erased = erase(&first, "al", false).await?;
    ensure!(erased.messages < theirs, "{erased:?}");
    ensure!(erased.segments_damaged == 0, "{erased:?}");
    let left = erase(&first, "al", true).await?;
    ensure!((left.messages, left.files) == (0, 0), "{left:?}");
    let gone: Vec<u64> = (2..=MESSAGES).filter(|seq| seq % 2 == 0).collect();
    tiers::check(&bo, &gone).await?;
    ensure!(
        said(&cluster, "bo", "direct:al,bo").await? == [("al".into(), false), ("bo".into(), true)]
    );
    ensure!(
        bo.download(&url).await.is_err(),
        "the picture is still there"
    );
    ensure!(bo.download(&of_bo).await.is_ok(), "the file of Bo is gone");
    let mut objects = files_in(&media.path().join("kept"))?;
    objects.extend(files_in(&media.path().join("new"))?);
    ensure!(objects.len() == 1, "only Bo's file may stay: {objects:?}");
    let profiles = bo.get_profiles(&["al"]).await?;
    ensure!(
        profiles.iter().all(|profile| profile.name.is_empty()),
        "{profiles:?}"
    );
    let rejected = al.send(GROUP, text("I am back")).await;
    let reason = rejected.as_ref().err().and_then(|error| error.reason());
    ensure!(reason == Some("USER_DELETED"), "{rejected:?}");
    cluster.check_checksums(OFFLOAD_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn erase_user_deletes_their_reactions_and_invitations() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let (al, bo) = (api(&cluster, "al")?, api(&cluster, "bo")?);
    for group in ["stayed", "left"] {
        bo.create_group(Some(group.into()), group, &["al"]).await?;
    }
    let mut messages = Vec::new();
    for conversation in ["direct:al,bo", "stayed", "left"] {
        let seq = bo.send(conversation, text("lunch?")).await?.seq;
        al.add_reaction(conversation, seq, "🎉").await?;
        al.add_reaction(conversation, seq, "👍").await?;
        let revision = bo.add_reaction(conversation, seq, "👍").await?.revision;
        messages.push((conversation, seq, revision));
    }
    // One call erases Al and Cy.
    let cy = api(&cluster, "cy")?;
    bo.create_group(Some("both".into()), "both", &["al", "cy"])
        .await?;
    let seq = bo.send("both", text("lunch?")).await?.seq;
    for (member, notes) in [(&al, "direct:al,al"), (&cy, "direct:cy,cy")] {
        member.add_reaction("both", seq, "👍").await?;
        member.send(notes, text("yes")).await?;
    }
    messages.push((
        "both",
        seq,
        bo.add_reaction("both", seq, "👍").await?.revision,
    ));
    al.remove_members("left", &["al"]).await?;
    assert_eq!(bo.add_members("left", &["al"]).await?.invited_ids, ["al"]);
    let admin = admin(&cluster)?;
    erase(&admin, "al", true).await?;
    let before = reactions(&bo, "stayed", 2).await?;
    assert_eq!(before, [("🎉".into(), 1), ("👍".into(), 2)], "a dry run");

    let started = Instant::now();
    let erased = erase(&admin, "al,cy,al", false).await?;
    assert_eq!((erased.messages, erased.pass_number), (2, 2));
    ensure!(cy.send("both", text("I am back")).await.is_err());
    // All nodes have confirmed, so the erasure need not wait for their caches.
    let (took, is_virtual) = (started.elapsed(), is_simulated());
    ensure!(!is_virtual || took < ACCOUNT_CACHE_TTL, "it took {took:?}");
    let request = v1::ListInvitationsRequest {
        conversation_id: "left".to_owned(),
        ..Default::default()
    };
    assert_eq!(bo.call(request).await?.invitations, []);
    for (conversation, seq, revision) in messages {
        let left = reactions(&bo, conversation, seq).await?;
        assert_eq!(left, [("👍".into(), 1)], "{conversation}");
        let request = v1::ListReactionsRequest {
            conversation_id: conversation.to_owned(),
            seq,
            reaction: "👍".to_owned(),
            ..Default::default()
        };
        let users = bo.call(request).await?.users;
        ensure!(
            users.iter().map(|user| &user.user_id).eq(["bo"]),
            "{users:?}"
        );
        // Devices that have the message learn of the change.
        let changes = Range::changed_after(revision);
        let changed = bo.list_messages(conversation, changes).await?.messages;
        ensure!(
            changed.iter().map(|message| message.seq).eq([seq]),
            "{changed:?}"
        );
    }
    cluster.check_checksums(OFFLOAD_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn erased_authors_leave_the_next_page_of_a_feed() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let reader = api(&cluster, "reader")?;
    // The posts of Al fan out. Bo is popular.
    for (author, threshold) in [("al", 500), ("bo", 0)] {
        let (own, posts) = (api(&cluster, author)?, format!("posts:{author}"));
        let request = v1::UpdateConversationRequest {
            conversation_id: posts.clone(),
            update: Some(v1::ConversationUpdate {
                large_group_threshold: Some(threshold),
                ..Default::default()
            }),
        };
        own.call(request).await?;
        own.send(posts.as_str(), text("a post")).await?;
        let user_id = author.to_owned();
        reader.call(v1::FollowRequest { user_id }).await?;
        let before = reader.call(v1::ListFeedRequest::default()).await?;
        ensure!(before.messages.len() == 1, "{author}: {before:?}");
        erase(&admin(&cluster)?, author, false).await?;
        let after = reader.call(v1::ListFeedRequest::default()).await?;
        ensure!(after.messages.is_empty(), "{author}: {after:?}");
    }
    Ok(())
}

/// A cluster in which Cy has put the marker everywhere. One such message shares a segment with messages
/// of other users, which must stay.
struct MarkedCluster {
    cluster: Cluster,
    cold: TempDir,
    media: TempDir,
    _receivers: (ReceivedEvents, FakeProviders, NamedTempFile),
}

impl MarkedCluster {
    async fn start(extra_config: &str) -> Result<Self> {
        let (cold, media) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let mut options = tiers::options(&cold);
        // Only the erasure may rewrite a segment here, not its age. All groups share one segment.
        let config = options.extra_config.replace("compact_after = \"3s\"\n", "");
        let config = config.replace("scan_interval = \"1s\"", "scan_interval = \"5s\"");
        let config = config.replace("disk_cache_bytes = 0", "disk_cache_bytes = 10000000");
        let files = super::media::config(media.path());
        let (backend, providers) = (
            ReceivedEvents::listen().await?,
            FakeProviders::start().await?,
        );
        let (webhooks, secret) = backend.config(&["message_created", "notification_created"])?;
        let push = providers.config("");
        options.extra_config =
            config + ORPHAN_TTL + &files + &webhooks + &push + "\n[search]\n" + extra_config;
        let cluster = Cluster::start(ClusterOptions {
            shards: 1,
            ..options
        });
        let cluster = cluster.await?;
        notes(&cluster).await?;
        tiers::import(&cluster).await?;
        wait_offloaded(&cluster).await?;
        ensure!(
            is_in(cold.path(), CY_SAID)?,
            "Cy's message was not offloaded"
        );
        // Both halves refer to that segment, and only one has Cy's message.
        cluster.split(1).await?;
        cluster.wait_split(2, OFFLOAD_LIMIT).await?;
        markers::write_everything(&cluster, &providers).await?;
        Ok(Self {
            cluster,
            cold,
            media,
            _receivers: (backend, providers, secret),
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn erased_texts_leave_calls_disks_cold_tier_and_later_backups() -> Result<()> {
    let MarkedCluster {
        cluster,
        cold,
        media,
        _receivers,
    } = MarkedCluster::start("").await?;
    let admin = admin(&cluster)?;
    // The scan also fills the disk cache.
    let written = erase(&admin, "cy", true).await?;
    markers::check_calls(&cluster, true).await?;
    let store = tempfile::tempdir()?;
    let earlier = try_backup(&admin, &address(&store), "earlier").await?;
    let compressed = markers::check_disks_before(&cluster, &admin, media.path()).await?;
    let erased = erase(&admin, "absent,cy", false).await?;
    let found = (erased.messages, erased.files, erased.segments_damaged);
    ensure!(found == (written.messages, 1, 0), "{erased:?}");
    markers::check_disks_after(&cluster, media.path(), &compressed)?;
    markers::check_calls(&cluster, false).await?;
    try_backup(&admin, &address(&store), "later").await?;
    delete(&admin, &store, &earlier).await?;
    ensure!(is_in(store.path(), BO_SAID)?, "the backup has no messages");
    ensure!(
        !is_in(store.path(), CY_SAID)?,
        "the backup has the erased message"
    );
    eventually(OFFLOAD_LIMIT, async || {
        let is_left = is_in(cold.path(), CY_SAID)?;
        ensure!(!is_left, "a segment still has the erased message");
        Ok(())
    })
    .await?;
    tiers::check(&api(&cluster, "bo")?, &[]).await
}
