//! Opens object stores by URL: buckets of S3, Google and Azure, and directories in development
//! mode.
//!
//! Credentials, region, endpoint and CAs come from environment variables and files (`settings`),
//! and the encryption from the configuration ([`set_encryption`]). A variable with a prefix such as
//! [`COLD_VARIABLES`] applies only to the store for that purpose.
//!
//! An open store follows changes of the files ([`Reloading`]). [`check_stores`] tries the stores of
//! a configuration. [`Markers`] show whether a copy of the cluster uses a store, too.
//!
//! The *cold tier* is the store for old messages.

mod check;
mod encryption;
mod markers;
mod reloading;
mod settings;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use anyhow::{bail, ensure};
use carillon_config::address;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::signer::Url;
use object_store::{ObjectStore, ObjectStoreScheme, RetryConfig};
use parking_lot::Mutex;

pub use crate::check::check_stores;
pub use crate::encryption::{encryption_headers, set_encryption};
pub use crate::markers::{DeletionError, MARKERS, Markers, MetaWatch};
pub use crate::reloading::Reloading;
use crate::settings::{Settings, Sources};

/// Maximum average rate at which a node uploads segments, and by default a backup, in bytes per
/// second.
pub const UPLOAD_BYTES_PER_S: u64 = 50_000_000;

/// Prefix of the variables for the cold tier's store.
pub const COLD_VARIABLES: &str = "CARILLON_COLD_";
/// Prefix of the variables for backup stores.
pub const BACKUP_VARIABLES: &str = "CARILLON_BACKUP_";
/// Prefix of the variables for the store of uploaded files.
pub const MEDIA_VARIABLES: &str = "CARILLON_MEDIA_";

/// Opens a store. Returns it with the prefix of all its paths. `purposes` are prefixes of
/// environment variables; later ones override earlier ones, and all override variables without a
/// prefix.
///
/// # Errors
/// When the directory cannot be used, or an environment variable or a credentials file is invalid.
pub fn open(store: &str, purposes: &[&str]) -> anyhow::Result<(Arc<dyn ObjectStore>, Path)> {
    open_shared(store, Sources::new(purposes))
}

/// Gives all users of a bucket the same client, if its credentials are in files. A second client
/// would start with files that the first one has rejected, and would end the report about them.
fn open_shared(store: &str, sources: Sources) -> anyhow::Result<(Arc<dyn ObjectStore>, Path)> {
    /// Clients and their prefixes, by URL and purposes.
    type Clients = BTreeMap<(String, Vec<String>), (Weak<dyn ObjectStore>, Path)>;
    static IN_USE: Mutex<Clients> = Mutex::new(BTreeMap::new());

    if !sources.has_files() || address::directory(store).is_some() {
        return open_with_retry(store, sources, RetryConfig::default());
    }
    let key = (store.to_owned(), sources.purposes.clone());
    let mut in_use = IN_USE.lock();
    in_use.retain(|_, (client, _)| client.strong_count() > 0);
    if let Some((client, prefix)) = in_use.get(&key)
        && let Some(client) = client.upgrade()
    {
        return Ok((client, prefix.clone()));
    }
    let (client, prefix) = open_with_retry(store, sources, RetryConfig::default())?;
    in_use.insert(key, (Arc::downgrade(&client), prefix.clone()));
    Ok((client, prefix))
}

fn open_with_retry(
    store: &str,
    sources: Sources,
    retry: RetryConfig,
) -> anyhow::Result<(Arc<dyn ObjectStore>, Path)> {
    if let Some(directory) = address::directory(store) {
        return Ok((Arc::new(open_directory(directory)?), Path::ROOT));
    }
    let (scheme, prefix) = ObjectStoreScheme::parse(&Url::parse(store)?)?;
    let url = store.to_owned();
    let build = move |settings: &Settings| bucket(&scheme, &url, settings, retry.clone());
    let bucket: Reloading<dyn ObjectStore> = Reloading::start(store, sources, build)?;
    Ok((Arc::new(bucket), prefix))
}

/// Like [`open`], for callers that sign URLs of S3.
///
/// # Errors
/// When the store is not in S3, or an environment variable or a credentials file is invalid.
pub fn open_s3(store: &str, purposes: &[&str]) -> anyhow::Result<(Reloading<AmazonS3>, Path)> {
    let (_, prefix) = ObjectStoreScheme::parse(&Url::parse(store)?)?;
    let url = store.to_owned();
    let build = move |settings: &Settings| s3(&url, settings, RetryConfig::default()).map(Arc::new);
    let bucket = Reloading::start(store, Sources::new(purposes), build)?;
    Ok((bucket, prefix))
}

