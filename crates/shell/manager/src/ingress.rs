//! The manager's part of the ingress: its gRPC service, and the controller for route certificates.

pub(crate) mod certificates;
pub(crate) mod service;
