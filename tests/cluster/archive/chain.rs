//! A restore and a standby give a history that the source had, or an error: whatever happens to an
//! object in the store, and to the source's clock.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_backup_format::Checkpoint;
use carillon_client::admin_proto::{
    ListBackupsRequest, OffloadConversationRequest, VerifyBackupRequest, VerifyBackupResponse,
};
use carillon_client::proto::Message;
use carillon_client::text;
use carillon_tests::eventually;
use carillon_tests::harness::{
    ClockFault, Cluster, ClusterOptions, copy_files, require_simulation,
};
use carillon_tests::load::seed;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use tempfile::TempDir;
use tokio::time::sleep;

use super::{
    ARCHIVE_LIMIT, archived, archived_since, checkpoint_file, now_ms, restored, target_time, window,
};
use crate::backup::{address, delete, files_in, timeline, try_backup};
use crate::standby::{has, promote_standby};
use crate::tiers::{admin, api, small_group};

const TEAM: &str = "team";
/// Groups with old messages, in segments of one size. The first is offloaded before the backup.
const OLD_GROUPS: [&str; 3] = ["old-a", "old-b", "old-c"];
/// A restore may serve the checkpoint of the previous second without an error.
const STEP_PAUSE: Duration = Duration::from_millis(1_500);
/// Time after which a standby has the whole archive, or reports why it cannot.
const FOLLOW_LIMIT: Duration = Duration::from_secs(20);
const DAY_MS: i64 = 24 * 3_600_000;

/// The messages of all groups.
type History = Vec<Message>;

pub(super) fn one_node(options: ClusterOptions) -> ClusterOptions {
    // Only the test offloads.
    let extra_config = options
        .extra_config
        .replace("scan_interval = \"1s\"", "scan_interval = \"1h\"");
    ClusterOptions {
        nodes: 1,
        replication_factor: 1,
        shards: 2,
        extra_config,
        ..options
    }
}

async fn history(cluster: &Cluster) -> Result<History> {
    let (bo, mut all) = (api(cluster, "bo")?, Vec::new());
    for group in OLD_GROUPS.into_iter().chain([TEAM]) {
        all.extend(timeline(&bo, group).await?);
    }
    Ok(all)
}

async fn offload(cluster: &Cluster, group: &str) -> Result<()> {
    let admin = admin(cluster)?;
    // Messages are offloaded only after their delivery.
    eventually(ARCHIVE_LIMIT, async || {
        let conversation_id = group.to_owned();
        let offloaded = admin.call(OffloadConversationRequest { conversation_id });
        ensure!(offloaded.await?.messages > 0, "nothing is offloaded");
        Ok(())
    })
    .await
}

/// A cluster with one backup, and a log archive after it.
struct Source {
    cluster: Cluster,
    cluster_id: String,
    store: TempDir,
    _cold: TempDir,
    /// Each history since the backup, with the time of a checkpoint that has it.
    steps: Vec<(i64, History)>,
}

impl Source {
    async fn start() -> Result<Self> {
        let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let cluster = Cluster::start(one_node(archived(&store, &cold))).await?;
        let admin = admin(&cluster)?;
        archived_since(&admin, &store, 0).await?;
        let al = api(&cluster, "al")?;
        al.create_group(Some(TEAM.into()), TEAM, &["bo"]).await?;
        for group in OLD_GROUPS {
            small_group(&cluster, group).await?;
        }
        offload(&cluster, OLD_GROUPS[0]).await?;
        sleep(STEP_PAUSE).await;

        let request = ListBackupsRequest {
            store: address(&store),
        };
        let automatic = admin.call(request).await?.backups;
        let base = try_backup(&admin, &address(&store), "base").await?;
        for backup in &automatic {
            delete(&admin, &store, backup).await?;
        }
        let steps = vec![(base.taken_at_ms, history(&cluster).await?)];
        Ok(Self {
            cluster,
            cluster_id: base.cluster_id,
            store,
            _cold: cold,
            steps,
        })
    }

    async fn end_step(&mut self) -> Result<()> {
        let at_ms = archived_since(&admin(&self.cluster)?, &self.store, now_ms()).await?;
        self.steps.push((at_ms, history(&self.cluster).await?));
        sleep(STEP_PAUSE).await;
        Ok(())
    }

