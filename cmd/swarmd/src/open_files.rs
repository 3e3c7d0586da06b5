//! The limit of open files. The daemon raises it to the maximum, because each connected node needs
//! a descriptor. Tasks get the original limit, since programs that use `select` or close every
//! possible descriptor break under a high one.

use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit, rlim_t, setrlimit};

static INHERITED: OnceLock<rlim_t> = OnceLock::new();

/// Raises the soft limit to the hard one.
pub(crate) fn raise() {
    match set_soft(rlim_t::MAX) {
        Ok(before) => {
            INHERITED.get_or_init(|| before);
        }
        Err(error) => tracing::warn!(%error, "cannot raise the limit of open files"),
    }
}

/// The soft limit before it was raised.
pub(crate) fn inherited() -> Option<rlim_t> {
    INHERITED.get().copied()
}

/// Sets the soft limit, as far as the hard one allows, and returns what it was.
pub(crate) fn set_soft(wanted: rlim_t) -> nix::Result<rlim_t> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, wanted.min(hard), hard)?;
    Ok(soft)
}
