//! Key files, their problems, and the JWTs that the keys sign.
//!
//! The keys authenticate the cluster at the providers of notifications. A *problem* is a finding
//! that `carillon admin status` shows: a file is unusable, or a provider rejects its key.
//!
//! Owner of the state: one [`KeyFile`] for each file of the configuration. Invariant: if a changed
//! file cannot be used, the previous key stays in use.
//!
//! An *upstream* is a part of a provider with its own connections and limits, such as APNs for one
//! app.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use carillon_proto::v1::push_result::Outcome;
use parking_lot::Mutex;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use tokio::time::Instant;

use crate::outcome::{Cause, FailedUsers, SendError, SendResult};

/// Time after which a rejection that has not recurred is no longer a problem. The cause may have
/// been mended at the provider, and this node may have nothing to send.
const REJECTION_TTL: Duration = Duration::from_secs(60 * 60);
/// Time for which a JWT is used, in seconds. APNs demands 20 to 60 minutes.
const JWT_USE_S: i64 = 40 * 60;

/// A key that the node cannot read, or that its provider rejects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyProblem {
    /// The key, such as "the APNs key of com.example.chat".
    pub key: String,
    /// The cause, and what to do.
    pub message: String,
}

impl fmt::Display for KeyProblem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.key, self.message)
    }
}

/// The newest usable key of a file.
pub struct KeyFile<K> {
    name: String,
    path: PathBuf,
    parse: fn(&[u8]) -> anyhow::Result<K>,
    state: Mutex<KeyState<K>>,
}

struct KeyState<K> {
    /// The key, and the content of the file that had it.
    key: Option<(Arc<K>, Vec<u8>)>,
    file_error: Option<String>,
    rejections: Option<Rejections>,
}

/// The rejections since the provider last accepted a notification.
struct Rejections {
    last_at: Instant,
    users: FailedUsers,
    problem: Option<String>,
}

impl<K> KeyFile<K> {
    /// Reads the file. A failure is a problem and no error, because the chat works without the key.
    pub fn load(name: String, path: &Path, parse: fn(&[u8]) -> anyhow::Result<K>) -> Self {
        let file = Self {
            name,
            path: path.to_owned(),
            parse,
            state: Mutex::new(KeyState {
                key: None,
                file_error: None,
                rejections: None,
            }),
        };
        file.reload();
        file
    }

    /// Reads the file again. It blocks, but holds no lock while it does.
    pub fn reload(&self) {
        let read = self.read_if_changed();
        let error = read.as_ref().err();
        let error = error.map(|error| format!("cannot use {}: {error:#}", self.path.display()));
        let mut state = self.state.lock();
        if let Some(error) = &error
            && state.file_error.as_ref() != Some(error)
        {
            tracing::error!(key = %self.name, %error, "cannot read a key for notifications");
        }
        state.file_error = error;
        if let Ok(Some(key)) = read {
            tracing::info!(key = %self.name, "loaded a key for notifications");
            state.key = Some(key);
            state.rejections = None;
        }
    }

    fn read_if_changed(&self) -> anyhow::Result<Option<(Arc<K>, Vec<u8>)>> {
        let content = std::fs::read(&self.path)?;
        if matches!(&self.state.lock().key, Some((_, known)) if *known == content) {
            return Ok(None);
        }
        let key = (self.parse)(&content)?;
        Ok(Some((Arc::new(key), content)))
    }

    /// The key. Without one, notifications wait until the file is mended.
    pub fn current(&self) -> Result<Arc<K>, SendError> {
        match &self.state.lock().key {
            Some((key, _)) => Ok(key.clone()),
            None => Err(SendError::new(
                Outcome::Unavailable,
                Cause::Upstream,
                format!(
                    "the node cannot read {}; `carillon admin status` shows why",
                    self.name
                ),
            )),
        }
    }

    /// Records the result of an attempt with `key` for a user.
    pub fn record(&self, key: &Arc<K>, user_id: &str, sent: &SendResult) {
        let mut state = self.state.lock();
        // The answer to a replaced key says nothing about the new one.
        if !matches!(&state.key, Some((current, _)) if Arc::ptr_eq(current, key)) {
            return;
        }

        // One accepted notification proves the key, and ends the problem.
        let Err(error) = sent else {
            state.rejections = None;
            return;
        };
        if !matches!(error.cause, Cause::Key | Cause::KeyOrTarget) {
            return;
        }
        let recent = state.rejections.take().filter(Rejections::is_recent);
        let (mut users, mut problem) =
            recent.map_or_else(Default::default, |recent| (recent.users, recent.problem));

        // `KeyOrTarget` may be the fault of one user's device, so it counts only for several users.
        let are_several = users.add(user_id);
        if error.cause == Cause::Key || are_several {
            if problem.is_none() {
                let error = &error.message;
                tracing::error!(key = %self.name, %error, "a provider rejects a key");
            }
            problem = Some(error.message.clone());
        }
        state.rejections = Some(Rejections {
            last_at: Instant::now(),
            users,
            problem,
        });
    }

    /// The problem of the file, or else of its key.
    pub fn problem(&self) -> Option<KeyProblem> {
        let state = self.state.lock();
        let rejections = state.rejections.as_ref().filter(|last| last.is_recent());
        let rejected = rejections.and_then(|last| last.problem.as_ref());
        let message = state.file_error.as_ref().or(rejected)?;
        Some(KeyProblem {
            key: self.name.clone(),
            message: message.clone(),
        })
    }
}

