//! The servers of a node: for other nodes, clients, browsers, operators, and programs on the same
//! machine.
//!
//! The node starts each one with a bound listener. A `GuardedListener` adds TLS and the port's
//! limit of connections. A connection is *anonymous* until it has had an authenticated call; their
//! separate limit keeps strangers from filling a port. A `CorkedStream` joins small writes.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::{Extension, Router};
use carillon_admin::{AdminContext, AdminService};
use carillon_api::rpc::unknown_call;
use carillon_auth::caller::Caller;
use carillon_auth::tls::ClientCertPolicy;
use carillon_config::Config;
use carillon_console::{AdminServices, Console};
use carillon_gateway::guard::{Guard, PortKind, SMALL_REQUEST_BYTES_MAX};
use carillon_gateway::web::{self, Origins};
use carillon_gateway::{AuthenticatedService, Dispatcher};
use carillon_peer::{PeerService, Peers, SnapshotInbox};
use carillon_ports::connections::{ConnectionLimits, Connections};
use carillon_ports::cork::CorkedStream;
use carillon_ports::listen::{GuardedListener, Protocol};
use carillon_ports::proxies::TrustedProxies;
use carillon_ports::security::Security;
use carillon_process::exit::die;
use carillon_process::task;
use carillon_proto::methods::{ADMIN, BACKEND, CHAT, MODERATION};
use carillon_routing::dial::{
    CONNECTION_WINDOW_BYTES, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, STREAM_WINDOW_BYTES,
};
use futures_util::StreamExt as _;
use tokio::net::{TcpListener, UnixListener};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::body::Body;
use tonic::service::{Routes, RoutesBuilder};
use tonic::transport::Server;

use crate::node::Node;

/// The connections from other nodes: four from each node of the largest cluster, and spare ones for
/// lost connections that are not detected yet.
const PEER_CONNECTIONS: ConnectionLimits = ConnectionLimits {
    name: "peer_connections_max",
    connections_max: 8_192,
    anonymous_max: 256,
};
/// Maximum time until a connecting node sends its first bytes.
const PEER_BEGINS_WITHIN: Duration = Duration::from_secs(10);
/// The connections at the port for operators.
const ADMIN_CONNECTIONS: ConnectionLimits = ConnectionLimits {
    name: "admin_connections_max",
    connections_max: 1_024,
    anonymous_max: 128,
};
/// The connections at the console's port. A browser opens six.
const CONSOLE_CONNECTIONS: ConnectionLimits = ConnectionLimits {
    name: "console_connections_max",
    connections_max: 2_048,
    anonymous_max: 256,
};
/// Maximum number of client connections that have not had an authenticated call. It leaves each
/// client seconds for its handshake when all clients of a node reconnect.
const CLIENTS_ANONYMOUS_MAX: usize = 4_096;
/// Maximum number of calls and streams on one connection of a client or operator; further ones wait
/// at the client.
const STREAMS_PER_CONNECTION_MAX: u32 = 1_024;
/// The bytes that a client may send ahead on a stream that the node does not read.
const CLIENT_STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// The same for a connection. It is larger than the windows of all streams of a user, who therefore
/// cannot block a connection that a proxy shares among users.
const CLIENT_CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Interval of keep-alive pings on client connections.
const CLIENT_KEEPALIVE: Duration = Duration::from_secs(30);

/// Serves the port for other nodes. `PeerService` dispatches all calls, so there are no routes.
pub(super) async fn serve_peers(node: Arc<Node>, peers: Arc<Peers>, listener: TcpListener) {
    let inbox = SnapshotInbox::new(node.snapshots.clone());
    let incoming = GuardedListener::new(
        listener,
        Connections::new(PEER_CONNECTIONS),
        Protocol::Peer {
            begins_within: PEER_BEGINS_WITHIN,
        },
        node.connection_metrics.of("peer"),
    )
    .encrypted(node.security.tls(), ClientCertPolicy::Nodes);

    let service = Arc::new(PeerService {
        context: node.node_context(),
        node,
        peers,
        inbox,
    });
    let answer = move |request: Request| service.answer(request.map(Body::new));
    let incoming = incoming
        .incoming()
        .map(|stream| stream.map(CorkedStream::new));

    let served = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .serve_with_incoming(
            Routes::from(Router::new().fallback(answer)).prepare(),
            incoming,
        )
        .await;
    if let Err(error) = served {
        die(&format!("the server for other nodes stopped: {error}"));
    }
}

