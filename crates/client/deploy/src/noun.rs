//! What messages call the thing that is deployed: a project under `compose`, and otherwise a stack.

use std::sync::atomic::{AtomicBool, Ordering};

/// A process runs one command, so this is set at most once.
static IS_PROJECT: AtomicBool = AtomicBool::new(false);

/// Makes all later messages of this process say "project".
pub fn say_project() {
    IS_PROJECT.store(true, Ordering::Relaxed);
}

/// Returns the word within a sentence.
pub(crate) fn noun() -> &'static str {
    if IS_PROJECT.load(Ordering::Relaxed) { "project" } else { "stack" }
}

/// Returns the word at the beginning of a sentence.
pub(crate) fn capitalized() -> &'static str {
    if IS_PROJECT.load(Ordering::Relaxed) { "Project" } else { "Stack" }
}
