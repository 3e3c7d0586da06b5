//! Decides when a member of a set may stop.
//!
//! A *set* consists of tasks that replicate each other's data, such as the servers of an etcd
//! cluster. Each replica that its services declare is a *member*, whether it runs or not.
//!
//! - [`Set`] reads the members and their [`Health`] from the cluster state.
//! - [`may_stop`] is the rule. Everything that stops or pauses a task by its own decision asks it.
//! - [`Override`] is the operator's permission to stop a member although another one is away.
//! - [`occupied_nodes`] keeps members apart, and [`add_identity`] tells each one who it is.
//!
//! Nothing records whose turn it is, so a new leader needs no recovery. See `design/members.md`.

mod health;
mod identity;
mod overrides;
mod placement;
mod rule;
mod set;
#[cfg(test)]
mod tests;

pub use health::{Fault, Health, Transition};
pub use identity::add_identity;
pub use overrides::Override;
pub use placement::{may_have_foreign_copy, occupied_nodes, set_for_placement};
pub use rule::{Permit, Purpose, Wait, may_stop, may_stop_node};
pub use set::{Member, Set};
