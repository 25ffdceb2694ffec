//! Checks a piece of a partial message, and selects the watchers who get it. A partial message is shown
//! while it is written, such as a bot's answer. Its pieces are not stored.

use carillon_clock::now;
use carillon_core::timeline::partials::PartialAudience;
use carillon_core::view::ReadView;
use carillon_routing::query::{self, PieceAnswer};

use crate::query::{Answerable, QueryError};

impl Answerable for query::Piece {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let message = (&self.sender, &self.id);
        let audience =
            PartialAudience::of(view, &self.conversation, message, self.can_message, now())?;
        Ok(audience.map(|audience| {
            let mut recipients = self.watchers.clone();
            recipients.retain_mut(|(_, users)| {
                users.retain(|user| audience.includes(view, user));
                !users.is_empty()
            });
            PieceAnswer {
                recipients,
                // The leader adds them from its memory.
                stopped_by: Vec::new(),
            }
        }))
    }
}
