//! Gets the user's consent to a change that does harm. See `design/admission.md`.

use std::io::{IsTerminal, stderr, stdin};

use rpc::Refusal;
pub use rpc::admission::Accepted;
use types::hash::fnv1a;

use crate::error::{CliError, Result};
use crate::out;

const HINT: &str = "hint: if that is what you want, add --accept";

/// Returns whether a person can answer a question.
pub fn can_ask() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}

/// Returns the error of a command that stops at these harms. `attempt` describes the command.
pub fn refusal(attempt: &str, harms: &[String]) -> CliError {
    let harms = harms.join("; ");
    CliError::Failed(format!("cannot {attempt}, nothing was changed: {harms}\n{HINT}"))
}

/// Shows harms on a terminal, and asks whether to continue.
///
/// # Errors
/// If there are harms, and no terminal or no consent.
pub async fn ask(attempt: &str, harms: &[String]) -> Result<()> {
    if harms.is_empty() {
        return Ok(());
    }
    if !can_ask() {
        return Err(refusal(attempt, harms));
    }

    for harm in harms {
        out::note(harm);
    }

    // The caller may have a lease to renew meanwhile.
    let (answer, answered) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || answer.send(out::confirm::ask("Continue anyway?")));
    if answered.await == Ok(true) {
        Ok(())
    } else {
        Err(CliError::Failed("nothing was changed".to_owned()))
    }
}

/// Sends a change of one service. If the leader refuses its harm and the user then agrees, sends it
/// again. `send` is told which harm to accept.
///
/// # Errors
/// Those of `send`, or if the user does not agree.
pub async fn send_or_ask<T>(accepts: bool, send: impl AsyncFn(Accepted) -> Result<T>) -> Result<T> {
    match send(accepts.into()).await {
        Err(CliError::Call { attempt, why, refusal: Some(Refusal::Harmful), .. }) if can_ask() => {
            let harms = why.lines().next().unwrap_or_default().to_owned();
            let accepted = Accepted::Refusal(fnv1a(&harms));
            ask(&attempt, &[harms]).await?;
            send(accepted).await
        }
        answer => answer,
    }
}