/// The server or the account that has the bucket of a store; empty for the default one.
///
/// # Errors
/// When an environment variable or a credentials file is invalid.
pub fn endpoint(store: &str, purposes: &[&str]) -> anyhow::Result<String> {
    let names: &[&str] = match store.split_once("://") {
        Some(("s3", _)) => &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
        Some(("az", _)) => &["AZURE_STORAGE_ENDPOINT", "AZURE_STORAGE_ACCOUNT_NAME"],
        _ => return Ok(String::new()),
    };
    let settings = Sources::new(purposes).read()?;
    // The result only tells stores apart, so all set values are joined. A URL may have a password
    // before its host, which is cut off.
    let values = names.iter().filter_map(|name| settings.get(name));
    let values: Vec<&str> = values.filter_map(|url| url.rsplit('@').next()).collect();
    Ok(values.join(" "))
}

/// Opens or creates a store in a directory. As in a bucket, an object is durable once its write has
/// returned: the cold tier then deletes the other copies.
///
/// # Errors
/// When the directory cannot be used.
pub fn open_directory(directory: &std::path::Path) -> anyhow::Result<LocalFileSystem> {
    carillon_log::directory::create(directory)?;
    Ok(LocalFileSystem::new_with_prefix(directory)?.with_fsync(true))
}

/// Builds the client of a bucket. `object_store::parse_url_opts` cannot add a CA.
fn bucket(
    scheme: &ObjectStoreScheme,
    url: &str,
    settings: &Settings,
    retry: RetryConfig,
) -> anyhow::Result<Arc<dyn ObjectStore>> {
    // The first argument of `apply` is the prefix that a variable must have. With `""`, the builder
    // gets each variable that it knows.
    match scheme {
        ObjectStoreScheme::AmazonS3 => Ok(Arc::new(s3(url, settings, retry)?)),
        ObjectStoreScheme::GoogleCloudStorage => {
            let builder = GoogleCloudStorageBuilder::new().with_client_options(settings.client()?);
            let builder = settings.apply("", builder, GoogleCloudStorageBuilder::with_config);
            Ok(Arc::new(builder.with_url(url).with_retry(retry).build()?))
        }
        ObjectStoreScheme::MicrosoftAzure => {
            let builder = MicrosoftAzureBuilder::new().with_client_options(settings.client()?);
            let builder = settings.apply("", builder, MicrosoftAzureBuilder::with_config);
            Ok(Arc::new(builder.with_url(url).with_retry(retry).build()?))
        }
        _ => bail!("the URL must begin with s3://, gs:// or az://"),
    }
}

fn s3(url: &str, settings: &Settings, retry: RetryConfig) -> anyhow::Result<AmazonS3> {
    // Only a check of the variables. The builder adds the headers itself.
    encryption::headers(settings)?;
    let builder = AmazonS3Builder::new().with_client_options(settings.client()?);
    // The builder would also take unrelated variables, such as `TOKEN` or `REGION`.
    let builder = settings.apply("AWS_", builder, AmazonS3Builder::with_config);
    // The builder accepts any text, and only the first request would fail.
    if let Some(endpoint) = builder.get_config_value(&AmazonS3ConfigKey::Endpoint) {
        let uri = endpoint.parse::<http::Uri>();
        ensure!(
            uri.is_ok_and(|uri| uri.scheme().is_some()),
            "AWS_ENDPOINT is not a URL; use https://HOST or https://HOST:PORT"
        );
    }
    Ok(builder.with_url(url).with_retry(retry).build()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The variables are those that the admission webhooks of EKS and AKS give to a Pod.
    #[test]
    fn stores_without_keys_use_the_workload_identity() {
        for (url, variables, provider) in [
            (
                "s3://bucket",
                "AWS_ROLE_ARN=arn AWS_WEB_IDENTITY_TOKEN_FILE=/token",
                "WebIdentityProvider",
            ),
            (
                "s3://bucket",
                "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://169.254.170.23/v1/credentials \
                 AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=/token",
                "EKSPodCredentialProvider",
            ),
            (
                "az://container",
                "AZURE_STORAGE_ACCOUNT_NAME=a AZURE_CLIENT_ID=c AZURE_TENANT_ID=t \
                 AZURE_FEDERATED_TOKEN_FILE=/token",
                "WorkloadIdentityOAuthProvider",
            ),
        ] {
            let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
            let sources = Sources {
                environment: pairs
                    .map(|(name, value)| (name.into(), value.into()))
                    .collect(),
                purposes: vec![COLD_VARIABLES.to_owned()],
                encryption: Vec::new(),
            };
            let settings = sources.read().expect("valid variables");
            let parsed = Url::parse(url).expect("valid URL");
            let (scheme, _) = ObjectStoreScheme::parse(&parsed).expect("known scheme");
            let store = bucket(&scheme, url, &settings, RetryConfig::default());
            let described = format!("{:?}", store.expect("valid settings"));
            assert!(described.contains(provider), "{variables}: {described}");
        }
    }
}
