//! Signed tokens (JSON Web Tokens, RFC 7519) that authenticate users.
//!
//! The application backend or an identity provider signs the tokens. The cluster only has the keys
//! that verify them, a JSON Web Key Set (RFC 7517). Invariants: the key determines the allowed
//! algorithms, never the token, so no public key is ever used as a secret. Tokens without an expiry
//! time are rejected.
//!
//! [`TokenKeys`] has the keys of one issuer. It checks the signature first, and reads the claims
//! only then. An unusable key is skipped and reported, so that it does not lock out the users of
//! the other keys.
//!
//! A key with `"retired": true` verifies no token. But the records that its tokens have set up,
//! such as push targets, keep working. Removing the key from its file ends these, too.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::signing_key::{SigningKey, digest_of, jwk_thumbprint};
use crate::token_checks::{Steps, shown};
use crate::token_claims::{self, ClaimError};

/// Maximum number of keys in one set. Further keys are skipped.
pub const TOKEN_KEYS_MAX: usize = 64;
/// Maximum size of a token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 8 << 10;
/// The algorithms for secret keys, and their minimum lengths in bytes: RFC 7518, section 3.2.
const SECRET_BYTES_MIN: [(&str, usize); 3] = [("HS256", 32), ("HS384", 48), ("HS512", 64)];
/// The algorithms for RSA keys.
const RSA_ALGORITHMS: [&str; 6] = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"];
/// The algorithm that the library for tokens lacks.
const ES512: &str = "ES512";
/// Length of a coordinate of P-521, in bytes.
const P521_BYTES: usize = 66;
/// Minimum length of an RSA modulus, in bytes: RFC 7518, section 3.3.
const RSA_BYTES_MIN: usize = 256;
/// Maximum length of an RSA modulus that the library verifies, in bytes.
const RSA_BYTES_MAX: usize = 1_024;
/// Maximum number of characters of a `kid` in a message.
const SHOWN_ID_CHARS_MAX: usize = 64;

/// The digest of a key's whole content. Different keys with the same id have different thumbprints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct KeyThumbprint(pub(crate) [u8; 32]);

impl KeyThumbprint {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let mut thumbprint = [0; 32];
        thumbprint.copy_from_slice(digest(&SHA256, bytes).as_ref());
        Self(thumbprint)
    }

    /// The bytes of the digest.
    #[must_use]
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// The first 64 bits, which stored records keep. Callers cannot choose keys, so they suffice.
    #[must_use]
    pub fn short(&self) -> u64 {
        u64::from_be_bytes(std::array::from_fn(|index| self.0[index]))
    }
}

/// The claim that usually contains the user's id: RFC 7519, section 4.1.2.
pub const USER_CLAIM: &str = "sub";

/// How a token names its user, and its checks in addition to the signature.
#[derive(Debug, Clone)]
pub struct TokenRules {
    /// The claim that contains the user's id.
    pub user_claim: String,
    /// The required `iss`.
    pub issuer: Option<String>,
    /// `aud` must contain one of these values. Empty: any.
    pub audiences: Vec<String>,
    /// Maximum difference between the clocks of the signer and this node.
    pub clock_skew: Duration,
}

impl Default for TokenRules {
    fn default() -> Self {
        Self {
            user_claim: USER_CLAIM.to_owned(),
            issuer: None,
            audiences: Vec::new(),
            clock_skew: Duration::ZERO,
        }
    }
}

/// Who can read a key set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// Only the nodes, so it may have secret keys.
    Private,
    /// Anyone who knows its URL.
    Public,
}

/// The text is not a JSON Web Key Set. The parser's message could repeat a secret.
#[derive(Debug, thiserror::Error)]
#[error("not a JSON Web Key Set (RFC 7517), {{\"keys\": [...]}}: see line {line}, column {column}")]
pub struct TokenKeysError {
    line: usize,
    column: usize,
}

