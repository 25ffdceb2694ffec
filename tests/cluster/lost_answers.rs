//! A leader applies a change, and its answer to another node is lost. That node resends the command.
//! Or the call times out at its node, and the client retries at another one. The change takes
//! effect once, and its caller gets the first outcome.

use std::cell::{Cell, RefCell};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, Client};
use carillon_proto::IDEMPOTENCY_KEY_METADATA_KEY;
use carillon_proto::admin::{GetJoinTokenRequest, RotateJoinTokenRequest, TransferLeaderRequest};
use carillon_proto::v1::{self, MemberRole, update_member_request};
use carillon_tests::harness::{Cluster, ClusterOptions, Network, require_simulation};
use carillon_tests::{eventually, rpc};
use futures_util::future::{try_join, try_join_all};
use todc_utils::{Action, History, Specification, WGLChecker};
use tokio::time::sleep;
use tonic::{Code, Request, Response};

use super::counts::Scrape;

const META_GROUP: u32 = 0;
/// The only other shard.
const SHARD: u32 = 1;
const LEADER: u64 = 1;
const FOLLOWER: u64 = 2;
/// The node that reaches both others at all times.
const THIRD: u64 = 3;
const GROUP: &str = "team";
const FIRST_NAME: &str = "Team";
/// Time limit for a call, and for each wait. Nodes reset a silent link after 5 s.
const LIMIT: Duration = Duration::from_secs(30);
/// The pause between the calls of a client.
const PAUSE: Duration = Duration::from_millis(200);

/// The time after which a client that retries leaves a node.
const PATIENCE: Duration = Duration::from_millis(300);

/// Ann, who owns a group with Ben, as a client of one node.
struct Ann {
    chat: rpc::Chat,
    /// With these endpoints she makes her changes through the SDK, which retries at the next one.
    retries_at: Option<Vec<String>>,
}

fn as_ann<T>(message: T) -> Request<T> {
    let mut request = rpc::as_user("ann", message);
    request.set_timeout(LIMIT);
    request
}

fn role_request(is_admin: bool) -> v1::UpdateMemberRequest {
    let role = if is_admin {
        MemberRole::Admin
    } else {
        MemberRole::Member
    };
    v1::UpdateMemberRequest {
        conversation_id: GROUP.to_owned(),
        member_id: "ben".to_owned(),
        change: Some(update_member_request::Change::Role(role.into())),
    }
}

impl Ann {
    fn at(cluster: &Cluster, node: u64) -> Result<Self> {
        let chat = rpc::chat(&cluster.node(node).addresses().client)?;
        let retries_at = None;
        Ok(Self { chat, retries_at })
    }

    fn retrying_from(cluster: &Cluster, node: u64) -> Result<Self> {
        let mut endpoints = cluster.client_addresses();
        endpoints.rotate_left(node as usize - 1);
        let retries_at = Some(endpoints);
        let ann = Self::at(cluster, node)?;
        Ok(Self { retries_at, ..ann })
    }

    /// A new client for each call, so that each call begins at her node.
    fn sdk(&self) -> Result<Option<Api>> {
        let api = self.retries_at.as_ref().map(|endpoints| {
            let builder = Client::builder(endpoints).user("ann").prefer_first();
            builder.attempt_timeout(PATIENCE).call_timeout(LIMIT).api()
        });
        Ok(api.transpose()?)
    }

    /// Sets Ben's role. Returns the group's last seq, as does [`Self::rename`].
    async fn set_admin(&self, is_admin: bool) -> Result<u64> {
        let request = role_request(is_admin);
        let answer = match self.sdk()? {
            Some(sdk) => sdk.call(request).await?,
            None => (self.chat.clone().update_member(as_ann(request)).await?).into_inner(),
        };
        let group = answer.conversation.context("no group")?;
        Ok(group.last_seq)
    }

    async fn rename(&self, name: &str) -> Result<u64> {
        let request = v1::UpdateConversationRequest {
            conversation_id: GROUP.to_owned(),
            update: Some(v1::ConversationUpdate {
                name: Some(name.to_owned()),
                ..Default::default()
            }),
        };
        let answer = match self.sdk()? {
            Some(sdk) => sdk.call(request).await?,
            None => (self
                .chat
                .clone()
                .update_conversation(as_ann(request))
                .await?)
                .into_inner(),
        };
        let group = answer.conversation.context("no group")?;
        Ok(group.last_seq)
    }

    async fn is_admin(&self) -> Result<bool> {
        let request = v1::ListMembersRequest {
            conversation_id: GROUP.to_owned(),
            ..Default::default()
        };
        let answer = self.chat.clone().list_members(as_ann(request)).await?;
        let mut members = answer.into_inner().members.into_iter();
        let ben = members.find(|member| member.user_id == "ben");
        Ok(ben.context("Ben is no member")?.role() == MemberRole::Admin)
    }

