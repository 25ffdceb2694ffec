//! The audit log: records the calls of API keys and operators, and rejected credentials.
//!
//! - [`logins`]: the logins to the console.
//! - [`subject`]: what a request is about.
//! - [`window`]: counts equal calls in one record, and limits the number of records.
//!
//! The classes: a `Strict` call waits for its record. `Frequent` is the same with a limited number
//! of records, and only the first equal call waits. A `Repair` waits briefly, and runs also without
//! a record. A `Status` call never waits. A *target* is what a call is about, such as a user or a
//! conversation.
//!
//! Owner of the state: [`Audit`].
//!
//! The contract gives each method an [`AuditClass`]. Invariant: a call of the class `Strict` or
//! `Frequent` runs only after its record is stored. The exceptions are a read-only cluster, and a
//! read while the disk is full. A person in the console gets these exceptions only for the admin
//! API, and so never sees content without a record.
//!
//! The record is stored in the target's slot, and gets its result later. So a crash leaves a record
//! without a result, and never a change without a record. It cannot be a part of the call's
//! command: reads have none, and many calls have several in different shards. In the meta group it
//! would be on every node, and grow its snapshots.

mod logins;
mod subject;
mod window;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_auth::caller::Caller;
use carillon_clock as clock;
use carillon_clock::grid;
use carillon_config::AuditConfig;
use carillon_core::UserId;
use carillon_core::command::StoreAuditRecord;
use carillon_core::files::MediaId;
use carillon_core::moderation::audit::{AuditName, AuditTarget, AuditText, AuditedCall};
use carillon_ports::listen::ConnectionInfo;
use carillon_ports::security::API_KEY_METADATA;
use carillon_process::disk;
use carillon_proto::audit::{REASON_METADATA_KEY, decode_reason};
use carillon_proto::methods::Method;
use carillon_proto::policy::AuditClass;
use carillon_proto::{ACTOR_METADATA_KEY, USER_METADATA_KEY};
use carillon_routing::cluster::Cluster;
use carillon_routing::router::Router;
use futures_util::future::join_all;
use http::{Extensions, HeaderMap, HeaderValue, Request};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Code;

pub(crate) use crate::audit::subject::Subject;
use crate::audit::window::{Entry, Limit, Window};
use crate::metrics::GatewayMetrics;

/// The result of a call that has succeeded.
pub(crate) const OK: &str = "OK";
/// The result of a call whose caller has not waited for its end.
const CANCELLED: &str = "CANCELLED";
/// Interval between two checks for records to write.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a write that no call depends on. A call of the class `Repair` waits for that long,
/// too.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of such writes at the same time.
const WRITES_CONCURRENT_MAX: usize = 64;

/// Where a call comes from, and what its metadata says about it.
#[derive(Default)]
pub(crate) struct Origin {
    address: Option<IpAddr>,
    on_behalf_of: AuditName,
    reason: AuditText,
}

impl Origin {
    /// The origin of a request. Records have no texts of users and of unauthenticated callers.
    pub fn of(caller: Option<&Caller>, headers: &HeaderMap, extensions: &Extensions) -> Self {
        let connection = extensions.get::<ConnectionInfo>();
        let mut origin = Self {
            address: connection.map(ConnectionInfo::client_address),
            ..Self::default()
        };
        if !matches!(caller, None | Some(Caller::User(_))) {
            let value = |key: &str| headers.get(key).map_or(&[][..], HeaderValue::as_bytes);
            let name = decode_reason(value(ACTOR_METADATA_KEY));
            origin.on_behalf_of = AuditName::cut(name.trim());
            let reason = decode_reason(value(REASON_METADATA_KEY));
            origin.reason = AuditText::cut(&MediaId::redact(&reason));
        }
        origin
    }

