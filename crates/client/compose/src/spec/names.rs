//! Maps compose names to cluster names, which are more restricted.

use std::collections::BTreeMap;

use crate::load::Project;

/// The longest name of a service or network.
const NAME_BYTES_MAX: usize = 63;

/// The maximum length of a secret's or config's name without its version suffix.
const FILE_NAME_BYTES_MAX: usize = 56;

impl Project {
    /// The name in the cluster of a service in the files.
    pub fn service_name(&self, name: &str) -> String {
        valid_name(&format!("{}_{name}", self.name))
    }

    /// Maps the cluster name of every service, selected or not, to its name in the files.
    pub fn service_names(&self) -> BTreeMap<String, String> {
        let names = self.model["services"].as_object().into_iter().flatten();
        names.map(|(name, _)| (self.service_name(name), name.clone())).collect()
    }
}

/// Returns a valid name for a service or network. A valid name is returned unchanged.
pub(super) fn valid_name(name: &str) -> String {
    let slug = name.replace('.', "-");
    if slug.len() <= NAME_BYTES_MAX && slug.ends_with(|c: char| c.is_ascii_alphanumeric()) {
        slug
    } else {
        hashed(name, NAME_BYTES_MAX)
    }
}

/// Returns a valid name for a secret or config.
pub(super) fn valid_file_name(name: &str) -> String {
    if name.len() <= FILE_NAME_BYTES_MAX && name.ends_with(|c: char| c.is_ascii_alphanumeric()) {
        name.to_owned()
    } else {
        derived(name)
    }
}

/// Derives a name for an unnamed object from a string that identifies it.
pub(super) fn derived(text: &str) -> String {
    hashed(text, FILE_NAME_BYTES_MAX)
}

/// Returns a readable prefix of `text`, followed by a hash of the whole text. The result must never
/// change between releases, because existing volumes are looked up by these names.
fn hashed(text: &str, bytes_max: usize) -> String {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let mut slug = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    // Leave room for the hyphen and the eight digits of the hash.
    slug.truncate(bytes_max - 9);
    format!("{slug}-{:08x}", types::hash::fnv1a(text))
}
