//! The flags with which `compose run` and `compose exec` attach a command to this terminal.

use std::io::{IsTerminal, stdin, stdout};

use clap::{ArgAction, Args};

/// Flags for the standard streams of a command.
#[derive(Debug, Args)]
pub(super) struct StreamArgs {
    /// Start the command in the background, and return
    #[arg(short, long)]
    pub detach: bool,
    /// Forward standard input, unless this is set to false
    #[arg(short, long, action = ArgAction::Set, value_name = "BOOL", hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true")]
    interactive: bool,
    /// Do not allocate a terminal (default: allocate one if swarmctl runs in one)
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Accepted for the sake of "-it"
    #[arg(short, long, hide = true)]
    tty: bool,
}

impl StreamArgs {
    pub(super) fn takes_input(&self) -> bool {
        self.interactive && !self.detach
    }

    pub(super) fn has_terminal(&self) -> bool {
        let can_type = !self.interactive || stdin().is_terminal();
        !self.detach && !self.no_tty && can_type && (self.tty || stdout().is_terminal())
    }
}
