//! Decides who may download a file or attach it (decision 0087).
//!
//! A request has only the address of a file. The file's **holders** are the conversations and users
//! whose messages or avatars use it. A user gets a file that they have uploaded, or of which they
//! can see a use at one of its holders. So the node asks the shards of the holders.
//!
//! The check has two steps. It first asks a few holders of each file. A *popular* file has more,
//! and only if those few fail does it ask the holders that are likely for this user. That search is
//! bounded, so it can deny a rare forward that the user does see.
//!
//! Has no state.

use std::collections::BTreeSet;

use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_core::files::{Holder, MediaId};
use carillon_core::records::{FileRecord, FileState};
use carillon_core::{CommandError, ConversationId, Slot};
use carillon_routing::query;
use carillon_routing::scatter_gather::in_order;
use tokio::time::Instant;

use crate::admission::work::{self, SEEK_PRICE};
use crate::intake::{Actor, Intake};

/// The number of a file's holders that are asked first. Few files have more.
const FEW_HOLDERS_MAX: usize = 16;

/// The uploads that a call may use as its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Uploaders {
    /// Those of its user, in a call of `Chat`.
    User,
    /// Those of all users of its API key in its user's tenant, in a call of `Backend`.
    OfKey,
}

/// The access of one call to files.
pub(crate) struct FileAccess<'a> {
    intake: &'a Intake,
    actor: Actor<'a>,
    uploaders: Uploaders,
    pub deadline: Instant,
}

impl Intake {
    /// Prepares the checks for the files of one call.
    pub(crate) fn file_access<'a>(
        &'a self,
        actor: Actor<'a>,
        uploaders: Uploaders,
    ) -> FileAccess<'a> {
        FileAccess {
            intake: self,
            actor,
            uploaders,
            deadline: Instant::now() + self.admission.limits.op_timeout,
        }
    }
}

