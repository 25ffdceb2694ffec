//! Erases users: their messages, uploads, profiles, settings and scheduled messages, and the
//! consent records that name them. The users of one call share all scans and rewrites.
//!
//! There is no index of messages by sender, so each pass scans the conversations in which the users
//! may have written. Passes repeat until one finds no message of theirs. Then the nodes compact the
//! segments of the cold tier that still contain these messages, so that later backups do not have
//! them. At last each node rewrites its own files. Has no state: a repeated call continues with what
//! is left.
//!
//! A standby replays the erasure of its source, so only the last step remains for it.
//!
//! A slot is one of the 4,096 hash values by which the data is divided. The cold tier has old
//! messages in an object store, in files that are called segments. A standby is a read-only cluster
//! that replays the log of its source. Consent records are contacts, blocks, invitations and join
//! requests; their owner is the other user or the group that stores them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_clock::now;
use carillon_control::map::{MetaState, NodeState};
use carillon_core::command::{
    ChangeFile, EraseConsentRecords, EraseFromReport, EraseMessage, EraseTexts, ModerateMessage,
    RecordErasure, RoutedCommand,
};
use carillon_core::files::FileChange;
use carillon_core::ids::NodeId;
use carillon_core::records::ErasureRecord;
use carillon_core::{SLOTS, Slot, SlotRange, UserId};
use carillon_gateway::{ACCOUNT_CACHE_TTL, Gateway};
use carillon_process::task;
use carillon_proto::admin::{EraseUserRequest, EraseUserResponse};
use carillon_proto::internal::EraseFromDiskRequest;
use carillon_proto::v1::user::Restriction;
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::query::{self, TypedQuery};
use carillon_routing::router::Router;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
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
/// Maximum number of slots that are scanned at the same time.
const SLOTS_CONCURRENT_MAX: usize = 4;
/// Maximum number of messages of a slot that are erased at the same time.
const ERASED_CONCURRENT_MAX: usize = 16;
/// How long a standby waits for the entries that its source has written before the call.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between two progress reports while the nodes rewrite their files.
const REWRITE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of attempts to reach a node, one after each [`REWRITE_CHECK_INTERVAL`].
const NODE_ATTEMPTS_MAX: u32 = 10;
/// Maximum number of passes. Nodes reject new messages of the users, so more passes mean an error.
const PASSES_MAX: u32 = 8;
/// Maximum number of answers queued for a slow client. Further progress reports are dropped.
const ANSWERS_AHEAD: usize = 16;

pub(super) struct Erasure {
    gateway: Arc<Gateway>,
    router: Arc<Router>,
    cluster: Arc<Cluster>,
    calls: Arc<PeerCalls>,
    users: Vec<UserId>,
    /// The passes only count the data, and erase nothing.
    is_dry: bool,
    /// The nodes only clean their search index. Their other files keep the deleted bytes.
    skips_compaction: bool,
}

/// What a pass found in a slot.
#[derive(Default)]
struct SlotResult {
    /// The scanned entries of all senders.
    entries: u64,
    messages: u64,
    /// The ranges of the cold tier that could not be scanned, because they are lost.
    ranges_lost: u64,
}

/// The nodes that are not gone for good. A lost node cannot answer, so its disk is not erased.
fn nodes_with_disks(meta: &MetaState) -> Vec<NodeId> {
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
            // A standby accepts no writes. Its pass only proves that nothing is left.
            is_dry: request.dry_run || is_standby,
            skips_compaction: request.skip_compaction,
            ..self.erasure(users.map_err(Failure::from)?)
        };

        let (answers, receiver) = mpsc::channel(ANSWERS_AHEAD);
        task::spawn(async move {
            let done = tokio::select! {
                done = erasure.run(&answers), if !follows_source => done,
                done = erasure.run_on_standby(&answers), if follows_source => done,
                () = answers.closed() => return,
            };
            // The client may have disconnected.
            let _ = answers.send(done.map_err(Status::from)).await;
        });
        Ok(ReceiverStream::new(receiver))
    }
}

