//! Slows the balancing of streams down while it has no effect: behind a sticky load balancer, or when
//! clients cannot reach a node.
//!
//! A **stream** is a client's connection. A node with clearly more streams than others is
//! **crowded**, and redirects some to the **lightest** nodes, which have the fewest. Each redirect
//! makes a client reconnect, so futile ones should be rare. The scheduler calls [`Pace::allowance`]
//! once a second.
//!
//! A node balances in **trials**. The first one is slow. After a trial that has changed the numbers
//! of streams, the next one has the full rate. After any other, the node pauses, each time longer.

/// The minimum length of a trial, in seconds.
const TRIAL_S_MIN: u64 = 5;
/// The minimum number of redirects in a trial. Fewer may fail by chance.
const TRIAL_REDIRECTS_MIN: u32 = 20;
/// A trial succeeds if the difference to the lightest node falls by one for this many redirects.
/// A redirect that works lowers it by up to two. A larger number tolerates more futile redirects.
const REDIRECTS_PER_PROGRESS_MAX: u32 = 4;
/// A slow trial redirects one of this many streams in a second, and at least one.
const SLOW_PARTS: u32 = 200;
/// The first and the longest pause, in seconds.
const PAUSE_S_MIN: u64 = 15;
const PAUSE_S_MAX: u64 = 3_600;

#[derive(Debug)]
struct Trial {
    since_s: u64,
    /// The streams of this node and of the lightest one at the start.
    streams: u32,
    lightest: u32,
    redirects: u32,
}

/// How fast a node balances.
#[derive(Debug, Default)]
pub(super) struct Pace {
    trial: Option<Trial>,
    is_fast: bool,
    /// The length of the last pause; 0 after a fast trial has succeeded.
    pause_s: u64,
    paused_until_s: u64,
}

impl Pace {
    /// The maximum number of redirects in this second. `lightest` is `None` while this node is not
    /// crowded.
    /// Otherwise it is the number of streams of the lightest node. `streams` is that of this node.
    pub fn allowance(&mut self, streams: u32, lightest: Option<u32>, now_s: u64) -> usize {
        let Some(lightest) = lightest else {
            // The pause stays, so a node that is crowded again soon does not escape it.
            (self.trial, self.is_fast) = (None, false);
            return 0;
        };

        let is_complete = |trial: &mut Trial| {
            now_s >= trial.since_s + TRIAL_S_MIN && trial.redirects >= TRIAL_REDIRECTS_MIN
        };
        if let Some(trial) = self.trial.take_if(is_complete) {
            // Each side counts alone, because other nodes may fill this one meanwhile.
            let lost = trial.streams.saturating_sub(streams);
            let progress = lost.saturating_add(lightest.saturating_sub(trial.lightest));
            let has_succeeded = progress >= trial.redirects / REDIRECTS_PER_PROGRESS_MAX;
            if !has_succeeded {
                self.pause_s = (self.pause_s * 2).clamp(PAUSE_S_MIN, PAUSE_S_MAX);
                self.paused_until_s = now_s + self.pause_s;
            } else if self.is_fast {
                // Only a fast success resets the length. If only slow trials work, pauses keep
                // growing.
                self.pause_s = 0;
            }
            self.is_fast = has_succeeded;
        }

        if now_s < self.paused_until_s {
            return 0;
        }
        self.trial.get_or_insert(Trial {
            since_s: now_s,
            streams,
            lightest,
            redirects: 0,
        });
        if self.is_fast {
            // The caller still applies its configured rate.
            usize::MAX
        } else {
            (streams / SLOW_PARTS).max(1) as usize
        }
    }

    /// Counts a redirect of the running trial.
    pub fn count_redirect(&mut self) {
        if let Some(trial) = &mut self.trial {
            trial.redirects += 1;
        }
    }
}
