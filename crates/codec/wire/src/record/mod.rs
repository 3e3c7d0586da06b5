//! The stored form of objects, used in the raft log and in snapshots.
//!
//! Unlike the API conversions, this form is lossless, and decoding rejects anything that this
//! version would not have written.
//!
//! By convention, a function that is named after a value, such as `status`, encodes it. Its
//! counterpart `read_status` decodes it.

mod access;
mod copies;
mod dns_zone;
mod field;
mod git;
mod git_builds;
mod git_queue;
mod guards;
mod image;
mod ingress;
mod ingress_address;
mod object;
mod reboot;
mod release;
mod task;
mod token_expiry;
mod variables;
pub(crate) mod volumes;

pub use field::RecordError;
pub(crate) use field::{column, id, id_bytes, ids, list};
pub(crate) use object::{key, object, object_with, read_key, read_object};
pub(crate) use task::{
    NothingShared, Shared, applied_by, eviction, generic, read_applied_by, read_eviction,
    read_status, status, task_state,
};
