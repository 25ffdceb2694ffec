//! The tests of this crate. They are one program, so that they share their generic code and one link step.

mod cluster;
mod link;
