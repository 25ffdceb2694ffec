//! Fake providers of notifications: APNs, FCM with its OAuth server, and two hosts of Web Push.
//!
//! They speak HTTP/2 over TLS, and check signatures, headers and sizes as the real ones document
//! them: `rules`. A test chooses their answers, and reads what each device has received.
//!
//! Owner of the state: [`FakeProviders`], with the key files in a temporary directory.

mod keys;
mod rules;
mod server;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{KeyPair as _, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use carillon_proto::v1::{self, set_push_target_request::Transport};
use http::HeaderMap;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use keys::DeviceKeys;

/// The app that has keys for APNs and FCM.
pub const APP_ID: &str = "com.example.chat";
/// The id of its APNs key.
pub const KEY_ID: &str = "KEY0123456";
/// The id of its team at Apple.
pub const TEAM_ID: &str = "TEAM012345";
const PROJECT_ID: &str = "example-chat";
const CLIENT_EMAIL: &str = "push@example-chat.iam.gserviceaccount.com";

/// A fake provider. Each has its own port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Provider {
    /// The production environment of APNs.
    Apns,
    /// The sandbox of APNs.
    ApnsSandbox,
    /// FCM.
    Fcm,
    /// A host of Web Push.
    WebPush,
    /// A second host of Web Push.
    OtherWebPush,
}

impl Provider {
    /// All providers.
    pub const ALL: [Self; 5] = [
        Self::Apns,
        Self::ApnsSandbox,
        Self::Fcm,
        Self::WebPush,
        Self::OtherWebPush,
    ];
}

/// How a provider answers valid requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Answer {
    /// It accepts them.
    #[default]
    Accept,
    /// It accepts them, and responds after this time.
    Delay(Duration),
    /// It never responds.
    Hang,
    /// It fails with this status and error code, such as `(429, "TooManyRequests")`.
    Error(u16, &'static str),
    /// It fails with this status, and `Retry-After` in seconds.
    RetryAfter(u16, u32),
    /// It says that the app was removed just now.
    Unregistered,
    /// The same, but APNs names this time in milliseconds since the Unix epoch.
    UnregisteredAt(i64),
}

/// A valid request for a device.
#[derive(Debug, Clone)]
pub struct Received {
    /// When it arrived.
    pub at: Instant,
    /// Whether the provider has accepted it.
    pub is_accepted: bool,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Bytes,
    /// The encrypted notification in the body; empty if there is none.
    pub payload: Bytes,
}

/// What a provider knows about a token.
struct Registration {
    provider: Provider,
    answer: Answer,
    received: Vec<Received>,
}

struct State {
    urls: BTreeMap<Provider, String>,
    answers: BTreeMap<Provider, Answer>,
    devices: BTreeMap<String, Registration>,
    accepted: usize,
    violations: Vec<String>,
    apns_key: rcgen::KeyPair,
    web_public_key: Vec<u8>,
    fcm_public_key: Vec<u8>,
    /// The id of the service account's key. Its access tokens have it, too.
    fcm_key_id: u32,
}