impl Rejections {
    fn is_recent(&self) -> bool {
        self.last_at.elapsed() < REJECTION_TTL
    }
}

/// Parses a private P-256 key in PEM. The error has nothing of the content.
pub fn parse_p256(pem: &[u8]) -> anyhow::Result<EcdsaKeyPair> {
    let key = PrivateKeyDer::from_pem_slice(pem).ok().and_then(|der| {
        EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_FIXED_SIGNING, der.secret_der()).ok()
    });
    key.context(
        "it has no private P-256 key in PEM; docs/operate/push.md says where to get the key",
    )
}

/// Writes a JWT. `sign` returns the signature of its argument.
pub fn jwt(
    header: &Value,
    claims: &Value,
    sign: impl FnOnce(&[u8]) -> Result<Vec<u8>, Unspecified>,
) -> Result<String, SendError> {
    let [header, claims] = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = format!("{header}.{claims}");
    let signature = sign(signed.as_bytes()).map_err(|_| {
        let message = "the node cannot sign with the key; replace the key";
        SendError::new(Outcome::Unavailable, Cause::Key, message)
    })?;
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// The ES256 JWT of one upstream.
#[derive(Default)]
pub struct JwtCache(Mutex<Option<CachedJwt>>);

struct CachedJwt {
    key: Arc<EcdsaKeyPair>,
    issued_at_s: i64,
    jwt: String,
}

impl JwtCache {
    /// Returns the JWT. Signs a new one, with the header and the claims of `parts`, if it is old or
    /// the key has changed.
    pub fn get(
        &self,
        key: &Arc<EcdsaKeyPair>,
        now_s: i64,
        parts: impl FnOnce() -> (Value, Value),
    ) -> Result<String, SendError> {
        let mut cached = self.0.lock();

        // `abs` also replaces the JWT after the clock has jumped back.
        if let Some(cached) = &*cached
            && Arc::ptr_eq(&cached.key, key)
            && (now_s - cached.issued_at_s).abs() < JWT_USE_S
        {
            return Ok(cached.jwt.clone());
        }
        let (header, claims) = parts();
        let jwt = jwt(&header, &claims, |signed| {
            Ok(key.sign(&SystemRandom::new(), signed)?.as_ref().to_vec())
        })?;
        *cached = Some(CachedJwt {
            key: key.clone(),
            issued_at_s: now_s,
            jwt: jwt.clone(),
        });
        Ok(jwt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_key(path: &Path) {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        std::fs::write(path, key.serialize_pem()).expect("written");
    }

    fn key_file() -> (tempfile::TempDir, KeyFile<EcdsaKeyPair>) {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("key.pem");
        write_key(&path);
        (
            directory,
            KeyFile::load("key".to_owned(), &path, parse_p256),
        )
    }

    #[test]
    fn unusable_file_is_a_problem_and_keeps_the_previous_key() {
        let (_directory, file) = key_file();
        let first = file.current().expect("a key");
        std::fs::write(&file.path, "s3cret").expect("written");
        file.reload();
        let problem = file.problem().expect("a problem").to_string();
        assert!(
            problem.contains("key.pem") && !problem.contains("s3cret"),
            "{problem}"
        );
        assert!(Arc::ptr_eq(&first, &file.current().expect("a key")));
        write_key(&file.path);
        file.reload();
        assert_eq!(file.problem(), None);
        assert!(!Arc::ptr_eq(&first, &file.current().expect("a key")));
    }

    #[tokio::test(start_paused = true)]
    async fn one_user_cannot_raise_a_problem_and_each_problem_ends() {
        let (_directory, file) = key_file();
        let key = file.current().expect("a key");
        let reject = |user: &str, cause| {
            file.record(
                &key,
                user,
                &Err(SendError::new(Outcome::Rejected, cause, "no")),
            );
            file.problem().is_some()
        };
        for user in ["eve", "eve", "eve", "ann"] {
            assert!(!reject(user, Cause::KeyOrTarget));
        }
        assert!(reject("bob", Cause::KeyOrTarget));
        file.record(&key, "carol", &Ok(200));
        assert!(!reject("bob", Cause::KeyOrTarget));
        assert!(reject("bob", Cause::Key));
        tokio::time::advance(REJECTION_TTL).await;
        assert_eq!(file.problem(), None);
        assert!(reject("bob", Cause::Key));
        write_key(&file.path);
        file.reload();
        assert!(!reject("bob", Cause::Key), "the answer to the old key");
    }

    #[test]
    fn jwt_is_used_for_40_minutes_with_the_same_key() {
        let (_directory, file) = key_file();
        let cache = JwtCache::default();
        let get = |now_s: i64| {
            let key = file.current().expect("a key");
            let jwt = cache.get(&key, now_s, || (Value::Null, now_s.into()));
            jwt.expect("a JWT")
        };
        let first = get(0);
        assert_eq!(get(40 * 60 - 1), first);
        let second = get(40 * 60);
        assert_ne!(second, first);
        write_key(&file.path);
        file.reload();
        assert_ne!(get(40 * 60), second);
    }
}
