//! Fetches the keys of identity providers, and keeps them on disk for a start during an outage.
//!
//! An *issuer* signs the tokens with which users log in. An identity provider publishes its public
//! keys as a key set (JWKS). The URL of that set is configured, or comes from the provider's OpenID
//! discovery document. The `Issuer` has the keys in memory and verifies the tokens.
//!
//! Owner of the state: one task for each issuer, so that none delays another. Invariants: a task
//! has one request in flight, and pauses for [`FETCH_INTERVAL_MIN`] between fetches. A fetch that
//! fails changes no key. No URL comes from a token.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use carillon_auth::issuers::{FETCH_INTERVAL_MIN, Issuer, RemoteKeys};
use carillon_clock as clock;
use carillon_http::{HttpClient, check_discovered_url, trusted_cas};
use carillon_metrics::{Counter, Family, Gauge, Registry, metrics};
use carillon_ports::security::Security;
use carillon_process::task;
use carillon_proto::admin::{Problem, ProblemKind, Severity};
use carillon_telemetry::failure_streak::FailureStreak;
use tokio::time::{Instant, sleep, timeout};

/// The directory of the fetched keys, in the data directory.
const DIRECTORY: &str = "token-keys";
/// Maximum age of the metrics. Changes alone are not enough: a reload of the security files can
/// replace keys, but announces no change while another file is invalid.
const EXPORT_INTERVAL_MAX: Duration = Duration::from_secs(60);

fn labels(issuer: &Issuer) -> [String; 1] {
    [issuer.name().to_owned()]
}

metrics! {
    struct Metrics {
        usable: Family<Gauge> = ("token_keys",
            "Keys that verify user tokens, by issuer", ["issuer"]);
        skipped: Family<Gauge> = ("token_keys_skipped",
            "Unusable keys in the key set of an issuer", ["issuer"]);
        fetches: Family<Counter> = ("token_key_fetches",
            "Attempts to fetch the keys of an issuer", ["issuer"]);
        failures: Family<Counter> = ("token_key_fetch_failures",
            "Attempts that could not fetch or store the keys of an issuer", ["issuer"]);
    }
}

impl Metrics {
    /// Exports the numbers of keys, and logs unusable ones. Runs until the node stops.
    async fn watch_keys(self, security: Arc<Security>) {
        let mut changes = security.watch_changes();
        let mut logged: Vec<Option<String>> = vec![None; security.issuers().len()];
        loop {
            for (issuer, logged) in security.issuers().iter().zip(&mut logged) {
                let (usable, skipped) = issuer.key_counts();
                self.usable.with(labels(issuer)).set(usable as i64);
                self.skipped.with(labels(issuer)).set(skipped as i64);
                let found = issuer.key_problem();
                if let Some(problem) = found.as_deref().filter(|_| found != *logged) {
                    tracing::warn!(problem, "cannot use all token keys");
                }
                *logged = found;
            }
            // A change and the timeout both start the next export.
            let _ = timeout(EXPORT_INTERVAL_MAX, changes.changed()).await;
        }
    }
}

/// The fetchers of all issuers whose keys are at a URL.
pub(super) struct KeyFetchers {
    security: Arc<Security>,
    all: Vec<Arc<KeyFetcher>>,
    metrics: Metrics,
}

impl KeyFetchers {
    /// Checks the CA files, and gives the issuers the keys from before this start.
    pub fn open(
        security: &Arc<Security>,
        data_dir: &Path,
        registry: &mut Registry,
    ) -> anyhow::Result<Self> {
        check_issuers(security)?;
        let metrics = Metrics::register(registry);
        let mut all = Vec::new();
        for issuer in security.issuers() {
            let Some(remote) = issuer.remote() else {
                continue;
            };
            let fetcher = KeyFetcher {
                issuer: issuer.clone(),
                remote: remote.clone(),
                cache: data_dir.join(DIRECTORY).join(issuer.cache_name()),
                streak: FailureStreak::default(),
                fetches: metrics.fetches.with(labels(issuer)),
                failures: metrics.failures.with(labels(issuer)),
            };
            if let Err(error) = fetcher.load_cache() {
                tracing::warn!(issuer = issuer.name(), %error, "cannot read the stored token keys");
            }
            all.push(Arc::new(fetcher));
        }
        Ok(Self {
            security: security.clone(),
            all,
            metrics,
        })
    }

    /// Starts the tasks, which run until the node stops.
    pub fn spawn(&self) {
        task::spawn(self.metrics.clone().watch_keys(self.security.clone()));
        for fetcher in &self.all {
            task::spawn(fetcher.clone().run(self.security.clone()));
        }
    }

    /// The failing fetches, and the key sets with unusable keys.
    pub fn problems(&self) -> Vec<Problem> {
        let failed = self.all.iter().filter_map(|fetcher| fetcher.problem());
        let issuers = self.security.issuers().iter();
        let unusable = issuers.filter_map(|issuer| issuer.key_problem());
        let action = "correct the key set, or remove these keys from it; the nodes read it again";
        let kind = ProblemKind::TokenKeyUnusable;
        let unusable = unusable.map(|what| Problem::new(kind, Severity::Warning, what, action));
        failed.chain(unusable).collect()
    }
}

