//! Reads the settings of a store from the environment, and from the files that it names.
//!
//! A *purpose* is what a store is for, and has a prefix for its variables. For example,
//! `CARILLON_COLD_AWS_REGION` overrides `AWS_REGION` for the cold tier's store.
//! `CARILLON_COLD_CREDENTIALS_DIR` names a directory with one file for each variable, such as a mounted
//! Secret of Kubernetes.
//!
//! From weakest to strongest: variables without a prefix, and then for each purpose its variables,
//! its files and its configured encryption.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::str::FromStr;
use std::sync::OnceLock;

use anyhow::{Context as _, bail, ensure};
use carillon_config::{EncryptionConfig, EncryptionMode};
use object_store::{Certificate, ClientOptions};

/// After the prefix of a purpose: the variable for a directory with one file per variable.
pub(super) const CREDENTIALS_DIR: &str = "CREDENTIALS_DIR";
/// After the prefix of a purpose: the variable for a PEM file with private CAs.
pub(super) const CA_FILE: &str = "CA_FILE";
/// The variable with the kind of encryption.
pub(super) const ENCRYPTION: &str = "AWS_SERVER_SIDE_ENCRYPTION";
/// The variable with the id of a KMS key.
pub(super) const KMS_KEY_ID: &str = "AWS_SSE_KMS_KEY_ID";
/// The file with private CAs in a credentials directory.
const CA_NAME: &str = "ca.crt";
/// Other files in a credentials directory are ignored: a Secret may serve other programs, too.
const VARIABLE_PREFIXES: [&str; 3] = ["AWS_", "AZURE_", "GOOGLE_"];
/// The link to the current files of a mounted Secret. Kubernetes replaces it atomically.
const DATA_LINK: &str = "..data";
/// Maximum number of attempts to read a directory that is being replaced.
const READS_MAX: usize = 3;
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";

/// The encryption of each purpose. Like the credentials, it belongs to the process: so no caller can
/// open a store without it.
pub(super) static CONFIGURED: OnceLock<Vec<(&'static str, EncryptionConfig)>> = OnceLock::new();

/// Names and values. A later variable overrides an earlier one.
type Variables = Vec<(String, String)>;

/// The settings of a store at one time. Not `Debug`, because they contain secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Settings {
    variables: Variables,
    /// The contents of PEM files.
    cas: Vec<String>,
}

impl Settings {
    /// Client options that trust the private CAs and the system's.
    pub(super) fn client(&self) -> anyhow::Result<ClientOptions> {
        let mut options = ClientOptions::new();
        for pem in &self.cas {
            for certificate in Certificate::from_pem_bundle(pem.as_bytes())? {
                options = options.with_root_certificate(certificate);
            }
        }
        Ok(options)
    }

    /// Passes to a builder the variables that it knows and that begin with `prefix`.
    pub(super) fn apply<B, K: FromStr>(
        &self,
        prefix: &str,
        mut builder: B,
        set: impl Fn(B, K, String) -> B,
    ) -> B {
        for (name, value) in &self.variables {
            if name.starts_with(prefix)
                && let Ok(key) = name.to_ascii_lowercase().parse::<K>()
            {
                builder = set(builder, key, value.clone());
            }
        }
        builder
    }

    /// The value of a variable.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let last = self.variables.iter().rfind(|variable| variable.0 == name);
        last.map(|(_, value)| value.as_str())
    }

    /// Adds the variables of one source, which override those of all earlier ones.
    fn add_variables(&mut self, variables: Variables) {
        // A KMS key belongs to the kind of encryption that it came with.
        if variables.iter().any(|(name, _)| name == ENCRYPTION) {
            self.variables.retain(|(name, _)| name != KMS_KEY_ID);
        }
        // A session token is valid only with the key that it came with.
        if variables.iter().any(|(name, _)| name == KEY_ID) {
            self.variables.retain(|(name, _)| name != SESSION_TOKEN);
        }
        self.variables.extend(variables);
    }

    fn add_ca(&mut self, pem: String) -> anyhow::Result<()> {
        let certificates = Certificate::from_pem_bundle(pem.as_bytes());
        ensure!(
            certificates.is_ok_and(|all| !all.is_empty()),
            "the CA file must contain complete PEM certificates"
        );
        self.cas.push(pem);
        Ok(())
    }

    fn add_ca_file(&mut self, file: &Path) -> anyhow::Result<()> {
        self.add_ca(fs::read_to_string(file)?)
    }

    fn add_directory(&mut self, directory: &Path) -> anyhow::Result<()> {
        let mut files = read_one_version(directory)?;
        ensure!(
            !files.is_empty(),
            "the directory has no file such as {KEY_ID} or {CA_NAME}"
        );
        if let Some(pem) = files.remove(CA_NAME) {
            self.add_ca(pem).context(CA_NAME)?;
        }
        // Otherwise the other half of the key would come from the environment.
        ensure!(
            files.contains_key(KEY_ID) == files.contains_key(SECRET_KEY),
            "the directory must have both {KEY_ID} and {SECRET_KEY}, or neither"
        );
        for (name, value) in &files {
            ensure!(!value.is_empty(), "{name} is empty; fill it or delete it");
            // Most values go into HTTP headers, where `object_store` panics on a line break.
            // A key file or a certificate is parsed instead, and has several lines.
            let is_document =
                name.ends_with("_SERVICE_ACCOUNT_KEY") || name.ends_with("_CERTIFICATE");
            ensure!(
                is_document || !value.contains(char::is_control),
                "{name} must be one line of text"
            );
        }
        self.add_variables(files.into_iter().collect());
        Ok(())
    }
}

