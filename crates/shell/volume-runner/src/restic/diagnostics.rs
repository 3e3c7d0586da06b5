//! Reads what restic writes to its standard error, and turns it into sentences.

use std::collections::{BTreeSet, VecDeque};

use serde_json::Value;
use types::backup_failure::FailureCause;

use crate::error::Error;

const LINES_MAX: usize = 4;
const PACKS_MAX: usize = 10_000;
const PACK_ID_LEN: usize = 64;

/// The beginnings of lines that tell users to run restic, or that only restic's developers need.
const NOISE: [&str; 8] = [
    "the `unlock` command",
    "storage ID ",
    "restic repair ",
    "The repository is damaged",
    "The repository contains damaged",
    "Damaged pack files",
    "error for tree ",
    "Summary: ",
];

/// The last words of a check that has found damage.
const HAS_ERRORS: &str = "repository contains errors";

/// Parts of the errors about a file whose content is wrong.
const CORRUPTION: [&str; 3] = ["decrypting blob", "decompressing blob", "wrong data returned"];

/// What restic has reported. Its size is bounded.
#[derive(Debug, Default)]
pub(super) struct Diagnostics {
    /// The first line, which names the cause where later ones name its effects.
    pub(super) first: Option<String>,
    /// The last lines.
    pub(super) lines: VecDeque<String>,
    /// How often restic has repeated a request.
    pub(super) retries: usize,
    /// How many of those retries cannot succeed, as on a full bucket or with a revoked key.
    pub(super) futile_retries: usize,
    /// Whether a check has found damage.
    pub(super) has_damage: bool,
    /// Whether some data could be read, but was wrong.
    pub(super) has_corruption: bool,
    /// The IDs of the pack files that have wrong data.
    pub(super) corrupt_packs: BTreeSet<String>,
}

impl Diagnostics {
    /// Reads one line. With `--json`, that may be an object whose message has several lines.
    pub(super) fn read(&mut self, line: &str) {
        let object: Value = serde_json::from_str(line).unwrap_or_default();
        let message = object["message"].as_str().or(object["error"]["message"].as_str());

        // restic 0.17 omits the message of some errors.
        let item = object["item"].as_str().map(|item| format!("cannot read {item}"));
        for line in message.or(item.as_deref()).unwrap_or(line).lines() {
            self.read_text(line.trim());
        }
    }

    fn read_text(&mut self, line: &str) {
        let retried = line.split_once("retrying after ");
        self.retries += usize::from(retried.is_some());
        let cause = retried.and_then(|(_, rest)| rest.split_once(": "));
        let kind = cause.and_then(|(_, cause)| FailureCause::of(cause));
        self.futile_retries += usize::from(kind.is_some_and(FailureCause::needs_operator));

        let text = cause
            .map_or(line, |(_, cause)| cause)
            .trim_start_matches("Fatal: ")
            .trim_start_matches("Warning: ");

        self.has_damage |= text == HAS_ERRORS;
        self.has_corruption |= CORRUPTION.iter().any(|part| text.contains(part));
        if let Some(pack) = corrupt_pack(text)
            && self.corrupt_packs.len() < PACKS_MAX
        {
            self.has_corruption = true;
            self.corrupt_packs.insert(pack.to_owned());
        }

        let is_noise = text.is_empty() || NOISE.iter().any(|start| text.starts_with(start));
        if !is_noise && self.lines.back().is_none_or(|last| last != text) {
            self.first.get_or_insert_with(|| text.to_owned());
            self.lines.push_back(text.to_owned());
            self.lines.drain(..self.lines.len().saturating_sub(LINES_MAX));
        }
    }

    /// The last lines as one text.
    pub(super) fn text(&self) -> String {
        Vec::from(self.lines.clone()).join("; ")
    }

    /// Explains a lock that is not stale: restic cannot tell whether a process on another machine
    /// is alive, so it waits until that has not renewed its lock for 30 minutes.
    pub(super) fn lock(&self) -> Error {
        let text = self.text();
        let holder = text.split_once(" by PID ").map(|(_, rest)| format!(" by process {rest}"));
        Error::new(format!("the repository is locked{}", holder.unwrap_or_default())).hint(
            "try again when that restic has ended; if it was killed, its lock expires 30 minutes \
             later",
        )
    }
}

/// Returns the error for what restic has reported, with a hint if it has run out of space.
pub(super) fn explain(text: String) -> Error {
    if FailureCause::of(&text) != Some(FailureCause::NoSpace) {
        return Error::new(text);
    }
    Error::new(text).hint(
        "make room on the target, or on the node if its disk is full; to store less, run `swarmctl \
         backup target update` with a lower --keep, or give a volume x-backup: false",
    )
}

