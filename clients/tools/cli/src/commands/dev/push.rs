//! The section `[push]` of a development cluster, and its key for Web Push.
//!
//! `carillon dev` puts this section into each node's configuration. Web Push needs a P-256 key
//! (VAPID) that identifies the sender. A browser's subscription is bound to that key, so all nodes
//! share one file.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

/// Even `--fresh` keeps this file, because the subscriptions of browsers depend on it.
const KEY_FILE: &str = "web-push.pem";
/// Number of bytes in a line of PEM: 64 characters of Base64.
const LINE_BYTES: usize = 48;

/// Enables Web Push, also through a provider on this machine.
#[derive(Debug, Serialize)]
pub struct Push {
    /// Nodes send to private addresses only if they are listed here.
    allowed_private_hosts: [&'static str; 2],
    web: Web,
}

#[derive(Debug, Serialize)]
struct Web {
    key_file: PathBuf,
    /// The contact address that VAPID requires.
    subject: &'static str,
}

impl Push {
    /// Returns the section with the key beside a node's directory. Creates the key if necessary.
    pub fn beside(node_dir: &Path) -> anyhow::Result<Self> {
        let key_file = node_dir.with_file_name(KEY_FILE);
        if !key_file.exists() {
            create_key(&key_file)
                .with_context(|| format!("cannot create {}", key_file.display()))?;
        }
        Ok(Self {
            allowed_private_hosts: ["localhost", "127.0.0.1"],
            web: Web {
                key_file,
                // Safari's provider rejects a subject at localhost.
                subject: "mailto:dev@example.com",
            },
        })
    }
}

/// Writes a new key atomically. Only its owner may read it.
fn create_key(path: &Path) -> anyhow::Result<()> {
    let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING)?.to_pkcs8v1()?;
    let mut file = tempfile::NamedTempFile::new_in(path.parent().context("it has no directory")?)?;
    writeln!(file, "-----BEGIN PRIVATE KEY-----")?;
    for line in key.as_ref().chunks(LINE_BYTES) {
        writeln!(file, "{}", STANDARD.encode(line))?;
    }
    writeln!(file, "-----END PRIVATE KEY-----")?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}
