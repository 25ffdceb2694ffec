//! Decides from a provider's claims who a person is, and which roles they have.
//!
//! The login calls [`session`] after it has verified the ID token. The configuration names the
//! claims, and maps values such as group names to console roles. A person without a role gets no
//! session.

use carillon_auth::console::{ConsoleRole, ConsoleSession, Login};
use carillon_auth::identity::NAME_BYTES_MAX;
use carillon_auth::token_claims::{self, Claims, claim};
use carillon_config::{OidcConfig, RoleMapping};
use serde_json::Value;

use crate::oidc::LoginError;

/// The text of a claim that identifies a person, after `prefix`. An email address that the provider
/// marks as unverified is an error. The text goes into audit records, so it has no control
/// characters.
fn identifier(claims: &Claims, name: &str, prefix: &str) -> Result<String, LoginError> {
    let invalid = |problem: &str| Err(LoginError::Claim(format!("the claim {name} {problem}")));
    let text = match token_claims::identifier(claims, name) {
        Ok(text) => format!("{prefix}{text}"),
        Err(error) => return invalid(&error.to_string()),
    };
    if text.len() > NAME_BYTES_MAX || text.contains(char::is_control) {
        return invalid("is too long or has control characters");
    }
    Ok(text)
}

/// The session of the person with these verified claims.
pub(super) fn session(
    config: &OidcConfig,
    mappings: &[RoleMapping],
    claims: &Claims,
) -> Result<ConsoleSession, LoginError> {
    let name = identifier(claims, &config.name_claim, "")?;
    // Providers give a list of texts, or a single one.
    let values: Vec<&str> = match claim(claims, &config.roles_claim) {
        Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).collect(),
        one => one.and_then(Value::as_str).into_iter().collect(),
    };
    let is_held = |value: &String| values.contains(&value.as_str());
    let held = mappings.iter().filter(|one| one.values.iter().any(is_held));
    let roles: Vec<ConsoleRole> = held.map(|one| one.role).collect();
    if roles.is_empty() {
        return Err(LoginError::NoRole(name));
    }
    // Only a support agent acts as a user of the chat, so only an agent needs that claim.
    let user_id = if roles.contains(&ConsoleRole::Agent) {
        identifier(claims, &config.user_claim, &config.user_prefix)?
    } else {
        String::new()
    };
    Ok(ConsoleSession::new(Login::Oidc, &name, &user_id, &roles))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn session_of(claims: &Value) -> Result<ConsoleSession, LoginError> {
        let config = json!({
            "issuer": "https://id.example", "client_id": "console",
            "roles_claim": "realm.roles", "user_prefix": "staff:",
        });
        let config: OidcConfig = serde_json::from_value(config).expect("a configuration");
        let mappings = json!([
            {"role": "admin", "values": ["sre"]},
            {"role": "agent", "values": ["support"]},
        ]);
        let mappings: Vec<RoleMapping> = serde_json::from_value(mappings).expect("mappings");
        session(&config, &mappings, claims.as_object().expect("claims"))
    }

    #[test]
    fn roles_add_up_and_no_match_means_no_access() {
        let mut claims = json!({"sub": "7", "email": "ann@example.com"});
        let no_role = Err(LoginError::NoRole("ann@example.com".to_owned()));
        assert_eq!(session_of(&claims), no_role);
        claims["realm"] = json!({"roles": ["admin", "sre2"]});
        assert_eq!(session_of(&claims), no_role);
        claims["realm"] = json!({"roles": ["support", "sre"]});
        let session = session_of(&claims).expect("a session");
        assert_eq!(session.roles, [ConsoleRole::Admin, ConsoleRole::Agent]);
        assert_eq!(session.user_id, "staff:7");
        claims["realm.roles"] = json!("sre");
        assert_eq!(session_of(&claims).expect("a session").user_id, "");
        claims["email_verified"] = json!(false);
        assert!(matches!(session_of(&claims), Err(LoginError::Claim(_))));
    }
}
