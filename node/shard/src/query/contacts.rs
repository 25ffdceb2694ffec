//! Queries for a user's contacts.
//!
//! The user's shard answers, and `self.user` is the authenticated caller, so no access check is
//! needed.

use carillon_api::convert::contact;
use carillon_api::pages::PageRequest;
use carillon_core::contacts::ContactState;
use carillon_core::read::{self, ContactFilter};
use carillon_core::view::ReadView;
use carillon_proto::v1;
use carillon_routing::query::ClientRead;

use crate::query::{Answerable, QueryError};

impl Answerable for ClientRead<v1::ListContactsRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let filter = match self.request.filter() {
            v1::ContactFilter::Unspecified => ContactFilter::State(ContactState::Contact),
            v1::ContactFilter::RequestsReceived => {
                ContactFilter::State(ContactState::RequestReceived)
            }
            v1::ContactFilter::RequestsSent => ContactFilter::State(ContactState::RequestSent),
            v1::ContactFilter::Blocked => ContactFilter::Blocked,
            v1::ContactFilter::All => ContactFilter::All,
        };
        let PageRequest { after, limit } = self.page()?;
        let page = read::contacts_page(view, &self.user, filter, after.as_ref(), limit);
        Ok(v1::ListContactsResponse {
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
            contacts: page
                .items
                .iter()
                .map(|(other, record)| contact(other, record))
                .collect(),
        })
    }
}
