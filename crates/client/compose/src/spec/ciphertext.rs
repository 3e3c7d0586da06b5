//! Rejects values that are still encrypted, such as a line that was copied from a file of SOPS.

use super::Service;
use super::context::Context;
use crate::emptied::container;
use crate::error::{ComposeError, Result};

pub(super) const CAUSE: &str = "is still encrypted with SOPS";

pub(super) const HINT: &str =
    "use the whole file as sops wrote it, because only its metadata allows decrypting it";

/// Whether a value must be rejected.
pub(super) fn is_in(context: &Context<'_>, value: &str) -> bool {
    types::variables::has_ciphertext(value) && !context.host.takes_raw_files()
}

/// Rejects a service with ciphertext in its environment or its command.
pub(super) fn check(context: &Context<'_>, name: &str, service: &Service) -> Result<()> {
    let Some(container) = container(&service.spec) else { return Ok(()) };
    let rejected = |key: &str, what: &str| {
        let path = format!("services.{name}.{key}");
        Err(ComposeError::invalid(&path, format!("{what} {CAUSE}")).with_hint(HINT))
    };

    for (variable, value) in container.env.iter().filter_map(|entry| entry.split_once('=')) {
        if is_in(context, value) {
            return rejected("environment", &format!("the value of {variable}"));
        }
    }
    if container.command.iter().chain(&container.args).any(|word| is_in(context, word)) {
        return rejected("command", "a value");
    }
    Ok(())
}
