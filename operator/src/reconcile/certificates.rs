//! Certificates of one ImCluster, as part of its reconciliation. The operator issues and
//! renews leaf certificates, and rotates the CA step by step ([`crate::rotation`]).
//!
//! A rotation publishes a next CA, switches to it once all members trust it, and then drops the old
//! one. Each round here first brings all leaf Secrets up to date, because members can pass a check
//! only with them. The state is in the CA's Secret; the cache has only the status and the time of
//! the next attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use carillon_crds::cluster::CertificateStatus;
use carillon_operator_plan::MemberName;
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::Api;

use super::{ReconcileError, Reconciler, now_s, shared};
use crate::apply_cache::{ApplyCache, PendingRotation};
use crate::build::Context;
use crate::cluster::{Connect, Credentials};
use crate::observe::{self, Objects};
use crate::rotation::{self, Answers, RotationStep, TrustCheck};
use crate::secrets::{CaSecret, Secrets};
use crate::watches;

/// Maximum number of rotation steps in one reconciliation, so that the rest of it is not delayed.
const STEPS_MAX: u32 = 4;
/// Maximum number of members to check concurrently.
const ASKED_AT_ONCE: usize = 8;

impl<C: Connect> Reconciler<C> {
    /// Issues missing and due certificates, and runs the rotation steps that are possible now.
    pub(super) async fn reconcile_certificates(
        &self,
        context: &Context<'_>,
        members: &[MemberName],
        cache: &mut ApplyCache,
    ) -> Result<(), ReconcileError> {
        let now = i64::try_from(now_s()).unwrap_or(i64::MAX);
        let secrets = Secrets::new(&self.applier, context, now);
        for _ in 0..STEPS_MAX {
            // A rotation step changes the trust bundle or the issuer, so update the certificates again.
            self.must_lead()?;
            let mut ca_secret = secrets.ca_state().await?;
            let made = secrets
                .issue_leaf_certificates(
                    &ca_secret,
                    members,
                    &self.cluster_domain,
                    &mut cache.objects,
                )
                .await?;
            for name in &made.renewed {
                let note = format!("issued certificate {name}");
                self.events
                    .normal(context.cluster, "CertificateIssued", &note)
                    .await;
            }
            // The status and the rotation need all certificates. The next reconciliation continues.
            if cache.objects.is_unfinished {
                let stored = || context.cluster.status.as_ref()?.certificates.clone();
                cache.certificates = cache.certificates.take().or_else(stored);
                cache.credentials = Some(made.operator);
                return Ok(());
            }

            // The next step may depend on what the members trust. Then ask them, and decide again.
            let kept = ca_secret
                .ca_state
                .rotation_state()
                .map_err(crate::secrets::SecretsError::from)?;
            let mut next = rotation::decide(&kept, &ca_secret.wanted, now_s(), None);
            if let RotationStep::Check(check) = next {
                let mut answers = self
                    .check_members(context, &secrets, &ca_secret, &made.operator, check)
                    .await?;
                // A member is in `lacking` if it has no certificate while the key of the issuing CA
                // is lost. It gets one only after the switch, so it cannot learn the new CA before.
                // Do not wait for it: otherwise the rotation would never complete.
                answers.retain(|name, _| !made.lacking.contains(name));
                next = rotation::decide(&kept, &ca_secret.wanted, now_s(), Some(&answers));
            }

            cache.certificates = Some(CertificateStatus {
                ca_not_after: to_time(made.ca_expires_s),
                next_not_after: to_time(made.earliest_expiry_s),
                rotation: None,
            });
            cache.credentials = Some(made.operator);
            cache.rotation = None;

            match &next {
                // `Check` cannot occur here: with answers, `decide` asks for none.
                RotationStep::Idle | RotationStep::Check(_) => return Ok(()),
                RotationStep::Wait { reason, for_s } => {
                    let mut blocker = reason.to_string();
                    if let Some(member) = made.lacking.first() {
                        blocker = format!("{blocker}; {member} gets its certificate afterwards");
                    }
                    cache.rotation = Some(PendingRotation {
                        blocker,
                        retry_at: Instant::now() + Duration::from_secs(*for_s),
                    });
                    return Ok(());
                }
                RotationStep::Begin
                | RotationStep::Cancel
                | RotationStep::Switch
                | RotationStep::Finish => {
                    self.must_lead()?;
                    secrets.advance(&mut ca_secret, &next).await?;
                    tracing::info!(step = ?next, "CA rotation step done");
                    if let Some((reason, note)) = rotation_event(&next) {
                        self.events.normal(context.cluster, reason, note).await;
                    }
                    // If this reconciliation ends here, the next one continues at once.
                    cache.rotation = Some(PendingRotation {
                        blocker: "continuing with the next step".to_owned(),
                        retry_at: Instant::now(),
                    });
                }
            }
        }
        Ok(())
    }

    /// Checks every member that has a Pod. The Pods are read from the API server, because the watch
    /// may not have the newest ones yet.
    async fn check_members(
        &self,
        context: &Context<'_>,
        secrets: &Secrets<'_>,
        ca_secret: &CaSecret,
        operator: &Credentials,
        check: TrustCheck,
    ) -> Result<Answers, ReconcileError> {
        let credentials = secrets.proof(ca_secret, operator, check)?;
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), context.namespace);
        let objects = Objects {
            pods: shared(watches::list(&pods, context.name, watches::trim_pod).await?),
            ..Objects::default()
        };
        let kubernetes = observe::parse(context.cluster, &objects);

        let running: BTreeSet<MemberName> = kubernetes
            .pods
            .iter()
            .filter(|(_, pod)| !pod.ended)
            .map(|(name, _)| name.clone())
            .collect();
        let endpoints: BTreeMap<_, _> = kubernetes
            .endpoints
            .iter()
            .map(|endpoint| (endpoint.host.clone(), endpoint))
            .collect();

        let asked = running.into_iter().map(|name| {
            let host = crate::build::names::host(name.as_str(), context.namespace);
            let endpoint = endpoints.get(&host).copied();
            let credentials = &credentials;
            async move {
                let answer = match endpoint {
                    Some(endpoint) => self.connect.prove(endpoint, credentials).await,
                    // This counts as a no, so the rotation waits: the Pod may have an old copy of
                    // its Secret.
                    None => Err("the Pod is starting or terminating".to_owned()),
                };
                (name, answer)
            }
        });
        let asked = futures_util::stream::iter(asked).buffer_unordered(ASKED_AT_ONCE);
        Ok(asked.collect().await)
    }
}

/// The reason and the note of the event for a completed step.
fn rotation_event(next: &RotationStep) -> Option<(&'static str, &'static str)> {
    match next {
        RotationStep::Begin => Some((
            "CAPublished",
            "published a new CA; the old one is still trusted",
        )),
        RotationStep::Cancel => Some((
            "CARotationCancelled",
            "cancelled the rotation; the new CA has issued no certificates",
        )),
        RotationStep::Switch => Some((
            "CASwitched",
            "all members trust the new CA; it issues certificates from now on",
        )),
        RotationStep::Finish => Some((
            "CARotated",
            "all members use certificates of the new CA; the old one is no longer trusted",
        )),
        RotationStep::Idle | RotationStep::Check(_) | RotationStep::Wait { .. } => None,
    }
}

fn to_time(seconds: i64) -> Time {
    Time(Timestamp::from_second(seconds).unwrap_or(Timestamp::UNIX_EPOCH))
}
