//! An object store with the S3 protocol that can fail like real ones: it throttles, answers late,
//! reports an error for a request that it has executed, breaks off answers, and returns stale
//! lists.
//!
//! Owner of the state: the objects, in memory, for the lifetime of the [`Bucket`]. Invariant: every
//! acknowledged write is there.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, header};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The name of the bucket.
pub const BUCKET: &str = "chat";
/// Objects in a page of a list: few, so that tests have several pages.
const PAGE: usize = 50;
/// Maximum delay of a late answer.
const DELAY_MAX: Duration = Duration::from_millis(300);
/// Age of the state that stale lists return.
const LISTS_BEHIND: Duration = Duration::from_millis(500);
/// Percentage of requests that are throttled.
const THROTTLED: u32 = 8;
/// Percentage of requests that are answered late.
const LATE: u32 = 8;
/// Percentage of requests that are executed but answered with an error.
const LOST: u32 = 6;
/// Percentage of answers that break off.
const TORN: u32 = 4;

/// An S3-compatible object store for tests that can fail on purpose.
pub struct Bucket {
    endpoint: String,
    state: Arc<Inner>,
    server: JoinHandle<()>,
}

type Objects = Arc<Mutex<BTreeMap<String, Object>>>;

struct Inner {
    objects: Objects,
    /// The source of random faults; `None` if the store does not fail.
    faults: Mutex<Option<StdRng>>,
    ignores_conditions: Mutex<bool>,
    /// Requests for objects whose names have this part are denied.
    denied: Mutex<Option<&'static str>>,
    /// Writes of objects whose names have this part are executed, but answered with an error.
    unacknowledged: Mutex<Option<&'static str>>,
    /// Whether lists are stale even while the store does not fail.
    has_stale_lists: Mutex<bool>,
    /// Delay of every answer.
    delay: Duration,
    traffic: Mutex<Traffic>,
}

/// What a store has received since its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Traffic {
    /// The number of requests.
    pub requests: u64,
    /// The size of their bodies.
    pub uploaded_bytes: u64,
}

