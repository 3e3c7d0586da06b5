//! What a compose file means, in the words of the command line.
//!
//! [`read`] takes the texts of the files and the variables that they name; [`Stack`] says what is
//! to be there, each part as the flags of `network create` or `service create`. So a file can say
//! exactly what the command line can, and errors speak of one and the same.
//!
//! What an orchestrator has no use for (`build`, `container_name` …) is listed, not refused, as
//! Docker does. Pure: no file, no environment, no cluster is asked.

mod container;
mod deploy;
mod field;
mod health;
mod interpolate;
mod load;
mod merge;
mod mounts;
mod service;
mod stack;
mod yaml;

#[cfg(test)]
mod tests;

pub use field::ComposeError;
pub use load::{Document, read};
pub use stack::{
    FileDeclaration, IMAGE_LABEL, NetworkDeclaration, STACK_LABEL, ServiceDeclaration, Source,
    Stack,
};
