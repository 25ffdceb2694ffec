//! What each member reports, and one-sided cuts of the network.
//!
//! Invariants: the operator reports no outage and advises no loss of data while a member that it
//! reaches shows a quorum. If it reaches none, it believes nothing and blames no node. The number
//! of its calls does not grow with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use carillon_operator_plan::views::{ANSWERS_MAX, Search, View};
use carillon_operator_plan::{BlockerKind, ClusterObservation, NodeId, ObservedState, plan};

use crate::world::{World, WrongPlan};

/// The number of seconds after its cut in which a member still names the leaders that it knew.
const STALE_QUORUM_S: u64 = 3;
/// The calls to the believed member: settings, cluster, nodes, shards, moves, problems and drains.
const READS: usize = 7;
/// Maximum number of calls of an observation, without those to isolated members. A member without
/// a quorum gets a second call, for the nodes that it reaches.
pub const CALLS_MAX: usize = 2 * (ANSWERS_MAX + 1) + READS;

/// A member that reaches no peer. For the cluster, its node is down.
struct Isolation {
    since_s: u64,
    until_s: u64,
    /// What the member knew at the time of the cut.
    last_seen: Option<ClusterObservation>,
}

/// The cuts of the network. Each ends automatically.
#[derive(Default)]
pub struct Views {
    isolated: BTreeMap<NodeId, Isolation>,
    /// The end of each broken link. It affects only the views of its two nodes.
    broken_links: BTreeMap<(NodeId, NodeId), u64>,
    /// Until when the operator cannot reach a node.
    hidden: BTreeMap<NodeId, u64>,
    believed: Option<NodeId>,
    /// The most calls that an observation has made.
    pub calls_max: usize,
}

/// The answer of one member.
struct Answer {
    view: View,
    reached: BTreeSet<NodeId>,
    cluster: Option<ClusterObservation>,
}

/// The result of asking the members.
struct Survey {
    believed: Option<(NodeId, Answer)>,
    calls: usize,
}

impl World {
    /// Cuts a node from all its peers, but not from the operator.
    pub fn isolate(&mut self, id: NodeId, until_s: u64) {
        self.note(format!("node {} is isolated until {until_s}", id.0));
        let isolation = Isolation {
            since_s: self.now_s,
            until_s,
            last_seen: self.cluster_seen().ok(),
        };
        self.views.isolated.insert(id, isolation);
    }

    pub fn break_link(&mut self, one: NodeId, other: NodeId, until_s: u64) {
        self.note(format!("{one:?} is cut from {other:?} until {until_s}"));
        let links = [((one, other), until_s), ((other, one), until_s)];
        self.views.broken_links.extend(links);
    }

    /// Cuts the operator from a node.
    pub fn hide(&mut self, id: NodeId, until_s: u64) {
        self.note(format!("the operator is cut from {id:?} until {until_s}"));
        self.views.hidden.insert(id, until_s);
    }

    pub fn is_isolated(&self, id: NodeId) -> bool {
        self.isolation(id).is_some()
    }

    /// The node that the operator asks first.
    pub fn asked_first(&self) -> Option<NodeId> {
        self.views.believed
    }

    /// The cluster as the operator sees it. Like the real one, it plans with no view that lacks a
    /// leader of the meta group.
    pub fn cluster_believed(&self) -> Result<ClusterObservation, String> {
        let (_, answer) = self.survey().believed.ok_or("no member answers")?;
        Ok(answer.cluster.ok_or("the meta group has no quorum")?)
    }

    fn isolation(&self, id: NodeId) -> Option<&Isolation> {
        let isolation = self.views.isolated.get(&id);
        isolation.filter(|isolation| self.now_s < isolation.until_s)
    }

    /// The nodes whose process runs.
    fn running_nodes(&self) -> Vec<NodeId> {
        let claims = self.claims.iter();
        let running = claims.filter(|(name, _)| self.pods.get(*name).is_some_and(|p| p.running));
        let ids = running.filter_map(|(_, claim)| claim.data);
        ids.filter(|id| self.up(*id) || self.is_isolated(*id))
            .collect()
    }

    fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        let link = self.views.broken_links.get(&(from, to));
        let is_broken = link.is_some_and(|until_s| self.now_s < *until_s);
        from == to || self.up(to) && !is_broken && !self.is_isolated(from)
    }

    /// What a member tells the operator; `None` if the operator cannot reach it.
    fn ask(&self, id: NodeId) -> Option<Answer> {
        let hidden = self.views.hidden.get(&id);
        if hidden.is_some_and(|until_s| self.now_s < *until_s) {
            return None;
        }
        let nodes = self.cluster.nodes.keys().copied();
        let reached: BTreeSet<NodeId> = nodes.filter(|to| self.reaches(id, *to)).collect();

        let mut cluster = match self.isolation(id) {
            // Only a former leader of the meta group can name itself.
            Some(cut) => cut.last_seen.clone().filter(|seen| {
                self.now_s < cut.since_s + STALE_QUORUM_S && seen.meta_leader == Some(id)
            }),
            None => self.cluster_seen().ok().map(|mut seen| {
                // The first replica that serves is the leader.
                let shards = self.cluster.shards.iter();
                let leaders = shards.filter_map(|shard| shard.iter().find(|id| self.serves(**id)));
                seen.leaderless += leaders.filter(|id| !reached.contains(id)).count() as u32;
                seen
            }),
        };
        cluster.take_if(|seen| seen.meta_leader.is_none_or(|id| !reached.contains(&id)));
        for node in cluster.iter_mut().flat_map(|seen| &mut seen.nodes) {
            if !reached.contains(&node.id) {
                (node.up, node.caught_up) = (false, false);
            }
        }

        let view = View {
            is_foreign: false,
            nodes: self.cluster.nodes.len() as u32,
            nodes_up: reached.len() as u32,
            replication_factor: self.cluster.settings.replication_factor,
            has_meta_leader: cluster.is_some(),
            leaderless: cluster.as_ref().map_or(u32::MAX, |seen| seen.leaderless),
        };
        Some(Answer {
            view,
            reached,
            cluster,
        })
    }

    fn survey(&self) -> Survey {
        let mut search = Search::new(self.running_nodes(), self.views.believed.as_ref());
        let (mut answers, mut calls) = (BTreeMap::new(), 0);
        while let Some(id) = search.ask_next() {
            let Some(answer) = self.ask(id) else {
                search.failed(&id);
                continue;
            };
            if self.wrong_plan == WrongPlan::BelievesFirstMember {
                let believed = Some((id, answer));
                return Survey { believed, calls };
            }
            calls += if answer.view.shows_quorum() { 1 } else { 2 };
            search.answered(id, answer.view, answer.reached.iter().copied());
            answers.insert(id, answer);
        }
        let believed = search.believed();
        let believed = believed.and_then(|(id, _)| answers.remove_entry(id));
        calls += believed.as_ref().map_or(0, |_| READS);
        Survey { believed, calls }
    }
}

