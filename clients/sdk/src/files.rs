//! The files of a chat: copies that the outbox uploads, and the file cache. All functions block.
//!
//! The cache needs no table: a file's name is its address, and its modification time its last use.
//!
//! The outbox is the queue of unsent messages. It uploads its own copy of each file, because the
//! app may delete the original, and because pictures and videos lose their metadata. After the
//! send, the copy moves into the cache. An address is the cluster's name for an uploaded file:
//! `media:…`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;

use crate::error::{Error, Result};
use crate::model::NewFile;
use crate::picture::Picture;
use crate::preview::Reduced;
use crate::video;

/// The longest name of a saved file, without its number. File systems allow 255 bytes.
const NAME_BYTES_MAX: usize = 240;
/// How many files of one name a directory can get.
const SAME_NAMES_MAX: u32 = 1_000;

/// The kind of attachment for a file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FileKind {
    Image,
    Video,
    Audio,
    File,
}

impl FileKind {
    pub(crate) fn of(mime_type: &str) -> Self {
        match mime_type.to_ascii_lowercase().split_once('/') {
            // SVG is a document, which can have scripts. So it counts as a plain file.
            Some(("image", format)) if !format.starts_with("svg") => Self::Image,
            Some(("video", _)) => Self::Video,
            Some(("audio", _)) => Self::Audio,
            _ => Self::File,
        }
    }
}

/// A file in the outbox's directory. It is deleted unless it is kept.
#[derive(Debug)]
pub(crate) struct OutboxFile {
    directory: PathBuf,
    name: String,
    is_kept: bool,
}

impl OutboxFile {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.directory.join(&self.name)
    }

    pub(crate) fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for OutboxFile {
    fn drop(&mut self) {
        if !self.is_kept {
            // The next start deletes a file that remains.
            let _ = fs::remove_file(self.path());
        }
    }
}

/// A file that is ready for the outbox.
#[derive(Debug)]
pub(crate) struct Copied {
    pub(crate) file: OutboxFile,
    /// It has no address yet.
    pub(crate) attachment: v1::Attachment,
    /// The thumbnail that the SDK has made; may be empty.
    pub(crate) thumbnail: Vec<u8>,
    /// The small version of a picture, with its type and size.
    pub(crate) preview: Option<(OutboxFile, v1::Media)>,
}

impl Copied {
    pub(crate) fn keep(self) {
        self.file.keep();
        if let Some((file, _)) = self.preview {
            file.keep();
        }
    }
}

pub(crate) fn outbox_directory(directory: &Path) -> PathBuf {
    directory.join("outbox")
}

#[derive(Debug, Clone)]
pub(crate) struct Files {
    outbox: PathBuf,
    cache: PathBuf,
    cache_bytes_max: u64,
}