    async fn group(&self) -> Result<v1::Conversation> {
        let conversation_id = GROUP.to_owned();
        let request = v1::GetConversationRequest {
            conversation_id,
            preview: false,
        };
        let answer = self.chat.clone().get_conversation(as_ann(request)).await?;
        answer.into_inner().conversation.context("no group")
    }
}

/// Starts a cluster with Ann's group.
async fn start() -> Result<Cluster> {
    let options = ClusterOptions {
        shards: 1,
        network: Some(Network::simulated()),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let request = v1::CreateConversationRequest {
        conversation_id: GROUP.to_owned(),
        name: FIRST_NAME.to_owned(),
        member_ids: vec!["ben".to_owned()],
        request_id: "create".to_owned(),
        ..Default::default()
    };
    let mut chat = Ann::at(&cluster, LEADER)?.chat;
    chat.create_conversation(as_ann(request)).await?;
    Ok(cluster)
}

/// Makes a node the leader. Asks that node, because another one may not reach the present leader.
async fn lead(cluster: &Cluster, shard_id: u32, target_node_id: u64) -> Result<()> {
    let mut admin = cluster.admin_of(target_node_id)?;
    eventually(LIMIT, async || {
        let request = TransferLeaderRequest {
            shard_id,
            target_node_id,
        };
        admin.transfer_leader(rpc::within(request, LIMIT)).await?;
        Ok(())
    })
    .await
}

/// Waits until a node has closed the relay link that was just cut, and heals the network.
async fn reset_link(cluster: &Cluster, node: u64) -> Result<()> {
    let resets = || {
        let log = cluster.node(node).log_text();
        let is_reset = |line: &&str| line.contains("peer link down") && line.contains("Relay");
        log.lines().filter(is_reset).count()
    };
    let before = resets();
    eventually(LIMIT, async || {
        ensure!(resets() > before, "node {node} keeps the silent link");
        Ok(())
    })
    .await?;
    cluster.network()?.heal_all()
}

/// How often replicas have got a command a second time.
async fn skipped(cluster: &Cluster) -> Result<f64> {
    let metrics = Scrape::of(cluster).await?;
    metrics.sum("carillon_commands_skipped_total")
}

/// Ann makes Ben an admin through the follower, whose answer is lost, and demotes him through the
/// leader. Then `cause_resend` runs.
async fn check_demotion_stays(
    cluster: &Cluster,
    cause_resend: impl Future<Output = Result<()>>,
) -> Result<()> {
    let (at_leader, at_follower) = (Ann::at(cluster, LEADER)?, Ann::at(cluster, FOLLOWER)?);
    lead(cluster, SHARD, LEADER).await?;
    // After this read, the follower knows the leader and Ann's account.
    ensure!(!at_follower.is_admin().await?, "Ben is an admin already");
    let skipped_before = skipped(cluster).await?;
    cluster.network()?.cut_one_way(LEADER, FOLLOWER)?;
    let demote = async {
        eventually(LIMIT, async || {
            ensure!(at_leader.is_admin().await?, "Ben is no admin yet");
            Ok(())
        })
        .await?;
        let seq = at_leader.set_admin(false).await?;
        cause_resend.await?;
        anyhow::Ok(seq)
    };
    let (promoted, demoted) = try_join(at_follower.set_admin(true), demote).await?;
    cluster.network()?.heal_all()?;
    ensure!(!at_leader.is_admin().await?, "Ben is an admin again");
    ensure!(
        promoted + 1 == demoted,
        "the promotion has seq {promoted}, and the demotion {demoted}"
    );
    ensure!(skipped(cluster).await? > skipped_before, "no resend");
    Ok(())
}

/// The same in the meta group: a revoked join token must not return.
async fn check_rotation_stays(cluster: &Cluster) -> Result<()> {
    let rotate = async |node: u64| {
        let request = rpc::within(RotateJoinTokenRequest {}, LIMIT);
        let answer = cluster.admin_of(node)?.rotate_join_token(request).await?;
        anyhow::Ok(answer.into_inner().join_token)
    };
    let token = async |node: u64| {
        let request = rpc::within(GetJoinTokenRequest {}, LIMIT);
        let answer = cluster.admin_of(node)?.get_join_token(request).await?;
        anyhow::Ok(answer.into_inner().join_token)
    };
    // The follower must be able to store its audit record.
    lead(cluster, SHARD, THIRD).await?;
    lead(cluster, META_GROUP, LEADER).await?;
    eventually(LIMIT, async || {
        let seen = cluster.overview(FOLLOWER).await?;
        ensure!(
            seen.meta_leader_node_id == LEADER && seen.nodes_up == 3,
            "the follower sees {seen:?}"
        );
        Ok(())
    })
    .await?;
    let before = token(FOLLOWER).await?;
    cluster.network()?.cut_one_way(LEADER, FOLLOWER)?;
    let rotate_again = async {
        eventually(LIMIT, async || {
            ensure!(token(LEADER).await? != before, "the token is the same");
            Ok(())
        })
        .await?;
        let last = rotate(LEADER).await?;
        lead(cluster, META_GROUP, THIRD).await?;
        anyhow::Ok(last)
    };
    let (_, last) = try_join(rotate(FOLLOWER), rotate_again).await?;
    cluster.network()?.heal_all()?;
    ensure!(token(THIRD).await? == last, "the revoked token is back");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn resent_change_does_not_undo_a_later_one() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let cluster = start().await?;
    let after_election = check_demotion_stays(&cluster, lead(&cluster, SHARD, THIRD));
    after_election.await.context("a new leader")?;
    let after_reset = check_demotion_stays(&cluster, reset_link(&cluster, FOLLOWER));
    after_reset.await.context("a reset link")?;
    let in_meta_group = check_rotation_stays(&cluster);
    in_meta_group.await.context("the meta group")?;
    cluster.check_checksums(LIMIT).await
}

/// Ann's node hangs with her call that makes Ben an admin. She repeats it at another node, and then
/// demotes him. The first node goes on.
#[tokio::test(flavor = "multi_thread")]
async fn call_at_a_hung_node_does_not_undo_a_later_one() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut cluster = start().await?;
    lead(&cluster, SHARD, LEADER).await?;
    let key = format!("{}-0123456789abcdef", UNIX_EPOCH.elapsed()?.as_millis());
    let promote = async |ann: &Ann| {
        let (mut request, mut chat) = (as_ann(role_request(true)), ann.chat.clone());
        let metadata = request.metadata_mut();
        metadata.insert(IDEMPOTENCY_KEY_METADATA_KEY, key.parse()?);
        anyhow::Ok(chat.update_member(request).await.map(Response::into_inner))
    };
    let (at_leader, at_follower) = (Ann::at(&cluster, LEADER)?, Ann::at(&cluster, FOLLOWER)?);
    ensure!(!at_follower.is_admin().await?, "Ben is an admin already");
    cluster.pause(FOLLOWER)?;
    let retry = async {
        let retried = promote(&at_leader).await??;
        at_leader.set_admin(false).await?;
        cluster.resume(FOLLOWER)?;
        anyhow::Ok(retried)
    };
    let (late, retried) = try_join(promote(&at_follower), retry).await?;
    ensure!(!at_leader.is_admin().await?, "Ben is an admin again");
    ensure!(late? == retried, "the attempts have different responses");

    // The key outlasts the processes. The response may not.
    cluster.kill_and_restart_all().await?;
    let ann = Ann::at(&cluster, THIRD)?;
    match promote(&ann).await? {
        Ok(response) => ensure!(response == retried, "{response:?} is another response"),
        rejected => drop(rpc::assert_rejected(
            rejected,
            Code::AlreadyExists,
            "ALREADY_APPLIED",
        )),
    }
    ensure!(!ann.is_admin().await?, "Ben is an admin after the restart");
    cluster.check_checksums(LIMIT).await
}

