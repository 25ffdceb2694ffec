//! Erases users: their messages, uploads, profiles, settings and scheduled messages, and the
//! consent records that name them.
//!
//! Each *round* visits the [`places`] in which the users may have written. Rounds repeat until one finds
//! no message of theirs. The data is then *hidden*: no answer has it, but files keep its bytes. For the
//! [`jobs`] of the application backend that is all, and background work rewrites the files later.
//!
//! An operator's call also rewrites them now: first the segments of the cold tier, so that later backups
//! do not have the messages, and then the files of each node. Has no state: a repeated call continues
//! with what is left. A standby replays the erasure of its source, so only the last step remains for it.
//!
//! The cold tier has old messages in an object store, in files that are called segments. A standby is a
//! read-only cluster that replays the log of its source.

mod jobs;
mod places;
mod tenants;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_clock::now;
use carillon_control::map::{ClusterVersion, MetaState, NodeState};
use carillon_core::command::{ChangeErasure, ChangeFile, ErasureChange, RecordErasure};
use carillon_core::files::FileChange;
use carillon_core::ids::NodeId;
use carillon_core::records::ErasureRecord;
use carillon_core::{SlotRange, UserId};
use carillon_gateway::{ACCOUNT_CACHE_TTL, Gateway};
use carillon_process::task;
use carillon_proto::admin::{EraseUserRequest, EraseUserResponse};
use carillon_proto::internal::EraseFromDiskRequest;
use carillon_proto::v1::user::Restriction;
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::query::{self, TypedQuery};
use carillon_routing::router::Router;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use crate::AdminService;
use crate::backups::Answers;
use crate::cluster_role::check_primary;
use crate::errors::check_cluster_exists;

/// Maximum number of users of one call. The audit log names no more targets.
pub(super) const ERASED_USERS_MAX: usize = 100;
/// Timeout for one page, including reads from the cold tier.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a standby waits for the entries that its source has written before the call.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between two progress reports while the nodes rewrite their files.
const REWRITE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of attempts to reach a node, one after each [`REWRITE_CHECK_INTERVAL`].
const NODE_ATTEMPTS_MAX: u32 = 10;
/// Maximum number of rounds. Nodes reject new messages of the users, so more rounds mean an error.
const ROUNDS_MAX: u32 = 8;
/// Maximum number of answers queued for a slow client. Further progress reports are dropped.
const ANSWERS_AHEAD: usize = 16;

pub(super) struct Erasure {
    gateway: Arc<Gateway>,
    router: Arc<Router>,
    cluster: Arc<Cluster>,
    calls: Arc<PeerCalls>,
    users: Vec<UserId>,
    /// The rounds only count the data, and erase nothing.
    is_dry: bool,
    /// The nodes only clean their search index. Their other files keep the deleted bytes.
    skips_compaction: bool,
}

/// Sends the progress to the caller, if there is one.
#[derive(Default)]
struct Progress(Option<mpsc::Sender<Result<EraseUserResponse, Status>>>);

impl Progress {
    /// Drops the report if the caller is slow.
    fn report(&self, all: &EraseUserResponse) {
        _ = self.0.as_ref().map(|answers| answers.try_send(Ok(*all)));
    }
}

/// The nodes that are not gone for good. A lost node cannot answer, so its disk is not erased.
pub fn nodes_with_disks(meta: &MetaState) -> Vec<NodeId> {
    let is_gone = |node| meta.is_superseded(node) || meta.node_state(node) == Some(NodeState::Lost);
    let nodes = meta.map.nodes.iter().map(|node| node.node_id);
    nodes.filter(|node| !is_gone(*node)).collect()
}

impl AdminService {
    pub(super) fn erasure(&self, users: Vec<UserId>) -> Erasure {
        Erasure {
            gateway: self.gateway.clone(),
            router: self.context.router.clone(),
            cluster: self.context.cluster.clone(),
            calls: self.context.calls.clone(),
            users,
            is_dry: false,
            skips_compaction: false,
        }
    }