    /// Describes a call from this origin, with the cluster as its target. `caller` is `None` if it
    /// is unauthenticated.
    fn call(&self, caller: Option<&Caller>, method: &Method) -> AuditedCall {
        let actor = match caller {
            None => "unauthenticated".to_owned(),
            Some(Caller::Anyone) => "anyone".to_owned(),
            Some(Caller::Local) => "local".to_owned(),
            Some(Caller::User(token)) => format!("user/{}", token.user_id),
            Some(Caller::Backend(key) | Caller::Tenant(key, _)) => format!("api-key/{}", key.name),
            Some(Caller::Console(session)) => logins::actor(session),
            Some(Caller::Operator(identity)) => format!("{}/{}", identity.role, identity.name),
        };
        let address = self.address.map(|address| address.to_string());
        AuditedCall {
            actor: AuditName::cut(&actor),
            on_behalf_of: self.on_behalf_of.clone(),
            method: AuditName::cut(&format!("{}.{}", method.service(), method.name())),
            target: AuditTarget::Cluster,
            arguments: AuditText::default(),
            reason: self.reason.clone(),
            address: AuditName::cut(&address.unwrap_or_default()),
        }
    }
}

/// The user that the metadata of a call names, if the id is valid.
pub(crate) fn named_user(headers: &HeaderMap) -> Option<UserId> {
    UserId::copied(headers.get(USER_METADATA_KEY)?.to_str().ok()?).ok()
}

/// A recorded call that runs. If it is dropped without a result, the call counts as cancelled.
pub(crate) struct RecordedCall {
    entries: Vec<Arc<Entry>>,
}

impl RecordedCall {
    /// Records the result: [`OK`], or the reason of an error. Only the first result counts.
    pub fn end(&mut self, result: &str) {
        for entry in std::mem::take(&mut self.entries) {
            if entry.end(result, Instant::now()) {
                entry.log();
            }
        }
    }
}

impl Drop for RecordedCall {
    fn drop(&mut self) {
        self.end(CANCELLED);
    }
}

/// The audit log, as one node writes it.
pub struct Audit {
    config: AuditConfig,
    router: Arc<Router>,
    cluster: Arc<Cluster>,
    metrics: Arc<GatewayMetrics>,
    window: Mutex<Window>,
    /// How long a call without a timeout waits for its record.
    pub(crate) call_timeout: Duration,
}

impl Audit {
    pub(crate) fn new(
        config: AuditConfig,
        call_timeout: Duration,
        router: Arc<Router>,
        cluster: Arc<Cluster>,
        metrics: Arc<GatewayMetrics>,
    ) -> Self {
        Self {
            window: Mutex::new(Window::new(config.window)),
            config,
            router,
            cluster,
            metrics,
            call_timeout,
        }
    }

