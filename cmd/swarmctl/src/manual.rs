//! Tests that compare the user manual with the command line.

use crate::cli::Cli;

#[test]
fn the_command_reference_is_current() -> std::io::Result<()> {
    command_reference::assert_current(Cli::documented())
}

#[test]
fn every_command_in_the_manual_is_valid() -> std::io::Result<()> {
    command_reference::assert_examples_parse("swarmctl", |words| Cli::read(words).map(drop))
}
