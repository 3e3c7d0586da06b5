//! The rules of the control API: what a request may read, and which changes it drafts.

pub mod access;
pub mod attachment;
pub mod backup;
pub mod certificate;
pub mod check;
pub(crate) mod closed_ports;
pub mod cluster;
pub mod crud;
pub mod data_path;
pub mod down_nodes;
pub mod filter;
pub mod image;
pub mod ingress;
pub mod lock;
pub mod node;
pub mod objects;
pub mod pages;
pub mod recovery;
pub mod rotation;
pub mod scaling;
pub mod service;
pub mod standalone;
pub mod task;
pub mod volume;
pub mod watch;
pub mod webhook;
