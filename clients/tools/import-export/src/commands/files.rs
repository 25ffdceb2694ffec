//! Uploads the files of an import, and gives messages and profiles their new addresses.
//!
//! Carillon's exports contain their files, and Slack's may. Those of Telegram and Mattermost are in
//! folders beside the export. A file is uploaded right before the first message that needs it.
//!
//! An *upload* has an address `media:…`, which only its own cluster resolves. A missing or rejected
//! file does not stop the import: the message stays, and the report counts an omission.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use anyhow::Context as _;
use carillon_cli::commands::media::{ANY_BYTES, mime_type};
use carillon_client::Api;
use carillon_client::proto as v1;
use carillon_import_export::{
    FileRange, FileReference, Format, Message, Omission, Omissions, SortedExport, is_upload,
    visit_files,
};
use carillon_proto::errors::Reason;
use carillon_proto::limits::THUMBNAIL_BYTES_MAX;
use tokio::io::{AsyncRead, ReadBuf};

use super::has_reason;

/// Number of uploads whose new addresses are remembered. Beyond it, a file that several messages
/// refer to may be uploaded again.
const REMEMBERED_MAX: usize = 10_000;
/// Replaces `media:` in the address of an upload that the import does not have.
const MISSING_SCHEME: &str = "missing:";
/// The folders in which Telegram Desktop puts files.
const TELEGRAM_FOLDERS: [&str; 7] = [
    "chats",
    "files",
    "photos",
    "round_video_messages",
    "stickers",
    "video_files",
    "voice_messages",
];
/// The reasons for which a cluster does not have an upload.
pub(super) const NO_SUCH_FILE: [Reason; 2] = [Reason::MediaNotFound, Reason::MediaNotConfigured];
/// The reasons for which a cluster does not accept a file.
const INVALID_FILE: [Reason; 3] = [
    Reason::MediaNotConfigured,
    Reason::MediaTypeNotAllowed,
    Reason::TooLarge,
];

pub(super) struct Files<'a> {
    export: &'a SortedExport,
    format: Format,
    /// The directory of the export, without symbolic links.
    directory: Option<PathBuf>,
    omissions: &'a Omissions,
    /// Uploads by their addresses in the export.
    uploaded: RefCell<HashMap<String, v1::Media>>,
}

impl<'a> Files<'a> {
    pub fn new(
        export: &'a SortedExport,
        format: Format,
        path: &Path,
        omissions: &'a Omissions,
    ) -> Self {
        let path = path.canonicalize().ok();
        Self {
            export,
            format,
            directory: path.as_deref().and_then(Path::parent).map(Path::to_owned),
            omissions,
            uploaded: RefCell::default(),
        }
    }

    /// Whether the import copies the file at this place. An attribute is free text, so it counts
    /// only if it is the address of an upload, and never as a path.
    fn is_copied(&self, reference: &mut FileReference<'_>) -> bool {
        is_upload(reference.url())
            || (self.has_paths() && !matches!(reference, FileReference::Attribute(_)))
    }

    /// Whether the addresses of files are paths beside the export.
    fn has_paths(&self) -> bool {
        matches!(self.format, Format::Telegram | Format::Mattermost)
    }

    /// Uploads the files of a message, and returns their number.
    pub async fn upload_all(&self, user: &Api, message: &mut Message) -> anyhow::Result<usize> {
        let location = message.location();
        let mut references = Vec::new();
        for content in message.contents_mut() {
            visit_files(content, &mut |file| references.push(file));
        }
        references.retain_mut(|reference| self.is_copied(reference));
        let count = references.len();
        for reference in references {
            self.upload(user, reference, &location).await?;
        }
        Ok(count)
    }

    /// Uploads the picture of a user or a group. Removes its address if that is impossible.
    pub async fn upload_avatar(
        &self,
        user: &Api,
        avatar: &mut Option<String>,
        location: &str,
    ) -> anyhow::Result<()> {
        if let Some(url) = avatar
            .as_mut()
            .filter(|url| is_upload(url) || self.has_paths())
        {
            // This user may have no access to an earlier upload of the same file.
            self.uploaded.borrow_mut().remove(url.as_str());
            let reference = FileReference::Picture(url);
            self.upload(user, reference, location).await?;
            avatar.take_if(|url| !is_upload(url));
        }
        Ok(())
    }

    /// Counts the files that a message of an earlier import lacks.
    /// An upload replaces the address. So a stored message that still has a path or `missing:` has
    /// no file.
    pub fn count_missing(&self, mut content: v1::Content, location: impl Fn() -> String) {
        visit_files(&mut content, &mut |mut reference| {
            let is_path = self.is_copied(&mut reference) && !is_upload(reference.url());
            let url = reference.url();
            if is_path || url.starts_with(MISSING_SCHEME) {
                let location = format!("{}: {url}", location());
                self.omissions.add(Omission::FileMissing, &location);
            }
        });
    }