/// Why a token is rejected. Any caller can see these texts, so they reveal nothing about the
/// cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token cannot be parsed.
    #[error("the token is not a JSON Web Token that is signed with a supported algorithm")]
    Unreadable,
    /// No key matches the token's key id.
    #[error("the token is signed with a key that this cluster does not have")]
    UnknownKey,
    /// No key matches, but the issuer may have added one since its keys were fetched.
    #[error("this node has not fetched the token's key from its issuer yet; try again")]
    KeyPending,
    /// The signature or the algorithm does not match the key.
    #[error("the token's signature does not match its key")]
    BadSignature,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token is not valid yet, or its issue time is in the future.
    #[error("the token is not valid yet; check the clock of the server that signs it")]
    NotYet,
    /// The issuer or the audience of the token does not match.
    #[error("the token has the wrong issuer or audience")]
    NotForUs,
    /// The user's id begins with the prefix of another issuer.
    #[error("the token's user id belongs to another issuer")]
    ForeignUser,
    /// The claim with the user's id is missing, or `exp` is.
    #[error(
        "the token lacks exp or the user's id: the claim sub, or the one that user_claim names"
    )]
    Incomplete,
    /// The token says that the user's id is not verified.
    #[error(
        "the token's email address or phone number is not verified; verify it, and sign in again"
    )]
    Unverified,
}

/// The content of a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// The user whose token it is: `sub`, or the claim in [`TokenRules::user_claim`].
    pub user_id: String,
    /// `device_id`: the only device that may use the token.
    pub device_id: Option<String>,
    /// `exp` plus the allowed clock difference. The token is invalid from this time on, in seconds
    /// since 1970.
    pub expires_at_s: u64,
    /// `iat`, in seconds since 1970; 0 if the token has none.
    /// So any revocation of a user's tokens also rejects those without `iat`, even new ones.
    pub issued_at_s: u64,
    /// The key that signed the token.
    pub key: KeyThumbprint,
    /// How stored records name that key.
    pub signing_key: SigningKey,
}

struct Key {
    id: Option<String>,
    algorithms: Vec<&'static str>,
    verifier: Verifier,
    /// Covers `kid` and `alg`, too. It tells whether a reloaded set still has exactly this key.
    thumbprint: KeyThumbprint,
    /// The thumbprint by RFC 7638, which covers only the key material. Operators revoke a key by
    /// it.
    jwk_thumbprint: String,
    /// Without the issuer, which a key set does not know.
    signing_key: SigningKey,
}

/// What verifies the signatures of a key.
enum Verifier {
    Library(DecodingKey),
    /// An uncompressed point, for [`ES512`].
    P521(Vec<u8>),
}

impl Verifier {
    /// Checks a signature in base64url. `algorithm` must be one of the key's.
    fn verify(&self, algorithm: &str, message: &[u8], signature: &str) -> Result<(), TokenError> {
        let is_valid = match self {
            Self::Library(key) => {
                let algorithm: Algorithm = algorithm.parse().map_err(|_| TokenError::Unreadable)?;
                jsonwebtoken::crypto::verify(signature, message, key, algorithm).ok()
            }
            Self::P521(point) => base64url_bytes(signature).ok().map(|signature| {
                let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point.as_slice());
                key.verify(message, &signature).is_ok()
            }),
        };
        match is_valid {
            Some(true) => Ok(()),
            Some(false) => Err(TokenError::BadSignature),
            None => Err(TokenError::Unreadable),
        }
    }
}

/// The header of a token. Keys and URLs in it are ignored.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
}

fn is_supported(algorithm: &str) -> bool {
    algorithm == ES512 || algorithm.parse::<Algorithm>().is_ok()
}

/// Decodes the header or the claims of a token.
fn decode_part<T: DeserializeOwned>(part: &str) -> Result<T, TokenError> {
    let json = base64url_bytes(part).map_err(|_| TokenError::Unreadable)?;
    serde_json::from_slice(&json).map_err(|_| TokenError::Unreadable)
}

/// The keys with which a cluster verifies the tokens of one issuer.
#[derive(Default)]
pub struct TokenKeys {
    /// The [`SigningKey::thumbprint`] of each retired key.
    retired: BTreeSet<u64>,
    keys: Vec<Key>,
    skipped: Vec<String>,
}

/// A key set whose keys are not parsed yet, so that one key cannot spoil the others.
#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

/// A time in a JSON Web Token: seconds since 1970, possibly with a fraction.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd, Deserialize)]
struct NumericDate(f64);

#[derive(Debug, Deserialize)]
struct Claims {
    exp: Option<NumericDate>,
    nbf: Option<NumericDate>,
    iat: Option<NumericDate>,
    device_id: Option<String>,
    /// All other claims. One of them names the user.
    #[serde(flatten)]
    others: token_claims::Claims,
}