    pub(super) async fn erase_user(
        &self,
        request: EraseUserRequest,
    ) -> Result<Answers<EraseUserResponse>, Status> {
        check_cluster_exists(&self.context.cluster.meta())?;
        let is_standby = self.context.cluster.meta().is_standby();
        if !is_standby {
            // This rejects a demoted cluster, and a restored one that is not ready for writes.
            check_primary(&self.context.cluster.meta())?;
        }
        let follows_source = is_standby && !request.dry_run;

        let ids = BTreeSet::from_iter(request.user_ids);
        Failure::check_list("user_ids", ids.len(), "erased_users_max", ERASED_USERS_MAX)?;
        let users: Result<_, _> = ids.into_iter().map(UserId::parse).collect();
        let erasure = Erasure {
            // A standby accepts no writes. Its round only proves that nothing is left.
            is_dry: request.dry_run || is_standby,
            skips_compaction: request.skip_compaction,
            ..self.erasure(users.map_err(Failure::from)?)
        };

        for user in &erasure.users {
            self.gateway.check_tenant_of(user)?;
        }

        let (answers, receiver) = mpsc::channel(ANSWERS_AHEAD);
        task::spawn(async move {
            let progress = Progress(Some(answers.clone()));
            let done = tokio::select! {
                done = erasure.run(&progress), if !follows_source => done,
                done = erasure.run_on_standby(&progress), if follows_source => done,
                () = answers.closed() => return,
            };
            // The client may have disconnected.
            let _ = answers.send(done.map_err(Status::from)).await;
        });
        Ok(ReceiverStream::new(receiver))
    }
}

impl Erasure {
    /// Hides the data, and then rewrites the files. A dry run makes one round.
    async fn run(&self, progress: &Progress) -> Result<EraseUserResponse, Failure> {
        let mut all = EraseUserResponse::default();
        if self.is_dry {
            self.run_round(&mut all, progress).await?;
            all.files += self.count_uploads().await?;
        } else {
            all = self.hide(progress).await?;
            self.erase_remains(&mut all, progress).await?;
        }
        Ok(EraseUserResponse { done: true, ..all })
    }

    /// Erases the users' own records, and runs rounds until one finds no new message.
    async fn hide(&self, progress: &Progress) -> Result<EraseUserResponse, Failure> {
        let mut all = EraseUserResponse::default();
        let mut quiet_from = Instant::now();
        if !self.erase_accounts().await? {
            // Until this time a node that was unreachable may still accept the users' messages.
            quiet_from = Instant::now() + ACCOUNT_CACHE_TTL;
        }

        // The first round may overtake deliveries and reports that were still in flight. So only
        // a later one is quiet: if it finds no message, none is left.
        self.run_round(&mut all, progress).await?;
        sleep_until(quiet_from).await;
        while all.pass_number < ROUNDS_MAX {
            let before = all.messages;
            self.run_round(&mut all, progress).await?;
            if all.messages == before {
                // A node that was unreachable may have changed the users' own records.
                self.erase_accounts().await?;
                let (users, messages) = (self.ids().join(","), all.messages);
                tracing::info!(users, messages, "users erased");
                return Ok(all);
            }
        }
        let message = "an erased user still sends messages; run the erasure again";
        Err(Failure::new(Reason::StillWrites, message))
    }

    /// Records that no answer has the users' data. It then leaves all files by the deadline.
    async fn record_hidden(&self) -> Result<(), Failure> {
        for user in &self.users {
            let change = ErasureChange::Hide(user.clone());
            let deadline = Instant::now() + PAGE_TIMEOUT;
            self.gateway
                .execute(&ChangeErasure { change }, deadline)
                .await?;
        }
        Ok(())
    }

    async fn count_uploads(&self) -> Result<u64, Failure> {
        let mut files = 0;
        for user in &self.users {
            let count = |slots| query::UploadCount {
                slots,
                user: user.clone(),
            };
            files += self.ask_all(count).await?.iter().sum::<u64>();
        }
        Ok(files)
    }

