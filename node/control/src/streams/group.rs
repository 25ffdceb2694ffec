//! Finds the **group** of a client: the nodes that are equally near to it. Also decides whether this node is
//! **crowded** in that group, which means that it has clearly more streams than the others.
//!
//! Each node computes this once a second, from the numbers of streams that all nodes report. A
//! **stream** is a client's connection. It is **bound** if it cannot go to every node, for example
//! because only some zones are near its client.

use carillon_types::ids::NodeId;

use super::NodeReport;
use crate::map::NODE_TEXT_BYTES_MAX;
use crate::placement::Zone;

/// A node with fewer streams is never crowded. Each redirect costs a client a reconnect.
const CROWDED_STREAMS_MIN: u32 = 6;
/// A group is balanced while each node is within this share of the mean, or within one stream.
const TOLERANCE: f64 = 0.1;
/// The share of its excess that a node redirects in a second. The reports are about a second old,
/// so a node that redirected all of it would act twice on the same excess.
const GAIN: f64 = 0.5;
/// A zone is far if its round trip exceeds the shortest one by half, and by this time. So jitter
/// does not separate the zones of one region.
const MARGIN_MS: u32 = 20;

/// The zones that are near a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Proximity {
    /// The zone that the client has named.
    Zone(Zone),
    /// All zones but these. So a zone that was down during a measurement counts as near.
    Except(Vec<Zone>),
}

impl Proximity {
    /// All zones are near.
    pub const ANY: Proximity = Proximity::Except(Vec::new());

    /// The proximity of a client that names this zone, or none.
    pub fn named(zone: &str) -> Self {
        // The text comes from the client. No node has a longer zone, so such a text counts as none.
        if (1..=NODE_TEXT_BYTES_MAX).contains(&zone.len()) {
            Proximity::Zone(Zone(zone.to_owned()))
        } else {
            Proximity::ANY
        }
    }

    /// The proximity of a client that has measured these round trips, in milliseconds.
    pub fn measured(round_trips_ms: &[(&str, u32)]) -> Self {
        let shortest_ms = round_trips_ms.iter().map(|(_, ms)| *ms).min().unwrap_or(0);
        let near_ms = shortest_ms.saturating_add(MARGIN_MS.max(shortest_ms / 2));
        let mut far: Vec<Zone> = round_trips_ms
            .iter()
            .filter(|(zone, ms)| *ms > near_ms && zone.len() <= NODE_TEXT_BYTES_MAX)
            .map(|(zone, _)| Zone((*zone).to_owned()))
            .collect();
        // Sorted, so that clients with the same far zones have equal values and share a group.
        far.sort();
        Proximity::Except(far)
    }

    fn is_near(&self, zone: &Zone) -> bool {
        match self {
            Proximity::Zone(named) => named == zone,
            Proximity::Except(far) => !far.contains(zone),
        }
    }
}

/// How crowded this node is in a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Excess {
    /// The number of streams to redirect in this second.
    pub redirects: usize,
    /// The smallest number of streams of a node.
    pub lightest: u32,
}

/// The nodes that are equally good for a client, as one node sees them.
#[derive(Debug)]
pub(super) struct Group {
    /// This node is in the group, and some other nodes are not. So the stream cannot go to every node.
    pub is_bound: bool,
    /// Where streams go, with the share of each node. Empty if they stay.
    pub targets: Vec<(NodeId, f64)>,
    /// Set if the group has this node, and it is crowded.
    pub excess: Option<Excess>,
}

impl Group {
    /// The group of a client among `nodes`. `random` is from 0 to below 1.
    pub fn of(
        proximity: &Proximity,
        me: NodeId,
        nodes: &[(NodeId, &NodeReport)],
        random: f64,
    ) -> Self {
        // If no node is near the client, all nodes are equally good.
        let mut near = nodes.to_vec();
        if nodes.iter().any(|(_, one)| proximity.is_near(&one.zone)) {
            near.retain(|(_, one)| proximity.is_near(&one.zone));
        }
        let own = near.iter().find(|(node, _)| *node == me);
        // This node is not in the group, so the stream must leave. All nodes of the group get equal
        // shares.
        let Some(own) = own.map(|(_, report)| report.streams) else {
            return Self {
                is_bound: false,
                targets: near.iter().map(|(node, _)| (*node, 1.0)).collect(),
                excess: None,
            };
        };

        let mut group = Self {
            is_bound: near.len() < nodes.len(),
            targets: Vec::new(),
            excess: None,
        };
        let mean = if group.is_bound {
            mean_streams(&near)
        } else {
            remove_full_nodes(&mut near, me)
        };
        let streams = near.iter().map(|(_, report)| report.streams);
        let lightest = streams.min().unwrap_or(own);
        // A node that is only a little above the mean also gives streams away if another is far
        // below.
        let (above, below) = (f64::from(own) - mean, mean - f64::from(lightest));
        let is_balanced = above.max(below) <= (mean * TOLERANCE).max(1.0);
        if own < CROWDED_STREAMS_MIN || above <= 0.0 || is_balanced {
            return group;
        }

        // Each crowded node divides its excess by what the others lack, so together they overfill
        // none. A node with one stream less would only trade places with this one.
        let lacking = near.iter().filter(|(_, one)| one.streams < own - 1);
        let lacking = lacking.map(|(node, one)| (*node, mean - f64::from(one.streams)));
        group.targets = lacking.filter(|(_, lacks)| *lacks > 0.0).collect();
        group.excess = Some(Excess {
            // Rounding at random keeps nodes with less than one stream too many from acting at once.
            redirects: (above * GAIN + random) as usize,
            lightest,
        });
        group
    }

    /// Picks a target by its share. `random` is from 0 to below 1.
    ///
    /// # Panics
    /// If there is no target.
    pub fn pick(&self, random: f64) -> NodeId {
        let mut left = random * self.targets.iter().map(|(_, share)| share).sum::<f64>();
        for (node, share) in &self.targets {
            left -= share;
            if left < 0.0 {
                return *node;
            }
        }
        // Only a rounding error gets here.
        self.targets[0].0
    }
}

fn mean_streams(nodes: &[(NodeId, &NodeReport)]) -> f64 {
    let streams = nodes.iter().map(|(_, report)| f64::from(report.streams));
    streams.sum::<f64>() / nodes.len() as f64
}

/// Removes the other nodes that cannot get down to the mean, and returns the mean of the rest. A busy
/// zone would otherwise put all other nodes below the mean, however uneven they are.
/// A node keeps its bound streams, so they are its minimum. Each removal changes the mean, so the
/// loop repeats. `me` always stays, so the list is never empty.
fn remove_full_nodes(nodes: &mut Vec<(NodeId, &NodeReport)>, me: NodeId) -> f64 {
    loop {
        let (count, mean) = (nodes.len(), mean_streams(nodes));
        nodes.retain(|(node, report)| *node == me || f64::from(report.bound_streams) <= mean);
        if nodes.len() == count {
            return mean;
        }
    }
}
