//! Reads compose files and turns them into specs.
//!
//! [`Project::load`] finds the files and combines them into one model. [`Stack::of`] converts that
//! model into the specs of services, networks, secrets and configs. Neither asks a cluster.
//!
//! Both steps know two [`Dialect`]s, because `docker compose` and `docker stack` read the same file
//! differently.
//!
//! The *model* is a JSON tree with the structure of a compose file. The *path* of a value in it is
//! a string such as `services.web.ports[0]`.

mod build_inputs;
mod emptied;
mod error;
mod field;
mod host;
mod load;
mod placeholder;
mod preview_files;
mod repository;
mod sops;
mod source_build;
mod spec;

#[cfg(test)]
mod tests;

pub use build_inputs::{BuildInputs, join_lines};
pub use emptied::Emptied;
pub use error::{ComposeError, Problem};
pub use host::{AGE_KEY_VARIABLE, Host, StoredVariable};
pub use load::{Dialect, Options, Overrides, Project};
pub use repository::decrypted_in_checkout;
pub use source_build::SourceBuild;
pub use spec::{
    AddedKey, BoundFile, Build, DIRECTORY_LABEL, EXTERNAL_LABEL, FILES_BYTES_MAX, File, FileKind,
    IMAGE_LABEL, Network, Obstacle, Owners, PLATFORM_LABEL, Preview, Pull, SOURCES_LABEL,
    STACK_LABEL, Seed, SeedFile, SeedSize, Service, Stack, VolumeName, extension_of_label,
    key_table,
};
