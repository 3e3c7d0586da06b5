//! Parsers for flag values. Their errors describe the expected syntax.

pub mod capability;
pub mod env;
pub mod filter;
pub mod input;
pub mod keyed;
pub mod mount;
pub mod port;
pub mod reference;
pub mod resource;
pub mod scalar;
pub mod words;
