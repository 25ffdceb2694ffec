//! `SendPartialMessage`: shows a message while the application backend still writes it, such as the
//! answer of a language model. Edits would cost a commit and inbox entries for each piece.
//!
//! Each call has one piece of the text. Pieces are not stored. The conversation's leader checks the
//! sender and selects the watchers, and this node sends them the piece as an ephemeral event.
//! Users cannot send pieces: a word can span two, so filters and reviews could not check it.

use carillon_api::error::Failure;
use carillon_api::limits::CONTENT_BYTES_MAX;
use carillon_core::users::STATUS_BYTES_MAX;
use carillon_core::{ClientMessageId, CommandError, ConversationId};
use carillon_proto::v1;
use carillon_routing::query::{self, PieceAnswer};

use crate::admission::work;
use crate::intake::check_api_key;
use crate::unary::Call;

impl Call {
    pub(super) async fn send_partial_message(
        self,
        request: v1::SendPartialMessageRequest,
    ) -> Result<v1::SendPartialMessageResponse, Failure> {
        check_api_key(&self.caller, "SendPartialMessage")?;
        let conversation = ConversationId::parse(request.conversation_id)?;
        let piece = request.partial.unwrap_or_default();
        check_sizes(&piece)?;
        let query = query::Piece {
            conversation: conversation.clone(),
            sender: self.user.clone(),
            id: ClientMessageId::copied(&piece.client_message_id)?,
            can_message: None,
            // The leader fills these in: the users who have the conversation on their screen.
            watchers: Vec::new(),
        };
        // `None`: the sender may send, but no user gets the piece. That is no error.
        let Some(answer) = self.check_piece(query).await? else {
            return Ok(v1::SendPartialMessageResponse::default());
        };
        let events = &self.gateway.live.ephemeral_events;
        events.send_piece(&self.user, &conversation, piece, &answer.recipients);

        // These users have asked to stop the message. The application backend learns that from this
        // response.
        let stopped_by = answer.stopped_by.iter();
        Ok(v1::SendPartialMessageResponse {
            stopped_by_ids: stopped_by.map(|user| user.as_str().to_owned()).collect(),
        })
    }

    /// Asks the conversation's leader. The first message of a direct conversation needs the
    /// recipient's setting `can_message`, which is in another shard. The leader then answers
    /// `NeedsLookup`, and this asks again with the setting.
    async fn check_piece(&self, mut piece: query::Piece) -> Result<Option<PieceAnswer>, Failure> {
        let router = &self.gateway.router;

        // Unlike `self.query`, this keeps the shard's error apart, so that `NeedsLookup` can be
        // matched.
        let answer = router.counted_query(piece.clone(), self.deadline, work::add_query);
        let answer = answer.await?;
        let is_first = matches!(answer, Err(CommandError::NeedsLookup));
        let Some((first, second)) = piece.conversation.direct_pair().filter(|_| is_first) else {
            return answer.map_err(Failure::from);
        };
        let user = if first == self.user { second } else { first };
        let settings = self.query(query::Settings { user }).await?;
        let default = self.gateway.limits.consent.can_message;
        piece.can_message = Some(settings.can_message.unwrap_or(default));
        self.query(piece).await
    }
}

fn check_sizes(piece: &v1::PartialMessage) -> Result<(), Failure> {
    // `offset` is the length of the earlier pieces in UTF-16 code units. Each has at least one
    // byte, so this is a lower bound for the size of the whole text.
    let text_bytes = u64::from(piece.offset) + piece.text.len() as u64;
    let status_bytes = piece.status.len() as u64;
    for (limit, max, actual) in [
        ("content_bytes_max", CONTENT_BYTES_MAX as u64, text_bytes),
        ("status_bytes_max", STATUS_BYTES_MAX as u64, status_bytes),
    ] {
        if actual > max {
            return Err(Failure::argument_limit(limit, max, actual));
        }
    }
    Ok(())
}
