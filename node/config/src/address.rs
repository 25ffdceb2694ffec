//! URLs of object stores.
//!
//! The cold tier, uploaded files, backups and the ledger each name a store: a bucket of S3, Google
//! Cloud Storage or Azure, or a directory. A directory works only in development mode, where all
//! nodes run on one machine.

use std::path::Path;

use crate::Mode;

/// Scheme of a directory. The rest of the URL is the path, without encoding.
const FILE_SCHEME: &str = "file://";
const SCHEMES: [&str; 3] = ["s3", "gs", "az"];

/// The directory, if the store is one.
pub fn directory(store: &str) -> Option<&Path> {
    store.strip_prefix(FILE_SCHEME).map(Path::new)
}

/// What is wrong with the URL of a store that all nodes use, or `None`. The text continues a
/// sentence that begins with the name of the field.
pub fn problem(store: &str, mode: Mode) -> Option<String> {
    match directory(store) {
        Some(_) if mode == Mode::Production => Some(
            "is a directory, which other nodes cannot read: use a bucket, s3://BUCKET/PREFIX"
                .to_owned(),
        ),
        Some(directory) if !directory.is_absolute() => {
            Some(format!("is {store:?}, must be file:///DIRECTORY"))
        }
        Some(_) => None,
        None => {
            let uri: Option<http::Uri> = store.parse().ok();
            let scheme = uri.as_ref().and_then(http::Uri::scheme_str);
            let known = scheme.is_some_and(|scheme| SCHEMES.contains(&scheme));
            let wanted = match mode {
                Mode::Production => "s3://BUCKET/PREFIX",
                Mode::Development => "file:///DIRECTORY or s3://BUCKET/PREFIX",
            };
            // Without the URL: it may have a password.
            (!known).then(|| format!("must be like {wanted}"))
        }
    }
}
