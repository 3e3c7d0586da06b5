//! Reads what a deploy has printed, and hides decrypted values in it.
//!
//! An error or a dry run may quote any value of the files, or a part of one. A task could repeat
//! them in any form, so a deploy that has decrypted a file prints none.

use std::collections::BTreeSet;

use releases::git::Report;
use types::git::{Outcome, ReportLine};

use crate::jail::Ended;

const HIDDEN: &str = "(hidden)";

/// Shorter values, such as `1` and `no`, are in most texts by chance.
const VALUE_BYTES_MIN: usize = 4;

/// What surrounds a password in a URL, a connection string, JSON or a command.
const SEPARATORS: &str = ":/@?&=;,\"'{}[] \t";

/// Only the end of the output is stored, so only about this much is searched.
const SEARCHED_BYTES_MAX: usize = 32 << 10;

/// The search for the values of more text than this would take too much time and memory.
const DECRYPTED_BYTES_MAX: usize = 1 << 20;
const ALL_HIDDEN: &str = "(hidden, because the encrypted files have more than 1 MiB)";

/// Separates the report of a deploy from its output.
pub(crate) fn report(ended: &Ended, stack: &str) -> Report {
    let mut decrypted = Vec::new();
    let mut outcome = None;
    let mut lines = Vec::new();
    for line in ended.stdout.lines() {
        match ReportLine::decode(line) {
            Some(ReportLine::Decrypted(text)) => decrypted.push(text),
            Some(ReportLine::End(last)) => outcome = Some(last),
            None => lines.push(line),
        }
    }

    // A program that was cut off has not named its values. Its usage errors cannot have any.
    if outcome.is_none() {
        lines.retain(|line| line.starts_with("error: "));
    }

    let can_search = decrypted.iter().map(String::len).sum::<usize>() <= DECRYPTED_BYTES_MAX;
    // The stack's name is public. It often names a database too, and hints need it.
    let values = decrypted.iter().flat_map(|text| values_of(text)).filter(|value| value != stack);
    let values: Option<BTreeSet<_>> = can_search.then(|| values.collect());
    let hide = |text: &str| match &values {
        Some(values) => hide(text, values),
        None => ALL_HIDDEN.to_owned(),
    };
    let outcome = match outcome {
        Some(Outcome::Held(hold, why)) => Outcome::Held(hold, hide(&why)),
        Some(Outcome::Waiting(why)) => Outcome::Waiting(hide(&why)),
        Some(Outcome::Failed(why)) => Outcome::Failed(hide(&why)),
        Some(other) => other,
        // The commit is not to blame for a wait behind other deploys, or for a lack of memory.
        None => Outcome::Waiting(format!("the deploy did not finish: {}", ended.failure())),
    };
    Report { outcome, output: hide(&last_lines(&lines)) }
}

/// Joins whole lines, because the rest of a value that was cut would not be recognized.
fn last_lines(lines: &[&str]) -> String {
    let mut bytes = 0;
    let first = lines.iter().rposition(|line| {
        bytes += line.len() + 1;
        bytes > SEARCHED_BYTES_MAX
    });
    lines[first.map_or(0, |too_many| too_many + 1)..].join("\n")
}

/// Returns what may be a value in a file of any format: each line, what follows its key, and the
/// parts of that.
fn values_of(text: &str) -> Vec<String> {
    let mut values = Vec::new();
    for line in text.lines().flat_map(|line| line.split("\\n")) {
        let after_key = line.split_once(['=', ':']).map_or("", |(_, value)| value);
        let before_comment = after_key.split(" #").next().unwrap_or_default();
        let whole = if after_key.is_empty() { line } else { before_comment };
        let parts = whole.split(|c| SEPARATORS.contains(c));

        for value in [line, after_key, before_comment].into_iter().chain(parts) {
            let value = value.trim().trim_start_matches("- ").trim_end_matches(',');
            let value = value.trim_matches(['"', '\'']);
            values.extend([value.to_owned(), value.escape_debug().to_string()]);
        }
    }
    values.retain(|value| value.len() >= VALUE_BYTES_MIN);
    values
}