impl Claims {
    /// Checks `exp`, `nbf` and `iat`, with a tolerance of `skew_s`. Returns [`Token::expires_at_s`].
    fn check_times(&self, now_s: u64, skew_s: u64, steps: &mut Steps) -> Result<u64, TokenError> {
        let time = |date: Option<NumericDate>| shown(date.map(|date| date.0));
        let clock = || format!("the cluster's time is {now_s}, with a tolerance of {skew_s} s");

        steps.begin("expiry", || {
            format!("exp is {}; {}", time(self.exp), clock())
        });
        let exp = self.exp.ok_or(TokenError::Incomplete)?;
        let expires_at_s = exp.seconds()?.saturating_add(skew_s);
        if expires_at_s <= now_s {
            return Err(TokenError::Expired);
        }

        steps.begin("start", || {
            let (nbf, iat) = (time(self.nbf), time(self.iat));
            format!("nbf is {nbf} and iat is {iat}; {}", clock())
        });
        for begins in [self.nbf, self.iat].into_iter().flatten() {
            if begins.seconds()? > now_s.saturating_add(skew_s) {
                return Err(TokenError::NotYet);
            }
        }
        Ok(expires_at_s)
    }

    /// Whether the token names this issuer.
    fn is_from(&self, issuer: &str) -> bool {
        let is_named = |value: &Value| value.as_str() == Some(issuer);
        match self.others.get("iss") {
            Some(Value::Array(all)) => all.iter().any(is_named),
            one => one.is_some_and(is_named),
        }
    }

    /// Whether the token is for one of the audiences.
    fn is_for(&self, audiences: &[String]) -> bool {
        let claim = |name: &str| self.others.get(name);
        let is_ours = |value: &Value| {
            audiences
                .iter()
                .any(|ours| value.as_str() == Some(ours.as_str()))
        };
        match claim("aud") {
            Some(Value::Array(all)) => all.iter().any(is_ours),
            Some(one) => is_ours(one),
            // The access tokens of Amazon Cognito name only the app that has asked for them.
            None => {
                claim("token_use").and_then(Value::as_str) == Some("access")
                    && claim("client_id").is_some_and(is_ours)
            }
        }
    }
}

impl TokenKeys {
    /// Parses a JSON Web Key Set, and skips its unusable keys. A set without usable keys rejects
    /// all tokens.
    ///
    /// # Errors
    /// [`TokenKeysError`].
    pub fn parse(text: &[u8], visibility: Visibility) -> Result<Self, TokenKeysError> {
        let set: KeySet = serde_json::from_slice(text).map_err(|error| TokenKeysError {
            line: error.line(),
            column: error.column(),
        })?;

        let mut found = Self::default();
        for (index, jwk) in set.keys.iter().enumerate() {
            if is_for_encryption(jwk) {
                continue;
            }
            // Any value but `false` and `null` retires the key: a mistake such as "true" in quotes
            // must not leave it in use.
            if !matches!(jwk["retired"], Value::Null | Value::Bool(false)) {
                let thumbprint = jwk_thumbprint(&with_base64url(jwk.clone()));
                found.retired.insert(digest_of(&thumbprint));
                continue;
            }
            if let Err(problem) = Key::read(jwk, visibility).and_then(|key| found.add(key)) {
                let id = jwk["kid"].as_str().unwrap_or_default();
                let id: String = id.chars().take(SHOWN_ID_CHARS_MAX).collect();
                let problem = format!("key {index} (kid {id:?}): {problem}");
                found.skipped.push(problem);
            }
        }

        // Among several keys a token selects one by its `kid`, so a key without one is unreachable.
        if found.keys.len() > 1 {
            for _ in found.keys.extract_if(.., |key| key.id.is_none()) {
                let problem = "a key needs a kid, because the set has several keys";
                found.skipped.push(problem.to_owned());
            }
        }
        Ok(found)
    }

    fn add(&mut self, key: Key) -> Result<(), String> {
        if self.keys.len() == TOKEN_KEYS_MAX {
            return Err(format!("the set has more than {TOKEN_KEYS_MAX} keys"));
        }
        // A provider may list one key once for each of its algorithms. So a repeated `kid` is a
        // problem only if the two keys also share an algorithm.
        let is_ambiguous = |other: &Key| {
            let mut algorithms = key.algorithms.iter();
            other.id == key.id && algorithms.any(|own| other.algorithms.contains(own))
        };
        if key.id.is_some() && self.keys.iter().any(is_ambiguous) {
            return Err("another key has the same kid".to_owned());
        }
        self.keys.push(key);
        Ok(())
    }

