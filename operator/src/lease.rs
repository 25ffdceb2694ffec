//! Leader election between several operators: only the holder of a Lease writes.
//!
//! The process runs one [`Election`]. Code that writes asks [`Leadership::leads`] before its
//! requests. The last third of the duration is the margin for requests in flight.
//!
//! This module owns the Lease object. Invariants:
//! * [`Leadership::leads`] is true only if the last successful renewal was sent less than two thirds
//!   of the Lease's duration ago, by the monotonic clock of this machine.
//! * Another operator takes the Lease only after it was unchanged for the whole duration that its
//!   holder wrote into it. So there are never two leaders, even if their settings differ.
//!
//! The exception is a deleted Lease: any operator creates it again at once. The old holder then
//! still leads until its next attempt, normally a fifth of the duration later.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio_util::sync::CancellationToken;

/// Time limit of one attempt, so that a request that hangs does not prevent the next one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const NAME: &str = "carillon-operator";

/// Validity of a Lease after its last renewal. The other times of the election follow from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseDuration {
    pub seconds: u16,
}

impl LeaseDuration {
    /// Returns the duration that the holder wrote into the Lease, if it is valid.
    fn of(lease: &Lease) -> Option<Self> {
        let seconds = lease.spec.as_ref()?.lease_duration_seconds?;
        let seconds = u16::try_from(seconds).ok().filter(|seconds| *seconds > 0)?;
        Some(Self { seconds })
    }

    fn whole(self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    /// Time after the last renewal at which the holder stops writing.
    fn renew_deadline(self) -> Duration {
        self.whole() * 2 / 3
    }

    /// Time between two attempts to take or renew the Lease. Several fit before the renew deadline,
    /// so one failure does not end the leadership.
    fn retry_period(self) -> Duration {
        self.whole() / 5
    }
}

/// Whether this operator may write.
#[derive(Clone, Default)]
pub struct Leadership {
    until: Arc<Mutex<Option<Instant>>>,
    connected_since: Arc<Mutex<Option<Instant>>>,
}

impl Leadership {
    pub fn leads(&self) -> bool {
        let until = *self.until.lock().unwrap_or_else(|held| held.into_inner());
        until.is_some_and(|until| Instant::now() < until)
    }

    fn set(&self, until: Option<Instant>) {
        *self.until.lock().unwrap_or_else(|held| held.into_inner()) = until;
    }

    /// Since when the API server has answered each request for the Lease. `None` in an outage.
    pub fn connected_since(&self) -> Option<Instant> {
        *self
            .connected_since
            .lock()
            .unwrap_or_else(|held| held.into_inner())
    }

    fn set_connected(&self, is_connected: bool) {
        let mut since = self
            .connected_since
            .lock()
            .unwrap_or_else(|held| held.into_inner());
        *since = is_connected.then(|| since.unwrap_or_else(Instant::now));
    }
}

pub struct Election {
    leases: Api<Lease>,
    /// Must differ between operators: each takes a Lease with its identity for its own.
    identity: String,
    duration: LeaseDuration,
    leadership: Leadership,
    expiry: Expiry,
}

/// Detects that another holder no longer renews the Lease. It uses only this machine's clock,
/// because the clocks of other machines are not trusted.
#[derive(Default)]
struct Expiry {
    /// The resource version of the Lease, and when it was first seen.
    seen: Option<(Option<String>, Instant)>,
}

impl Expiry {
    /// Records the Lease, and returns whether it has expired. `own` applies to a Lease without a
    /// duration.
    fn observe(&mut self, lease: &Lease, own: LeaseDuration, now: Instant) -> bool {
        let version = &lease.metadata.resource_version;
        match &self.seen {
            Some((seen, since)) if seen == version => {
                now - *since >= LeaseDuration::of(lease).unwrap_or(own).whole()
            }
            _ => {
                self.seen = Some((version.clone(), now));
                false
            }
        }
    }
}

impl Election {
    pub fn new(
        client: Client,
        namespace: &str,
        identity: String,
        duration: LeaseDuration,
    ) -> Election {
        Election {
            leases: Api::namespaced(client, namespace),
            identity,
            duration,
            leadership: Leadership::default(),
            expiry: Expiry::default(),
        }
    }

    pub fn leadership(&self) -> Leadership {
        self.leadership.clone()
    }