/// Creates the table of the connections of clients.
pub(super) fn client_connections(config: &Config, security: &Security) -> Arc<Connections> {
    Connections::new(ConnectionLimits {
        name: "clients.connections_max",
        connections_max: config.clients.connections_max(),
        // In development mode all clients are on this machine, and trusted.
        anonymous_max: security.tls().map_or(usize::MAX, |_| CLIENTS_ANONYMOUS_MAX),
    })
}

/// Serves clients at the port for gRPC, and at the one for browsers if there is one.
pub(super) async fn serve_clients(
    node: Arc<Node>,
    listener: TcpListener,
    web: Option<TcpListener>,
) -> anyhow::Result<()> {
    let clients = &node.config.clients;
    // If operators have a port of their own, an overloaded node may close new client connections.
    // Otherwise that would lock them out, too.
    let overload = node.config.listen.admin.map(|_| node.gateway.overload());
    let connections = node.client_connections.clone();
    if let Some(listener) = web {
        task::spawn(serve_pages(node.clone(), listener, connections.clone()));
    }
    let incoming = GuardedListener::new(
        listener,
        connections,
        Protocol::Http2 {
            begins_within: clients.hello_timeout,
        },
        node.connection_metrics.of("client"),
    )
    .behind(TrustedProxies::of(clients))
    .encrypted(node.security.tls(), ClientCertPolicy::Clients)
    .with_short_queue(node.gateway.overload())
    .under(overload);

    // Without a port of their own, operators use this one.
    let mut services = vec![CHAT, BACKEND, MODERATION];
    if node.config.listen.admin.is_none() {
        services.push(ADMIN);
    }
    Ok(serve_grpc(&node, incoming, &services).await?)
}

/// Serves browsers. Their connections count towards the limit for client connections.
async fn serve_pages(node: Arc<Node>, listener: TcpListener, connections: Arc<Connections>) {
    let gateway = &node.gateway;
    let listener = GuardedListener::new(
        listener,
        connections,
        Protocol::Http1 {
            headers_within: node.config.clients.request_timeout,
            idle_max: node.config.clients.web_idle_timeout,
        },
        node.connection_metrics.of("web"),
    )
    .behind(TrustedProxies::of(&node.config.clients))
    // This policy requests no client certificate, because browsers would prompt their users.
    .encrypted(node.security.tls(), ClientCertPolicy::Web)
    .with_short_queue(gateway.overload())
    .under(Some(gateway.overload()));
    // A node without TLS runs in development mode.
    let is_open = node.security.tls().is_none();
    let origins = Origins::new(&node.config.web.origins, is_open);
    if let Err(error) = web::serve(listener, gateway.clone(), origins, node.ready.subscribe()).await
    {
        die(&format!("the server for browsers stopped: {error}"));
    }
}

/// Serves the separate port for operators.
pub(super) async fn serve_operators(node: Arc<Node>, listener: TcpListener) {
    let incoming = GuardedListener::new(
        listener,
        Connections::new(ADMIN_CONNECTIONS),
        Protocol::Http2 {
            begins_within: node.config.clients.hello_timeout,
        },
        node.connection_metrics.of("admin"),
    )
    .behind(TrustedProxies::of(&node.config.clients))
    .encrypted(node.security.tls(), ClientCertPolicy::Operators);
    if let Err(error) = serve_grpc(&node, incoming, &[ADMIN]).await {
        die(&format!("the server for operators stopped: {error}"));
    }
}

/// Serves the web console. It stays open under overload, when operators need it most.
pub(super) async fn serve_console(node: Arc<Node>, listener: TcpListener) {
    let (config, security) = (&node.config, node.security.clone());
    let listener = GuardedListener::new(
        listener,
        Connections::new(CONSOLE_CONNECTIONS),
        Protocol::Http1 {
            headers_within: config.clients.request_timeout,
            idle_max: config.clients.web_idle_timeout,
        },
        node.connection_metrics.of("console"),
    )
    .behind(TrustedProxies::of(&config.clients))
    .encrypted(security.tls(), ClientCertPolicy::Pages);

    // Open consoles poll, so their reads share the statuses of other nodes for a second. Changes
    // need current ones.
    let admin = AdminServices {
        changes: Arc::new(node.admin_service()),
        reads: Arc::new(node.admin_service().for_polling()),
    };
    let node_id = node.cluster().me().0;
    let console = Console::new(config, node_id, security, node.gateway.clone(), admin);
    console.serve(listener).await;
}

