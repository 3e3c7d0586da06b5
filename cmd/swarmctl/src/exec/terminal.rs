//! The local terminal during `exec`: raw mode, signals and resizing.

use std::io::stdin;

use console::Term;
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::{ExecInput, TerminalSize};

use crate::error::Result;

/// Keeps the terminal in raw mode, and restores its settings when dropped.
pub(super) struct RawMode(Termios);

impl RawMode {
    /// Enables raw mode. Fails if standard input is not a terminal.
    pub(super) fn start() -> Result<Self> {
        let before = tcgetattr(stdin()).map_err(std::io::Error::from)?;
        let mut raw = before.clone();
        cfmakeraw(&mut raw);
        tcsetattr(stdin(), SetArg::TCSANOW, &raw).map_err(std::io::Error::from)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails only if the terminal was closed.
        let _gone = tcsetattr(stdin(), SetArg::TCSANOW, &self.0);
    }
}

/// Catches termination signals and returns their numbers, so that the terminal can be restored
/// before exit.
pub(crate) fn signals() -> Result<mpsc::Receiver<i32>> {
    let (caught, signals) = mpsc::channel(1);
    let kinds = [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::terminate()];
    for kind in kinds {
        let mut signal = signal(kind)?;
        let caught = caught.clone();
        tokio::spawn(async move {
            while signal.recv().await.is_some() {
                let _already_caught = caught.try_send(kind.as_raw_value());
            }
        });
    }
    Ok(signals)
}

/// Returns the terminal's size.
pub(crate) fn size() -> TerminalSize {
    let (rows, columns) = Term::stdout().size();
    TerminalSize { rows: rows.into(), columns: columns.into() }
}

/// Sends the terminal's size whenever it changes.
pub(super) fn follow_size(sender: mpsc::Sender<ExecInput>) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        let Ok(mut changes) = signal(SignalKind::window_change()) else {
            return;
        };
        while changes.recv().await.is_some() {
            let size = ExecInput { input: Some(Input::Size(size())) };
            if sender.send(size).await.is_err() {
                return;
            }
        }
    }))
}

#[cfg(test)]
mod tests {
    use std::process::{self, Command};
    use std::time::Duration;

    #[tokio::test]
    async fn the_same_signal_is_reported_twice() {
        let mut signals = super::signals().unwrap();
        let hang_up = format!("kill -HUP {}", process::id());

        for _ in 0..2 {
            assert!(Command::new("sh").args(["-c", &hang_up]).status().unwrap().success());
            let caught = tokio::time::timeout(Duration::from_secs(60), signals.recv()).await;
            assert_eq!(caught, Ok(Some(1)));
        }
    }
}
