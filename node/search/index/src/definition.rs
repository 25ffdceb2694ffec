//! What the index stores of each message, beyond its words.
//!
//! An operator configures two things. *Declared attributes* are named values of messages with a
//! type, by which searches filter and sort. *Stems* let `invoice` find `invoices`. The indexer
//! compares the parts with those of its last run, and reads old messages again only for new parts.

use std::fmt;

use crate::attributes::{Attribute, Attributes};
use crate::stems::Language;

/// The configurable content of the index. It applies to the messages that are put from now on. After
/// a change, the caller must put the old messages again for each new [`Part`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definition {
    /// The declared attributes.
    pub attributes: Attributes,
    /// The languages in which words get stems.
    pub languages: Vec<Language>,
}

/// A part of a [`Definition`]. Invariant: the terms of a part mean nothing to other parts, so the
/// removal of a part needs no work. Its text identifies it, also on disk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The values of an attribute.
    Attribute(Attribute),
    /// The stems of all words in a language.
    Stems(Language),
}

impl fmt::Display for Part {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Attribute(attribute) => write!(formatter, "{attribute}"),
            Self::Stems(language) => write!(formatter, "{language}"),
        }
    }
}

impl Part {
    /// The attribute that a message must have for this part to add anything to it. `None` if the
    /// part applies to all messages.
    pub fn attribute(&self) -> Option<&Attribute> {
        match self {
            Self::Attribute(attribute) => Some(attribute),
            Self::Stems(_) => None,
        }
    }
}

impl Definition {
    /// Returns all parts.
    pub fn parts(&self) -> Vec<Part> {
        let attributes = self.attributes.iter().cloned();
        let stems = self.languages.iter().copied().map(Part::Stems);
        attributes.map(Part::Attribute).chain(stems).collect()
    }
}
