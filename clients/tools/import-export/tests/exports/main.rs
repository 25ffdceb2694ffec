//! Tests of imports and exports. Only `cluster` starts nodes.

mod cluster;
mod formats;
mod meaning;
mod mutations;
mod odd_entries;
mod support;
