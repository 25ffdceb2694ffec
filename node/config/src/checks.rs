//! Validation of a configuration.
//!
//! `Config::load` calls `validate` after parsing, so a node never starts with values that would
//! fail later. This file checks the rules between sections, and the sections without a validation
//! of their own. A *founder* is one of the nodes that create the cluster. A *joiner* has a section
//! `[join]`, and gets its id from an existing cluster.

use std::time::Duration;

use carillon_control::map::{NODE_TEXT_BYTES_MAX, SHARDS_MAX};
use carillon_control::placement::{REPLICATION_FACTOR_MAX, WEIGHT_MAX};

use crate::{Config, ConfigError, Join, Mode};

/// A smaller memtable would be flushed continuously.
const MEMTABLE_BYTES_MIN: u64 = 512 << 10;
/// A disk with a lower rate cannot keep up with any cluster.
const COMPACTION_RATE_BYTES_PER_S_MIN: u64 = 8_000_000;
/// With a smaller queue, every large message would overflow it, and make the client read its missed
/// messages again (`Resync`).
const SESSION_QUEUE_BYTES_MIN: u64 = 64 << 10;
/// Minimum of heartbeats and timeouts. A shorter one would expire during ordinary network delays.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);
/// The shortest deadline of erasures. No cluster rewrites its files sooner.
const ERASURE_DEADLINE_MIN: Duration = Duration::from_secs(10);
/// Minimum of a caller's budget of bytes: the largest response must fit, also as JSON.
const BUDGET_BYTES_MIN: u64 = 8 << 20;
/// Minimum of `clients.inbox_ttl`, unless it is 0.
const INBOX_TTL_MIN: Duration = Duration::from_secs(1);
const INBOX_TTL_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

const SCRUB_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The claims of OpenID Connect and of Entra ID that users, or their own admins, can usually change.
const CHOSEN_CLAIMS: [&str; 8] = [
    "preferred_username",
    "upn",
    "unique_name",
    "nickname",
    "name",
    "given_name",
    "family_name",
    "username",
];

impl Config {
    /// Checks the fields of a node that creates the cluster.
    fn validate_founder(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        if self.node_id == 0 {
            let problem = "is missing or 0: set an ID from 1, or join a cluster with a \
                           [join] section";
            return invalid("node_id", problem.into());
        }
        if !self
            .initial_peers
            .iter()
            .any(|peer| peer.node_id == self.node_id)
        {
            return invalid(
                "initial_peers",
                format!("does not name this node, {}", self.node_id),
            );
        }
        let mut ids: Vec<u64> = self.initial_peers.iter().map(|peer| peer.node_id).collect();
        ids.sort_unstable();
        if let Some(twice) = ids.windows(2).find(|pair| pair[0] == pair[1]) {
            return invalid("initial_peers", format!("names node {} twice", twice[0]));
        }

        // The list is not empty, because it names this node. It is sorted, so a 0 comes first.
        if ids[0] == 0 {
            return invalid(
                "initial_peers",
                "has a node_id 0, but IDs begin at 1".into(),
            );
        }

        if let Some(shards) = self.cluster.shards
            && !(1..=SHARDS_MAX).contains(&shards)
        {
            return invalid(
                "cluster.shards",
                format!("is {shards}, must be 1 to {SHARDS_MAX}"),
            );
        }
        let factor = self.cluster.replication_factor;
        if !(1..=REPLICATION_FACTOR_MAX).contains(&factor) {
            return invalid(
                "cluster.replication_factor",
                format!("is {factor}, must be 1 to {REPLICATION_FACTOR_MAX}"),
            );
        }
        Ok(())
    }

    /// Checks that the initial peers can create the cluster. A node of an existing cluster skips
    /// this, because the cluster settings have the replication factor then.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] if there are fewer initial peers than replicas.
    pub fn validate_new_cluster(&self) -> Result<(), ConfigError> {
        let (factor, peers) = (self.cluster.replication_factor, self.initial_peers.len());
        if self.join.is_none() && factor as usize > peers {
            return Err(ConfigError::Invalid {
                field: "cluster.replication_factor",
                problem: format!("is {factor}, must be at most the {peers} initial peers"),
            });
        }
        Ok(())
    }

    /// Checks the rules of development mode: no other machine may reach a node without
    /// authentication, unless the configuration asks for it.
    fn validate_development(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        if self.tls.is_some() {
            let problem = "is not used in development mode: start the node without --dev, or \
                           remove the section";
            return invalid("tls", problem.into());
        }

        // `expose_dev` opens only the ports for clients and browsers, never those for nodes and
        // operators.
        let unless_exposed =
            |address: Option<std::net::SocketAddr>| address.filter(|_| !self.listen.expose_dev);
        for (field, address) in [
            ("listen.client", unless_exposed(Some(self.listen.client))),
            ("listen.peer", Some(self.listen.peer)),
            ("listen.admin", self.listen.admin),
            ("listen.web", unless_exposed(self.listen.web)),
            ("listen.console", unless_exposed(self.listen.console)),
        ] {
            if let Some(address) = address.filter(|address| !address.ip().is_loopback()) {
                let problem = format!(
                    "{address} is not a loopback address, and development mode (--dev) has \
                     neither encryption nor authentication"
                );
                return invalid(field, problem);
            }
        }
        Ok(())
    }

