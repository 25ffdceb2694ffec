//! Reads every entry of a timeline: first the pages, then the entries that the pages leave out.

use anyhow::{Result, ensure};
use carillon_proto::v1;
use carillon_proto::v1::deletion::Reason;
use carillon_proto::v1::list_messages_request::Start;

use crate::rpc::{self, Chat};

/// Number of messages in a page, and of positions in a request for `seqs`.
const PAGE_SIZE: u32 = 500;

/// The entries of a conversation that a user can see.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    /// The entries, oldest first.
    pub entries: Vec<v1::Message>,
    /// The last `seq` that the server reported.
    pub last_seq: u64,
}

/// Reads a timeline as a user. See [`read_with`].
pub async fn read(chat: &Chat, user: &str, conversation: &str) -> Result<Timeline> {
    let list = |request| {
        let (mut chat, request) = (chat.clone(), rpc::as_user(user, request));
        async move { Ok(chat.list_messages(request).await?.into_inner()) }
    };
    read_with(conversation, list).await
}

/// Reads a timeline through `list`, which calls `ListMessages`.
///
/// Returns an error if the pages are out of order, have an entry that is unlisted or hidden, or
/// leave out any other entry.
pub async fn read_with<F: Future<Output = Result<v1::ListMessagesResponse>>>(
    conversation: &str,
    list: impl Fn(v1::ListMessagesRequest) -> F,
) -> Result<Timeline> {
    let pages = rpc::list_request(conversation, Some(Start::AfterSeq(0)));
    let all = all_pages(pages, &list).await?;
    let mut entries = all.messages;
    let mut holes = Vec::new();
    let mut next = 1;
    for entry in &entries {
        let seq = entry.seq;
        ensure!(seq >= next, "{conversation}: a page goes back to {seq}");
        ensure!(is_listed(entry), "a page must leave out {entry:?}");
        holes.extend(next..seq);
        next = seq + 1;
    }
    holes.extend(next..=all.last_seq);
    holes.retain(|seq| *seq >= all.first_seq);
    for seqs in holes.chunks(PAGE_SIZE as usize) {
        let request = rpc::seqs_request(conversation, seqs.iter().copied());
        for entry in all_pages(request, &list).await?.messages {
            ensure!(!is_listed(&entry), "the pages left out {entry:?}");
            entries.push(entry);
        }
    }
    entries.sort_by_key(|entry| entry.seq);
    Ok(Timeline {
        entries,
        last_seq: all.last_seq,
    })
}

fn is_listed(entry: &v1::Message) -> bool {
    let reason = entry.deletion().map(v1::Deletion::reason);
    !entry.unlisted && reason != Some(Reason::Hidden)
}

/// Returns the last page of a request, with the messages of all pages.
async fn all_pages<F: Future<Output = Result<v1::ListMessagesResponse>>>(
    mut request: v1::ListMessagesRequest,
    list: &impl Fn(v1::ListMessagesRequest) -> F,
) -> Result<v1::ListMessagesResponse> {
    request.page_size = PAGE_SIZE;
    let mut messages = Vec::new();
    loop {
        let mut page = list(request.clone()).await?;
        messages.append(&mut page.messages);
        if page.next_page_token.is_empty() {
            return Ok(v1::ListMessagesResponse { messages, ..page });
        }
        ensure!(
            page.next_page_token != request.page_token,
            "the page token does not advance: {request:?}"
        );
        request.page_token = page.next_page_token;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads five entries, of which 2 and 5 are unlisted, from a server whose page has `listed`.
    async fn read_five(listed: &[u64]) -> Result<Vec<u64>> {
        let list = |request: v1::ListMessagesRequest| {
            let seqs = match request.start {
                Some(Start::Seqs(seqs)) => seqs.seqs,
                _ => listed.to_vec(),
            };
            let entry = |seq| v1::Message {
                seq,
                unlisted: seq == 2 || seq == 5,
                ..Default::default()
            };
            std::future::ready(Ok(v1::ListMessagesResponse {
                messages: seqs.into_iter().map(entry).collect(),
                first_seq: 1,
                last_seq: 5,
                ..Default::default()
            }))
        };
        let timeline = read_with("team", list).await?;
        Ok(timeline.entries.iter().map(|entry| entry.seq).collect())
    }

    #[tokio::test]
    async fn read_fills_the_holes_of_pages() {
        assert_eq!(read_five(&[1, 3, 4]).await.unwrap(), [1, 2, 3, 4, 5]);
    }

    #[tokio::test]
    async fn read_fails_when_a_page_is_wrong() {
        for listed in [
            &[1, 4][..],
            &[1, 3],
            &[1, 2, 3, 4],
            &[1, 4, 3],
            &[1, 3, 3, 4],
        ] {
            assert!(read_five(listed).await.is_err(), "{listed:?}");
        }
    }
}