struct Object {
    bytes: Bytes,
    since: SystemTime,
    /// Time of the deletion. Lists return the object a little longer.
    until: Option<SystemTime>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Throttled,
    Late(Duration),
    Lost,
    Torn,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Bucket {
    /// Starts a store without faults on a free port.
    pub async fn start() -> Result<Self> {
        Self::start_at("127.0.0.1:0", Duration::ZERO).await
    }

    /// Starts a store without faults at an address, with a delay for each answer.
    pub async fn start_at(address: &str, delay: Duration) -> Result<Self> {
        Self::serve(address, delay, Objects::default()).await
    }

    /// Serves the same objects on another free port with another delay, as for another site.
    pub async fn with_delay(&self, delay: Duration) -> Result<Self> {
        Self::serve("127.0.0.1:0", delay, self.state.objects.clone()).await
    }

    async fn serve(address: &str, delay: Duration, objects: Objects) -> Result<Self> {
        let state = Arc::new(Inner {
            objects,
            faults: Mutex::default(),
            ignores_conditions: Mutex::default(),
            denied: Mutex::default(),
            unacknowledged: Mutex::default(),
            has_stale_lists: Mutex::default(),
            delay,
            traffic: Mutex::default(),
        });
        let listener = TcpListener::bind(address).await?;
        let endpoint = format!("http://{}", listener.local_addr()?);
        let serve = Router::new().fallback(answer).with_state(state.clone());
        let server = tokio::spawn(async move {
            // The server stops with the test's runtime.
            let _ = axum::serve(listener, serve).await;
        });
        Ok(Self {
            endpoint,
            state,
            server,
        })
    }

    /// Makes about a quarter of all requests fail, chosen by the seed.
    pub fn fail(&self, seed: u64) {
        *lock(&self.state.faults) = Some(StdRng::seed_from_u64(seed));
    }

    /// Deletes every third object whose name has this part, like an expiry rule.
    pub fn expire(&self, part: &str) {
        let mut objects = lock(&self.state.objects);
        let named = objects.iter_mut().filter(|(name, _)| name.contains(part));
        for (_, object) in named.step_by(3) {
            object.until.get_or_insert(SystemTime::UNIX_EPOCH);
        }
    }

    /// Deletes the objects whose names have this prefix, and returns them by name.
    pub fn take(&self, prefix: &str) -> BTreeMap<String, Vec<u8>> {
        let mut objects = lock(&self.state.objects);
        let taken = objects.extract_if(.., |name, _| name.starts_with(prefix));
        taken
            .map(|(name, object)| (name, object.bytes.to_vec()))
            .collect()
    }

    /// Returns the objects whose names have this prefix, by name.
    pub fn objects(&self, prefix: &str) -> BTreeMap<String, Bytes> {
        lock(&self.state.objects)
            .iter()
            .filter(|(name, object)| name.starts_with(prefix) && object.until.is_none())
            .map(|(name, object)| (name.clone(), object.bytes.clone()))
            .collect()
    }

    /// Returns what the store has received so far.
    pub fn traffic(&self) -> Traffic {
        *lock(&self.state.traffic)
    }

    /// Creates or replaces an object.
    pub fn put(&self, name: &str, bytes: Vec<u8>) {
        self.state.put(name, bytes.into());
    }

    /// Says whether a write with `If-None-Match` replaces an object, as in older stores.
    pub fn ignore_conditions(&self, ignores: bool) {
        *lock(&self.state.ignores_conditions) = ignores;
    }

    /// Denies the access to the objects whose names have this part, as a narrow policy does.
    pub fn deny(&self, part: Option<&'static str>) {
        *lock(&self.state.denied) = part;
    }

    /// Executes the writes of the objects whose names have this part, but answers them with an error
    /// that no client retries.
    pub fn lose_acknowledgements(&self, part: Option<&'static str>) {
        *lock(&self.state.unacknowledged) = part;
    }

    /// Makes all lists stale, without any other fault.
    pub fn return_stale_lists(&self) {
        *lock(&self.state.has_stale_lists) = true;
    }

    /// Stops the faults.
    pub fn recover(&self) {
        *lock(&self.state.faults) = None;
    }

    /// Returns the environment variables for nodes that use this store.
    pub fn environment(&self) -> BTreeMap<String, String> {
        let all = [
            ("AWS_ENDPOINT", self.endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", "anybody"),
            ("AWS_SECRET_ACCESS_KEY", "anything"),
        ];
        let own = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        all.into_iter().map(own).collect()
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Inner {
    fn fault(&self) -> Option<Fault> {
        let mut faults = lock(&self.faults);
        let random = faults.as_mut()?;
        let late = DELAY_MAX.mul_f64(random.random_range(0.0..1.0));
        match random.random_range(0..100) {
            ..THROTTLED => Some(Fault::Throttled),
            x if x < THROTTLED + LATE => Some(Fault::Late(late)),
            x if x < THROTTLED + LATE + LOST => Some(Fault::Lost),
            x if x < THROTTLED + LATE + LOST + TORN => Some(Fault::Torn),
            _ => None,
        }
    }

    fn put(&self, key: &str, bytes: Bytes) -> Response {
        let object = Object {
            bytes,
            since: SystemTime::now(),
            until: None,
        };
        lock(&self.objects).insert(key.to_owned(), object);
        respond(StatusCode::OK, Bytes::new())
    }

    fn create(&self, key: &str, bytes: Bytes) -> Response {
        // The lock makes the check and the write one step.
        let ignores_conditions = lock(&self.ignores_conditions);
        let objects = lock(&self.objects);
        if !*ignores_conditions
            && objects
                .get(key)
                .is_some_and(|object| object.until.is_none())
        {
            return respond(StatusCode::PRECONDITION_FAILED, Bytes::new());
        }
        drop(objects);
        self.put(key, bytes)
    }

    /// `source` begins with the name of the bucket.
    fn copy(&self, source: &str, key: &str) -> Response {
        let (_, source) = source.split_once('/').unwrap_or_default();
        let bytes = lock(&self.objects)
            .get(source)
            .filter(|object| object.until.is_none())
            .map(|object| object.bytes.clone());
        match bytes {
            Some(bytes) => self.put(key, bytes),
            None => respond(StatusCode::NOT_FOUND, Bytes::new()),
        }
    }

    fn get(&self, key: &str, range: Option<&str>, with_body: bool) -> Response {
        let objects = lock(&self.objects);
        let Some(object) = objects.get(key).filter(|object| object.until.is_none()) else {
            return respond(StatusCode::NOT_FOUND, Bytes::new());
        };
        let all = object.bytes.len();
        let asked = range.and_then(|range| {
            let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
            let last = last.parse().map_or(all, |last: usize| last + 1);
            Some((first.parse().ok()?, last.min(all)))
        });
        let (first, end) = asked.unwrap_or((0, all));
        let status = match asked {
            Some(_) => StatusCode::PARTIAL_CONTENT,
            None => StatusCode::OK,
        };
        let mut response = respond(status, object.bytes.slice(first..end));
        let headers = response.headers_mut();
        if asked.is_some()
            && let Ok(value) = format!("bytes {first}-{}/{all}", end - 1).parse()
        {
            headers.insert(header::CONTENT_RANGE, value);
        }
        if let Ok(value) = httpdate::fmt_http_date(object.since).parse() {
            headers.insert(header::LAST_MODIFIED, value);
        }
        if !with_body {
            headers.insert(header::CONTENT_LENGTH, all.into());
            *response.body_mut() = Body::empty();
        }
        response
    }

    fn delete(&self, keys: &[String]) {
        let mut objects = lock(&self.objects);
        let listed_from = SystemTime::now() - LISTS_BEHIND;
        objects.retain(|_, object| object.until.is_none_or(|until| until > listed_from));
        for key in keys {
            if let Some(object) = objects.get_mut(key) {
                object.until.get_or_insert_with(SystemTime::now);
            }
        }
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Response {
        let of = |name: &str| query.get(name).cloned().unwrap_or_default();
        let (prefix, delimiter) = (of("prefix"), of("delimiter"));
        let after = of("continuation-token").max(of("start-after"));
        let at = if lock(&self.faults).is_some() || *lock(&self.has_stale_lists) {
            SystemTime::now() - LISTS_BEHIND
        } else {
            SystemTime::now()
        };
        let mut items: BTreeMap<String, Option<(SystemTime, usize)>> = BTreeMap::new();
        for (key, object) in lock(&self.objects).iter() {
            let is_there = object.since <= at && object.until.is_none_or(|until| until > at);
            let Some(rest) = key.strip_prefix(&prefix).filter(|_| is_there) else {
                continue;
            };
            let directory = match delimiter.as_str() {
                "" => None,
                delimiter => rest.split_once(delimiter),
            };
            let (name, object) = match directory {
                Some((name, _)) => (format!("{prefix}{name}{delimiter}"), None),
                None => (key.clone(), Some((object.since, object.bytes.len()))),
            };
            if name > after {
                items.insert(name, object);
            }
        }
        let is_last = items.len() <= PAGE;
        let mut text = String::from("<ListBucketResult>");
        let mut last = String::new();
        for (name, object) in items.into_iter().take(PAGE) {
            text.push_str(&match object {
                None => format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
                Some((since, bytes)) => format!(
                    "<Contents><Key>{name}</Key><LastModified>{}</LastModified>\
                     <Size>{bytes}</Size></Contents>",
                    humantime::format_rfc3339_millis(since)
                ),
            });
            last = name;
        }
        text.push_str(&if is_last {
"<IsTruncated>false</IsTruncated>".to_owned()
        } else {
format!(
                "<IsTruncated>true</IsTruncated><NextContinuationToken>{last}</NextContinuationToken>"
            )
        });
        text.push_str("</ListBucketResult>");
        respond(StatusCode::OK, text.into())
    }
}

fn respond(status: StatusCode, bytes: Bytes) -> Response {
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = status;
    // All objects have the same ETag. No object that is read in parts is ever overwritten with
    // other content.
    let tag = HeaderValue::from_static("\"1\"");
    response.headers_mut().insert(header::ETAG, tag);
    response
}

/// Returns the text of each `<Key>` element.
fn keys(request: &str) -> Vec<String> {
    let keys = request.split("<Key>").skip(1);
    let keys = keys.filter_map(|rest| rest.split_once("</Key>"));
    keys.map(|(key, _)| key.to_owned()).collect()
}

async fn answer(State(state): State<Arc<Inner>>, request: Request) -> Response {
    if !state.delay.is_zero() {
        sleep(state.delay).await;
    }
    let fault = state.fault();
    match fault {
        Some(Fault::Throttled) => {
            return respond(StatusCode::SERVICE_UNAVAILABLE, "SlowDown".into());
        }
        Some(Fault::Late(delay)) => sleep(delay).await,
        _ => {}
    }
    let (head, body) = request.into_parts();
    let Ok(body) = axum::body::to_bytes(body, usize::MAX).await else {
        return respond(StatusCode::BAD_REQUEST, "the request is incomplete".into());
    };
    {
        let mut traffic = lock(&state.traffic);
        traffic.requests += 1;
        traffic.uploaded_bytes += body.len() as u64;
    }
    let path = head.uri.path().trim_matches('/');
    let key = path.strip_prefix(BUCKET).unwrap_or_default();
    let key = key.trim_start_matches('/');
    if lock(&state.denied).is_some_and(|part| key.contains(part)) {
        return respond(StatusCode::FORBIDDEN, "AccessDenied".into());
    }
    let query = head.uri.query().unwrap_or_default();
    let query: BTreeMap<String, String> = query
        .split('&')
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .map(|(name, value)| (name.to_owned(), value.replace("%2F", "/")))
        .collect();
    let range = head.headers.get(header::RANGE);
    let range = range.and_then(|range| range.to_str().ok());
    let is_unacknowledged = head.method == Method::PUT
        && lock(&state.unacknowledged).is_some_and(|part| key.contains(part));
    let response = match head.method {
        Method::PUT => match head.headers.get("x-amz-copy-source") {
            Some(source) => state.copy(source.to_str().unwrap_or_default(), key),
            None if head.headers.contains_key(header::IF_NONE_MATCH) => state.create(key, body),
            None => state.put(key, body),
        },
        Method::GET if key.is_empty() => state.list(&query),
        Method::GET => state.get(key, range, true),
        Method::HEAD => state.get(key, range, false),
        Method::DELETE => {
            state.delete(&[key.to_owned()]);
            respond(StatusCode::NO_CONTENT, Bytes::new())
        }
        Method::POST if query.contains_key("delete") => {
            let keys = keys(&String::from_utf8_lossy(&body));
            state.delete(&keys);
            let deleted = keys.iter();
            let deleted = deleted.map(|key| format!("<Deleted><Key>{key}</Key></Deleted>"));
            let text = format!(
                "<DeleteResult>{}</DeleteResult>",
                deleted.collect::<String>()
            );
            respond(StatusCode::OK, text.into())
        }
        _ => respond(StatusCode::NOT_IMPLEMENTED, Bytes::new()),
    };
    match fault {
        Some(Fault::Lost) => respond(StatusCode::INTERNAL_SERVER_ERROR, "InternalError".into()),
        Some(Fault::Torn) => torn(response).await,
        _ if is_unacknowledged => respond(StatusCode::BAD_REQUEST, "RequestTimeout".into()),
        _ => response,
    }
}

/// Returns half of an answer, although its headers announce all of it.
async fn torn(response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    let bytes = axum::body::to_bytes(body, usize::MAX).await;
    let bytes = bytes.unwrap_or_default();
    head.headers
        .insert(header::CONTENT_LENGTH, bytes.len().into());
    let half = bytes.slice(..bytes.len() / 2);
    let end = io::Error::other("the answer breaks off");
    let parts = [Ok(half), Err(end)];
    Response::from_parts(head, Body::from_stream(futures_util::stream::iter(parts)))
}