    /// Records an authorized call before it runs, with one record for each of its targets.
    ///
    /// # Errors
    /// When the call must not run, because a record is not stored.
    pub(crate) async fn begin(
        &self,
        caller: &Caller,
        origin: &Origin,
        method: &Method,
        mut subject: Subject,
        deadline: Instant,
    ) -> Result<RecordedCall, Failure> {
        let class = method.policy().audit;
        let mut call = origin.call(Some(caller), method);
        call.arguments = AuditText::cut(&subject.arguments);
        if call.reason.is_empty() {
            call.reason = AuditText::cut(&subject.reason);
        }
        if subject.targets.is_empty() {
            subject.targets.push(AuditTarget::Cluster);
        }

        let limit = Limit::of_class(class, self.config.records_per_window_max);
        let deadline = if class == AuditClass::Repair {
            deadline.min(Instant::now() + WRITE_TIMEOUT)
        } else {
            deadline
        };
        // A change may have been undone since the last equal call. So each change waits until the
        // stored record counts it. Other calls need only the record of the first equal one.
        let is_each_stored = class != AuditClass::Frequent && is_change(method);

        // Count the call in the record of each target. Status calls do not wait for a write.
        let (mut entries, mut writes) = (Vec::new(), Vec::new());
        for target in subject.targets {
            call.target = target;
            let (entry, number) = self.count(call.clone(), limit);
            if number == 1 {
                entry.log();
            }
            let calls = if is_each_stored { number } else { 1 };
            if class != AuditClass::Status {
                // Without this, the node would write later changes only when the window closes.
                entry.keep_current(Instant::now());
                if entry.stored_calls() < calls {
                    writes.push(self.store(entry.clone(), calls, deadline));
                }
            }
            entries.push(entry);
        }
        let mut recorded = RecordedCall { entries };
        let written = join_all(writes).await;

        // A person in the console gets no content without a record, even on a standby.
        let needs_record = matches!(caller, Caller::Console(_)) && method.service() != "Admin";
        // A read may run without a record when the disk is full: an operator must be able to see
        // what fills it.
        let is_excused = |failure: &Failure| {
            !needs_record
                && failure.value("limit") == Some(disk::RESERVE_LIMIT)
                && !is_change(method)
        };
        let mut failures = written.into_iter().filter_map(Result::err);
        let Some(mut failure) = failures.find(|failure| !is_excused(failure)) else {
            return Ok(recorded);
        };

        // A record is not stored. A repair runs anyway, because it must work without a quorum. So
        // does a call on a standby, which can store nothing of its own.
        if class == AuditClass::Repair || (!needs_record && self.cluster.meta().is_read_only()) {
            // The node's log is then the only trace of this change.
            if is_each_stored {
                recorded.entries.iter().for_each(|entry| entry.log());
            }
            return Ok(recorded);
        }
        recorded.end(failure.reason.name());
        failure.message = format!(
            "the call did not run, because its audit record cannot be stored: {}",
            failure.message
        );
        Err(failure)
    }

    /// Records a request whose credential is not accepted.
    pub(crate) fn record_unauthenticated<B>(&self, request: &Request<B>, failure: &Failure) {
        let Some(method) = Method::at(request.uri().path()) else {
            return;
        };
        // Apps renew a token when it has expired. Browsers send preflight requests and open
        // WebSockets without the metadata.
        let is_routine = failure.reason == Reason::TokenExpired
            || (failure.reason == Reason::CredentialMissing && method.service() != "Admin");
        if !is_routine && failure.code() == Code::Unauthenticated {
            let origin = Origin::of(None, request.headers(), request.extensions());
            let mut call = origin.call(None, method);
            // The rejected credential is a known API key, so the record names it.
            if let Some(name) = failure.value(API_KEY_METADATA) {
                call.actor = AuditName::cut(&format!("api-key/{name}"));
            }
            self.record_rejection(call, failure);
        }
    }

    /// Records a request that is not admitted, if its caller lacks a permission.
    pub fn record_denial<B>(&self, caller: &Caller, request: &Request<B>, failure: &Failure) {
        if failure.reason == Reason::NotAllowed
            && let Some(method) = Method::at(request.uri().path())
        {
            let origin = Origin::of(Some(caller), request.headers(), request.extensions());
            let user = named_user(request.headers());
            self.deny(caller, &origin, method, user, failure);
        }
    }

    /// Records that a caller lacks the permission for a method, or to act as `user`.
    pub(crate) fn deny(
        &self,
        caller: &Caller,
        origin: &Origin,
        method: &Method,
        user: Option<UserId>,
        failure: &Failure,
    ) {
        let targets = user.into_iter().map(AuditTarget::User).collect();
        self.deny_targets(caller, origin, method, targets, failure);
    }

    /// Records a denial for each target of a request.
    pub(crate) fn deny_targets(
        &self,
        caller: &Caller,
        origin: &Origin,
        method: &Method,
        mut targets: Vec<AuditTarget>,
        failure: &Failure,
    ) {
        if targets.is_empty() {
            targets.push(AuditTarget::Cluster);
        }
        let mut call = origin.call(Some(caller), method);
        for target in targets {
            call.target = target;
            self.record_rejection(call.clone(), failure);
        }
    }

