//! The servers as devices reach them: streams on each transport, calls, and the setup.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use carillon_cli::arguments::Cluster;
use carillon_cli::failure::advised;
use carillon_proto::v1;
use clap::ValueEnum;
use futures_util::stream::{StreamExt, TryStreamExt};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::devices::plan::{Conversation, Plan};
use crate::load::dialer::{Dialer, Protocol};
use crate::load::frames::prefixed;
use crate::load::link::{Codec, Link};
use crate::load::wire::{Connection, SharedConnection};

/// The distance of a node's web port from its client port, as `carillon dev` assigns them.
const WEB_PORT_OFFSET: u16 = 400;
/// Number of connections to each node that carry the calls of WebSocket devices.
const CALL_CONNECTIONS: usize = 4;
const CALL_LIMIT: Duration = Duration::from_secs(15);
/// Number of conversations to create concurrently.
const CREATING_MAX: usize = 32;
/// Time for the attempts at one step of the setup, and the pause between them.
const SETUP_LIMIT: Duration = Duration::from_secs(30);
const SETUP_PAUSE: Duration = Duration::from_millis(250);
/// NATS does not answer before it has a leader.
const NATS_SETUP_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Transport {
    /// A WebSocket with JSON, as in browsers
    Websocket,
    /// A WebSocket with protobuf
    WebsocketProto,
    /// A gRPC stream
    Grpc,
    /// A third of the devices on each of the others
    Mixed,
}

enum System {
    Carillon {
        transport: Transport,
        web_addresses: Vec<String>,
    },
    Nats,
}

pub struct Servers {
    system: System,
    addresses: Vec<String>,
    dialer: Dialer,
    /// The connections for calls.
    shared: Vec<SharedConnection>,
}

impl Servers {
    pub fn carillon(
        cluster: &Cluster,
        transport: Transport,
        web: &[String],
    ) -> anyhow::Result<Self> {
        let web_addresses = match transport {
            Transport::Grpc => Vec::new(),
            _ => web_addresses(cluster, web)?,
        };
        let connections = 0..CALL_CONNECTIONS * cluster.endpoints.len();
        Ok(Self {
            system: System::Carillon {
                transport,
                web_addresses,
            },
            addresses: cluster.endpoints.clone(),
            dialer: Dialer::new(cluster)?,
            shared: connections.map(|_| SharedConnection::default()).collect(),
        })
    }

    pub fn nats(addresses: &[String]) -> Self {
        Self {
            system: System::Nats,
            addresses: addresses.to_vec(),
            dialer: Dialer::default(),
            shared: Vec::new(),
        }
    }

    pub fn is_nats(&self) -> bool {
        matches!(self.system, System::Nats)
    }

    pub fn count(&self) -> usize {
        self.addresses.len()
    }

    /// Opens the link of a user's device to the server with the index `node`, modulo their number.
    pub async fn open(
        &self,
        user: usize,
        node: usize,
        name: &str,
        conversation_ids: &[Bytes],
    ) -> Result<Link, String> {
        let address = &self.addresses[node % self.count()];
        let System::Carillon {
            transport,
            web_addresses,
        } = &self.system
        else {
            return Link::nats(address, name, conversation_ids).await;
        };

        // Each node gets each transport.
        let codec = match (*transport, user / self.count() % 3) {
            (Transport::Websocket, _) | (Transport::Mixed, 0) => Codec::WebSocketJson,
            (Transport::WebsocketProto, _) | (Transport::Mixed, 1) => Codec::WebSocketProto,
            _ => return Link::grpc(address, &self.dialer).await,
        };
        Link::websocket(
            &web_addresses[node % web_addresses.len()],
            &self.dialer,
            codec,
        )
        .await
    }

    /// Makes a call as a user, on the connection `own` or on a shared one.
    pub async fn call<R: Message + Default>(
        &self,
        own: Option<Arc<Connection>>,
        (user, name): (usize, &str),
        method: &str,
        request: Bytes,
    ) -> Result<R, Status> {
        let call = async {
            let connection = match own {
                Some(connection) => connection,
                None => self.shared(user).await?,
            };
            connection.call::<R>(method, name, request).await
        };
        let answer = timeout(CALL_LIMIT, call).await;
        answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
    }

    async fn shared(&self, user: usize) -> Result<Arc<Connection>, Status> {
        let shared = &self.shared[user % self.shared.len()];
        let connection = shared.get(&self.addresses[user % self.count()], &self.dialer);
        connection.await.map_err(Status::unavailable)
    }

