//! `[web]`: access for browsers.
//!
//! The node compares the `Origin` header of a browser with `origins`. An entry in another spelling
//! would never match, so validation rejects it at the start.

use http::Uri;
use serde::Deserialize;

use crate::ConfigError;

/// Access for browsers at `listen.web`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebConfig {
    /// Origins of the pages that may connect, such as `https://chat.example.com`, or
    /// `capacitor://localhost` for a packaged app. Default: none; in development mode also pages of
    /// the same machine.
    #[serde(default)]
    pub origins: Vec<String>,
}

impl WebConfig {
    pub(super) fn validate(&self, is_listening: bool) -> Result<(), ConfigError> {
        let invalid = |problem| {
            let field = "web.origins";
            Err(ConfigError::Invalid { field, problem })
        };
        if !self.origins.is_empty() && !is_listening {
            return invalid("needs listen.web, where browsers connect".to_owned());
        }
        match self.origins.iter().find(|origin| !is_origin(origin)) {
            None => Ok(()),
            Some(wrong) => invalid(format!(
                "{wrong:?} is not an origin: use a scheme and a host in lower case, a port unless it is the default, and \
                 nothing after it, as in https://chat.example.com"
            )),
        }
    }
}

/// Whether the text has the form in which browsers send origins. Others would never match.
pub(crate) fn is_origin(text: &str) -> bool {
    let Ok(uri) = text.parse::<Uri>() else {
        return false;
    };
    let (Some(scheme), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
        return false;
    };
    let usual = match scheme {
        "http" => Some(80),
        "https" => Some(443),
        // Browsers send `null` for files, and the scheme of the page for WebSockets.
        "file" | "ftp" | "ws" | "wss" => return false,
        // Packaged apps and browser extensions have schemes of their own.
        _ => None,
    };
    // Browsers omit the default port, and send no user name. Wildcards are not supported.
    let has_usual_port = usual.is_some() && authority.port_u16() == usual;
    let is_named = !has_usual_port && !authority.as_str().contains(['@', '*']);
    // The comparison rejects upper case, and anything after the port, even a slash.
    is_named && text == format!("{scheme}://{authority}").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_must_have_the_form_that_browsers_send() {
        for origin in [
            "https://chat.example.com",
            "http://localhost:5173",
            "https://[::1]:8443",
            "capacitor://localhost",
            "tauri://localhost",
            "chrome-extension://abcdefghijklmnop",
        ] {
            assert!(is_origin(origin), "{origin}");
        }
        for wrong in [
            "",
            "*",
            "null",
            "chat.example.com",
            "https://chat.example.com/",
            "https://chat.example.com/app",
            "https://Chat.example.com",
            "https://chat.example.com:443",
            "ftp://chat.example.com",
            "wss://chat.example.com",
            "https://*.example.com",
            "capacitor://localhost/",
            "https://me@chat.example.com",
        ] {
            assert!(!is_origin(wrong), "{wrong}");
        }
        let config = WebConfig {
            origins: vec!["https://chat.example.com".to_owned()],
        };
        assert!(config.validate(true).is_ok());
        assert!(config.validate(false).is_err());
    }
}
