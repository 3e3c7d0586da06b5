//! Packs a writable project directory into a seed: an archive that a node extracts into a new
//! volume. The archive is split into parts, and each part is stored as a secret.

use std::fs::{self, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tar::{EntryType, Header};
use wire::api::FileTarget;

use super::binds::TOTAL_BYTES_MAX;
use crate::spec::files::{self, File, FileKind, Source};
use crate::spec::service::Builder;
use crate::spec::{STACK_LABEL, names};

/// The size of one part, below the limit for a secret.
const PART_BYTES: usize = 480 << 10;

/// Adds the archive of `dir` to the service as secrets, and returns the number of parts.
pub(super) fn attach(b: &mut Builder<'_>, volume: &str, dir: &Path) -> io::Result<usize> {
    let project = &b.context.project.name;
    let part_name = |part: usize| names::derived(&format!("{volume} seed {part}"));
    let mut notes = b.context.notes.borrow_mut();
    // The services that share a directory share its archive.
    if !notes.files.contains_key(&part_name(0)) {
        let used: usize = notes.files.values().map(|file| file.data.len()).sum();
        let archive = pack(dir, TOTAL_BYTES_MAX.saturating_sub(used))?;
        for (part, data) in archive.chunks(PART_BYTES).enumerate() {
            let file = secret(project, part_name(part), data, dir);
            notes.files.insert(file.name.clone(), file);
        }
    }
    let exists = |part: &usize| notes.files.contains_key(&part_name(*part));
    let parts = (0..).take_while(exists).count();
    drop(notes);
    for part in 0..parts {
        let name = part_name(part);
        // One service may bind the directory twice.
        if b.container.secrets.iter().all(|s| s.secret_name != name) {
            files::refer(b, FileKind::Secret, name, target(volume, part));
        }
    }
    Ok(parts)
}

fn secret(project: &str, name: String, data: &[u8], dir: &Path) -> File {
    File {
        kind: FileKind::Secret,
        name,
        has_fixed_name: false,
        data: data.to_vec(),
        labels: [(STACK_LABEL.to_owned(), project.to_owned())].into(),
        template_driver: None,
        source: Source::File(dir.to_owned()),
        label_pairs: vec![format!("{STACK_LABEL}={project}")],
    }
}

fn target(volume: &str, part: usize) -> FileTarget {
    FileTarget {
        name: types::seed::target(volume, part),
        uid: "0".to_owned(),
        gid: "0".to_owned(),
        mode: 0o400,
    }
}

/// Packs `dir` into a tar archive. The output is deterministic, so deploying an unchanged directory
/// does not update the service.
fn pack(dir: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    let root = PathBuf::from(types::seed::ROOT);
    let mut open = vec![(dir.canonicalize()?, root)];
    while let Some((path, name)) = open.pop() {
        let named = |why: io::Error| {
            let inside = name.strip_prefix(types::seed::ROOT).unwrap_or(&name);
            io::Error::other(format!("{}: {why}", Path::new(".").join(inside).display()))
        };
        let metadata = fs::symlink_metadata(&path).map_err(named)?;
        let size = if metadata.is_file() {
            metadata.len()
        } else {
            0
        };
        // Each pending entry needs at least a header.
        let least = (archive.get_ref().len() + open.len() * size_of::<Header>()) as u64 + size;
        if least > bytes_max as u64 {
            return Err(io::Error::other(format!(
                "all files together may have {} MiB",
                TOTAL_BYTES_MAX >> 20
            )));
        }
        append(&mut archive, &path, &name, &metadata).map_err(named)?;
        if metadata.is_dir() {
            let children = children(&path).map_err(named)?.into_iter().rev();
            open.extend(children.map(|child| (path.join(&child), name.join(&child))));
        }
    }
    archive.into_inner()
}

fn children(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let names = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.file_name().into()));
    let mut names = names.collect::<io::Result<Vec<PathBuf>>>()?;
    names.sort();
    Ok(names)
}

fn append(
    archive: &mut tar::Builder<Vec<u8>>,
    path: &Path,
    name: &Path,
    metadata: &Metadata,
) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_mode(metadata.mode() & 0o7777);
    header.set_uid(metadata.uid().into());
    header.set_gid(metadata.gid().into());
    header.set_mtime(0);
    header.set_size(0);
    if metadata.is_symlink() {
        // Store the link without following it. The container resolves it, as in a bind mount.
        header.set_entry_type(EntryType::Symlink);
        archive.append_link(&mut header, name, fs::read_link(path)?)
    } else if metadata.is_dir() {
        header.set_entry_type(EntryType::Directory);
        archive.append_data(&mut header, name, io::empty())
    } else if metadata.is_file() {
        // The header must give the size of what was read, even if the file changes meanwhile.
        let (mut file, mut data) = (fs::File::open(path)?.take(metadata.len()), Vec::new());
        file.read_to_end(&mut data)?;
        header.set_entry_type(EntryType::Regular);
        header.set_size(data.len() as u64);
        archive.append_data(&mut header, name, data.as_slice())
    } else {
        Err(io::Error::other("it is not a file, directory or link"))
    }
}