impl Erasure {
    /// Runs passes until one finds no new message, and then erases the rest. A dry run makes one pass.
    async fn run(
        &self,
        answers: &mpsc::Sender<Result<EraseUserResponse, Status>>,
    ) -> Result<EraseUserResponse, Failure> {
        let mut all = EraseUserResponse::default();
        let mut quiet_from = Instant::now();
        if !self.is_dry && !self.erase_accounts().await? {
            // Until this time a node that was unreachable may still accept the users' messages.
            quiet_from = Instant::now() + ACCOUNT_CACHE_TTL;
        }

        while all.pass_number < PASSES_MAX {
            if all.pass_number > 0 {
                sleep_until(quiet_from).await;
            }
            // The first pass may overtake deliveries and reports that were still in flight. So only
            // a later one is quiet: if it finds no message, none is left.
            let (before, is_quiet) = (all.messages, all.pass_number > 0);
            self.run_pass(&mut all, answers).await?;

            if self.is_dry {
                all.files += self.count_uploads().await?;
                return Ok(EraseUserResponse { done: true, ..all });
            }
            if is_quiet && all.messages == before {
                self.erase_remains(&mut all, answers).await?;
                let (users, messages, files) = (self.ids().join(","), all.messages, all.files);
                tracing::info!(users, messages, files, "users erased");
                return Ok(EraseUserResponse { done: true, ..all });
            }
        }
        let message = "an erased user still sends messages; run the erasure again";
        Err(Failure::new(Reason::StillWrites, message))
    }

