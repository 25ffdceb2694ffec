//! Decides `ForwardedMessage.verified`, "the mark".
//!
//! A client forwards a message as a copy, and may name the original in `source`. The node reads the
//! original, and sets the mark if both are equal.
//!
//! Invariant: a stored copy has the mark only if it equalled a message that its forwarder could
//! read. No stored copy has a source, because a conversation's id can tell who talks to whom.
//!
//! A copy that differs, or whose original cannot be read, is not rejected: it only gets no mark.
//! An outbox may send it hours later, when the original has changed or is gone.
//! The intake calls `verify_forwards` before the filters. It applies the result again after the
//! filters and the review webhook, so that a copy which they have changed loses its mark.
//!
//! The *intake* is the gateway's path for new and edited messages. A *checked* content has passed
//! its limits. `FORWARDS_DEPTH_MAX` is one of them, and bounds the recursion in this file.

use bytes::Bytes;
use carillon_api::error::Failure;
use carillon_api::limits::{FORWARDS_MAX, QUERIES_CONCURRENT_MAX};
use carillon_auth::caller::Access;
use carillon_core::{ConversationId, Seq};
use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use carillon_proto::v1::list_messages_request::Start;
use carillon_routing::query;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use tokio::time::Instant;
use tonic::Code;

use crate::admission::work::{self, ORIGINAL_PRICE};
use crate::direct_alias;
use crate::intake::{Actor, Draft, Intake, Purpose, content};

/// The copies that may have the mark.
#[derive(Default)]
pub(super) struct Verified(Vec<v1::ForwardedMessage>);

impl Verified {
    /// Marks these copies in a checked content, and no others. Removes all sources.
    pub(super) fn apply(&self, encoded: &mut Bytes) {
        if let Some(mut content) = with_copies(encoded) {
            self.mark(&mut content);
            *encoded = content.encode_to_vec().into();
        }
    }

    fn mark(&self, content: &mut v1::Content) {
        for copy in copies(content) {
            // A mark is requested by a source, or was set before: by the client or by an earlier
            // pass. Either way it stays only if the copy equals a verified one.
            let is_claimed = copy.source.take().is_some() || copy.verified;
            copy.verified = is_claimed && self.0.iter().any(|known| is_same(known, copy));
            // The marks inside of a verified copy are those of its original. Inside any other copy
            // the client may have invented them, so the empty list removes them all.
            if !copy.verified
                && let Some(inner) = &mut copy.content
            {
                Self::default().mark(inner);
            }
        }
    }
}

/// Decodes a checked content, if it has forwarded messages.
pub(super) fn with_copies(encoded: &Bytes) -> Option<v1::Content> {
    let mut content = content::unless_plain(encoded);
    let has_copies = copies(&mut content).next().is_some();
    has_copies.then_some(content)
}

impl Intake {
    /// Compares the copies in a checked draft with their originals.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for the sources; RESOURCE_EXHAUSTED when the sender cannot pay the reads;
    /// the error of a shard that does not answer.
    pub(super) async fn verify_forwards<P: Purpose>(
        &self,
        draft: &mut Draft<'_, P>,
    ) -> Result<Verified, Failure> {
        let Some(mut content) = with_copies(&draft.content) else {
            return Ok(Verified::default());
        };
        let actor = draft.actor;
        let deadline = Instant::now() + self.admission.limits.op_timeout;

        let mut checks = Vec::new();
        for copy in copies(&mut content) {
            let Some(mut source) = copy.source.take() else {
                continue;
            };
            // The source may name a direct conversation in the short form `@bob`.
            direct_alias::resolve(actor.user, &mut source.conversation_id);
            let seq = Seq(source.seq);
            let conversation = ConversationId::parse(source.conversation_id)?;

            // `content` is only a decoded duplicate. The draft changes in `apply` below.
            let copy = std::mem::take(copy);
            checks.push(async move {
                let original = self
                    .read_original(actor, conversation, seq, deadline)
                    .await?;
                let is_true = original.is_some_and(|original| is_copy_of(&copy, &original));
                Ok::<_, Failure>(is_true.then_some(copy))
            });
        }
        if checks.len() > FORWARDS_MAX as usize {
            let (max, actual) = (u64::from(FORWARDS_MAX), checks.len() as u64);
            return Err(Failure::argument_limit("forwards_max", max, actual));
        }

        let reads = async move {
            // The reads count against the sender's limit of processor time, before they begin.
            work::prepay(work::price(ORIGINAL_PRICE, checks.len()))?;
            let checks = stream::iter(checks).buffer_unordered(QUERIES_CONCURRENT_MAX);
            checks.try_collect::<Vec<_>>().await
        };
        let found = self
            .admission
            .metered(actor.caller, actor.user, reads)
            .await?;
        let mut verified = Verified(found.into_iter().flatten().collect());

        // Stored copies have no source, so an edit cannot name one for them. They keep their mark
        // if they equal a marked copy of the stored message.
        if let Some(seq) = draft.purpose.edited_seq() {
            let conversation = draft.conversation.clone();
            let stored = self
                .read_original(actor, conversation, seq, deadline)
                .await?;
            let mut stored = stored
                .unwrap_or_default()
                .content()
                .cloned()
                .unwrap_or_default();
            let marked = copies(&mut stored).filter(|copy| copy.verified);
            verified.0.extend(marked.map(std::mem::take));
        }

        verified.apply(&mut draft.content);
        Ok(verified)
    }

