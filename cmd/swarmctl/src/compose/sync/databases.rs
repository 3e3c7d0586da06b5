//! Recognizes the databases among the files of a directory.
//!
//! The files of a database belong together, so comparing them one by one is not safe. For example,
//! SQLite's main file looks unchanged while the application's newest rows are in its log.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use compose::SeedFile;

/// Files that mark the data directory of PostgreSQL, MySQL, MariaDB, MongoDB, LMDB or LevelDB.
const MARKERS: [&str; 6] =
    ["PG_VERSION", "ibdata1", "aria_log_control", "WiredTiger", "data.mdb", "CURRENT"];

const SQLITE_HEADER: &[u8] = b"SQLite format 3\0";

/// SQLite appends these to the name of a database for its other files.
const SQLITE_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];

/// Data directories and SQLite files, by their paths in the volume.
pub(super) struct Databases(BTreeSet<PathBuf>);

impl Databases {
    pub(super) fn among(files: &[SeedFile]) -> io::Result<Self> {
        let mut found = BTreeSet::new();
        for file in files.iter().filter(|file| file.metadata.is_file()) {
            if MARKERS.iter().any(|marker| file.relative.ends_with(marker)) {
                found.extend(file.relative.parent().map(Path::to_owned));
            } else if is_sqlite(file)? {
                found.insert(file.relative.clone());
            }
        }
        Ok(Self(found))
    }

    /// Returns the database to which a file belongs.
    pub(super) fn of(&self, relative: &Path) -> Option<&Path> {
        let name = relative.to_str().unwrap_or_default();
        let main_file = SQLITE_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));

        let owners = relative.ancestors().chain(main_file.map(Path::new));
        owners.filter_map(|path| self.0.get(path)).last().map(PathBuf::as_path)
    }
}

fn is_sqlite(file: &SeedFile) -> io::Result<bool> {
    let header = read_header(File::open(&file.path)?)?;

    // A new database stays empty until SQLite has moved the first rows out of its log.
    let has_log = |suffix: &&str| {
        let mut name = file.path.clone().into_os_string();
        name.push(suffix);
        Path::new(&name).exists()
    };
    Ok(is_sqlite_header(&header) || (header.is_empty() && SQLITE_SUFFIXES.iter().any(has_log)))
}

/// Whether the result of [`read_header`] is that of a SQLite database.
pub(super) fn is_sqlite_header(header: &[u8]) -> bool {
    header == SQLITE_HEADER
}

/// Reads as much of a file as it takes to recognize SQLite.
pub(super) fn read_header(content: impl Read) -> io::Result<Vec<u8>> {
    let mut header = Vec::new();
    content.take(SQLITE_HEADER.len() as u64).read_to_end(&mut header)?;
    Ok(header)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_database_includes_its_logs_and_its_directory_but_not_its_neighbors() {
        let dir = tempfile::tempdir().unwrap();
        let write = |(name, content): (&str, &str)| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, content).unwrap();
            SeedFile { relative: name.into(), metadata: path.metadata().unwrap(), path }
        };
        let files = [
            ("app", "SQLite format 3\0"),
            ("pg/PG_VERSION", "17"),
            ("a.db", "text"),
            ("new", ""),
            ("new-wal", "rows"),
            ("empty", ""),
        ];

        let databases = Databases::among(&files.map(write)).unwrap();

        for (file, expected) in [
            ("app", Some("app")),
            ("app-wal", Some("app")),
            ("new-wal", Some("new")),
            ("empty", None),
            ("pg/base/1/1259", Some("pg")),
            ("pg.conf", None),
            ("a.db", None),
            ("my-journal", None),
        ] {
            assert_eq!(databases.of(Path::new(file)), expected.map(Path::new), "{file}");
        }
    }
}
