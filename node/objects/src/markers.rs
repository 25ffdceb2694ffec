//! The markers of a cluster in one store, and the check before each deletion there.
//! [`Ownership`](carillon_control::map::Ownership) judges them.
//!
//! A *copy* is a second cluster that runs from copies of the same disks, so it has the same id and
//! stores. If either deleted an object, the other could lose data. So each regularly writes a
//! *marker*, named by a number and a random token that its meta group records. A marker that a
//! cluster has not recorded is a *sign* of a copy. It starts a *contest*, during which neither
//! deletes until an admin chooses one.
//!
//! Owner of the state: the last listing. All markers are empty objects, and their names differ between
//! a cluster and its copy. So they also work in a store that ignores conditional writes.

use std::sync::Arc;
use std::time::Duration;

use carillon_clock::now;
use carillon_control::map::{ClusterVersion, DeletionBlocked, Marker, MetaState, Verdict};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

/// The directory with the markers of all clusters. No cluster can have this id.
pub const MARKERS: &str = "_markers";
/// Number of markers above which an exchange deletes those that are too old to judge. It keeps the
/// listing before each deletion short.
const MARKERS_MAX: usize = 64;
/// Time for which deletions share a listing.
const LISTING_TTL: Duration = Duration::from_secs(1);
/// Time in which a node learns of a marker that the leader has just written, or has just reported.
const META_LAG_MAX: Duration = Duration::from_secs(2);

/// The state of the meta group, as a node knows it.
pub type MetaWatch = watch::Receiver<Arc<MetaState>>;

/// Why [`Markers::check_deletion`] has failed.
#[derive(Debug, thiserror::Error)]
pub enum DeletionError {
    /// A copy of the cluster may need the objects.
    #[error(transparent)]
    Blocked(#[from] DeletionBlocked),
    /// The store does not answer.
    #[error("cannot list the markers: {0}")]
    Store(#[from] Error),
}

/// The markers in one store.
pub struct Markers {
    store: Arc<dyn ObjectStore>,
    directory: Path,
    listing: Mutex<Option<(Instant, Arc<[Marker]>)>>,
}

impl Markers {
    /// The markers below a prefix.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: &Path) -> Arc<Self> {
        Arc::new(Self {
            store,
            directory: prefix.clone().join(MARKERS),
            listing: Mutex::default(),
        })
    }

    fn path(&self, cluster: &str, marker: Marker) -> Path {
        let directory = self.directory.clone().join(cluster);
        directory.join(marker.to_string())
    }

    /// The markers of a cluster and its copies, in order.
    async fn list(&self, cluster: &str) -> Result<Vec<Marker>, Error> {
        let objects = self.store.list(Some(&self.directory.clone().join(cluster)));
        let markers = objects
            .try_filter_map(async |object| Ok(object.location.filename().and_then(Marker::parse)));
        let mut markers: Vec<Marker> = markers.try_collect().await?;
        markers.sort_unstable();
        Ok(markers)
    }

    /// Writes the cluster's current marker, and returns the gravest sign of a copy. Of two clusters that
    /// write at the same time, at least one lists the other's marker.
    /// That holds because each writes before it lists. [`Verdict`] orders the signs by gravity.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn exchange(&self, meta: &MetaState) -> Result<Option<Marker>, Error> {
        let (cluster, ownership) = (&meta.cluster_id, &meta.ownership);
        if let Some(own) = ownership.current_marker() {
            let path = self.path(cluster, own);
            self.store.put(&path, PutPayload::new()).await?;
        }

        let markers = self.list(cluster).await?;
        let sign = ownership.sign_of_copy(&markers);
        // While there is a sign of a copy, nothing is deleted, not even markers.
        if sign.is_none() && markers.len() > MARKERS_MAX {
            let is_old = |marker: &Marker| ownership.judge_marker(*marker) == Verdict::Old;
            let old = markers.into_iter().filter(is_old);
            let old = Vec::from_iter(old.map(|marker| Ok(self.path(cluster, marker))));
            let deleted = self.store.delete_stream(stream::iter(old).boxed());
            deleted.map_ok(drop).try_collect::<()>().await?;
        }
        Ok(sign)
    }

    /// Whether the store replaces the marker of the last exchange, although the write says "only if
    /// absent".
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn ignores_conditions(&self, meta: &MetaState) -> Result<bool, Error> {
        let Some(own) = meta.ownership.current_marker() else {
            return Ok(false);
        };
        let (path, once) = (self.path(&meta.cluster_id, own), PutMode::Create.into());
        match self.store.put_opts(&path, PutPayload::new(), once).await {
            // `exchange` has written this marker, so a store that checks the condition must reject
            // it.
            Ok(_) | Err(Error::NotImplemented { .. }) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the markers, and a state of the meta group that is not behind them. Before cluster
    /// version 2 there are none.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn read(
        &self,
        mut meta: MetaWatch,
    ) -> Result<(Arc<[Marker]>, Arc<MetaState>), Error> {
        let first = meta.borrow().clone();
        // A known contest blocks all deletions, so it needs no listing.
        if first.cluster_version < ClusterVersion::V2 || first.ownership.contest.is_some() {
            return Ok((Arc::default(), first));
        }

        // The lock is held during the request, so that concurrent deletions share one listing.
        let mut listing = self.listing.lock().await;
        let markers = match &*listing {
            Some((at, markers)) if at.elapsed() < LISTING_TTL => markers.clone(),
            _ => {
                let markers = self.list(&first.cluster_id).await?.into();
                listing.insert((Instant::now(), markers)).1.clone()
            }
        };
        drop(listing);

        let knows_them = |meta: &Arc<MetaState>| {
            meta.ownership.contest.is_some() || meta.ownership.sign_of_copy(&markers).is_none()
        };
        // The cluster's own newest marker looks like a sign until this node's state has it, so wait
        // for that. After the timeout the sign counts as real, and the caller finds it.
        drop(timeout(META_LAG_MAX, meta.wait_for(knows_them)).await);
        let current = meta.borrow().clone();
        Ok((markers, current))
    }

    /// Checks that no copy of the cluster needs the objects in this store. Call it before each
    /// deletion.
    ///
    /// # Errors
    /// When one may, or the store does not answer.
    pub async fn check_deletion(&self, meta: MetaWatch) -> Result<(), DeletionError> {
        let (markers, meta) = self.read(meta).await?;
        Ok(meta.ownership.check_deletion(&markers, now())?)
    }
}
