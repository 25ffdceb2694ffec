//! The bans of a group.
//!
//! The list has the users who are no members, and who may not return or must stay muted if they do.
//! A *room* is a conversation that users enter without joining. A *departure* is a group's record
//! of a former member. A time of 0 in the answer means that the restriction has no future end.

use carillon_api::pages::PageRequest;
use carillon_clock::now;
use carillon_core::groups::permissions::Action;
use carillon_core::keys::ConversationKeys;
use carillon_core::read::Reader;
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, TimestampMs, UserId};
use carillon_proto::v1;
use carillon_routing::query::ClientRead;

use crate::query::{Answerable, QueryError};

impl Answerable for ClientRead<v1::ListBansRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let group = ConversationId::copied(&self.request.conversation_id)?;
        let (keys, now) = (ConversationKeys::new(&group), now());
        let access = Reader::new(view, &group, &self.user, now).access()?;
        // The list is for the members who can lift a ban, by adding the removed user again.
        if !access.allows(Action::AddRemoved) {
            return Err(CommandError::InsufficientRole.into());
        }
        let PageRequest { after, limit } = self.page()?;
        let end_ms = |end: Option<TimestampMs>| end.filter(|end| now < *end).map_or(0, |end| end.0);
        let ban = |user: UserId, removed, banned_until, muted_until| v1::GroupBan {
            user_id: user.as_str().to_owned(),
            removed,
            banned_until_ms: end_ms(banned_until),
            muted_until_ms: end_ms(muted_until),
        };

        // A room keeps its bans and mutes in its member records, and a group in its departures.
        let mut page = if keys.head().get(view).is_some_and(|head| head.is_room) {
            let members = keys.members().after(after.as_ref());
            members.page(view, limit, |entry| {
                let record = entry.record();
                // Without `left_seq` the user is a member, whom this list leaves out.
                let muted_until = record.muted_until.filter(|_| record.left_seq.is_some());
                // `None`: the record of a room has no end for a ban.
                Some(ban(entry.id(), record.is_ban(), None, muted_until))
            })
        } else {
            let departures = keys.departures().after(after.as_ref());
            let page = departures.page(view, limit, |entry| Some((entry.id(), entry.record())));
            page.map(|(user, record)| {
                // The end of a timed ban is stored as the time from which the user may ask again.
                let request = keys.join_requests().get(view, &user);
                let until = request.and_then(|request| request.rejected_until);
                ban(user, record.was_removed, until, record.muted_until)
            })
        };

        // Filter after the page is read, so that its size limits the reads. It may become empty.
        page.items
            .retain(|ban| ban.removed || ban.muted_until_ms > 0);
        Ok(v1::ListBansResponse {
            bans: page.items,
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
        })
    }
}