/// A call with its result. A number counts the timeline entries since the group's creation.
#[derive(Clone, Debug)]
enum Step {
    Rename(String, u64),
    SetAdmin(bool, u64),
    ReadName(String),
    ReadAdmin(bool),
}

/// The group, as a single process would keep it. Each change appends one entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Group {
    name: String,
    is_admin: bool,
    entries: u64,
}

impl Specification for Group {
    type State = Group;
    type Operation = Step;

    fn init() -> Group {
        Group {
            name: FIRST_NAME.to_owned(),
            is_admin: false,
            entries: 0,
        }
    }

    fn apply(step: &Step, before: &Group) -> (bool, Group) {
        let mut after = before.clone();
        match step {
            Step::Rename(name, _) => after.name.clone_from(name),
            Step::SetAdmin(is_admin, _) => after.is_admin = *is_admin,
            Step::ReadName(_) | Step::ReadAdmin(_) => {}
        }
        if after != *before {
            after.entries += 1;
        }
        let fits = match step {
            Step::Rename(_, entries) | Step::SetAdmin(_, entries) => *entries == after.entries,
            Step::ReadName(name) => *name == after.name,
            Step::ReadAdmin(is_admin) => *is_admin == after.is_admin,
        };
        (fits, after)
    }
}

/// A step between two logical times.
type TimedStep = (u64, Step, u64);

