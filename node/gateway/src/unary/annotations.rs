//! Reactions, pins and read positions of members: `AddReaction`, `DeleteReaction`, `ListReactions`,
//! `PinMessage`, `UnpinMessage` and `ListReceipts`.
//!
//! An *annotation* is a reaction or a pin. It creates no timeline entry and no inbox entry, so this
//! node reports the change to the application backend's webhook, as a *transient event*. A
//! *revision* numbers the changes of messages within a conversation.

use carillon_api::error::Failure;
use carillon_api::pages::RECEIPTS;
use carillon_core::command::AnnotateMessage;
use carillon_core::timeline::annotations::Annotation;
use carillon_core::{ConversationId, Seq, UserId};
use carillon_proto::v1;
use carillon_proto::v1::annotation_change::Change;
use carillon_routing::query;

use crate::intake::emoji::reaction;
use crate::unary::Call;

impl Call {
    /// Adds or deletes an annotation. Returns the message's revision.
    async fn annotate_message(
        &self,
        conversation_id: String,
        seq: u64,
        annotation: Annotation,
        is_set: bool,
    ) -> Result<u64, Failure> {
        let command = AnnotateMessage {
            conversation: ConversationId::parse(conversation_id)?,
            actor: self.user.clone(),
            seq: Seq(seq),
            annotation,
            is_set,
            reactor: None,
        };
        self.apply_annotation(command).await
    }

    /// Executes the command, and emits an event unless the annotation was already as requested.
    async fn apply_annotation(&self, command: AnnotateMessage) -> Result<u64, Failure> {
        let changed = self.execute(&command).await?;
        if let Some(events) = self
            .gateway
            .transient_events
            .as_ref()
            .filter(|_| changed.is_changed)
        {
            let change = match (&command.annotation, command.is_set) {
                (Annotation::Reaction(reaction), true) => {
                    Change::ReactionAdded(reaction.as_str().to_owned())
                }
                (Annotation::Reaction(reaction), false) => {
                    Change::ReactionDeleted(reaction.as_str().to_owned())
                }
                (Annotation::Pin, pinned) => Change::Pinned(pinned),
            };
            let user = command.reactor.as_ref().unwrap_or(&command.actor);
            let change = v1::AnnotationChange {
                user_id: user.as_str().to_owned(),
                conversation_id: command.conversation.as_str().to_owned(),
                seq: command.seq.0,
                revision: changed.revision.0,
                change: Some(change),
            };
            events.annotation(change, &self.gateway.history_generation());
        }
        Ok(changed.revision.0)
    }

    pub(super) async fn add_reaction(
        self,
        request: v1::AddReactionRequest,
    ) -> Result<v1::AddReactionResponse, Failure> {
        let annotation = Annotation::Reaction(reaction(&request.reaction)?);
        let added = self.annotate_message(request.conversation_id, request.seq, annotation, true);
        Ok(v1::AddReactionResponse {
            revision: added.await?,
        })
    }

    pub(super) async fn delete_reaction(
        self,
        request: v1::DeleteReactionRequest,
    ) -> Result<v1::DeleteReactionResponse, Failure> {
        let annotation = Annotation::Reaction(reaction(&request.reaction)?);
        let deleted = self.apply_annotation(AnnotateMessage {
            conversation: ConversationId::parse(request.conversation_id)?,
            actor: self.user.clone(),
            seq: Seq(request.seq),
            annotation,
            is_set: false,
            // A moderator names the user whose reaction is removed. Empty means the caller.
            reactor: match request.user_id.as_str() {
                "" => None,
                id => Some(UserId::copied(id)?),
            },
        });
        Ok(v1::DeleteReactionResponse {
            revision: deleted.await?,
        })
    }

    pub(super) async fn pin_message(
        self,
        request: v1::PinMessageRequest,
    ) -> Result<v1::PinMessageResponse, Failure> {
        let pinned =
            self.annotate_message(request.conversation_id, request.seq, Annotation::Pin, true);
        Ok(v1::PinMessageResponse {
            revision: pinned.await?,
        })
    }

    pub(super) async fn unpin_message(
        self,
        request: v1::UnpinMessageRequest,
    ) -> Result<v1::UnpinMessageResponse, Failure> {
        let unpinned =
            self.annotate_message(request.conversation_id, request.seq, Annotation::Pin, false);
        Ok(v1::UnpinMessageResponse {
            revision: unpinned.await?,
        })
    }

    pub(super) async fn list_reactions(
        self,
        mut request: v1::ListReactionsRequest,
    ) -> Result<v1::ListReactionsResponse, Failure> {
        // An invalid id is reported before an invalid reaction.
        ConversationId::copied(&request.conversation_id)?;
        // The shard compares bytes, so it needs the same normal form as `add_reaction` stores.
        request.reaction = reaction(&request.reaction)?.as_str().to_owned();
        self.read(request).await
    }

    pub(super) async fn list_receipts(
        self,
        request: v1::ListReceiptsRequest,
    ) -> Result<v1::ListReceiptsResponse, Failure> {
        let conversation = ConversationId::copied(&request.conversation_id)?;
        let user = self.user.clone();
        let query = query::Receipts {
            user: user.clone(),
            conversation: conversation.clone(),
            seq: Seq(request.seq),
            page: RECEIPTS.page(request.page_size, &request.page_token)?,
            // The conversation's shard does not know who blocks the caller. The caller's shard
            // does.
            blockers: self.query(query::Blockers { user }).await?,
        };
        let mut page = self.query(query).await?;
        // Only direct conversations show how far messages were delivered. The other user's shard
        // knows that. A message that was read also counts as delivered. The page omits the caller,
        // so its only receipt is that of the other user.
        if conversation.is_direct()
            && let Some(receipt) = page.receipts.first_mut()
        {
            let query = query::Delivered {
                user: UserId::copied(&receipt.user_id)?,
                conversation,
                reader: self.user.clone(),
            };
            receipt.delivered_seq = self.query(query).await?.0.max(receipt.read_seq);
        }
        Ok(page)
    }
}
