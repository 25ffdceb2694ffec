//! Reads the claims that name a person, for the tokens of users and for logins to the console.

use serde_json::{Map, Value};

/// The claims of a token whose signature is verified.
pub type Claims = Map<String, Value>;

/// Why a claim identifies no person.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// It is neither a text nor a whole number, or is empty.
    #[error("is missing")]
    Missing,
    /// The person may have entered the address or the number of another one.
    #[error("is not verified")]
    Unverified,
}

/// The claim with this name, or else at this path, such as Keycloak's `realm_access.roles`.
pub fn claim<'a>(claims: &'a Claims, name: &str) -> Option<&'a Value> {
    // The whole name comes first, because it may have dots itself, as a URL does.
    claims.get(name).or_else(|| {
        let (first, rest) = name.split_once('.')?;
        let mut keys = rest.split('.');
        keys.try_fold(claims.get(first)?, |value, key| value.get(key))
    })
}

/// The text of a claim that identifies a person. Some identity providers use numbers.
///
/// # Errors
/// [`ClaimError::Unverified`] if the claim `NAME_verified` exists and is not true, as for `email` and
/// `phone_number` in OpenID Connect Core, section 5.1. Amazon Cognito writes it as a text.
pub fn identifier(claims: &Claims, name: &str) -> Result<String, ClaimError> {
    let text = match claim(claims, name) {
        Some(Value::String(text)) if !text.is_empty() => text.clone(),
        Some(Value::Number(number)) if number.is_u64() => number.to_string(),
        _ => return Err(ClaimError::Missing),
    };

    // A missing `NAME_verified` passes: most claims, such as `sub`, have none.
    match claim(claims, &format!("{name}_verified")) {
        Some(verified) if *verified != true && *verified != "true" => Err(ClaimError::Unverified),
        _ => Ok(text),
    }
}
