//! Replaces the client of a store when its credentials files change.
//!
//! So an admin can rotate the keys of an object store, such as in a mounted Secret, without a
//! restart. Invalid files leave the old client in use. So do keys that the store rejects, as long
//! as it accepts the old ones.
//!
//! A new client works the same way for all providers, and for CAs. A thread reads the files, so no
//! request waits for a disk.

use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::Context as _;
use carillon_auth::reload;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use object_store::path::Path;
use object_store::signer::Url;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreScheme, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::RwLock;
use tokio::runtime::Handle;

use crate::settings::{Settings, Sources};

/// Interval between reads of the files. A change takes effect when the second read confirms it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit of the request that tests a client.
const TEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Polls between two attempts with the same unusable settings. A new key may become valid later.
const POLLS_PER_ATTEMPT: u32 = 10;

/// A store that follows changes of its credentials. Running requests keep the old ones.
pub struct Reloading<S: ?Sized> {
    client: Arc<RwLock<Arc<S>>>,
    /// The thread that reads the files ends when this is dropped.
    _stop: Option<mpsc::Sender<()>>,
}

impl<S: ObjectStore + ?Sized> Reloading<S> {
    /// A store whose client never changes.
    pub fn fixed(client: Arc<S>) -> Self {
        Self {
            client: Arc::new(RwLock::new(client)),
            _stop: None,
        }
    }

    /// The client with the newest valid credentials.
    pub fn current(&self) -> Arc<S> {
        self.client.read().clone()
    }

    /// Builds the first client, and another one after each change. `store` is for the log.
    pub(super) fn start(
        store: &str,
        sources: Sources,
        build: impl Fn(&Settings) -> anyhow::Result<Arc<S>> + Send + 'static,
    ) -> anyhow::Result<Self> {
        let settings = sources.read()?;
        let first = build(&settings)?;
        if !sources.has_files() {
            return Ok(Self::fixed(first));
        }
        let client = Arc::new(RwLock::new(first));
        let (shared, mut watcher) = (client.clone(), Watcher::new(store, sources, settings));
        let (stop, stopped) = mpsc::channel::<()>();
        let (runtime, in_use) = (Handle::try_current().ok(), client.clone());
        let (_, prefix) = ObjectStoreScheme::parse(&Url::parse(store)?)?;
        let build = move |settings: &Settings| {
            let (next, current) = (build(settings)?, in_use.read().clone());
            let test = |client| {
                runtime
                    .as_ref()
                    .map_or(Ok(()), |on| test(on, client, &prefix))
            };
            match test(next.clone()) {
                // If both clients fail, the old key may be revoked, or the store may be down.
                Err(error) if test(current).is_ok() => Err(error),
                _ => Ok(next),
            }
        };
        let watch = move || {
            // Nothing is ever sent. The channel disconnects when the store is dropped.
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(next) = watcher.poll(&build) {
                    *shared.write() = next;
                }
            }
        };
        let thread = std::thread::Builder::new().name("credentials".to_owned());
        let started = thread.spawn(watch);
        started.context("cannot start the thread that reloads credentials")?;
        Ok(Self {
            client,
            _stop: Some(stop),
        })
    }
}

/// Tests a client with a list of a path that has no objects. It blocks.
fn test<S: ObjectStore + ?Sized>(
    runtime: &Handle,
    client: Arc<S>,
    prefix: &Path,
) -> anyhow::Result<()> {
    let path = Path::from(format!("{prefix}/credentials-test"));
    let (sender, answer) = mpsc::channel();
    runtime.spawn(async move {
        let mut list = client.list(Some(&path));
        sender
            .send(tokio::time::timeout(TEST_TIMEOUT, list.next()).await)
            .ok();
    });
    let first = answer
        .recv()?
        .context("the store does not answer with them")?;
    first.transpose().context("the store rejects them")?;
    Ok(())
}

/// Decides when changed files take effect.
struct Watcher {
    store: String,
    sources: Sources,
    /// The settings of the current client.
    applied: Settings,
    /// What the last poll found.
    previous: Result<Settings, String>,
    /// Polls since `previous` was first found unusable.
    failed_polls: u32,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.report(None);
    }
}

impl Watcher {
    fn new(store: &str, sources: Sources, applied: Settings) -> Self {
        Self {
            store: store.to_owned(),
            sources,
            previous: Ok(applied.clone()),
            applied,
            failed_polls: 0,
        }
    }

    /// Shows an error as a problem of the node, or ends it.
    fn report(&self, error: Option<String>) {
        // A store may serve several purposes, each with its own files.
        let purposes = self.sources.purposes.join("*, ");
        reload::report(
            &format!("the credentials of {} ({purposes}*)", self.store),
            error,
        );
    }

    /// Reads the files. Returns a new client if they have changed and are valid.
    fn poll<T>(&mut self, build: impl Fn(&Settings) -> anyhow::Result<T>) -> Option<T> {
        let found = self.sources.read().map_err(|error| format!("{error:#}"));
        // The files may be half-written, or written one by one: wait until two polls find the same.
        if found != self.previous {
            (self.previous, self.failed_polls) = (found, 0);
            return None;
        }
        if !self.failed_polls.is_multiple_of(POLLS_PER_ATTEMPT) {
            self.failed_polls += 1;
            return None;
        }
        let error = match found {
            Ok(settings) if settings == self.applied => {
                self.report(None);
                return None;
            }
            Ok(settings) => match build(&settings) {
                Ok(client) => {
                    tracing::info!(store = %self.store, "reloaded the credentials of an object store");
                    (self.applied, self.failed_polls) = (settings, 0);
                    self.report(None);
                    return Some(client);
                }
                Err(error) => format!("{error:#}"),
            },
            Err(error) => error,
        };
        if self.failed_polls == 0 {
            tracing::warn!(
                store = %self.store,
                %error,
                "cannot reload the credentials of an object store; keeping the old ones"
            );
        }
        self.failed_polls += 1;
        self.report(Some(error));
        None
    }
}

impl<S: ObjectStore + ?Sized> fmt::Display for Reloading<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.current(), formatter)
    }
}

impl<S: ObjectStore + ?Sized> fmt::Debug for Reloading<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Reloading({self})")
    }
}

#[tonic::async_trait]
impl<S: ObjectStore + ?Sized> ObjectStore for Reloading<S> {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.current().put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.current().put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.current().get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.current().delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.current().list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.current().list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.current().list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.current().copy_opts(from, to, options).await
    }
}

#[cfg(test)]
mod tests;
