//! The settings that extend SwarmKit's specs.
//!
//! [`SETTINGS`] declares each setting once. Label encoding, role checks and the output of
//! `inspect` derive from it, and a test compares the label reference with it.
//! [`CLIENT_LABELS`] declares the labels that begin with `swarmctl.`.
//! `design/checklists.md` lists the steps for adding a setting.

mod checks;
mod client_labels;
pub mod escaped;
mod inspect;
mod labels;
mod parse;
mod row;
mod table;
#[cfg(test)]
mod tests;

pub use checks::{admin_only, deployers_may_set, is_boolean};
pub use client_labels::{CLIENT_LABELS, ClientLabel, Holder, Party, is_admin_label};
pub use inspect::is_duration_field;
pub use parse::percent;
pub use row::{Access, Carrier, InspectFields, InspectValue, Setting};
pub use table::{RUN_OPTIONS_PREFIX, SETTINGS};
