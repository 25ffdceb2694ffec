//! Idempotency keys, with which a change takes effect once although its call is retried.
//! `docs/sdks/protocol/idempotency.md` describes them.
//!
//! All attempts of a change have the same key, which is a time and a random text. The cluster
//! rejects a key whose time is more than 10 minutes from its own. The device's clock may be wrong,
//! so the time comes from `GetServerInfo`, plus the time since that answer.

use std::sync::Arc;

use carillon_proto::methods::takes_idempotency_key;
use carillon_proto::{IDEMPOTENCY_KEYS_FEATURE, v1};
use parking_lot::Mutex;
use tonic::metadata::{Ascii, MetadataValue};

use crate::clock::now_ms;
use crate::ids::random_hex;

/// How long a client uses an answer of `GetServerInfo`, in milliseconds. If the device's clock jumps
/// further, the client asks again, too.
const SERVER_INFO_KEPT_MS: u64 = 60_000;

/// The key of one change, for an application that repeats [`crate::Api::call_with_key`] after a
/// transient error. It gets its value at the first attempt. Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct IdempotencyKey(pub(crate) Arc<Mutex<Option<MetadataValue<Ascii>>>>);

/// Whether the method at this path takes a key. Reads, sends and read marks need none, and the
/// admin API, whose paths have another prefix, takes none.
pub(crate) fn takes_key(path: &str) -> bool {
    let method = path.strip_prefix("/carillon.v1.");
    let method = method.and_then(|method| method.split_once('/'));
    method.is_some_and(|(_, name)| takes_idempotency_key(name))
}

/// What a client needs for new keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeySource {
    /// When the node has answered, by the device's clock.
    answered_at_ms: i64,
    /// The cluster's time then; `None` if the cluster accepts no keys.
    server_time_ms: Option<i64>,
}

impl KeySource {
    pub(crate) fn new(info: &v1::GetServerInfoResponse) -> Self {
        let mut features = info.features.iter();
        let has_keys = features.any(|name| name == IDEMPOTENCY_KEYS_FEATURE);
        Self {
            answered_at_ms: now_ms(),
            server_time_ms: has_keys.then_some(info.server_time_ms),
        }
    }

    pub(crate) fn is_current(&self) -> bool {
        now_ms().abs_diff(self.answered_at_ms) < SERVER_INFO_KEPT_MS
    }

    /// Returns `None` if the cluster accepts no keys.
    pub(crate) fn new_key(self) -> Option<MetadataValue<Ascii>> {
        let elapsed_ms = now_ms() - self.answered_at_ms;
        let time_ms = self.server_time_ms?.saturating_add(elapsed_ms);
        format!("{time_ms}-{}", random_hex()).parse().ok()
    }
}
