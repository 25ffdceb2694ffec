//! Keeps a working credential when its file becomes unusable, and reports that.
//!
//! Code that needs a file for each use calls [`read`]. Code that keeps its own copy of a credential
//! calls [`report`] after each attempt to replace it. The node polls [`errors`], and shows them as one
//! problem and one metric.
//!
//! The state belongs to the process, because several crates read credentials. It has one entry for
//! each file or store of the configuration.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Tells why the content of a file cannot work. The text must not quote the content.
pub type Check = fn(&[u8]) -> Result<(), String>;

struct State {
    /// The last content that passed its check, by setting and path.
    files: BTreeMap<(String, PathBuf), (Check, Vec<u8>)>,
    /// Why a credential was not replaced, by its source.
    errors: BTreeMap<String, String>,
}

fn state() -> MutexGuard<'static, State> {
    static STATE: Mutex<State> = Mutex::new(State {
        files: BTreeMap::new(),
        errors: BTreeMap::new(),
    });
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reads the file of a setting. While the file is unusable, returns its last usable content.
///
/// # Errors
/// If the file has never been usable.
pub fn read(setting: &str, path: &Path, check: Check) -> Result<Vec<u8>, String> {
    let source = format!("{setting} {}", path.display());
    let found = std::fs::read(path).map_err(|error| error.to_string());
    let key = (setting.to_owned(), path.to_owned());
    match found.and_then(|bytes| check(&bytes).map(|()| bytes)) {
        Ok(bytes) => {
            report(&source, None);
            state().files.insert(key, (check, bytes.clone()));
            Ok(bytes)
        }
        Err(error) => {
            let kept = state().files.get(&key).map(|(_, bytes)| bytes.clone());
            let kept = kept.ok_or_else(|| format!("cannot read {source}: {error}"))?;
            report(&source, Some(error));
            Ok(kept)
        }
    }
}

/// Records why the credential of `source` stays as it is. `None` ends that.
pub fn report(source: &str, error: Option<String>) {
    match error {
        Some(error) => state().errors.insert(source.to_owned(), error),
        None => state().errors.remove(source),
    };
}

/// Returns why credentials are not replaced. It first reads the files of [`read`] again, so that an
/// error begins and ends also while a file is not used. It blocks.
#[must_use]
pub fn errors() -> Vec<String> {
    let files = state().files.clone();
    for ((setting, path), (check, _)) in files {
        // It cannot fail for a file that has been usable.
        read(&setting, &path, check).ok();
    }
    let errors = state().errors.clone().into_iter();
    errors
        .map(|(source, error)| format!("{source}: {error}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn unusable_file_is_reported_and_its_last_content_stays() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("secret");
        let check: Check = |bytes| bytes.first().map(drop).ok_or_else(|| "empty".to_owned());
        let current = || read("test.secret", &path, check);
        let is_reported = || errors().iter().any(|error| error.contains("test.secret"));
        current().expect_err("there is nothing to keep");

        fs::write(&path, "one").expect("written");
        assert_eq!(current(), Ok(b"one".to_vec()));
        fs::write(&path, "").expect("written");
        assert!(is_reported());
        assert_eq!(current(), Ok(b"one".to_vec()));
        fs::remove_file(&path).expect("removed");
        assert_eq!(current(), Ok(b"one".to_vec()));

        fs::write(&path, "two").expect("written");
        assert!(!is_reported());
        assert_eq!(current(), Ok(b"two".to_vec()));
    }
}
