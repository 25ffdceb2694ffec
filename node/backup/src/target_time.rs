//! Finds the checkpoint for the target time of a restore, and tells whether it is the state of that
//! time. Pure.
//!
//! A *checkpoint* of the log archive is the state of the cluster at one time, and a restore replays
//! them after a *base backup*. A *stall* is a time in which the cluster could write no checkpoint.
//! A target within a stall is an error, because the earlier checkpoint would silently lack changes.
//!
//! The order of checkpoints is that of their chain. Their times usually rise, but a clock may have
//! jumped and returned. So each checkpoint has a period in which it was current, and the target must
//! be in exactly one period. For example, checkpoints at 10:00:00 and 10:00:05 give the first one the period
//! between these times. If the clock is then set back, a later checkpoint may cover 10:00:03, too.

use std::ops::{ControlFlow, Range};

use anyhow::bail;
use carillon_backup_format::Checkpoint;

use crate::chain::ChainBreak;
use crate::time_of;

/// A target time within this many milliseconds after a checkpoint selects it, even if a gap follows. So an
/// operator can accept a loss by giving a time in whole seconds.
const NAMES_WITHIN_MS: i64 = 1_000;
/// How long after the end of the archive a target may be. An idle cluster writes a checkpoint at
/// this interval.
const AFTER_END_MS_MAX: i64 = 60_000;
/// Dated checkpoints record no stall, so the search assumes one between two that are further apart.
/// They are the checkpoints with the number 0, from before cluster version 2. The value is the
/// interval of an idle cluster plus a margin.
const DATED_DISTANCE_MS_MAX: i64 = 70_000;

/// Says how to restore the last good checkpoint. The time is in whole seconds, unless that would name
/// the next checkpoint. `next_ms` is the time of that one; with `None` the time is always rounded.
pub(super) fn advice_to_accept(last_good_ms: i64, next_ms: Option<i64>) -> String {
    // Round up to a whole second, which still selects the last good checkpoint.
    let rounded_ms = last_good_ms + (-last_good_ms).rem_euclid(NAMES_WITHIN_MS);
    let names_next = next_ms.is_some_and(|next_ms| next_ms <= rounded_ms);
    let time = time_of(if names_next { last_good_ms } else { rounded_ms });
    format!("to accept the loss of all later changes, set target_time to {time}")
}

/// The search for the target time. It visits the checkpoints after a base backup, in the order of the chain.
pub(super) struct Search {
    target_ms: i64,
    /// The time of the base backup. It is the state after 0 checkpoints.
    base_ms: i64,
    /// From the checkpoint with this number on, the times only rise. So the search can stop at the
    /// first of them that is after the target. `u64::MAX` if that is unknown.
    rising_since_number: u64,
    seen: Vec<Checkpoint>,
}

impl Search {
    pub fn new(target_ms: i64, base_ms: i64, rising_since_number: u64) -> Self {
        Self {
            target_ms,
            base_ms,
            rising_since_number,
            seen: Vec::new(),
        }
    }

