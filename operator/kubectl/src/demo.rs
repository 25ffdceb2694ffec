//! `carillon kubernetes demo`: the web chat of `carillon dev`, for a cluster on Kubernetes.
//!
//! The cluster keeps TLS and authentication. This command does what an application's backend and
//! its proxy do: it serves the page, signs tokens, and passes all other requests to the members.
//!
//! A *member* is a Pod of the cluster. The command signs a token for any user without a login, so
//! it listens only on the loopback address.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Context as _;
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse as _, Response};
use axum::routing::get;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use carillon_cli::arguments::Output;
use carillon_cli::failure::{advised, because};
use carillon_cli::{demo, output};
use carillon_client::{Client, Credentials};
use carillon_crds::ImCluster;
use carillon_crds::cluster::Auth;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use jsonwebtoken::{EncodingKey, Header};
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;
use tokio::signal::ctrl_c;

use super::access::{ca_certificate, explained};
use super::connect::Connection;
use super::forward::Forward;
use super::pods::{CLIENT_PORT, WEB_PORT};

const PAGE: &str = include_str!("../../../node/gateway/src/web/generated/index.html");
/// The path, type and content of the page's other files.
const FILES: &[(&str, &str, &[u8])] = include!("../../../node/gateway/src/web/generated/files.in");
/// Tells the page where it gets tokens.
const HEAD: &str = r#"<head><meta name="token-url" content="token/" />"#;
/// The only key that this command signs with. So it cannot add users to a cluster in production.
const KEY_ID: &str = "demo";
const TOKEN_LIFETIME_SECONDS: u64 = 3600;
const LOCAL_ORIGIN: &str = "http://localhost:";
const EXAMPLE_ADVICE: &str = "`make run-kubernetes` creates a cluster for the demo";

struct Backend {
    signer: Signer,
    /// The value of the header `Host` in requests of the page.
    host: String,
    /// The port-forward to the web port of a ready Pod.
    members: Forward,
    client: reqwest::Client,
}

/// Creates the demo's conversations, and serves the web chat until Ctrl-C.
pub(super) async fn run(connection: &Connection, name: &str, output: Output) -> anyhow::Result<()> {
    let cluster = connection.cluster(name).await?;
    let signer = Signer::read(connection, &cluster).await?.ok_or_else(|| {
        let what = format!("spec.auth.jwks of {name} has no HS256 key with the kid \"{KEY_ID}\"");
        advised(what, EXAMPLE_ADVICE)
    })?;
    let port = local_port(&cluster).ok_or_else(|| {
        let what = format!("spec.web.origins of {name} has no {LOCAL_ORIGIN}PORT");
        advised(what, EXAMPLE_ADVICE)
    })?;
    let origin = format!("{LOCAL_ORIGIN}{port}");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.map_err(|error| {
        let advice = "stop the program on this port, or change the port in spec.web.origins";
        because(error, format!("cannot listen on 127.0.0.1:{port}"), advice)
    })?;
    let ca = ca_certificate(connection, name).await?;

    // This forward only creates the conversations. The local port 0 means any free one.
    let grpc = Forward::open(connection, name, CLIENT_PORT, 0).await?;
    let api_of = |user: &str| {
        let credentials = Credentials::default().ca(&ca).token(signer.token(user)?);
        let client = Client::builder([grpc.endpoint()]).user(user);
        Ok(client.credentials(credentials).api()?)
    };
    // The cluster has no media store, so this command serves the picture.
    let created = demo::create(api_of, Some(format!("{origin}/{}", demo::PICTURE_NAME))).await;
    created.map_err(|error| explained(&grpc, name, error))?;
    drop(grpc);

    let backend = Backend {
        signer,
        host: format!("localhost:{port}"),
        members: Forward::open(connection, name, WEB_PORT, 0).await?,
        client: reqwest::Client::builder()
            .tls_certs_only(reqwest::Certificate::from_pem_bundle(ca.as_bytes())?)
            // A WebSocket needs the upgrade of HTTP/1.1.
            .http1_only()
            .no_proxy()
            .build()?,
    };
    match output {
        Output::Table => output::line(&demo::addresses(&origin))?,
        Output::Json => output::json_line(&json!({ "url": origin }))?,
    }
    tokio::select! {
        served = axum::serve(listener, routes(Arc::new(backend))) => Ok(served?),
        interrupted = ctrl_c() => Ok(interrupted?),
    }
}

/// The port of the first allowed origin on localhost. The nodes reject pages from other origins, so
/// the command cannot choose a free port.
fn local_port(cluster: &ImCluster) -> Option<u16> {
    let mut origins = cluster.spec.web.iter().flat_map(|web| &web.origins);
    origins.find_map(|origin| origin.strip_prefix(LOCAL_ORIGIN)?.parse().ok())
}