#[derive(Clone)]
struct Shared(Arc<Mutex<State>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All fake providers. They stop when this is dropped.
pub struct FakeProviders {
    state: Shared,
    directory: tempfile::TempDir,
    fcm_key_pem: String,
    _servers: JoinSet<()>,
}

impl FakeProviders {
    /// Starts the providers on free ports, and writes the keys.
    pub async fn start() -> Result<Self> {
        let (mut urls, mut listeners) = (BTreeMap::new(), Vec::new());
        for provider in Provider::ALL {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            urls.insert(provider, format!("https://{}", listener.local_addr()?));
            listeners.push((provider, listener));
        }
        let web_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let fcm_key = RsaKeyPair::generate(KeySize::Rsa2048)?;
        let der: Pkcs8V1Der<'static> = AsDer::as_der(&fcm_key)?;
        let fcm_key_pem = format!(
            "-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n",
            STANDARD.encode(der.as_ref())
        );
        let state = Shared(Arc::new(Mutex::new(State {
            urls,
            answers: BTreeMap::new(),
            devices: BTreeMap::new(),
            accepted: 0,
            violations: Vec::new(),
            apns_key: rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
            web_public_key: web_key.public_key_raw().to_vec(),
            fcm_public_key: fcm_key.public_key().as_ref().to_vec(),
            fcm_key_id: 1,
        })));
        let (acceptor, certificate) = server::acceptor()?;
        let mut servers = JoinSet::new();
        for (provider, listener) in listeners {
            servers.spawn(server::serve(
                provider,
                listener,
                acceptor.clone(),
                state.clone(),
            ));
        }
        let providers = Self {
            state,
            directory: tempfile::Builder::new()
                .prefix("carillon-push-")
                .tempdir()?,
            fcm_key_pem,
            _servers: servers,
        };
        providers.write("ca.pem", &certificate)?;
        providers.write("web.pem", &web_key.serialize_pem())?;
        providers.write_keys()?;
        Ok(providers)
    }

    /// Returns the section `[push]` for `node.toml`. `fields` are further lines of that section,
    /// such as `delay = "1s"`.
    pub fn config(&self, fields: &str) -> String {
        format!(
            "\n[push]\n{fields}\nallowed_private_hosts = [\"127.0.0.1\"]\nca_file = {:?}\n\
             [push.web]\nkey_file = {:?}\nsubject = \"mailto:ops@example.com\"\n\
             [[push.apps]]\nid = {APP_ID:?}\n\
             [push.apps.apns]\nkey_file = {:?}\nkey_id = {KEY_ID:?}\nteam_id = {TEAM_ID:?}\n\
             url = {:?}\nsandbox_url = {:?}\n\
             [push.apps.fcm]\nservice_account_file = {:?}\nurl = {:?}\n",
            self.path("ca.pem"),
            self.path("web.pem"),
            self.path("apns.p8"),
            self.url(Provider::Apns),
            self.url(Provider::ApnsSandbox),
            self.path("fcm.json"),
            self.url(Provider::Fcm),
        )
    }

    /// Returns the origin of a provider.
    pub fn url(&self, provider: Provider) -> String {
        self.state.lock().urls[&provider].clone()
    }

    /// Returns the path of `ca.pem`, `web.pem`, `apns.p8` or `fcm.json`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces one of these files atomically, as Kubernetes does with a mounted Secret.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        let new = self.path("new");
        std::fs::write(&new, text)?;
        Ok(std::fs::rename(new, self.path(name))?)
    }

    /// Makes APNs and FCM reject the keys in the files, until [`Self::write_keys`].
    pub fn revoke_keys(&self) -> Result<()> {
        let mut state = self.state.lock();
        state.apns_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        state.fcm_key_id += 1;
        Ok(())
    }

    /// Writes the keys that APNs and FCM accept.
    pub fn write_keys(&self) -> Result<()> {
        let state = self.state.lock();
        let account = json!({
            "type": "service_account",
            "project_id": PROJECT_ID,
            "private_key_id": state.fcm_key_id.to_string(),
            "private_key": self.fcm_key_pem,
            "client_email": CLIENT_EMAIL,
            "token_uri": format!("{}/token", state.urls[&Provider::Fcm]),
        });
        self.write("fcm.json", &account.to_string())?;
        self.write("apns.p8", &state.apns_key.serialize_pem())
    }

    /// Registers a device with new keys at a provider.
    pub fn device(&self, provider: Provider) -> Result<FakeDevice> {
        Ok(self.device_with_keys(provider, DeviceKeys::new()?))
    }

    /// Registers a device at a provider. Many devices may share keys, which saves CPU time.
    pub fn device_with_keys(&self, provider: Provider, keys: DeviceKeys) -> FakeDevice {
        let mut state = self.state.lock();
        let token = format!("{:064x}", state.devices.len() + 1);
        let registration = Registration {
            provider,
            answer: Answer::Accept,
            received: Vec::new(),
        };
        state.devices.insert(token.clone(), registration);
        let transport = match provider {
            Provider::Apns | Provider::ApnsSandbox => Transport::Apns(v1::Apns {
                token: token.clone(),
                sandbox: provider == Provider::ApnsSandbox,
            }),
            Provider::Fcm => Transport::Fcm(v1::Fcm {
                address: Some(v1::fcm::Address::Fid(token.clone())),
            }),
            Provider::WebPush | Provider::OtherWebPush => {
                Transport::WebPushUrl(format!("{}/push/{token}", state.urls[&provider]))
            }
        };
        FakeDevice {
            token,
            transport,
            keys,
            state: self.state.clone(),
        }
    }

    /// Sets the answer of a provider for all its devices. It overrides theirs, unless it is
    /// [`Answer::Accept`].
    pub fn answer(&self, provider: Provider, answer: Answer) {
        self.state.lock().answers.insert(provider, answer);
    }

    /// Returns the number of accepted requests of all devices.
    pub fn accepted(&self) -> usize {
        self.state.lock().accepted
    }

    /// Returns what was wrong with malformed requests. A wrong key or token is no violation.
    pub fn violations(&self) -> Vec<String> {
        self.state.lock().violations.clone()
    }
}

/// A device that a fake provider knows.
#[derive(Clone)]
pub struct FakeDevice {
    /// Its token, fid, or the end of its URL.
    pub token: String,
    /// Its transport in [`Self::request`].
    pub transport: Transport,
    /// Its keys. A clone with other keys is the same phone after another user has signed in.
    pub keys: DeviceKeys,
    state: Shared,
}

impl FakeDevice {
    /// Returns the request that makes it the target of a device.
    pub fn request(&self, device_id: &str) -> v1::SetPushTargetRequest {
        self.keys.request(device_id, self.transport.clone())
    }

    /// Sets the provider's answer for this device.
    pub fn answer(&self, answer: Answer) {
        if let Some(device) = self.state.lock().devices.get_mut(&self.token) {
            device.answer = answer;
        }
    }

    /// Returns the valid requests for its token, also those that failed, oldest first.
    pub fn received(&self) -> Vec<Received> {
        self.state.lock().devices[&self.token].received.clone()
    }

    /// Decrypts the accepted notifications, oldest first. Fails if one is for other keys.
    pub fn notifications(&self) -> Result<Vec<v1::Notification>> {
        let accepted = self.received().into_iter().filter(|one| one.is_accepted);
        accepted
            .map(|one| self.keys.decrypt(&one.payload))
            .collect()
    }
}