    /// The first fault of a set that has only faulty keys. An empty set, or one that retires a key,
    /// is a deliberate revocation.
    pub(crate) fn total_fault(&self) -> Option<&String> {
        let is_void = self.keys.is_empty() && self.retired.is_empty();
        self.skipped.first().filter(|_| is_void)
    }

    /// The number of usable keys.
    #[must_use]
    pub fn usable(&self) -> usize {
        self.keys.len()
    }

    /// The keys that cannot be used, each with its reason.
    #[must_use]
    pub fn skipped(&self) -> &[String] {
        &self.skipped
    }

    /// The key that a token names. It must name one, unless the set has only one.
    fn find(&self, id: Option<&str>, algorithm: &str) -> Result<&Key, TokenError> {
        let is_named = |key: &&Key| match id {
            Some(_) => key.id.as_deref() == id,
            None => self.keys.len() == 1,
        };

        // A named key that does not allow the token's algorithm counts as a bad signature.
        let mut named = self.keys.iter().filter(is_named).peekable();
        if named.peek().is_none() {
            return Err(TokenError::UnknownKey);
        }
        named
            .find(|key| key.algorithms.contains(&algorithm))
            .ok_or(TokenError::BadSignature)
    }

    /// Whether the set still has this key.
    #[must_use]
    pub fn has(&self, thumbprint: &KeyThumbprint) -> bool {
        self.keys.iter().any(|key| key.thumbprint == *thumbprint)
    }

    /// Whether the set has this key, in use or retired. A key with `"retired": true` verifies no
    /// token.
    pub(crate) fn lists(&self, wanted: SigningKey) -> bool {
        let is_wanted = |key: &Key| key.signing_key.thumbprint == wanted.thumbprint;
        self.retired.contains(&wanted.thumbprint) || self.keys.iter().any(is_wanted)
    }

    /// The `kid` and the JWK thumbprint of each usable key.
    pub(crate) fn names(&self) -> String {
        let name = |key: &Key| format!("{} ({})", shown(key.id.as_ref()), key.jwk_thumbprint);
        Vec::from_iter(self.keys.iter().map(name)).join(", ")
    }

    /// Verifies a token at the given time, in seconds since 1970.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn check(&self, token: &str, rules: &TokenRules, now_s: u64) -> Result<Token, TokenError> {
        self.check_in_steps(token, rules, now_s, &mut Steps::default())
    }

    /// Does [`Self::check`], and describes each step to `steps`, so that `CheckToken` can explain a
    /// rejection. The caller describes the first step, which checks the format.
    pub(crate) fn check_in_steps(
        &self,
        token: &str,
        rules: &TokenRules,
        now_s: u64,
        steps: &mut Steps,
    ) -> Result<Token, TokenError> {
        let (key, claims) = self.check_signature(token, steps)?;

        steps.begin("claims", || {
            "they must be JSON, with numbers in exp, nbf and iat, and a text in device_id"
                .to_owned()
        });
        let claims: Claims = decode_part(claims)?;
        let claim = |name: &str| {
            format!(
                "{name} is {}",
                shown(token_claims::claim(&claims.others, name))
            )
        };

        steps.begin("issuer", || {
            let expected = rules.issuer.as_deref().unwrap_or("any");
            format!("{}; the cluster accepts {expected}", claim("iss"))
        });
        if rules
            .issuer
            .as_ref()
            .is_some_and(|issuer| !claims.is_from(issuer))
        {
            return Err(TokenError::NotForUs);
        }

        steps.begin("audience", || match rules.audiences.as_slice() {
            [] => format!("{}; the cluster accepts any", claim("aud")),
            all => format!("{}; the cluster accepts {}", claim("aud"), all.join(", ")),
        });
        if !rules.audiences.is_empty() && !claims.is_for(&rules.audiences) {
            return Err(TokenError::NotForUs);
        }

        steps.begin("user", || claim(&rules.user_claim));
        let user_id = token_claims::identifier(&claims.others, &rules.user_claim);
        let user_id = user_id.map_err(|error| match error {
            ClaimError::Missing => TokenError::Incomplete,
            ClaimError::Unverified => TokenError::Unverified,
        })?;

        let expires_at_s = claims.check_times(now_s, rules.clock_skew.as_secs(), steps)?;
        Ok(Token {
            user_id,
            device_id: claims.device_id,
            expires_at_s,
            issued_at_s: claims.iat.map_or(Ok(0), NumericDate::seconds)?,
            key: key.thumbprint,
            signing_key: key.signing_key,
        })
    }

    /// Checks the format and the signature of a token, `header.claims.signature`. Returns the key
    /// that has signed it, and its claims in base64url.
    fn check_signature<'t>(
        &self,
        token: &'t str,
        steps: &mut Steps,
    ) -> Result<(&Key, &'t str), TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Unreadable);
        }
        let (message, signature) = token.rsplit_once('.').ok_or(TokenError::Unreadable)?;
        let (header, claims) = message.split_once('.').ok_or(TokenError::Unreadable)?;
        let header: Header = decode_part(header)?;
        // A token with critical extensions that the receiver does not support is invalid (RFC 7515,
        // section 4.1.11).
        if header.crit.is_some() || !is_supported(&header.alg) {
            return Err(TokenError::Unreadable);
        }

        steps.begin("key", || {
            let keys = self.keys.iter();
            let keys = keys.map(|key| format!("{} {:?}", shown(key.id.as_ref()), key.algorithms));
            let (id, keys) = (shown(header.kid.as_ref()), Vec::from_iter(keys).join(", "));
            let (algorithm, count) = (&header.alg, self.keys.len());
            format!("kid is {id} and alg is {algorithm}; the issuer's {count} keys are: {keys}")
        });
        let key = self.find(header.kid.as_deref(), &header.alg)?;

        steps.begin("signature", || {
            "the signer must use this key, and the token must be unchanged".to_owned()
        });
        key.verifier
            .verify(&header.alg, message.as_bytes(), signature)?;
        Ok((key, claims))
    }
}

