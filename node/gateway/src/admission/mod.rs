//! Decides how much of this node each caller may use.

pub(crate) mod budget;
pub mod guard;
pub mod limits;
pub(crate) mod pacer;
pub(crate) mod rate_limiter;
pub(crate) mod socket;
pub(crate) mod work;
