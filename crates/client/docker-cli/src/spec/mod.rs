//! Converts flags to a service spec, without contacting the cluster.

pub mod args;
pub mod build;
pub mod container;
pub mod edit;
pub mod error;
pub mod field_source;
pub mod image;
pub mod mode;
pub mod options;
pub mod routes;
pub mod run;
#[cfg(test)]
mod tests;
