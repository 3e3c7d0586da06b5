//! Reads the outcomes of a crate's mutants, and prints them.

use std::path::Path;

/// What became of the sample of one crate.
pub(super) struct Score {
    name: String,
    caught: usize,
    /// The mutants with which all tests passed.
    survivors: Vec<String>,
    not_compiled: usize,
    /// The number of mutants for which the time limit left no time.
    not_tried: usize,
}

impl Score {
    /// Reads the lists in `dir`, to which `cargo-mutants` adds each mutant when it has tried it.
    pub(super) fn read(name: String, sample: &[&str], dir: &Path) -> Self {
        let list = |file: &str| -> Vec<String> {
            let text = std::fs::read_to_string(dir.join(file)).unwrap_or_default();
            text.lines().filter(|mutant| sample.contains(mutant)).map(str::to_owned).collect()
        };

        let caught = list("caught.txt").len() + list("timeout.txt").len();
        let survivors = list("missed.txt");
        let not_compiled = list("unviable.txt").len();
        let not_tried = sample.len().saturating_sub(caught + survivors.len() + not_compiled);
        Self { name, caught, survivors, not_compiled, not_tried }
    }
}

/// Returns the survivors, and a table with a row for each crate.
pub(super) fn report(scores: &[Score]) -> String {
    let survivors = scores.iter().flat_map(|score| &score.survivors);
    let mut lines: Vec<_> = survivors.map(|mutant| format!("survived: {mutant}")).collect();

    lines.push(format!("\n{:<30}CAUGHT   SURVIVED   NOT COMPILED   NOT TRIED", "CRATE"));
    for Score { name, caught, survivors, not_compiled, not_tried } in scores {
        let survived = survivors.len();
        lines.push(format!("{name:<30}{caught:<9}{survived:<11}{not_compiled:<15}{not_tried}"));
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_was_cut_short_counts_only_what_it_has_tried_of_the_sample() {
        let dir = tempfile::tempdir().unwrap();
        for (file, text) in
            [("caught.txt", "a\nz\n"), ("timeout.txt", "b\n"), ("missed.txt", "c\n")]
        {
            std::fs::write(dir.path().join(file), text).unwrap();
        }

        let score = Score::read("members".into(), &["a", "b", "c", "d", "e"], dir.path());

        let text = report(&[score]);
        let last_row: Vec<_> = text.lines().last().unwrap().split_whitespace().collect();
        assert!(text.starts_with("survived: c\n"), "{text}");
        assert_eq!(last_row, ["members", "2", "1", "0", "2"]);
    }
}
