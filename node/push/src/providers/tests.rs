use axum::Router;
use axum::extract::Request;
use carillon_core::users::credential::Credential;
use carillon_core::{ConversationId, MessageId, TimestampMs};
use carillon_proto::v1::set_push_target_request::Transport;
use http::StatusCode;
use tokio::net::TcpListener;

use super::*;

struct AllKeys;

impl TrustedKeys for AllKeys {
    fn trusts(&self, _: Credential, _: &UserId, _: Option<&ConversationId>) -> bool {
        true
    }
}

/// Providers with Web Push only, for which one address of the loopback range is allowed.
fn providers(allowed: &str) -> Arc<Providers> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    std::fs::write(file.path(), key.serialize_pem()).expect("written");
    let text = format!(
        "allowed_private_hosts = ['{allowed}']\n[web]\nsubject = 'mailto:a@b.c'\nkey_file = '{}'",
        file.path().display()
    );
    let config: PushConfig = toml::from_str(&text).expect("the section");
    Providers::load(&config, None, Arc::new(AllKeys)).expect("providers")
}

fn request(transport: Transport) -> v1::SetPushTargetRequest {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    v1::SetPushTargetRequest {
        device_id: "phone".to_owned(),
        app_id: "com.example.chat".to_owned(),
        transport: Some(transport),
        public_key: Bytes::copy_from_slice(key.public_key_raw()),
        auth_secret: vec![7_u8; 16].into(),
        unencrypted: false,
    }
}

fn web_target(providers: &Providers, url: String) -> PushTargetRecord {
    target_of(providers, Transport::WebPushUrl(url))
}

fn target_of(providers: &Providers, transport: Transport) -> PushTargetRecord {
    let destination = providers.validate(&request(transport));
    PushTargetRecord {
        credential: Credential::Anonymous,
        registration: MessageId::default(),
        is_confirmed: true,
        registered_at: TimestampMs(0),
        destination: destination.expect("valid").expect("a target"),
        last_result: None,
    }
}

fn reserve(
    providers: &Arc<Providers>,
    user_id: &str,
    target: &PushTargetRecord,
) -> Result<Permit, Wait> {
    let user = UserId::copied(user_id).expect("valid");
    providers.reserve(
        &user,
        &DeviceId::copied("phone").expect("valid"),
        target,
        Priority::Direct,
    )
}

