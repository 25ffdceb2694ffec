//! Queries for reactions, pins and read positions.

use carillon_core::annotations::Reaction;
use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, Seq, UserId};
use carillon_proto::internal;
use carillon_proto::v1;
use prost::Message as _;

use crate::query::viewer::Viewer;
use crate::query::{QueryError, member, visible_message};
use carillon_base::limits::PAGE_BYTES_MAX;

/// Number of members that are in memory at a time.
const MEMBERS_PAGE: usize = 1_000;

pub(super) fn after(page_token: &str) -> Result<Option<UserId>, QueryError> {
    Ok(match page_token {
        "" => None,
        id => Some(UserId::copied(id)?),
    })
}

pub(super) fn reactions(
    reader: &impl ReadView,
    query: &internal::ReactionsQuery,
) -> Result<v1::ListReactionsResponse, QueryError> {
    let request = query.request.as_ref().ok_or(QueryError::Malformed)?;
    let conversation = ConversationId::copied(&request.conversation_id)?;
    let seq = Seq(request.seq);
    visible_message(reader, &conversation, &query.user_id, seq)?;
    let reaction = Reaction::parse(request.reaction.clone()).map_err(|_| QueryError::Malformed)?;
    let annotations = read::annotations(reader, &conversation, seq).unwrap_or_default();
    let counted = annotations.reactions.iter();
    if !counted
        .map(|(counted, _)| counted)
        .any(|one| *one == reaction)
    {
        // The records of a deleted message may still exist.
        return Ok(v1::ListReactionsResponse::default());
    }
    let after = after(&request.page_token)?;
    let limit = request.page_size as usize;
    let (annotations, more) =
        read::reactions_page(reader, &conversation, seq, &reaction, after.as_ref(), limit);
    let users = annotations.into_iter().map(|annotation| v1::ReactionUser {
        user_id: annotation.by.as_str().to_owned(),
        reacted_at_ms: annotation.at.0,
    });
    let users: Vec<_> = users.collect();
    let last = users.last().filter(|_| more);
    Ok(v1::ListReactionsResponse {
        next_page_token: last.map(|last| last.user_id.clone()).unwrap_or_default(),
        users,
    })
}

pub(super) fn pins(
    reader: &impl ReadView,
    query: &internal::PinsQuery,
) -> Result<internal::PinsAnswer, QueryError> {
    let conversation = ConversationId::copied(&query.conversation_id)?;
    let user = UserId::copied(&query.user_id)?;
    let member = member(reader, &conversation, &query.user_id)?;
    let mut viewer = Viewer::new(reader, &conversation, &user);
    let first = read::visible_from(reader, &conversation, &member).max(viewer.begins());
    let before = match query.before_seq {
        0 => u64::MAX,
        before => before,
    };
    let (mut answer, mut bytes) = (internal::PinsAnswer::default(), 0);
    for (seq, annotation) in read::pins(reader, &conversation) {
        if !(first.0..before).contains(&seq.0) {
            continue;
        }
        let Some(record) = read::message(reader, &conversation, seq) else {
            continue;
        };
        let pin = v1::Pin {
            message: Some(viewer.message(seq, record)),
            pinned_by_id: annotation.by.as_str().to_owned(),
            pinned_at_ms: annotation.at.0,
        };
        bytes += pin.encoded_len();
        let is_full = answer.pins.len() == query.limit as usize || bytes > PAGE_BYTES_MAX as usize;
        if is_full && !answer.pins.is_empty() {
            answer.more = true;
            break;
        }
        answer.pins.push(pin);
    }
    Ok(answer)
}

pub(super) fn receipts(
    reader: &impl ReadView,
    query: &internal::ReceiptsQuery,
) -> Result<v1::ListReceiptsResponse, QueryError> {
    let request = query.request.as_ref().ok_or(QueryError::Malformed)?;
    let conversation = ConversationId::copied(&request.conversation_id)?;
    member(reader, &conversation, &query.user_id)?;
    let seq = match request.seq {
        0 => {
            let summary = read::conversation(reader, &conversation);
            summary.ok_or(CommandError::ConversationNotFound)?.last_seq
        }
        seq => Seq(seq),
    };
    let after = after(&request.page_token)?;
    let blockers = query.blockers.as_ref().ok_or(QueryError::Malformed)?;
    let blocks_reader = |user: &UserId| {
        let ids = &blockers.user_ids;
        blockers.is_everyone
            || ids
                .binary_search_by(|id| id.as_str().cmp(user.as_str()))
                .is_ok()
    };
    let mut answer = v1::ListReceiptsResponse::default();
    for user in all_members(reader, &conversation) {
        if user.as_str() == query.user_id {
            continue;
        }
        let read_seq = match blocks_reader(&user) {
            true => Seq(0),
            false => read::receipt(reader, &conversation, &user),
        };
        answer.member_count += 1;
        answer.read_count += u32::from(read_seq >= seq);
        if after.as_ref().is_some_and(|after| user <= *after) {
            continue;
        }
        if answer.receipts.len() >= request.page_size as usize {
            if let Some(last) = answer.receipts.last() {
                answer.next_page_token.clone_from(&last.user_id);
            }
            continue;
        }
        answer.receipts.push(v1::Receipt {
            user_id: user.as_str().to_owned(),
            read_seq: read_seq.0,
            delivered_seq: 0,
        });
    }
    Ok(answer)
}

/// Iterates over the members by user id. Reads them in pages, since there may be many.
fn all_members(
    reader: &impl ReadView,
    conversation: &ConversationId,
) -> impl Iterator<Item = UserId> {
    let (mut after, mut is_last) = (None, false);
    std::iter::from_fn(move || {
        if is_last {
            return None;
        }
        let page = read::members_page(reader, conversation, after.as_ref(), MEMBERS_PAGE);
        is_last = page.next.is_none();
        after = page.next;
        Some(page.members.into_iter().map(|(user, _)| user))
    })
    .flatten()
}
