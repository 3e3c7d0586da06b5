//! Decides which entry nodes receive a site's visitors. Nothing here does I/O.
//!
//! [`eligibility`] says which nodes can serve. Floating addresses and managed DNS records are two
//! ways to send visitors to those nodes.

pub mod eligibility;
pub mod floating;
pub mod records;
