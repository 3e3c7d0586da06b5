//! Carries out the calls of the generated clients and servers.
//!
//! tonic is generic over the messages of a method, so the compiler would build its machinery again
//! for each method in each crate. Here it sees only two types: a message that is sent is boxed as
//! an `Outgoing`, and one that is received is `Bytes` until the last moment. Only received streams
//! keep their type, because callers get a [`tonic::Streaming`]. See decision 0420.

pub(crate) mod client;
mod codec;
mod final_status;
pub(crate) mod server;

use std::pin::Pin;

use tonic::{Response, Status};

pub use client::{Call, ResponseBody, Transport};

/// The future of a call whose response is an `M`.
pub type Reply<'a, M> = Pin<Box<dyn Future<Output = Result<Response<M>, Status>> + Send + 'a>>;