impl NumericDate {
    fn seconds(self) -> Result<u64, TokenError> {
        if !self.0.is_finite() || self.0 < 0.0 {
            return Err(TokenError::Unreadable);
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the value is not negative, and the conversion saturates"
        )]
        Ok(self.0 as u64)
    }
}

impl Key {
    fn read(text: &Value, visibility: Visibility) -> Result<Self, String> {
        let text = with_base64url(text.clone());
        // The parser's message could repeat a secret.
        let jwk = Jwk::deserialize(&text).map_err(|_| "it is not a JSON Web Key".to_owned())?;

        // A key that names its algorithm allows only that one.
        let (verifier, mut algorithms) = key_material(&jwk, visibility)?;
        if let Some(named) = text["alg"].as_str() {
            let Some(algorithm) = algorithms.iter().copied().find(|own| *own == named) else {
                let named = if is_supported(named) {
                    named
                } else {
                    "unknown"
                };
                return Err(format!(
                    "its alg is {named}, but must be one of {algorithms:?}"
                ));
            };
            algorithms = vec![algorithm];
        }

        let all = serde_json::to_vec(&jwk).map_err(|error| error.to_string())?;
        let jwk_thumbprint = jwk_thumbprint(&text);
        let signing_key = SigningKey {
            thumbprint: digest_of(&jwk_thumbprint),
            key_id: digest_of(jwk.common.key_id.as_deref().unwrap_or_default()),
            ..SigningKey::default()
        };
        Ok(Self {
            id: jwk.common.key_id,
            algorithms,
            verifier,
            thumbprint: KeyThumbprint::of(&all),
            jwk_thumbprint,
            signing_key,
        })
    }
}

/// Rewrites the values of a key as base64url without padding. Some providers pad them, or use the
/// standard alphabet.
fn with_base64url(mut jwk: Value) -> Value {
    for field in ["n", "e", "x", "y", "k"] {
        if let Some(Value::String(text)) = jwk.get_mut(field) {
            *text = text
                .trim_end_matches('=')
                .replace('+', "-")
                .replace('/', "_");
        }
    }
    jwk
}

/// Whether a key is not meant for signatures. The key sets of identity providers have such keys.
fn is_for_encryption(jwk: &Value) -> bool {
    // `RSA1_5`, `RSA-OAEP` and `ECDH-ES` encrypt. The RSA algorithms that sign are `RS…` and `PS…`.
    let algorithm = jwk["alg"].as_str().unwrap_or_default();
    let signs = |operation: &Value| matches!(operation.as_str(), Some("sign" | "verify"));
    let operations = jwk["key_ops"].as_array();
    jwk["use"] == "enc"
        || algorithm.starts_with("RSA")
        || algorithm.starts_with("ECDH")
        || operations.is_some_and(|operations| !operations.iter().any(signs))
}

