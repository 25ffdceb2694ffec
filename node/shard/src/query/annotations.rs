//! Queries for reactions, pins and read positions.
//!
//! The shard's leader runs them. A `Reader` decides what the asking user may see of a conversation.
//! A *receipt* is the last entry that a member has read.

use carillon_api::limits::PAGE_BYTES_MAX;
use carillon_api::pages::{PageRequest, RECEIPTS};
use carillon_clock::now;
use carillon_core::read::Reader;
use carillon_core::timeline::annotations::Reaction;
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, Seq, UserId, read};
use carillon_proto::v1;
use carillon_routing::query::{self, ClientRead};
use prost::Message as _;

use crate::query::{Answerable, QueryError, check_may_list_members, shown};

/// Number of members that are in memory at a time.
const MEMBERS_PAGE: usize = 1_000;

impl Answerable for ClientRead<v1::ListReactionsRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.request.conversation_id)?;
        let seq = Seq(self.request.seq);
        let mut reader = Reader::new(view, &conversation, &self.user, now());
        // Fails unless the user may see the message. The list also reveals members.
        reader.message(seq)?;
        check_may_list_members(&reader)?;
        let reaction =
            Reaction::parse(self.request.reaction.clone()).map_err(|_| QueryError::Malformed)?;
        let annotations = read::annotations(view, &conversation, seq).unwrap_or_default();
        let counted = annotations.reactions.iter();
        if !counted
            .map(|(counted, _)| counted)
            .any(|known| *known == reaction)
        {
            // The message does not count this reaction. If it was deleted, the records of its
            // reactions may still exist, and must not be listed.
            return Ok(v1::ListReactionsResponse::default());
        }

        let PageRequest { after, limit } = self.page()?;
        let page = read::reactions_page(view, &conversation, seq, &reaction, after.as_ref(), limit);
        let users = page.items.iter().map(|annotation| v1::ReactionUser {
            user_id: annotation.by.as_str().to_owned(),
            reacted_at_ms: annotation.at.0,
        });
        Ok(v1::ListReactionsResponse {
            users: users.collect(),
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
        })
    }
}

impl Answerable for ClientRead<v1::ListPinsRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.request.conversation_id)?;
        let mut reader = Reader::new(view, &conversation, &self.user, now());
        let timeline = reader.timeline()?;
        let PageRequest { after, limit } = self.page()?;
        // The pins come by descending seq, so the page after a token has the lower ones.
        let before = after.unwrap_or(u64::MAX);
        let (mut answer, mut bytes, mut last) = (v1::ListPinsResponse::default(), 0, None);
        for (seq, annotation) in read::pins(view, &conversation) {
            if seq.0 >= before {
                continue;
            }
            // Leave out a pinned message that this user may not see.
            let Some(record) = timeline.entry(seq) else {
                continue;
            };
            let pin = v1::Pin {
                message: Some(shown::message(&mut reader, seq, record)),
                pinned_by_id: annotation.by.as_str().to_owned(),
                pinned_at_ms: annotation.at.0,
            };
            bytes += pin.encoded_len();
            let is_full = answer.pins.len() == limit || bytes > PAGE_BYTES_MAX as usize;
            // A view is exhausted when its reads have cost enough for one page. Each page has at
            // least one pin, so that the client makes progress.
            if (is_full || view.is_exhausted()) && last.is_some() {
                answer.next_page_token = Self::TOKEN.after(last.as_ref());
                break;
            }
            answer.pins.push(pin);
            last = Some(seq.0);
        }
        Ok(answer)
    }
}

impl Answerable for query::Receipts {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = &self.conversation;
        check_may_list_members(&Reader::new(view, conversation, &self.user, now()))?;
        if conversation.is_posts() {
            // Followers have no read positions, and may be too many to count.
            return Err(CommandError::NotAGroup.into());
        }

        // Without a seq, the counts are for the last entry.
        let seq = match self.seq {
            Seq(0) => {
                let summary = read::conversation(view, conversation);
                summary.ok_or(CommandError::ConversationNotFound)?.last_seq
            }
            seq => seq,
        };

        let PageRequest { after, limit } = self.page.clone();
        // A member who blocks the reader seems to have read nothing. The sorted list comes from the
        // reader's shard. It is `None` if there are too many, and then all members count as
        // blockers. That hides receipts, and never reveals one.
        let blocks_reader = |user: &UserId| {
            self.blockers
                .as_ref()
                .is_none_or(|all| all.binary_search(user).is_ok())
        };

        // The counts cover all members, so the loop continues after the page is full.
        let mut answer = v1::ListReceiptsResponse::default();
        let (mut last, mut more) = (None, false);
        for user in all_members(view, conversation) {
            if user == self.user {
                continue;
            }
            let read_seq = if blocks_reader(&user) {
                Seq(0)
            } else {
                read::receipt(view, conversation, &user)
            };
            answer.member_count += 1;
            answer.read_count += u32::from(read_seq >= seq);

            if after.as_ref().is_some_and(|after| user <= *after) {
                continue;
            }
            if answer.receipts.len() >= limit {
                more = true;
                continue;
            }
            answer.receipts.push(v1::Receipt {
                user_id: user.as_str().to_owned(),
                read_seq: read_seq.0,
                // Only the member's own shard knows this: see `Delivered` below.
                delivered_seq: 0,
            });
            last = Some(user);
        }

        answer.next_page_token = RECEIPTS.after(last.as_ref().filter(|_| more));
        Ok(answer)
    }
}

/// The last entry of a direct conversation that a device of `user` has acknowledged. It is 0 if
/// `user` blocks `reader`, in any mode. Here `reader` asks, and `user` is the other member.
impl Answerable for query::Delivered {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(
            match read::contact(view, &self.user, &self.reader).block_mode {
                Some(_) => Seq(0),
                None => read::delivered_through(view, &self.user, &self.conversation),
            },
        )
    }
}

/// Iterates over the members by user id. Reads them in pages, since there may be many.
fn all_members(
    view: &impl ReadView,
    conversation: &ConversationId,
) -> impl Iterator<Item = UserId> {
    let (mut after, mut is_last) = (None, false);
    std::iter::from_fn(move || {
        if is_last {
            return None;
        }
        let page = read::members_page(view, conversation, after.as_ref(), MEMBERS_PAGE);
        is_last = page.next.is_none();
        after = page.next;
        Some(page.items.into_iter().map(|(user, _)| user))
    })
    .flatten()
}
