//! Integration tests with real sockets, TLS and HTTP/2.

mod certificates;
mod common;
mod forwarding;
mod local_socket;
mod rotation;
