//! Measures a backup of a filled cluster, and its effect on clients.

use std::io;
use std::path::PathBuf;

use anyhow::Context;
use carillon_client::{AdminClient, admin_proto as proto};
use clap::Args;
use serde::Serialize;

use super::moves::fill;
use super::steady::{SteadyArguments, SteadyLoad, SteadyReport, seconds};
use super::{Targets, say};
use crate::load::meter::Nanos;
use carillon_cli::output;

#[derive(Debug, Args)]
pub struct BackupArguments {
    #[command(flatten)]
    load: SteadyArguments,
    /// Data to store before the measurement, GiB
    #[arg(long, default_value_t = 0.25)]
    gib: f64,
    /// Directory for the backups
    ///
    /// The command does not delete them.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Maximum upload rate of each node, MB/s
    #[arg(long, value_name = "MB", default_value_t = 50)]
    upload_rate: u64,
}

#[derive(Debug, Serialize)]
pub struct BackupReport {
    first: Phase,
    /// The second backup, right after the first one.
    second: Phase,
}

#[derive(Debug, Serialize)]
struct Phase {
    bytes: u64,
    new_bytes: u64,
    took_s: f64,
    #[serde(flatten)]
    seen: SteadyReport,
}

/// Fills the cluster, creates two backups, and measures them.
pub async fn run(arguments: &BackupArguments, targets: &Targets) -> anyhow::Result<BackupReport> {
    fill((arguments.gib * f64::from(1 << 30)) as u64, targets).await?;
    Ok(BackupReport {
        first: phase(arguments, targets).await?,
        second: phase(arguments, targets).await?,
    })
}

/// Creates one backup under a steady client load.
async fn phase(arguments: &BackupArguments, targets: &Targets) -> anyhow::Result<Phase> {
    let admin = AdminClient::new(&targets.endpoints)?;
    let load = SteadyLoad::start(&arguments.load, targets).await?;

    say("creating a backup");
    let began: Nanos = load.now_ns();
    let request = proto::CreateBackupRequest {
        store: format!("file://{}", arguments.to.display()),
        bytes_per_s_max: arguments.upload_rate * 1_000_000,
        ..proto::CreateBackupRequest::default()
    };

    let mut progress = admin.start(request).await?;
    let done = loop {
        let now = progress.next().await?;
        if let Some(done) = now.context("the backup stream ended early")?.done {
            break done;
        }
    };

    let took_s = seconds(load.now_ns() - began);
    Ok(Phase {
        bytes: done.bytes,
        new_bytes: done.new_bytes,
        took_s,
        seen: load.end().await?,
    })
}

impl BackupReport {
    pub fn show(&self) -> io::Result<()> {
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        for (what, phase) in [("first", &self.first), ("second", &self.second)] {
            output::line(&format!(
                "the {what} backup: {:.0} MiB, {:.0} of it new, in {:.1} s, under {}",
                mib(phase.bytes),
                mib(phase.new_bytes),
                phase.took_s,
                phase.seen.load(),
            ))?;
            phase.seen.show()?;
        }
        Ok(())
    }
}
