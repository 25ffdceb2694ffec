//! Decides the next step of a CA rotation: `decide(state, wanted, …)`. Pure.
//!
//! A member that meets a certificate of an unknown CA rejects the connection. So all members must
//! trust a new CA before it issues anything. The reconciler calls [`decide`], runs the step, and
//! calls it again. A *leaf* is the certificate of a member or of the operator.
//!
//! The state is in the Secret `NAME-ca` ([`crate::ca`]), so an operator may stop at any time, and
//! another one continues:
//!
//! | state | issuing CA | trusted CAs |
//! |---|---|---|
//! | nothing else | `issuing` | `issuing` |
//! | `next` | `issuing` | `issuing`, `next` |
//! | `old` and no `next` | `issuing`, which was `next` | `issuing`, `old` |
//!
//! Invariants:
//! * `next` issues no certificate before each member has proved that it trusts it
//!   ([`RotationStep::Switch`]).
//! * `old` stays trusted until each member has presented a certificate of `issuing`
//!   ([`RotationStep::Finish`]).
//! * So every member trusts each certificate in use, at any time.

use std::collections::{BTreeMap, BTreeSet};

use carillon_operator_plan::MemberName;

/// Identifies a CA: a hash of its certificate.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CaId(pub String);

/// The reason for which a CA was created, or its source. If it differs from the desired revision,
/// the CA is replaced.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CaRevision(pub String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaIdentity {
    pub id: CaId,
    pub revision: CaRevision,
}

/// The rotation state from the Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RotationState {
    pub issuing: CaIdentity,
    /// The next issuing CA, and the time at which it was published.
    pub next: Option<CaIdentity>,
    pub next_since_s: u64,
    /// When a CA was last removed from the trust bundle.
    pub dropped_at_s: u64,
    /// Other CAs that are still trusted.
    pub old: BTreeSet<CaId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredCa {
    pub revision: CaRevision,
    /// The issuing CA expires soon. Another one of the same revision replaces it.
    pub renew: bool,
    /// Time for clients to learn the next CA.
    pub overlap_s: u64,
}

/// The question to every member with a Pod, answered by a TLS handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrustCheck {
    /// Does the member accept a certificate of `next`?
    TrustsNext,
    /// Does the member present a certificate of `issuing`?
    ShowsIssuing,
}

/// `Ok` for yes, or the reason for no. A member that is absent blocks nothing. The caller omits
/// those that can get a certificate only after the switch, because the issuing CA's key is lost.
pub type Answers = BTreeMap<MemberName, Result<(), String>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RotationStep {
    /// There is nothing to do.
    Idle,
    /// Publish the desired CA as `next`. It replaces an earlier `next`, which has issued nothing.
    Begin,
    /// Remove `next` again: the issuing CA has the desired revision.
    Cancel,
    /// Ask all members, and decide again.
    Check(TrustCheck),
    /// Make `next` the issuing CA, and the issuing one `old`.
    Switch,
    /// Remove `old` from the trust bundle.
    Finish,
    /// Wait for this time.
    Wait { reason: RotationBlocker, for_s: u64 },
}

/// Why a rotation waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RotationBlocker {
    /// Clients have time until then to learn the next CA, in seconds since 1970.
    Clients { until_s: u64 },
    /// Members may still receive outdated copies of Secrets.
    Copies,
    /// A member does not pass the check yet.
    Member {
        check: TrustCheck,
        name: MemberName,
        why: String,
    },
}

/// Maximum age of the copy of a Secret that a kubelet delivers: the usual minute or two, with a
/// margin. If a CA is trusted again shortly after its removal, a check before this time proves
/// nothing: a member may still receive the copy without it.
const SETTLES_S: u64 = 180;
/// Interval between two checks of the members, which reload their files every two seconds.
const ASK_AGAIN_S: u64 = 3;

