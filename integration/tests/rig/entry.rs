//! A site's address survives the loss of its machine.

mod link;
mod providers;
mod site;