/// Starts a host that answers with the status in the path, or else never. Returns its port.
async fn host() -> u16 {
    async fn answer(request: Request) -> (StatusCode, [(&'static str, &'static str); 2]) {
        let status: Option<StatusCode> = request.uri().path()[1..].parse().ok();
        let read = axum::body::to_bytes(request.into_body(), 4_096).await;
        read.expect("a body");
        match status {
            Some(status) => (status, [("retry-after", "7"), ("location", "/201")]),
            None => std::future::pending().await,
        }
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let router: Router = Router::new().fallback(answer);
    tokio::spawn(async move { axum::serve(listener, router).await });
    port
}

async fn send(providers: &Arc<Providers>, user_id: &str, target: &PushTargetRecord) -> PushResult {
    let permit = reserve(providers, user_id, target).expect("a permit");
    permit.send(&v1::Notification::default(), "").await
}

#[test]
fn invalid_target_names_its_field() {
    let providers = providers("127.0.0.1");
    let valid = request(Transport::WebPushUrl("https://example.com/a".to_owned()));
    let error = |change: &dyn Fn(&mut v1::SetPushTargetRequest)| {
        let mut request = valid.clone();
        change(&mut request);
        providers
            .validate(&request)
            .expect_err("invalid")
            .to_string()
    };
    let apns = |token: &str| {
        let token = token.to_owned();
        Some(Transport::Apns(v1::Apns {
            token,
            sandbox: false,
        }))
    };
    let fcm = || Some(Transport::Fcm(v1::Fcm::default()));
    let webhook = |token: &str| Some(Transport::WebhookToken(token.to_owned()));
    for (error, says) in [
        (
            error(&|r| r.public_key = vec![4_u8; 65].into()),
            "public_key must",
        ),
        (error(&|r| r.public_key = Bytes::new()), "public_key must"),
        (error(&|r| r.auth_secret = Bytes::new()), "auth_secret must"),
        (error(&|r| r.app_id = "a".repeat(256)), "app_id must"),
        (error(&|r| r.transport = apns("../a")), "apns.token must"),
        (error(&|r| r.transport = fcm()), "fcm must"),
        (error(&|r| r.transport = webhook("")), "webhook_token must"),
        (error(&|r| r.transport = apns("ab")), "[push.apps.apns]"),
        (
            error(&|r| r.transport = webhook("a")),
            "notification_created",
        ),
    ] {
        assert!(error.contains(says), "{error}");
    }
    let deletion = v1::SetPushTargetRequest::default();
    assert_eq!(providers.validate(&deletion), Ok(None));
}

#[tokio::test]
async fn answers_for_single_targets_do_not_pause_their_host() {
    let (providers, port) = (providers("127.0.0.1"), host().await);
    let target = |path: &str| web_target(&providers, format!("http://127.0.0.1:{port}/{path}"));
    let permit = reserve(&providers, "eve", &target("hang")).expect("a permit");
    let hanging = tokio::spawn(async move { permit.send(&v1::Notification::default(), "").await });
    let unavailable = Outcome::Unavailable {
        retry_after_ms: 7_000,
    };
    for (status, outcome) in [
        (507, unavailable),
        (307, Outcome::Rejected),
        (403, Outcome::Rejected),
        (410, Outcome::Unregistered { since: None }),
        (200, Outcome::Accepted),
    ] {
        for user_id in ["ann", "bob", "carol", "dave"] {
            let result = send(&providers, user_id, &target(&status.to_string())).await;
            assert_eq!(
                (result.status, result.outcome),
                (status, outcome),
                "{result:?}"
            );
        }
    }
    assert!(providers.problems().is_empty());
    let mut failed = target("503");
    for user_id in ["ann", "bob", "carol"] {
        let attempt = send(&providers, user_id, &target("503")).await;
        assert_eq!(attempt.outcome, unavailable);
        failed.last_result = Some(attempt);
    }
    let wait = reserve(&providers, "ann", &failed).err();
    assert!(matches!(wait, Some(Wait::UpstreamDown(_))), "{wait:?}");
    // The back-off spares a target that has not failed, and its response ends the back-off.
    let spared = send(&providers, "dave", &target("200")).await;
    assert_eq!(spared.outcome, Outcome::Accepted);
    assert_eq!(reserve(&providers, "ann", &failed).err(), None);
    hanging.abort();
}

#[tokio::test]
async fn name_of_a_private_address_gets_no_connection() {
    let providers = providers("127.0.0.2");
    let target = web_target(&providers, "HTTPS://LocalHost.:1/a#b".to_owned());
    let canonical = web_target(&providers, "https://localhost:1/a".to_owned());
    assert_eq!(target.destination.address, canonical.destination.address);
    let result = send(&providers, "eve", &target).await;
    assert_eq!(result.outcome, Outcome::Unavailable { retry_after_ms: 0 });
    let message = result.message.as_str();
    assert!(message.contains("allowed_private_hosts"), "{result:?}");
    let numeric = request(Transport::WebPushUrl("https://0x7f000001:1/a".to_owned()));
    assert!(providers.validate(&numeric).is_err());
}

#[tokio::test]
async fn only_a_failed_probe_pauses_the_webhook() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "a".repeat(32)).expect("written");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    // The backend fails on each event. The path has its status for a probe.
    let router: Router = Router::new().fallback(|uri: http::Uri, body: String| async move {
        let is_probe = body == r#"{"events":[]}"#;
        let status = if is_probe { &uri.path()[1..] } else { "500" };
        status.parse::<StatusCode>().expect("a status")
    });
    tokio::spawn(async move { axum::serve(listener, router).await });
    for (probe_status, is_paused) in [(200, false), (400, false), (503, true)] {
        let text = format!(
            "url = 'http://127.0.0.1:{port}/{probe_status}'\nsecret_file = '{}'\n\
             events = ['notification_created']",
            file.path().display()
        );
        let webhooks: WebhooksConfig = toml::from_str(&text).expect("the section");
        let config: PushConfig = toml::from_str("").expect("the section");
        let providers =
            Providers::load(&config, Some(&webhooks), Arc::new(AllKeys)).expect("providers");
        let target = target_of(&providers, Transport::WebhookToken("bad".to_owned()));
        for user_id in ["eve", "mal", "trudy"] {
            let result = send(&providers, user_id, &target).await;
            assert_eq!(result.status, 500, "{result:?}");
        }
        let wait = reserve(&providers, "ann", &target).err();
        assert_eq!(wait.is_some(), is_paused, "{probe_status}: {wait:?}");
    }
}
