//! Keeps a copy of the working tree. Unchanged files keep their dates, so its build is reused.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Makes `copy` hold exactly these files of `source`, and its own directory `target`.
pub(super) fn update<'a>(
    source: &Path,
    copy: &Path,
    files: impl Iterator<Item = &'a Path>,
) -> io::Result<()> {
    let mut wanted = BTreeSet::new();
    // Git also lists the files that were deleted since the last commit.
    for file in files.filter(|file| source.join(file).is_file()) {
        let content = fs::read(source.join(file))?;
        let path = copy.join(file);
        if fs::read(&path).ok().as_ref() != Some(&content) {
            fs::create_dir_all(path.parent().unwrap_or(copy))?;
            fs::write(&path, content)?;
        }
        wanted.insert(path);
    }

    wanted.insert(copy.join("target"));
    remove_others(copy, &wanted)
}

fn remove_others(dir: &Path, wanted: &BTreeSet<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        if wanted.contains(&path) {
            continue;
        }
        if !entry.file_type()?.is_dir() {
            fs::remove_file(&path)?;
            continue;
        }

        // Cargo refuses an empty directory among the members of a workspace.
        remove_others(&path, wanted)?;
        if fs::read_dir(&path)?.next().is_none() {
            fs::remove_dir(&path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, name: &str, text: &str) {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn an_update_removes_a_leftover_mutant_and_a_removed_crate_and_keeps_the_build() {
        let source = tempfile::tempdir().unwrap();
        let copy = tempfile::tempdir().unwrap();
        write(source.path(), "a/lib.rs", "x && y");
        write(copy.path(), "a/lib.rs", "x || y");
        write(copy.path(), "gone/src/lib.rs", "");
        write(copy.path(), "target/debug/a", "");

        let files = ["a/lib.rs", "gone/src/lib.rs"].map(Path::new);
        update(source.path(), copy.path(), files.into_iter()).unwrap();

        assert_eq!(fs::read_to_string(copy.path().join("a/lib.rs")).unwrap(), "x && y");
        assert!(!copy.path().join("gone").exists());
        assert!(copy.path().join("target/debug/a").exists());
    }
}