    fn validate_production(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        if self.tls.is_none() {
            let problem = "is missing: a node needs certificates; start it with --dev to \
                           try it on this machine without them";
            return invalid("tls", problem.into());
        }
        if self.listen.expose_dev {
            let problem = "is only for development mode (--dev): remove it";
            return invalid("listen.expose_dev", problem.into());
        }
        if !carillon_auth::identity::is_name(&self.cluster_name) {
            let problem = "must be letters, digits, '.', '_' and '-': it is part of the \
                           URI in certificates";
            return invalid("cluster_name", problem.into());
        }
        Ok(())
    }

    fn validate_public_addresses(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        if self.advertise.public_web.is_some() && self.listen.web.is_none() {
            let problem = "needs listen.web, where browsers connect";
            return invalid("advertise.public_web", problem.into());
        }

        // Clients get this text, so it may have only the characters of a host and a port.
        let is_valid = |address: &str| {
            address.len() <= NODE_TEXT_BYTES_MAX
                && address
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte))
                && address
                    .parse::<http::uri::Authority>()
                    .is_ok_and(|parsed| !parsed.host().is_empty() && parsed.port_u16().is_some())
        };
        for (field, address) in [
            ("advertise.public_client", &self.advertise.public_client),
            ("advertise.public_web", &self.advertise.public_web),
        ] {
            if let Some(address) = address.as_deref().filter(|address| !is_valid(address)) {
                let problem = format!("is {address:?}, must be HOST:PORT without a scheme");
                return invalid(field, problem);
            }
        }
        Ok(())
    }

    /// A *tenant* is one customer of an app: the part of a user's id before the separator.
    /// `tenancy()` has no separator if the configured character is not allowed.
    pub(crate) fn validate_tenants(&self) -> Result<(), ConfigError> {
        let Some(separator) = self.cluster.tenant_separator else {
            return Ok(());
        };
        let has_email_ids = self.tenant_claims().any(|claim| claim == "email");
        let problem = if self.cluster.tenancy().separator().is_none() {
            format!("is {separator:?}, must be '.', '_' or '-'")
        } else if has_email_ids {
            "cannot be used with user_claim = \"email\": users would choose their tenant with \
             their address; use a claim that your application assigns, or give the issuer a \
             user_prefix that begins with its tenant"
                .to_owned()
        } else {
            return Ok(());
        };
        let field = "cluster.tenant_separator";
        Err(ConfigError::Invalid { field, problem })
    }

    /// The claims whose values begin with the tenant, because no `user_prefix` fixes it.
    fn tenant_claims(&self) -> impl Iterator<Item = &str> {
        let tenancy = self.cluster.tenancy();
        self.auth.iter().flat_map(move |auth| {
            let open = auth.issuers.iter().filter(move |issuer| {
                let prefix = issuer.user_prefix.as_deref().unwrap_or_default();
                tenancy.id_of(prefix).is_none()
            });
            let claims = open.filter_map(|issuer| issuer.user_claim.as_deref());
            claims.chain([auth.user_claim.as_str()])
        })
    }

    /// The settings of tokens that may put users into another tenant than their operator expects.
    pub fn tenant_warnings(&self) -> Vec<String> {
        let Some(separator) = self.cluster.tenant_separator else {
            return Vec::new();
        };
        let chosen = self
            .tenant_claims()
            .filter(|claim| CHOSEN_CLAIMS.contains(claim));
        let mut warnings = Vec::from_iter(chosen.map(|claim| {
            format!(
                "users may choose their tenant with the claim {claim}: use a claim that your \
                 application assigns, or give the issuer a user_prefix that begins with its tenant"
            )
        }));
        let issuers = self.auth.iter().flat_map(|auth| &auth.issuers);
        for prefix in issuers.filter_map(|issuer| issuer.user_prefix.as_deref()) {
            if let Some((tenant, rest)) = prefix.split_once(separator)
                && rest.contains(separator)
            {
                warnings.push(format!(
                    "the users with the user_prefix {prefix} are of the tenant {tenant}, which ends \
                     at the first '{separator}': give each customer a name without that character"
                ));
            }
        }
        warnings
    }

    fn validate_tracing(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        let ratio = self.tracing.sample_ratio;
        if !(0.0..=1.0).contains(&ratio) {
            let problem = format!("is {ratio}, must be 0 to 1");
            return invalid("tracing.sample_ratio", problem);
        }
        let Some(endpoint) = &self.tracing.otlp_endpoint else {
            return Ok(());
        };
        let uri: Option<http::Uri> = endpoint.parse().ok();
        match uri.as_ref().and_then(http::Uri::scheme_str) {
            Some("http") => Ok(()),
            Some("https") => {
                let problem = "uses https, which nodes do not support for traces: run a \
                               collector on this machine or in its network, and let it \
                               encrypt the export";
                invalid("tracing.otlp_endpoint", problem.into())
            }
            _ => invalid(
                "tracing.otlp_endpoint",
                "must be http://HOST:PORT, often port 4317".to_owned(),
            ),
        }
    }

    fn validate_webhooks(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        let Some(webhooks) = &self.webhooks else {
            return Ok(());
        };

        // No events are valid if the section only configures the review of messages.
        if webhooks.events.is_empty() && webhooks.review.is_none() {
            let problem = "is empty: remove the field for the default events, or the whole section";
            return invalid("webhooks.events", problem.into());
        }
        let review = webhooks.review.as_ref();
        if review.is_some_and(|review| review.kinds.is_empty()) {
            let problem = "is empty: remove the field to review messages, or the whole section";
            return invalid("webhooks.review.kinds", problem.into());
        }

        let urls = [
            ("webhooks.url", Some(&webhooks.url)),
            ("webhooks.review.url", review.map(|review| &review.url)),
        ];
        for (field, url) in urls {
            let uri: Option<http::Uri> = url.and_then(|url| url.parse().ok());
            let scheme = uri.as_ref().and_then(http::Uri::scheme_str);
            // The message recommends https, but http is accepted, too.
            if url.is_some() && !matches!(scheme, Some("http" | "https")) {
                return invalid(field, "must be https://HOST/PATH".to_owned());
            }
            let authority = uri.as_ref().and_then(http::Uri::authority);
            if authority.is_some_and(|authority| authority.as_str().contains('@')) {
                let problem = "has a user, which is not sent: remove it, and verify the signature";
                return invalid(field, problem.into());
            }
        }

        let timeouts = [
            ("webhooks.timeout", Some(webhooks.timeout)),
            (
                "webhooks.review.timeout",
                review.map(|review| review.timeout),
            ),
        ];
        for (field, timeout) in timeouts {
            if let Some(timeout) = timeout.filter(|timeout| *timeout < TIMEOUT_MIN) {
                let problem = format!("is {timeout:?}, must be at least {TIMEOUT_MIN:?}");
                return invalid(field, problem);
            }
        }
        Ok(())
    }

    /// Checks the fields of a node that joins an existing cluster.
    fn validate_joiner(&self, join: &Join) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        if self.node_id != 0 || !self.initial_peers.is_empty() {
            let problem = "cannot be used with node_id or initial_peers: the cluster \
                               assigns the ID of a node that joins";
            return invalid("join", problem.into());
        }
        if join.peers.is_empty() {
            return invalid(
                "join.peers",
                "is empty: set the peer address of a node of the cluster".into(),
            );
        }
        if join.token.is_empty() {
            let problem = "is empty: set it to the output of `carillon admin join-token`";
            return invalid("join.token", problem.into());
        }
        Ok(())
    }

    fn validate_placement(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        if !(1..=WEIGHT_MAX).contains(&self.placement.weight) {
            return invalid(
                "placement.weight",
                format!("is {}, must be 1 to {WEIGHT_MAX}", self.placement.weight),
            );
        }
        if self.placement.zone.len() > NODE_TEXT_BYTES_MAX {
            return invalid(
                "placement.zone",
                format!("must have at most {NODE_TEXT_BYTES_MAX} bytes"),
            );
        }
        Ok(())
    }

    /// Checks the minimums of sizes and counts.
    fn validate_sizes(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        for (field, value, min) in [
            (
                "store.memtable_bytes",
                self.store.memtable_bytes as u64,
                MEMTABLE_BYTES_MIN,
            ),
            (
                "store.compaction_rate_bytes_per_s",
                self.store.compaction_rate_bytes_per_s,
                COMPACTION_RATE_BYTES_PER_S_MIN,
            ),
            (
                "clients.session_queue_bytes_max",
                self.clients.session_queue_bytes_max as u64,
                SESSION_QUEUE_BYTES_MIN,
            ),
            (
                "clients.connections_max",
                self.clients.connections_max() as u64,
                1,
            ),
            (
                "clients.user_bytes_max",
                self.clients.user_bytes_max as u64,
                BUDGET_BYTES_MIN,
            ),
            (
                "clients.sessions_max",
                self.clients.sessions_max() as u64,
                1,
            ),
            (
                "clients.streams_per_user_max",
                self.clients.streams_per_user_max as u64,
                1,
            ),
        ] {
            if value < min {
                return invalid(field, format!("is {value}, must be at least {min}"));
            }
        }
        Ok(())
    }

    /// Checks the bounds of timeouts and intervals.
    fn validate_durations(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        for (field, value, min) in [
            ("clients.heartbeat", self.clients.heartbeat, TIMEOUT_MIN),
            (
                "clients.hello_timeout",
                self.clients.hello_timeout,
                TIMEOUT_MIN,
            ),
            (
                "clients.request_timeout",
                self.clients.request_timeout,
                TIMEOUT_MIN,
            ),
            (
                "clients.web_idle_timeout",
                self.clients.web_idle_timeout,
                TIMEOUT_MIN,
            ),
            (
                "clients.call_timeout",
                self.clients.call_timeout,
                TIMEOUT_MIN,
            ),
            (
                "store.scrub_interval",
                self.store.scrub_interval,
                SCRUB_INTERVAL_MIN,
            ),
            (
                "store.erasure_deadline",
                self.store.erasure_deadline,
                ERASURE_DEADLINE_MIN,
            ),
        ] {
            if value < min {
                return invalid(field, format!("is {value:?}, must be at least {min:?}"));
            }
        }

        let ttl = self.clients.inbox_ttl;
        if ttl != Duration::ZERO && !(INBOX_TTL_MIN..=INBOX_TTL_MAX).contains(&ttl) {
            let text = format!("is {ttl:?}, must be 1s to 10 years, or 0s for no limit");
            return invalid("clients.inbox_ttl", text);
        }
        Ok(())
    }

    fn validate_optional_sections(&self, mode: Mode) -> Result<(), ConfigError> {
        if let Some(media) = &self.media {
            media.validate(mode)?;
        }
        if let Some(search) = &self.search {
            search.validate()?;
        }
        if let Some(restore) = &self.restore {
            restore.validate(mode)?;
        }
        if let Some(ledger) = &self.ledger {
            ledger.validate(mode)?;
        }
        if let Some(archive) = &self.log_archive {
            archive.validate(mode)?;
        }
        if let Some(cold) = &self.cold {
            cold.validate(mode, self.clients.inbox_ttl)?;
        }
        Ok(())
    }

    /// Checks the fields of `[raft]` that decide how commands become log entries.
    fn validate_batching(&self) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        // Deliveries to inboxes may wait for this interval. A call that changes a conversation in a
        // user's list waits only a second for its delivery, so the interval must be far shorter.
        if self.raft.deferral_interval > Duration::from_millis(250) {
            return invalid("raft.deferral_interval", "must be at most 250ms".into());
        }
        if self.raft.entries_in_flight_max == 0 {
            return invalid("raft.entries_in_flight_max", "must be at least 1".into());
        }
        if !(4_096..=carillon_raft::ENTRY_BYTES_MAX).contains(&self.raft.entry_bytes_max) {
            return invalid(
                "raft.entry_bytes_max",
                format!("must be 4096 to {}", carillon_raft::ENTRY_BYTES_MAX),
            );
        }
        Ok(())
    }

    /// Validates all fields. The error names the first invalid one.
    pub(super) fn validate(&self, mode: Mode) -> Result<(), ConfigError> {
        let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
        match &self.join {
            Some(join) => self.validate_joiner(join)?,
            None => self.validate_founder()?,
        }
        self.validate_tenants()?;
        self.validate_placement()?;
        if self.cluster_name.is_empty() || self.cluster_name.len() > 64 {
            return invalid("cluster_name", "must have 1 to 64 bytes".into());
        }
        match mode {
            Mode::Production => self.validate_production()?,
            Mode::Development => self.validate_development()?,
        }

        if let Err(error) = self.raft.group_options().validate() {
            return invalid("raft", error.to_string());
        }
        self.validate_sizes()?;
        self.validate_durations()?;
        if let Err(error) = self.log.options(&self.data_dir).validate() {
            return invalid("log", error.to_string());
        }

        self.clock.validate()?;
        self.audit.validate()?;
        self.validate_tracing()?;
        self.validate_public_addresses()?;
        if let Some(auth) = &self.auth {
            auth.validate()?;
        }
        self.validate_webhooks()?;
        crate::push::validate(self.push.as_ref(), self.webhooks.as_ref())?;

        // Building these three validates them. The results are not needed here.
        self.clients.rate_limits()?;
        self.clients.consent_rules()?;
        self.clients.locked_fields()?;
        // The argument says whether the node listens at the section's port.
        self.web.validate(self.listen.web.is_some())?;
        self.console.validate(self.listen.console.is_some(), mode)?;

        self.validate_optional_sections(mode)?;
        self.validate_encryption()?;
        if let Err(error) = self.logging.env_filter() {
            return invalid("logging.filter", error.to_string());
        }
        self.validate_batching()
    }
}
