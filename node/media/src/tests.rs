//! Tests with a directory as the store, which use its URLs as a client does.

use std::fs::File;
use std::time::SystemTime;

use axum::body::{Body, to_bytes};
use http::{Request, StatusCode};
use object_store::PutPayload;
use object_store::aws::AmazonS3Builder;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use tempfile::TempDir;
use tower_service::Service as _;

use crate::*;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn meta() -> MetaWatch {
    tokio::sync::watch::channel(Arc::default()).1
}

struct Store {
    media: Arc<Media>,
    directory: TempDir,
}

impl Store {
    fn new(more: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let media = open(&directory, more);
        Self { media, directory }
    }

    /// Uploads a file as a client does.
    async fn upload(&self, data: &str) -> MediaId {
        let size_bytes = data.len() as u64;
        let upload = self.media.create("text/plain", size_bytes).await;
        let upload = upload.expect("an upload URL");
        let (status, _) = self.ask("PUT", upload.url.path(), data).await;
        assert_eq!(status, StatusCode::OK);
        upload.id
    }

    async fn read(&self, id: MediaId) -> (StatusCode, String) {
        self.ask("GET", &download_target(&self.media, id).await, "")
            .await
    }

    async fn ask(&self, method: &str, path: &str, data: &str) -> (StatusCode, String) {
        let mut routes = self.media.routes().expect("a directory is served");
        let request = Request::builder().method(method).uri(path);
        let request = request
            .header(CONTENT_TYPE, "text/plain")
            .header(CONTENT_LENGTH, data.len());
        let request = request.body(Body::from(data.to_owned())).expect("valid");
        let answer = routes.call(request).await.expect("it never fails");
        let status = answer.status();
        let body = to_bytes(answer.into_body(), usize::MAX).await;
        let body = body.expect("the whole body").to_vec();
        (status, String::from_utf8(body).expect("text"))
    }

    async fn retain(&self, id: MediaId, size_bytes: u64) -> Result<(), MediaError> {
        self.media
            .retain(vec![ReferencedFile { id, size_bytes }])
            .await
    }

    /// Makes a file two days old.
    #[expect(clippy::disallowed_methods, reason = "files have the machine's time")]
    fn age(&self, state: FileState, id: MediaId) {
        let path = self.media.path(state, id).to_string();
        let file = File::options()
            .write(true)
            .open(self.directory.path().join(path));
        let then = SystemTime::now() - 2 * DAY;
        let aged = file.expect("the file exists").set_modified(then);
        aged.expect("the time can be set");
    }
}

/// The path and the query of a download.
async fn download_target(media: &Media, id: MediaId) -> String {
    let info = FileInfo {
        uploader: "ann".parse().expect("an id"),
        name: carillon_core::files::FileName::cut("a b.txt"),
        mime_type: "text/plain".to_owned(),
    };
    let url = media.download_url(id, Some(&info)).await.expect("signed");
    format!("{}?{}", url.path(), url.query().expect("a query"))
}

fn open(directory: &TempDir, more: &str) -> Arc<Media> {
    let path = directory.path().display();
    let config = toml::from_str(&format!("store = \"file://{path}\"\n{more}"));
    let http = "127.0.0.1:1".parse().expect("an address");
    let config = config.expect("a configuration");
    Media::open(&config, http, &mut Registry::default()).expect("opened")
}

#[tokio::test]
async fn referenced_upload_is_kept_and_immutable() {
    let store = Store::new("");
    let upload = store
        .media
        .create("text/plain", 5)
        .await
        .expect("an upload URL");
    let id = upload.id;
    let missing = store.retain(id, 0).await;
    assert!(matches!(missing, Err(MediaError::NotFound(_))));
    let put = async |data| store.ask("PUT", upload.url.path(), data).await.0;
    assert_eq!(put("hello").await, StatusCode::OK);
    assert_eq!(store.read(id).await.0, StatusCode::NOT_FOUND);
    store.retain(id, 5).await.expect("kept");
    assert_eq!(store.read(id).await, (StatusCode::OK, "hello".to_owned()));
    // The upload URL is still valid, but it no longer changes the file that messages use.
    assert_eq!(put("HELLO").await, StatusCode::OK);
    store.retain(id, 0).await.expect("kept already");
    assert_eq!(store.read(id).await.1, "hello");
    let differs = store.retain(id, 6).await;
    assert!(matches!(differs, Err(MediaError::SizeDiffers { .. })));
}