/// Serves the socket in the data directory. A process that may open it can read the data as well,
/// so it needs no credential.
pub(super) async fn serve_local(node: Arc<Node>, listener: UnixListener) {
    let routes = routes(&node, &[ADMIN]).layer(Extension(Caller::Local));
    let served = Server::builder()
        .serve_with_incoming(Routes::from(routes), UnixListenerStream::new(listener))
        .await;
    if let Err(error) = served {
        die(&format!("the server for the local socket stopped: {error}"));
    }
}

impl Node {
    pub(super) fn admin_service(self: &Arc<Self>) -> AdminService {
        AdminService::new(AdminContext {
            context: self.node_context(),
            gateway: self.gateway.clone(),
            node: self.clone(),
            mode: self.mode(),
        })
    }
}

/// Serves these services to clients or operators. Both ports have the same type of connection, so
/// that the HTTP/2 server is compiled once for them.
async fn serve_grpc(
    node: &Arc<Node>,
    listener: GuardedListener,
    services: &[&'static str],
) -> Result<(), tonic::transport::Error> {
    let incoming = listener
        .incoming()
        .map(|stream| stream.map(CorkedStream::of_client));
    let mut routes = RoutesBuilder::from(routes(node, services));
    add_common(node, &mut routes, services);
    let guarded = Guard::new(
        node.gateway.admission(),
        PortKind::Grpc,
        routes.routes().prepare(),
    );
    Server::builder()
        .max_concurrent_streams(Some(STREAMS_PER_CONNECTION_MAX))
        .initial_stream_window_size(CLIENT_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CLIENT_CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(CLIENT_KEEPALIVE))
        .serve_with_incoming(guarded, incoming)
        .await
}

/// Passes the calls of these services to the dispatcher, and rejects others with a reason.
fn routes(node: &Arc<Node>, services: &[&str]) -> Router {
    let dispatcher = Dispatcher::new(node.gateway.clone(), Some(Arc::new(node.admin_service())));
    let mut routes =
        Router::new().fallback(async || unknown_call().into_status().into_http::<Body>());
    for service in services {
        routes = routes.route_service(&format!("/{service}/{{*method}}"), dispatcher.clone());
    }
    routes
}

/// Adds the health service for all callers, and server reflection for authenticated ones.
fn add_common(node: &Arc<Node>, routes: &mut RoutesBuilder, services: &[&'static str]) {
    const COMPILED: &str = "the descriptors are compiled in";
    let (reporter, health) = tonic_health::server::health_reporter();
    task::spawn(report_health(node.clone(), reporter, services.to_vec()));
    let reflection = || {
        let reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(carillon_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            // Error details use these types.
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
            .with_service_name("grpc.health.v1.Health");
        services
            .iter()
            .fold(reflection, |all, name| all.with_service_name(*name))
    };

    // The services are built at their first call. Most nodes get none, and never decode the descriptors.
    let (v1, v1alpha) = (reflection(), reflection());
    let v1 = move || {
        let service = v1.build_v1().expect(COMPILED);
        service.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
    };
    let v1alpha = move || {
        let service = v1alpha.build_v1alpha().expect(COMPILED);
        service.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
    };
    routes.add_service(health.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX));
    routes.add_service(AuthenticatedService::new(v1, node.security.clone()));
    routes.add_service(AuthenticatedService::new(v1alpha, node.security.clone()));
}

/// Reports the health of a port's services. A drained node, or one of a cluster that is not the
/// primary, sends load balancers away from the services for clients, as at the web port. Operators
/// still need its admin API.
async fn report_health(
    node: Arc<Node>,
    reporter: tonic_health::server::HealthReporter,
    services: Vec<&'static str>,
) {
    use tonic_health::ServingStatus;
    let mut ready = node.ready.subscribe();
    loop {
        let (is_ready, is_draining) = (
            *ready.borrow_and_update(),
            node.gateway.sessions().is_draining(),
        );
        let is_read_only = node.cluster().meta().is_read_only();
        let takes_clients = !is_draining && !is_read_only;
        let serves = |service: &str| is_ready && (service == ADMIN || takes_clients);
        // The empty name stands for the whole port.
        let port = ("", services.iter().copied().all(serves));
        let each = services.iter().map(|service| (*service, serves(service)));
        let all: Vec<_> = each.chain([port]).collect();
        for (service, is_serving) in all {
            let status = if is_serving {
                ServingStatus::Serving
            } else {
                ServingStatus::NotServing
            };
            reporter.set_service_status(service, status).await;
        }

        tokio::select! {
            changed = ready.changed() => if changed.is_err() { return },
            () = node.gateway.sessions().wait_for_draining(!is_draining) => {}
            () = node.cluster().until_read_only(!is_read_only) => {}
        }
    }
}
