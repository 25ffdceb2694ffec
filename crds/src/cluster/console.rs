//! `spec.console` of an `ImCluster`: the web console, and how people sign in to it. The doc
//! comments become the schema, and the API server checks each `Rule`, a CEL expression.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::DURATION_PATTERN;
use super::security::SecretKey;
use crate::duration::{Duration, cel_seconds};
use crate::limits::{SESSION_TTL_MAX, SESSION_TTL_MIN};

// The message of this rule and the description of `session_ttl` repeat the bounds as text.
fn session_ttl_rule() -> String {
    let ttl_s = cel_seconds("self.sessionTtl");
    let (min_s, max_s) = (SESSION_TTL_MIN.as_secs(), SESSION_TTL_MAX.as_secs());
    format!("!has(self.sessionTtl) || ({ttl_s} >= {min_s} && {ttl_s} <= {max_s})")
}

/// The web console, at port 7900 of the Service NAME-console. The port is encrypted. The operator
/// keeps the key that signs sessions in the Secret NAME-session-keys. A change of these fields
/// restarts the nodes one by one.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.oidc) || has(self.url)").message("spec.console.oidc needs spec.console.url: the identity provider sends people back to this address"),
    validation = Rule::new("has(self.oidc) == (has(self.roles) && size(self.roles) > 0)").message("spec.console.roles must be set together with spec.console.oidc: a person without a role has no access"),
    validation = Rule::new("!has(self.url) || !self.url.endsWith(':443')").message("spec.console.url must omit the default port (443), as browsers do"),
    validation = Rule::new(session_ttl_rule()).message("spec.console.sessionTtl must be from 1s to 24h")
)]
#[serde(rename_all = "camelCase")]
pub struct Console {
    /// Address of the console in browsers, such as https://console.example.com, without a path.
    /// Required for oidc, and behind a proxy that changes the header Host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^https://[a-z0-9.-]+(:[0-9]{1,5})?$"),
        length(max = 255)
    )]
    pub url: Option<String>,
    /// How long a session lasts, from 1s to 24h. If unset: the node's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub session_ttl: Option<Duration>,
    /// Identity provider at which people sign in. If unset, they need 'kubectl carillon console' or
    /// an API key with console_roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oidc: Option<ConsoleOidc>,
    /// Roles of the people who sign in at the identity provider. Roles add up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    // The list is keyed by role, so the maximum is the number of variants of `ConsoleRole`.
    #[schemars(length(max = 6), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["role"]))]
    pub roles: Vec<ConsoleRoleMapping>,
}

/// An OpenID Connect provider. Register spec.console.url with the path /login/callback there as the
/// redirect URI.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ConsoleOidc {
    /// The iss of its tokens. The nodes find its endpoints by OpenID Connect Discovery.
    #[schemars(regex(pattern = r"^https://[^\s@]+$"), length(max = 255))]
    pub issuer: String,
    /// ID of the console at the provider.
    #[schemars(length(min = 1, max = 255))]
    pub client_id: String,
    /// Secret of the console at the provider. If unset: the console is a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<SecretKey>,
    /// Certificates of private CAs (PEM) that the nodes trust for it, besides the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<SecretKey>,
    /// Scopes to ask for besides openid. If unset: profile and email.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 255)))]
    pub scopes: Option<Vec<String>>,
    /// Claim that names a person in the audit log. If unset: email.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub name_claim: Option<String>,
    /// Claim with the values that spec.console.roles maps. If unset: groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub roles_claim: Option<String>,
    /// Claim with the user ID of an agent. If unset: sub.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub user_claim: Option<String>,
    /// Text before the user IDs of agents: a name and a colon. If unset: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([A-Za-z0-9._-]+:)?$"), length(max = 32))]
    pub user_prefix: Option<String>,
}

/// Gives a role to each person whose rolesClaim has one of the values.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ConsoleRoleMapping {
    /// Viewer sees the cluster, and Admin changes it. Developer inspects users and deliveries.
    /// Moderator decides reports. Agent answers customers. Auditor reads the audit log.
    pub role: ConsoleRole,
    /// Values of the claim, such as names of groups.
    #[schemars(length(min = 1, max = 32), inner(length(min = 1, max = 255)))]
    pub values: Vec<String>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleRole {
    Viewer,
    Admin,
    Developer,
    Moderator,
    Agent,
    Auditor,
}