    /// Sends four messages, offloads two groups and deletes a message, each in a checkpoint of its own.
    /// Then stops the cluster.
    async fn with_history() -> Result<Self> {
        let mut source = Self::start().await?;
        let al = api(&source.cluster, "al")?;
        let mut seqs = BTreeMap::new();
        for says in ["first", "second", "password", "contract"] {
            seqs.insert(says, al.send(TEAM, text(says)).await?.seq);
            source.end_step().await?;
        }
        for group in &OLD_GROUPS[1..] {
            offload(&source.cluster, group).await?;
        }
        al.delete_message(TEAM, seqs["password"]).await?;
        source.end_step().await?;
        source.cluster.kill_all().await?;
        Ok(source)
    }

    fn last(&self) -> &(i64, History) {
        self.steps.last().expect("the backup is a step")
    }

    fn had(&self, history: &History) -> bool {
        self.steps.iter().any(|(_, step)| step == history)
    }
}

/// A new cluster with a copy of a store, because a restore writes to it.
struct Reader {
    cluster: Cluster,
    _directories: [TempDir; 2],
}

impl Reader {
    fn new(original: &Path, settings: &str) -> Result<Self> {
        let (store, cold) = (tempfile::tempdir()?, tempfile::tempdir()?);
        copy_files(original, store.path())?;
        Ok(Self {
            cluster: Cluster::unstarted(one_node(restored(&store, &cold, settings)))?,
            _directories: [store, cold],
        })
    }
}

/// Returns the error of `--check-restore`, if any.
async fn check(store: &Path, settings: &str) -> Result<Option<String>> {
    let reader = Reader::new(store, settings)?;
    reader.cluster.check_restore(1).await
}

/// Returns the restored history, or `None` if the node does not start.
async fn restore(store: &Path, settings: &str) -> Result<Option<History>> {
    let mut reader = Reader::new(store, settings)?;
    reader.cluster.spawn(1)?;
    if reader.cluster.wait_ready(1, FOLLOW_LIMIT).await.is_err() {
        return Ok(None);
    }
    history(&reader.cluster).await.map(Some)
}

/// Returns what a standby serves once it has reached a time, or has had enough time for that.
async fn follow(store: &Path, through_ms: i64) -> Result<(Option<History>, bool)> {
    let mut reader = Reader::new(store, "standby = true")?;
    reader.cluster.spawn(1)?;
    let (admin, mut reached_ms) = (admin(&reader.cluster)?, 0);
    let reached = eventually(FOLLOW_LIMIT, async || {
        let standby = admin.get_cluster().await?.standby.context("no standby")?;
        reached_ms = standby.replicated_through_ms;
        ensure!(reached_ms >= through_ms, "{standby:?}");
        Ok(())
    });
    let _ = reached.await;

    let has_problem = !reader.cluster.problems().await?.is_empty();
    if reached_ms == 0 {
        return Ok((None, has_problem));
    }
    reader.cluster.wait_ready(1, FOLLOW_LIMIT).await?;
    Ok((Some(history(&reader.cluster).await?), has_problem))
}

/// What happens to an object. The other object is of the same kind, if there is one.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Remove,
    Cut,
    /// A digit of a JSON file changes, or a bit of another one.
    Damage,
    /// The object also replaces the other one.
    Duplicate,
    Exchange,
}

impl Fault {
    const ALL: [Self; 5] = [
        Self::Remove,
        Self::Cut,
        Self::Damage,
        Self::Duplicate,
        Self::Exchange,
    ];

    fn apply(self, object: &Path, other: &Path, rng: &mut StdRng) -> Result<()> {
        let mut bytes = fs::read(object)?;
        match self {
            Self::Remove => return Ok(fs::remove_file(object)?),
            Self::Cut => bytes.truncate(bytes.len() / 2),
            Self::Damage => {
                let is_json = object.extension().is_some();
                let mut places = Vec::from_iter(0..bytes.len());
                places.retain(|at| !is_json || bytes[*at].is_ascii_digit());
                places.shuffle(rng);
                places.iter().take(1).for_each(|at| bytes[*at] ^= 1);
            }
            Self::Duplicate => fs::write(other, &bytes)?,
            Self::Exchange => {
                let others = fs::read(other)?;
                fs::write(other, std::mem::replace(&mut bytes, others))?;
            }
        }
        Ok(fs::write(object, bytes)?)
    }
}

