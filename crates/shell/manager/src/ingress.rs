//! The manager's part of the ingress: its gRPC service, and the controllers for route certificates
//! and DNS records.

pub(crate) mod addresses;
pub(crate) mod certificates;
pub(crate) mod dns;
pub(crate) mod service;
pub(crate) mod watchers;
