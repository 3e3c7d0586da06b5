//! Obtains the certificates of routes: by ACME with HTTP-01 or DNS-01 challenges, or from a
//! [`local`] CA.
//!
//! This crate stores nothing and decides nothing about timing. An order has two steps, so that the
//! caller can store it in between and another leader can complete it.

mod account;
mod client;
mod error;
pub mod local;
mod renewal;
mod site_key;

pub use account::{Account, DnsProof, ExternalAccount, Order, Registration, Validation};
pub use client::check_roots;
pub use error::Error;
pub use renewal::{RenewalWindow, renewal_window};
