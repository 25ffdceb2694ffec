//! A model of a cluster with one conversation of alice and bob, as `docs/chat/README.md` describes
//! it.

use std::collections::BTreeSet;

use carillon_proto::v1;
use carillon_proto::v1::list_conversations_request::Which;
use carillon_proto::v1::list_messages_request::Start;
use carillon_proto::v1::message::Body;
use carillon_proto::v1::system_message::Change;

use crate::engine::{Request, Response};
use crate::error::{Error, Result};
use crate::store::Action;

pub(super) const TEAM: &str = "team";
/// The time for which the model recognises a retry.
pub(super) const RETRY_AGE_MAX_MS: i64 = 7 * 24 * 3_600_000;

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) history_generation: String,
    pub(super) is_large: bool,
    pub(super) now_ms: i64,
    /// How far that is ahead of the device's clock.
    pub(super) clock_offset_ms: i64,
    pub(super) entries: Vec<v1::Message>,
    pub(super) inbox: Vec<v1::InboxEntry>,
    /// The changed message of each revision, as it was then.
    pub(super) revisions: Vec<v1::Message>,
    /// The live messages, each with the revision at which it was stored.
    pub(super) live: Vec<(u64, v1::Message)>,
    pub(super) hidden: BTreeSet<u64>,
    /// The positions of bob's posts in the feed of alice.
    pub(super) posts: BTreeSet<u64>,
    pub(super) read_seq: u64,
    pub(super) draft: Option<v1::Draft>,
    pub(super) has_draft_versions: bool,
    /// Whether calls reach a restored cluster, of which the stream has not told yet.
    pub(super) is_restored: bool,
    /// Changes are known only from this revision on.
    pub(super) oldest_revision: u64,
    /// The name in all profiles.
    pub(super) name: String,
    /// The names of the uploaded files. The address of a file is `media:` and its name.
    pub(super) uploads: Vec<String>,
    /// Further uploads fail.
    pub(super) uploads_max: usize,
}

