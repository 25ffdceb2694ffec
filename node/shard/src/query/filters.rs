//! The filters of the cluster.

use carillon_core::read;
use carillon_core::records::FiltersRecord;
use carillon_core::view::ReadView;
use carillon_proto::internal;

use crate::query::{Answerable, QueryError};

impl Answerable for internal::FiltersQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let FiltersRecord { version, list } = read::filters(reader);
        Ok(internal::FiltersAnswer { version, list })
    }
}
