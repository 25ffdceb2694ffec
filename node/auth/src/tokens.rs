//! Signed tokens (JSON Web Tokens, RFC 7519) that authenticate users.
//!
//! The application backend signs the tokens. The cluster only has the keys that verify them, a JSON
//! Web Key Set (RFC 7517). Invariants: the key determines the algorithm, never the token, so no
//! public key is ever used as a secret. Tokens without an expiry time are rejected.

use std::collections::HashMap;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use jsonwebtoken::jwk::{
    AlgorithmParameters, EllipticCurve, Jwk, JwkSet, KeyAlgorithm, PublicKeyUse,
};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::Value;

/// Maximum number of keys in one set.
pub const TOKEN_KEYS_MAX: usize = 64;
/// Maximum size of a token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 8 << 10;
/// Minimum length of a secret key, in bytes: RFC 7518, section 3.2.
const SECRET_BYTES_MIN: usize = 32;
/// Minimum length of an RSA modulus, in bytes: RFC 7518, section 3.3.
const RSA_BYTES_MIN: usize = 256;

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
    /// A value that `aud` must contain.
    pub audience: Option<String>,
    /// Maximum difference between the clocks of the signer and this node.
    pub clock_skew: Duration,
}

impl Default for TokenRules {
    fn default() -> Self {
        Self {
            user_claim: USER_CLAIM.to_owned(),
            issuer: None,
            audience: None,
            clock_skew: Duration::ZERO,
        }
    }
}

/// Why a key set cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenKeysError {
    /// The file is not a JSON Web Key Set. The parser's message could repeat a secret.
    #[error(
        "not a JSON Web Key Set (RFC 7517), {{\"keys\": [...]}}: see line {line}, column {column}"
    )]
    Unreadable {
        /// The line of the first mistake, counted from 1.
        line: usize,
        /// Its column.
        column: usize,
    },
    /// A key in the set cannot be used.
    #[error("key {index} ({id}): {problem}")]
    Key {
        /// The position of the key, counted from 0.
        index: usize,
        /// The key's `kid`.
        id: String,
        /// What is wrong with the key.
        problem: String,
    },
    /// The set has no keys, or too many.
    #[error("the key set has {0} keys, but must have 1 to {TOKEN_KEYS_MAX}")]
    Count(usize),
}

/// Why a token is rejected. Any caller can see these texts, so they reveal nothing about the
/// cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token cannot be parsed.
    #[error("the token is not a signed JSON Web Token")]
    Unreadable,
    /// No key matches the token's key id.
    #[error("the token is signed with a key that this cluster does not have")]
    UnknownKey,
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
    /// The claim with the user's id is missing, or `exp` is.
    #[error(
        "the token lacks exp or the user's id: the claim sub, or the one that auth.user_claim names"
    )]
    Incomplete,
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
    pub issued_at_s: u64,
    /// The key that signed the token.
    pub key: KeyThumbprint,
}

struct Key {
    algorithm: Algorithm,
    decoding: DecodingKey,
    thumbprint: KeyThumbprint,
}

/// The keys with which a cluster verifies tokens.
pub struct TokenKeys {
    keys: Vec<Key>,
    by_id: HashMap<String, usize>,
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
    others: HashMap<String, Value>,
}

impl Claims {
    /// The user's id. Some identity providers use numbers.
    fn user_id(&self, claim: &str) -> Option<String> {
        match self.others.get(claim)? {
            Value::String(id) => Some(id.clone()),
            Value::Number(id) if id.is_u64() => Some(id.to_string()),
            _ => None,
        }
    }
}

