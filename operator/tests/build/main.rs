//! Tests of the objects that the operator generates and observes.

mod configuration;
mod console;
mod example;
mod objects;
mod observation;
mod pods;
mod push;
mod revisions;
mod shards;
mod specs;
mod status;