/// Checks the CA files of the issuers, and returns what is wrong with their current keys. It asks
/// no identity provider.
///
/// # Errors
/// If a CA file cannot be used.
pub fn check_issuers(security: &Security) -> anyhow::Result<Vec<String>> {
    let issuers = security.issuers();
    for remote in issuers.iter().filter_map(|issuer| issuer.remote()) {
        client(remote)?;
    }
    let problems = issuers.iter().filter_map(|issuer| issuer.key_problem());
    Ok(problems.collect())
}

/// A client for one fetch, because the CA file may change.
fn client(remote: &RemoteKeys) -> anyhow::Result<HttpClient> {
    trusted_cas("auth.issuers", remote.ca_file.as_deref()).map(HttpClient::new)
}

/// A URL from a discovery document, and when it was read.
type Discovered = Option<(String, Instant)>;

struct KeyFetcher {
    issuer: Arc<Issuer>,
    remote: RemoteKeys,
    /// The file with the last key set.
    cache: PathBuf,
    streak: FailureStreak,
    fetches: Counter,
    failures: Counter,
}

impl KeyFetcher {
    async fn run(self: Arc<Self>, security: Arc<Security>) {
        let mut discovered = None;
        loop {
            self.fetches.inc();
            let fetched = self.fetch(&security, &mut discovered).await;
            if let Err(error) = &fetched {
                self.failures.inc();
                // The provider may have moved its keys.
                discovered = None;
                // Log only the first failure after a success.
                if !self.streak.has_begun() {
                    let (issuer, error) = (self.issuer.name(), format!("{error:#}"));
                    tracing::warn!(issuer, error, "cannot refresh token keys; will retry");
                }
            }
            self.streak.record(&fetched);

            // A token with an unknown key demands an early fetch. Any caller can send one, so the
            // minimum pause comes first. A failed fetch is retried directly after that pause.
            sleep(FETCH_INTERVAL_MIN).await;
            if fetched.is_ok() {
                let rest = self
                    .remote
                    .refresh_interval
                    .saturating_sub(FETCH_INTERVAL_MIN);
                let _ = timeout(rest, self.issuer.wait_for_demand()).await;
            }
        }
    }

    async fn fetch(
        self: &Arc<Self>,
        security: &Security,
        discovered: &mut Discovered,
    ) -> anyhow::Result<()> {
        let fetcher = self.clone();
        let client = task::run_blocking(move || client(&fetcher.remote)).await??;
        let url = self.jwks_url(&client, discovered).await?;
        // A token with an unknown key is only pending, not invalid, if it is newer than this time.
        // The set may lack a key that was published during the request, so its start counts.
        let began_at_s = u64::try_from(clock::now().0 / 1_000).unwrap_or(0);
        let text = client.get(&url).await?;
        let is_changed = self.issuer.set_keys(&text, Some(began_at_s));
        if is_changed.with_context(|| format!("cannot use {url}"))? {
            let (issuer, keys) = (self.issuer.name(), self.issuer.key_names());
            tracing::info!(issuer, keys, "fetched new token keys");
            security.announce_change();
        }

        // The keys are in use now, even if they cannot be stored. An invalid set is never stored.
        let fetcher = self.clone();
        let stored = task::run_blocking(move || fetcher.store(&text)).await?;
        stored.with_context(|| format!("cannot write {}", self.cache.display()))
    }

    /// The URL of the key set: the configured one, or that of a recent discovery document.
    async fn jwks_url(
        &self,
        client: &HttpClient,
        discovered: &mut Discovered,
    ) -> anyhow::Result<String> {
        if let Some(url) = &self.remote.jwks_url {
            return Ok(url.clone());
        }
        if let Some((url, read_at)) = discovered.as_ref()
            && read_at.elapsed() < self.remote.refresh_interval
        {
            return Ok(url.clone());
        }

        let (source, read_at) = (self.issuer.discovery_url(), Instant::now());
        let document = client.get(&source).await?;
        let url = self.issuer.discovered_jwks_url(&document);
        let url = url.with_context(|| format!("cannot use {source}"))?;
        check_discovered_url(&source, &url)?;
        *discovered = Some((url.clone(), read_at));
        Ok(url)
    }

    /// Gives the issuer the stored keys, if there are any.
    fn load_cache(&self) -> anyhow::Result<()> {
        match fs::read(&self.cache) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // `None`: the age of these keys is unknown, so any unknown key may be a newer one.
            text => _ = self.issuer.set_keys(&text?, None)?,
        }
        Ok(())
    }

    /// Stores the key set durably, so that a removed key does not return after a power cut.
    fn store(&self, text: &[u8]) -> io::Result<()> {
        if fs::read(&self.cache).is_ok_and(|stored| stored == text) {
            return Ok(());
        }
        let directory = self.cache.parent().unwrap_or(Path::new(DIRECTORY));
        carillon_log::directory::create(directory)?;
        let new = self.cache.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(text)?;
        file.sync_all()?;
        fs::rename(new, &self.cache)?;
        carillon_log::directory::sync(directory)
    }

    fn problem(&self) -> Option<Problem> {
        let error = self.streak.error()?;
        let (severity, effect) = match self.issuer.key_counts() {
            (0, _) => (Severity::Critical, "none of its users can log in"),
            _ => (Severity::Warning, "the previous ones stay valid"),
        };
        let name = self.issuer.name();
        let message = format!("the keys of {name} cannot be refreshed, and {effect}: {error}");
        let action =
            "check the identity provider, the network to it, and its entry in auth.issuers";
        let kind = ProblemKind::TokenKeyFetchFailed;
        Some(Problem::new(kind, severity, message, action))
    }
}