impl TokenKeys {
    /// Parses a JSON Web Key Set.
    ///
    /// # Errors
    /// [`TokenKeysError`]. A single invalid key makes the whole set unusable. Otherwise its tokens
    /// would be rejected for no visible reason.
    pub fn parse(text: &[u8]) -> Result<Self, TokenKeysError> {
        let mut set: JwkSet = serde_json::from_slice(text).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            TokenKeysError::Unreadable { line, column }
        })?;
        // Ignores encryption keys, which the key sets of identity providers may contain.
        let for_signatures =
            |jwk: &Jwk| jwk.common.public_key_use != Some(PublicKeyUse::Encryption);
        set.keys.retain(for_signatures);
        if set.keys.is_empty() || set.keys.len() > TOKEN_KEYS_MAX {
            return Err(TokenKeysError::Count(set.keys.len()));
        }
        let mut found = Self {
            keys: Vec::new(),
            by_id: HashMap::new(),
        };
        for (index, jwk) in set.keys.iter().enumerate() {
            let id = jwk.common.key_id.clone();
            let rejected = |problem: String| TokenKeysError::Key {
                index,
                id: id.clone().unwrap_or_else(|| "without kid".to_owned()),
                problem,
            };
            if id.is_none() && set.keys.len() > 1 {
                return Err(rejected(
                    "each key needs a kid if there are several keys".to_owned(),
                ));
            }
            let key = Key::read(jwk).map_err(rejected)?;
            if let Some(id) = &id
                && found.by_id.insert(id.clone(), index).is_some()
            {
                return Err(rejected("another key has the same kid".to_owned()));
            }
            found.keys.push(key);
        }
        Ok(found)
    }

    /// Whether the set still has this key.
    #[must_use]
    pub fn has(&self, thumbprint: &KeyThumbprint) -> bool {
        self.keys.iter().any(|key| key.thumbprint == *thumbprint)
    }

    /// Verifies a token at the given time, in seconds since 1970.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn check(&self, token: &str, rules: &TokenRules, now_s: u64) -> Result<Token, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Unreadable);
        }
        let header = decode_header(token).map_err(|_| TokenError::Unreadable)?;
        // A token with critical extensions that the receiver does not support is invalid (RFC 7515,
        // section 4.1.11).
        if header.crit.is_some() {
            return Err(TokenError::Unreadable);
        }
        let key = match &header.kid {
            Some(id) => self.by_id.get(id).map(|index| &self.keys[*index]),
            None => self.keys.first().filter(|_| self.keys.len() == 1),
        };
        let key = key.ok_or(TokenError::UnknownKey)?;
        let mut validation = Validation::new(key.algorithm);
        // The code below checks the times, with the caller's clock and including `iat`.
        validation.validate_exp = false;
        validation.required_spec_claims.clear();
        validation.validate_aud = rules.audience.is_some();
        if let Some(audience) = &rules.audience {
            validation.set_audience(&[audience]);
            validation.required_spec_claims.insert("aud".to_owned());
        }
        if let Some(issuer) = &rules.issuer {
            validation.set_issuer(&[issuer]);
            validation.required_spec_claims.insert("iss".to_owned());
        }
        let decoded = decode::<Claims>(token, &key.decoding, &validation);
        let claims = decoded.map_err(|error| token_error(&error))?.claims;
        let (Some(user_id), Some(exp)) = (claims.user_id(&rules.user_claim), claims.exp) else {
            return Err(TokenError::Incomplete);
        };
        let skew_s = rules.clock_skew.as_secs();
        let expires_at_s = exp.seconds()?.saturating_add(skew_s);
        if expires_at_s <= now_s {
            return Err(TokenError::Expired);
        }
        for begins in [claims.nbf, claims.iat].into_iter().flatten() {
            if begins.seconds()? > now_s.saturating_add(skew_s) {
                return Err(TokenError::NotYet);
            }
        }
        Ok(Token {
            user_id,
            device_id: claims.device_id,
            expires_at_s,
            issued_at_s: claims.iat.map_or(Ok(0), NumericDate::seconds)?,
            key: key.thumbprint,
        })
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
    fn read(jwk: &Jwk) -> Result<Self, String> {
        let (algorithm, named) = match &jwk.algorithm {
            AlgorithmParameters::OctetKey(_) => (Algorithm::HS256, KeyAlgorithm::HS256),
            AlgorithmParameters::RSA(_) => (Algorithm::RS256, KeyAlgorithm::RS256),
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
                (Algorithm::ES256, KeyAlgorithm::ES256)
            }
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
                (Algorithm::EdDSA, KeyAlgorithm::EdDSA)
            }
            _ => {
                let known = "oct (HS256), RSA (RS256), EC P-256 (ES256) and OKP Ed25519 (EdDSA)";
                return Err(format!(
                    "its key type is not supported; supported are {known}"
                ));
            }
        };
        if let Some(wanted) = jwk.common.key_algorithm
            && wanted != named
        {
            return Err(format!(
                "its alg is {wanted}, but keys of this type must have {named}"
            ));
        }
        let decoding = DecodingKey::from_jwk(jwk).map_err(|error| error.to_string())?;
        check_size(jwk)?;
        let all = serde_json::to_vec(jwk).map_err(|error| error.to_string())?;
        Ok(Self {
            algorithm,
            decoding,
            thumbprint: KeyThumbprint::of(&all),
        })
    }
}

/// Checks that a key is long enough to be secure.
fn check_size(jwk: &Jwk) -> Result<(), String> {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    let bytes = |text: &str| {
        let decoded = URL_SAFE_NO_PAD.decode(text);
        decoded.map_err(|_| "its value is not base64url without padding".to_owned())
    };
    match &jwk.algorithm {
        AlgorithmParameters::OctetKey(key) => {
            let length = bytes(&key.value)?.len();
            if length < SECRET_BYTES_MIN {
                let least = "HS256 needs at least 32 (openssl rand 32)";
                return Err(format!("the secret has {length} bytes; {least}"));
            }
        }
        AlgorithmParameters::RSA(key) => {
            let length = bytes(&key.n)?.iter().skip_while(|byte| **byte == 0).count();
            if length < RSA_BYTES_MIN {
                let bits = length * 8;
                return Err(format!(
                    "the RSA key has {bits} bits; at least 2048 are needed"
                ));
            }
        }
        _ => {}
    }
    Ok(())
}

fn token_error(error: &jsonwebtoken::errors::Error) -> TokenError {
    use jsonwebtoken::errors::ErrorKind;
    match error.kind() {
        ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => TokenError::BadSignature,
        ErrorKind::InvalidIssuer | ErrorKind::InvalidAudience => TokenError::NotForUs,
        ErrorKind::MissingRequiredClaim(_) => TokenError::NotForUs,
        _ => TokenError::Unreadable,
    }
}

#[cfg(test)]
mod tests;
