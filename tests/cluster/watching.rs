//! Watchers of a conversation while its leader crashes. A device that applies `MessagesUpdated`,
//! and asks for the changes after a gap, ends with the same messages as a fresh read.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, Range, text};
use carillon_core::ConversationId;
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions};
use carillon_tests::session::Session;
use tokio::time::timeout;

use super::tiers::{all_pages, api};

const GROUP: &str = "team";
/// Number of messages. Each changes at most twice, so that later changes rarely hide a lost one.
const MESSAGES: usize = 120;
/// Each message gets an edit or a reaction, and each third one a further reaction.
const CHANGES: u64 = (MESSAGES + MESSAGES / 3) as u64;
/// Time limit for all changes, and until the watchers have them.
const LIMIT: Duration = Duration::from_secs(60);

/// A device of Dov, who only watches.
struct Watcher {
    api: Api,
    session: Session,
    messages: BTreeMap<u64, v1::Message>,
    /// The messages have all changes through this revision.
    revision: u64,
}

async fn watch(address: &str, device: &str) -> Result<Session> {
    let (mut session, _) = Session::open(address, "dov", device, None).await?;
    session.watch(&[GROUP], &[]).await?;
    Ok(session)
}

impl Watcher {
    async fn open(cluster: &Cluster, node: u64, device: &str) -> Result<Self> {
        let session = watch(&cluster.node(node).addresses().client, device).await?;
        let api = api(cluster, "dov")?;
        let page = api.list_messages(GROUP, Range::newest(500)).await?;
        let messages = page
            .messages
            .into_iter()
            .map(|message| (message.seq, message));
        Ok(Self {
            api,
            session,
            messages: messages.collect(),
            revision: page.revision,
        })
    }

    /// Applies frames until the messages have all [`CHANGES`].
    async fn follow(&mut self) -> Result<()> {
        while self.revision < CHANGES {
            let frame = self.session.updated().await?;
            if frame.after_revision > self.revision {
                let changes = Range::changed_after(self.revision);
                let page = self.api.list_messages(GROUP, changes).await?;
                ensure!(!page.reset && page.next_page_token.is_empty(), "{page:?}");
                ensure!(page.revision >= frame.revision, "{page:?} after {frame:?}");
                self.apply(page.messages, page.revision);
            }
            self.apply(frame.messages, frame.revision);
        }
        Ok(())
    }

    fn apply(&mut self, changed: Vec<v1::Message>, revision: u64) {
        for mut message in changed {
            // Frames leave out `own`, and Dov never reacts.
            let annotations = message.annotations.iter_mut();
            for reaction in annotations.flat_map(|all| &mut all.reactions) {
                reaction.own.get_or_insert(false);
            }
            if let Some(old) = self.messages.get_mut(&message.seq)
                && old.revision() < message.revision()
            {
                *old = message;
            }
        }
        self.revision = self.revision.max(revision);
    }
}

/// Returns the node that leads the group's shard.
async fn leader(cluster: &Cluster) -> Result<u64> {
    let slot = u32::from(ConversationId::copied(GROUP)?.slot().0);
    let shards = cluster.shards().await?.into_iter();
    let mut shards = shards.filter(|shard| shard.shard_id != 0);
    let shard = shards.find(|shard| (shard.slot_first..=shard.slot_last).contains(&slot));
    Ok(shard.context("no shard has the group")?.leader_node_id)
}

async fn react(api: Api, seqs: impl Iterator<Item = &u64>) -> Result<()> {
    for seq in seqs {
        api.add_reaction(GROUP, *seq, "👍").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_match_a_fresh_read_when_the_leader_crashes() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let ann = api(&cluster, "ann")?;
    ann.create_group(Some(GROUP.into()), GROUP, &["bea", "cem", "dov"])
        .await?;
    let mut seqs = Vec::new();
    for _ in 0..MESSAGES {
        seqs.push(ann.send(GROUP, text("first")).await?.seq);
    }
    let victim = leader(&cluster).await?;
    let mut staying = Watcher::open(&cluster, victim % 3 + 1, "phone").await?;
    let mut moving = Watcher::open(&cluster, victim, "laptop").await?;
    let bea = react(api(&cluster, "bea")?, seqs.iter().skip(1).step_by(2));
    let cem = react(api(&cluster, "cem")?, seqs.iter().step_by(3));
    let spare = cluster
        .node((victim + 1) % 3 + 1)
        .addresses()
        .client
        .clone();
    let edit_and_kill = async {
        for (number, seq) in seqs.iter().step_by(2).enumerate() {
            ann.edit_message(GROUP, *seq, text("edited")).await?;
            if number == MESSAGES / 8 {
                cluster.kill9(victim).await?;
            }
        }
        anyhow::Ok(())
    };
    let reconnect = async {
        let ended = moving.follow().await;
        ensure!(ended.is_err(), "the stream outlived its node");
        // A node cannot open a stream while the user's shard has no leader.
        moving.session = eventually(LIMIT, async || watch(&spare, "laptop").await).await?;
        moving.follow().await
    };
    let all = async { tokio::try_join!(edit_and_kill, bea, cem, staying.follow(), reconnect) };
    timeout(LIMIT, all)
        .await
        .context("a watcher lacks changes")??;

    let fresh = all_pages(&staying.api, GROUP, Range::after(0)).await?;
    let newest = fresh.iter().map(v1::Message::revision).max();
    assert_eq!(newest, Some(CHANGES), "each change has one revision");
    for watcher in [staying, moving] {
        assert_eq!(watcher.messages.len(), fresh.len());
        for message in &fresh {
            assert_eq!(watcher.messages.get(&message.seq), Some(message));
        }
    }
    Ok(())
}
