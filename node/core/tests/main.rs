//! The tests of this crate. They are one program, so that they share their generic code and one link step.

mod codecs;
mod due;
mod model;
mod rules;
mod stored_forms;
