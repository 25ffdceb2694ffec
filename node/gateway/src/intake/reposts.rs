//! Checks the `Repost` of a content (decision 0094).
//!
//! A repost is an attachment that points to another post, its original. Only the pointer is stored.
//! Reads fill in the field `original` for each reader.
//!
//! Invariant: a stored repost is in a post, names a post, and has no `original`.
//!
//! A post is a message in the conversation `posts:<user>`. The intake calls `check_repost` first,
//! which needs no I/O, and `resolve_repost` later. A *plain* repost adds nothing of its own, so a
//! repost of it points to its original instead. That keeps chains of empty reposts from forming.

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_core::version::ClusterVersion;
use carillon_core::{ConversationId, Seq};
use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use carillon_routing::query::MessageRef;
use prost::Message as _;
use tokio::time::Instant;

use crate::admission::work::{self, ORIGINAL_PRICE};
use crate::intake::{Actor, Draft, Intake, Purpose, content};

/// The repost of a content, if it has one. The check of a content rejects a second one.
pub(crate) fn repost_of(content: &v1::Content) -> Option<&v1::Repost> {
    let mut attachments = content.attachments.iter();
    attachments.find_map(|attachment| match &attachment.kind {
        Some(Kind::Repost(repost)) => Some(repost),
        _ => None,
    })
}

/// Like [`repost_of`], but mutable.
pub(crate) fn repost_mut(content: &mut v1::Content) -> Option<&mut v1::Repost> {
    let mut attachments = content.attachments.iter_mut();
    attachments.find_map(|attachment| match &mut attachment.kind {
        Some(Kind::Repost(repost)) => Some(repost),
        _ => None,
    })
}

/// The repost of a content that has no text and no other attachment.
pub(crate) fn plain_repost(content: &v1::Content) -> Option<&v1::Repost> {
    repost_of(content).filter(|_| content.text.is_empty() && content.attachments.len() == 1)
}

/// The post that a repost names.
///
/// # Errors
/// INVALID_ARGUMENT if it names a conversation of another kind.
pub(crate) fn source_of(repost: &v1::Repost) -> Result<MessageRef, Failure> {
    let conversation = ConversationId::copied(&repost.conversation_id)?;
    if !conversation.is_posts() {
        let why = "the repost names no post; name posts:<user>, or forward the message instead";
        return Err(Failure::new(Reason::InvalidContent, why));
    }
    Ok((conversation, Seq(repost.seq)))
}

impl Intake {
    /// Checks the form of the repost in a checked content, and removes its `original`. Returns
    /// whether the content has a repost.
    pub(super) fn check_repost(
        &self,
        conversation: &ConversationId,
        encoded: &mut Bytes,
    ) -> Result<bool, Failure> {
        // "Plain" means only a text here. Such a content is not decoded, and counts as empty.
        let mut content = content::unless_plain(encoded);
        let Some(repost) = repost_mut(&mut content) else {
            return Ok(false);
        };
        // A node of an older release would drop the attachment's kind from each page.
        self.shards.router.require(ClusterVersion::V2)?;
        if !conversation.is_posts() {
            let why = "the repost is not in a post; send it to posts:<user>, or forward the post";
            return Err(Failure::new(Reason::InvalidContent, why));
        }
        source_of(repost)?;
        if repost.original.take().is_some() {
            *encoded = content.encode_to_vec().into();
        }
        Ok(true)
    }

    /// Checks that the sender can read the original of a repost. If that is a plain repost, too, the
    /// draft gets its original instead.
    ///
    /// # Errors
    /// MESSAGE_NOT_FOUND; RESOURCE_EXHAUSTED when the sender cannot pay the reads; the error of a
    /// shard that does not answer.
    pub(super) async fn resolve_repost<P: Purpose>(
        &self,
        draft: &mut Draft<'_, P>,
    ) -> Result<(), Failure> {
        let mut content = content::unless_plain(&draft.content);

        // An imported repost is taken as it is: another system has accepted it.
        let Some(repost) = repost_mut(&mut content).filter(|_| !P::IS_HISTORY) else {
            return Ok(());
        };
        let (actor, named) = (draft.actor, repost.clone());
        let deadline = Instant::now() + self.admission.limits.op_timeout;

        // An author can still edit their own words after the original is gone. So an edit that
        // keeps the repost needs no check. This reads the edited post, and not its original.
        if let Some(seq) = draft.purpose.edited_seq() {
            let stored = self.read_original(actor, draft.conversation.clone(), seq, deadline);
            let stored = stored.await?.unwrap_or_default();
            if stored.content().and_then(repost_of) == Some(&named) {
                return Ok(());
            }
        }

        let original = self.read_reposted(actor, &named, deadline).await?;
        if let Some(inner) = plain_repost(&original) {
            // The sender must be able to read that original, too.
            self.read_reposted(actor, inner, deadline).await?;
            repost.clone_from(inner);
            draft.content = content.encode_to_vec().into();
            // The other conversation id may be longer, so the content may now exceed its limit.
            content::check(&draft.content)?;
        }
        Ok(())
    }

    /// Reads the content of an original. A missing and a forbidden one have the same error.
    async fn read_reposted(
        &self,
        actor: Actor<'_>,
        repost: &v1::Repost,
        deadline: Instant,
    ) -> Result<v1::Content, Failure> {
        let (conversation, seq) = source_of(repost)?;
        // The sender pays for the read from their budget of work. `metered` charges it also for a
        // frame of a stream, which is no call.
        let read = async move {
            work::prepay(ORIGINAL_PRICE)?;
            self.read_original(actor, conversation, seq, deadline).await
        };
        let found = self.admission.metered(actor.caller, actor.user, read);
        let found = found.await?.unwrap_or_default();
        found.content().cloned().ok_or_else(|| {
            let why = "the original of the repost is deleted, or the caller cannot read it; check \
                       its conversation_id and seq";
            Failure::new(Reason::MessageNotFound, why)
        })
    }
}