/// Marks all matches before it replaces any, so that overlapping values leave no remainder.
fn hide(text: &str, values: &BTreeSet<String>) -> String {
    let mut is_hidden = vec![false; text.len()];
    for value in values {
        for (at, _) in text.match_indices(value.as_str()) {
            is_hidden[at..at + value.len()].fill(true);
        }
    }

    let mut shown = String::new();
    for (at, character) in text.char_indices() {
        if !is_hidden[at] {
            shown.push(character);
        } else if at == 0 || !is_hidden[at - 1] {
            shown.push_str(HIDDEN);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(lines: &[String]) -> Ended {
        Ended { stdout: lines.join("\n"), ..Ended::default() }
    }

    #[test]
    fn decrypted_values_are_hidden_in_the_output_and_in_the_message() {
        let files = ["A=s3cret\r\nB=\"two words\" # why\nC=1", "{\n \"key\": \"pa\u{df}wort\",\n}"];
        let mut lines = vec!["web.1 | s3cret, two words, pa\u{df}wort, 1".to_owned()];
        lines.extend(files.map(|text| ReportLine::Decrypted(text.to_owned()).encode()));
        lines.push(ReportLine::End(Outcome::Failed("invalid port \"s3cret\"".to_owned())).encode());

        let Report { outcome, output } = report(&printed(&lines), "shop");
        assert_eq!(output, "web.1 | (hidden), (hidden), (hidden), 1");
        assert_eq!(outcome, Outcome::Failed("invalid port \"(hidden)\"".to_owned()));
    }

    #[test]
    fn the_parts_of_a_value_are_hidden() {
        for (file, part) in [
            ("DATABASE_URL=postgres://app:s3c%40ret@db/app", "s3c%40ret"),
            ("DSN=Server=db;Password=s3cret;Port=1", "s3cret"),
            (r#"{"a":"1","key":"s3cret","b":"2"}"#, "s3cret"),
            ("requirepass s3cret", "s3cret"),
        ] {
            let lines = [
                format!("~ command: <{part}>"),
                ReportLine::Decrypted(file.to_owned()).encode(),
                ReportLine::End(Outcome::Failed(format!("invalid mode <{part}>"))).encode(),
            ];

            let Report { outcome, output } = report(&printed(&lines), "shop");
            assert_eq!(output, "~ command: <(hidden)>", "{file}");
            assert_eq!(outcome, Outcome::Failed("invalid mode <(hidden)>".to_owned()));
        }
    }

    #[test]
    fn the_name_of_the_stack_stays_in_a_hint() {
        let lines = [
            "shop_web, s3cret".to_owned(),
            ReportLine::Decrypted("URL=postgres://shop:s3cret@db/shop".to_owned()).encode(),
            ReportLine::End(Outcome::Repeated).encode(),
        ];
        assert_eq!(report(&printed(&lines), "shop").output, "shop_web, (hidden)");
    }

    #[test]
    fn everything_is_hidden_if_there_is_too_much_to_search_for() {
        let file = format!("{}\nA=s3cret", "#".repeat(DECRYPTED_BYTES_MAX));
        let lines = [
            "s3cret".to_owned(),
            ReportLine::Decrypted(file).encode(),
            ReportLine::End(Outcome::Failed("s3cret".to_owned())).encode(),
        ];

        let Report { outcome, output } = report(&printed(&lines), "shop");
        assert_eq!(output, ALL_HIDDEN);
        assert_eq!(outcome, Outcome::Failed(ALL_HIDDEN.to_owned()));
    }

    #[test]
    fn overlapping_values_leave_nothing() {
        let values = ["abcdef", "defghi"].map(str::to_owned).into();
        assert_eq!(hide("<abcdefghi>", &values), "<(hidden)>");
    }

    #[test]
    fn a_program_that_was_killed_is_run_again_and_its_output_is_dropped() {
        let Report { outcome, output } = report(&printed(&["web.1 | s3cret".to_owned()]), "shop");
        assert!(matches!(outcome, Outcome::Waiting(_)));
        assert_eq!(output, "");
    }
}