/// Returns the next step. `answers` are the results of the last [`RotationStep::Check`] for this
/// state, if there was one.
pub fn decide(
    state: &RotationState,
    wanted: &DesiredCa,
    now_s: u64,
    answers: Option<&Answers>,
) -> RotationStep {
    let Some(next) = &state.next else {
        // Complete the last rotation before another one begins.
        if !state.old.is_empty() {
            return after_check(TrustCheck::ShowsIssuing, answers, RotationStep::Finish);
        }
        return if state.issuing.revision != wanted.revision || wanted.renew {
            RotationStep::Begin
        } else {
            RotationStep::Idle
        };
    };
    // The spec has changed during the rotation: back to the issuing CA, or on to a third one.
    if next.revision != wanted.revision {
        return if state.issuing.revision == wanted.revision && !wanted.renew {
            RotationStep::Cancel
        } else {
            RotationStep::Begin
        };
    }

    // Clients get time to learn the next CA. Limit that time, in case the clock was set back.
    let until_s = state.next_since_s.saturating_add(wanted.overlap_s);
    let left_s = until_s.saturating_sub(now_s).min(wanted.overlap_s);
    if left_s > 0 {
        return RotationStep::Wait {
            reason: RotationBlocker::Clients { until_s },
            for_s: left_s,
        };
    }

    let until_s = state.dropped_at_s.saturating_add(SETTLES_S);
    let left_s = until_s.saturating_sub(now_s).min(SETTLES_S);
    if left_s > 0 {
        return RotationStep::Wait {
            reason: RotationBlocker::Copies,
            for_s: left_s,
        };
    }
    after_check(TrustCheck::TrustsNext, answers, RotationStep::Switch)
}

/// Returns `then` if all members pass the check. Without `answers`, returns the check itself.
fn after_check(check: TrustCheck, answers: Option<&Answers>, then: RotationStep) -> RotationStep {
    let Some(answers) = answers else {
        return RotationStep::Check(check);
    };
    let mut failures = answers.iter().filter_map(|(name, answer)| {
        let why = answer.as_ref().err()?;
        Some((name, why))
    });
    match failures.next() {
        None => then,
        Some((name, why)) => RotationStep::Wait {
            reason: RotationBlocker::Member {
                check,
                name: name.clone(),
                why: why.clone(),
            },
            for_s: ASK_AGAIN_S,
        },
    }
}

/// The action for a leaf certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeafStep {
    Keep,
    /// Keep the certificate, and update the trust bundle beside it.
    Write,
    /// Issue a new certificate.
    Issue,
    /// There is no certificate, and none can be issued before the next CA is in use.
    Wait,
}

/// The state of a leaf certificate.
#[derive(Debug, Clone, Copy)]
pub struct Leaf {
    /// There is a valid certificate.
    pub there: bool,
    /// The certificate must be replaced: it expires soon, has another issuer than the issuing CA,
    /// or other names.
    /// It is also true if there is no certificate.
    pub due: bool,
    /// The trust bundle beside it is up to date.
    pub bundled: bool,
}

/// Returns the action for a certificate. Nothing is issued while the key of the issuing CA is lost.
pub fn leaf(seen: Leaf, can_issue: bool) -> LeafStep {
    match seen {
        Leaf { due: true, .. } if can_issue => LeafStep::Issue,
        Leaf { there: false, .. } => LeafStep::Wait,
        Leaf { bundled: false, .. } => LeafStep::Write,
        Leaf { .. } => LeafStep::Keep,
    }
}

impl std::fmt::Display for RotationBlocker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            RotationBlocker::Clients { until_s } => {
                let until = i64::try_from(*until_s).unwrap_or(i64::MAX);
                let until = k8s_openapi::jiff::Timestamp::from_second(until).unwrap_or_default();
                write!(f, "clients have time until {until} to learn the new CA")
            }
            RotationBlocker::Copies => {
                write!(f, "members may still receive outdated copies of Secrets")
            }
            RotationBlocker::Member {
                check: TrustCheck::TrustsNext,
                name,
                why,
            } => write!(f, "{name} does not trust the new CA yet: {why}"),
            RotationBlocker::Member {
                check: TrustCheck::ShowsIssuing,
                name,
                why,
            } => write!(f, "{name} does not present its new certificate yet: {why}"),
        }
    }
}