/// Checks the invariants for the current observation, and remembers the believed member.
pub fn check(world: &mut World, observed: &ObservedState) {
    let Survey { believed, calls } = world.survey();
    world.views.believed = believed.as_ref().map(|(id, _)| *id);
    world.views.calls_max = world.views.calls_max.max(calls);

    let running = world.running_nodes();
    let isolated = running.iter().filter(|id| world.is_isolated(**id)).count();
    assert!(calls <= CALLS_MAX + 2 * isolated, "{calls} calls");

    let shows_quorum = believed.as_ref().map(|(_, one)| one.view.shows_quorum());
    let mut answers = running.iter().filter_map(|id| world.ask(*id));
    match shows_quorum {
        // Only `data_loss` advises a loss of data, and only without a leader of the meta group.
        Some(true) => {
            let cluster = observed.cluster.as_ref();
            assert!(cluster.is_ok_and(|seen| seen.meta_leader.is_some() && seen.leaderless == 0));
            return;
        }
        Some(false) => assert!(
            !answers.any(|answer| answer.view.shows_quorum()),
            "an outage is reported while a member shows a quorum\n{}",
            world.told()
        ),
        None => assert!(
            answers.next().is_none() && observed.cluster.is_err(),
            "the state is unknown while a member answers\n{}",
            world.told()
        ),
    }

    for blocker in plan(&world.desired, observed).blockers {
        let reason = &blocker.reason;
        let loses_data = reason.contains("recover-cluster") || reason.contains("carillon restore");
        let pod = blocker
            .member
            .as_ref()
            .and_then(|name| world.pods.get(name));
        let is_ready = pod.is_some_and(|pod| pod.ready_since_s.is_some());
        let blames = observed.cluster.is_err() && is_ready && reason.starts_with("its node");
        assert!(
            !(loses_data && has_data_of_a_quorum(world)
                || blames && blocker.kind == BlockerKind::Starting),
            "nothing proves {blocker:?}\n{}",
            world.told()
        );
    }
}

/// Whether the volumes have a majority of the replicas of each shard. A volume counts only if its
/// claim has a mark or its Pod is ready: otherwise it looks like a new one.
fn has_data_of_a_quorum(world: &World) -> bool {
    let is_ready = |name| (world.pods.get(name)).is_some_and(|pod| pod.ready_since_s.is_some());
    let claims = world.claims.iter();
    let known = claims.filter(|(name, claim)| claim.mark.is_some() || is_ready(*name));
    let stored: BTreeSet<NodeId> = known.filter_map(|(_, claim)| claim.data).collect();
    let mut shards = world.cluster.shards.iter();
    shards.all(|shard| 2 * shard.intersection(&stored).count() > shard.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::convergence;

    fn healthy() -> World {
        let mut world = World::new(1, WrongPlan::None);
        (world.desired.nodes, world.desired.replication_factor) = (3, 3);
        convergence::check(&mut world);
        world
    }

    #[test]
    fn only_the_isolated_member_is_blamed_when_it_is_asked_first() {
        let mut world = healthy();
        assert_eq!(world.survey().calls, 1 + READS);
        let first = world.asked_first().expect("a member answers");
        world.isolate(first, world.now_s + 30);
        for _ in 0..20 {
            world.tick();
            let cluster = world.observe().cluster.expect("two members have a quorum");
            let down = cluster.nodes.iter().filter(|node| !node.up);
            assert_eq!(Vec::from_iter(down.map(|node| node.id)), [first]);
        }
        convergence::check(&mut world);
    }

    #[test]
    fn operator_without_any_answer_blames_no_member_and_advises_no_recovery() {
        let mut world = healthy();
        for id in world.running_nodes() {
            world.hide(id, world.now_s + 30);
        }
        world.tick();
        let planned = plan(&world.desired, &world.observe());
        assert_eq!((planned.steps, planned.operation), (Vec::new(), None));
        let [blocker] = &planned.blockers[..] else {
            panic!("{:?}", planned.blockers);
        };
        assert_eq!(blocker.kind, BlockerKind::ClusterUnreachable);
        assert!(!blocker.reason.contains("recover"), "{}", blocker.reason);
    }
}
