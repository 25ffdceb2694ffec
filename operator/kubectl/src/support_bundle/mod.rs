//! `carillon kubernetes support-bundle`: collects diagnostics of a cluster in one file, for people
//! without access to the cluster.
//!
//! The program does not read Secrets, and redacts everything that looks like a secret. If it cannot
//! read an item, it reports the reason on the screen and in the file, and continues.

mod archive;
mod collect;
mod redact;
mod tail;

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use clap::Args;
use serde_json::{Value, json};

use self::archive::Archive;
use super::connect::Connection;
use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::failure::because;
use carillon_cli::format;
use carillon_cli::output;

#[derive(Debug, Args)]
pub struct SupportBundleArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// File to create
    ///
    /// The default is NAME-support-bundle-DAY-TIME.tar.gz in the current directory. The file must
    /// not exist.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Namespace of the operator
    ///
    /// It is needed when you may not list the Pods of all namespaces.
    #[arg(long, value_name = "NAMESPACE", default_value = "carillon-system")]
    operator_namespace: String,
}

/// Runs `carillon kubernetes support-bundle`. `given` has the global options, which only the
/// connection to the admin API uses.
pub(super) async fn run(
    connection: &Connection,
    arguments: &SupportBundleArguments,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    let at = SystemTime::now().duration_since(UNIX_EPOCH);
    let at_s = at.map_or(0, |at| at.as_secs());
    let stem = stem(name, at_s);
    let file = arguments.to.clone();
    let file = file.unwrap_or_else(|| PathBuf::from(format!("{stem}.tar.gz")));

    // Fails before the bundle is created if the ImCluster does not exist, or the API server is
    // unreachable. A missing permission does not stop it: the user may be able to read other items.
    let cluster = connection.clusters().get(name).await;
    let cluster = match cluster {
        Err(error) if !super::connect::is_forbidden(&error) => {
            return Err(connection.explained(name, error));
        }
        cluster => cluster,
    };

    let mut bundle = Bundle {
        archive: Archive::create(&file, &stem, at_s)?,
        output,
        files: Vec::new(),
        missing: Vec::new(),
    };
    bundle.object(
        "imcluster.json",
        cluster.map_err(|error| connection.explained(name, error)),
    )?;
    let operator = &arguments.operator_namespace;
    collect::objects(&mut bundle, connection, name).await?;
    collect::member_logs(&mut bundle, connection, name).await?;
    collect::operator(&mut bundle, connection, operator).await?;
    collect::admin(&mut bundle, connection, name, given).await?;

    // The last file lists all others, and the reasons for the missing ones.
    let Bundle {
        mut archive,
        files,
        missing,
        ..
    } = bundle;
    let about = json!({
        "imcluster": name,
        "namespace": connection.namespace,
        "made_at_s": at_s,
        "made_by": format!("carillon {}", env!("CARGO_PKG_VERSION")),
        "limits": collect::limits(),
        "files": files,
        "missing": missing,
    });
    archive.add("bundle.json", format!("{about:#}\n").as_bytes())?;
    let whole = archive.finish();
    let unwritten = || format!("cannot write {}", file.display());
    whole.map_err(|error| because(error, unwritten(), "choose another file with --to"))?;

    match output {
        Output::Table => output::line(&format!(
            "created {} with {} files; {} cannot be read. Check its contents before you share it.",
            file.display(),
            // `files` lacks bundle.json.
            files.len() + 1,
            missing.len()
        ))?,
        Output::Json => output::json_line(&json!({
            "file": file, "files": files, "missing": missing,
        }))?,
    }
    Ok(())
}

/// Returns the name of the file and of the folder in it.
/// The time is local, as in `chat-support-bundle-20270115-080000`.
fn stem(name: &str, at_s: u64) -> String {
    let at_ms = i64::try_from(at_s * 1_000).unwrap_or(i64::MAX);
    let time = format::format_time(at_ms);
    let digits = time.chars().filter_map(|c| match c {
        ' ' => Some('-'),
        c => c.is_ascii_digit().then_some(c),
    });
    format!("{name}-support-bundle-{}", digits.collect::<String>())
}

/// A support bundle that is being written.
struct Bundle {
    archive: Archive,
    output: Output,
    files: Vec<String>,
    missing: Vec<Value>,
}

impl Bundle {
    /// Adds an object as JSON, or the error of reading it.
    fn object(
        &mut self,
        file: &str,
        read: anyhow::Result<impl serde::Serialize>,
    ) -> anyhow::Result<()> {
        let text = read.and_then(|read| {
            let mut value = serde_json::to_value(read)?;
            redact::object(&mut value);
            Ok(format!("{value:#}\n"))
        });
        self.put(file, text)
    }

    /// Adds a log, or the error of reading it.
    fn log(&mut self, file: &str, read: anyhow::Result<String>) -> anyhow::Result<()> {
        self.put(file, read.map(|text| redact::text(&text)))
    }

    /// Adds a file, or reports why its content could not be read. Fails only if the archive cannot
    /// be written. It does not redact `text`, so collectors must use `object` or `log`.
    fn put(&mut self, file: &str, text: anyhow::Result<String>) -> anyhow::Result<()> {
        match text {
            Ok(text) => {
                let added = self.archive.add(file, text.as_bytes());
                added.context("cannot write the support bundle")?;
                self.files.push(file.to_owned());
                let size = format::bytes(text.len() as u64);
                self.tell(&format!("  {file}  {size}"))
            }
            Err(error) => {
                let why = redact::text(&format::printable(&format!("{error:#}")));
                self.tell(&format!("  {file}  not read: {why}"))?;
                self.missing.push(json!({"file": file, "reason": why}));
                Ok(())
            }
        }
    }

    fn tell(&self, line: &str) -> anyhow::Result<()> {
        if self.output == Output::Table {
            output::line(line)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn support_bundle_name_has_cluster_and_time() {
        let stem = stem("chat", 1_800_000_000);
        // The hour depends on the local time zone.
        assert!(stem.starts_with("chat-support-bundle-202701"), "{stem}");
        assert_eq!(stem.len(), "chat-support-bundle-20270115-080000".len());
    }
}
