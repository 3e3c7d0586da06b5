//! Labels of other tools that begin with `swarm.`, such as `swarm.cronjob.enable`.
//!
//! In a stored service, that prefix is reserved for options, and an unknown key makes the log entry
//! unreadable. Such labels are therefore stored under an escaped key. Clients see the original key.

use types::Labels;
use types::options::PREFIX;
use types::route;
use types::settings::escaped::PREFIX as ESCAPE;

/// The first segment after `swarm.` of each option key.
const OPTIONS: [&str; 9] = [
    "affinity",
    "depends-on",
    "preemption",
    "priority",
    "rebalance",
    "rebalancing",
    "schedule",
    "strategy",
    "update",
];

/// Escapes the keys of other tools' labels for storage.
pub fn escape(labels: &mut Labels) {
    let foreign: Vec<_> = labels.extract_if(.., |key, _| is_foreign(key)).collect();
    for (key, value) in foreign {
        labels.insert(format!("{ESCAPE}{key}"), value);
    }
}

/// Restores the original keys of escaped labels.
pub fn unescape(labels: &mut Labels) {
    let is_escaped = |key: &str| key.strip_prefix(ESCAPE).is_some_and(is_foreign);
    let escaped: Vec<_> = labels.extract_if(.., |key, _| is_escaped(key)).collect();
    for (key, value) in escaped {
        labels.insert(key[ESCAPE.len()..].to_owned(), value);
    }
}

/// Returns whether a key belongs to another tool. A key that resembles an option counts as a
/// misspelling instead, so it stays unescaped and is rejected.
fn is_foreign(key: &str) -> bool {
    let word = key.strip_prefix(PREFIX).and_then(|rest| rest.split('.').next());
    // Other tools use words that resemble `route`, so only the exact prefix is reserved.
    !key.starts_with(route::LABEL_PREFIX)
        && word.is_some_and(|word| !OPTIONS.iter().any(|option| is_typo_of(word, option)))
}

/// Whether two words differ in at most two neighbouring letters.
fn is_typo_of(word: &str, option: &str) -> bool {
    // The difference is what remains of the longer word without the common prefix and suffix.
    let (word, option) = (word.as_bytes(), option.as_bytes());
    let same = |(a, b): &(&u8, &u8)| a.eq_ignore_ascii_case(b);
    let prefix_length = word.iter().zip(option).take_while(same).count();
    let ends = word[prefix_length..].iter().rev().zip(option[prefix_length..].iter().rev());
    word.len().max(option.len()) - prefix_length - ends.take_while(same).count() <= 2
}

#[cfg(test)]
mod tests {
    use types::options::ServiceOptions;

    use super::*;

    #[test]
    fn a_malformed_route_is_refused() {
        let mut labels = Labels::from([("swarm.route.web".to_owned(), "1".to_owned())]);
        escape(&mut labels);
        assert!(ServiceOptions::take(&mut labels).is_err());
    }

    #[test]
    fn labels_of_other_tools_pass_and_misspelt_options_do_not() {
        for (key, passes) in [
            ("swarm.cronjob.schedule", true),
            ("swarm.autoscaler", true),
            ("swarm.router.rule", true),
            ("swarm.option.later", true),
            ("escaped.other", true),
            ("swarm.stratgy", false),
            ("swarm.depends_on", false),
            ("swarm.PRIORITY", false),
            ("swarm.schedule.zone", false),
        ] {
            let given = Labels::from([(key.to_owned(), "1".to_owned())]);
            let mut labels = given.clone();
            escape(&mut labels);
            assert_eq!(ServiceOptions::take(&mut labels).is_ok(), passes, "{key}");
            unescape(&mut labels);
            assert_eq!(labels, given);
        }
    }
}
