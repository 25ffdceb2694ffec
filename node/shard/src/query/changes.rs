//! The earlier contents of an edited message.

use carillon_api::convert;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, Seq, read};
use carillon_proto::v1;
use carillon_routing::query::ClientRead;

use crate::query::{Answerable, QueryError, visible_message};

impl Answerable for ClientRead<v1::ListEditsRequest> {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.request.conversation_id)?;
        let seq = Seq(self.request.seq);
        visible_message(reader, &conversation, &self.user, seq)?;
        let former = read::edit_records(reader, &conversation, seq).into_iter();
        Ok(v1::ListEditsResponse {
            edits: former
                .map(|former| convert::edit(&conversation, seq, former))
                .collect(),
        })
    }
}
