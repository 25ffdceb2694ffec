//! What users and operators do with old data, once a month.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::Range;
use carillon_proto::admin::MoveReplicaRequest;
use carillon_proto::v1;
use carillon_tests::eventually;
use rand::RngExt as _;
use tokio::time::sleep;

use super::Year;
use super::ledger::FOREVER;
use super::users::{ANN, DIARY};

/// Time limit of a move, and until a new replica is in the search index.
const STEP_LIMIT: Duration = Duration::from_secs(60);
/// The time in which a node indexes a new replica. That work must not count for the next night.
const INDEXING: Duration = Duration::from_secs(6);
/// The object reads for a page of 50 old messages.
const PAGE_REQUESTS: u64 = 2;
/// The page is read this often. The cheapest counts, because background work makes requests, too.
const PAGE_ATTEMPTS: usize = 3;

impl Year {
    pub(super) async fn use_old_data(&mut self) {
        let outcome = self.read_old_pages().await;
        self.note("old pages", outcome);
        let outcome = self.export(|id| !id.contains("resident")).await;
        self.note("export", outcome);
        let outcome = self.erase_guest().await;
        self.note("erasure", outcome);
        let outcome = self.move_replica().await;
        self.note("move", outcome);
        let outcome = self.search().await;
        self.note("search", outcome);
        let outcome = self.check_notifications();
        self.note("notifications", outcome);
    }

    async fn read_old_pages(&mut self) -> Result<()> {
        let api = self.users.api(ANN)?;
        for id in [DIARY, "busy-0"] {
            let mut requests = u64::MAX;
            for _ in 0..PAGE_ATTEMPTS {
                let before = self.bucket.traffic().requests;
                api.list_messages(id, Range::after(0).limit(50)).await?;
                requests = requests.min(self.bucket.traffic().requests - before);
            }
            self.at_most(
                &format!("object reads for a page of {id}"),
                requests,
                PAGE_REQUESTS,
            );
        }
        let feed = call!(self.users.api("bob")?, ListFeedRequest, {"page_size": 100});
        ensure!(!feed.messages.is_empty(), "the feed is empty");
        Ok(())
    }

    /// Reads whole conversations with the calls of `carillon export`, and compares their texts.
    pub(super) async fn export(&self, is_included: impl Fn(&str) -> bool) -> Result<()> {
        let ledger = &self.users.ledger;
        for (id, timeline) in &ledger.timelines {
            if timeline.deleted_on.is_some() || !is_included(id) {
                continue;
            }
            let api = self.users.api(&timeline.reader)?;
            let messages = crate::backup::timeline(&api, id)
                .await
                .context(id.clone())?;
            let found: BTreeMap<_, _> = messages
                .iter()
                .filter_map(|message| Some((message.seq, &message.content()?.text)))
                .collect();
            for (seq, (_, said)) in &timeline.texts {
                let is_retained =
                    ledger.today < timeline.days[*seq as usize - 1] + timeline.retention_days;
                let found = found.get(seq).copied();
                ensure!(
                    !is_retained || found == said.as_ref(),
                    "{seq} of {id} says {found:?}, not {said:?}"
                );
            }
        }
        Ok(())
    }

    /// Finds the oldest and the newest message of each lasting group.
    pub(super) async fn search(&self) -> Result<()> {
        let api = self.users.api(ANN)?;
        for (id, timeline) in &self.users.ledger.timelines {
            if id.contains(':')
                || timeline.retention_days != FOREVER
                || timeline.deleted_on.is_some()
            {
                continue;
            }
            let texts = timeline.texts.iter();
            let mut words = texts
                .filter_map(|(seq, (_, said))| Some((*seq, said.as_ref()?.split(' ').next()?)));
            for (seq, word) in [words.next(), words.next_back()].into_iter().flatten() {
                eventually(STEP_LIMIT, async || {
                    let found = call!(api, SearchRequest, {"query": word});
                    let seqs = found
                        .hits
                        .iter()
                        .filter_map(|hit| Some(hit.message.as_ref()?.seq));
                    ensure!(seqs.eq([seq]), "{seq} of {id} is not the hit: {found:?}");
                    Ok(())
                })
                .await?;
            }
        }
        Ok(())
    }

    /// Erases the oldest guest, as an operator.
    async fn erase_guest(&mut self) -> Result<()> {
        let guest = self.users.guests.remove(0);
        crate::erasure::erase(&self.admin, &guest, false).await?;
        self.users.ledger.erased(&guest);
        Ok(())
    }

    pub(super) async fn move_replica(&mut self) -> Result<()> {
        let shards = self.cluster.wait_idle(STEP_LIMIT).await?;
        let index = self.users.rng.random_range(0..shards.len());
        let shard = &shards[index];
        let is_free = |id: &u64| shard.placed_replicas.iter().all(|at| at.node_id != *id);
        let target = self.cluster.node_ids().into_iter().find(is_free);
        let request = MoveReplicaRequest {
            shard_id: shard.shard_id,
            source_node_id: shard.leader_node_id,
            target_node_id: target.context("each node has a replica")?,
            force: false,
        };
        self.admin.call(request).await?;
        eventually(STEP_LIMIT, async || {
            let shards = self.cluster.wait_idle(STEP_LIMIT).await?;
            let placed = &shards[index].placed_replicas;
            ensure!(
                placed.iter().any(|at| Some(at.node_id) == target),
                "the replicas are {placed:?}"
            );
            Ok(())
        })
        .await?;
        sleep(INDEXING).await;
        Ok(())
    }

    fn check_notifications(&self) -> Result<()> {
        let providers = &self.users.providers;
        let (accepted, invalid) = (providers.accepted() as u64, providers.violations());
        ensure!(invalid.is_empty(), "invalid requests: {invalid:?}");
        ensure!(accepted >= self.today(), "only {accepted} were sent");
        Ok(())
    }
}
