//! Indexes the files of a tar archive by path.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom};

use tar::EntryType;

use crate::{ArchiveError, invalid};

/// The maximum number of entries. An image has up to four for each layer.
const ENTRIES_MAX: usize = 20_000;

/// The maximum number of links to follow from one name.
const LINKS_MAX: usize = 8;

/// Largest extended header, which a tar reader holds in memory.
const EXTENSION_BYTES_MAX: u64 = 4 << 10;

/// The bytes of a file within the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub offset: u64,
    pub size_bytes: u64,
}

enum Entry {
    File(Span),
    /// A link to another path. Docker uses links for layers that occur more than once.
    Link(String),
}

/// The files of an archive by their normalized paths.
pub(crate) struct Entries(BTreeMap<String, Entry>);

impl Entries {
    pub(crate) fn read(file: &mut (impl Read + Seek)) -> Result<Self, ArchiveError> {
        check_headers(file)?;
        file.rewind()?;

        let mut entries = BTreeMap::new();
        for entry in tar::Archive::new(file).entries_with_seek()? {
            let entry = entry.or_else(damaged)?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let path = normalized("", &name)?;
            let target = entry.link_name_bytes().unwrap_or_default();
            let target = String::from_utf8_lossy(&target);

            let found = match entry.header().entry_type() {
                EntryType::Regular => Entry::File(Span {
                    offset: entry.raw_file_position(),
                    size_bytes: entry.size(),
                }),
                EntryType::Symlink => {
                    let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
                    Entry::Link(normalized(dir, &target)?)
                }
                EntryType::Link => Entry::Link(normalized("", &target)?),
                _ => continue,
            };
            entries.insert(path, found);
        }
        Ok(Self(entries))
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    pub(crate) fn paths(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// Resolves a path from a manifest to a file, following links.
    pub(crate) fn find(&self, name: &str) -> Result<Span, ArchiveError> {
        let mut path = &normalized("", name)?;
        for _ in 0..LINKS_MAX {
            match self.0.get(path) {
                Some(Entry::File(span)) => return Ok(*span),
                Some(Entry::Link(target)) => path = target,
                None => return invalid(format!("the archive is incomplete: {name:?} is missing")),
            }
        }
        invalid(format!("the links of {name:?} form a loop"))
    }
}

/// Checks the number and sizes of the entries. It reads only raw headers, so that an oversized
/// extended header is rejected before it is loaded into memory.
fn check_headers(file: &mut (impl Read + Seek)) -> Result<(), ArchiveError> {
    let length = file.seek(SeekFrom::End(0))?;
    file.rewind()?;

    let mut archive = tar::Archive::new(file);
    for (count, entry) in archive.entries_with_seek()?.raw(true).enumerate() {
        let entry = match entry {
            Ok(entry) => entry,
            Err(_) if count == 0 => {
                return invalid("it is not a tar archive, plain or compressed with gzip");
            }
            Err(error) => return damaged(error),
        };

        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let kind = entry.header().entry_type();
        let is_extension =
            kind.is_gnu_longname() || kind.is_gnu_longlink() || kind.is_pax_local_extensions();
        if count >= ENTRIES_MAX {
            return invalid(format!("the archive has more than {ENTRIES_MAX} entries"));
        } else if entry.raw_file_position().saturating_add(entry.size()) > length {
            return invalid(format!("the archive is cut short in {name:?}"));
        } else if kind.is_gnu_sparse() || (is_extension && entry.size() > EXTENSION_BYTES_MAX) {
            return invalid(format!("the header of {name:?} is too large"));
        }
    }
    Ok(())
}

fn damaged<T>(error: io::Error) -> Result<T, ArchiveError> {
    invalid(format!("the archive is damaged or cut short: {error}"))
}

/// A path from the top of the archive, without `.` and `..`.
fn normalized(dir: &str, name: &str) -> Result<String, ArchiveError> {
    let mut parts = Vec::new();
    let mut escapes = name.starts_with('/');
    for part in dir.split('/').chain(name.split('/')) {
        match part {
            "" | "." => {}
            ".." => escapes |= parts.pop().is_none(),
            part => parts.push(part),
        }
    }
    if escapes {
        invalid(format!("the path {name:?} leads out of the archive"))
    } else {
        Ok(parts.join("/"))
    }
}
