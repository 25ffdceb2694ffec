//! The dispatcher: the one way of a call to its handler, from gRPC, HTTP and the console.
//!
//! It works on encoded messages. Its steps have a fixed order:
//! 1. It admits the call by its headers. A rejected call reads and parses no request.
//! 2. It reads the request, and stores the audit record.
//! 3. It charges the size of the request to the user. A read then waits for its turn.
//! 4. The handler decodes the request, and encodes the response.
//! 5. It records the outcome in the audit log, the metrics and the recent errors.
//!
//! `Chat` is the service of users, `Backend` and `Moderation` are those of the application backend,
//! and the admin API is that of operators. A *meter* charges the estimated processor time of a call
//! to its user. The *guard* is the layer in front of a port, which has already looked at the
//! credential.

mod audit;
mod grpc;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_api::error::{self, Failure};
use carillon_api::limits::PAGE_BYTES_MAX;
use carillon_api::rpc::{Answer, Running, unknown_call};
use carillon_auth::caller::{Access, AuthorizationError, Caller};
use carillon_config::rate_limits::device_key;
use carillon_ports::overload::CallClass;
use carillon_ports::security::{access, denied};
use carillon_proto::USER_METADATA_KEY;
use carillon_proto::methods::{ADMIN, BACKEND, CHAT, MODERATION, Method};
use carillon_proto::policy::{Quota, Rights};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request};
use tokio::time::Instant;
use tonic::Status;

use crate::admission::budget::UNCHARGED_BYTES;
use crate::admission::guard;
use crate::admission::work::{self, FIELD_PRICE, Meter, REQUEST_KIB_PRICE, STREAM_PRICE};
use crate::audit::named_user;
use crate::idempotency::KeyHeaders;
use crate::intake::request_size;
use crate::rejections::{self, RequestIds};
pub use crate::service::grpc::AuthenticatedService;
use crate::unary::{self, deadline, parse_timeout};
use crate::{Gateway, backend, history, tenants};

/// The class of a method, for load shedding. Unknown methods count as writes; rejecting them is
/// cheap.
fn class(method: Option<&Method>) -> CallClass {
    match method {
        Some(method) if method.descriptor().is_server_streaming() => CallClass::Stream,
        // SDKs make this call before a change, so shedding it as a read would block writes, too.
        Some(method) if method.name() == "GetServerInfo" => CallClass::Write,
        Some(method) if method.is_read() => CallClass::Read,
        _ => CallClass::Write,
    }
}

/// Maximum size of a response of `Chat`. It is well above a page, which may exceed its size by one
/// message, and also contains ids and counts.
const RESPONSE_BYTES_MAX: usize = 4 * PAGE_BYTES_MAX as usize;

/// Reads the encoded request of a call. The dispatcher polls it only for an admitted call.
pub(crate) type RequestMessage = BoxFuture<'static, Result<Bytes, Status>>;

/// The handlers of `carillon.admin.v1`, which a crate above the gateway has.
pub trait AdminApi: Send + Sync {
    /// Runs an authorized call.
    fn call(&self, method: &Method, caller: Caller, headers: &HeaderMap, request: Bytes)
    -> Running;
}

/// Answers the calls of all public services. It is also their tower service for gRPC.
#[derive(Clone)]
pub struct Dispatcher {
    gateway: Arc<Gateway>,
    admin: Option<Arc<dyn AdminApi>>,
}

/// The caller and the meter of a call, or its rejection.
type Admitted = Result<(Caller, Option<Meter>), Status>;

/// An admitted call.
struct Call {
    method: &'static Method,
    caller: Caller,
    /// Only calls of `Chat` have one.
    meter: Option<Meter>,
    head: Request<()>,
    /// What is left of the timeout that the caller set.
    timeout: Option<Duration>,
}

impl Dispatcher {
    /// Creates a dispatcher. Without `admin`, it does not know the admin API.
    pub fn new(gateway: Arc<Gateway>, admin: Option<Arc<dyn AdminApi>>) -> Self {
        Self { gateway, admin }
    }

