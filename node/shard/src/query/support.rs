//! Queries for the support conversations of a team.
//!
//! A *team* is a group of agents, and has one conversation with each customer. The team's shard
//! lists them by state; the default is those that wait for an agent.

use carillon_api::convert::support;
use carillon_api::pages::PageRequest;
use carillon_clock::now;
use carillon_core::read::Reader;
use carillon_core::support::SupportState;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, read};
use carillon_proto::{twin, v1};
use carillon_routing::query::ClientRead;

use crate::query::{Answerable, QueryError};

impl Answerable for ClientRead<v1::ListSupportConversationsRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let team = ConversationId::copied(&self.request.team_id)?;
        // Only the team's members may list its customers.
        Reader::new(view, &team, &self.user, now()).access()?;
        let state = twin!(self.request.state(), v1::SupportState => SupportState {
            Waiting, Open, Closed;
            Unspecified => SupportState::Waiting,
        });
        let PageRequest { after, limit } = self.page()?;
        let page = read::support_page(view, &team, state, after.as_ref(), limit);
        let customers = page
            .items
            .into_iter()
            .map(|(customer, record)| v1::SupportConversation {
                conversation_id: format!("support:{team},{customer}"),
                customer_id: customer.as_str().to_owned(),
                support: Some(support(&record)),
            });
        Ok(v1::ListSupportConversationsResponse {
            conversations: customers.collect(),
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
        })
    }
}
