//! Invariants that must hold at all times, one per file.

pub mod convergence;
pub mod data;
pub mod deletion;
pub mod membership;
pub mod quorum;
pub mod rollout;
pub mod settings;