impl FileAccess<'_> {
    /// Checks that the call may attach these files.
    ///
    /// # Errors
    /// MEDIA_NOT_FOUND, both for a missing file and for a denied one.
    pub async fn check(&self, files: &[MediaId]) -> Result<(), Failure> {
        let Actor { caller, user } = self.actor;
        // `metered` charges the queries to the user; a stream, unlike a call, has no meter around
        // it. The box keeps the futures of plain sends small.
        let admission = &self.intake.admission;
        let records = Box::pin(admission.metered(caller, user, self.records(files))).await?;
        match records.iter().position(Option::is_none) {
            Some(at) => Err(CommandError::FileNotFound { file: files[at] }.into()),
            None => Ok(()),
        }
    }

    /// Reads the records of files, in their order. A denied file has none.
    pub async fn records(&self, files: &[MediaId]) -> Result<Vec<Option<FileRecord>>, Failure> {
        let found = self.references(files, FEW_HOLDERS_MAX).await?;

        // `uses` has the pairs of a file and a holder about which the shards must be asked.
        let (mut allowed, mut uses, mut popular) = (BTreeSet::new(), Vec::new(), BTreeSet::new());

        for (&file, (record, holders)) in files.iter().zip(&found) {
            let Some(record) = record else { continue };
            // The uploader needs no use of the file. For other users it is `readable` only while it
            // is stored, and has a reference that is not released.
            if self.is_own(record) {
                allowed.insert(file);
            } else if let Some(info) = record.readable() {
                uses.extend(holders.iter().map(|holder| (file, holder.clone())));
                if record.references > FEW_HOLDERS_MAX as u64 {
                    // The holders that were read may all be forwards. So the places where the
                    // uploader has put the file are asked, too: `first_holders`, their posts and
                    // their profile.
                    let first = record.first_holders.iter();
                    uses.extend(first.map(|holder| (file, holder.clone())));
                    let posts = Holder::Conversation(ConversationId::posts(&info.uploader));
                    uses.extend([(file, posts), (file, Holder::User(info.uploader.clone()))]);
                    popular.insert(file);
                }
            }
        }

        allowed.extend(self.seen(uses).await?);

        // A popular file has more holders than were read. The user may see it at another one.
        popular.retain(|file| !allowed.contains(file));
        if !popular.is_empty() {
            allowed.extend(self.seen_popular(popular).await?);
        }

        let records = files.iter().zip(found);
        Ok(records
            .map(|(file, (record, _))| record.filter(|_| allowed.contains(file)))
            .collect())
    }

    /// Whether the call has the right of the file's uploader.
    fn is_own(&self, record: &FileRecord) -> bool {
        let Actor { caller, user } = self.actor;
        let FileState::Stored(info) = &record.state else {
            return false;
        };

        // A bound API key works only for the users or conversations that it lists. One that lists
        // no users acts for all.
        let is_of_key = caller.bound_key().is_none_or(|key| {
            key.restrictions.users.is_none() || key.names_user(info.uploader.as_str()).is_ok()
        });
        // A key that is bound to conversations, or a support agent in the console, must not read
        // what the user has sent elsewhere. So it has the uploader's right only until the file's
        // first use. `None` asks for all conversations, which fails only for such a key.
        let is_limited = caller.may_use_conversation(None).is_err()
            || (matches!(caller, Caller::Console(_)) && self.uploaders == Uploaders::User);
        let is_uploader =
            info.uploader == *user || (self.uploaders == Uploaders::OfKey && is_of_key);
        let tenancy = self.intake.admission.limits.tenancy;
        is_uploader
            && tenancy.is_same_tenant(user, &info.uploader)
            && !(is_limited && record.was_used)
    }

    /// Returns those files with many holders that the user sees. The file's shard selects the
    /// holders to ask, with the help of the user's conversation list.
    async fn seen_popular(&self, files: BTreeSet<MediaId>) -> Result<Vec<MediaId>, Failure> {
        let (shards, user) = (&self.intake.shards, self.actor.user.clone());
        let mut own = vec![Holder::User(user.clone())];
        let listed = shards
            .query(query::ConversationIds { user }, self.deadline)
            .await?;
        own.extend(listed.into_iter().map(Holder::Conversation));
        own.retain(|holder| self.may_ask(holder));
        let mut seen = Vec::new();
        for file in files {
            work::prepay(work::price(SEEK_PRICE, own.len()))?;
            let own = own.clone();
            let query = query::LikelyHolders { file, own };
            let holders = shards.query(query, self.deadline).await?;
            let uses = Vec::from_iter(holders.into_iter().map(|holder| (file, holder)));
            seen.extend(self.seen(uses).await?);
        }
        Ok(seen)
    }

    /// Reads the record of each file, and at most `limit` of its holders.
    async fn references(
        &self,
        files: &[MediaId],
        limit: usize,
    ) -> Result<Vec<(Option<FileRecord>, Vec<Holder>)>, Failure> {
        let (shards, deadline) = (&self.intake.shards, self.deadline);
        let ask = |files| shards.query(query::FileReferences { files, limit }, deadline);
        let answers = shards
            .router
            .ask_shards(files, MediaId::slot, deadline, ask);
        let answers = in_order(files.len(), answers.await?);
        answers.ok_or_else(|| Failure::internal("a shard has left out a file"))
    }

    /// Returns the files that the user sees at one of these holders.
    /// `prepay` charges the estimated work to the user's rate limit before the shards do it.
    async fn seen(&self, mut uses: Vec<(MediaId, Holder)>) -> Result<Vec<MediaId>, Failure> {
        work::prepay(work::price(SEEK_PRICE, uses.len()))?;
        uses.retain(|(_, holder)| self.may_ask(holder));
        let (shards, deadline) = (&self.intake.shards, self.deadline);
        let ask = |uses| {
            let user = self.actor.user.clone();
            shards.query(query::SeenFiles { user, uses }, deadline)
        };
        let answers = shards.router.ask_shards(&uses, slot_of, deadline, ask);
        let answers = answers.await?.into_iter();
        Ok(answers.flat_map(|(_, files)| files).collect())
    }

    /// Whether a holder is in the user's tenant, and the caller's credential reaches it. A tenant
    /// is a set of users and groups that must see nothing of the others.
    fn may_ask(&self, holder: &Holder) -> bool {
        let Actor { caller, user } = self.actor;
        let tenancy = self.intake.admission.limits.tenancy;
        let tenant = tenancy.tenant_of(user.as_str());
        tenant.is_some_and(|tenant| match holder {
            Holder::Conversation(id) => {
                tenant.has_conversation(id)
                    && caller.may_use_conversation(Some(id.as_str())).is_ok()
            }
            Holder::User(owner) => tenant.has(owner.as_str()),
        })
    }
}

fn slot_of((_, holder): &(MediaId, Holder)) -> Slot {
    holder.slot()
}