/// Checks that a key is secure. Returns it with the algorithms that suit its type and its size.
fn key_material(
    jwk: &Jwk,
    visibility: Visibility,
) -> Result<(Verifier, Vec<&'static str>), String> {
    let (algorithm, coordinates, length) = match &jwk.algorithm {
        AlgorithmParameters::OctetKey(_) if visibility == Visibility::Public => {
            return Err("it is a secret key, so anyone who reads the URL could sign".to_owned());
        }
        AlgorithmParameters::OctetKey(key) => return secret_key(&base64url_bytes(&key.value)?),
        AlgorithmParameters::RSA(key) => {
            return rsa_key(&base64url_bytes(&key.n)?, &base64url_bytes(&key.e)?);
        }
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
            ("ES256", vec![&key.x, &key.y], 32)
        }
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => {
            ("ES384", vec![&key.x, &key.y], 48)
        }
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P521 => {
            return p521_key([base64url_bytes(&key.x)?, base64url_bytes(&key.y)?]);
        }
        AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
            ("EdDSA", vec![&key.x], 32)
        }
        _ => {
            let known = "oct, RSA, EC with P-256, P-384 or P-521, and OKP with Ed25519";
            return Err(format!(
                "its key type is not supported, or it lacks a field; supported are {known}"
            ));
        }
    };
    for coordinate in coordinates {
        if base64url_bytes(coordinate)?.len() != length {
            return Err(format!(
                "each coordinate of its curve must have {length} bytes"
            ));
        }
    }
    let decoding = DecodingKey::from_jwk(jwk).map_err(|error| error.to_string())?;
    Ok((Verifier::Library(decoding), vec![algorithm]))
}

fn p521_key(coordinates: [Vec<u8>; 2]) -> Result<(Verifier, Vec<&'static str>), String> {
    // The tag of an uncompressed point: SEC 1, section 2.3.3.
    let mut point = vec![4_u8];
    for coordinate in coordinates {
        // A coordinate has 521 bits in 66 bytes, so half of them begin with a zero byte. Some
        // providers leave out leading zeros. This puts up to two of them back.
        if !(P521_BYTES - 2..=P521_BYTES).contains(&coordinate.len()) {
            return Err(format!(
                "each coordinate of its curve must have {P521_BYTES} bytes"
            ));
        }
        point.resize(point.len() + P521_BYTES - coordinate.len(), 0);
        point.extend(coordinate);
    }
    Ok((Verifier::P521(point), vec![ES512]))
}

/// A secret allows each HMAC algorithm for which it is long enough.
fn secret_key(secret: &[u8]) -> Result<(Verifier, Vec<&'static str>), String> {
    let length = secret.len();
    let suitable = SECRET_BYTES_MIN.iter().filter(|(_, min)| length >= *min);
    let algorithms: Vec<&str> = suitable.map(|(algorithm, _)| *algorithm).collect();
    if algorithms.is_empty() {
        let least = "HS256 needs at least 32 (openssl rand 32)";
        return Err(format!("the secret has {length} bytes; {least}"));
    }
    let decoding = DecodingKey::from_secret(secret).map_err(|error| error.to_string())?;
    Ok((Verifier::Library(decoding), algorithms))
}

fn rsa_key(modulus: &[u8], exponent: &[u8]) -> Result<(Verifier, Vec<&'static str>), String> {
    // Some providers write a sign byte, which the library rejects.
    let zeros = modulus.iter().take_while(|byte| **byte == 0).count();
    let modulus = &modulus[zeros..];
    if !(RSA_BYTES_MIN..=RSA_BYTES_MAX).contains(&modulus.len()) {
        let bits = modulus.len() * 8;
        return Err(format!(
            "the RSA key has {bits} bits, but must have 2048 to 8192"
        ));
    }
    let decoding = DecodingKey::from_rsa_raw_components(modulus, exponent);
    Ok((Verifier::Library(decoding), RSA_ALGORITHMS.to_vec()))
}

fn base64url_bytes(text: &str) -> Result<Vec<u8>, String> {
    let decoded = URL_SAFE_NO_PAD.decode(text);
    decoded.map_err(|_| "its value is not base64url".to_owned())
}

#[cfg(test)]
mod tests;
