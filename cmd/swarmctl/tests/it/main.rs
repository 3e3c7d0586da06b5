//! Whole commands: the real program against a scripted manager on a unix socket.

mod commands;
mod completions;
#[cfg(test)]
mod fake_manager;
mod manual;
mod old_clusters;
mod saved_text;
mod stacks;
mod untrusted_text;