    /// Uploads a file and changes the reference. Counts a file that is missing or rejected.
    async fn upload(
        &self,
        user: &Api,
        mut reference: FileReference<'_>,
        location: &str,
    ) -> anyhow::Result<()> {
        let url = reference.url().clone();
        if let FileReference::Media(media) = &mut reference
            && let Some(thumbnail) = self.thumbnail(&url)
        {
            media.thumbnail = thumbnail.into();
        }

        let remembered = self.uploaded.borrow().get(&url).cloned();
        if let Some(upload) = remembered {
            refer_to(upload, reference);
            return Ok(());
        }

        let (what, why) = match self.open(&url)? {
            Some(file) => {
                let mime_type = type_of(&reference, &file);
                let size_bytes = file.bytes.end - file.bytes.start;
                // The name stays empty: `refer_to` takes only the address and the size from the
                // result.
                let upload = user.upload("", &mime_type, size_bytes, RangeReader(file));
                match upload.await {
                    Ok(upload) => {
                        self.remember(url, &upload);
                        refer_to(upload, reference);
                        return Ok(());
                    }
                    Err(error) if has_reason(&error, &INVALID_FILE) => {
                        (Omission::FileRejected, format!(": {error}"))
                    }
                    Err(error) => return Err(error).context(format!("cannot upload {url}")),
                }
            }
            // The export lacks the bytes, but may be from this cluster. If the download starts, the
            // address still works and stays.
            None if is_upload(&url) => match user.download(&url).await {
                Ok(_) => return Ok(()),
                Err(error) if has_reason(&error, &NO_SUCH_FILE) => {
                    (Omission::FileNotExported, String::new())
                }
                Err(error) => return Err(error).context(format!("cannot look for {url}")),
            },
            None => (Omission::FileNotExported, String::new()),
        };

        self.omissions.add(what, &format!("{location}: {url}{why}"));
        // With the address of a missing upload, the cluster would reject the whole message.
        if is_upload(&url) {
            *reference.url() = url.replacen("media:", MISSING_SCHEME, 1);
        }
        Ok(())
    }

    /// Reads the small picture that Telegram stores beside a video or a file, if a message can hold
    /// it.
    fn thumbnail(&self, url: &str) -> Option<Vec<u8>> {
        let path = (self.format == Format::Telegram).then(|| format!("{url}_thumb.jpg"))?;
        let FileRange { file, bytes } = self.open_beside(&path, &TELEGRAM_FOLDERS)?;
        let size = usize::try_from(bytes.end).ok();
        let mut picture = vec![0; size.filter(|size| *size <= THUMBNAIL_BYTES_MAX)?];
        file.read_exact_at(&mut picture, 0).ok().map(|()| picture)
    }

    /// Clears all entries at the limit, which is simpler than an eviction and costs only repeated
    /// uploads.
    fn remember(&self, url: String, upload: &v1::Media) {
        let mut uploaded = self.uploaded.borrow_mut();
        if uploaded.len() >= REMEMBERED_MAX {
            uploaded.clear();
        }
        uploaded.insert(url, upload.clone());
    }

    fn open(&self, url: &str) -> io::Result<Option<FileRange>> {
        match self.format {
            Format::Jsonl | Format::Slack => self.export.file(url),
            Format::Telegram => Ok(self.open_beside(url, &TELEGRAM_FOLDERS)),
            Format::Mattermost => {
                let path = format!("data/{}", url.strip_prefix("data/").unwrap_or(url));
                Ok(self.open_beside(&path, &["data"]))
            }
        }
    }

    /// Opens a file in one of the export's folders. An export must not be able to publish any other
    /// file of this machine.
    fn open_beside(&self, path: &str, folders: &[&str]) -> Option<FileRange> {
        let directory = self.directory.as_ref()?;
        // `canonicalize` resolves `..` and links before the check. Each failure counts as a missing
        // file.
        let path = directory.join(path).canonicalize().ok()?;
        let mut folders = folders.iter().map(|folder| directory.join(folder));
        if !folders.any(|folder| path.starts_with(folder)) || !path.is_file() {
            return None;
        }
        let file = File::open(path).ok()?;
        Some(FileRange {
            bytes: 0..file.metadata().ok()?.len(),
            file: Arc::new(file),
        })
    }
}

/// Points a reference to an upload. It corrects a stated size; an unknown size stays 0.
fn refer_to(upload: v1::Media, mut reference: FileReference<'_>) {
    *reference.url() = upload.url;
    if let FileReference::Media(media) = reference
        && media.size_bytes != 0
    {
        media.size_bytes = upload.size_bytes;
    }
}

/// Returns the MIME type for an upload. Avatars and stickers have no description, so their first
/// bytes decide.
fn type_of(reference: &FileReference<'_>, file: &FileRange) -> String {
    if let FileReference::Media(media) = reference {
        return if media.mime_type.contains('/') {
            media.mime_type.clone()
        } else {
            mime_type(Path::new(&media.name)).to_owned()
        };
    }
    // The signature of WebP is the longest: it ends at byte 12.
    let mut start = [0; 12];
    let start = file
        .file
        .read_exact_at(&mut start, file.bytes.start)
        .map(|()| start);
    let mime_type = match start {
        Ok([0x89, b'P', b'N', b'G', ..]) => "image/png",
        Ok([0xff, 0xd8, ..]) => "image/jpeg",
        Ok([b'G', b'I', b'F', ..]) => "image/gif",
        Ok([.., b'W', b'E', b'B', b'P']) => "image/webp",
        _ => ANY_BYTES,
    };
    mime_type.to_owned()
}

/// Reads a part of a file. Several readers can share the file, since none moves its position.
/// The reads block, although the trait is asynchronous.
struct RangeReader(FileRange);

impl AsyncRead for RangeReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let FileRange { file, bytes } = &mut self.0;
        let left = usize::try_from(bytes.end - bytes.start).unwrap_or(usize::MAX);
        let piece = out.initialize_unfilled_to(left.min(out.remaining()));
        let read = file.read_at(piece, bytes.start)?;
        out.advance(read);
        bytes.start += read as u64;
        Poll::Ready(Ok(()))
    }
}