    /// Tries to get and renew the Lease until `stop` is cancelled, and then releases it.
    pub async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            // The leadership counts from before the request, because its answer may be late.
            let sent = Instant::now();
            let result = tokio::time::timeout(REQUEST_TIMEOUT, self.attempt()).await;
            self.leadership.set_connected(matches!(result, Ok(Ok(_))));
            match result {
                Ok(Ok(true)) => {
                    if !self.leadership.leads() {
                        tracing::info!(identity = self.identity, "became leader");
                    }
                    self.leadership
                        .set(Some(sent + self.duration.renew_deadline()));
                }
                Ok(Ok(false)) => self.leadership.set(None),
                // After a failure, the leadership lasts until the deadline of the last renewal.
                Ok(Err(error)) => tracing::warn!(%error, "cannot renew Lease; will retry"),
                Err(_) => tracing::warn!("Lease renewal timed out; will retry"),
            }
            // Cancel-safe: both arms only wait.
            tokio::select! {
                () = stop.cancelled() => {}
                () = tokio::time::sleep(self.duration.retry_period()) => {}
            }
        }
        if self.leadership.leads() {
            // Writes stop first, because another operator may take a released Lease at once.
            self.leadership.set(None);
            if let Err(error) = self.release().await {
                tracing::warn!(%error, "cannot release Lease");
            }
        }
    }

    /// Takes or renews the Lease. Returns false while another operator holds it.
    async fn attempt(&mut self) -> Result<bool, kube::Error> {
        let Some(mut lease) = self.leases.get_opt(NAME).await? else {
            let lease = Lease {
                metadata: kube::core::ObjectMeta {
                    name: Some(NAME.to_owned()),
                    ..Default::default()
                },
                spec: Some(self.spec(None)),
            };
            self.leases.create(&PostParams::default(), &lease).await?;
            return Ok(true);
        };
        let spec = lease.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.clone().unwrap_or_default();
        let is_foreign = holder != self.identity && !holder.is_empty();
        if is_foreign && !self.expiry.observe(&lease, self.duration, Instant::now()) {
            return Ok(false);
        }
        lease.spec = Some(self.spec(Some(&spec)));
        // The request includes the resource version that was read, so it fails if another operator
        // was faster.
        self.leases
            .replace(NAME, &PostParams::default(), &lease)
            .await?;
        Ok(true)
    }

    /// The Lease with this operator as its holder. Only a new holder counts as a transition.
    fn spec(&self, before: Option<&LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let ours = before.filter(|spec| spec.holder_identity.as_ref() == Some(&self.identity));
        let transitions = before
            .and_then(|spec| spec.lease_transitions)
            .unwrap_or_default();
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: Some(self.duration.seconds.into()),
            acquire_time: ours
                .and_then(|spec| spec.acquire_time.clone())
                .or_else(|| Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(transitions + i32::from(ours.is_none())),
            ..LeaseSpec::default()
        }
    }

    /// Clears the holder, so that another operator need not wait for the Lease to expire.
    async fn release(&self) -> Result<(), kube::Error> {
        let Some(mut lease) = self.leases.get_opt(NAME).await? else {
            return Ok(());
        };
        let Some(spec) = lease.spec.as_mut() else {
            return Ok(());
        };
        if spec.holder_identity.as_ref() == Some(&self.identity) {
            spec.holder_identity = None;
            self.leases
                .replace(NAME, &PostParams::default(), &lease)
                .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: LeaseDuration = LeaseDuration { seconds: 5 };

    fn lease(version: &str, seconds: Option<i32>) -> Lease {
        Lease {
            metadata: kube::core::ObjectMeta {
                resource_version: Some(version.to_owned()),
                ..Default::default()
            },
            spec: Some(LeaseSpec {
                lease_duration_seconds: seconds,
                ..LeaseSpec::default()
            }),
        }
    }

    /// Returns whether the last Lease has expired, after each was seen at its second.
    fn has_expired(observations: &[(u64, &Lease)]) -> bool {
        let (start, mut expiry) = (Instant::now(), Expiry::default());
        observations.iter().fold(false, |_, (second, lease)| {
            expiry.observe(lease, OWN, start + Duration::from_secs(*second))
        })
    }

    #[test]
    fn lease_expires_after_duration_of_its_holder() {
        let long = lease("1", Some(60));
        assert!(!has_expired(&[(0, &long), (59, &long)]));
        assert!(has_expired(&[(0, &long), (60, &long)]));
    }

    #[test]
    fn renewed_lease_does_not_expire() {
        let (first, renewed) = (lease("1", Some(15)), lease("2", Some(15)));
        assert!(!has_expired(&[(0, &first), (10, &renewed), (24, &renewed)]));
    }

    #[test]
    fn lease_without_valid_duration_expires_after_own_duration() {
        for seconds in [None, Some(0), Some(-1)] {
            let odd = lease("1", seconds);
            assert!(!has_expired(&[(0, &odd), (4, &odd)]), "{seconds:?}");
            assert!(has_expired(&[(0, &odd), (5, &odd)]), "{seconds:?}");
        }
    }
}