    /// Reads a message as `ListMessages` would, so that the mark confirms no guess about a message
    /// that the caller may not read.
    pub(super) async fn read_original(
        &self,
        actor: Actor<'_>,
        conversation: ConversationId,
        seq: Seq,
        deadline: Instant,
    ) -> Result<Option<v1::Message>, Failure> {
        let Actor { caller, user } = actor;
        if caller
            .may_chat_as(user.as_str(), None, Access::Read)
            .is_err()
            || caller
                .may_use_conversation(Some(conversation.as_str()))
                .is_err()
        {
            return Ok(None);
        }
        let query = query::Messages {
            user: user.clone(),
            conversation,
            request: v1::ListMessagesRequest {
                start: Some(Start::Seqs(v1::Seqs { seqs: vec![seq.0] })),
                page_size: 1,
                ..Default::default()
            },
        };
        match self.shards.query(query, deadline).await {
            Ok((mut page, _)) => Ok(page.messages.pop()),
            Err(failure) if failure.code() == Code::NotFound => Ok(None),
            Err(failure) => Err(failure),
        }
    }
}

/// The forwarded messages of a content, without those inside of them.
pub(super) fn copies(content: &mut v1::Content) -> impl Iterator<Item = &mut v1::ForwardedMessage> {
    let attachments = content.attachments.iter_mut();
    let lists = attachments.filter_map(|attachment| match &mut attachment.kind {
        Some(Kind::Forwarded(forwarded)) => Some(&mut forwarded.messages),
        _ => None,
    });
    lists.flatten()
}

fn is_same(one: &v1::ForwardedMessage, other: &v1::ForwardedMessage) -> bool {
    one.sent_at_ms == other.sent_at_ms
        && one.sender_id == other.sender_id
        && one.content == other.content
}

fn is_copy_of(copy: &v1::ForwardedMessage, original: &v1::Message) -> bool {
    let (Some(copied), Some(mut expected)) = (&copy.content, original.content().cloned()) else {
        return false;
    };
    leave_out(&mut expected, copied);
    copy.sent_at_ms == original.sent_at_ms
        && copy.sender_id == original.sender_id
        && *copied == expected
}

/// Removes those parts from an original that its copy may lack, and does lack. A forwarding app may
/// drop these references and previews, but may not change them.
fn leave_out(original: &mut v1::Content, copy: &v1::Content) {
    clear_like(&mut original.reply_to_seq, &copy.reply_to_seq);
    clear_like(&mut original.mentioned_user_ids, &copy.mentioned_user_ids);
    clear_like(&mut original.mentions_all, &copy.mentions_all);
    clear_like(&mut original.markdown, &copy.markdown);
    // `zip` ignores surplus attachments. The comparison in `is_copy_of` still finds them.
    for (original, copy) in original.attachments.iter_mut().zip(&copy.attachments) {
        match (&mut original.kind, &copy.kind) {
            (Some(Kind::Image(original)), Some(Kind::Image(copy))) => {
                clear_like(&mut original.preview_url, &copy.preview_url);
                if let (Some(original), Some(copy)) = (&mut original.media, &copy.media) {
                    clear_like(&mut original.thumbnail, &copy.thumbnail);
                }
            }
            (Some(Kind::Forwarded(original)), Some(Kind::Forwarded(copy))) => {
                for (original, copy) in original.messages.iter_mut().zip(&copy.messages) {
                    if let (Some(original), Some(copy)) = (&mut original.content, &copy.content) {
                        leave_out(original, copy);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Clears a field of the original if it is empty in the copy.
fn clear_like<T: Default + PartialEq>(original: &mut T, copy: &T) {
    if *copy == T::default() {
        *original = T::default();
    }
}
