//! Records the areas that have passed. Each has a file, so lanes and branches do not conflict.

use std::path::PathBuf;
use std::{fs, io};

use super::inputs::Fingerprint;

/// How an area's last pass relates to the current sources, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    /// Nothing that it depends on has changed.
    Passed,
    /// A dependency has changed, but nothing that the area covers.
    Stale,
    /// Something that it covers has changed.
    Changed,
    /// It has never run, or its last run failed.
    Missing,
}

impl Status {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

pub(super) struct Record {
    dir: PathBuf,
}

impl Record {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    pub(super) fn status(&self, area: &str, current: &Fingerprint) -> Status {
        let text = fs::read_to_string(self.dir.join(area)).unwrap_or_default();
        match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["covered", covered, "inputs", _] if covered != current.covered => Status::Changed,
            ["covered", _, "inputs", inputs] if inputs != current.inputs => Status::Stale,
            ["covered", _, "inputs", _] => Status::Passed,
            _ => Status::Missing,
        }
    }

    /// Records a pass, or with `None` a failure, which cancels any earlier pass.
    pub(super) fn save(&self, area: &str, passed: Option<&Fingerprint>) -> io::Result<()> {
        let text = match passed {
            Some(Fingerprint { covered, inputs }) => {
                format!("covered {covered}\ninputs {inputs}\n")
            }
            None => "failed\n".to_owned(),
        };
        fs::create_dir_all(&self.dir)?;
        fs::write(self.dir.join(area), text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_counts_until_the_sources_change_or_the_area_fails() {
        let dir = tempfile::tempdir().unwrap();
        let record = Record::new(dir.path().join("record"));
        let of = |covered: &str, inputs: &str| Fingerprint {
            covered: covered.into(),
            inputs: inputs.into(),
        };
        record.save("rig", Some(&of("a", "b"))).unwrap();
        assert_eq!(record.status("rig", &of("a", "b")), Status::Passed);
        assert_eq!(record.status("rig", &of("a", "c")), Status::Stale);
        assert_eq!(record.status("rig", &of("d", "c")), Status::Changed);
        assert_eq!(record.status("sim", &of("a", "b")), Status::Missing);
        record.save("rig", None).unwrap();
        assert_eq!(record.status("rig", &of("a", "b")), Status::Missing);
    }
}
