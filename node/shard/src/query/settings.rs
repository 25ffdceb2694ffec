//! The settings of a user.

use carillon_base::convert::user_settings;
use carillon_core::view::ReadView;
use carillon_core::{UserId, read};
use carillon_proto::internal;

use crate::query::{Answerable, QueryError};

impl Answerable for internal::SettingsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(user_settings(&read::user_settings(
            reader,
            &UserId::copied(&self.user_id)?,
        )))
    }
}