fn routes(backend: Arc<Backend>) -> Router {
    let file =
        |kind: &'static str, bytes: &'static [u8]| get(([(header::CONTENT_TYPE, kind)], bytes));
    let picture_path = format!("/{}", demo::PICTURE_NAME);
    let mut router = Router::new();
    for &(path, kind, bytes) in FILES {
        router = router.route(path, file(kind, bytes));
    }
    router
        .route("/", get(async || Html(PAGE.replacen("<head>", HEAD, 1))))
        .route(&picture_path, file(demo::PICTURE_TYPE, demo::PICTURE))
        .route("/token/{user}", get(token))
        .fallback(proxy)
        .layer(middleware::from_fn_with_state(backend.clone(), check_host))
        .with_state(backend)
}

/// Without this check, any web site could read tokens by pointing its own name to 127.0.0.1.
async fn check_host(State(backend): State<Arc<Backend>>, request: Request, next: Next) -> Response {
    let host = request.headers().get(header::HOST);
    if host.is_some_and(|host| *host == backend.host) {
        return next.run(request).await;
    }
    let advice = format!("open http://{}/\n", backend.host);
    (StatusCode::FORBIDDEN, advice).into_response()
}

async fn token(State(backend): State<Arc<Backend>>, Path(user): Path<String>) -> Response {
    match backend.signer.token(&user) {
        Ok(token) => token.into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}")).into_response(),
    }
}

/// Passes a call or a WebSocket to a ready member.
async fn proxy(State(backend): State<Arc<Backend>>, mut request: Parts, body: Bytes) -> Response {
    let url = format!("https://{}{}", backend.members.endpoint(), request.uri);
    let call = backend.client.request(request.method, url);
    let answer = match call.headers(request.headers).body(body).send().await {
        Ok(answer) => answer,
        Err(error) => {
            let reason = backend.members.trouble();
            let reason = reason.unwrap_or_else(|| error.to_string());
            return (StatusCode::BAD_GATEWAY, reason).into_response();
        }
    };
    // An ordinary response is streamed back. After a 101, both connections become WebSockets, and a
    // task copies their bytes. The page's side upgrades only after it has got the response.
    let upgrade = request.extensions.remove::<OnUpgrade>();
    let Some(page) = upgrade.filter(|_| answer.status() == StatusCode::SWITCHING_PROTOCOLS) else {
        return Response::<reqwest::Body>::from(answer).map(Body::new);
    };
    let head = (answer.status(), answer.headers().clone());
    tokio::spawn(async move {
        if let (Ok(page), Ok(mut member)) = tokio::join!(page, answer.upgrade()) {
            // The page connects again after an error.
            let _ = copy_bidirectional(&mut TokioIo::new(page), &mut member).await;
        }
    });
    head.into_response()
}

/// Signs the tokens of users.
struct Signer {
    key: EncodingKey,
    auth: Auth,
}

impl Signer {
    /// Returns `None` if the cluster does not have the demo's key.
    async fn read(connection: &Connection, cluster: &ImCluster) -> anyhow::Result<Option<Self>> {
        let Some(
            auth @ Auth {
                jwks: Some(jwks), ..
            },
        ) = &cluster.spec.auth
        else {
            return Ok(None);
        };
        let resource = format!("secrets/{}", jwks.name);
        let secret = connection.all::<Secret>().get(&jwks.name).await;
        let secret = secret.map_err(|error| connection.resource_error("get", &resource, error))?;
        let key = secret
            .data
            .and_then(|data| demo_key(&data.get(&jwks.key)?.0));
        Ok(key.map(|key| Self {
            key,
            auth: auth.clone(),
        }))
    }

    fn token(&self, user: &str) -> anyhow::Result<String> {
        let expiry = jsonwebtoken::get_current_timestamp() + TOKEN_LIFETIME_SECONDS;
        let user_claim = self.auth.user_claim.as_deref().unwrap_or("sub");
        let mut claims = json!({ user_claim: user, "exp": expiry });
        for (claim, value) in [("iss", &self.auth.issuer), ("aud", &self.auth.audience)] {
            if let Some(value) = value {
                claims[claim] = json!(value);
            }
        }
        let header = Header {
            kid: Some(KEY_ID.to_owned()),
            ..Header::default()
        };
        jsonwebtoken::encode(&header, &claims, &self.key).context("cannot sign a token")
    }
}

/// Finds the secret of the key `demo` in a JSON Web Key Set. Nodes accept no token of a retired
/// key.
fn demo_key(jwks: &[u8]) -> Option<EncodingKey> {
    let jwks: Value = serde_json::from_slice(jwks).ok()?;
    let keys = jwks["keys"].as_array()?.iter();
    let mut keys = keys.filter(|key| key["retired"] != true);
    let secret = keys.find(|key| key["kid"] == KEY_ID)?["k"].as_str()?;
    let secret = BASE64_URL_SAFE_NO_PAD.decode(secret).ok()?;
    EncodingKey::from_secret(&secret).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_demo_key_signs() {
        let key = |kid| {
            let jwks = json!({"keys": [{"kty": "oct", "kid": kid, "k": "c2VjcmV0"}]});
            demo_key(jwks.to_string().as_bytes())
        };
        assert!(key(Some("demo")).is_some());
        assert!(key(Some("production")).is_none());
        assert!(key(None).is_none());
    }
}
