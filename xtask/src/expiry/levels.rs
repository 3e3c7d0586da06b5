//! Features have only the newest level, and code names a level only by its constant.

use super::releases::Release;
use super::{comment_text, leading_number};
use crate::manual::File;
use crate::source::Source;

/// The file with the constants.
pub(super) const SOURCE: &str = "crates/core/types/src/level.rs";

const COMPARISONS: [&str; 6] = ["<=", ">=", "==", "!=", "<", ">"];

/// Finds the constants that every supported cluster has reached.
///
/// A feature states its level as a number. If it referred to `NEWEST`, it would rise with that
/// constant, and the clusters that use the feature would lose it.
pub(super) fn check_constants(text: &str, last: &Release) -> Vec<String> {
    let constants: Vec<_> = (1..).zip(text.lines()).filter_map(Constant::parse).collect();
    let newest = constants.iter().find(|constant| constant.name == "NEWEST");
    let Some(newest) = newest.and_then(|constant| constant.level) else {
        return vec![format!("{SOURCE}: cannot find the number of `NEWEST`")];
    };

    let finding = |Constant { line, name, level }: &Constant<'_>| {
        let why = match (*name, *level) {
            (_, None) => "must be a number, so that it does not rise with another level".to_owned(),
            ("NEWEST", _) => return None,
            ("PREVIOUS", Some(level)) if level == last.level => return None,
            ("PREVIOUS", _) => format!("must be {}, the level of {}", last.level, last.version),
            (_, Some(level)) if level == newest && level > last.level => return None,
            _ => "is not the level that this release adds; delete it and its checks".to_owned(),
        };
        Some(format!("{SOURCE}:{line}: {name} {why}"))
    };
    constants.iter().filter_map(finding).collect()
}

struct Constant<'a> {
    line: usize,
    name: &'a str,
    /// Its value, if that is written as a number.
    level: Option<u32>,
}

impl<'a> Constant<'a> {
    fn parse((line, text): (usize, &'a str)) -> Option<Self> {
        let (name, value) = text.split_once("const ")?.1.split_once(": u32 =")?;
        Some(Self { line, name, level: value.trim().trim_suffix(";").parse().ok() })
    }
}

/// Finds the code outside tests that compares a feature level with a number.
pub(super) fn check_uses(file: &File) -> Vec<String> {
    let source = Source::new(&file.text, &file.name);
    let code = source.lines().take(source.lines_without_tests());
    code.filter(|(_, line)| comment_text(line).is_none() && compares_with_number(line))
        .map(|(number, _)| {
            format!(
                "{}:{number}: compare a level only with a constant of `types::level`",
                file.name
            )
        })
        .collect()
}

fn compares_with_number(line: &str) -> bool {
    let mut after_levels = line.split("feature_level").skip(1);
    after_levels.any(|rest| {
        let rest = rest.trim_prefix("()").trim_start();
        let operand = COMPARISONS.iter().find_map(|operator| rest.strip_prefix(operator));
        operand.is_some_and(is_level)
    })
}

/// Zero is not a level. It stands for a record that has none.
fn is_level(operand: &str) -> bool {
    leading_number(operand.trim_start()).is_some_and(|number| number > 0)
}
