//! Keeps the join token out of the process list and of `/proc/PID/environ`, which show a process's
//! initial arguments and environment for as long as it runs. A process that received the token in
//! either place executes itself again, and reads the token from a pipe.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use crate::cli::{JoinArgs, TOKEN_ENV, TOKEN_FILE_ENV};

/// Stands for standard input.
pub(crate) const STDIN: &str = "-";

/// The size limit of a token: ten times that of a real token, and less than any pipe's buffer.
const TOKEN_BYTES_MAX: u16 = 1024;

/// Reads the join token from the flag, the environment, a file or standard input.
pub(crate) fn take(args: &JoinArgs) -> anyhow::Result<String> {
    let visible = args.token.as_deref().filter(|token| *token != STDIN);
    let token = match (&args.token_file, visible) {
        (Some(path), _) if path != Path::new(STDIN) => std::fs::File::open(path)
            .and_then(first_line)
            .with_context(|| format!("cannot read the join token from {}", path.display()))?,
        (None, Some(token)) => token.trim().to_owned(),
        _ => first_line(std::io::stdin())
            .context("cannot read the join token from standard input")?,
    };
    ensure!(token.len() < TOKEN_BYTES_MAX.into(), "cannot join: this is too long for a join token");
    hide(Some(&token), visible.is_some())?;
    Ok(token)
}

/// Removes an unneeded join token from the process's environment.
pub(crate) fn discard() -> anyhow::Result<()> {
    hide(None, false)
}

/// Executes this program again if the token is visible in its arguments or environment. Returns
/// only if the token is not visible, or on an error.
fn hide(token: Option<&str>, is_in_arguments: bool) -> anyhow::Result<()> {
    if !is_in_arguments && std::env::var_os(TOKEN_ENV).is_none() {
        return Ok(());
    }
    Err(this_command(token)?.exec()).context("cannot restart without the join token")
}

/// Returns the first non-blank line, without surrounding whitespace. It does not wait for the end
/// of the input, which may be a terminal.
pub(crate) fn first_line(source: impl Read) -> std::io::Result<String> {
    let mut source = BufReader::new(source.take(TOKEN_BYTES_MAX.into()));
    let mut bytes = Vec::new();
    while source.read_until(b'\n', &mut bytes)? > 0 {
        if text::decode(&bytes).is_ok_and(|text| !text.trim().is_empty()) {
            break;
        }
    }

    let text = text::decode(&bytes)?;
    Ok(text.trim().lines().next().unwrap_or_default().trim().to_owned())
}

/// Rebuilds the current command, with the token only on its standard input.
pub(crate) fn this_command(token: Option<&str>) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this program")?);
    command.env_remove(TOKEN_ENV).env_remove(TOKEN_FILE_ENV).stdin(Stdio::null());
    let mut args = std::env::args_os();
    command.arg0(args.next().unwrap_or_default());
    // The subcommand.
    command.args(args.next());
    if let Some(token) = token {
        let (reader, mut writer) = std::io::pipe().context("cannot pass the join token on")?;
        writer.write_all(token.as_bytes())?;
        command.args(["--token", STDIN]).stdin(reader);
    }
    command.args(without_token(args));
    Ok(command)
}

/// Pipes the unlock key to a command, because the key's source may be readable only once.
pub(crate) fn pass_unlock_key(command: &mut Command, key: &seal::Key) -> anyhow::Result<()> {
    let (reader, mut writer) = std::io::pipe().context("cannot pass the unlock key on")?;
    writer.write_all(key.expose_text().as_bytes())?;
    command.stdin(reader);
    Ok(())
}

fn without_token(mut args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let is_flag = |text: &str| ["--token", "--token-file"].contains(&text);
    let mut kept = Vec::new();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy();
        if is_flag(&text) {
            args.next();
        } else if !text.split_once('=').is_some_and(|(flag, _)| is_flag(flag)) {
            kept.push(arg);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_as_any_editor_has_saved_it() {
        let marked = "\u{feff}\r\n SWMTKN-1-a \r\nsecond\r\n";
        let wide = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
        let plain = b"SWMTKN-1-a".to_vec();

        for saved in [plain, marked.into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            assert_eq!(first_line(saved.as_slice()).unwrap(), "SWMTKN-1-a", "{saved:?}");
        }
        assert!(first_line(b"K\xf6ln".as_slice()).is_err());
    }
}
