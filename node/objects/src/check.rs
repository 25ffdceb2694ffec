//! Tries the stores of a configuration, for `carillon-node --check-stores`.
//!
//! The stores are buckets or directories for old messages (the cold tier), backups, logs and
//! uploads. The check finds wrong credentials or endpoints before a node depends on them, and its
//! error names the remedy.
//!
//! The *ledger* lists the erasures and bans that a restore must apply again. The store of a restore
//! may belong to another cluster, so the check writes nothing there.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use carillon_config::{Config, address};
use futures_util::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _, RetryConfig};
use tokio::time::{Instant, timeout_at};

use crate::settings::{CA_FILE, CREDENTIALS_DIR, Sources};
use crate::{BACKUP_VARIABLES, COLD_VARIABLES, MEDIA_VARIABLES, open_with_retry};

/// Time limit for all requests to one store.
const STORE_TIMEOUT: Duration = Duration::from_secs(15);
/// Retries end well before [`STORE_TIMEOUT`], so that the error has the real cause.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRIES_MAX: usize = 2;
/// The credentials of the cold tier may be limited to this directory.
const SEGMENTS: &str = "segments";
const CONTENT: &str = "Written by carillon-node --check-stores. You can delete this object.\n";

/// Writes, reads, lists and deletes an object in each configured store. Only lists and reads in
/// `restore.store`.
///
/// # Errors
/// For the first store that fails: its field, the operation, the cause and the remedy.
pub async fn check_stores(config: &Config) -> anyhow::Result<()> {
    // Each list has prefixes of environment variables, and a later one overrides an earlier one. So
    // these stores use the cold tier's settings, unless they have their own.
    let backups = [COLD_VARIABLES, BACKUP_VARIABLES];
    if let Some(cold) = &config.cold {
        let mut check = Check::open("cold.store", &cold.store, &[COLD_VARIABLES])?;
        check.directory = check.directory.join(SEGMENTS);
        check.read_write().await?;
    }
    if let Some(archive) = &config.log_archive {
        let check = Check::open("log_archive.store", &archive.store, &backups)?;
        check.read_write().await?;
    }
    if let Some(ledger) = &config.ledger {
        let check = Check::open("ledger.store", &ledger.store, &backups)?;
        check.read_write().await?;
    }
    if let Some(media) = &config.media {
        let check = Check::open("media.store", &media.store, &[MEDIA_VARIABLES])?;
        check.read_write().await?;
    }
    if let Some(restore) = &config.restore {
        let check = Check::open("restore.store", &restore.store, &backups)?;
        check.read_only().await?;
    }
    Ok(())
}

/// The check of one store.
struct Check {
    field: &'static str,
    url: String,
    /// The prefix of the variables that are for this store only.
    purpose: &'static str,
    store: Arc<dyn ObjectStore>,
    directory: Path,
    deadline: Instant,
}

impl Check {
    fn open(field: &'static str, url: &str, purposes: &[&'static str]) -> anyhow::Result<Self> {
        let retry = RetryConfig {
            max_retries: RETRIES_MAX,
            retry_timeout: RETRY_TIMEOUT,
            ..RetryConfig::default()
        };
        let opened = open_with_retry(url, Sources::new(purposes), retry);
        let (store, directory) = opened.with_context(|| format!("{field}: cannot open {url}"))?;
        Ok(Self {
            field,
            url: url.to_owned(),
            purpose: purposes.last().copied().unwrap_or_default(),
            store,
            directory,
            deadline: Instant::now() + STORE_TIMEOUT,
        })
    }

    async fn read_write(&self) -> anyhow::Result<()> {
        // The nodes look only at the subdirectories here, so they never see this object.
        let name = format!("_check-{:016x}", rand::random::<u64>());
        let path = self.directory.clone().join(name);
        let write = self.store.put(&path, CONTENT.into());
        self.run("write to", write).await?;
        let read = async { self.store.get(&path).await?.bytes().await };
        let read = self.run("read from", read).await;
        let listed = self.first_object().await;
        // Also after a failure, to leave nothing behind.
        let deleted = self.run("delete from", self.store.delete(&path)).await;
        ensure!(
            read? == CONTENT.as_bytes(),
            "{}: {} returned other bytes than were written; check the endpoint and any proxy",
            self.field,
            self.url
        );
        listed.and(deleted)
    }

    async fn read_only(&self) -> anyhow::Result<()> {
        // An empty store passes: this checks the access, and not whether a backup exists.
        let Some(path) = self.first_object().await? else {
            return Ok(());
        };
        let read = async {
            match self.store.head(&path).await {
                // A running cluster may have deleted the object since.
                Ok(_) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(error),
            }
        };
        self.run("read from", read).await
    }

    /// Requests only the first page of the list: the store may have millions of objects.
    async fn first_object(&self) -> anyhow::Result<Option<Path>> {
        let mut objects = self.store.list(Some(&self.directory));
        let first = self.run("list", objects.try_next()).await?;
        Ok(first.map(|object| object.location))
    }

    /// Runs a request until the deadline, and explains its failure.
    async fn run<T>(
        &self,
        operation: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> anyhow::Result<T> {
        let cause = match timeout_at(self.deadline, request).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => describe(&anyhow::Error::new(error)),
            Err(_) => format!("no answer within {STORE_TIMEOUT:?}"),
        };
        let (field, url, remedy) = (self.field, &self.url, self.remedy(&cause));
        // The cause is last because it is long, and the Kubernetes operator shortens the message.
        Err(anyhow!(cause).context(format!("{field}: cannot {operation} {url}: {remedy}")))
    }

    /// Looks at the text, because `object_store` has one error variant for most causes.
    fn remedy(&self, cause: &str) -> String {
        let purpose = self.purpose;
        let has = |texts: &[&str]| texts.iter().any(|&text| cause.contains(text));
        let credentials = format!("{purpose}{CREDENTIALS_DIR} or the environment");
        if address::directory(&self.url).is_some() {
            "check the permissions of the directory, and the free disk space".to_owned()
        } else if has(&["invalid peer certificate"]) {
            format!(
                "its certificate is not trusted; check the endpoint, or set {purpose}{CA_FILE} for a private CA"
            )
        } else if has(&["169.254.169.254", "metadata.google.internal"]) {
            // Without keys, the library asks the cloud's metadata service at one of these
            // addresses.
            format!("the node has no credentials; put them into {credentials}")
        } else if has(&["KMS", "kms:"]) {
            "the store cannot encrypt; check encryption.kms_key_id, and the access to the key"
                .to_owned()
        } else if has(&["404 Not Found"]) {
            "the bucket does not exist; correct its name, or create it".to_owned()
        } else if has(&["401 Unauthorized", "403 Forbidden", "AccessDenied"]) {
            format!(
                "access is denied; check the bucket's name, its permissions, and the keys in {credentials}"
            )
        } else {
            "check the endpoint, the region and the network; http:// needs AWS_ALLOW_HTTP=true"
                .to_owned()
        }
    }
}

/// An error in one line. Most errors of `object_store` repeat their sources, but not the last one.
fn describe(error: &anyhow::Error) -> String {
    let (mut text, root) = (error.to_string(), error.root_cause().to_string());
    if !text.contains(&root) {
        text = format!("{text}: {root}");
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
