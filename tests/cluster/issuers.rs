//! A node follows the keys of an identity provider: through a rotation, a flood and an outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use carillon_auth::api_keys::DEVELOPMENT_SECRET;
use carillon_auth::issuers::FETCH_INTERVAL_MIN;
use carillon_client::{Client, ClientError, Credentials, proto as v1};
use carillon_proto::admin::{ProblemKind, Severity};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterCredentials, ClusterOptions, since_epoch};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;

const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Time limit of a call with its retries. It ends before a periodic refresh could help.
const CALL_LIMIT: Duration = Duration::from_secs(20);
const FORGED_TOKENS: u32 = 20;
const FORGED_TOKEN_PAUSE: Duration = Duration::from_millis(500);

/// An identity provider with discovery and a private CA.
struct Provider {
    url: String,
    ca: tempfile::NamedTempFile,
    /// `None`: requests hang.
    keys: watch::Sender<Option<Vec<Value>>>,
    key_requests: AtomicU64,
}

impl Provider {
    async fn start(keys: Vec<Value>) -> Result<Arc<Self>> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()])?;
        let certificate = params.self_signed(&key)?;
        let der = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], der)?;
        let tls = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let provider = Arc::new(Self {
            url: format!("https://{}/acme", listener.local_addr()?),
            ca: tempfile::NamedTempFile::new()?,
            keys: watch::Sender::new(Some(keys)),
            key_requests: AtomicU64::new(0),
        });
        std::fs::write(provider.ca.path(), certificate.pem())?;
        let serving = provider.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().answer(tls.clone(), stream));
            }
        });
        Ok(provider)
    }

    async fn answer(self: Arc<Self>, tls: TlsAcceptor, stream: TcpStream) -> Result<()> {
        let mut stream = BufReader::new(tls.accept(stream).await?);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let bytes = stream.read_line(&mut head).await?;
            ensure!(bytes > 0, "the node has closed the connection");
        }
        let keys = self.keys.borrow().clone();
        let Some(keys) = keys else {
            return std::future::pending().await;
        };
        let body = if head.starts_with("GET /acme/.well-known/openid-configuration ") {
            json!({"issuer": self.url, "jwks_uri": format!("{}/keys", self.url)})
        } else {
            ensure!(head.starts_with("GET /acme/keys "), "{head}");
            self.key_requests.fetch_add(1, Ordering::Relaxed);
            json!({ "keys": keys })
        };
        let body = body.to_string();
        let response = format!(
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(response.as_bytes()).await?;
        Ok(stream.shutdown().await?)
    }

    fn config(&self) -> String {
        format!(
            "\n[[auth.issuers]]\nissuer = {:?}\naudiences = [\"chat\"]\nuser_prefix = \"acme:\"\n\
             ca_file = {:?}\nrefresh_interval = \"{}s\"\n",
            self.url,
            self.ca.path(),
            REFRESH_INTERVAL.as_secs(),
        )
    }

    /// A token of Ann that was issued `age_s` seconds ago.
    fn token(&self, key: &Key, age_s: u64) -> String {
        let now_s = since_epoch().as_secs();
        let claims = json!({"iss": self.url, "aud": "chat", "sub": "ann", "iat": now_s - age_s, "exp": now_s + 3_600});
        let parts = [json!({"alg": "EdDSA", "kid": key.id}), claims];
        let message = parts
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = URL_SAFE_NO_PAD.encode(key.pair.sign(message.as_bytes()));
        format!("{message}.{signature}")
    }
}

struct Key {
    id: String,
    pair: Ed25519KeyPair,
}

impl Key {
    fn new(id: &str) -> Self {
        let (id, pair) = (id.to_owned(), Ed25519KeyPair::generate().expect("a key"));
        Self { id, pair }
    }

    fn jwk(&self) -> Value {
        let x = URL_SAFE_NO_PAD.encode(self.pair.public_key());
        json!({"kty": "OKP", "crv": "Ed25519", "kid": self.id, "x": x})
    }
}

async fn call(
    cluster: &Cluster,
    secured: &ClusterCredentials,
    token: &str,
) -> Result<(), ClientError> {
    let client = Client::builder(cluster.client_addresses()).user("acme:ann");
    let client = client.credentials(secured.anonymous().token(token));
    let api = client.call_timeout(CALL_LIMIT).api()?;
    api.list_conversations(1, "").await.map(drop)
}

fn ensure_invalid(answer: &Result<(), ClientError>) -> Result<()> {
    let error = answer.as_ref().err().and_then(ClientError::api_error);
    let is_invalid = error.is_some_and(|error| error.reason == "CREDENTIAL_INVALID");
    ensure!(is_invalid, "the token is not rejected: {answer:?}");
    Ok(())
}

