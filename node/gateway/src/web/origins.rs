//! The web origins whose pages may call this node.
//!
//! A browser names the calling page in the header `Origin`. The web port rejects all origins that
//! `web.origins` does not list. Otherwise any site could use its visitors' browsers to reach a node
//! in their private network.

use http::{HeaderMap, HeaderValue, header};

/// Hosts of a developer's own pages.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];

/// The web origins that may call this node.
pub struct Origins {
    named: Vec<String>,
    /// Also allows pages of this machine. True in development mode, where other machines have no
    /// access.
    local: bool,
}

impl Origins {
    /// `named` are the allowed origins, as browsers send them.
    pub fn new(named: &[String], local: bool) -> Self {
        Self {
            named: named.to_vec(),
            local,
        }
    }

    /// Whether this is development mode.
    pub(super) fn local(&self) -> bool {
        self.local
    }

    /// Returns the origin of a request if it is not allowed. Clients other than browsers send none.
    pub(super) fn disallowed_origin<'a>(&self, headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
        headers
            .get(header::ORIGIN)
            .filter(|origin| !self.has(origin))
    }

    /// Whether an origin is allowed.
    pub fn has(&self, origin: &HeaderValue) -> bool {
        let Ok(origin) = origin.to_str() else {
            return false;
        };
        self.named.iter().any(|named| named == origin) || (self.local && is_local(origin))
    }
}

fn is_local(origin: &str) -> bool {
    let uri = origin.parse::<http::Uri>().ok();
    let host = uri.as_ref().and_then(http::Uri::host);
    host.is_some_and(|host| LOCAL.contains(&host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_configured_and_local_development_origins_are_allowed() {
        let named = ["https://chat.example.com".to_owned()];
        let has =
            |local, origin| Origins::new(&named, local).has(&HeaderValue::from_static(origin));
        for local in [false, true] {
            assert!(has(local, "https://chat.example.com"));
            assert_eq!(has(local, "http://localhost:5173"), local);
            assert_eq!(has(local, "http://127.0.0.1:7301"), local);
            assert_eq!(has(local, "http://[::1]:80"), local);
            for other in [
                "null",
                "https://chat.example.com.evil.example",
                "http://chat.example.com",
                "https://localhost.evil.example",
                "http://evil.example/localhost",
            ] {
                assert!(!has(local, other), "{other}");
            }
        }
    }
}
