//! Machines that `swarmctl` creates at a provider.
//!
//! A *driver* is a program that talks to one provider. Before it creates anything, the *inventory*
//! records the machine with a random *tag*, which the driver attaches to the machine. So a machine
//! can be found after any interruption, and is never confused with another of the same name.
//!
//! `create`, `power` and `destroy` are the commands. See `docs/reference/machine-drivers.md`.

pub(crate) mod create;
pub(crate) mod destroy;
pub(crate) mod driver;
pub(crate) mod inventory;
pub(crate) mod power;
