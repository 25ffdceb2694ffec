//! Browser access.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Lets browsers connect without gRPC: calls are HTTP requests with JSON, streams are WebSockets.
/// They use port `web` (7800) of the Service for clients. The port is encrypted, so an Ingress must
/// speak HTTPS to the nodes. A change restarts the nodes one by one.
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
}
