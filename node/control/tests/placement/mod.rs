//! Tests of the placement solver: properties for random input, reactions to changes of the
//! cluster, distance from the optimum, and single cases.
//!
//! If a test fails, proptest prints the smallest failing case and its seed.

mod cases;
mod cluster;
mod events;
mod hard_constraints;
mod initial;
mod optimum;
mod preferences;
mod properties;