/// Whether an object is JSON, a checkpoint, a part and a segment. Those that agree are hard to tell apart.
fn kind(object: &Path) -> [bool; 4] {
    let has = |name: &str| object.iter().any(|part| part == name);
    let is_json = object.extension().is_some();
    [
        is_json,
        has("checkpoint.json"),
        has("slots"),
        has("segments"),
    ]
}

/// Checks a restore and a standby of a damaged store. Returns the error of the restore, if any.
async fn check_readers(source: &Source, store: &Path) -> Result<Option<String>> {
    let (target_ms, complete) = source.last();
    let settings = target_time(*target_ms);
    let (error, restored) = (
        check(store, &settings).await?,
        restore(store, &settings).await?,
    );
    ensure!(
        error.is_none() == restored.is_some(),
        "the check does not predict the restore: {error:?}"
    );
    // Nothing can tell that the last checkpoint is gone.
    let has_end = checkpoint_file(store, *target_ms)?.is_some();
    let is_right = |history: &History| history == complete || (!has_end && source.had(history));
    ensure!(
        restored.iter().all(is_right),
        "the restore has {restored:#?}"
    );

    let (followed, has_problem) = follow(store, *target_ms).await?;
    let is_real = followed.iter().all(|history| source.had(history));
    ensure!(is_real, "the standby has {followed:#?}");
    let is_silent = followed.as_ref() != Some(complete) && !has_problem;
    ensure!(!is_silent || !has_end, "the standby lags without a problem");
    ensure!(error.is_some() || followed == restored, "the standby lags");
    Ok(error)
}

