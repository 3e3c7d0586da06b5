//! The output of `swarmctl --debug`.
//!
//! It names each call and its result. Messages and headers are left out, because they may hold
//! secrets.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::Response;
use tonic::transport::Error;
use tonic::{Code, Status};

use crate::out;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Turns the output on for the rest of the process.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

pub(crate) fn is_enabled() -> bool {
    IS_ENABLED.load(Ordering::Relaxed)
}

/// Prints a line when a call starts, and another when its response begins.
pub(crate) async fn report_call(
    method: String,
    call: BoxFuture<Response<Body>, Error>,
) -> Result<Response<Body>, Error> {
    out::note(&format!("debug: calling {method}"));
    let started = Instant::now();
    let result = call.await;

    // A refusal has its status in the headers. Any other response has it after the last message.
    let code = match &result {
        Ok(response) => {
            Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code())
        }
        Err(_) => Code::Unavailable,
    };
    out::note(&format!("debug: {method}: {code:?} after {:.1?}", started.elapsed()));

    result
}
