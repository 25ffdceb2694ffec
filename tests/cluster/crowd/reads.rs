//! Counts the reads of the state for a connect, a presence change, a leader change and idle watchers.
//!
//! The devices are on the nodes 2 and 3. So node 1 can lead, restart and die, and no device moves.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::v1::{self, server_frame::Frame};
use carillon_tests::crowd::{Crowd, Screen, WATCHED_USERS};
use carillon_tests::harness::{Cluster, require_simulation};
use carillon_tests::rpc;
use carillon_tests::session::Session;
use futures_util::future::try_join_all;
use tokio::time::sleep;

use super::{LIMIT, SETTLE_TIME, SHARD, address, arrive, start, watching};
use crate::counts::Scrape;
use crate::tiers::api;

const DEVICES: usize = 240;
const DEVICE_NODES: [u64; 2] = [2, 3];
/// Number of devices that connect later.
const NEWCOMERS: usize = 40;
/// Each device reports to its shard once in this time, which changes its last-seen time.
const DEVICE_REPORT_INTERVAL: Duration = Duration::from_secs(300);

/// The further reads of a connect with 20 watches. Less than one for each watched user.
const WATCH_READS_MAX: f64 = 2.0;
/// The reads for one presence change, on each node with watchers.
const PRESENCE_READS_MAX: f64 = 4.0;
/// The further reads of a leader change with the crowd: far fewer than its devices or conversations.
const LEADER_CHANGE_READS_MAX: f64 = 40.0;
/// The reads for an idle device in that interval: its report, and about one read of its user.
const IDLE_READS_MAX: f64 = 12.0;

#[tokio::test(flavor = "multi_thread")]
async fn reads_of_a_crowd_stay_within_their_bounds() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut cluster = start().await?;
    let screens = create_screens(&cluster).await?;
    let mut bounds = Bounds::default();
    let crowd = connect(&cluster, &screens).await?;
    count_connects_and_presence(&cluster, &screens[..WATCHED_USERS], &mut bounds).await?;
    drop(crowd);
    sleep(SETTLE_TIME).await;

    // A new leader scans its slots for pending work. That depends on the stored users, so count it now.
    let (without_devices, ()) = count(&cluster, cluster.transfer(SHARD, 2)).await?;
    cluster.transfer(SHARD, 1).await?;

    let crowd = connect(&cluster, &screens).await?;
    count_leader_changes(&mut cluster, without_devices, &mut bounds).await?;
    count_idle_watchers(&cluster, &mut bounds).await?;
    change_leaders_during_changes(&mut cluster).await?;
    check_undisturbed(&crowd)?;

    ensure!(bounds.exceeded.is_empty(), "{:#?}", bounds.exceeded);
    Ok(())
}

/// Collects the counts that are too high, so that one run shows all of them.
#[derive(Default)]
struct Bounds {
    exceeded: Vec<String>,
}

impl Bounds {
    fn check(&mut self, what: &str, reads: f64, reads_max: f64) {
        let line = format!("{what}: {reads:.1} reads; the bound is {reads_max}");
        println!("{line}");
        self.exceeded.extend((reads > reads_max).then_some(line));
    }
}

/// Returns the lookups and scans of all nodes so far.
async fn reads(cluster: &Cluster) -> Result<f64> {
    let metrics = Scrape::of(cluster).await?;
    let of = |kind: &str| metrics.sum(&format!("carillon_state_reads_total{{kind=\"{kind}\"}}"));
    Ok(of("get")? + of("seek")?)
}

/// Returns the reads of an action with its late effects, and its result.
async fn count<T>(cluster: &Cluster, action: impl Future<Output = Result<T>>) -> Result<(f64, T)> {
    let before = reads(cluster).await?;
    let result = action.await?;
    sleep(SETTLE_TIME).await;
    Ok((reads(cluster).await? - before, result))
}

/// Each user watches the next users, and has a group with one neighbour open.
async fn create_screens(cluster: &Cluster) -> Result<Vec<Screen>> {
    let mut screens = Screen::ring("user", DEVICES);
    let pairs = screens.chunks_mut(2).map(async |pair| {
        let group = format!("group-of-{}", pair[0].user);
        let owner = api(cluster, &pair[0].user)?;
        owner
            .create_group(Some(group.as_str().into()), &group, &[&pair[1].user])
            .await?;
        for screen in pair {
            screen.conversations.push(group.clone());
        }
        anyhow::Ok(())
    });
    try_join_all(pairs).await?;
    Ok(screens)
}

