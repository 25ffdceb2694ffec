//! The attributes that only application backends set: `clients.reserved_attributes`.
//!
//! An attribute is a named value on a message, a profile or a group. An app reserves those that its
//! clients must be able to trust, such as a payment status. So a user may neither set one, nor
//! invent it in a forwarded copy, nor remove it by an edit.
//!
//! The check of an edit reads the stored message first, and is not atomic. So a user's edit can
//! overtake the backend's edit of that user's message.
//!
//! Owner of no state.

use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_core::command::ChangeMessage;
use carillon_proto::v1;
use carillon_routing::query;
use prost::Message as _;
use tokio::time::Instant;

use crate::intake::{Draft, Intake, Purpose, content, forwards};

impl Intake {
    /// The names that this caller may not use; none for the application backend.
    fn denied_attributes(&self, caller: &Caller) -> &[String] {
        self.admission.limits.consent.denied_attributes(caller)
    }

    /// Rejects a user who names a reserved attribute. Case does not matter, because some parsers of
    /// JSON take `Status` for `status`.
    pub(crate) fn check_attribute_names<'a>(
        &self,
        caller: &Caller,
        names: impl Iterator<Item = &'a String>,
    ) -> Result<(), Failure> {
        let denied = self.denied_attributes(caller);
        for name in names {
            if denied.iter().any(|one| one.eq_ignore_ascii_case(name)) {
                let message = format!(
                    "the attribute {name} is reserved for the application backend; use an API key"
                );
                return Err(Failure::new(Reason::NotAllowed, message));
            }
        }
        Ok(())
    }

    /// Does [`Self::check_attribute_names`] for a draft whose form is checked, and for its
    /// forwarded copies.
    pub(super) fn check_reserved_attributes<P: Purpose>(
        &self,
        draft: &Draft<'_, P>,
    ) -> Result<(), Failure> {
        let caller = draft.actor.caller;
        // Imported history and the drafts of backends are *exempt*. A *plain* content has only a
        // text, and therefore no attributes.
        if self.denied_attributes(caller).is_empty()
            || draft.is_exempt()
            || content::is_plain(&draft.content)
        {
            return Ok(());
        }
        let mut unchecked = vec![v1::Content::decode(draft.content.clone()).unwrap_or_default()];
        while let Some(mut content) = unchecked.pop() {
            self.check_attribute_names(caller, content.attributes.keys())?;
            // A verified copy equals a real message, so its attributes are genuine. The intake runs
            // this check before and after it verifies copies. The first run skips copies that claim
            // the mark or name their original in `source`. Verification removes all sources and
            // false marks, so the second run checks those that have failed.
            let copies = forwards::copies(&mut content);
            let unverified = copies.filter(|copy| !copy.verified && copy.source.is_none());
            unchecked.extend(unverified.filter_map(|copy| copy.content.take()));
        }
        Ok(())
    }

    /// Rejects a user's edit that would remove a reserved attribute from their message.
    pub(crate) async fn check_replaced_attributes(
        &self,
        caller: &Caller,
        edit: &ChangeMessage,
        deadline: Instant,
    ) -> Result<(), Failure> {
        if self.denied_attributes(caller).is_empty() {
            return Ok(());
        }
        // A read in the user's name would miss a message that the user has hidden.
        let query = query::MessagesByRef {
            refs: vec![(edit.conversation.clone(), edit.seq)],
            user: None,
            previews: false,
        };
        let stored = self.shards.query(query, deadline).await?.messages.pop();

        // The shard rejects an edit of another user's message. An error here would reveal its
        // attributes.
        let own = stored.filter(|message| message.sender_id == edit.actor.as_str());
        match own.as_ref().and_then(v1::Message::content) {
            Some(content) => self.check_attribute_names(caller, content.attributes.keys()),
            None => Ok(()),
        }
    }
}
