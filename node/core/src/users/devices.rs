//! A user's devices: device events from nodes, and how many devices may be connected at once.
//!
//! These are pure values with their binary forms. [`crate::apply`] stores a
//! [`crate::records::DeviceRecord`] for each device.

use carillon_codec::{Decode, Encode};
pub use carillon_types::configured::{CLIENT_BYTES_MAX, ConcurrentDevices};

use crate::ids::NodeId;
use crate::text::Text;

/// The maximum number of devices stored per user. Beyond it, the least recently seen devices are
/// removed.
pub const DEVICES_MAX: usize = 100;
/// The maximum length of a platform name, in bytes.
pub const PLATFORM_BYTES_MAX: usize = 64;

/// The platform that a device reports, such as "ios" or "web".
pub type Platform = Text<PLATFORM_BYTES_MAX>;
/// The application and SDK that a device reports, such as "acme-chat/2.1 carillon-js/0.3.0".
pub type ClientName = Text<CLIENT_BYTES_MAX>;

/// A device event that a node reports.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum DeviceEvent {
    /// The device connected.
    #[codec(tag = 1)]
    Connected {
        /// The device's platform.
        platform: Platform,
        /// The node it connected to.
        node: NodeId,
        /// The limit, by which other devices are disconnected.
        concurrent_devices: ConcurrentDevices,
        /// The device's application and SDK.
        client: ClientName,
    },
    /// The device is still connected.
    #[codec(tag = 2)]
    StillConnected {
        /// The node it is connected to.
        node: NodeId,
    },
    /// The device disconnected.
    #[codec(tag = 3)]
    Disconnected {
        /// The node it was connected to.
        node: NodeId,
    },
}