/// The ID in a line such as `pack ID contains 2 errors: …`.
fn corrupt_pack(line: &str) -> Option<&str> {
    let (id, _) = line.strip_prefix("pack ")?.split_once(" contains ")?;
    let is_id = id.len() == PACK_ID_LEN && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[&str]) -> Diagnostics {
        let mut found = Diagnostics::default();
        lines.iter().for_each(|line| found.read(line));
        found
    }

    #[test]
    fn a_lock_names_its_holder_and_its_expiry_in_both_formats() {
        let message = "unable to create lock in backend: repository is already locked exclusively \
                       by PID 7 on w2 by root (UID 0, GID 0)\nlock was created at 2026-01-01 \
                       10:00:00 (3s ago)\nstorage ID 1a2b3c4d\nthe `unlock` command can be used \
                       to remove stale locks";
        let json =
            serde_json::json!({"message_type": "exit_error", "code": 11, "message": message});
        let expected = "the repository is locked by process 7 on w2 by root (UID 0, GID 0); lock \
                        was created at 2026-01-01 10:00:00 (3s ago)\nhint: try again when that \
                        restic has ended; if it was killed, its lock expires 30 minutes later";
        assert_eq!(read(&[&json.to_string()]).lock().to_string(), expected);
        assert_eq!(read(&Vec::from_iter(message.lines())).lock().to_string(), expected);
        assert!(read(&[]).lock().to_string().starts_with("the repository is locked\n"));
    }

    #[test]
    fn json_errors_become_sentences() {
        let found = read(&[
            r#"{"message_type":"error","error":{"message":"open a: denied"},"item":"/a"}"#,
            r#"{"message_type":"error","error":{},"during":"archival","item":"/b"}"#,
            r#"{"message_type":"exit_error","code":3,"message":"Warning: not all was read"}"#,
        ]);
        assert_eq!(found.text(), "open a: denied; cannot read /b; not all was read");
        assert_eq!(read(&["7", "[1]", "{\"cut"]).text(), "7; [1]; {\"cut");
    }

    #[test]
    fn retries_are_counted_and_their_cause_is_kept_once() {
        let retry = |wait| format!("Stat(<config/>) returned error, retrying after {wait}s: down");
        let found = read(&[&retry(1), &retry(2)]);
        assert_eq!((found.retries, found.text()), (2, "down".to_owned()));
    }

    #[test]
    fn only_retries_that_need_an_operator_are_futile() {
        let retry = |cause| format!("Save(<data/4f>) returned error, retrying after 1s: {cause}");
        let found = read(&[&retry("Bucket quota exceeded"), &retry("connection reset by peer")]);
        assert_eq!((found.retries, found.futile_retries), (2, 1));
    }

    #[test]
    fn a_check_tells_missing_from_corrupt_data_and_from_its_own_failure() {
        let (id, end) = ("ab".repeat(32), "Fatal: repository contains errors");
        let missing = read(&[&format!("pack {id}: does not exist"), "", end]);
        assert!(missing.has_damage && !missing.has_corruption);
        assert_eq!(missing.first, Some(format!("pack {id}: does not exist")));
        let corrupt = read(&[
            &format!("pack {id} contains 2 errors: [blob 1: decrypting blob failed]"),
            "pack --help contains 1 errors",
            end,
        ]);
        assert!(corrupt.has_damage && corrupt.has_corruption);
        assert_eq!(Vec::from_iter(corrupt.corrupt_packs), [id]);
        assert!(!read(&["Fatal: unable to open config file"]).has_damage);
    }

    #[test]
    fn any_mix_of_fragments_stays_bounded_and_on_one_line() {
        use types::Entropy;
        let fragments = [
            "{",
            "}",
            "\"message\":",
            "\"",
            "\\n",
            "\n",
            "pack ",
            " contains ",
            "é",
            ": ",
            "retrying after ",
            " by PID ",
            "Fatal: ",
        ];
        let (mut dice, mut found) = (types::entropy::SeededEntropy::new(7), read(&[]));
        for _ in 0..5_000 {
            let mut pick = || fragments[dice.below(fragments.len() as u64) as usize];
            found.read(&(0..6).map(|_| pick()).collect::<String>());
            assert!(found.lines.len() <= LINES_MAX && !found.text().contains('\n'));
            assert_eq!(found.lock().to_string().lines().count(), 2);
        }
    }
}
