//! A compressed archive of files. Until it is complete, its name ends in `.part`. Only its owner
//! may read it.
//!
//! It is the `.tar.gz` file of a support bundle. The late rename keeps an interrupted run from
//! leaving a file that looks complete. The next run with the same name replaces a leftover
//! `.part`. The mode is strict because the logs may have sensitive data.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, Header};

use carillon_cli::failure::{advised, because};

const OWNER_ONLY: u32 = 0o600;

/// An archive that is being written.
pub(super) struct Archive {
    builder: Builder<GzEncoder<File>>,
    path: PathBuf,
    part: PathBuf,
    folder: String,
    at_s: u64,
}

impl Archive {
    /// Creates an archive with all files in `folder`, and with this time.
    pub(super) fn create(path: &Path, folder: &str, at_s: u64) -> anyhow::Result<Self> {
        if path.exists() {
            let what = format!("{} already exists", path.display());
            return Err(advised(what, "choose another file with --to"));
        }
        let mut part = path.as_os_str().to_owned();
        part.push(".part");
        let part = PathBuf::from(part);
        // The mode applies only to a new file. If a leftover remains, `open` reports that.
        let _ = fs::remove_file(&part);
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(OWNER_ONLY);
        let file = options.open(&part).map_err(|error| {
            let what = format!("cannot write {}", part.display());
            because(error, what, "choose another file with --to")
        })?;
        Ok(Self {
            builder: Builder::new(GzEncoder::new(file, Compression::default())),
            path: path.to_owned(),
            part,
            folder: folder.to_owned(),
            at_s,
        })
    }

    /// Adds a file.
    pub(super) fn add(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(OWNER_ONLY);
        header.set_mtime(self.at_s);
        let name = format!("{}/{name}", self.folder);
        self.builder.append_data(&mut header, name, bytes)
    }

    /// Completes the archive and renames it.
    pub(super) fn finish(self) -> io::Result<()> {
        let file = self.builder.into_inner()?.finish()?;
        file.sync_all()?;
        fs::rename(&self.part, &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read as _;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn archive_gets_its_name_when_complete() {
        let random: u64 = rand::random();
        let path = std::env::temp_dir().join(format!("carillon-archive-{random:016x}.tar.gz"));
        let leftover = File::create(path.with_extension("gz.part")).expect("a leftover");
        let readable = fs::Permissions::from_mode(0o644);
        leftover.set_permissions(readable).expect("mode set");
        let mut archive =
            Archive::create(&path, "chat-support-bundle", 1_800_000_000).expect("begun");
        archive.add("logs/chat-0.log", b"one\n").expect("added");
        archive.add("empty", b"").expect("added");
        assert!(!path.exists(), "the incomplete archive has another name");
        archive.finish().expect("written");
        let file = File::open(&path).expect("archive exists");
        let mode = file.metadata().expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, OWNER_ONLY);
        let mut read = tar::Archive::new(flate2::read::GzDecoder::new(file));
        let mut files = Vec::new();
        for entry in read.entries().expect("an archive") {
            let mut entry = entry.expect("an entry");
            let name = entry.path().expect("a name").display().to_string();
            let mut text = String::new();
            entry.read_to_string(&mut text).expect("text");
            files.push((name, text));
        }
        let whole = [
            ("chat-support-bundle/logs/chat-0.log", "one\n"),
            ("chat-support-bundle/empty", ""),
        ];
        assert_eq!(
            files,
            whole.map(|(name, text)| (name.to_owned(), text.to_owned()))
        );
        assert!(
            Archive::create(&path, "chat-support-bundle", 0).is_err(),
            "existing files are not overwritten"
        );
        fs::remove_file(&path).expect("removed");
    }
}
