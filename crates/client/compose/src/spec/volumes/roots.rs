//! Chooses the volume for each path in a project that a service writes to.
//!
//! A *root* is a path with a volume of its own. In a new project, the roots are the outermost
//! written paths. After that, a path stays in the volume that has its data, whichever other paths
//! the files bind. A parent that is bound later gets a *partial* volume, and the earlier roots are
//! mounted on top of it. See `design/admission.md`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::binds::{Sources, name_of};
use crate::load::Project;

/// What a hyphen in the name of a volume commonly stands for.
const SEPARATORS: [&str; 5] = ["/", "-", ".", "/.", " "];

/// The number of paths to try grows exponentially with the words in a name.
const WORDS_MAX: usize = 7;

impl Sources {
    /// Returns the root whose volume holds `source`, if a service writes to that or to a parent.
    pub(super) fn root_of<'a>(&self, project: &Project, source: &'a Path) -> Option<&'a Path> {
        if source.starts_with("..") {
            return None;
        }
        let deployed = &project.deployed;
        let outermost = source.ancestors().filter(|path| self.written.contains(*path)).last()?;

        let is_mounted = |path: &&Path| deployed.mounts_volume(&name_of(project, path));
        if let Some(root) = source.ancestors().find(is_mounted) {
            return Some(root);
        }

        // Earlier releases always used the outermost path, so volumes further in are outdated.
        if deployed.has_volume(&name_of(project, outermost)) {
            return Some(outermost);
        }

        let has_volume = |path: &&Path| {
            deployed.has_volume(&name_of(project, path))
                || deployed.has_volume(&partial_name(project, path))
        };
        Some(source.ancestors().find(has_volume).unwrap_or(outermost))
    }

    /// Returns the paths below a directory that are in a different volume from their parents,
    /// relative to the directory.
    pub(super) fn volumes_in(&self, project: &Project, dir: &Path) -> BTreeSet<PathBuf> {
        let begins_volume = |path: &&Path| {
            let parent_root = path.parent().and_then(|parent| self.root_of(project, parent));
            self.root_of(project, path) != parent_root
        };

        self.all
            .iter()
            .chain(project.deployed.roots())
            .flat_map(|path| path.ancestors())
            .filter(|path| path.starts_with(dir) && *path != dir)
            .filter(begins_volume)
            .filter_map(|path| path.strip_prefix(dir).ok())
            .map(Path::to_owned)
            .collect()
    }

    /// Returns the name of a root's volume.
    pub(super) fn volume_name(&self, project: &Project, root: &Path) -> String {
        let deployed = &project.deployed;
        let whole = name_of(project, root);
        let partial = partial_name(project, root);

        let is_partial = !deployed.has_volume(&whole)
            && (deployed.has_volume(&partial) || !self.volumes_in(project, root).is_empty());
        if is_partial { partial } else { whole }
    }
}

/// Returns an unused volume that has files of `source` too, although that is mounted from `root`.
/// Earlier clients can leave a project with both, and the names do not tell which is current.
pub(super) fn passed_over(project: &Project, source: &Path, root: &Path) -> Option<String> {
    source
        .ancestors()
        .take_while(|path| *path != root)
        .map(|path| name_of(project, path))
        .find(|name| project.deployed.has_volume(name))
}

/// Returns the name of a partial volume. After `compose down`, only this name tells that the
/// volumes inside it are current, so it must never change.
fn partial_name(project: &Project, root: &Path) -> String {
    name_of(project, &root.join("*"))
}

/// Returns the root that a volume is named after. If neither a file nor a service mentions the root
/// any more, only the name is left: it has the words of the path, and a hash that confirms a guess.
pub(super) fn root_named(project: &Project, volume: &str) -> Option<PathBuf> {
    let (slug, hash) = volume.strip_prefix(&format!("{}_", project.name))?.rsplit_once('-')?;
    let words: Vec<_> = slug.split('-').collect();
    let is_hash = hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok();
    if !is_hash || words.len() > WORDS_MAX {
        return None;
    }

    let (first, rest) = words.split_first()?;
    let mut guesses = vec![(*first).to_owned()];
    for word in rest {
        guesses = guesses
            .iter()
            .flat_map(|start| SEPARATORS.map(|separator| format!("{start}{separator}{word}")))
            .collect();
    }

    guesses
        .into_iter()
        .map(PathBuf::from)
        .find(|root| name_of(project, root) == volume || partial_name(project, root) == volume)
}