    /// Records a call that has been rejected.
    fn record_rejection(&self, call: AuditedCall, failure: &Failure) {
        let (entry, _) = self.count(call, Limit::OfRejections);
        entry.keep_current(Instant::now());
        let entries = vec![entry];
        RecordedCall { entries }.end(failure.reason.name());
    }

    /// Counts a call in its record, and returns its number there.
    fn count(&self, call: AuditedCall, limit: Limit) -> (Arc<Entry>, u64) {
        let (now, at) = (Instant::now(), clock::now());
        let entry = self.window.lock().entry(call, limit, now, at);
        let number = entry.begin(at);
        if number == 1 {
            self.metrics.audit_records.inc();
        }
        (entry, number)
    }

    /// Waits until the stored record has this number of calls.
    async fn store(&self, entry: Arc<Entry>, calls: u64, deadline: Instant) -> Result<(), Failure> {
        let Ok(_writer) = timeout_at(deadline, entry.writer.lock()).await else {
            let message = "its shard did not answer before the deadline";
            return Err(Failure::new(Reason::Timeout, message));
        };
        // The previous holder of the lock may have stored this call, too.
        if entry.stored_calls() >= calls {
            return Ok(());
        }
        self.write(&entry, deadline).await
    }

    /// Stores the record with its present counts, and tells the entry the result. A read-only
    /// cluster fails at once.
    async fn write(&self, entry: &Entry, deadline: Instant) -> Result<(), Failure> {
        let command = StoreAuditRecord {
            id: entry.id,
            record: Box::new(entry.record()),
            retention_s: u32::try_from(self.config.retention.as_secs()).unwrap_or(u32::MAX),
        };
        let is_read_only = self.cluster.meta().is_read_only();
        let written = if is_read_only {
            Err(Failure::standby())
        } else {
            match self.router.command(&command, deadline).await {
                Ok(reply) => reply.map_err(Failure::from),
                Err(error) => Err(Failure::from(error)),
            }
        };
        let stored = written.is_ok().then_some(&*command.record);
        entry.written(stored, Instant::now());
        written
    }

    /// Writes the records that are due. A failed write is repeated in a later round.
    async fn write_due(&self) {
        let due = self.window.lock().due(Instant::now());
        for entries in due.chunks(WRITES_CONCURRENT_MAX) {
            let (mut writes, deadline) = (Vec::new(), Instant::now() + WRITE_TIMEOUT);
            for entry in entries {
                writes.push(self.write(entry, deadline));
            }
            join_all(writes).await;
        }
    }

    /// Stores new records, results and counts until the node stops.
    pub async fn run(self: Arc<Self>) {
        loop {
            grid::sleep(CHECK_INTERVAL).await;
            self.write_due().await;
            let dropped = self.window.lock().take_dropped();
            self.metrics.audit_records_unstored.inc_by(dropped);
            let finished = self.window.lock().take_finished();
            for entry in finished {
                entry.log();
                if entry.stored_calls() == 0 {
                    self.metrics.audit_records_unstored.inc();
                }
            }
        }
    }

    /// Logs and stores the present counts, because the node stops. Returns soon without a quorum.
    pub async fn flush(&self) {
        let closed = {
            let mut window = self.window.lock();
            window.close(Instant::now());
            window.closed()
        };
        for entry in closed {
            entry.log();
        }
        // The log has what is not stored in time.
        let _ = timeout(WRITE_TIMEOUT, self.write_due()).await;
    }
}

/// Whether a method changes something. Viewers may call all methods that the contract marks as
/// reads. So a read that they or standbys must not run lacks the mark, and only its name shows it.
fn is_change(method: &Method) -> bool {
    let (name, verbs) = (method.name(), ["Get", "List", "Read", "Test"]);
    !method.is_read() && !verbs.iter().any(|verb| name.starts_with(verb))
}
