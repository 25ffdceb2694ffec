//! Decides which members the operator asks about their cluster, and which one it believes.
//!
//! A *member* is a Pod with one node. Its *view* is what it reports after it has asked all other
//! nodes. A member that is cut off from its peers reports an outage although they serve, so no
//! single view proves an outage. One view with a quorum proves that there is none.
//!
//! Each question costs one request to every node. So a [`Search`] asks only members that may still
//! change its result: one in a healthy cluster, and a few in an outage, however large the cluster.

use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Number of answers that suffice if one shows a quorum, but none reaches all nodes. A broken link
/// spoils the views at both its ends, so it takes a third.
const ANSWERS_WITH_QUORUM: usize = 3;
/// Number of answers without a quorum after which the search asks only members that none of them
/// reaches. The others are on the same side of a partition as a member that has answered.
pub const ANSWERS_MAX: usize = 8;

/// A summary of what one member reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct View {
    /// The member has the data of another cluster.
    pub is_foreign: bool,
    pub nodes: u32,
    /// Number of nodes that the member reaches, including its own.
    pub nodes_up: u32,
    pub replication_factor: u32,
    /// The meta group, which has the node registry and the settings, has a leader with a quorum.
    pub has_meta_leader: bool,
    /// Number of shards without such a leader.
    pub leaderless: u32,
}

impl View {
    /// Whether the member shows a quorum of the meta group and of each shard.
    pub fn shows_quorum(&self) -> bool {
        !self.is_foreign && !self.is_cut_off() && self.has_meta_leader && self.leaderless == 0
    }

    /// Whether the member reaches too few nodes for any quorum. For some seconds after a cut, it
    /// still reports the quorums of the groups that it led.
    fn is_cut_off(&self) -> bool {
        2 * self.nodes_up <= self.replication_factor
    }

    /// Greater for the more credible view. A cut only hides leaders and nodes, and adds none.
    fn rank(&self) -> impl Ord + use<> {
        let is_connected = (!self.is_foreign, !self.is_cut_off());
        let leaders = (self.has_meta_leader, Reverse(self.leaderless));
        (is_connected, leaders, self.nodes_up)
    }
}

/// The search for the most credible member. `M` identifies a member. Questions may overlap.
#[derive(Debug)]
pub struct Search<M> {
    unasked: Vec<M>,
    /// The members whose result is outstanding.
    pending: BTreeSet<M>,
    /// The members that an answering member reaches.
    reached: BTreeSet<M>,
    answers: usize,
    best: Option<(M, View)>,
}

impl<M: Ord + Clone> Search<M> {
    /// Starts a search that asks `first` before the others. Pass the member that was believed last.
    pub fn new(members: impl IntoIterator<Item = M>, first: Option<&M>) -> Search<M> {
        let mut unasked: Vec<M> = members.into_iter().collect();
        unasked.sort_by_key(|member| Some(member) != first);
        Search {
            unasked,
            pending: BTreeSet::new(),
            reached: BTreeSet::new(),
            answers: 0,
            best: None,
        }
    }

    /// Returns the member to ask next: if possible, one from another side of a partition.
    pub fn ask_next(&mut self) -> Option<M> {
        let all = self.unasked.iter().enumerate();
        let needed = all.filter(|(_, member)| self.needs(member));
        let (index, _) = needed.min_by_key(|(_, member)| self.reached.contains(member))?;
        let member = self.unasked.remove(index);
        self.pending.insert(member.clone());
        Some(member)
    }

    /// Records a view. `reached` matters only if the view shows no quorum.
    pub fn answered(&mut self, member: M, view: View, reached: impl IntoIterator<Item = M>) {
        self.pending.remove(&member);
        self.reached.extend(reached);
        self.answers += 1;
        let best = self.best.as_ref();
        if best.is_none_or(|(_, best)| view.rank() > best.rank()) {
            self.best = Some((member, view));
        }
    }

    /// Records that a member has not answered.
    pub fn failed(&mut self, member: &M) {
        self.pending.remove(member);
    }

    /// Whether no further answer is needed.
    pub fn is_done(&self) -> bool {
        let mut unheard = self.unasked.iter().chain(&self.pending);
        !unheard.any(|member| self.needs(member))
    }