/// Returns what `backup verify` says of a copy of the source's store.
async fn verify(verifier: &Cluster, source: &Source, store: &Path) -> Result<VerifyBackupResponse> {
    let request = VerifyBackupRequest {
        store: format!("file://{}", store.display()),
        cluster_id: source.cluster_id.clone(),
        name: "base".to_owned(),
    };
    let mut progress = admin(verifier)?.start(request).await?;
    let mut all = VerifyBackupResponse::default();
    while let Some(now) = progress.next().await? {
        all.problems.extend(now.problems);
        all.archive_problem = now.archive_problem;
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_damaged_object_gives_a_real_history_or_an_error() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    println!("run again with CARILLON_TEST_SEED={}", seed());
    let mut rng = StdRng::seed_from_u64(seed());
    let source = Source::with_history().await?;
    let original = source.store.path();
    assert_eq!(check_readers(&source, original).await?, None);

    let mut objects: Vec<PathBuf> = Vec::new();
    for file in files_in(original)? {
        objects.push(file.strip_prefix(original)?.to_owned());
    }
    // No reader needs them.
    objects.retain(|object| !object.starts_with("_markers"));
    objects.sort();
    let mut cases = Vec::new();
    for (index, object) in objects.iter().enumerate() {
        let mut others = objects[index + 1..].iter().chain(&objects[..index]);
        let any = &objects[(index + 1) % objects.len()];
        let other = others.find(|other| kind(other) == kind(object));
        cases.extend(Fault::ALL.map(|fault| (fault, object, other.unwrap_or(any))));
    }

    let verifier = Cluster::start(one_node(ClusterOptions::default())).await?;
    for (fault, object, other) in cases {
        let store = tempfile::tempdir()?;
        copy_files(original, store.path())?;
        fault.apply(
            &store.path().join(object),
            &store.path().join(other),
            &mut rng,
        )?;
        let case = format!("{fault:?} {} ({})", object.display(), other.display());
        let checked = check_readers(&source, store.path()).await;
        let error = checked.with_context(|| case.clone())?;
        let is_archive = |object: &Path| object.iter().any(|part| part == "_log");
        if is_archive(object) && is_archive(other) {
            let found = verify(&verifier, &source, store.path()).await?;
            // The backup shares a segment with the archive.
            if let Some(error) = error.as_ref().filter(|_| found.problems.is_empty()) {
                ensure!(!found.archive_problem.is_empty(), "{case}: not found");
                ensure!(error.contains("set target_time to"), "{case}: {error}");
                let offered = window(&admin(&verifier)?, &address(&store)).await;
                ensure!(offered.is_err(), "{case}: the list offers {offered:?}");
            }
        }
        println!("{case}: {}", error.as_deref().unwrap_or("restored").trim());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_checkpoint_is_an_error_that_names_the_last_good_time() -> Result<()> {
    let mut source = Source::with_history().await?;
    let (store, second_ms) = (source.store.path(), source.steps[2].0);
    let lost = checkpoint_file(store, second_ms)?;
    fs::remove_file(lost.context("the checkpoint has no file")?)?;

    let later = target_time(source.last().0);
    assert_eq!(restore(store, &later).await?, None);
    let error = check(store, &later).await?.context("the check passes")?;
    ensure!(error.contains("the next checkpoint is missing"), "{error}");
    let named = error.split("set target_time to ").nth(1);
    let named = named.and_then(|rest| rest.split_whitespace().next());
    let accepted = format!("target_time = \"{}\"", named.context(error.clone())?);
    assert_eq!(
        restore(store, &accepted).await?.as_ref(),
        Some(&source.steps[1].1)
    );

    // The source finds the loss, too, and offers only the times after a new base backup.
    source.cluster.spawn_all()?;
    let admin = admin(&source.cluster)?;
    eventually(ARCHIVE_LIMIT, async || {
        let offered = window(&admin, &address(&source.store)).await?;
        ensure!(offered.from_ms > source.last().0, "{offered:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_that_jumps_ahead_and_returns_loses_nothing() -> Result<()> {
    jump_and_return(2 * DAY_MS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_that_jumps_back_and_returns_loses_nothing() -> Result<()> {
    jump_and_return(-2 * DAY_MS).await
}

async fn jump_and_return(shift_ms: i64) -> Result<()> {
    const WRONG_FOR: Duration = Duration::from_secs(10);
    const LATER_MESSAGES: usize = 16;
    if !require_simulation() {
        return Ok(());
    }
    let mut source = Source::start().await?;
    let (al, source_admin) = (api(&source.cluster, "al")?, admin(&source.cluster)?);
    let cold = tempfile::tempdir()?;
    let mut standby =
        Cluster::unstarted(one_node(restored(&source.store, &cold, "standby = true")))?;
    standby.spawn_all()?;
    has(&admin(&standby)?, 1).await?;

    source.cluster.set_clock(1, ClockFault::shifted(shift_ms))?;
    al.send(TEAM, text("wrong")).await?;
    eventually(ARCHIVE_LIMIT, async || {
        let is_wrong = |file: &PathBuf| {
            let read = serde_json::from_slice::<Checkpoint>(&fs::read(file).unwrap_or_default());
            read.is_ok_and(|read| (read.at_ms - now_ms()).abs() > DAY_MS)
        };
        let files = files_in(source.store.path())?;
        ensure!(files.iter().any(is_wrong), "no checkpoint has a wrong time");
        Ok(())
    })
    .await?;
    try_backup(&source_admin, &address(&source.store), "wrong").await?;
    sleep(WRONG_FOR).await;
    // The standby must replay more than its position's time suggests.
    standby.kill_all().await?;
    source.cluster.set_clock(1, ClockFault::default())?;
    for number in 0..LATER_MESSAGES {
        al.send(TEAM, text(format!("no. {number}"))).await?;
    }
    let complete = history(&source.cluster).await?;
    sleep(STEP_PAUSE).await;
    let offered = window(&source_admin, &address(&source.store)).await?;
    source.cluster.kill_all().await?;
    let target_ms = now_ms();

    let restored = restore(source.store.path(), &target_time(target_ms)).await;
    ensure!(
        restored?.as_ref() == Some(&complete),
        "the restore lacks messages"
    );
    standby.spawn_all()?;
    standby.wait_all_ready(ARCHIVE_LIMIT).await?;
    promote_standby(&standby).await?;
    ensure!(
        history(&standby).await? == complete,
        "the standby lacks messages"
    );
    ensure!(offered.through_ms <= target_ms, "{offered:?}");
    Ok(())
}
