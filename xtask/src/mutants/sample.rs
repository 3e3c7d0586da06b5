//! Chooses mutants by a seed, which `cargo-mutants` cannot do.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io;

use anyhow::Context;
use sha2::{Digest, Sha256};

/// Returns up to `size` of the mutants. A seed chooses the same ones after tests were added.
pub(super) fn choose<'a>(
    mutants: impl Iterator<Item = &'a str>,
    seed: u64,
    size: usize,
) -> Vec<&'a str> {
    let mut mutants: Vec<_> = mutants.collect();
    mutants.sort_by_cached_key(|name| Sha256::digest(format!("{seed} {name}")).to_vec());
    mutants.truncate(size);
    mutants
}

/// Returns a regular expression that matches only this name.
pub(super) fn pattern(name: &str) -> String {
    let mut pattern = String::from("^");
    for character in name.chars() {
        if r"\.+*?()|[]{}^$".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern + "$"
}

/// Returns a diff that changes just the lines of these mutants. A name begins with `FILE:LINE:`.
pub(super) fn diff(
    mutants: &[&str],
    read: impl Fn(&str) -> io::Result<String>,
) -> anyhow::Result<String> {
    let mut lines_by_file = BTreeMap::<_, BTreeSet<usize>>::new();
    for name in mutants {
        let mut parts = name.split(':');
        let (file, line) = parts.next().zip(parts.next()).context("a mutant has no position")?;
        lines_by_file.entry(file).or_default().insert(line.parse()?);
    }

    let mut diff = String::new();
    for (file, wanted) in lines_by_file {
        writeln!(diff, "--- a/{file}\n+++ b/{file}")?;
        for (number, line) in (1..).zip(read(file)?.lines()) {
            if wanted.contains(&number) {
                writeln!(diff, "@@ -{number},1 +{number},1 @@\n-old\n+{line}")?;
            }
        }
    }
    Ok(diff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_depends_on_the_seed_and_not_on_the_order_of_the_list() {
        let names: Vec<_> = (0..100).map(|line| format!("src/lib.rs:{line}: delete !")).collect();
        let all = || names.iter().map(String::as_str);

        let sample = choose(all(), 1, 20);

        assert_eq!(sample.len(), 20);
        assert_eq!(choose(all().rev(), 1, 20), sample);
        assert_ne!(choose(all(), 2, 20), sample);
        assert_eq!(choose(all(), 1, 500).len(), 100);
    }

    #[test]
    fn the_diff_has_each_line_of_the_sample_once() {
        let mutants = ["a.rs:2:5: delete !", "a.rs:2:9: replace && with ||"];

        let diff = diff(&mutants, |_| Ok("one\ntwo\nthree\n".to_owned())).unwrap();

        assert_eq!(diff, "--- a/a.rs\n+++ b/a.rs\n@@ -2,1 +2,1 @@\n-old\n+two\n");
    }

    #[test]
    fn operators_in_a_name_match_literally() {
        let name = "a.rs:1:2: replace || with && in f -> Vec<u8> with vec![0]";
        assert_eq!(
            pattern(name),
            r"^a\.rs:1:2: replace \|\| with && in f -> Vec<u8> with vec!\[0\]$"
        );
    }
}