fn is_linearizable(steps: &[TimedStep]) -> bool {
    let mut actions = Vec::new();
    for (caller, (began, step, ended)) in steps.iter().enumerate() {
        actions.push((*began, caller, Action::Call(step.clone())));
        actions.push((*ended, caller, Action::Response(step.clone())));
    }
    actions.sort_by_key(|(at, ..)| *at);
    let actions = actions.into_iter();
    let actions = actions.map(|(_, caller, action)| (caller, action));
    WGLChecker::<Group>::is_linearizable(History::from_actions(actions.collect()))
}

#[test]
fn checker_rejects_a_change_that_takes_effect_twice() {
    let promotion_ends_with = |entries, is_admin| {
        is_linearizable(&[
            (1, Step::SetAdmin(true, entries), 6),
            (2, Step::ReadAdmin(true), 3),
            (4, Step::SetAdmin(false, 2), 5),
            (7, Step::ReadAdmin(is_admin), 8),
        ])
    };
    assert!(promotion_ends_with(1, false));
    assert!(!promotion_ends_with(1, true), "Ben is an admin again");
    assert!(!promotion_ends_with(3, false), "not the first outcome");
}

/// What a client of the next test does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Habit {
    Reads,
    Writes,
    WritesAndRetries,
}

/// Each node has a client of each habit. No call may fail, because each leader has applied the first
/// attempts and knows their replies.
#[tokio::test(flavor = "multi_thread")]
async fn changes_are_linearizable_when_answers_are_lost() -> Result<()> {
    /// The last one ends with a reset link, and the others with a new leader.
    const CUTS: u64 = 7;
    if !require_simulation() {
        return Ok(());
    }
    let cluster = start().await?;
    lead(&cluster, SHARD, LEADER).await?;
    let created = Ann::at(&cluster, LEADER)?.group().await?.last_seq;
    let (time, is_over) = (Cell::new(0_u64), Cell::new(false));
    let tick = || time.replace(time.get() + 1);
    let steps: RefCell<Vec<TimedStep>> = RefCell::default();
    let client = async |(node, habit): (u64, Habit)| {
        let ann = match habit {
            Habit::Reads | Habit::Writes => Ann::at(&cluster, node)?,
            Habit::WritesAndRetries => Ann::retrying_from(&cluster, node)?,
        };
        let (writes, mut turn) = (habit != Habit::Reads, node);
        while !is_over.get() {
            turn += 1;
            let began = tick();
            let step = match (writes, turn.is_multiple_of(2)) {
                (true, true) => {
                    let name = format!("name {began}");
                    let seq = ann.rename(&name).await?;
                    Step::Rename(name, seq - created)
                }
                (true, false) => {
                    let is_admin = turn % 4 == 1;
                    Step::SetAdmin(is_admin, ann.set_admin(is_admin).await? - created)
                }
                (false, true) => Step::ReadName(ann.group().await?.name),
                (false, false) => Step::ReadAdmin(ann.is_admin().await?),
            };
            steps.borrow_mut().push((began, step, tick()));
            sleep(PAUSE).await;
        }
        anyhow::Ok(())
    };
    let faults = async {
        let (network, mut leader) = (cluster.network()?, LEADER);
        for cut in 1..=CUTS {
            sleep(PAUSE).await;
            let mut others = [leader % 3 + 1, (leader + 1) % 3 + 1];
            others.rotate_left(usize::from(cut.is_multiple_of(3)));
            let [follower, third] = others;
            network.cut_one_way(leader, follower)?;
            // Each client of the follower makes a call meanwhile, and others change the group.
            sleep(3 * PAUSE).await;
            if cut == CUTS {
                reset_link(&cluster, follower).await?;
            } else {
                lead(&cluster, SHARD, third).await?;
                network.heal_all()?;
                leader = third;
            }
        }
        is_over.set(true);
        anyhow::Ok(())
    };
    let habits = [Habit::Reads, Habit::Writes, Habit::WritesAndRetries];
    let clients = (1..=3_u64).flat_map(|node| habits.map(|habit| (node, habit)));
    let mut running = Vec::new();
    for of in clients {
        running.push(client(of));
    }
    try_join(try_join_all(running), faults).await?;
    let steps = steps.take();
    ensure!(is_linearizable(&steps), "not linearizable: {steps:?}");
    let skipped = skipped(&cluster).await?;
    println!("{} calls, and {skipped} skipped commands", steps.len());
    ensure!(skipped > 0.0, "no command was applied and then resent");
    cluster.check_checksums(LIMIT).await
}
