//! A site's address survives the loss of its machine.

mod avoidance;
mod dns;
mod link;
mod providers;
mod site;
