//! The links with which operators sign in to the console of this node. `carillon console` asks for a link
//! with the operator's certificate, and the browser exchanges the link's token for a session.
//!
//! Owner of the state: [`ConsoleLinks`]. The links are only in this node's memory, so they need no
//! quorum. Invariant: a link signs in at most once.

use std::collections::VecDeque;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_auth::api_keys::random_token;
use carillon_auth::caller::Caller;
use carillon_auth::console::{ConsoleRole, ConsoleSession, Login, token_digest};
use carillon_auth::identity::Role;
use carillon_config::Config;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a link is valid.
pub const LINK_TTL: Duration = Duration::from_secs(60);
/// Maximum number of unused links of one name. A further one replaces the oldest, so that no caller
/// can displace the links of others.
const LINKS_PER_NAME_MAX: usize = 16;
/// An admin's certificate can read the audit log, too.
const OF_ADMINS: &[ConsoleRole] = &[ConsoleRole::Admin, ConsoleRole::Auditor];

struct Link {
    /// The hash of the token. The node does not keep the token itself.
    digest: String,
    expires_at: Instant,
    session: ConsoleSession,
}

/// The unused links of this node.
pub struct ConsoleLinks {
    /// The address of this node's console; `None` if it has none.
    url: Option<String>,
    unused: Mutex<VecDeque<Link>>,
}

impl ConsoleLinks {
    pub(crate) fn new(config: &Config) -> Self {
        let url = config.listen.console.map(|listen| {
            let scheme = config.tls.as_ref().map_or("http", |_| "https");
            // The certificate names the host at which clients reach this node.
            let client = config.client_address();
            let host = client.rsplit_once(':').map(|(host, _)| host);

            // A browser cannot open an unspecified address such as `0.0.0.0`.
            match host.filter(|_| listen.ip().is_unspecified()) {
                Some(host) => format!("{scheme}://{host}:{}", listen.port()),
                None => format!("{scheme}://{listen}"),
            }
        });
        let unused = Mutex::default();
        Self { url, unused }
    }

    /// Creates a link with the rights of the caller. Returns the address of the console, and the
    /// link's token. In development mode the token is empty.
    ///
    /// # Errors
    /// If this node has no console, or the caller is no operator.
    pub fn create(&self, caller: &Caller) -> Result<(String, String), Failure> {
        let Some(url) = self.url.clone() else {
            let message = "this node has no console; set listen.console, or spec.console";
            return Err(Failure::new(Reason::NotSupported, message));
        };
        let roles = match caller {
            // Development mode, where the console needs no session.
            Caller::Anyone => return Ok((url, String::new())),
            // A local caller needs no certificate, and has the rights of an admin.
            Caller::Local => OF_ADMINS,
            Caller::Operator(owner) if owner.role == Role::Admin => OF_ADMINS,
            Caller::Operator(owner) if owner.role == Role::Viewer => &[ConsoleRole::Viewer],
            _ => {
                let message = "a link needs the certificate of an admin or a viewer";
                return Err(Failure::new(Reason::NotAllowed, message));
            }
        };
        let name = caller.name().unwrap_or_default();
        let token = random_token().map_err(|error| Failure::internal(error.to_string()))?;
        let (mut unused, now) = (self.unused.lock(), Instant::now());
        unused.retain(|link| link.expires_at > now);
        let is_own = |link: &Link| link.session.name == name;
        if unused.iter().filter(|link| is_own(link)).count() >= LINKS_PER_NAME_MAX
            && let Some(oldest) = unused.iter().position(is_own)
        {
            unused.remove(oldest);
        }
        unused.push_back(Link {
            digest: token_digest(&token),
            expires_at: now + LINK_TTL,
            // The user id is empty, because only a session with the agent role has one.
            session: ConsoleSession::new(Login::Link, name, "", roles),
        });
        Ok((url, token))
    }

    /// Uses up a link, and returns its session.
    ///
    /// # Errors
    /// If the link is unknown, used or expired.
    pub fn redeem(&self, token: &str) -> Result<ConsoleSession, Failure> {
        let (digest, mut unused) = (token_digest(token), self.unused.lock());
        let index = unused.iter().position(|link| link.digest == digest);
        let link = index.and_then(|index| unused.remove(index));
        let link = link.filter(|link| link.expires_at > Instant::now());
        link.map(|link| link.session).ok_or_else(|| {
            let message = "the link is used, has expired, or belongs to another node; run \
                           carillon console again";
            Failure::new(Reason::CredentialInvalid, message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn link_works_once_and_for_a_minute() {
        let links = ConsoleLinks {
            url: Some("https://node".to_owned()),
            unused: Mutex::default(),
        };
        let create = || links.create(&Caller::Local).expect("a link").1;
        let tokens: Vec<String> = (0..=LINKS_PER_NAME_MAX).map(|_| create()).collect();
        links.redeem(&tokens[0]).expect_err("replaced");
        assert_eq!(links.redeem(&tokens[1]).expect("valid").roles, OF_ADMINS);
        links.redeem(&tokens[1]).expect_err("used");
        tokio::time::advance(LINK_TTL).await;
        links.redeem(&tokens[2]).expect_err("expired");
    }
}
