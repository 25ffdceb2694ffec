//! The part of a conversation that a call lists.

use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;

/// A page of a conversation, for [`crate::Api::list_messages`]. The default is the 50 newest
/// messages.
///
/// ```no_run
/// # async fn all(api: carillon_client::Api) -> Result<(), carillon_client::ClientError> {
/// let mut next = Some(carillon_client::Range::after(0));
/// while let Some(range) = next {
///     let page = api.list_messages("team", range.clone()).await?;
///     next = range.next(&page);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Range {
    /// Where the first page starts. `None`: at the newest message, newest first.
    pub start: Option<Start>,
    /// Maximum number of messages. 0 means the server's default.
    pub limit: u32,
    /// Leaves out the entries before this one.
    pub min_seq: u64,
    /// Leaves out deleted and expired messages.
    pub without_deleted: bool,
    /// Empty for the first page. [`Range::next`] sets it.
    pub page_token: String,
}

impl Range {
    /// The newest `limit` messages, newest first.
    pub fn newest(limit: u32) -> Self {
        Self::default().limit(limit)
    }

    /// The messages after `seq`, oldest first.
    pub fn after(seq: u64) -> Self {
        Self::starting(Start::AfterSeq(seq))
    }

    /// The messages from `seq` on, oldest first.
    pub fn forward_from(seq: u64) -> Self {
        Self::after(seq.saturating_sub(1))
    }

    /// The messages on both sides of `seq`, newest first.
    pub fn around(seq: u64) -> Self {
        Self::starting(Start::AroundSeq(seq))
    }

    /// The messages that changed after `revision`, once each, as they are now. Check `reset` of the
    /// response.
    /// If it is set, the changes are not known: drop your messages, and list the newest ones.
    /// Take `revision` from your first page, and later from each page of changes.
    pub fn changed_after(revision: u64) -> Self {
        Self::starting(Start::ChangedAfterRevision(revision))
    }

    /// Exactly these 1 to 500 entries, oldest first, including unlisted and hidden ones.
    pub fn seqs(seqs: impl IntoIterator<Item = u64>) -> Self {
        let seqs = seqs.into_iter().collect();
        Self::starting(Start::Seqs(v1::Seqs { seqs }))
    }

    fn starting(start: Start) -> Self {
        Self {
            start: Some(start),
            ..Self::default()
        }
    }

    /// Sets the maximum number of messages on a page.
    #[must_use]
    pub fn limit(self, limit: u32) -> Self {
        Self { limit, ..self }
    }

    /// Returns the range of the page after `page`, or `None` if `page` is the last one.
    pub fn next(self, page: &v1::ListMessagesResponse) -> Option<Self> {
        (!page.next_page_token.is_empty()).then(|| Self {
            page_token: page.next_page_token.clone(),
            ..self
        })
    }

    pub(crate) fn request(self, conversation_id: String) -> v1::ListMessagesRequest {
        v1::ListMessagesRequest {
            conversation_id,
            start: self.start,
            page_size: self.limit,
            page_token: self.page_token,
            min_seq: self.min_seq,
            without_deleted: self.without_deleted,
            preview: false,
        }
    }
}