    /// Runs any call but `Connect`. `method` is the one at the path of `head`.
    pub(crate) fn dispatch(
        &self,
        method: Option<&'static Method>,
        mut head: Request<()>,
        timeout: Option<Duration>,
        message: RequestMessage,
    ) -> Running {
        // The path is `/<service>/<method>`. An unknown method is admitted first like any other, so
        // that only an authorized caller learns that it is unknown.
        let admitted = match head.uri().path().split('/').nth(1) {
            Some(ADMIN) => self.admit_operator(method, &head),
            Some(BACKEND) => self.admit_backend(method, &head, Caller::may_manage_users),
            Some(MODERATION) => self.admit_backend(method, &head, Caller::may_moderate),
            _ => self.admit_chat(method, &mut head),
        };
        let call = admitted.and_then(|(caller, meter)| {
            let method = method.ok_or_else(unknown_call)?;
            Ok(Call {
                method,
                caller,
                meter,
                head,
                timeout,
            })
        });
        match call {
            Ok(call) => Box::pin(self.clone().run_counted(call, message)),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    /// Runs a call, and records its outcome and duration.
    async fn run_counted(self, call: Call, message: RequestMessage) -> Result<Answer, Status> {
        let Call {
            method, timeout, ..
        } = call;
        let is_chat = method.is_of(CHAT);
        let user = named_user(call.head.headers()).filter(|_| is_chat);
        let began = Instant::now();

        // The ids at the start of the request are kept, for the list of recent errors.
        let mut start = Vec::new();
        let answer = match message.await {
            Ok(request) => {
                if is_chat {
                    start = RequestIds::head(&request);
                }
                self.run_audited(call, request).await
            }
            Err(status) => Err(status),
        };

        let metrics = &self.gateway.metrics;
        match &answer {
            // The metrics and recent errors are about applications, not operators.
            _ if method.is_of(ADMIN) => {}
            Ok(_) => metrics.call_succeeded(method.name(), began.elapsed()),
            Err(status) => {
                let error = error::stream_error(status);
                metrics.call_error(method.name(), &error, timeout);
                let ids = RequestIds::of(method, &start);
                rejections::record_failed_call(method, &error, user.as_ref(), &ids);
            }
        }
        answer
    }

    /// Runs a call after its audit record is stored. Users' calls have no record.
    async fn run_audited(&self, mut call: Call, request: Bytes) -> Result<Answer, Status> {
        // JSON may be larger than a request, so the guard has not checked this.
        request_size::check_bytes(request.len())?;
        let acts_for_users = matches!(
            call.caller,
            Caller::Backend(_) | Caller::Tenant(..) | Caller::Console(_)
        );
        let mut recorded = None;
        if acts_for_users || !call.method.is_of(CHAT) {
            // Boxed: otherwise each call would hold the memory of a record.
            recorded = Box::pin(audit::begin(self.gateway.audit(), &mut call, &request)).await?;
        }
        let answer = self.start(call, request).await;
        match recorded {
            Some(recorded) => Box::pin(audit::end(self.gateway.audit(), recorded, answer)).await,
            None => answer,
        }
    }

    /// Passes a call to its service. A call that waits does not hold its headers.
    fn start(&self, call: Call, request: Bytes) -> Running {
        let Call {
            method,
            caller,
            meter,
            head,
            timeout,
        } = call;
        if method.is_of(ADMIN) {
            return match &self.admin {
                Some(admin) => admin.call(method, caller, head.headers(), request),
                None => Box::pin(ready(Err(unknown_call().into()))),
            };
        }

        let gateway = self.gateway.clone();

        // The idempotency key, if the call has one. With it, a retried change takes effect once.
        let key = KeyHeaders::of(&gateway, method, head.headers());

        // A call of `Backend` or `Moderation`.
        if !method.is_of(CHAT) {
            return Box::pin(async move {
                tenants::check_backend_call(gateway.limits.tenancy, method, &request)?;
                let keyed = key.map(|key| key.bind(&caller, method, &request));
                let call = backend::Call {
                    deadline: deadline(timeout, gateway.limits.op_timeout),
                    gateway,
                    caller,
                };
                match keyed.transpose()? {
                    Some(keyed) => keyed.run(call.start(method, request)).await,
                    None => call.start(method, request).await,
                }
            });
        }

        let user = unary::user_of(head.headers());
        Box::pin(async move {
            pay_request(meter.as_ref(), method, &request)?;
            let keyed = key.map(|key| key.bind(&caller, method, &request));
            // Boxed, because the meter would hold it twice.
            let mut call: BoxFuture<'_, _> = Box::pin(unary::answer(
                gateway, method, caller, user, timeout, request,
            ));
            if let Some(keyed) = keyed.transpose()? {
                call = Box::pin(keyed.run_for_user(timeout, call));
            }

            let answer = match meter {
                Some(meter) => meter.run(method, call).await??,
                None => call.await?,
            };
            if matches!(&answer, Answer::Message(response) if response.len() > RESPONSE_BYTES_MAX) {
                let message = format!("the response has more than {RESPONSE_BYTES_MAX} bytes");
                return Err(Status::out_of_range(message));
            }
            Ok(answer)
        })
    }

