//! The rules that protect the data of an application from its own changes.

pub(crate) mod writers;
