//! Service flags that are generated from declarations: lists, and the update and rollback policies.

pub mod lists;
pub mod policy;
