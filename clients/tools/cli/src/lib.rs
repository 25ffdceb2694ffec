//! The command line of Carillon. `arguments` has the shared options, and `commands` the commands.
//! `output` prints results, and `failure` explains errors.
//!
//! `carillon` is the main program for developers and operators. Commands with large dependencies
//! are separate programs that use this library: `carillon-bench`, `carillon-import-export` and
//! `kubectl-carillon`.

pub mod arguments;
pub mod commands;
pub mod confirm;
pub mod demo;
pub mod duration;
pub mod failure;
pub mod format;
pub mod output;
pub mod program;

// Only the features of its dependencies are used.
use workspace_hack as _;