#[tokio::test]
async fn referenced_file_stays_when_a_slower_node_moves_another_upload() {
    let store = Store::new("");
    let upload = store.media.create("text/plain", 5).await;
    let upload = upload.expect("an upload URL");
    store.ask("PUT", upload.url.path(), "hello").await;
    store.retain(upload.id, 5).await.expect("kept");
    store.ask("PUT", upload.url.path(), "other").await;
    // This node looked for the file before the first node had moved it.
    store.media.move_new(upload.id).await.expect("kept already");
    assert_eq!(store.read(upload.id).await.1, "hello");
    let left = std::fs::read_dir(store.directory.path().join("new"));
    assert_eq!(left.expect("the folder exists").count(), 0);
}

#[tokio::test]
async fn deleted_file_cannot_be_replaced() {
    let store = Store::new("");
    let upload = store.media.create("text/plain", 5).await;
    let upload = upload.expect("an upload URL");
    store.ask("PUT", upload.url.path(), "hello").await;
    store.retain(upload.id, 5).await.expect("kept");
    store
        .media
        .delete(upload.id, meta())
        .await
        .expect("deleted");
    store.ask("PUT", upload.url.path(), "other").await;
    let again = store.retain(upload.id, 5).await;
    assert!(matches!(again, Err(MediaError::NotFound(_))));
}

#[tokio::test]
async fn concurrent_messages_all_get_their_file() {
    let store = Store::new("");
    let id = store.upload("hello").await;
    let all = (0..16).map(|_| store.retain(id, 5));
    let all = futures_util::future::try_join_all(all).await;
    all.expect("kept");
    assert_eq!(store.read(id).await.1, "hello");
}

#[tokio::test(start_paused = true)]
async fn retry_gets_its_file_when_each_copy_exceeds_the_timeout() {
    let mut store = Store::new("");
    let slow = ThrottleConfig {
        wait_put_per_call: RETAIN_TIMEOUT + Duration::from_secs(1),
        ..ThrottleConfig::default()
    };
    let media = Arc::get_mut(&mut store.media).expect("not shared");
    media.files = Arc::new(ThrottledStore::new(InMemory::new(), slow));
    let id = MediaId(1);
    let new = media.path(FileState::New, id);
    let uploaded = media.files.put(&new, PutPayload::from("hello")).await;
    uploaded.expect("uploaded");
    let mut timeouts = 0;
    while let Err(error) = store.retain(id, 5).await {
        timeouts += 1;
        assert!(timeouts < 10, "{error}");
    }
    assert!(timeouts > 0, "the store is too fast for this test");
}

#[tokio::test]
async fn signed_url_allows_one_request_until_it_expires() {
    let store = Store::new("");
    let id = store.upload("hello").await;
    store.retain(id, 0).await.expect("kept");
    let path = download_target(&store.media, id).await;
    let other = store.upload("other").await;
    let digits = |id: MediaId| format!("{:032x}", id.0);
    for (method, path) in [
        ("PUT", path.clone()),
        ("GET", path.replace("plain", "html")),
        ("GET", path.replace(&digits(id), &digits(other))),
        ("GET", path.replace(&format!("kept/{}", digits(id)), "key")),
        ("GET", path.replace("/kept/", "/kept/../kept/")),
        ("GET", path.replacen("/media/1", "/media/2", 1)),
    ] {
        let (status, _) = store.ask(method, &path, "").await;
        assert_eq!(status, StatusCode::FORBIDDEN, "{method} {path}");
    }
    // Another node of the cluster uses the same key.
    let neighbour = open(&store.directory, "");
    let target = download_target(&neighbour, id).await;
    assert_eq!(store.ask("GET", &target, "").await.1, "hello");
    let file = store.media.path(FileState::Referenced, id);
    let signer = &store.media.signer;
    let expired = signer.signed_url(Method::GET, &file, Duration::ZERO).await;
    let expired = expired.expect("signed");
    tokio::time::sleep(Duration::from_millis(5)).await;
    let (status, why) = store.ask("GET", expired.path(), "").await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    assert!(why.contains("expired"), "{why}");
}

