//! Checks the hello of a stream.
//!
//! The hello is the first frame, and names the user and the device. The stream's reader checks here
//! that the credential may act as them, and keeps the [`Identity`] until the stream ends.

use bytes::Bytes;
use carillon_api::error::Failure;
use carillon_api::limits::{CLIENT_BYTES_MAX, PLATFORM_BYTES_MAX};
use carillon_auth::caller::{Access, Caller};
use carillon_config::rate_limits::device_key;
use carillon_control::map::NODE_TEXT_BYTES_MAX;
use carillon_control::streams::{Client, Proximity};
use carillon_core::{DeviceId, UserId};
use carillon_ports::security::denied;
use xxhash_rust::xxh3::xxh3_64;

use crate::history;
use crate::session::frames::Hello;

/// The user and device of a stream, from its hello.
pub(super) struct Identity {
    pub user: UserId,
    pub device: DeviceId,
    /// The key of the device's share of its user's rate limits.
    pub share_key: Box<[u8]>,
    /// The platform that the device reported.
    pub platform: Bytes,
    /// The application and SDK that the device reported.
    pub client: Bytes,
    /// The cursor of the hello, unless it belongs to another history generation.
    pub inbox_cursor: Option<u64>,
    /// The cluster's generation at the hello. The stream ends when it changes.
    pub history_generation: Box<str>,
    /// The zone that the device prefers; empty if it has none.
    zone: Box<str>,
    /// The stream follows one that a node has sent away. The user may then still count as online.
    pub is_handover: bool,
    /// The stream is never redirected.
    is_pinned: bool,
}

impl Identity {
    pub fn check(hello: Hello, caller: &Caller, generation: String) -> Result<Self, Failure> {
        for (limit, max, text) in [
            ("platform_bytes_max", PLATFORM_BYTES_MAX, &hello.platform),
            ("client_bytes_max", CLIENT_BYTES_MAX, &hello.client),
        ] {
            if text.len() > max {
                let actual = text.len() as u64;
                return Err(Failure::argument_limit(limit, max as u64, actual));
            }
        }

        let user = UserId::parse(hello.user_id)?;
        let device = DeviceId::parse(hello.device_id)?;
        caller
            .may_chat_as(user.as_str(), Some(device.as_str()), Access::Write)
            .map_err(|why| denied(&why))?;
        // A stream carries the whole inbox of its user. `None` asks for all conversations, and so
        // rejects an API key that is bound to some.
        caller
            .may_use_conversation(None)
            .map_err(|why| denied(&why))?;

        // The history generation changes when data is rewound, as by a restore. A cursor (the last
        // inbox entry that the device has) from before may point beyond unseen entries. So it is
        // dropped, and the stream uses the stored one.
        // An empty generation, on either side, is unknown and keeps the cursor.
        let is_stale = history::is_other(&hello.history_generation, &generation);
        Ok(Self {
            share_key: device_key(user.as_bytes(), device.as_bytes()),
            user,
            device,
            platform: hello.platform,
            client: hello.client,
            inbox_cursor: hello.inbox_cursor.filter(|_| !is_stale),
            history_generation: generation.into(),
            // A zone is only a preference. One that no node can have is ignored, not rejected.
            zone: match std::str::from_utf8(&hello.zone) {
                Ok(zone) if zone.len() <= NODE_TEXT_BYTES_MAX => zone.into(),
                _ => Box::default(),
            },
            is_handover: hello.handover,
            // The console cannot connect to another host.
            is_pinned: hello.pinned || matches!(caller, Caller::Console(_)),
        })
    }

    /// The client as the scheduler knows it, which decides whether to redirect a stream to another
    /// node.
    pub fn scheduled_client(&self) -> Client {
        Client {
            user: self.user.clone(),
            device_hash: xxh3_64(&self.share_key),
            app: String::from_utf8_lossy(&self.client).into(),
            proximity: Proximity::named(&self.zone),
            is_pinned: self.is_pinned,
        }
    }
}
