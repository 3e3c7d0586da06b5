//! The source of `leadership` with the mutations from `build.rs`. Unless one of those bugs is
//! planted, it behaves exactly like the product.

#![allow(
    dead_code,
    unreachable_pub,
    unused_parens,
    rustdoc::all,
    clippy::all,
    reason = "generated code"
)]

use ::leadership::stages;

include!(concat!(env!("OUT_DIR"), "/planted.rs"));

pub(crate) use leader_state::{LeaderState, Limits};
pub(crate) use lifecycle::{EndReason, LeaderLifecycle, Leadership, LogStatus};
pub(crate) use pipeline::Pipeline;
