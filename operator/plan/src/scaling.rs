//! Damps a number of nodes that goes down and up, as that of an autoscaler may.
//! Each scale-in moves all replicas of a member, and the next scale-out moves as many back.
//!
//! The operator calls [`Scaling::next`] in each reconciliation, and keeps the result in the status.
//! The *window* is `spec.scaleIn.stabilizationWindow`. For example, 5 → 3 → 5 takes effect at once.
//! If 3 and 4 follow, the target stays 5 for one window, and then becomes 4.
//!
//! Invariants:
//! * A scale-out never waits, and neither does a scale-in while the number is not flapping.
//! * Once the number has risen within a window after a scale-in, the next scale-in waits for a whole
//!   window. It then goes to the highest number of that window.
//! * When the number has held for two windows, it is the target.

use std::cmp::Ordering;

use crate::observed::ObservedState;

/// What the operator remembers about recent changes of the number of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scaling {
    /// The number of nodes to aim for.
    pub target: u32,
    pub state: ScalingState,
    /// Start of the current window, in seconds since 1970; 0 if the state is steady.
    pub since_s: u64,
}

/// Whether the next scale-in must wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScalingState {
    /// There was no recent scale-in.
    Steady,
    /// A scale-in began within the window.
    ScaledIn,
    /// The number has risen after a recent scale-in, so the next one waits.
    Flapping,
    /// A scale-in waits. `peak` is the highest number of the window.
    Waiting { peak: u32 },
}

impl Scaling {
    /// The state without any recent change.
    pub fn steady(target: u32) -> Scaling {
        Scaling {
            target,
            state: ScalingState::Steady,
            since_s: 0,
        }
    }

    /// Returns the state after the operator has seen `requested` in the spec.
    pub fn next(self, requested: u32, window_s: u64, now_s: u64) -> Scaling {
        use ScalingState::{Flapping, ScaledIn, Waiting};
        if window_s == 0 {
            return Scaling::steady(requested);
        }
        // The clock may have been set back.
        let since_s = self.since_s.min(now_s);
        let is_recent = now_s - since_s < window_s;
        let enter = |target, state| Scaling {
            target,
            state,
            since_s: now_s,
        };
        let keep = |state| Scaling {
            target: self.target,
            state,
            since_s,
        };

        // `enter` starts a new window, and `keep` continues the current one.
        match (self.state, requested.cmp(&self.target)) {
            (Waiting { peak }, Ordering::Less) => {
                let peak = peak.max(requested);
                if is_recent {
                    keep(Waiting { peak })
                } else if requested < peak {
                    // The window has ended. Scale in to its peak; the rest waits for another one.
                    enter(peak, Waiting { peak: requested })
                } else {
                    // The number has just fallen after flapping, so a further scale-in waits, too.
                    enter(peak, Flapping)
                }
            }
            // The number is back at the target or above it, so the scale-in is cancelled.
            (Waiting { .. }, _) => enter(requested, Flapping),
            (Flapping, Ordering::Less) if is_recent => {
                enter(self.target, Waiting { peak: requested })
            }
            (Flapping | ScaledIn, Ordering::Greater) if is_recent => enter(requested, Flapping),
            (state, Ordering::Equal) if is_recent => keep(state),
            // The number is not flapping, or no longer, so the scale-in begins at once.
            (_, Ordering::Less) => enter(requested, ScaledIn),
            // No scale-in is recent, and the number has risen or stayed.
            _ => Scaling::steady(requested),
        }
    }

    /// The desired number of members. A wait keeps members, but adds none that the spec no longer
    /// asks for.
    pub fn nodes(self, requested: u32, observed: &ObservedState) -> u32 {
        let claims = observed.claims.values();
        // Each member has one claim. A released or terminating one is leaving in any case.
        let members = claims.filter(|claim| !claim.released && !claim.terminating);
        requested.max(self.target.min(members.count() as u32))
    }
}