impl Cluster {
    pub(super) fn last_seq(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Returns the messages that alice sees.
    pub(super) fn visible(&self) -> impl DoubleEndedIterator<Item = &v1::Message> {
        (self.entries.iter()).filter(|entry| !entry.unlisted && !self.hidden.contains(&entry.seq))
    }

    pub(super) fn state(&self) -> v1::ConversationState {
        let unread = self
            .visible()
            .filter(|message| message.sender_id == "bob" && message.seq > self.read_seq);
        v1::ConversationState {
            conversation_id: TEAM.to_owned(),
            read_seq: self.read_seq,
            unread: unread.count() as u32,
            last_seq: self.last_seq(),
            large: self.is_large,
            draft: self.draft.clone(),
            ..Default::default()
        }
    }

    fn deliver(&mut self, message: Option<v1::Message>) {
        self.inbox.push(v1::InboxEntry {
            inbox_seq: self.inbox.len() as u64 + 1,
            state: message.is_none().then(|| Box::new(self.state())),
            unread: self.state().unread,
            message,
            ..Default::default()
        });
    }

    pub(super) fn append(&mut self, sender: &str, id: &str, body: Body) -> u64 {
        let entry = v1::Message {
            conversation_id: TEAM.to_owned(),
            seq: self.last_seq() + 1,
            sender_id: sender.to_owned(),
            client_message_id: id.to_owned(),
            sent_at_ms: self.now_ms,
            unlisted: matches!(body, Body::System(_)),
            body: Some(body),
            ..Default::default()
        };
        self.entries.push(entry.clone());
        if !self.is_large {
            if !entry.unlisted {
                self.live.push((self.revisions.len() as u64, entry.clone()));
            }
            self.deliver(Some(entry));
        }
        self.last_seq()
    }

    fn revise(&mut self, seq: u64, change: impl FnOnce(&mut v1::Message)) -> v1::Message {
        let message = &mut self.entries[seq as usize - 1];
        change(message);
        message.annotations.get_or_insert_default().revision = self.revisions.len() as u64 + 1;
        self.revisions.push(message.clone());
        message.clone()
    }

    pub(super) fn edit(&mut self, seq: u64, content: v1::Content) {
        let message = self.revise(seq, |message| message.body = Some(Body::Content(content)));
        let edit = v1::MessageEdited {
            seq,
            message: Some(message.into()),
            ..Default::default()
        };
        let system = v1::SystemMessage {
            change: Some(Change::MessageEdited(edit.into())),
            size: 0,
        };
        self.append("bob", "", Body::System(system.into()));
    }

    /// Adds a reaction of bob.
    pub(super) fn react(&mut self, seq: u64) {
        self.revise(seq, |message| {
            let reactions = &mut message.annotations.get_or_insert_default().reactions;
            let reaction = reactions.len().to_string();
            reactions.push(v1::Reaction {
                reaction,
                count: 1,
                own: Some(false),
            });
        });
    }

    pub(super) fn hide(&mut self, seq: u64) {
        self.hidden.insert(seq);
        self.deliver(Some(hidden(seq)));
    }

    pub(super) fn write_draft(&mut self, text: String, replaces_at_ms: Option<i64>) {
        let stored_ms = self.draft.as_ref().map(|draft| draft.updated_at_ms);
        if stored_ms.is_none() || replaces_at_ms.is_none() || stored_ms == replaces_at_ms {
            self.draft = (!text.is_empty()).then(|| v1::Draft {
                text,
                reply_to_seq: 0,
                updated_at_ms: (self.inbox.len() as u64 + 1).cast_signed(),
            });
            self.deliver(None);
        }
    }

    pub(super) fn answer(&mut self, request: Request) -> Result<Response> {
        Ok(match request {
            Request::Conversations(request) => Response::Conversations(self.list(&request)),
            Request::Messages(request) => Response::Messages(self.page(&request)),
            Request::Feed(request) => Response::Feed(self.feed(&request)),
            Request::Profiles(request) => {
                let profile = |user_id| v1::Profile {
                    user_id,
                    name: self.name.clone(),
                    ..Default::default()
                };
                Response::Profiles(request.user_ids.into_iter().map(profile).collect())
            }
            Request::Watch(_) => Response::Watch(v1::WatchAck::default()),
            Request::Outbox {
                action: Action::Send(outgoing),
                ..
            } => Response::Sent(self.send(outgoing.request)?),
            Request::Outbox { .. } if self.is_restored => {
                return Err(Error::new("HISTORY_CHANGED", "another generation"));
            }
            Request::Outbox {
                action: Action::MarkRead { seq },
                ..
            } => {
                self.read_seq = self.read_seq.max(seq);
                self.deliver(None);
                Response::Stored
            }
            Request::Outbox {
                action: Action::Draft { text },
                ..
            } if text == "forbidden" => {
                return Err(Error::new("CONVERSATION_NOT_FOUND", "no member"));
            }
            Request::Outbox {
                action: Action::Draft { text },
                ..
            } if text == "repeated" => return Err(Error::new("ALREADY_APPLIED", "done")),
            Request::Outbox {
                action: Action::Draft { text },
                replaces_draft_at_ms,
                ..
            } => {
                assert_eq!(replaces_draft_at_ms.is_some(), self.has_draft_versions);
                self.write_draft(text, replaces_draft_at_ms);
                Response::Draft(self.draft.clone())
            }
            Request::Upload { name, .. } if self.uploads.len() < self.uploads_max => {
                let url = format!("media:{name}");
                self.uploads.push(name);
                Response::Uploaded { url }
            }
            Request::Upload { .. } => {
                return Err(Error {
                    is_transient: true,
                    ..Error::new(Error::UPLOAD_FAILED, "blocked")
                });
            }
            other => unreachable!("the model has no {other:?}"),
        })
    }

    fn send(&mut self, request: v1::SendMessageRequest) -> Result<v1::SendMessageResponse> {
        let (id, content) = (
            request.client_message_id,
            request.content.unwrap_or_default(),
        );
        if self.now_ms - request.first_attempt_ms > RETRY_AGE_MAX_MS {
            return Err(Error::new("RETRY_TOO_OLD", "too old"));
        }
        if content.text.starts_with("forbidden") {
            return Err(Error::new("REJECTED_BY_REVIEW", "forbidden"));
        }
        let is_retry = |entry: &&v1::Message| {
            entry.client_message_id == id && self.now_ms - entry.sent_at_ms <= RETRY_AGE_MAX_MS
        };
        let first = self.entries.iter().find(is_retry).map(|entry| entry.seq);
        let seq = first.unwrap_or_else(|| self.append("alice", &id, Body::Content(content)));
        Ok(v1::SendMessageResponse {
            seq,
            sent_at_ms: self.now_ms,
            duplicate: first.is_some(),
        })
    }

    fn list(&self, request: &v1::ListConversationsRequest) -> v1::ListConversationsResponse {
        let change_token = format!("{}/{}", self.inbox.len(), self.last_seq());
        let is_unchanged = request.which == Some(Which::ChangedAfter(change_token.clone()));
        let summary = v1::ConversationSummary {
            conversation_id: TEAM.to_owned(),
            last_message: self.visible().next_back().cloned(),
            state: Some(self.state()),
            ..Default::default()
        };
        v1::ListConversationsResponse {
            conversations: (!is_unchanged).then_some(summary).into_iter().collect(),
            change_token,
            history_generation: self.history_generation.clone(),
            inbox_head: self.inbox.len() as u64,
            ..Default::default()
        }
    }

    /// Returns a short page, as if it were cut by its bytes.
    fn feed(&self, request: &v1::ListFeedRequest) -> v1::ListFeedResponse {
        let before: u64 = request.page_token.parse().unwrap_or(u64::MAX);
        let mut older = self.posts.range(..before).rev();
        let seqs = older.by_ref().take(request.page_size.min(8) as usize);
        let post = |seq: &u64| v1::Message {
            conversation_id: "posts:bob".to_owned(),
            seq: *seq,
            sender_id: "bob".to_owned(),
            body: Some(Body::Content(v1::Content::plain("post"))),
            ..Default::default()
        };
        let (mut messages, mut digests, mut known_runs) =
            (Vec::new(), Vec::<u8>::new(), Vec::new());
        for (seq, page_index) in seqs.zip(0_u32..) {
            let digest = seq.to_le_bytes()[..6].to_vec();
            if let Some(index) = request
                .known_digests
                .chunks(6)
                .position(|known| known == digest)
            {
                known_runs.push(v1::KnownRun {
                    page_index,
                    known_index: index as u32,
                    count: 1,
                });
            } else {
                messages.push(post(seq));
                digests.extend(digest);
            }
        }
        let next = older.next().map(|seq| (seq + 1).to_string());
        v1::ListFeedResponse {
            messages,
            next_page_token: next.unwrap_or_default(),
            digests: digests.into(),
            known_runs,
        }
    }

    fn page(&self, request: &v1::ListMessagesRequest) -> v1::ListMessagesResponse {
        let mut page = v1::ListMessagesResponse {
            first_seq: 1,
            last_seq: self.last_seq(),
            revision: self.revisions.len() as u64,
            ..Default::default()
        };
        // Short pages, as if they were cut by their bytes.
        let size = 8;
        let has_more;
        if let Some(Start::ChangedAfterRevision(revision)) = request.start {
            page.reset = revision < self.oldest_revision;
            let is_changed = |message: &&v1::Message| {
                message.revision() > revision && message.seq >= request.min_seq
            };
            page.messages = self.visible().filter(is_changed).cloned().collect();
            return page;
        } else if let Some(Start::AfterSeq(seq)) = request.start {
            let mut later = self.visible().filter(|message| message.seq > seq);
            page.messages = later.by_ref().take(size).cloned().collect();
            has_more = later.next().is_some();
        } else {
            let to = match request.start {
                Some(Start::BeforeSeq(seq)) => seq - 1,
                Some(Start::AroundSeq(seq)) => seq + size as u64 / 2,
                _ => u64::MAX,
            };
            let mut earlier = self.visible().rev().filter(|message| message.seq <= to);
            page.messages = earlier.by_ref().take(size).cloned().collect();
            has_more = earlier.next().is_some();
        }
        let seqs = page.messages.iter().map(|message| message.seq);
        (page.covered_from, page.covered_to) =
            (seqs.clone().min().unwrap_or(0), seqs.max().unwrap_or(0));
        page.next_page_token = if has_more { "more" } else { "" }.to_owned();
        page
    }
}

/// Returns a hidden message as the inbox has it.
pub(super) fn hidden(seq: u64) -> v1::Message {
    let reason = v1::deletion::Reason::Hidden.into();
    v1::Message {
        conversation_id: TEAM.to_owned(),
        seq,
        body: Some(Body::Deletion(v1::Deletion {
            reason,
            ..Default::default()
        })),
        ..Default::default()
    }
}