    /// Scans all used slots once. `all.messages` adds up over the passes; the other counts start again.
    async fn run_pass(
        &self,
        all: &mut EraseUserResponse,
        answers: &mpsc::Sender<Result<EraseUserResponse, Status>>,
    ) -> Result<(), Failure> {
        let used = self
            .ask_all(|slots| query::UsedSlots { slots })
            .await?
            .concat();
        *all = EraseUserResponse {
            pass_number: all.pass_number + 1,
            // Unused slots count as done.
            slots: u32::from(SLOTS) - used.len() as u32,
            entries: 0,
            ranges_lost: 0,
            ..*all
        };

        let slots = stream::iter(used).map(|slot| self.erase_in_slot(slot));
        let mut slots = std::pin::pin!(slots.buffer_unordered(SLOTS_CONCURRENT_MAX));
        while let Some(result) = slots.try_next().await? {
            all.slots += 1;
            all.entries += result.entries;
            all.messages += result.messages;
            all.ranges_lost += result.ranges_lost;
            // If the client is slow, drop this progress report.
            let _ = answers.try_send(Ok(*all));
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

    /// Erases what is left after the last pass: uploads, and old bytes in the cold tier and on the disks.
    async fn erase_remains(
        &self,
        all: &mut EraseUserResponse,
        answers: &mpsc::Sender<Result<EraseUserResponse, Status>>,
    ) -> Result<(), Failure> {
        // A node that was unreachable may have changed the users' own records.
        self.erase_accounts().await?;

        // A failure of one store must not keep the users' data in the others, so all steps run.
        let deleted = self.delete_uploads(all, answers).await;
        let rewritten = self.rewrite_segments(all, answers).await;
        // The state is clean now, so the next backup can already leave out the erased data. This
        // comes before the last step, which can take hours.
        let recorded = self.record_for_backups().await;
        let compacted = self.erase_from_disks(all, answers).await;
        deleted.and(rewritten).and(compacted).and(recorded)
    }

    /// Erases what the users have in conversations, and deletes their files, in a restored cluster that
    /// does not serve yet. Nothing else writes there, so one pass is enough.
    pub(super) async fn hide_restored_data(&self) -> Result<(), Failure> {
        let used = self.ask_all(|slots| query::UsedSlots { slots }).await?;
        let slots = stream::iter(used.concat()).map(|slot| self.erase_in_slot(slot));
        let _: Vec<SlotResult> = slots
            .buffer_unordered(SLOTS_CONCURRENT_MAX)
            .try_collect()
            .await?;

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
        Ok(())
    }

    /// Removes the bytes of the hidden data from the cold tier and from the files of all nodes.
    pub(super) async fn rewrite_restored_files(&self) -> Result<(), Failure> {
        // No client reads the progress.
        let (mut all, (answers, _)) = (EraseUserResponse::default(), mpsc::channel(1));
        self.rewrite_segments(&mut all, &answers).await?;
        self.record_for_backups().await?;
        self.erase_from_disks(&mut all, &answers).await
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
    async fn run_on_standby(
        &self,
        answers: &mpsc::Sender<Result<EraseUserResponse, Status>>,
    ) -> Result<EraseUserResponse, Failure> {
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

        let mut all = self.run(answers).await?;
        if all.messages > 0 || all.files > 0 {
            return Err(not_erased());
        }
        // The dry pass has set `done`, but the following progress reports must not have it.
        all.done = false;
        self.erase_from_disks(&mut all, answers).await?;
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
        answers: &mpsc::Sender<Result<EraseUserResponse, Status>>,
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
            // If the client is slow, drop this progress report.
            let _ = answers.try_send(Ok(*all));
            if all.shards_rewriting == 0 {
                return Ok(());
            }
        }
    }

    /// Lets all nodes rewrite their files. One that fails does not stop the others.
    async fn erase_from_disks(
        &self,
        all: &mut EraseUserResponse,
        answers: &mpsc::Sender<Result<EraseUserResponse, Status>>,
    ) -> Result<(), Failure> {
        let mut running = FuturesUnordered::new();
        for node in nodes_with_disks(&self.cluster.meta()) {
            running.push(self.erase_from_disk(node));
        }
        let mut result = Ok(());
        loop {
            all.nodes_compacting = running.len() as u32;
            // If the client is slow, drop this progress report.
            let _ = answers.try_send(Ok(*all));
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
        answers: &mpsc::Sender<Result<EraseUserResponse, Status>>,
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
                // If the client is slow, drop this progress report.
                let _ = answers.try_send(Ok(*all));
            }
        }
        Ok(())
    }

    /// Erases the users' messages in all conversations of a slot, and the slot's consent records.
    async fn erase_in_slot(&self, slot: Slot) -> Result<SlotResult, Failure> {
        let gateway = &self.gateway;
        let mut result = SlotResult::default();
        let mut request = query::MessagesBySender {
            users: self.users.clone(),
            slot,
            from: None,
        };
        loop {
            let deadline = Instant::now() + PAGE_TIMEOUT;
            let page = gateway.query(request.clone(), deadline).await?;
            result.entries += page.entries;
            result.ranges_lost += page.ranges_lost;
            result.messages += page.messages.len() as u64;

            if !self.is_dry {
                // These two lists may be incomplete, and have no cursor. Erased items leave them.
                let is_repeated = !page.reports.is_empty() || !page.record_owners.is_empty();

                // This removes a reaction. It needs no range of the cold tier, which may be lost.
                self.erase_each(page.reacted, deadline, |(sender, (conversation, seq))| {
                    ModerateMessage {
                        conversation,
                        seq,
                        reactor: Some(sender),
                    }
                })
                .await?;
                self.erase_each(page.messages, deadline, |(sender, (conversation, seq))| {
                    EraseMessage {
                        conversation,
                        sender,
                        seq,
                    }
                })
                .await?;
                // Texts in system messages, and without a `seq` in a group's info or a rating.
                self.erase_each(page.texts, deadline, |(user, (conversation, seq))| {
                    EraseTexts {
                        conversation,
                        user,
                        seq,
                    }
                })
                .await?;
                self.erase_each(page.reports, deadline, |(user, report)| EraseFromReport {
                    report,
                    user,
                })
                .await?;
                self.erase_each(page.record_owners, deadline, |(user, owner)| {
                    EraseConsentRecords { owner, user }
                })
                .await?;

                if is_repeated {
                    // Read the same page again: it then names the owners and reports that did not fit.
                    continue;
                }
            }

            if page.next.is_none() {
                return Ok(result);
            }
            request.from = page.next;
        }
    }

    /// Executes a command for each item, several at a time.
    async fn erase_each<T, C: RoutedCommand<Reply = ()>>(
        &self,
        items: Vec<T>,
        deadline: Instant,
        command: impl Fn(T) -> C,
    ) -> Result<(), Failure> {
        stream::iter(items)
            .map(command)
            .map(|command| async move { self.gateway.execute(&command, deadline).await })
            .buffer_unordered(ERASED_CONCURRENT_MAX)
            .try_collect()
            .await
    }
}
