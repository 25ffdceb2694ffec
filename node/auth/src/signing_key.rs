//! How stored records name the key that has signed a token.
//!
//! A user's call can set up something that acts later, such as a push target. Its record names the
//! key, so that it stops acting when the key is revoked.
//!
//! The digests are on disk, so their functions never change.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

/// The key that has signed a token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SigningKey {
    /// The digest of its issuer's name.
    pub issuer: u64,
    /// The digest of its JWK thumbprint, which depends on neither `kid` nor `alg`.
    pub thumbprint: u64,
    /// The digest of its `kid`, or of the empty text.
    pub key_id: u64,
    /// It came from a URL, not from a file.
    pub is_fetched: bool,
}

/// The first 64 bits of the SHA-256 of a text.
pub(crate) fn digest_of(name: &str) -> u64 {
    let whole = digest(&SHA256, name.as_bytes());
    u64::from_be_bytes(std::array::from_fn(|index| whole.as_ref()[index]))
}

/// The thumbprint of a key by RFC 7638, with SHA-256.
pub(crate) fn jwk_thumbprint(jwk: &Value) -> String {
    // The RFC hashes only the members that define the key, sorted by name and without white space.
    // This list has those of all key types, and each key has only its own.
    let members: BTreeMap<&str, &Value> = ["crv", "e", "k", "kty", "n", "x", "y"]
        .into_iter()
        .filter_map(|name| Some((name, jwk.get(name)?)))
        .collect();
    let text = json!(members).to_string();
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thumbprint_is_that_of_rfc_8037() {
        let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
        let jwk = json!({"kty": "OKP", "kid": "any", "crv": "Ed25519", "x": x});
        let expected = "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k";
        assert_eq!(jwk_thumbprint(&jwk), expected);
    }

    #[test]
    fn stored_digest_is_unchanged() {
        assert_eq!(digest_of("abc"), 0xba78_16bf_8f01_cfea);
    }
}