/// Returns the crowd when its connects have had all their effects.
async fn connect(cluster: &Cluster, screens: &[Screen]) -> Result<Crowd> {
    let crowd = arrive(cluster, &DEVICE_NODES, screens.to_vec())?;
    crowd.wait_presences(LIMIT, |user| user.online).await?;
    sleep(SETTLE_TIME).await;
    crowd.forget_frames();
    Ok(crowd)
}

/// Both nodes already have watchers of the users in `watched`.
async fn count_connects_and_presence(
    cluster: &Cluster,
    watched: &[Screen],
    bounds: &mut Bounds,
) -> Result<()> {
    let (plain, watchers) = (
        watching("plain", NEWCOMERS, &[]),
        watching("watcher", NEWCOMERS, watched),
    );
    let (plain, _staying) = count(cluster, connect(cluster, &plain)).await?;
    let (with_watches, watchers) = count(cluster, connect(cluster, &watchers)).await?;
    let further = (with_watches - plain) / NEWCOMERS as f64;
    bounds.check("the watches of a connect", further, WATCH_READS_MAX);

    let popular = &watched[0].user;
    let (unwatched, ()) = count(cluster, set_status(cluster, "plain0", "away")).await?;
    let (with_watchers, ()) = count(cluster, set_status(cluster, popular, "away")).await?;
    let has_news = |user: &v1::Presence| user.user_id != *popular || user.status == "away";
    watchers.wait_presences(Duration::ZERO, has_news).await?;
    let further = (with_watchers - unwatched) / DEVICE_NODES.len() as f64;
    bounds.check("a presence change, on a node", further, PRESENCE_READS_MAX);
    Ok(())
}

async fn count_leader_changes(
    cluster: &mut Cluster,
    without_devices: f64,
    bounds: &mut Bounds,
) -> Result<()> {
    let mut transfer = async |cluster: &Cluster, what: &str, to: u64| {
        let (reads, ()) = count(cluster, cluster.transfer(SHARD, to)).await?;
        bounds.check(what, reads - without_devices, LEADER_CHANGE_READS_MAX);
        anyhow::Ok(())
    };
    transfer(cluster, "a new leader", 2).await?;
    transfer(cluster, "the former leader", 1).await?;

    cluster.stop_gracefully(1).await?;
    sleep(SETTLE_TIME).await;
    cluster.restart(1).await?;
    cluster.wait_caught_up(1, LIMIT).await?;
    transfer(cluster, "a leader that has just restarted", 1).await
}

async fn count_idle_watchers(cluster: &Cluster, bounds: &mut Bounds) -> Result<()> {
    let before = reads(cluster).await?;
    sleep(DEVICE_REPORT_INTERVAL).await;
    let each = (reads(cluster).await? - before) / DEVICES as f64;
    bounds.check("an idle device in five minutes", each, IDLE_READS_MAX);
    Ok(())
}

/// Checks that no idle device has lost its stream, had to make a call, or seen a user go offline.
fn check_undisturbed(crowd: &Crowd) -> Result<()> {
    let is_harmless = |frame: &Frame| match frame {
        Frame::Presence(user) => user.online,
        // No message of the crowd's groups has ever changed.
        Frame::MessagesUpdated(update) => update.revision == 0,
        _ => false,
    };
    for (screen, seen) in crowd.devices() {
        let harmful = seen.frames.iter().find(|frame| !is_harmless(frame));
        ensure!(
            harmful.is_none() && seen.failures.is_empty(),
            "the idle device of {} has got {harmful:?} and {:?}",
            screen.user,
            seen.failures
        );
    }
    Ok(())
}

async fn set_status(cluster: &Cluster, user: &str, text: &str) -> Result<()> {
    let update = v1::ProfileUpdate {
        status: Some(v1::UserStatus {
            text: text.to_owned(),
            until_ms: 0,
        }),
        ..Default::default()
    };
    let request = v1::UpdateProfileRequest {
        update: Some(update),
    };
    let mut chat = rpc::chat(&address(cluster, 2))?;
    chat.update_profile(rpc::as_user(user, request)).await?;
    Ok(())
}

/// A new leader reads little, and must still report each change that its predecessor has not.
async fn change_leaders_during_changes(cluster: &mut Cluster) -> Result<()> {
    /// Enough for the changes to commit, and too short for an election.
    const COMMIT_TIME: Duration = Duration::from_millis(200);

    let mut witnesses = Witnesses::connect(cluster, "during").await?;
    tokio::try_join!(witnesses.change(cluster), cluster.transfer(SHARD, 2))?;
    witnesses.check().await.context("during a transfer")?;

    for is_killed in [false, true] {
        cluster.transfer(SHARD, 1).await?;
        let mut witnesses = Witnesses::connect(cluster, &format!("killed-{is_killed}")).await?;
        // The pushes of the old leader never reach the node of the witnesses.
        cluster.network()?.cut_one_way(1, 3)?;
        witnesses.change(cluster).await?;
        sleep(COMMIT_TIME).await;
        if is_killed {
            cluster.kill9(1).await?;
        } else {
            cluster.transfer(SHARD, 2).await?;
        }
        let told = witnesses.check().await;
        told.with_context(|| format!("after lost pushes; the leader was killed: {is_killed}"))?;
        cluster.network()?.heal_all()?;
    }
    sleep(SETTLE_TIME).await;
    Ok(())
}

