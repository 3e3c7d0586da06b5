//! Lets one display own the terminal for a while. Other output would tear its live lines apart, so
//! all output of the process goes through it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::error::Result;

/// A display that receives all output. The text is escaped already.
pub trait Overlay: Send + Sync {
    /// Takes a line for standard error.
    fn note(&self, line: &str);

    /// Takes text for standard output.
    ///
    /// # Errors
    /// If the output is closed.
    fn print(&self, text: &str) -> Result<()>;

    /// Returns whether it shows the progress of services, so that a wait must not.
    fn shows_progress(&self) -> bool;
}

static CURRENT: Mutex<Option<Arc<dyn Overlay>>> = Mutex::new(None);

fn slot() -> MutexGuard<'static, Option<Arc<dyn Overlay>>> {
    CURRENT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sends all output to an overlay, or with `None` to the standard streams again.
pub fn set(overlay: Option<Arc<dyn Overlay>>) {
    *slot() = overlay;
}

pub(crate) fn current() -> Option<Arc<dyn Overlay>> {
    slot().clone()
}
