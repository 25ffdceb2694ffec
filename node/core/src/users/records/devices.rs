//! The record of a user's device.

use carillon_codec::{Decode, Encode};

use crate::ids::{NodeId, TimestampMs};
use crate::users::devices::{ClientName, Platform};

/// A device of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct DeviceRecord {
    /// The platform that the device reports.
    pub platform: Platform,
    /// When it first connected; 0: it has only set a push target.
    pub first_at: TimestampMs,
    /// When it was last connected, approximately.
    pub seen_at: TimestampMs,
    /// The node it is connected to, which may have stopped since; 0: not connected.
    pub node: NodeId,
    /// The application and SDK that the device reports.
    pub client: ClientName,
}
