//! `spec.web` of an `ImCluster`: access for browsers, and the routes that lead to it from outside
//! of Kubernetes. The doc comments become the schema.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::security::SecretRef;

// A DNS name in lower case, without a wildcard. The lengths 253 and 63 below are the limits of
// Kubernetes for a DNS name and for one of its labels.
pub(super) const HOSTNAME_PATTERN: &str =
    r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$";

/// Lets browsers connect without gRPC: calls are HTTP requests with JSON, streams are WebSockets.
/// They use port `web` (7800) of the Service for clients. The port is encrypted, so a proxy must
/// speak HTTPS to the nodes. A change of the origins restarts the nodes one by one.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Web {
    /// Origins of the pages that may connect: scheme, host, and the port unless it is the default
    /// one, such as https://chat.example.com, or capacitor://localhost for a packaged app.
    #[schemars(
        length(min = 1, max = 64),
        inner(
            regex(pattern = r"^[a-z][a-z0-9+.-]*://[a-z0-9.-]+(:[0-9]{1,5})?$"),
            length(max = 255)
        )
    )]
    #[x_kube(validation = Rule::new("self.all(origin, !origin.matches('^(http://.*:80|https://.*:443)$'))").message("spec.web.origins must omit default ports (80, 443), as browsers do"))]
    #[x_kube(validation = Rule::new("self.all(origin, !origin.matches('^(file|ftp|ws|wss)://'))").message("spec.web.origins must have the scheme of the page, such as https"))]
    pub origins: Vec<String>,
    /// Creates an HTTPRoute and a BackendTLSPolicy. It needs the Gateway API 1.4 or later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<Route>,
    /// Creates an Ingress, with the annotations that ingress-nginx and HAProxy need.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ingress: Option<WebIngress>,
}

/// A route of the Gateway API.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Route {
    /// The name under which clients reach the cluster, such as api.chat.example.com.
    #[schemars(regex(pattern = HOSTNAME_PATTERN), length(max = 253))]
    pub hostname: String,
    /// The Gateways of the route.
    #[schemars(length(min = 1, max = 8))]
    pub parent_refs: Vec<GatewayRef>,
}

/// A Gateway, or one of its listeners.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct GatewayRef {
    /// Name of the Gateway.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Its namespace. If unset: that of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
    /// Name of the listener. If unset: all that allow the route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub section_name: Option<String>,
}

/// An Ingress.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct WebIngress {
    /// The name under which browsers reach the cluster, such as api.chat.example.com.
    #[schemars(regex(pattern = HOSTNAME_PATTERN), length(max = 253))]
    pub hostname: String,
    /// IngressClass. If unset: the default class of the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub class_name: Option<String>,
    /// Secret with the certificate for the hostname. If unset: the controller's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_secret: Option<SecretRef>,
    /// Further annotations. They replace the operator's of the same name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
}