/// Where the settings of a store come from.
pub(super) struct Sources {
    pub(super) environment: Variables,
    /// Prefixes of variables. A later purpose overrides an earlier one.
    pub(super) purposes: Vec<String>,
    /// The configured encryption of purposes. It overrides their variables and files.
    pub(super) encryption: Vec<(&'static str, EncryptionConfig)>,
}

impl Sources {
    /// The sources that the environment of this process names.
    pub(super) fn new(purposes: &[&str]) -> Self {
        let environment = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self {
            environment: environment.collect(),
            purposes: purposes.iter().map(|&purpose| purpose.to_owned()).collect(),
            encryption: CONFIGURED.get().cloned().unwrap_or_default(),
        }
    }

    /// Whether the settings can change while the process runs.
    pub(super) fn has_files(&self) -> bool {
        self.purposes.iter().any(|purpose| {
            self.path(purpose, CREDENTIALS_DIR).is_some() || self.path(purpose, CA_FILE).is_some()
        })
    }

    /// Reads the current settings. The files of a purpose override its environment variables.
    pub(super) fn read(&self) -> anyhow::Result<Settings> {
        let mut settings = Settings::default();
        settings.add_variables(self.environment.clone());
        for purpose in &self.purposes {
            let own = self.environment.iter().filter_map(|(name, value)| {
                let name = name.strip_prefix(purpose.as_str())?;
                Some((name.to_owned(), value.clone()))
            });
            settings.add_variables(own.collect());
            let failed =
                |name: &str, path: &Path| format!("cannot use {purpose}{name}={}", path.display());
            if let Some(file) = self.path(purpose, CA_FILE) {
                let added = settings.add_ca_file(file);
                added.with_context(|| failed(CA_FILE, file))?;
            }
            if let Some(directory) = self.path(purpose, CREDENTIALS_DIR) {
                let added = settings.add_directory(directory);
                added.with_context(|| failed(CREDENTIALS_DIR, directory))?;
            }
            if let Some((_, own)) = self
                .encryption
                .iter()
                .find(|(of, _)| *of == purpose.as_str())
            {
                settings.add_variables(encryption_variables(own));
            }
        }
        Ok(settings)
    }

    /// The path in a variable of a purpose, unless the variable is unset or empty.
    fn path(&self, purpose: &str, name: &str) -> Option<&Path> {
        let wanted = format!("{purpose}{name}");
        let (_, value) = self
            .environment
            .iter()
            .find(|variable| variable.0 == wanted)?;
        (!value.is_empty()).then(|| Path::new(value))
    }
}

/// The variables of `object_store` for an encryption.
fn encryption_variables(encryption: &EncryptionConfig) -> Variables {
    let kind = match encryption.mode {
        EncryptionMode::S3 => "AES256",
        EncryptionMode::Kms => "aws:kms",
    };
    let mut variables = vec![(ENCRYPTION.to_owned(), kind.to_owned())];
    let key = encryption.kms_key_id.clone();
    variables.extend(key.map(|id| (KMS_KEY_ID.to_owned(), id)));
    variables
}

/// Reads all files from the same version of a directory that is replaced through a symbolic link.
fn read_one_version(directory: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let link = directory.join(DATA_LINK);
    // An ordinary directory has no such link, and is read directly.
    let current = || fs::canonicalize(&link).or_else(|_| fs::canonicalize(directory));
    for _ in 0..READS_MAX {
        let version = current()?;
        let files = read_files(&version);
        // Kubernetes deletes the files of a version after it has replaced the link.
        if current()? == version {
            return files;
        }
    }
    bail!("the directory changes all the time")
}

/// The names and the trimmed contents of the files with settings.
fn read_files(directory: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == CA_NAME
            || VARIABLE_PREFIXES
                .iter()
                .any(|&prefix| name.starts_with(prefix))
        {
            let text = fs::read_to_string(entry.path());
            let text = text.with_context(|| format!("cannot read {name}"))?;
            files.insert(name, text.trim().to_owned());
        }
    }
    Ok(files)
}
