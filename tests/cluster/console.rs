//! The console's port: logins, roles and audit, also without a quorum.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use axum::routing::{get, post};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use carillon_auth::api_keys::{Scope, make};
use carillon_auth::console::{
    ConsoleRole, ConsoleSession, Login, SESSION_PURPOSE, SessionKeys, token_digest,
};
use carillon_client::admin_proto::CreateConsoleLinkRequest;
use carillon_client::{AdminClient, Api, Client, text};
use carillon_proto::json::CONTRACT;
use carillon_proto::methods::Method;
use carillon_proto::v1;
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterCredentials, ClusterOptions, since_epoch};
use futures_util::{SinkExt as _, StreamExt as _};
use http::header::{COOKIE, LOCATION, ORIGIN, SET_COOKIE};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use reqwest::{RequestBuilder, Url};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

const LIMIT: Duration = Duration::from_secs(60);
const SESSION_KEY: &str = "a key of the console for this test only";
/// The text of a message from `alice` to `agent`, which no role may see without a reason.
const SECRET: &str = "top-secret";
const DIRECT: &str = "direct:agent,alice";
const SUPPORT: &str = "support:desk,alice";
const LIST_PROBLEMS: &str = "admin.v1.Admin/ListProblems";
const READ_MESSAGES: &str = "v1.Moderation/ReadMessages";

/// A browser at the console of node 1.
#[derive(Clone)]
struct Browser {
    client: reqwest::Client,
    address: String,
    cookie: String,
}

impl Browser {
    fn with(&self, cookie: &str) -> Self {
        let cookie = cookie.to_owned();
        Self {
            cookie,
            ..self.clone()
        }
    }

    /// The browser with the first cookie that a response has set.
    fn after(&self, response: &reqwest::Response) -> Result<Self> {
        let cookie = response.headers().get(SET_COOKIE).context("no cookie")?;
        let (pair, attributes) = cookie.to_str()?.split_once(';').context("attributes")?;
        ensure!(attributes.ends_with("HttpOnly; Secure; SameSite=Lax"));
        Ok(self.with(pair))
    }

    fn get(&self, path: &str) -> RequestBuilder {
        let request = self.client.get(format!("https://{}{path}", self.address));
        request.header(COOKIE, self.cookie.as_str())
    }

    fn post(&self, path: &str, body: &Value) -> RequestBuilder {
        let request = self.client.post(format!("https://{}{path}", self.address));
        let request = request.header("content-type", "application/json");
        let request = request.header(COOKIE, self.cookie.as_str());
        request.body(body.to_string())
    }

    async fn sign_in(&self, credential: Value) -> Result<Self> {
        let response = self.post("/session", &credential).send().await?;
        self.after(&response.error_for_status()?)
    }

    async fn call(&self, method: &str, body: Value) -> Result<(String, String)> {
        answer(self.post(&format!("/carillon.{method}"), &body)).await
    }

    async fn reason(&self, method: &str) -> Result<String> {
        Ok(self.call(method, json!({})).await?.0)
    }

    async fn session(&self) -> Result<Value> {
        let (_, body) = answer(self.get("/session")).await?;
        Ok(serde_json::from_str(&body)?)
    }
}

/// The reason of a response's error, or `OK`; and its body.
async fn answer(request: RequestBuilder) -> Result<(String, String)> {
    let response = request.timeout(LIMIT).send().await?;
    let (is_ok, body) = (response.status().is_success(), response.text().await?);
    let error: Value = serde_json::from_str(&body)?;
    let reason = error["details"][0]["debug"]["reason"].as_str();
    let reason = if is_ok { Some("OK") } else { reason };
    Ok((reason.unwrap_or_default().to_owned(), body))
}