    /// The member to believe. `None` means that the state of the cluster is unknown: no member has
    /// answered, or one that may show a quorum was not asked.
    pub fn believed(&self) -> Option<&(M, View)> {
        let is_open = || self.unasked.iter().any(|member| self.needs(member));
        let best = self.best.as_ref();
        best.filter(|(_, view)| view.shows_quorum() || !is_open())
    }

    fn needs(&self, member: &M) -> bool {
        match &self.best {
            Some((_, view)) if view.shows_quorum() => {
                view.nodes_up < view.nodes && self.answers < ANSWERS_WITH_QUORUM
            }
            _ => self.answers < ANSWERS_MAX || !self.reached.contains(member),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The view of a member that reaches `nodes_up` of `nodes`.
    fn view(nodes: u32, nodes_up: u32, has_quorum: bool) -> View {
        View {
            is_foreign: false,
            nodes,
            nodes_up,
            replication_factor: 3,
            has_meta_leader: has_quorum,
            leaderless: u32::from(!has_quorum),
        }
    }

    /// Returns the believed member and the number of questions.
    fn search(nodes: u32, ask: impl Fn(u32) -> Option<(View, Vec<u32>)>) -> (Option<u32>, usize) {
        let (mut search, mut questions) = (Search::new(0..nodes, None), 0);
        while let Some(member) = search.ask_next() {
            questions += 1;
            match ask(member) {
                Some((view, reached)) => search.answered(member, view, reached),
                None => search.failed(&member),
            }
        }
        assert!(search.is_done());
        (search.believed().map(|(member, _)| *member), questions)
    }

    fn among(views: [View; 3]) -> (Option<u32>, usize) {
        search(3, |member| Some((views[member as usize], Vec::new())))
    }

    #[test]
    fn healthy_cluster_costs_one_question_to_the_member_believed_last() {
        let mut search = Search::new(0..100, Some(&42));
        assert_eq!(search.ask_next(), Some(42));
        search.answered(42, view(100, 100, true), []);
        assert!(search.is_done());
        assert_eq!(search.ask_next(), None);
    }

    #[test]
    fn first_member_is_not_believed_when_another_shows_more() {
        let (whole, majority) = (view(3, 3, true), view(3, 2, true));
        assert_eq!(among([view(3, 1, false), majority, majority]).0, Some(1));
        // It has just been cut off, and the others still elect a leader.
        let electing = view(3, 2, false);
        assert_eq!(among([view(3, 1, true), electing, electing]).0, Some(1));
        // Only the link between the first two is broken.
        assert_eq!(among([majority, majority, whole]).0, Some(2));
        let mut lacks_shard = majority;
        lacks_shard.leaderless = 1;
        assert_eq!(among([lacks_shard, majority, lacks_shard]).0, Some(1));
        let mut foreign = whole;
        foreign.is_foreign = true;
        assert_eq!(among([foreign, electing, electing]).0, Some(1));
    }

    #[test]
    fn quorum_is_found_behind_any_minority_of_100_members() {
        for side in [1, 2, 7, 49] {
            let (believed, questions) = search(100, |member| {
                let peers = (0..49).filter(|peer| peer / side == member / side);
                Some(match member {
                    0..49 => (view(100, side, false), peers.collect()),
                    _ => (view(100, 51, true), Vec::new()),
                })
            });
            assert_eq!(believed, Some(49));
            assert!(questions <= 49_usize.div_ceil(side as usize) + 2);
        }
    }

    #[test]
    fn outage_of_100_members_costs_few_questions() {
        let same_zone = |member: u32| (0..100).filter(move |peer| peer % 3 == member % 3);
        let split = |member| Some((view(100, 33, false), same_zone(member).collect()));
        assert_eq!(search(100, split), (Some(0), ANSWERS_MAX));
    }

    #[test]
    fn state_is_unknown_without_answers_or_with_unasked_members() {
        assert_eq!(search(3, |_| None), (None, 3));
        let mut search = Search::new(0..3, None);
        search.ask_next();
        search.answered(0, view(3, 1, false), [0]);
        assert_eq!(search.believed(), None);
    }
}
