//! What a state machine returns for an entry, for the proposer of that entry.

use std::any::Any;
use std::fmt;

/// The result of applying one entry. Only the [`Machine`](crate::Machine) and its proposers know its
/// type. A type parameter would compile openraft again with each change of a machine.
#[derive(Default)]
pub struct Output(Option<Box<dyn Any + Send + Sync>>);

impl Output {
    /// An output with a value. The default output has none, and allocates nothing.
    pub fn new(value: impl Any + Send + Sync) -> Self {
        Self(Some(Box::new(value)))
    }

    /// The value; the default of its type if the output has none.
    ///
    /// # Panics
    /// If the machine has returned another type.
    pub fn into_value<T: Any + Default>(self) -> T {
        self.0.map_or_else(T::default, |value| {
            *value.downcast().expect("a machine has one type of output")
        })
    }
}

impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("output")
    }
}
