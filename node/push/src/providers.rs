//! The entry point of notifications: validates push targets, and sends to them within the limits.
//!
//! A *target* is the address of one device at a provider. An *upstream* is a server that may fail as a whole,
//! such as APNs for one app. The worker first reserves a [`Permit`] for a target, and then sends one request
//! with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_clock as clock;
use carillon_clock::grid;
use carillon_config::push::{AllowedHosts, PushConfig};
use carillon_config::{WebhookEventKind, WebhooksConfig};
use carillon_core::jobs::Priority;
use carillon_core::notifications::push::{Address, Destination, Outcome, PushResult};
use carillon_core::records::PushTargetRecord;
use carillon_core::users::credential::TrustedKeys;
use carillon_core::{DeviceId, UserId};
use carillon_proto::v1;
use carillon_webhooks::client::WebhookClient;
use carillon_webhooks::events;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::apns::Apns;
use crate::client::{Clients, HttpClient};
use crate::fcm::Fcm;
use crate::keys::{JwtCache, KeyProblem};
use crate::limiter::{Health, Limiter, Ticket, Wait};
use crate::outcome::{self, Cause, SendError, SendResult};
use crate::payload::Payload;
use crate::target::{self, TargetError, Upstream};
use crate::web::WebPush;
use crate::webhook::Prober;
use crate::{address, webhook};

/// Interval between checks of the key files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The providers that this node sends notifications to, with their keys and limits.
pub struct Providers {
    /// By app id.
    apns: BTreeMap<String, Apns>,
    fcm: BTreeMap<String, Fcm>,
    web: Option<WebPush>,
    webhook: Option<WebhookClient>,
    /// Checks whether the application backend is down, over connections of its own.
    prober: Option<Prober>,
    /// The private hosts that users may name for Web Push.
    allowed: AllowedHosts,
    /// Knows whether the API key or token key that has set a target is still valid.
    keys: Arc<dyn TrustedKeys>,
    clients: Clients,
    limiter: Mutex<Limiter<Arc<Link>>>,
    releases: watch::Sender<()>,
}

/// The connections and the JWT of one upstream. APNs binds a connection to one JWT.
struct Link {
    client: HttpClient,
    jwt: JwtCache,
}

impl Providers {
    /// Reads the keys. An unusable key is one of the [`Self::problems`], and no error.
    ///
    /// # Errors
    /// If `push.ca_file` or the webhook secret cannot be used.
    pub fn load(
        config: &PushConfig,
        webhooks: Option<&WebhooksConfig>,
        keys: Arc<dyn TrustedKeys>,
    ) -> anyhow::Result<Arc<Self>> {
        let event = WebhookEventKind::NotificationCreated;
        let webhooks = webhooks.filter(|hooks| hooks.events.contains(&event));
        let client = || webhooks.map(WebhookClient::for_events).transpose();
        let (mut apns, mut fcm) = (BTreeMap::new(), BTreeMap::new());
        for app in &config.apps {
            if let Some(config) = &app.apns {
                apns.insert(app.id.clone(), Apns::load(&app.id, config));
            }
            if let Some(config) = &app.fcm {
                fcm.insert(app.id.clone(), Fcm::load(&app.id, config));
            }
        }
        let allowed = config.allowed_hosts()?;
        Ok(Arc::new(Self {
            apns,
            fcm,
            web: config.web.as_ref().map(WebPush::load),
            webhook: client()?,
            prober: client()?.map(Prober::new),
            clients: Clients::new(config.ca_file.as_deref(), allowed.clone())?,
            allowed,
            keys,
            limiter: Mutex::default(),
            releases: watch::Sender::new(()),
        }))
    }

    /// Reloads the key files periodically until the process ends.
    pub async fn watch_files(self: Arc<Self>) {
        let mut ticks = grid::interval(RELOAD_INTERVAL);
        loop {
            ticks.tick().await;
            let providers = self.clone();
            // Reading may block for long on a slow volume.
            let reloaded = tokio::task::spawn_blocking(move || {
                providers.web.iter().for_each(|web| web.key.reload());
                providers.apns.values().for_each(|apns| apns.key.reload());
                providers.fcm.values().for_each(|fcm| fcm.key.reload());
            });
            if reloaded.await.is_err() {
                return;
            }
        }
    }

    /// The keys that this node cannot read, or that their providers reject.
    pub fn problems(&self) -> Vec<KeyProblem> {
        let web = self.web.iter().map(|web| web.key.problem());
        let apns = self.apns.values().map(|apns| apns.key.problem());
        let fcm = self.fcm.values().map(|fcm| fcm.key.problem());
        web.chain(apns).chain(fcm).flatten().collect()
    }

    /// The configured upstreams that keep failing.
    pub fn outages(&self) -> Vec<Upstream> {
        self.limiter.lock().outages(Instant::now())
    }

    /// The public key for subscriptions of Web Push; empty without a usable key.
    pub fn web_push_public_key(&self) -> Bytes {
        let key = self.web.as_ref().and_then(WebPush::public_key);
        key.unwrap_or_default()
    }

