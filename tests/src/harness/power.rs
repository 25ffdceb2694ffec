//! Power cuts: in the simulation, or with ext4 on loop devices.
//!
//! A real file system is shut down without a flush of its journal. That tears no sectors, and can
//! hide a missing sync of a directory; the simulation covers both.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use tempfile::NamedTempFile;

use super::{Cluster, is_simulated, os, simulation};

/// The size of a real volume. Its image has only the written blocks.
const IMAGE_BYTES: u64 = 2 << 30;
const CANARY: &[u8] = b"canary";

/// A directory that loses its unsynced changes in a power cut.
#[derive(Debug)]
pub struct Volume {
    directory: PathBuf,
    /// `None` in the simulation.
    image: Option<NamedTempFile>,
}

impl Volume {
    /// Whether this machine can cut the power. If not, reports the test as skipped.
    pub fn require() -> bool {
        let probe = || Self::mount(tempfile::tempdir()?.path()).map(drop);
        let skip = |error| {
            super::skip(format!(
                "a real power cut needs root and loop devices: {error}"
            ))
        };
        probe().map_err(skip).is_ok()
    }

    /// Puts an empty volume at a directory.
    pub fn mount(directory: &Path) -> Result<Self> {
        let mut volume = Self {
            directory: directory.to_owned(),
            image: None,
        };
        if !is_simulated() {
            let image = volume.image.insert(NamedTempFile::new()?);
            image.as_file().set_len(IMAGE_BYTES)?;
            run("mkfs.ext4", "-qElazy_journal_init", &[image.path()])?;
            mount(image, directory)?;
            fs::remove_dir(directory.join("lost+found"))?;
            volume.write_synced_canary()?;
        }
        Ok(volume)
    }

    fn canaries(&self) -> [PathBuf; 2] {
        ["synced", "unsynced"].map(|name| self.directory.join(name))
    }

    /// Not just before a cut: the sync would also commit the nodes' changes to the journal.
    fn write_synced_canary(&self) -> Result<()> {
        let [synced, _] = self.canaries();
        fs::write(&synced, CANARY)?;
        Ok(File::open(synced)?.sync_all()?)
    }

    fn power_off(&self) -> Result<()> {
        let Some(image) = &self.image else {
            return Ok(());
        };
        let root = File::open(&self.directory)?;
        // The call below would stop any file system, also that of this machine.
        let device = root.metadata()?.dev();
        let (major, minor) = (libc::major(device), libc::minor(device));
        let backing =
            fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/loop/backing_file"))?;
        ensure!(
            Path::new(backing.trim_end()) == image.path().canonicalize()?,
            "{self:?} is on {backing}"
        );

        let [_, unsynced] = self.canaries();
        fs::write(unsynced, CANARY)?;
        Ok(os::shut_down_file_system(&root)?)
    }

    fn power_on(&self) -> Result<()> {
        let Some(image) = &self.image else {
            return simulation::inject(format!("power {}", self.directory.display()));
        };
        run("umount", "--", &[&self.directory])?;
        mount(image, &self.directory)?;
        let survivors = self.canaries().map(|canary| {
            let content = fs::read(&canary).unwrap_or_default();
            fs::remove_file(canary).is_ok() && content == CANARY
        });
        ensure!(
            survivors == [true, false],
            "only the synced canary must survive: {survivors:?}"
        );
        self.write_synced_canary()
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if self.image.is_some() {
            // This fails only if the mount has failed.
            let _ = os::unmount(&self.directory);
        }
    }
}

fn mount(image: &NamedTempFile, directory: &Path) -> Result<()> {
    run("mount", "-oloop,noinit_itable", &[image.path(), directory])
}

fn run(program: &str, option: &str, paths: &[&Path]) -> Result<()> {
    let output = Command::new(program).arg(option).args(paths).output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", error.trim());
    Ok(())
}

impl Cluster {
    /// Cuts the power of these nodes and further volumes at once. The nodes stay down. Needs
    /// [`super::ClusterOptions::has_volumes`].
    pub async fn cut_power(&mut self, ids: &[u64], others: &[&Volume]) -> Result<()> {
        super::start_messages().await;
        self.for_volumes(ids, others, Volume::power_off)?;
        self.kill_now(ids).await?;
        self.for_volumes(ids, others, Volume::power_on)
    }

    fn for_volumes(
        &self,
        ids: &[u64],
        others: &[&Volume],
        step: fn(&Volume) -> Result<()>,
    ) -> Result<()> {
        for id in ids {
            step(self.volumes.get(id).context("the node has no volume")?)?;
        }
        others.iter().copied().try_for_each(step)
    }
}