    /// Takes the next checkpoint. Breaks when no later one can be meant.
    pub fn visit(&mut self, checkpoint: Checkpoint) -> ControlFlow<()> {
        let (at_ms, rises) = (
            checkpoint.at_ms,
            checkpoint.number >= self.rising_since_number,
        );
        self.seen.push(checkpoint);
        if at_ms == self.target_ms || (at_ms > self.target_ms && rises) {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// The time of the state after this many checkpoints.
    fn time_ms(&self, count: usize) -> i64 {
        self.seen[..count]
            .last()
            .map_or(self.base_ms, |last| last.at_ms)
    }

    /// The target times that select the state after this many checkpoints. In that period the state
    /// lacks at most the changes of one interval between checkpoints. `is_broken` means that the
    /// chain has a gap after the last visited checkpoint.
    fn period(&self, count: usize, is_broken: bool) -> Range<i64> {
        let from_ms = self.time_ms(count);
        let named_ms = from_ms + NAMES_WITHIN_MS;
        let end_ms = match self.seen.get(count) {
            // The last checkpoint before a gap: it serves only a target that names it.
            None if is_broken => named_ms,
            // The last checkpoint of the archive: the cluster may have been idle since.
            None => from_ms + AFTER_END_MS_MAX + 1,
            // The clock was set back, so it is unknown how long this state was current.
            Some(next) if next.at_ms < from_ms => named_ms,
            // The period ends at the next checkpoint, or where a stall before that one began.
            Some(next) => {
                let is_far = next.at_ms - next.previous_ms > DATED_DISTANCE_MS_MAX;
                let assumed = (next.number == 0 && is_far).then_some(from_ms);
                let stalled_since_ms = next.stalled_since_ms.or(assumed);
                // Even if the stall began at once, the checkpoint keeps the time that names it.
                stalled_since_ms.map_or(next.at_ms, |since_ms| {
                    since_ms.max(named_ms).min(next.at_ms)
                })
            }
        };
        from_ms..end_ms
    }

    /// Returns the checkpoints that lead to the target. `broken` has ended the visits.
    ///
    /// # Errors
    /// When the target is in no period, or in several. The error names the times to choose.
    pub fn finish(mut self, broken: Option<ChainBreak>) -> anyhow::Result<Vec<Checkpoint>> {
        let (target_ms, counts) = (self.target_ms, 0..=self.seen.len());
        let has_target = |count: &usize| self.period(*count, broken.is_some()).contains(&target_ms);

        // The exact time of a checkpoint always selects it. That is how an operator chooses between
        // two states, as the error below advises.
        let fitting = match counts
            .clone()
            .rfind(|count| self.time_ms(*count) == target_ms)
        {
            Some(exact) => vec![exact],
            None => counts.clone().filter(has_target).collect(),
        };

        let target = time_of(target_ms);
        match fitting[..] {
            [count] => self.seen.truncate(count),
            [first, .., last] => bail!(
                "cannot restore {target}: the source's clock was wrong, and has shown that time twice; set target_time to {} for the earlier state, or to {} for the later one",
                time_of(self.time_ms(first)),
                time_of(self.time_ms(last))
            ),
            [] => {
                let times = counts.map(|count| self.time_ms(count));
                let earlier = times.filter(|at_ms| *at_ms < target_ms);
                let last_good_ms = earlier.max().unwrap_or(self.base_ms);
                let problem = match broken {
                    Some(broken) => broken.to_string(),
                    None => format!(
                        "the log archive has nothing between {} and target_time",
                        time_of(last_good_ms)
                    ),
                };
                let advice = advice_to_accept(last_good_ms, None);
                bail!("cannot restore {target}: {problem}; {advice}");
            }
        }
        Ok(self.seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chain::{Cause, CheckpointId};

    /// Two days, in seconds.
    const AHEAD: i64 = 172_800;

    /// Searches checkpoints at these seconds, after a base at second 100. Returns how many it needs.
    fn find(seconds: &[i64], is_broken: bool, target_ms: i64) -> Result<usize, String> {
        let (mut previous_ms, mut rising_since_number, mut all) = (100_000, 0, Vec::new());
        for (number, at_ms) in (1..).zip(seconds.iter().map(|second| second * 1_000)) {
            if at_ms <= previous_ms {
                rising_since_number = number;
            }
            all.push(Checkpoint {
                number,
                at_ms,
                stalled_since_ms: (at_ms - previous_ms > 15_000).then_some(previous_ms),
                ..Checkpoint::default()
            });
            previous_ms = at_ms;
        }

        let mut search = Search::new(target_ms, 100_000, rising_since_number);
        let visits = all.into_iter().try_for_each(|next| search.visit(next));
        let broken = (is_broken && visits.is_continue()).then_some(ChainBreak {
            last_good_ms: previous_ms,
            id: CheckpointId::Numbered(9),
            cause: Cause::Missing,
        });
        let found = search.finish(broken);
        found
            .map(|all| all.len())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn search_finds_its_checkpoint_across_jumps_of_the_clock() {
        for (seconds, target_ms, needed) in [
            (&[105, 110, 115][..], 103_000, 0),
            (&[105, 110, 115], 114_999, 2),
            (&[105, 110, 115], 175_000, 3),
            (&[105, AHEAD, AHEAD + 5, 120, 125], 122_000, 4),
            (&[105, 118, 123, 115, 120], 120_000, 5),
            (&[105, 110, 5, 10, 125], 107_000, 1),
            (&[105, 110, 5, 10, 125], 125_000, 5),
        ] {
            let found = find(seconds, false, target_ms);
            assert_eq!(found, Ok(needed), "{seconds:?} at {target_ms}");
        }
    }

    #[test]
    fn time_that_the_clock_has_shown_twice_is_an_error_that_names_both_states() {
        let seconds = [105, 200, 205, 210, 120, 198, 208];
        let error = find(&seconds, false, 207_000).expect_err("an arbitrary state");
        let choices = "00:03:25Z for the earlier state, or to 1970-01-01T00:03:18Z";
        assert!(error.contains(choices), "{error}");
        assert_eq!(find(&seconds, false, 198_000), Ok(6));
    }

    #[test]
    fn time_that_the_archive_lacks_is_an_error_that_names_the_last_good_one() {
        for (seconds, is_broken, target_ms) in [
            (&[105, 110][..], true, 111_000),
            (&[105, 110], false, 171_000),
            (&[105, 110, 900], false, 120_000),
            (&[105, 110, AHEAD, 130], false, 120_000),
            (&[105, 110, AHEAD], true, 135_000),
        ] {
            let error = find(seconds, is_broken, target_ms).expect_err("a silent loss");
            assert!(error.ends_with("1970-01-01T00:01:50Z"), "{error}");
            assert_eq!(find(seconds, is_broken, 110_999), Ok(2));
        }
    }
}