/// Serves an identity provider whose codes are `NONCE.CHALLENGE.GROUP`.
fn provider(issuer: &str) -> Result<axum::Router> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]}).to_string();
    let discovery = json!({
        "issuer": issuer, "authorization_endpoint": format!("{issuer}/authorize"),
        "token_endpoint": format!("{issuer}/token"), "jwks_uri": format!("{issuer}/keys"),
    });
    let (discovery, issuer) = (discovery.to_string(), issuer.to_owned());
    let key = EncodingKey::from_ec_der(&key.serialize_der());
    let tokens = move |form: String| {
        let form = parameters(&format!("http://form/?{form}")).expect("a form");
        let code: Vec<&str> = form["code"].split('.').collect();
        let claims = json!({
            "iss": issuer, "aud": "console", "exp": (since_epoch() + LIMIT).as_secs(),
            "nonce": code[0], "sub": "7", "email": "ann@example.com", "groups": [code[2]],
        });
        let token = jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &key).ok();
        let token = token.filter(|_| token_digest(&form["code_verifier"]) == code[1]);
        std::future::ready(json!({ "id_token": token }).to_string())
    };
    let discovery = get(move || std::future::ready(discovery.clone()));
    Ok(axum::Router::new()
        .route("/.well-known/openid-configuration", discovery)
        .route("/keys", get(move || std::future::ready(keys.clone())))
        .route("/token", post(tokens)))
}

fn parameters(url: &str) -> Result<HashMap<String, String>> {
    let url = Url::parse(url)?;
    Ok(url.query_pairs().into_owned().collect())
}

