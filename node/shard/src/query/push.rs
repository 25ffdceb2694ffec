//! The push targets of a user, with their tokens.

use carillon_core::records::Record as _;
use carillon_core::view::ReadView;
use carillon_core::{UserId, read};
use carillon_proto::internal;

use crate::query::{Answerable, QueryError};

impl Answerable for internal::PushTargetsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = internal::PushTargetsAnswer::default();
        for (device, target) in read::push_targets(reader, &UserId::copied(&self.user_id)?) {
            answer.device_ids.push(device.as_str().to_owned());
            answer.targets.push(target.encoded());
        }
        Ok(answer)
    }
}