#[tokio::test]
async fn rejects_uploads_of_wrong_size_or_type() {
    let store = Store::new("upload_bytes_max = 5\ntypes = [\"image/*\", \"text/plain\"]");
    for (mime_type, size_bytes, fits) in [
        ("image/png", 5, true),
        ("Image/PNG", 1, true),
        ("text/plain; charset=utf-8", 1, true),
        ("text/html", 1, false),
        ("image/png;,text/html", 1, false),
        ("image/svg+xml", 1, false),
        ("image", 1, false),
        ("", 1, false),
        ("image/\n", 1, false),
        ("image/png", 0, false),
        ("image/png", 6, false),
    ] {
        let made = store.media.create(mime_type, size_bytes).await;
        assert_eq!(made.is_ok(), fits, "{mime_type:?} {size_bytes}");
    }
    let upload = store
        .media
        .create("text/plain", 5)
        .await
        .expect("an upload URL");
    for other_size in ["too long", "four"] {
        let (status, _) = store.ask("PUT", upload.url.path(), other_size).await;
        assert_eq!(status, StatusCode::FORBIDDEN);
    }
    let request = Request::put(upload.url.path())
        .header(CONTENT_TYPE, "text/plain")
        .header(CONTENT_LENGTH, 5);
    let request = request.body(Body::from("too long")).expect("valid");
    let mut routes = store.media.routes().expect("a directory is served");
    let answer = routes.call(request).await.expect("it never fails");
    assert_eq!(answer.status(), StatusCode::PAYLOAD_TOO_LARGE);
    // A store may ignore the signed size.
    let path = store.media.path(FileState::New, upload.id);
    let put = store.media.files.put(&path, PutPayload::from("too long"));
    put.await.expect("written");
    let large = store.retain(upload.id, 0).await;
    assert!(matches!(large, Err(MediaError::Size { max: 5, actual: 8 })));
}

#[tokio::test]
async fn collector_deletes_expired_and_unreferenced_files() {
    let store = Store::new("retention = \"1d\"");
    // The store is empty, and its folders do not exist yet.
    store.media.collect(0, meta()).await;
    let [sent, old_sent, waits, forgotten] = [
        store.upload("sent").await,
        store.upload("old").await,
        store.upload("waits").await,
        store.upload("forgotten").await,
    ];
    store.retain(sent, 0).await.expect("kept");
    store.retain(old_sent, 0).await.expect("kept");
    store.age(FileState::Referenced, old_sent);
    store.age(FileState::Claimed, old_sent);
    store.age(FileState::New, forgotten);
    assert_eq!(store.media.collect(1, meta()).await, 2);
    let claims = std::fs::read_dir(store.directory.path().join("claims"));
    assert_eq!(claims.expect("the folder exists").count(), 1);
    assert_eq!(store.media.metrics.deleted.get(), 2);
    assert_eq!(store.media.metrics.failures.get(), 0);
    assert_eq!(store.read(sent).await.1, "sent");
    assert_eq!(store.read(old_sent).await.0, StatusCode::NOT_FOUND);
    store.retain(waits, 0).await.expect("the file exists");
    let gone = store.retain(forgotten, 0).await;
    assert!(matches!(gone, Err(MediaError::NotFound(_))));
}

#[tokio::test]
async fn collector_repeats_a_run_whose_listing_has_failed() {
    let store = Store::new("retention = \"365d\"");
    let folder = store.media.folder(FileState::Referenced).to_string();
    let folder = store.directory.path().join(folder);
    std::fs::create_dir_all(&folder).expect("created");
    // A listing fails at a loop of links.
    let link = folder.join("loop");
    std::os::unix::fs::symlink(&folder, &link).expect("linked");
    assert_eq!(store.media.collect(0, meta()).await, 0);
    std::fs::remove_file(link).expect("removed");
    assert_eq!(store.media.collect(0, meta()).await, 1);
}

#[tokio::test]
async fn s3_upload_url_signs_the_type_and_the_length() {
    let config: MediaConfig =
        toml::from_str("store = \"s3://chat/media\"").expect("a configuration");
    let s3 = AmazonS3Builder::new()
        .with_url(&config.store)
        .with_access_key_id("id")
        .with_secret_access_key("secret");
    let s3 = Arc::new(s3.build().expect("a client without requests"));
    let s3 = Arc::new(carillon_objects::Reloading::fixed(s3));
    let media = Media {
        config,
        files: s3.clone(),
        markers: Markers::new(s3.clone(), &Path::ROOT),
        signer: Arc::new(S3Signer(s3)),
        prefix: Path::from("media"),
        encryption: HeaderMap::new(),
        local: None,
        is_foreign: Default::default(),
        metrics: Metrics::default(),
    };
    let upload = media.create("image/png", 5).await.expect("signed");
    let url = upload.url.as_str();
    let path = format!("/chat/media/new/{:032x}?", upload.id.0);
    assert!(url.contains(&path), "{url}");
    assert!(
        url.contains("X-Amz-SignedHeaders=content-length%3Bcontent-type%3Bhost"),
        "{url}"
    );
}
