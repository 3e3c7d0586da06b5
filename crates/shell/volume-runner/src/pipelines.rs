//! Makes a dump command fail if any part of one of its pipelines does.
//!
//! A shell reports only the exit code of the last part, so `pg_dump | gzip` succeeds without a
//! database. `set -o pipefail` cannot help: the `sh` of many images lacks it, and it would break
//! commands that work, such as `ls | head -n 1`.
//!
//! So [`guard`] wraps each other part in a subshell that signals the main shell when it fails. No
//! exit code inside the command changes, and neither does its output. The quoted script of
//! `sh -c` or `su -c` is guarded in the same way.

mod scan;
#[cfg(test)]
mod tests;

use std::ops::Range;

use self::scan::{leading_parts, quoted_scripts};

/// Defines what happens when a part ends. 141 is the code of a program that `SIGPIPE` has ended,
/// because the next part had read enough. It is one line, so that errors keep their line numbers.
const PRELUDE: &str = "swarmd_part_ended() { case $1 in 0|141) ;; *) \
    echo \"a part of its pipeline exited with code $1\" >&2; kill -s USR1 $$;; esac; }; \
    trap 'exit 1' USR1; ";

/// The inner subshell keeps the part's own `exec` and `trap` away from this trap.
const BEFORE_PART: &str = "( trap 'swarmd_part_ended $?' EXIT; ( ";
const AFTER_PART: &str = " ) ) ";

/// For a command with syntax that the scanner does not know.
const PIPEFAIL: &str = "if (set -o pipefail) 2>/dev/null; then set -o pipefail; fi; ";

/// Returns the script for `sh -c` that runs a command.
pub(crate) fn guard(command: &str) -> String {
    if !command.contains('|') {
        return command.to_owned();
    }
    let Some(parts) = leading_parts(command) else {
        return format!("{PIPEFAIL}{command}");
    };

    let mut insertions = wrappers(&parts);
    for script in quoted_scripts(command) {
        // Each addition ends the quotes around the script, and has single quotes of its own.
        let quote = &command[script.start - 1..script.start];
        let parts = leading_parts(&command[script.clone()]).unwrap_or_default();
        insertions.extend(wrappers(&parts).into_iter().map(|(position, text)| {
            let escaped = text.replace('\'', r"'\''");
            (script.start + position, format!("{quote}'{escaped}'{quote}"))
        }));
    }
    insertions.sort_by_key(|(position, _)| *position);

    let mut script = String::new();
    let mut copied = 0;
    for (position, text) in insertions {
        script.push_str(&command[copied..position]);
        script.push_str(&text);
        copied = position;
    }
    script + &command[copied..]
}

/// Returns the texts that guard these parts of a script, each with its position.
fn wrappers(parts: &[Range<usize>]) -> Vec<(usize, String)> {
    let prelude = (!parts.is_empty()).then_some((0, PRELUDE));
    let around = parts.iter().flat_map(|part| [(part.start, BEFORE_PART), (part.end, AFTER_PART)]);
    prelude.into_iter().chain(around).map(|(position, text)| (position, text.to_owned())).collect()
}
