//! The rules that change webhook events.

pub(crate) mod dead_letters;
pub(crate) mod positions;
