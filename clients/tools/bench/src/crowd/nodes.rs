//! The streams and calls of a crowd, with the timeouts and retries of the TypeScript SDK.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use carillon_cli::arguments::Cluster;
use futures_util::stream::{StreamExt as _, TryStreamExt as _};
use prost::Message;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::CrowdArguments;
use crate::devices::web_addresses;
use crate::load::dialer::Dialer;
use crate::load::frames::{Content, Send, prefixed};
use crate::load::link::{Codec, Link};
use crate::load::wire::SharedConnection;
use crate::population::direct;

/// Time limit of one attempt at a stream or a call, and of the answer to a heartbeat.
pub const ATTEMPT_LIMIT: Duration = Duration::from_secs(3);
/// Time limit of a send with its retries.
pub const SEND_LIMIT: Duration = Duration::from_secs(30);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Number of devices that share a gRPC connection to each node.
const DEVICES_PER_CONNECTION: usize = 100;
/// Number of conversations to create concurrently.
const CREATING_MAX: usize = 256;
pub const USER_PREFIX: &str = "crowd-";
const TEXT: &[u8] = b"The train is late again, so please start without me. I will join you soon.";

pub struct Nodes {
    addresses: Vec<String>,
    /// Empty if the devices use gRPC streams.
    web_addresses: Vec<String>,
    dialer: Dialer,
    /// Calls have connections of their own, because a node closes one with many cancelled calls.
    for_calls: Vec<SharedConnection>,
    for_streams: Vec<SharedConnection>,
}

impl Nodes {
    pub fn new(arguments: &CrowdArguments, cluster: &Cluster) -> anyhow::Result<Self> {
        let addresses = cluster.endpoints.clone();
        let mut web = Vec::new();
        if !arguments.grpc {
            web = web_addresses(cluster, &arguments.web_endpoints)?;
            let advice = "name one --web-endpoint for each endpoint";
            ensure!(web.len() == addresses.len(), advice);
        }

        let groups = (arguments.devices as usize).div_ceil(DEVICES_PER_CONNECTION);
        let connections = || (0..groups * addresses.len()).map(|_| SharedConnection::default());
        Ok(Self {
            web_addresses: web,
            dialer: Dialer::new(cluster)?.for_crowd(),
            for_calls: connections().collect(),
            for_streams: connections().collect(),
            addresses,
        })
    }

    pub fn count(&self) -> usize {
        self.addresses.len()
    }

    fn connection_index(&self, user: usize, node: usize) -> usize {
        user / DEVICES_PER_CONNECTION * self.count() + node
    }

    pub async fn open(&self, user: usize, node: usize) -> Result<Link, String> {
        if let Some(address) = self.web_addresses.get(node) {
            return Link::websocket(address, &self.dialer, Codec::WebSocketProto).await;
        }
        let shared = &self.for_streams[self.connection_index(user, node)];
        let connection = shared.get(&self.addresses[node], &self.dialer).await;
        Link::grpc_on(connection?).await
    }

    /// Makes a call until it succeeds: at `first_node`, then at the others, then after a backoff.
    pub async fn call<R: Message + Default>(
        &self,
        (user, first_node): (usize, usize),
        method: &str,
        request: Bytes,
        mut on_error: impl FnMut(Status),
    ) -> R {
        let mut tried = 0;
        loop {
            let node = (first_node + tried) % self.count();
            let attempt = async {
                let shared = &self.for_calls[self.connection_index(user, node)];
                let connection = shared.get(&self.addresses[node], &self.dialer).await;
                let connection = connection.map_err(Status::unavailable)?;
                connection.call(method, &name(user), request.clone()).await
            };
            match timeout(ATTEMPT_LIMIT, attempt).await {
                Ok(Ok(response)) => return response,
                Ok(Err(status)) => on_error(status),
                Err(_) => on_error(Status::deadline_exceeded("no response")),
            }

            tried += 1;
            if tried % self.count() == 0 {
                sleep(backoff(tried / self.count() - 1, None)).await;
            }
        }
    }

    /// Stores a message for each pair of users, so that each device has something to `Sync`.
    pub async fn create_conversations(&self, devices: u32) -> anyhow::Result<()> {
        let create = async |user: usize| {
            let request = prefixed(&message(user, "first".to_owned()));
            let mut why = String::new();
            let on_error = |status: Status| status.message().clone_into(&mut why);
            let call = self.call::<()>((user, user), "SendMessage", request, on_error);
            let sent = timeout(SEND_LIMIT, call).await.ok();
            sent.with_context(|| format!("{} cannot send: {why}", name(user)))
        };
        futures_util::stream::iter((0..devices as usize).step_by(2))
            .map(create)
            .buffer_unordered(CREATING_MAX)
            .try_collect()
            .await
    }
}

pub fn name(user: usize) -> String {
    format!("{USER_PREFIX}{user}")
}

/// Returns the direct conversation of a user with its neighbour.
pub fn conversation(user: usize) -> Bytes {
    direct(&name(user), &name(user ^ 1))
}

pub fn message(user: usize, client_message_id: String) -> Send {
    Send {
        conversation_id: conversation(user),
        client_message_id,
        content: Some(Content::plain(Bytes::from_static(TEXT))),
    }
}

/// Returns the pause before a retry. A node can extend it with `asked_ms`, up to [`BACKOFF_MAX`].
pub fn backoff(tried: usize, asked_ms: Option<u32>) -> Duration {
    let doubled = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(tried as u32));
    let own = doubled
        .min(BACKOFF_MAX)
        .mul_f64(rand::random_range(0.5..1.0));
    let asked = Duration::from_millis(asked_ms.unwrap_or(0).into());
    own.max(asked.min(BACKOFF_MAX))
}