    /// Erases what is left after the last round: uploads, and old bytes in the cold tier and on the disks.
    async fn erase_remains(
        &self,
        all: &mut EraseUserResponse,
        progress: &Progress,
    ) -> Result<(), Failure> {
        // A failure of one store must not keep the users' data in the others, so all steps run.
        let mut deleted = self.delete_uploads(all, progress).await;
        let has_deadline = self.cluster.meta().cluster_version >= ClusterVersion::V2;
        if has_deadline && deleted.is_ok() && all.ranges_lost == 0 {
            deleted = self.record_hidden().await;
        }
        let rewritten = self.rewrite_segments(all, progress).await;
        // The state is clean now, so the next backup can already leave out the erased data. This
        // comes before the last step, which can take hours.
        let recorded = self.record_for_backups().await;
        let compacted = self.erase_from_disks(all, progress).await;
        deleted.and(rewritten).and(compacted).and(recorded)
    }

    /// Erases what the users have in conversations, and deletes their files, in a restored cluster that
    /// does not serve yet. Nothing else writes there, so one round is enough.
    pub(super) async fn hide_restored_data(&self) -> Result<(), Failure> {
        let mut all = EraseUserResponse::default();
        self.run_round(&mut all, &Progress::default()).await?;

        // Timers delete the objects later, if no other cluster needs them.
        for user in &self.users {
            let uploads = |slots| query::StoredUploads {
                slots,
                user: user.clone(),
            };
            while let files = self.ask_all(uploads).await?.concat()
                && !files.is_empty()
            {
                self.erase_each(files, Instant::now() + PAGE_TIMEOUT, |file| ChangeFile {
                    file,
                    change: FileChange::Delete,
                })
                .await?;
            }
        }

        // The backup may have the job of this erasure, which must not run after a reactivation.
        if all.ranges_lost == 0 {
            self.record_hidden().await?;
        }
        Ok(())
    }

    /// Removes the bytes of the hidden data from the cold tier and from the files of all nodes.
    pub(super) async fn rewrite_restored_files(&self) -> Result<(), Failure> {
        let (mut all, progress) = (EraseUserResponse::default(), Progress::default());
        self.rewrite_segments(&mut all, &progress).await?;
        self.record_for_backups().await?;
        self.erase_from_disks(&mut all, &progress).await
    }

    fn ids(&self) -> Vec<String> {
        self.users.iter().map(UserId::to_string).collect()
    }

    /// Erases the users' own records. Returns whether all nodes know that the accounts are deleted.
    async fn erase_accounts(&self) -> Result<bool, Failure> {
        let (accounts, mut is_everywhere) = (self.gateway.accounts(), true);
        for user in &self.users {
            let deadline = Instant::now() + PAGE_TIMEOUT;
            is_everywhere &= accounts.erase_account(user, deadline).await?;
        }
        Ok(is_everywhere)
    }

    /// Checks that a standby has replayed the erasure, and then rewrites the files of its nodes.
    async fn run_on_standby(&self, progress: &Progress) -> Result<EraseUserResponse, Failure> {
        let failed = |why: &str| {
            let message = format!("this standby has not replayed the erasure: {why}");
            Failure::new(Reason::PreconditionFailed, message)
        };
        let (called_at, mut changes) = (now(), self.cluster.watch_meta());
        let replayed = changes.wait_for(|meta| {
            let standby = meta.standby.as_ref();
            standby.is_some_and(|standby| standby.replayed_through >= Some(called_at))
        });
        let is_current = timeout(REPLAY_TIMEOUT, replayed)
            .await
            .is_ok_and(|meta| meta.is_ok());
        if !is_current {
            return Err(failed(
                "it lags behind its source; see `carillon admin status`",
            ));
        }

        let deadline = Instant::now() + PAGE_TIMEOUT;
        let accounts = self.gateway.accounts().users(&self.users, deadline).await?;
        let mut restrictions = accounts.into_iter().map(|account| account.restriction);
        let not_erased = || failed("erase the users in the primary cluster first");
        if !restrictions.all(|one| matches!(one, Some(Restriction::DeletedAtMs(_)))) {
            return Err(not_erased());
        }

        let mut all = self.run(progress).await?;
        if all.messages > 0 || all.files > 0 {
            return Err(not_erased());
        }
        // The dry round has set `done`, but the following progress reports must not have it.
        all.done = false;
        self.erase_from_disks(&mut all, progress).await?;
        Ok(EraseUserResponse { done: true, ..all })
    }

