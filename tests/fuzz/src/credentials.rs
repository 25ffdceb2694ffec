//! Tokens of users, and the files with the keys.

use std::sync::LazyLock;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use carillon_auth::api_keys::ApiKeys;
use carillon_auth::tokens::{TokenKeys, TokenRules, Visibility};
use serde_json::json;

use crate::input::{named, split_at_byte, split_name};

const SECRET: [u8; 32] = [7; 32];
const NOW_S: u64 = 1_000;

static KEYS: LazyLock<TokenKeys> = LazyLock::new(|| {
    TokenKeys::parse(key_set().as_bytes(), Visibility::Private).expect("valid keys")
});

fn key_set() -> String {
    json!({"keys": [{"kty": "oct", "kid": "a", "alg": "HS256", "k": BASE64.encode(SECRET)}]})
        .to_string()
}

pub fn run(input: &[u8]) -> bool {
    match split_name(input) {
        ("Token", body) => token(body),
        ("TokenKeys", body) => TokenKeys::parse(body, Visibility::Private).is_ok(),
        ("ApiKeys", body) => ApiKeys::parse(&String::from_utf8_lossy(body)).is_ok(),
        _ => false,
    }
}

/// No token is accepted without its signature, or after its end. The input is the header, a line
/// break, and the claims.
fn token(input: &[u8]) -> bool {
    let rules = TokenRules {
        issuer: Some("us".to_owned()),
        audiences: vec!["chat".to_owned()],
        ..TokenRules::default()
    };
    let check = |token: &str| KEYS.check(token, &rules, NOW_S);
    let (header, claims) = split_at_byte(input, b'\n');
    let unsigned = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let signed = |secret: &[u8]| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        format!(
            "{unsigned}.{}",
            BASE64.encode(hmac::sign(&key, unsigned.as_bytes()))
        )
    };
    assert!(check(&String::from_utf8_lossy(input)).is_err());
    assert!(check(&format!("{unsigned}.")).is_err());
    assert!(check(&signed(b"another secret")).is_err());
    let Ok(token) = check(&signed(&SECRET)) else {
        return false;
    };
    assert!(token.expires_at_s > NOW_S);
    true
}

pub fn seeds() -> Vec<Vec<u8>> {
    let header = json!({"alg": "HS256", "kid": "a", "typ": "JWT"});
    let claims = json!({"sub": "ann", "iss": "us", "aud": ["chat"], "exp": 2_000, "nbf": 1.5,
        "iat": 1, "device_id": "phone"});
    let rsa = json!({"kty": "RSA", "use": "sig", "n": BASE64.encode([0xff; 256]), "e": "AQAB"});
    let point = BASE64.encode([1; 32]);
    let curves = json!([{"kty": "OKP", "kid": "a", "crv": "Ed25519", "x": point},
        {"kty": "EC", "kid": "b", "crv": "P-256", "x": point, "y": point}]);
    let hash = "ab".repeat(32);
    vec![
        named("Token", format!("{header}\n{claims}")),
        named("TokenKeys", key_set()),
        named("TokenKeys", json!({"keys": [rsa]}).to_string()),
        named("TokenKeys", json!({"keys": curves}).to_string()),
        named(
            "ApiKeys",
            format!("[[keys]]\nname = 'a'\nsha256 = '{hash}'\nscopes = ['chat.read']"),
        ),
    ]
}