fn location(response: &reqwest::Response) -> Result<&str> {
    let location = response.headers().get(LOCATION).context("no redirect")?;
    Ok(location.to_str()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn console_gives_each_role_its_rights_and_works_without_a_quorum() -> Result<()> {
    let secured = Arc::new(ClusterCredentials::new()?);
    let (app_key, app_entry) = make("app", &Scope::ALL)?;
    let (mut entries, mut secrets) = (app_entry.clone(), Vec::new());
    for role in ConsoleRole::ALL.map(ConsoleRole::name) {
        let (secret, entry) = make(role, &[])?;
        entries += &format!("{entry}console_roles = ['{role}']\n");
        secrets.push((role, secret));
    }
    secured.set_api_keys(&entries)?;
    let keys = tempfile::NamedTempFile::new()?;
    std::fs::write(keys.path(), SESSION_KEY)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let issuer = format!("http://{}", listener.local_addr()?);
    let provider = tokio::spawn(axum::serve(listener, provider(&issuer)?).into_future());
    let mut cluster = Cluster::start(ClusterOptions {
        has_console: true,
        secured: Some(secured.clone()),
        extra_config: format!(
            "\n[console]\nsession_keys = {:?}\nurl = 'https://console.example'\n\
             oidc = {{ issuer = '{issuer}', client_id = 'console' }}\n\
             roles = [{{ role = 'viewer', values = ['sre'] }}]\n",
            keys.path().display().to_string()
        ),
        ..ClusterOptions::default()
    })
    .await?;

    let api = |user: &str| {
        let client = Client::builder(cluster.client_addresses()).user(user);
        client
            .credentials(secured.anonymous().token(app_key.as_str()))
            .api()
    };
    let alice = api("alice")?;
    let team = v1::CreateConversationRequest {
        conversation_id: "desk".to_owned(),
        request_id: "desk".to_owned(),
        kind: v1::ConversationKind::SupportTeam.into(),
        ..Default::default()
    };
    api("agent")?.call(team).await?;
    send(&alice, DIRECT, SECRET).await?;
    send(&alice, SUPPORT, "please help").await?;

    let ca = reqwest::Certificate::from_pem_bundle(secured.ca().pem().as_bytes())?;
    let client = reqwest::Client::builder().tls_certs_only(ca).no_proxy();
    let stranger = Browser {
        client: client.redirect(reqwest::redirect::Policy::none()).build()?,
        address: cluster.node(1).addresses().console.clone(),
        cookie: "other=1".to_owned(),
    };
    let mut people = HashMap::new();
    for (role, secret) in secrets {
        people.insert(role, stranger.sign_in(json!({ "api_key": secret })).await?);
    }
    for other in [app_key.clone(), secured.token("alice")?] {
        let request = stranger.post("/session", &json!({ "api_key": other }));
        assert_eq!(answer(request).await?.0, "CREDENTIAL_INVALID");
    }
    check_cookies_and_origins(&stranger, &people["admin"]).await?;
    check_provider(&stranger).await?;
    check_content(&people).await?;
    check_decision(&people["moderator"], &alice).await?;
    check_stream(&people["agent"], secured.ca().pem(), &alice).await?;
    check_all_methods(&people).await?;

    provider.abort();
    cluster.kill9(2).await?;
    cluster.kill9(3).await?;
    let read = json!({"conversation_id": DIRECT, "reason": "without a quorum"});
    let read = people["moderator"].post(&format!("/carillon.{READ_MESSAGES}"), &read);
    let (_, body) = answer(read.header("connect-timeout-ms", "1000")).await?;
    assert!(body.contains("audit record cannot be stored"), "{body}");
    let first = vec![cluster.node(1).addresses().client.clone()];
    for (role, change) in [("admin", true), ("viewer", false)] {
        let credentials = secured.with(&secured.ca().issue(role, "olga")?);
        let admin = AdminClient::with_credentials(&first, "", credentials)?;
        let created = admin.call(CreateConsoleLinkRequest {}).await?;
        assert_eq!(created.url, format!("https://{}", stranger.address));
        let link = json!({ "link": created.token });
        let olga = stranger.sign_in(link.clone()).await?;
        assert!(stranger.sign_in(link).await.is_err(), "the link is used");
        let methods = olga.session().await?["methods"].to_string();
        assert_eq!(methods.contains("Admin.SetNodeState"), change);
        eventually(LIMIT, async || {
            let (_, problems) = olga.call(LIST_PROBLEMS, json!({})).await?;
            ensure!(problems.contains("HEALTH_UNAVAILABLE"), "{problems}");
            Ok(())
        })
        .await?;
    }
    cluster.wait_log(1, "console/link/olga", LIMIT).await?;

    secured.set_api_keys(&app_entry)?;
    eventually(LIMIT, async || {
        ensure!(people["admin"].reason(LIST_PROBLEMS).await? == "CREDENTIAL_INVALID");
        Ok(())
    })
    .await
}

async fn send(api: &Api, conversation: &str, words: &str) -> Result<()> {
    let request = v1::SendMessageRequest {
        conversation_id: conversation.to_owned(),
        client_message_id: rand::random::<u64>().to_string(),
        content: Some(text(words)),
        ..Default::default()
    };
    api.call(request).await?;
    Ok(())
}

async fn check_cookies_and_origins(stranger: &Browser, admin: &Browser) -> Result<()> {
    assert_eq!(stranger.reason(LIST_PROBLEMS).await?, "CREDENTIAL_MISSING");
    assert_eq!(
        stranger.session().await?,
        json!({"oidc": true, "api_key": true})
    );
    let session = ConsoleSession::new(Login::Link, "eve", "", &[ConsoleRole::Admin]);
    for (key, expires_at_s, expected) in [
        (SESSION_KEY, u64::MAX, "OK"),
        (SESSION_KEY, 1, "TOKEN_EXPIRED"),
        (&SESSION_KEY[1..], u64::MAX, "CREDENTIAL_INVALID"),
    ] {
        let signed = SessionKeys::parse(key)?.sign(SESSION_PURPOSE, expires_at_s, &session);
        let eve = stranger.with(&format!("__Host-carillon-session={signed}"));
        assert_eq!(eve.reason(LIST_PROBLEMS).await?, expected);
    }
    for (origin, expected) in [
        (format!("https://{}", admin.address), "OK"),
        ("https://console.example".to_owned(), "OK"),
        ("https://evil.example".to_owned(), "NOT_ALLOWED"),
    ] {
        let request = admin.post(&format!("/carillon.{LIST_PROBLEMS}"), &json!({}));
        assert_eq!(answer(request.header(ORIGIN, origin)).await?.0, expected);
    }
    Ok(())
}

async fn check_provider(stranger: &Browser) -> Result<()> {
    for (next, group, wrong, expected) in [
        ("/nodes", "sre", "", "/#/nodes"),
        ("https://evil.example", "sre", "", "/"),
        ("/", "sales", "", "/#/login?error=NO_ROLE"),
        ("/", "sre", "state", "/#/login?error=LOGIN_EXPIRED"),
        ("/", "sre", "nonce", "/#/login?error=PROVIDER_FAILED"),
    ] {
        let begun = stranger.get(&format!("/login?next={next}")).send().await?;
        let mut asked = parameters(location(&begun)?)?;
        asked.insert(wrong.to_owned(), "other".to_owned());
        let code = format!("{}.{}.{group}", asked["nonce"], asked["code_challenge"]);
        let callback = format!("/login/callback?code={code}&state={}", asked["state"]);
        // Another tab begins a login meanwhile. A cookie with the same name would replace the first.
        let first = stranger.after(&begun)?;
        let second = first.after(&first.get("/login").send().await?)?;
        let both = first.with(&format!("{}; {}", second.cookie, first.cookie));
        let ended = both.get(&callback).send().await?;
        assert_eq!(location(&ended)?, expected);
        if expected.contains("error") {
            assert!(!ended.headers().contains_key(SET_COOKIE));
        } else {
            let session = stranger.after(&ended)?.session().await?;
            assert_eq!(session["name"], "ann@example.com");
            assert_eq!(session["roles"], json!(["viewer"]));
        }
    }
    Ok(())
}

/// Content needs a reason and leaves a record. An agent reads only support conversations.
async fn check_content(people: &HashMap<&str, Browser>) -> Result<()> {
    let (moderator, agent) = (&people["moderator"], &people["agent"]);
    let direct = json!({ "conversation_id": DIRECT });
    let (reason, _) = moderator.call(READ_MESSAGES, direct.clone()).await?;
    assert_eq!(reason, "REASON_REQUIRED");
    let read = |reason: &str| {
        let request = moderator.post(&format!("/carillon.{READ_MESSAGES}"), &direct);
        let request = request.header("carillon-actor", "the-boss");
        request.header("carillon-reason", reason)
    };
    let padded = format!("{}x", "%20".repeat(1_024));
    for invisible in ["%00", "%E2%80%8B", padded.as_str()] {
        assert_eq!(answer(read(invisible)).await?.0, "REASON_REQUIRED");
    }
    let (_, body) = answer(read("ticket%2042")).await?;
    assert!(body.contains(SECRET), "{body}");
    let filter = json!({"target": format!("conversation/{DIRECT}")});
    let list = people["auditor"].call("admin.v1.Admin/ListAuditRecords", filter);
    let (_, records) = list.await?;
    for part in ["console/api_key/moderator", "ticket 42"] {
        assert!(records.contains(part), "{records}");
    }
    assert!(!records.contains("the-boss"), "{records}");

    let file = ("api_key/moderator", None::<&str>, "media:none");
    let token = SessionKeys::parse(SESSION_KEY)?.sign("file", u64::MAX, &file);
    for (person, is_owner) in [(moderator, true), (agent, false)] {
        let (reason, body) = answer(person.get(&format!("/media/{token}"))).await?;
        assert_eq!(reason != "NOT_ALLOWED", is_owner, "{body}");
    }

    let (list, support) = (
        "v1.Chat/ListMessages",
        json!({ "conversation_id": SUPPORT }),
    );
    assert_eq!(agent.call(list, direct).await?.0, "NOT_ALLOWED");
    let as_alice = agent.post(&format!("/carillon.{list}"), &support);
    let as_alice = as_alice.header("carillon-user", "alice");
    assert_eq!(answer(as_alice).await?.0, "NOT_ALLOWED");
    let (_, body) = agent.call(list, support).await?;
    assert!(body.contains("please help"), "{body}");
    Ok(())
}

/// A decision has the name of its session, whichever name the request has.
async fn check_decision(moderator: &Browser, alice: &Api) -> Result<()> {
    let report = v1::CreateReportRequest {
        request_id: "report".to_owned(),
        user_id: "agent".to_owned(),
        reason: v1::ReportReason::Spam.into(),
        ..Default::default()
    };
    alice.call(report).await?;
    let report_id = eventually(LIMIT, async || {
        let (_, list) = moderator
            .call("v1.Moderation/ListReports", json!({}))
            .await?;
        let list: Value = serde_json::from_str(&list)?;
        let id = list["reports"][0]["report_id"].as_str();
        Ok(id.context("no report")?.to_owned())
    })
    .await?;
    let decision = json!({
        "report_id": report_id, "decision": "REPORT_DECISION_DISMISSED", "moderator": "the-boss",
    });
    let (_, body) = moderator
        .call("v1.Moderation/ResolveReport", decision)
        .await?;
    assert!(body.contains(r#""moderator":"moderator""#), "{body}");
    Ok(())
}

/// An agent's stream neither shows nor sends messages outside of support conversations.
async fn check_stream(agent: &Browser, ca: &str, alice: &Api) -> Result<()> {
    let mut cas = rustls::RootCertStore::empty();
    cas.add(CertificateDer::from_pem_slice(ca.as_bytes())?)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(cas)
        .with_no_client_auth();
    let socket = TcpStream::connect(&agent.address).await?;
    let name = ServerName::from(socket.peer_addr()?.ip());
    let connector = tokio_rustls::TlsConnector::from(Arc::new(tls));
    let socket = connector.connect(name, socket).await?;
    let url = format!("wss://{}/carillon.v1.Chat/Connect", agent.address);
    let mut request = url.into_client_request()?;
    request.headers_mut().insert(COOKIE, agent.cookie.parse()?);
    let (mut stream, _) = tokio_tungstenite::client_async(request, socket).await?;
    let message =
        json!({"conversation_id": DIRECT, "client_message_id": "m", "content": {"text": "hi"}});
    for frame in [
        json!({"hello": {"user_id": "agent", "device_id": "console"}}),
        json!({"request_id": 1, "send": message}),
    ] {
        stream.send(Message::text(frame.to_string())).await?;
    }
    for expected in ["NOT_ALLOWED", "inbox_entry\""] {
        loop {
            let frame = tokio::time::timeout(LIMIT, stream.next()).await?;
            let frame = frame.context("the stream has ended")??.to_string();
            assert!(!frame.contains(SECRET), "{frame}");
            if frame.contains(expected) {
                break;
            }
        }
        send(alice, DIRECT, SECRET).await?;
    }
    Ok(())
}

/// Each role can call the methods that its session lists, and no others. None returns the secret.
async fn check_all_methods(people: &HashMap<&str, Browser>) -> Result<()> {
    let rule = json!({"rules": [{"name": "apart", "user_id": "alice", "node_ids": [1]}]});
    let update = people["admin"].call("admin.v1.Admin/UpdateClusterSettings", rule);
    assert_eq!(update.await?.0, "OK");
    let only = [
        ("admin", "Admin.SetNodeState"),
        ("auditor", "Admin.ListAuditRecords"),
        ("developer", "Backend.ListDeadLetters"),
        ("moderator", "Backend.BanUser"),
        ("moderator", "Moderation.ListReports"),
        ("agent", "Chat.SendMessage"),
        ("nobody", "Admin.GetJoinToken"),
        ("nobody", "Admin.ListBackups"),
    ];
    let mut paths = Vec::new();
    for service in CONTRACT.services() {
        for method in service.methods().filter(|one| !one.is_client_streaming()) {
            paths.push(format!("/{}/{}", service.full_name(), method.name()));
        }
    }
    for (role, person) in people {
        let listed = person.session().await?["methods"].to_string();
        let is_listed = |name: &str| listed.contains(&format!("\"{name}\""));
        for (owner, name) in only {
            assert_eq!(is_listed(name), owner == *role, "{role}: {name}");
        }
        for path in &paths {
            let Some(method) = Method::at(path) else {
                continue;
            };
            // Changes get no valid arguments, so that they change nothing.
            let reads = method.is_read() || method.name().starts_with("Read");
            let input = method.descriptor().input();
            let has = |field: &str| input.get_field_by_name(field).is_some();
            let mut body = json!({});
            if has("conversation_id") {
                body["conversation_id"] = json!(match (*role, reads) {
                    ("agent", true) => SUPPORT,
                    (_, true) => DIRECT,
                    (_, false) => "support:none,nobody",
                });
            }
            if has("user_id") && reads {
                body["user_id"] = json!("alice");
            }
            let (reason, shown) = answer(person.post(path, &body)).await?;
            let service = method.descriptor().parent_service().name();
            let is_allowed = is_listed(&format!("{service}.{}", method.name()));
            assert_eq!(
                reason != "NOT_ALLOWED",
                is_allowed,
                "{role} {path}: {shown}"
            );
            assert!(!shown.contains(SECRET), "{role} {path}: {shown}");
            assert!(
                *role != "viewer" || !shown.contains("alice"),
                "{path}: {shown}"
            );
        }
    }
    Ok(())
}
