//! The files of a chat: copies that the outbox uploads, and the file cache. All functions block.
//!
//! The cache needs no table: a file's name is its address, and its modification time its last use.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;

use crate::error::{Error, Result};
use crate::model::NewFile;

/// The kind of attachment for a file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FileKind {
    Image,
    File,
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

    /// Copies a file to disk. Returns the copy and its attachment, which has no address yet.
    pub(crate) fn copy(
        &self,
        file: NewFile,
        kind: FileKind,
    ) -> Result<(OutboxFile, v1::Attachment)> {
        let copy = self.reserve();
        let write = || -> io::Result<u64> {
            let mut target = File::create(copy.path())?;
            let size_bytes = io::copy(&mut File::open(&file.path)?, &mut target)?;
            target.sync_all()?;
            Ok(size_bytes)
        };
        let size_bytes = write().map_err(|error| Error::file("copy", &file.path, error))?;
        let name = match file.path.file_name() {
            Some(name) if file.name.is_empty() => name.to_string_lossy().into_owned(),
            _ => file.name,
        };
        let media = Some(v1::Media {
            name: name.clone(),
            mime_type: file.mime_type,
            size_bytes,
            thumbnail: file.thumbnail.into(),
            ..Default::default()
        });
        let kind = match kind {
            FileKind::File => Kind::File(Box::new(v1::File { media })),
            FileKind::Image => {
                // 0 means unknown.
                let size =
                    imagesize::size(copy.path()).map_or([0; 2], |size| [size.width, size.height]);
                let [width, height] = size.map(|pixels| u32::try_from(pixels).unwrap_or(0));
                Kind::Image(Box::new(v1::Image {
                    media,
                    width,
                    height,
                }))
            }
        };
        Ok((
            copy,
            v1::Attachment {
                fallback: name,
                kind: Some(kind),
            },
        ))
    }

    /// Returns the place of an address in the cache.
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
    pub(crate) fn release(&self, name: &str, url: Option<&str>) {
        let path = self.outbox_path(name);
        if url.is_none_or(|url| self.add_to_cache(&path, url).is_err()) {
            // The next start deletes a file that remains.
            let _ = fs::remove_file(path);
        }
    }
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
        let ((needed, attachment), (unneeded, _)) = (copy(), copy());
        assert!(
            matches!(attachment.kind, Some(Kind::Image(image)) if (image.width, image.height) == (3, 2))
        );
        Files::open(directory.path(), 1, &[needed.name().to_owned()]).expect("opened");
        assert!(needed.path().exists() && !unneeded.path().exists());
    }
}
