//! Where the keys of a model were written, for error messages.

use std::collections::BTreeMap;

/// Maps the path of each key to its `FILE:LINE` location. The empty path maps to the file name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origins(BTreeMap<String, String>);

impl Origins {
    pub(super) fn of(file: &str, lines: &[(String, usize)]) -> Self {
        let keys = lines.iter().map(|(path, line)| (path.clone(), format!("{file}:{line}")));
        Self(keys.chain([(String::new(), file.to_owned())]).collect())
    }

    /// Adds the keys of a later file, which replace those of earlier ones.
    pub(super) fn extend(&mut self, later: Self) {
        self.0.extend(later.0);
    }

    /// The location of a key or, if it has none of its own, of the nearest key above it.
    pub(crate) fn find(&self, mut path: &str) -> String {
        while !path.is_empty() && !self.0.contains_key(path) {
            path = &path[..path.rfind(['.', '[']).unwrap_or(0)];
        }
        self.0.get(path).cloned().unwrap_or_default()
    }
}
