//! Queries for a user's scheduled messages.

use carillon_base::pages::Page;
use carillon_core::UserId;
use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_proto::v1;
use carillon_routing::query::ClientRead;

use crate::query::{Answerable, QueryError};
use carillon_base::convert;

/// Maximum size of the message contents on a page, in bytes.
const SCHEDULED_BYTES_MAX: usize = 256 << 10;

impl Answerable for ClientRead<v1::ListScheduledMessagesRequest> {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let Page { after, limit } = self.page()?;
        let (page, next) =
            read::scheduled(reader, &user, after.as_ref(), limit, SCHEDULED_BYTES_MAX);
        let messages = page.into_iter();
        Ok(v1::ListScheduledMessagesResponse {
            messages: messages
                .map(|(id, record)| convert::scheduled(&id, record))
                .collect(),
            next_page_token: Self::TOKEN.after(next.as_ref()),
        })
    }
}
