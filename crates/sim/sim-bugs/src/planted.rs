//! The source of `leadership` with the bugs of `build.rs` in it. While none of them is planted,
//! every expression is the product's.

#![allow(unused_parens, rustdoc::all, clippy::all, reason = "generated code")]

use ::leadership::stages;

include!(concat!(env!("OUT_DIR"), "/planted.rs"));

pub use leading::{Leading, Limits};
pub use lifecycle::{End, LeaderLifecycle, Leadership, LogStatus};
pub use pipeline::Pipeline;
