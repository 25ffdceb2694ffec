//! The errors that clients get for operations without a result.
//!
//! An *operation* is a command or a query that the router sends to a shard's leader. The reason
//! tells a client whether it may have taken effect: `Timeout` may have, and `NoLeader` has not. A
//! retry with the same ids is safe, because the shard recognises them.
//!
//! Has no state.

use carillon_api::error::{Failure, Reason};

use crate::operation::OperationError;

impl From<OperationError> for Failure {
    fn from(error: OperationError) -> Self {
        let message = error.to_string();
        match error {
            OperationError::DeadlineExceeded { shard } => {
                let message =
                    format!("{message}; it may still be applied, so retry with the same ids");
                Self::new(Reason::Timeout, message).with("shard", shard)
            }
            OperationError::ReadTimeout { shard } => {
                let message = format!("{message}; try again");
                Self::new(Reason::Timeout, message).with("shard", shard)
            }
            OperationError::OutcomeUnknown { shard } => {
                let message = format!("{message}; read the state, or retry with the same ids");
                Self::new(Reason::Timeout, message).with("shard", shard)
            }
            OperationError::Overloaded { limit, max } => {
                let message = format!("{message}; try again later");
                Self::new(Reason::RateLimited, message)
                    .with("limit", limit)
                    .with("max", max)
            }
            OperationError::Unreachable { shard, .. } => {
                let message = format!("{message}; the request was not sent, try again later");
                Self::new(Reason::NoLeader, message).with("shard", shard)
            }
            OperationError::ShuttingDown => Self::draining(),
            OperationError::ReadOnly => Self::standby(),
            OperationError::Loading => Self::standby_behind(),
            OperationError::NoClusterState => Self::new(Reason::NoLeader, message),
            OperationError::Moved => {
                let message = format!("{message}; try again");
                Self::new(Reason::RoutingChanged, message)
            }
            OperationError::UpgradeNotFinalized { .. } => {
                Self::new(Reason::UpgradeNotFinalized, message)
            }
            OperationError::Internal(_) => Self::internal(message),
        }
    }
}
