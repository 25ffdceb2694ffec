//! Tests of the store through its public interface.

mod compactions;
mod crash;
mod flushes;
mod memory_model;
mod merges;
mod races;
mod reads;
mod snapshots;
mod splits;
mod states;
mod warm;
mod write_stall;
