//! Flags of services that are made from tables: for lists, and for two policies alike.

pub mod lists;
pub mod policy;
