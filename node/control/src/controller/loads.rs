//! Smooths the loads of shards, so that placement does not react to noise.
//!
//! The solver gets loads rounded down to steps of 1,000 commands per second. A load that wavers
//! between 990 and 1,010 would cross a step each time, and replicas could move back and forth.
//!
//! The controller's node owns [`Loads`]. Invariant: the smoothed load stays unchanged until the
//! actual load differs considerably.

use std::collections::BTreeMap;

use carillon_types::ids::ShardId;

use super::desired::LOAD_STEP_PER_SECOND;

/// The smoothed load changes when the actual one differs by at least this fraction (1/4), and by at
/// least one rounding step.
const LOAD_CHANGE_PART: u64 = 4;

/// The smoothed load of each shard, in commands per second.
#[derive(Debug, Default)]
pub struct Loads {
    smoothed: BTreeMap<ShardId, u64>,
}

impl Loads {
    /// The smoothed load of a shard whose current load is `now`.
    pub fn smoothed(&mut self, shard: ShardId, now: u64) -> u64 {
        let smoothed = self.smoothed.entry(shard).or_insert(now);
        let change_min = LOAD_STEP_PER_SECOND.max(*smoothed / LOAD_CHANGE_PART);
        if smoothed.abs_diff(now) >= change_min {
            *smoothed = now;
        }
        *smoothed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_is_smoothed_until_it_changes_by_a_quarter() {
        let mut loads = Loads::default();
        let shard = ShardId(1);
        assert_eq!(loads.smoothed(shard, 990), 990);
        for noise in [1_010, 980, 1_900] {
            assert_eq!(loads.smoothed(shard, noise), 990);
        }
        assert_eq!(loads.smoothed(shard, 20_000), 20_000);
        assert_eq!(loads.smoothed(shard, 15_001), 20_000);
        assert_eq!(loads.smoothed(shard, 15_000), 15_000);
        assert_eq!(loads.smoothed(shard, 0), 0);
    }
}