impl Files {
    /// Creates the directories, and deletes the copies that no outbox entry needs.
    pub(crate) fn open(directory: &Path, cache_bytes_max: u64, needed: &[String]) -> Result<Self> {
        let (outbox, cache) = (outbox_directory(directory), directory.join("files"));
        let prepare = || -> io::Result<()> {
            fs::create_dir_all(&cache)?;
            fs::create_dir_all(&outbox)?;
            for entry in fs::read_dir(&outbox)? {
                let entry = entry?;
                if !needed.iter().any(|name| entry.file_name() == name.as_str()) {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        };
        prepare().map_err(|error| Error::file("prepare", directory, error))?;
        Ok(Self {
            outbox,
            cache,
            cache_bytes_max,
        })
    }

    pub(crate) fn outbox_path(&self, name: &str) -> PathBuf {
        self.outbox.join(name)
    }

    /// Returns the name for a new file.
    pub(crate) fn reserve(&self) -> OutboxFile {
        OutboxFile {
            directory: self.outbox.clone(),
            name: format!("{:032x}", rand::random::<u128>()),
            is_kept: false,
        }
    }

    /// Copies a file to disk. A picture also gets its thumbnail and its small version.
    pub(crate) fn copy(&self, file: NewFile, kind: FileKind) -> Result<Copied> {
        let copy = self.reserve();
        // A picture is written from `picture.bytes`, not from the original, which has the metadata.
        let picture = matches!(kind, FileKind::Image).then(|| Picture::read(&file.path));
        let picture = picture.transpose()?;

        // The copy is synced, because a durable outbox entry will refer to it.
        let write = || -> io::Result<u64> {
            let mut target = File::create_new(copy.path())?;
            let size_bytes = match &picture {
                Some(picture) => io::copy(&mut &picture.bytes[..], &mut target)?,
                None => io::copy(&mut File::open(&file.path)?, &mut target)?,
            };
            if matches!(kind, FileKind::Video) {
                video::erase_metadata(&mut target, size_bytes)?;
            }
            target.sync_all()?;
            Ok(size_bytes)
        };
        let size_bytes = write().map_err(|error| Error::file("copy", &file.path, error))?;

        let reduced = picture.as_ref().map(Reduced::of).unwrap_or_default();
        let preview = (reduced.preview).and_then(|(bytes, mime_type)| {
            // The message can go without its small version.
            self.write_preview(&bytes, mime_type).ok()
        });

        let name = match file.path.file_name() {
            Some(name) if file.name.is_empty() => name.to_string_lossy().into_owned(),
            _ => file.name,
        };
        let media = Some(v1::Media {
            name: name.clone(),
            mime_type: upload_type(&file.mime_type).to_owned(),
            size_bytes,
            thumbnail: file.thumbnail.into(),
            ..Default::default()
        });
        let kind = match kind {
            FileKind::File => Kind::File(Box::new(v1::File { media })),
            FileKind::Video => Kind::Video(Box::new(v1::Video {
                media,
                ..Default::default()
            })),
            FileKind::Audio => Kind::Audio(Box::new(v1::Audio {
                media,
                duration_ms: 0,
            })),
            FileKind::Image => {
                let [width, height] = picture.map_or([0; 2], |picture| picture.size());
                Kind::Image(Box::new(v1::Image {
                    media,
                    width,
                    height,
                    preview_url: String::new(),
                }))
            }
        };

        Ok(Copied {
            file: copy,
            attachment: v1::Attachment {
                fallback: name,
                kind: Some(kind),
            },
            thumbnail: reduced.thumbnail,
            preview,
        })
    }

    fn write_preview(&self, bytes: &[u8], mime_type: &str) -> io::Result<(OutboxFile, v1::Media)> {
        let file = self.reserve();
        let mut target = File::create_new(file.path())?;
        target.write_all(bytes)?;
        target.sync_all()?;
        let media = v1::Media {
            mime_type: mime_type.to_owned(),
            size_bytes: bytes.len() as u64,
            ..Default::default()
        };
        Ok((file, media))
    }

    /// Returns the place of an address in the cache.
    /// Another user chose the address. Only hexadecimal digits pass, so it cannot leave the
    /// directory.
    pub(crate) fn cache_path(&self, url: &str) -> Result<PathBuf> {
        let is_name =
            |name: &&str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        match url.strip_prefix("media:").filter(is_name) {
            Some(name) => Ok(self.cache.join(name)),
            None => Err(Error::invalid(format!(
                "{url:?} is not a file of the cluster (media:…); fetch other addresses with HTTP"
            ))),
        }
    }

    /// Whether the cache has a file. That counts as a use.
    pub(crate) fn touch(path: &Path) -> bool {
        let file = File::options().append(true).open(path);
        file.and_then(|file| file.set_modified(SystemTime::now()))
            .is_ok()
    }

    /// Moves a file into the cache. Deletes the least recently used others while it is too large.
    pub(crate) fn add_to_cache(&self, source: &Path, url: &str) -> Result<PathBuf> {
        let path = self.cache_path(url)?;
        let add = || -> io::Result<()> {
            fs::rename(source, &path)?;
            Self::touch(&path);
            let describe = |entry: fs::DirEntry| {
                let metadata = entry.metadata().ok()?;
                Some((metadata.modified().ok()?, metadata.len(), entry.path()))
            };
            let mut cached: Vec<_> = fs::read_dir(&self.cache)?
                .flatten()
                .filter_map(describe)
                .collect();
            // The oldest use comes first. A file that cannot be read or deleted is skipped, and
            // stays.
            cached.sort();
            let mut total_bytes: u64 = cached.iter().map(|(_, bytes, _)| bytes).sum();
            for (_, bytes, other) in cached {
                if total_bytes > self.cache_bytes_max
                    && other != path
                    && fs::remove_file(other).is_ok()
                {
                    total_bytes -= bytes;
                }
            }
            Ok(())
        };
        add().map_err(|error| Error::file("write", &path, error))?;
        Ok(path)
    }

    /// Ends the outbox's use of a copy. An uploaded one needs no download later.
    /// `url` is its address if it was uploaded: the copy then moves into the cache.
    pub(crate) fn release(&self, name: &str, url: Option<&str>) {
        let path = self.outbox_path(name);
        if url.is_none_or(|url| self.add_to_cache(&path, url).is_err()) {
            // The next start deletes a file that remains.
            let _ = fs::remove_file(path);
        }
    }
}

/// Nodes reject parameters such as `codecs=vp8,opus`, and use only `charset=utf-8`.
fn upload_type(mime_type: &str) -> &str {
    match mime_type.split_once(';') {
        Some((essence, rest)) if !rest.trim().eq_ignore_ascii_case("charset=utf-8") => {
            essence.trim()
        }
        _ => mime_type,
    }
}

/// Returns a name that is no path, hides no file, and cannot disguise its extension. A long name
/// loses its start, so that the extension stays.
fn safe_name(name: &str) -> String {
    // The two ranges are Unicode's controls of direction, which can show `gnp.exe` as `exe.png`.
    let is_unsafe = |one: char| {
        one.is_control()
            || r#"/\:*?"<>|"#.contains(one)
            || matches!(one, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let name = name.replace(is_unsafe, "_");
    let start = (name.len().saturating_sub(NAME_BYTES_MAX)..name.len())
        .find(|at| name.is_char_boundary(*at));
    match name[start.unwrap_or(0)..].trim_matches(['.', ' ']) {
        "" => "file".to_owned(),
        safe => safe.to_owned(),
    }
}

/// Copies a file into a directory, under a safe form of `name`. Replaces no file.
pub(crate) fn save(source: &Path, name: &str, directory: &Path) -> Result<PathBuf> {
    let mut original = File::open(source).map_err(|error| Error::file("read", source, error))?;
    let name = safe_name(name);
    let (stem, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
    for number in 1..=SAME_NAMES_MAX {
        let path = match number {
            1 => directory.join(&name),
            _ => directory.join(format!("{stem} ({number}){extension}")),
        };
        let mut copy = match File::create_new(&path) {
            Ok(copy) => copy,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
            Err(error) => return Err(Error::file("create", &path, error)),
        };
        if let Err(error) = io::copy(&mut original, &mut copy) {
            // A part must not look like the file.
            let _ = fs::remove_file(&path);
            return Err(Error::file("write", &path, error));
        }
        return Ok(path);
    }
    let cause = format!("{SAME_NAMES_MAX} files have this name; choose another directory");
    Err(Error::file("create", &directory.join(&name), cause))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn cache_deletes_least_recently_used_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let files = Files::open(directory.path(), 25, &[]).expect("opened");
        let add = |url: &str, used_at_s: u64| {
            let new = files.reserve();
            fs::write(new.path(), [0; 10]).expect("written");
            let path = files.add_to_cache(&new.path(), url).expect("added");
            let used_at = SystemTime::UNIX_EPOCH + Duration::from_secs(used_at_s);
            File::open(&path)
                .and_then(|file| file.set_modified(used_at))
                .expect("dated");
            path
        };
        let (first, second) = (add("media:a", 1), add("media:b", 2));
        assert!(Files::touch(&first));
        let third = add("media:c", 3);
        assert_eq!(
            [&first, &second, &third].map(|path| path.exists()),
            [true, false, true]
        );
        files.cache_path("media:../lock").expect_err("no address");
    }

    #[test]
    fn upload_type_keeps_only_the_charset() {
        assert_eq!(upload_type("video/webm;codecs=vp8,opus"), "video/webm");
        for kept in ["image/png", "text/plain; charset=UTF-8"] {
            assert_eq!(upload_type(kept), kept);
        }
    }

    #[test]
    fn saved_file_has_safe_name_and_replaces_none() {
        let directory = tempfile::tempdir().expect("a directory");
        let source = directory.path().join("cached");
        fs::write(&source, b"content").expect("written");
        let (long, cut) = ("ä".repeat(200) + ".pdf", "ä".repeat(118) + ".pdf");
        for (name, expected) in [
            ("Budget 2027.xlsx", "Budget 2027.xlsx"),
            ("Budget 2027.xlsx", "Budget 2027 (2).xlsx"),
            ("../../a\u{202e}gnp.exe", "_.._a_gnp.exe"),
            ("..", "file"),
            ("", "file (2)"),
            (long.as_str(), cut.as_str()),
        ] {
            let path = save(&source, name, directory.path()).expect("saved");
            assert_eq!(path, directory.path().join(expected));
            assert_eq!(fs::read(path).expect("read"), b"content");
        }
    }

    #[test]
    fn copy_has_size_of_image_and_stays_only_while_needed() {
        let directory = tempfile::tempdir().expect("a directory");
        let source = directory.path().join("dot.gif");
        fs::write(&source, b"GIF89a\x03\x00\x02\x00\x00\x00\x00;").expect("written");
        let files = Files::open(directory.path(), 1, &[]).expect("opened");
        let copy = || {
            files
                .copy(NewFile::new(&source, "image/gif"), FileKind::Image)
                .expect("copied")
        };
        let (copied, unneeded) = (copy(), copy().file);
        let (needed, attachment) = (copied.file, copied.attachment);
        assert!(
            matches!(attachment.kind, Some(Kind::Image(image)) if (image.width, image.height) == (3, 2))
        );
        Files::open(directory.path(), 1, &[needed.name().to_owned()]).expect("opened");
        assert!(needed.path().exists() && !unneeded.path().exists());
    }
}