async fn metric(cluster: &Cluster, name: &str, provider: &Provider) -> Result<u64> {
    let series = format!("carillon_{name}{{issuer=\"{}\"}} ", provider.url);
    let page = cluster.metrics(1).await?;
    let value = page.lines().find_map(|line| line.strip_prefix(&series));
    Ok(value.with_context(|| format!("no {series}"))?.parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_follows_keys_of_identity_provider() -> Result<()> {
    let (old, new) = (Key::new("old"), Key::new("new"));
    let provider = Provider::start(vec![old.jwk()]).await?;
    let secured = Arc::new(ClusterCredentials::new()?);
    let mut cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        extra_config: provider.config(),
        secured: Some(secured.clone()),
        ..ClusterOptions::default()
    })
    .await?;
    call(&cluster, &secured, &provider.token(&old, 0)).await?;
    // The application backend has other users.
    ensure_invalid(&call(&cluster, &secured, &secured.token("acme:ann")?).await)?;

    // The provider signs with a new key at once, as Keycloak does.
    provider.keys.send_replace(Some(vec![old.jwk(), new.jwk()]));
    let token = provider.token(&new, 0);
    call(&cluster, &secured, &token)
        .await
        .context("after the rotation")?;

    // Forged tokens cause no more than one request in each interval.
    let (began, before) = (
        Instant::now(),
        provider.key_requests.load(Ordering::Relaxed),
    );
    for number in 0..FORGED_TOKENS {
        let forged = provider.token(&Key::new(&number.to_string()), 600);
        ensure_invalid(&call(&cluster, &secured, &forged).await)?;
        sleep(FORGED_TOKEN_PAUSE).await;
    }
    let requests = provider.key_requests.load(Ordering::Relaxed) - before;
    let allowed = began.elapsed().as_secs() / FETCH_INTERVAL_MIN.as_secs() + 1;
    ensure!(
        (1..=allowed).contains(&requests),
        "{requests} of {allowed} requests"
    );

    // The node restarts while the provider hangs.
    provider.keys.send_replace(None);
    cluster.kill9(1).await?;
    cluster.restart(1).await?;
    let problem = cluster
        .wait_problem(|problem| problem.kind() == ProblemKind::TokenKeyFetchFailed)
        .await?;
    assert_eq!(problem.severity(), Severity::Warning, "{problem:?}");
    assert_ne!(
        metric(&cluster, "token_key_fetch_failures_total", &provider).await?,
        0
    );
    call(&cluster, &secured, &token)
        .await
        .context("during the outage")?;

    // It returns with a key that the node cannot use.
    let unusable = json!({"kty": "OKP", "crv": "Ed448", "kid": "large", "x": "AA"});
    provider.keys.send_replace(Some(vec![unusable, new.jwk()]));
    let problem = cluster
        .wait_problem(|problem| problem.kind() == ProblemKind::TokenKeyUnusable)
        .await?;
    assert!(problem.message.contains("large"), "{problem:?}");
    eventually(CALL_LIMIT, async || {
        let skipped = metric(&cluster, "token_keys_skipped", &provider).await?;
        ensure!(skipped == 1, "{skipped} keys are skipped");
        Ok(())
    })
    .await?;
    call(&cluster, &secured, &token)
        .await
        .context("beside an unusable key")?;

    // Valid tokens cause no fetch, so only the periodic one finds that all keys are removed.
    provider.keys.send_replace(Some(Vec::new()));
    sleep(REFRESH_INTERVAL).await;
    eventually(CALL_LIMIT, async || {
        ensure_invalid(&call(&cluster, &secured, &token).await)
    })
    .await?;

    provider.keys.send_replace(Some(vec![old.jwk()]));
    call(&cluster, &secured, &provider.token(&old, 0)).await?;
    cluster.wait_no_problems().await?;

    // The key has leaked, and the provider still publishes it.
    let leaked = provider.token(&old, 600);
    revoked_key_ends_tokens_and_invite_codes(&mut cluster, &secured, &leaked).await
}

async fn revoked_key_ends_tokens_and_invite_codes(
    cluster: &mut Cluster,
    secured: &ClusterCredentials,
    leaked: &str,
) -> Result<()> {
    let addresses = cluster.client_addresses();
    let api = |user: &str, token: &str| {
        let client = Client::builder(addresses.clone()).user(user);
        client.credentials(secured.anonymous().token(token)).api()
    };
    let thief = api("acme:ann", leaked)?;
    thief.create_group(Some("team".into()), "", &[]).await?;
    let conversation_id = "team".to_owned();
    let created = thief
        .call(v1::CreateInviteCodeRequest { conversation_id })
        .await?;
    let join = v1::JoinConversationRequest {
        conversation_id: "team".to_owned(),
        invite_code: created.invite_code,
        ..Default::default()
    };
    api("bob", &secured.token("bob")?)?
        .call(join.clone())
        .await?;

    cluster.kill9(1).await?;
    let path = cluster.node(1).data_dir().with_file_name("node.toml");
    let config = std::fs::read_to_string(&path)?;
    let revoked = "[[auth.issuers]]\nrevoked_keys = [\"old\"]";
    std::fs::write(&path, config.replace("[[auth.issuers]]", revoked))?;
    cluster.restart(1).await?;
    ensure_invalid(&call(cluster, secured, leaked).await)?;
    let joined = api("eve", &secured.token("eve")?)?.call(join).await;
    let error = joined.as_ref().err().and_then(ClientError::api_error);
    let is_denied = error.is_some_and(|error| error.reason == "CONVERSATION_NOT_FOUND");
    ensure!(is_denied, "the thief's code is not rejected: {joined:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn development_mode_checks_the_tokens_that_it_gets() -> Result<()> {
    let key = Key::new("known");
    let provider = Provider::start(vec![key.jwk()]).await?;
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        shards: 1,
        replication_factor: 1,
        extra_config: provider.config(),
        ..ClusterOptions::default()
    })
    .await?;
    let call = async |credentials: Credentials| {
        let client = Client::builder(cluster.client_addresses()).user("acme:ann");
        let api = client
            .credentials(credentials)
            .call_timeout(CALL_LIMIT)
            .api()?;
        api.list_conversations(1, "").await.map(drop)
    };
    let bearing = |token: &str| Credentials::default().loopback().token(token);

    call(bearing(&provider.token(&key, 0))).await?;
    ensure_invalid(&call(bearing(&provider.token(&Key::new("known"), 0))).await)?;
    call(bearing(DEVELOPMENT_SECRET)).await?;
    call(Credentials::default()).await?;
    Ok(())
}