    /// Returns the destination of a request, or `None` if the request deletes the target. The
    /// caller validates `device_id`.
    ///
    /// # Errors
    /// If a field is invalid, or if the configuration lacks the transport.
    pub fn validate(
        &self,
        request: &v1::SetPushTargetRequest,
    ) -> Result<Option<Destination>, TargetError> {
        let Some(destination) = target::parse(request, &self.allowed)? else {
            return Ok(None);
        };
        let app_id = destination.app_id.as_str();
        let is_configured = match destination.address {
            Address::Apns { .. } => self.apns.contains_key(app_id),
            Address::FcmFid(_) | Address::FcmToken(_) => self.fcm.contains_key(app_id),
            Address::WebPush(_) => self.web.is_some(),
            Address::Webhook(_) => self.webhook.is_some(),
        };
        if is_configured {
            Ok(Some(destination))
        } else {
            Err(TargetError::NotConfigured(not_configured(&destination)))
        }
    }

    /// Reserves one request to the target of a device. It never waits.
    ///
    /// # Errors
    /// If the target or its upstream is busy or down. Continue with other targets.
    pub fn reserve(
        self: &Arc<Self>,
        user: &UserId,
        device: &DeviceId,
        target: &PushTargetRecord,
        priority: Priority,
    ) -> Result<Permit, Wait> {
        let ticket = ticket(user, device, target, priority);
        let mut limiter = self.limiter.lock();
        limiter.check(&ticket)?;
        Ok(self.begin(&mut limiter, ticket, user, target))
    }

    /// Like [`Self::reserve`], but ignores limits and back-offs, to show what the provider answers
    /// now. The caller limits the number of these permits.
    pub fn reserve_for_test(
        self: &Arc<Self>,
        user: &UserId,
        device: &DeviceId,
        target: &PushTargetRecord,
    ) -> Permit {
        let ticket = ticket(user, device, target, Priority::Direct);
        self.begin(&mut self.limiter.lock(), ticket, user, target)
    }

    /// A receiver that changes whenever a permit ends. Then a [`Wait`] may have ended, too.
    pub fn watch_releases(&self) -> watch::Receiver<()> {
        self.releases.subscribe()
    }

    fn begin(
        self: &Arc<Self>,
        limiter: &mut Limiter<Arc<Link>>,
        ticket: Ticket,
        user: &UserId,
        target: &PushTargetRecord,
    ) -> Permit {
        let link = limiter.begin(&ticket, || {
            // Users choose the URLs of Web Push. A guarded client reaches private networks only at
            // the allowed hosts.
            let is_guarded = matches!(ticket.upstream, Upstream::WebPush(_));
            Arc::new(Link {
                client: self.clients.create(is_guarded),
                jwt: JwtCache::default(),
            })
        });
        Permit {
            providers: self.clone(),
            link,
            ticket,
            user: user.clone(),
            target: target.clone(),
            health: Health::Unknown,
        }
    }
}

fn ticket(
    user: &UserId,
    device: &DeviceId,
    target: &PushTargetRecord,
    priority: Priority,
) -> Ticket {
    let last = target.last_result.as_ref();
    Ticket {
        upstream: Upstream::of(&target.destination),
        user_id: user.as_str().to_owned(),
        device_id: device.as_str().to_owned(),
        priority,
        // Of the targets of Web Push, the limiter applies a back-off only to those that have
        // failed.
        has_failed: last.is_some_and(|last| matches!(last.outcome, Outcome::Unavailable { .. })),
        started_at: Instant::now(),
    }
}

/// Says what the configuration lacks for a target.
fn not_configured(destination: &Destination) -> String {
    let of_app = |provider: &str, section: &str| {
        format!(
            "the cluster has no {provider} key for the app id {:?}; check app_id, or add the app \
             with [push.apps.{section}] to the configuration",
            destination.app_id
        )
    };
    match destination.address {
        Address::Apns { .. } => of_app("APNs", "apns"),
        Address::FcmFid(_) | Address::FcmToken(_) => of_app("FCM", "fcm"),
        Address::WebPush(_) => {
            "the cluster has no key for Web Push; add [push.web] to the configuration".to_owned()
        }
        Address::Webhook(_) => {
            "the cluster posts no notifications; add notification_created to webhooks.events"
                .to_owned()
        }
    }
}

/// The right to send one request to a target. Dropping it frees its place.
pub struct Permit {
    providers: Arc<Providers>,
    link: Arc<Link>,
    ticket: Ticket,
    user: UserId,
    target: PushTargetRecord,
    health: Health,
}

impl Permit {
    /// Cuts and encrypts a notification, which takes about 0.1 ms, before it returns. The future makes
    /// one attempt. Each request has a timeout. The event of the webhook gets `history_generation`.
    /// That id changes when a restore rewinds the cluster.
    pub fn send(
        self,
        notification: &v1::Notification,
        history_generation: &str,
    ) -> impl Future<Output = PushResult> + use<> {
        let payload = Payload::new(&self.target.destination, notification);
        self.send_payload(
            payload,
            notification.created_at_ms,
            history_generation.to_owned(),
        )
    }