    /// Checks the addresses, and creates the conversations or the streams of NATS.
    pub async fn prepare(&self, plan: &Plan) -> anyhow::Result<()> {
        let System::Carillon { web_addresses, .. } = &self.system else {
            self.reach(&self.addresses, Protocol::Http1, "check --nats")
                .await?;
            return self.create_nats_streams().await;
        };
        let advice = "start a cluster with `carillon dev`, or check --endpoint and --ca";
        self.reach(&self.addresses, Protocol::Http2, advice).await?;
        let advice = "set --web-endpoint to the web ports of the nodes, or use --transport grpc";
        self.reach(web_addresses, Protocol::Http1, advice).await?;
        futures_util::stream::iter(&plan.conversations)
            .map(|conversation| self.create(plan, conversation))
            .buffer_unordered(CREATING_MAX)
            .try_collect::<()>()
            .await
    }

    /// Checks that each address accepts a connection.
    async fn reach(
        &self,
        addresses: &[String],
        protocol: Protocol,
        advice: &str,
    ) -> anyhow::Result<()> {
        for address in addresses {
            if let Err(error) = self.dialer.dial(address, protocol).await {
                return Err(advised(
                    format!("cannot connect to {address}: {error}"),
                    advice,
                ));
            }
        }
        Ok(())
    }

    async fn create_nats_streams(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + SETUP_LIMIT;
        loop {
            let creating = Link::create_nats_streams(&self.addresses[0]);
            let why = match timeout(NATS_SETUP_LIMIT, creating).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(why)) => why,
                Err(_) => "no response".to_owned(),
            };
            if Instant::now() >= deadline {
                return Err(advised(
                    format!("cannot create the streams of NATS: {why}"),
                    "start a cluster of at least three servers with JetStream",
                ));
            }
            sleep(SETUP_PAUSE).await;
        }
    }

    /// Creates a group, or sends the first message of a direct chat, so that devices can watch it.
    async fn create(&self, plan: &Plan, conversation: &Conversation) -> anyhow::Result<()> {
        let id = String::from_utf8_lossy(&conversation.id).into_owned();
        let (method, request) = if conversation.is_direct {
            let request = v1::SendMessageRequest {
                conversation_id: id.clone(),
                client_message_id: "bench".to_owned(),
                content: Some(v1::Content::plain("hello".to_owned())),
                ..Default::default()
            };
            ("SendMessage", prefixed(&request))
        } else {
            let others = conversation.members[1..].iter();
            let request = v1::CreateConversationRequest {
                conversation_id: id.clone(),
                name: "benchmark".to_owned(),
                member_ids: others.map(|user| plan.users[*user].clone()).collect(),
                request_id: id.clone(),
                ..Default::default()
            };
            ("CreateConversation", prefixed(&request))
        };

        let owner = (
            conversation.members[0],
            plan.users[conversation.members[0]].as_str(),
        );
        let deadline = Instant::now() + SETUP_LIMIT;
        loop {
            let Err(status) = self.call::<()>(None, owner, method, request.clone()).await else {
                return Ok(());
            };
            match status.code() {
                Code::AlreadyExists => return Ok(()),
                Code::Unavailable | Code::ResourceExhausted if Instant::now() < deadline => {
                    sleep(SETUP_PAUSE).await;
                }
                code => {
                    return Err(anyhow!(
                        "cannot create {id}: {} ({code:?})",
                        status.message()
                    ));
                }
            }
        }
    }
}

/// Returns the `named` web ports, or by default those that `carillon dev` assigns.
pub fn web_addresses(cluster: &Cluster, named: &[String]) -> anyhow::Result<Vec<String>> {
    if !named.is_empty() {
        return Ok(named.to_vec());
    }
    let endpoints = cluster.endpoints.iter();
    endpoints.map(|endpoint| web_address(endpoint)).collect()
}

fn web_address(endpoint: &str) -> anyhow::Result<String> {
    let shifted = endpoint.rsplit_once(':').and_then(|(host, port)| {
        let port = port.parse::<u16>().ok()?.checked_add(WEB_PORT_OFFSET)?;
        Some(format!("{host}:{port}"))
    });
    shifted.with_context(|| format!("cannot derive a web port from {endpoint}; set --web-endpoint"))
}
