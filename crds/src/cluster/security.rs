//! Certificates, authentication, and network access.
//!
//! These are parts of the spec of an `ImCluster`, and their doc comments become its schema. NAME is
//! the name of the `ImCluster`. The API server checks each `Rule`, a CEL expression in which
//! `oldSelf` is the value before the change.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::{DURATION_PATTERN, yes};
use crate::duration::{Duration, cel_at_most};
use crate::limits::OVERLAP_MAX;

/// Certificates of the nodes. The operator renews them before they expire, and the nodes reload
/// them without a restart.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[x_kube(
    validation = Rule::new("!has(self.secret) || !has(self.rotation) || !has(self.rotation.revision)").message("spec.tls.rotation.revision cannot be used with spec.tls.secret; put a new CA into the Secret to start a rotation"),
    validation = Rule::new("has(self.secret) == has(oldSelf.secret) && (!has(self.secret) || self.secret == oldSelf.secret)").message("spec.tls.secret cannot be added, changed or removed: nodes with certificates of two CAs do not trust each other")
)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Secret of type kubernetes.io/tls with your CA, which signs the nodes' certificates. A new CA
    /// in it starts a rotation; see spec.tls.rotation. If unset, the operator creates a CA for this
    /// cluster, and stores it in the Secret NAME-ca.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretRef>,
    /// Rotation of the CA. The nodes trust the old and the new CA until all certificates are from
    /// the new one. Nothing restarts.
    #[serde(default)]
    pub rotation: Rotation,
    /// Further DNS names and IPv4 addresses in the nodes' certificates, such as that of a load
    /// balancer, or NAME-client.NAMESPACE.svc with another cluster domain. Nothing restarts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(
            regex(pattern = r"^(\*\.)?[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"),
            length(max = 253)
        )
    )]
    pub extra_names: Vec<String>,
    /// Certificate for the public names of the cluster. Clients that use a name that only the
    /// nodes' own certificates have, such as status.clientAddress, still see these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving_certificate: Option<ServingCertificate>,
}

/// Rotation of the CA.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    /// Without spec.tls.secret: any text, such as a date. Change it to create a new CA. The
    /// operator also creates one a year before the old one expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub revision: Option<String>,
    /// Time for clients to learn the new CA: from its publication in the Secret NAME-ca until the
    /// nodes use certificates from it. At most 720h.
    #[serde(default = "overlap_default")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    #[x_kube(validation = Rule::new(cel_at_most(OVERLAP_MAX)).message("spec.tls.rotation.overlap must be at most 720h"))]
    pub overlap: Duration,
}

fn overlap_default() -> Duration {
    Duration::from_secs(600)
}

impl Default for Rotation {
    fn default() -> Rotation {
        Rotation {
            revision: None,
            overlap: overlap_default(),
        }
    }
}

/// Certificate for public names, for example from a public CA.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ServingCertificate {
    /// Secret of type kubernetes.io/tls. Nodes reload it without a restart.
    pub secret: SecretRef,
}

/// A Secret in the namespace of the ImCluster.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct SecretRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// A key of a Secret in the namespace of the ImCluster.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct SecretKey {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key within the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// Authentication of clients. Nodes reload changed keys without a restart.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("has(self.jwks) || has(self.apiKeys) || (has(self.issuers) && size(self.issuers) > 0)").message("spec.auth needs jwks, issuers or apiKeys"),
    validation = Rule::new("!has(self.issuers) || (size(self.issuers) == 1 && !has(self.jwks)) || self.issuers.all(one, has(one.userPrefix))").message("spec.auth.issuers: each needs a userPrefix if there are several, or spec.auth.jwks; an empty one shares the users without a prefix"),
    validation = Rule::new("has(self.jwks) || (!has(self.issuer) && !has(self.audience))").message("spec.auth.issuer and spec.auth.audience need spec.auth.jwks: they restrict tokens")
)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// JWKS document with the keys that sign client tokens (JWT).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks: Option<SecretKey>,
    /// Claim that names the user in the tokens of jwks. If unset: sub.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub user_claim: Option<String>,
    /// Required issuer of the tokens of jwks. If unset: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub issuer: Option<String>,
    /// Required audience of the tokens of jwks. If unset: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub audience: Option<String>,
    /// Identity providers, and other issuers of client tokens. A change restarts the nodes one by
    /// one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["issuer"]))]
    pub issuers: Vec<TokenIssuer>,
    /// Allowed clock difference when the nodes check a token's times. If unset: the node's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub clock_skew: Option<Duration>,
    /// List of API keys for your backend (TOML: name, digest of the secret, scopes). A key with
    /// console_roles signs in to the web console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_keys: Option<SecretKey>,
}

/// An issuer of client tokens. Without jwks and jwksUrl, the nodes find its keys by OpenID Connect
/// Discovery.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(
    validation = Rule::new("has(self.jwks) || has(self.jwksUrl) || self.issuer.startsWith('https://')").message("spec.auth.issuers: discovery needs an issuer with https://; or set jwksUrl or jwks"),
    validation = Rule::new("!has(self.jwks) || (!has(self.jwksUrl) && !has(self.ca) && !has(self.refreshInterval))").message("spec.auth.issuers: jwks cannot be used with jwksUrl, ca or refreshInterval")
)]
#[serde(rename_all = "camelCase")]
pub struct TokenIssuer {
    /// The iss of its tokens, such as the URL of a realm in Keycloak.
    #[schemars(length(min = 1, max = 255))]
    pub issuer: String,
    /// The aud of its tokens must contain one of these.
    #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 255)))]
    pub audiences: Vec<String>,
    /// Claim that names the user. If unset: sub.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub user_claim: Option<String>,
    /// Text before the IDs of its users: a name and a colon, or empty. Issuers with the same prefix
    /// share their users. After a change, its users have new accounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([A-Za-z0-9._-]+:)?$"), length(max = 32))]
    pub user_prefix: Option<String>,
    /// JWKS document with its keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks: Option<SecretKey>,
    /// URL of its keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://[^\s]+$"), length(max = 2048))]
    pub jwks_url: Option<String>,
    /// Certificates of private CAs (PEM) that the nodes trust for it, besides the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<SecretKey>,
    /// Interval at which the nodes fetch its keys, from 5s to 24h. If unset: the node's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = DURATION_PATTERN), length(max = 24))]
    pub refresh_interval: Option<Duration>,
    /// Its leaked keys, each by its kid or its JWK thumbprint. The nodes reject their tokens, and end
    /// the push targets, scheduled messages and invite codes that these have set up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 255)))]
    pub revoked_keys: Vec<String>,
}

/// Network access to the nodes.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPolicySettings {
    /// Creates a NetworkPolicy. Nodes can reach each other, and only the operator reaches the admin
    /// port. The client port, the metrics, and the ports of spec.web and spec.console are open to all.
    #[serde(default = "yes")]
    pub enabled: bool,
}

impl Default for NetworkPolicySettings {
    fn default() -> NetworkPolicySettings {
        NetworkPolicySettings { enabled: true }
    }
}
