//! Reads and writes DNS records at providers, for managed records and DNS-01.
//!
//! This crate stores nothing and retries nothing. `ingress_entry::records` decides what is written
//! and when. No error holds the credentials, even if the provider repeats them.

mod api;
pub mod challenge;
mod client;
mod cloudflare;
mod error;
mod exchange;
mod hetzner;
mod message;
mod pass;
mod rfc2136;
mod tsig;

pub use client::Client;
pub use error::Error;
pub use pass::run_pass;