/// Streams on node 3. Each waits for one kind of change, so that no change reveals another.
struct Witnesses {
    prefix: String,
    recipient: Session,
    banned: Session,
    /// Watches a group whose message gets a reaction.
    viewer: Session,
    /// Watches a user who sets a status, and one who leaves.
    friend: Session,
    /// On node 2.
    leaving: Option<Session>,
}

impl Witnesses {
    /// The group's first entry is its system message.
    const MESSAGE_SEQ: u64 = 2;

    async fn connect(cluster: &Cluster, prefix: &str) -> Result<Self> {
        let id = |name: &str| format!("{prefix}-{name}");
        let author = api(cluster, &id("author"))?;
        let group = id("group");
        author
            .create_group(Some(group.as_str().into()), &group, &[&id("viewer")])
            .await?;
        author.send(group.as_str(), rpc::text("hello")).await?;

        let open = async |node: u64, name: &str| {
            let opened = Session::open(&address(cluster, node), &id(name), "phone", None).await;
            opened.map(|(session, _)| session)
        };
        let mut witnesses = Self {
            prefix: prefix.to_owned(),
            recipient: open(3, "recipient").await?,
            banned: open(3, "banned").await?,
            viewer: open(3, "viewer").await?,
            friend: open(3, "friend").await?,
            leaving: Some(open(2, "leaving").await?),
        };
        witnesses.viewer.watch(&[&group], &[]).await?;
        witnesses.viewer.updated().await?;
        let friends = [id("busy"), id("leaving")];
        let friends = friends.each_ref().map(String::as_str);
        witnesses.friend.watch(&[], &friends).await?;
        witnesses.presence("leaving", |user| user.online).await?;
        // No read of the connects may still be due when the changes begin.
        sleep(SETTLE_TIME).await;
        Ok(witnesses)
    }

    fn id(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    /// Makes all changes through node 2.
    async fn change(&mut self, cluster: &Cluster) -> Result<()> {
        self.leaving = None;
        let backend = BackendClient::new(&[address(cluster, 2)], Credentials::default())?;
        let banned = self.id("banned");
        // The call returns only when node 3 knows of the ban. The end of the stream proves it.
        tokio::spawn(async move { backend.ban_user(&banned, None, "spam").await });

        let (mut chat, author) = (rpc::chat(&address(cluster, 2))?, self.id("author"));
        let direct = rpc::direct_id(&author, &self.id("recipient"));
        let message = rpc::send_request(&direct, "m1", rpc::text("hello"));
        chat.send_message(rpc::as_user(&author, message)).await?;
        let reaction = v1::AddReactionRequest {
            conversation_id: self.id("group"),
            seq: Self::MESSAGE_SEQ,
            reaction: "👍".to_owned(),
        };
        chat.add_reaction(rpc::as_user(&author, reaction)).await?;
        set_status(cluster, &self.id("busy"), "busy").await
    }

    async fn check(&mut self) -> Result<()> {
        let has_message =
            |frame: &Frame| matches!(frame, Frame::InboxEntry(_) | Frame::Resync(_)).then_some(());
        self.recipient.expect("the message", has_message).await?;
        let has_reaction = |frame: &Frame| {
            matches!(frame, Frame::MessagesUpdated(update) if update.revision == 1).then_some(())
        };
        self.viewer.expect("the reaction", has_reaction).await?;
        let reason = self.banned.disconnect().await?.reason();
        assert_eq!(reason, v1::disconnect::Reason::DeviceRemoved);

        self.presence("busy", |user| user.status == "busy").await?;
        // A frame from before the user's connect has no last-seen time.
        self.presence("leaving", |user| !user.online && user.last_seen_ms > 0)
            .await
    }

    async fn presence(&mut self, name: &str, is_meant: fn(&v1::Presence) -> bool) -> Result<()> {
        let id = self.id(name);
        let pick = |frame: &Frame| {
            matches!(frame, Frame::Presence(user) if user.user_id == id && is_meant(user))
                .then_some(())
        };
        let what = format!("a presence of {id}");
        self.friend.expect(&what, pick).await
    }
}
