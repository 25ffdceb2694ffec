//! Fills in the originals of reposts, as the caller sees them now.
//!
//! A *repost* stores only a reference to another post, its *original*. Each read looks that up, so
//! edits, deletions and blocks take effect at once. Originals make a page larger, so it may have to
//! end earlier.

use std::collections::{BTreeMap, BTreeSet};

use carillon_api::convert::hidden_message;
use carillon_api::error::Failure;
use carillon_api::limits::{PAGE_BYTES_MAX, RESOLVE_CHUNK};
use carillon_proto::v1;
use carillon_proto::v1::message::Body;
use carillon_routing::query::{self, MessageRef};
use carillon_routing::resolve::slot_of;
use prost::Message as _;

use crate::intake::reposts::{plain_repost, repost_mut, repost_of, source_of};
use crate::unary::Call;

/// The original that [`Call::fill_originals`] has added to a message.
pub(super) fn original_of(message: &v1::Message) -> Option<&v1::Message> {
    repost_of(message.content()?)?.original.as_deref()
}

/// Whether a filled message is only the repost of a post that the caller cannot read.
/// A *plain* repost has no content of its own, so it then has nothing to show.
pub(super) fn is_empty_repost(message: &v1::Message) -> bool {
    message.content().and_then(plain_repost).is_some()
        && original_of(message).is_none_or(|original| original.content().is_none())
}

/// The conversation and the `seq` of the original, if the message is a repost.
fn reposted_by(message: &v1::Message) -> Option<MessageRef> {
    source_of(repost_of(message.content()?)?).ok()
}

impl Call {
    /// Adds the originals to the reposts of a page, but not to those inside of originals. Returns
    /// how many of the messages still fit into a page, at least one. The caller must drop the rest.
    pub(super) async fn fill_originals(
        &self,
        mut messages: Vec<&mut v1::Message>,
    ) -> Result<usize, Failure> {
        if messages.iter().all(|one| reposted_by(one).is_none()) {
            return Ok(messages.len());
        }
        let (mut fitting, mut bytes) = (0, 0);
        // Read in chunks, so that a full page ends the reading before all originals are in memory.
        for chunk in messages.chunks_mut(RESOLVE_CHUNK) {
            let sources = BTreeSet::from_iter(chunk.iter().filter_map(|one| reposted_by(one)));
            let originals = self.originals(Vec::from_iter(sources)).await?;
            for message in chunk {
                if let Some(source) = reposted_by(message)
                    && let Some(Body::Content(content)) = &mut message.body
                    && let Some(repost) = repost_mut(content)
                {
                    let found = originals.get(&source).cloned();
                    // An original that was left out appears as a placeholder without a content.
                    let original = found.unwrap_or_else(|| hidden_message(&source.0, source.1));
                    repost.original = Some(Box::new(original));
                }
                bytes += message.encoded_len();
                // The first message always fits, so that paging advances.
                if bytes > PAGE_BYTES_MAX as usize && fitting > 0 {
                    return Ok(fitting);
                }
                fitting += 1;
            }
        }
        Ok(fitting)
    }

    /// Reads posts with one query for each shard. An API key may be bound to a list of
    /// conversations; the posts of all others are left out.
    async fn originals(
        &self,
        mut refs: Vec<MessageRef>,
    ) -> Result<BTreeMap<MessageRef, v1::Message>, Failure> {
        refs.retain(|(id, _)| self.caller.may_use_conversation(Some(id.as_str())).is_ok());
        let ask = |refs| {
            let user = self.user.clone();
            self.query(query::Originals { user, refs })
        };
        let router = &self.gateway.router;
        let answers = router.ask_shards(&refs, slot_of, self.deadline, ask);
        let mut originals = BTreeMap::new();
        for (positions, messages) in answers.await? {
            let sources = positions.into_iter().map(|at| refs[at].clone());
            // A shard answers each reference in order, with a placeholder for a missing or
            // forbidden post. So both lists have the same length.
            originals.extend(sources.zip(messages));
        }
        Ok(originals)
    }
}