    /// Makes the attempt, and notes for the limiter what it has shown about the upstream.
    async fn send_payload(
        mut self,
        payload: anyhow::Result<Payload>,
        at_ms: i64,
        generation: String,
    ) -> PushResult {
        let at = clock::now();

        // A target stores the credential that has set it. So the removal of a leaked key also stops
        // the notifications to targets that an attacker has set.
        if !self
            .providers
            .keys
            // `None`: a target is not limited to one conversation.
            .trusts(self.target.credential, &self.user, None)
        {
            let error = SendError::rejected(
                "the key that has set this target is removed, revoked or expired; set the target \
                 again, or list the key as retired if it has not leaked",
            );
            return PushResult {
                outcome: Outcome::Untrusted,
                ..outcome::result(Err(error), at)
            };
        }

        let sent = match payload {
            Ok(payload) => self.attempt(payload, at_ms, &generation).await,
            Err(error) => Err(SendError::rejected(format!(
                "cannot encode the notification: {error:#}"
            ))),
        };

        // The limiter gets this when the permit is dropped.
        self.health = match &sent {
            Err(error) if error.cause == Cause::Upstream => Health::Failed(error.retry_after),
            // No response, and no fault of the upstream: the node has not sent the request.
            Err(error) if error.status == 0 => Health::Unknown,
            _ => Health::Responded,
        };
        // A user's token or text can make the backend fail. So only a failed probe counts.
        if matches!(self.health, Health::Failed(_))
            && self.ticket.upstream == Upstream::Webhook
            && let Some(prober) = &self.providers.prober
            && !prober.is_down().await
        {
            self.health = Health::Responded;
        }
        outcome::result(sent, at)
    }

    /// Sends one request with the transport of the target. Records for the key whether the provider
    /// accepts it.
    async fn attempt(&self, payload: Payload, at_ms: i64, generation: &str) -> SendResult {
        let (providers, target, user_id) = (&self.providers, &self.target, &self.ticket.user_id);
        let destination = &target.destination;
        let app_id = destination.app_id.as_str();
        // Only a notification with an expiry can reach 0.
        if payload.time_to_live_s() == 0 {
            return Err(SendError::rejected("the urgent notification has expired"));
        }

        // A `CLEAR` removes earlier notifications from a device, and shows nothing. Safari revokes
        // a subscription after such pushes.
        if payload.is_clear && !destination.address.can_clear() {
            return Err(SendError::rejected("Web Push carries no CLEAR"));
        }

        // The configuration may have changed since the device set the target.
        let missing = || SendError::rejected(not_configured(destination));
        let link = (&self.link.client, &self.link.jwt);
        match &destination.address {
            Address::Apns { token, is_sandbox } => {
                let apns = providers.apns.get(app_id).ok_or_else(missing)?;
                let (key, address) = (apns.key.current()?, (token.as_str(), *is_sandbox));
                let sent = apns.send(link, &key, target, address, &payload).await;
                apns.key.record(&key, user_id, &sent);
                sent
            }

            Address::FcmFid(id) | Address::FcmToken(id) => {
                let fcm = providers.fcm.get(app_id).ok_or_else(missing)?;
                let is_fid = matches!(destination.address, Address::FcmFid(_));
                let address = (if is_fid { "fid" } else { "token" }, id.as_str());
                let key = fcm.key.current()?;
                let sent = fcm.send(link.0, &key, address, &payload).await;
                fcm.key.record(&key, user_id, &sent);
                sent
            }

            Address::WebPush(url) => {
                let web = providers.web.as_ref().ok_or_else(missing)?;

                // Checked again, because the allowed hosts may have changed, too.
                let uri = address::parse_url(url.as_str(), &providers.allowed)
                    .map_err(|problem| SendError::rejected(format!("web_push_url {problem}")))?;
                let key = web.key.current()?;
                let is_trusted = address::is_trusted(&uri, &providers.allowed);
                let sent = web.send(link, &key, uri, &payload).await;
                // Another host may belong to a user, so its answer says nothing about the cluster's key.
                if is_trusted {
                    web.key.record(&key, user_id, &sent);
                }
                sent
            }

            Address::Webhook(token) => {
                let client = providers.webhook.as_ref().ok_or_else(missing)?;
                let created = v1::NotificationCreated {
                    user_id: user_id.clone(),
                    device_id: self.ticket.device_id.clone(),
                    app_id: app_id.to_owned(),
                    webhook_token: token.as_str().to_owned(),
                    payload: payload.encrypted(),
                    notification: payload.readable().cloned().map(Box::new),
                    silent: payload.is_clear,
                    expires_at_ms: payload.expires_at_ms,
                };
                let subject = &payload.collapse_id;
                let mut event = events::notification_created(created, subject, at_ms);
                events::set_generation(&mut event, generation);
                webhook::send(client, event).await
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Providers {
            limiter, releases, ..
        } = &*self.providers;
        limiter
            .lock()
            .end(&self.ticket, self.health, Instant::now());
        releases.send_replace(());
    }
}

#[cfg(test)]
mod tests;