    /// Tells the next backup that the files of earlier ones may have erased data.
    async fn record_for_backups(&self) -> Result<(), Failure> {
        let (erasure, deadline) = (ErasureRecord { at: now() }, Instant::now() + PAGE_TIMEOUT);
        let command = RecordErasure { erasure };
        self.gateway.execute(&command, deadline).await
    }

    /// Sends a query to each shard, for its own slots.
    async fn ask_all<Q: TypedQuery>(
        &self,
        query: impl Fn(SlotRange) -> Q,
    ) -> Result<Vec<Q::Answer>, Failure> {
        let deadline = Instant::now() + PAGE_TIMEOUT;
        let ask = |slots| self.gateway.query(query(slots), deadline);
        self.router.ask_range(SlotRange::ALL, deadline, ask).await
    }

    /// Rewrites the segments of the cold tier that have messages of the users, and waits until that
    /// is done. A shard holds each query until then, or for a second.
    async fn rewrite_segments(
        &self,
        all: &mut EraseUserResponse,
        progress: &Progress,
    ) -> Result<(), Failure> {
        // The same number in each query asks about the same rewrite, instead of starting another.
        let request = rand::random();
        loop {
            let shards = self
                .ask_all(|slots| query::RewriteSegments { slots, request })
                .await?;
            // A shard answers `None` until it is done, and then its number of damaged segments.
            all.shards_rewriting = shards.iter().filter(|damaged| damaged.is_none()).count() as u32;
            all.segments_damaged = shards.iter().flatten().sum();
            progress.report(all);
            if all.shards_rewriting == 0 {
                return Ok(());
            }
        }
    }

    /// Lets all nodes rewrite their files. One that fails does not stop the others.
    async fn erase_from_disks(
        &self,
        all: &mut EraseUserResponse,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let mut running = FuturesUnordered::new();
        for node in nodes_with_disks(&self.cluster.meta()) {
            running.push(self.erase_from_disk(node));
        }
        let mut result = Ok(());
        loop {
            all.nodes_compacting = running.len() as u32;
            progress.report(all);
            match timeout(REWRITE_CHECK_INTERVAL, running.next()).await {
                Ok(None) => return result,
                Ok(Some(Err(failure))) => result = Err(failure),
                Ok(Some(Ok(()))) | Err(_) => {}
            }
        }
    }

    async fn erase_from_disk(&self, node: NodeId) -> Result<(), Failure> {
        let failed = |reason: Reason, why: &str| {
            let message = format!("the files of node {node} may still have erased data: {why}");
            Failure::new(reason, message)
        };
        let mut attempts = 0;
        loop {
            let client = self.calls.client(node);
            let client = client.map_err(|error| failed(Reason::NodeLost, &error.to_string()))?;
            let request = EraseFromDiskRequest {
                user_ids: self.ids(),
                skip_compaction: self.skips_compaction,
            };
            let status = match client.erase_from_disk(request).await {
                Ok(_) => return Ok(()),
                Err(status) => status,
            };
            attempts += 1;
            // The node has answered that its rewrite has failed. Other errors count as no answer.
            if status.code() == Code::Internal {
                return Err(failed(Reason::NodeFailed, status.message()));
            }
            if attempts == NODE_ATTEMPTS_MAX {
                return Err(failed(
                    Reason::NodeUnreachable,
                    "it does not answer; start or remove it",
                ));
            }
            sleep(REWRITE_CHECK_INTERVAL).await;
        }
    }

    /// Deletes all files that the users have uploaded, until the shards list none. They list a file
    /// until its object is gone.
    async fn delete_uploads(
        &self,
        all: &mut EraseUserResponse,
        progress: &Progress,
    ) -> Result<(), Failure> {
        for user in &self.users {
            let uploads = |slots| query::Uploads {
                slots,
                user: user.clone(),
            };
            while let files = self.ask_all(uploads).await?.concat()
                && !files.is_empty()
            {
                self.gateway.files().delete(&files).await?.ensure_done()?;
                all.files += files.len() as u64;
                progress.report(all);
            }
        }
        Ok(())
    }
}