    /// Admits a call of the admin API. The guard of the port has recorded a rejected credential.
    fn admit_operator(&self, method: Option<&Method>, request: &Request<()>) -> Admitted {
        let caller = guard::caller(&self.gateway.admission.security, request)?;
        let access = match method {
            // A viewer may make these calls, even if they are no reads.
            Some(method) if method.policy().rights == Rights::Viewer => Access::Read,
            method => access(method),
        };
        if let Err(why) = caller.may_administer(access) {
            let failure = denied(&why);
            self.gateway
                .audit()
                .record_denial(&caller, request, &failure);
            return Err(failure.into());
        }
        Ok((caller, None))
    }

    /// Admits a call of `Backend` or `Moderation`. `may` checks that its caller can use the service.
    fn admit_backend(
        &self,
        method: Option<&Method>,
        request: &Request<()>,
        may: fn(&Caller) -> Result<(), AuthorizationError>,
    ) -> Admitted {
        let gateway = &self.gateway;
        let caller = guard::caller(&gateway.admission.security, request)?;
        if let Err(why) = may(&caller) {
            let failure = denied(&why);
            gateway.audit().record_denial(&caller, request, &failure);
            rejections::record_unadmitted(Some(&caller), request, &failure);
            return Err(failure.into());
        }

        // `false`: the caller is no user. So it may still read from a cluster that a standby has
        // replaced, to export what the failover has lost.
        gateway.check_standby(method, false)?;
        history::check_header(&gateway.cluster, request.headers())?;
        Ok((caller, None))
    }

    /// Admits a call or a stream of `Chat`.
    fn admit_chat(&self, method: Option<&'static Method>, request: &mut Request<()>) -> Admitted {
        // Overload is checked first, before the call costs anything.
        let admitted = self.gateway.overload.admit(|| class(method));
        let admitted = admitted.and_then(|()| {
            let caller = self.authorize_chat(method, request)?;

            // A read-only cluster rejects writes. The header names the history generation of the
            // client's data, and is rejected after a rewind such as a restore.
            let is_user = caller.is_user() || caller == Caller::Anyone;
            self.gateway.check_standby(method, is_user)?;
            history::check_header(&self.gateway.cluster, request.headers())?;
            self.acquire_quota(method, &caller, request)?;

            // The configuration may reserve a call for the application backend.
            let name = method.map_or("", Method::name);
            self.gateway.admission.check_not_reserved(&caller, name)?;
            let meter = self.gateway.admission.meter(&caller, request.headers());
            if let Some(meter) = meter.as_ref().filter(|_| is_connect(method)) {
                meter.prepay(STREAM_PRICE)?;
            }
            Ok((caller, meter))
        });

        admitted.map_err(|failure| {
            let caller = request.extensions().get::<Caller>();
            rejections::record_unadmitted(caller, request, &failure);
            if let Some(caller) = caller {
                self.gateway
                    .audit()
                    .record_denial(caller, request, &failure);
            }
            let status = failure.into_status();
            if let Some(method) = method.filter(|_| !is_connect(method)) {
                let error = error::stream_error(&status);
                self.gateway.metrics.call_error(method.name(), &error, None);
            }
            status
        })
    }

    /// Authenticates and authorizes the caller. If the request names no user, the user of the token
    /// is added.
    fn authorize_chat(
        &self,
        method: Option<&Method>,
        request: &mut Request<()>,
    ) -> Result<Caller, Failure> {
        let caller = guard::caller(&self.gateway.admission.security, request)?;

        // `admit_chat` needs the caller for its records, also if a check below fails.
        request.extensions_mut().insert(caller.clone());

        // This is development mode, which has no credentials.
        if caller == Caller::Anyone {
            return Ok(caller);
        }
        if is_connect(method) {
            // The stream's hello names the user.
            return Ok(caller);
        }
        let access = access(method);
        match (request.headers().get(USER_METADATA_KEY), &caller) {
            (Some(user), _) => {
                // A value that is not text is not a valid user id, and is rejected as such.
                if let Ok(user) = user.to_str() {
                    let allowed = caller.may_chat_as(user, None, access);
                    allowed.map_err(|why| denied(&why))?;
                }
            }
            (None, Caller::User(token)) => {
                // A user id that cannot be in a header is invalid. The call is then rejected
                // because it names no user.
                if let Ok(user) = HeaderValue::from_str(&token.user_id) {
                    request.headers_mut().insert(USER_METADATA_KEY, user);
                }
            }
            // The call is rejected because it names no user.
            (None, _) => {}
        }
        Ok(caller)
    }

    /// Charges the call to its user's rate limits.
    fn acquire_quota(
        &self,
        method: Option<&Method>,
        caller: &Caller,
        request: &Request<()>,
    ) -> Result<(), Failure> {
        let Some(user) = request.headers().get(USER_METADATA_KEY) else {
            // The call is rejected because it names no user.
            return Ok(());
        };
        let (user, rate_limiter, now) = (
            user.as_bytes(),
            &self.gateway.admission.rate_limiter,
            Instant::now(),
        );
        // Only a token names the device of a unary call.
        let device = match caller {
            Caller::User(token) => token.device_id.as_deref(),
            _ => None,
        };
        let device = device.map(|device| device_key(user, device.as_bytes()));
        match method.map_or(Quota::Calls, Method::quota) {
            Quota::None => Ok(()),
            Quota::Sends => rate_limiter.acquire_send(caller, user, device.as_deref(), now),
            Quota::Calls => {
                let name = method.map_or("", Method::name);
                rate_limiter.acquire_call(caller, user, device.as_deref(), name, now)
            }
        }
    }
}

/// Checks the size of an encoded request. Counting its fields is work, too, so its bytes are paid
/// first.
fn pay_request(meter: Option<&Meter>, method: &Method, message: &[u8]) -> Result<(), Failure> {
    let prepay = |each, items| meter.map_or(Ok(()), |meter| meter.prepay(work::price(each, items)));
    prepay(
        REQUEST_KIB_PRICE,
        // The size in KiB, beyond the free part.
        message.len().saturating_sub(UNCHARGED_BYTES) >> 10,
    )?;
    let fields = request_size::count_fields(&method.descriptor().input(), message)?;
    prepay(FIELD_PRICE, fields)
}

/// `Connect` is the only method in which the client streams.
fn is_connect(method: Option<&Method>) -> bool {
    method.is_some_and(|method| method.descriptor().is_client_streaming())
}

/// The timeout that the caller set.
pub(super) fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let timeout = headers.get("grpc-timeout")?;
    parse_timeout(timeout.to_str().ok()?)
}
