//! Reads and writes the files of a volume through a container that mounts it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use compose::{Owners, SeedFile};
use deploy::Fingerprint;
use tar::{EntryType, Header, HeaderMode};
use types::claim::{Copies, PIN_LABEL};
use wire::api::list_tasks_request::Filters;
use wire::api::task_spec::Runtime;
use wire::api::{Mount, Service, Task, TaskSpec, TaskState};

use super::databases::{is_sqlite_header, read_header};
use super::replaced::{self, SavedFile};
use crate::client::Client;
use crate::compose::cp::remote::Container;
use crate::compose::replicas;
use crate::error::{CliError, Result};
use crate::list;
use crate::resolve::Named;

/// The bit of a mode that is part of a [`Fingerprint`].
const EXECUTABLE: u32 = 0o100;

/// A file as the volume has it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Existing {
    pub fingerprint: Fingerprint,
    /// Whether it is a SQLite database. The project may have only an empty file of that name.
    pub is_database: bool,
    pub uid: u64,
    pub gid: u64,
    /// The permissions, unless it is a link.
    pub mode: Option<u32>,
}

impl Existing {
    /// Describes an entry of an archive. `link` is its target, if it is a link.
    pub(super) fn of(header: &Header, link: &Path, mut content: impl Read) -> io::Result<Self> {
        let beginning = read_header(&mut content)?;
        let fingerprint = match header.entry_type() {
            EntryType::Regular => {
                Fingerprint::of_content(beginning.as_slice().chain(content), header.mode()?)?
            }
            EntryType::Symlink => Fingerprint::of_link(link),
            _ => return Err(io::Error::other("it is not a file in the volume")),
        };

        let mode = header.entry_type().is_file().then_some(header.mode()? & 0o777);
        let is_database = is_sqlite_header(&beginning);
        Ok(Self { fingerprint, is_database, uid: header.uid()?, gid: header.gid()?, mode })
    }
}

/// A file to send, and what it replaces.
pub(super) struct Outgoing<'a> {
    pub file: &'a SeedFile,
    pub replaces: Option<Existing>,
}

/// The volume on one node.
pub(super) struct VolumeCopy<'a> {
    client: &'a Client,
    service: String,
    task: Task,
    /// Where the container mounts the volume.
    target: PathBuf,
    /// The targets below that at which the container has something else.
    covered: Vec<PathBuf>,
    /// Whether each node has other files under the name of the volume.
    pub is_separate: bool,
    /// Whether it is such a copy, and a task is meant to run on it. No other stands in for it.
    is_needed: bool,
}

/// Returns the tasks with a container on the nodes that have a `current` replica of the service,
/// newest first. In a crash loop, the newest task waits for its start, and earlier ones have ended.
async fn tasks_with_containers(
    client: &Client,
    service: &Service,
    current: &[Task],
) -> Result<Vec<Task>> {
    let filters = Filters { service_ids: vec![service.id.clone()], ..Filters::default() };
    let mut tasks = list::tasks(client, &filters, false).await?;

    tasks.retain(|task| {
        let is_prepared = replicas::state(task) == TaskState::Ready;
        (is_prepared || replicas::has_container(task))
            && task.desired_state() != TaskState::Remove
            && current.iter().any(|replica| replica.node_id == task.node_id)
    });
    tasks.sort_by_key(|task| {
        let created = task.meta.as_ref().and_then(|meta| meta.created_at);
        Reverse(created.map(|time| (time.seconds, time.nanos)))
    });
    Ok(tasks)
}

/// Returns whether a service of a stack mounts a volume.
pub(super) async fn is_mounted(client: &Client, stack: &str, volume: &str) -> Result<bool> {
    let services = deploy::services(client, Some(stack)).await?;
    Ok(services.iter().any(|service| has_mount(service, volume)))
}

fn has_mount(service: &Service, volume: &str) -> bool {
    let task = service.spec.as_ref().and_then(|spec| spec.task.as_ref());
    mounts(task).iter().any(|mount| mount.source == volume)
}

fn mounts(task: Option<&TaskSpec>) -> &[Mount] {
    match task.and_then(|task| task.runtime.as_ref()) {
        Some(Runtime::Container(container)) => &container.mounts,
        _ => &[],
    }
}

/// Returns the path in the container at which a mount would have the root of a volume.
fn root_of<'a>(mount: &'a Mount, volume: &str) -> Option<&'a Path> {
    let subpath = Path::new(mount.volume_options.as_ref().map_or("", |options| &options.subpath));
    let target = Path::new(&mount.target);
    if mount.source != volume || mount.readonly || !target.ends_with(subpath) {
        return None;
    }
    target.ancestors().nth(subpath.components().count())
}

/// Returns whether a task's mount gives each node a copy of its own.
fn has_separate_copies(task: &Task, mount: &Mount) -> bool {
    let Ok(mount) = types::container::Mount::try_from(mount.clone()) else {
        return false;
    };
    if let Some(copies) = mount.copies() {
        return copies == Copies::PerNode;
    }

    let is_global = task.slot == 0 && task.job_iteration.is_none();
    is_global || mount.volume_flag(PIN_LABEL) == Some(false)
}

impl<'a> VolumeCopy<'a> {
    /// Finds a container that writes to the whole volume on each node that has one. It prefers a
    /// running one, but a service that fails because of its files must be reachable too.
    pub(super) async fn find_all(
        client: &'a Client,
        stack: &str,
        volume: &str,
    ) -> Result<Vec<Self>> {
        let prefix = format!("{stack}_");
        let with_short_name = |service: Service| {
            let name = service.name();
            (name.strip_prefix(&prefix).unwrap_or(name).to_owned(), service)
        };
        let deployed = deploy::services(client, Some(stack)).await?;
        let mut services: Vec<_> = deployed.into_iter().map(with_short_name).collect();
        services.extend(deploy::one_offs(client, stack).await?);

        let mut found = Vec::new();
        for (name, service) in &services {
            if has_mount(service, volume) {
                let current = replicas::of(client, [service]).await?;
                let tasks = tasks_with_containers(client, service, &current).await?.into_iter();
                found.extend(
                    tasks.filter_map(|task| Self::of(client, name, task, &current, volume)),
                );
            }
        }

        let (mut copies, mut stopped): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|copy| replicas::runs(&copy.task));
        stopped.retain(|copy| copy.adds_to(&copies));
        copies.extend(Self::prefer_visible(stopped).await);

        copies.sort_by_key(|copy| (copy.task.node_id.clone(), copy.covered.len()));
        copies.dedup_by(|a, b| a.task.node_id == b.task.node_id);
        Ok(copies)
    }

    /// Returns whether this copy must be used although there are `better` containers.
    fn adds_to(&self, better: &[Self]) -> bool {
        let has_node = better.iter().any(|other| other.task.node_id == self.task.node_id);
        better.is_empty() || (self.is_needed && !has_node)
    }

    /// Returns the copy that a task has, if it writes to the whole volume.
    fn of(
        client: &'a Client,
        service: &str,
        task: Task,
        current: &[Task],
        volume: &str,
    ) -> Option<Self> {
        let mounts = mounts(task.spec.as_ref());
        let is_whole = |mount: &&Mount| root_of(mount, volume) == Some(Path::new(&mount.target));
        let mount = mounts.iter().find(is_whole)?;
        let target = PathBuf::from(&mount.target);

        let is_separate = has_separate_copies(&task, mount);
        let is_wanted_here = |replica: &Task| {
            replica.node_id == task.node_id && replica.desired_state() <= TaskState::Running
        };
        let is_needed = is_separate && current.iter().any(is_wanted_here);

        let covered = mounts
            .iter()
            .filter(|other| root_of(other, volume) != Some(target.as_path()))
            .map(|other| PathBuf::from(&other.target))
            .filter(|other| other.starts_with(&target))
            .collect();
        Some(Self {
            client,
            service: service.to_owned(),
            task,
            target,
            covered,
            is_separate,
            is_needed,
        })
    }

    /// Keeps the first container of each node that shows the volume. If a copy has no such
    /// container, its others stay, so that the caller learns why.
    async fn prefer_visible(copies: Vec<Self>) -> Vec<Self> {
        let mut visible: Vec<Self> = Vec::new();
        let mut others = Vec::new();
        for copy in copies {
            let has_node = visible.iter().any(|other| other.task.node_id == copy.task.node_id);
            if !has_node && copy.require_visible().await.is_ok() {
                visible.push(copy);
            } else {
                others.push(copy);
            }
        }

        others.retain(|copy| copy.adds_to(&visible));
        visible.extend(others);
        visible
    }

    fn container(&self) -> Container<'_> {
        Container::new(self.client, &self.service, &self.task)
    }

    fn path_of(&self, relative: &Path) -> Result<String> {
        let path = self.target.join(relative);
        let invalid = || CliError::Failed(format!("the name {} is not UTF-8", relative.display()));
        path.to_str().map(str::to_owned).ok_or_else(invalid)
    }

    /// Whether the container sees a file of the volume, instead of another mount.
    pub(super) fn reaches(&self, relative: &Path) -> bool {
        let path = self.target.join(relative);
        !self.covered.iter().any(|covered| path.starts_with(covered))
    }

    /// Fails unless the container shows the volume. The engine reports every path as missing once a
    /// container has been removed, or has lost its secrets and configs by stopping.
    pub(super) async fn require_visible(&self) -> Result<()> {
        if self.container().stat(&self.target.to_string_lossy()).await?.is_some() {
            return Ok(());
        }

        let service = &self.service;
        Err(CliError::Failed(format!(
            "cannot reach the volume through the stopped container of {service}\nhint: start the \
             service, or keep a container running with `compose run -d --no-deps --entrypoint \
             sleep {service} 600`"
        )))
    }

    /// Reads a file or link, or returns `None` if the volume has nothing at its path.
    pub(super) async fn read(&self, relative: &Path) -> Result<Option<Existing>> {
        self.read_with(relative, first_entry).await
    }

    /// Like [`Self::read`], but also returns the content.
    pub(super) async fn save(&self, relative: &Path) -> Result<Option<SavedFile>> {
        let read = |archive: File| {
            let mut archive = tar::Archive::new(archive);
            let entry = archive.entries()?.next().ok_or(io::ErrorKind::UnexpectedEof)??;
            SavedFile::read(relative.to_owned(), entry)
        };
        self.read_with(relative, read).await
    }

    async fn read_with<T>(
        &self,
        relative: &Path,
        read: impl FnOnce(File) -> io::Result<T>,
    ) -> Result<Option<T>> {
        let path = self.path_of(relative)?;
        let mut archive = tempfile::tempfile()?;
        let output = tokio::fs::File::from_std(archive.try_clone()?);
        if !self.container().get_if_exists(&path, output).await? {
            return Ok(None);
        }

        archive.rewind()?;
        let unreadable = |why| CliError::Failed(format!("cannot use {path} of the volume: {why}"));
        read(archive).map(Some).map_err(unreadable)
    }

    /// Writes files as the volume has had them.
    pub(super) async fn restore(&self, files: &[&SavedFile]) -> Result<()> {
        let archive = replaced::pack(files.iter().copied())?;
        self.container().put(&self.target.to_string_lossy(), false, archive.as_slice()).await
    }

    /// Writes files, and creates the directories that they need.
    pub(super) async fn write(
        &self,
        source: &Path,
        owners: &Owners,
        files: &[Outgoing<'_>],
    ) -> Result<()> {
        // An entry for an existing directory would change its owner and mode.
        let parents: BTreeSet<_> = files
            .iter()
            .filter(|outgoing| outgoing.replaces.is_none())
            .flat_map(|outgoing| outgoing.file.relative.ancestors().skip(1))
            .filter(|parent| !parent.as_os_str().is_empty())
            .collect();
        let mut missing = Vec::new();
        for parent in parents {
            let path = self.path_of(parent)?;
            match self.container().stat(&path).await? {
                None => missing.push(parent),
                Some(found) if found.is_dir || found.link_target.is_some() => {}
                Some(_) => {
                    let why = format!("cannot create the directory {path}: it is a file");
                    return Err(CliError::Failed(why));
                }
            }
        }

        let unreadable = |why| CliError::Failed(format!("cannot read {}: {why}", source.display()));
        let archive = pack(source, owners, &missing, files).map_err(unreadable)?;
        let target = self.target.to_string_lossy();
        self.container().put(&target, false, tokio::fs::File::from_std(archive)).await
    }
}

fn first_entry(archive: impl Read) -> io::Result<Existing> {
    let mut archive = tar::Archive::new(archive);
    let entry = archive.entries()?.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let header = entry.header().clone();
    let link = entry.link_name()?.unwrap_or_default().into_owned();
    Existing::of(&header, &link, entry)
}

/// Packs the whole archive before any of it is sent, so that an unreadable file changes nothing.
fn pack(
    source: &Path,
    owners: &Owners,
    directories: &[&Path],
    files: &[Outgoing<'_>],
) -> io::Result<File> {
    let mut archive = tar::Builder::new(tempfile::tempfile()?);
    for directory in directories {
        let mut header = header_of(owners, directory, &fs::metadata(source.join(directory))?);
        archive.append_data(&mut header, directory, io::empty())?;
    }

    for Outgoing { file, replaces } in files {
        let mut header = header_of(owners, &file.relative, &file.metadata);
        // The application must still be able to read and write its file, and others no more.
        if let Some(existing) = replaces {
            header.set_uid(existing.uid);
            header.set_gid(existing.gid);
            if let Some(mode) = existing.mode
                && mode & EXECUTABLE == file.metadata.mode() & EXECUTABLE
            {
                header.set_mode(mode);
            }
        }

        if file.metadata.is_symlink() {
            archive.append_link(&mut header, &file.relative, fs::read_link(&file.path)?)?;
            continue;
        }
        let mut content = File::open(&file.path)?.take(file.metadata.len());
        archive.append_data(&mut header, &file.relative, &mut content)?;
        if content.limit() > 0 {
            return Err(io::Error::other("a file changed while it was read"));
        }
    }

    let mut file = archive.into_inner()?;
    file.rewind()?;
    Ok(file)
}

fn header_of(owners: &Owners, relative: &Path, metadata: &Metadata) -> Header {
    let owner = owners.of(relative, Some(metadata));
    let mut header = Header::new_gnu();
    header.set_metadata_in_mode(metadata, HeaderMode::Complete);
    header.set_mode(owner.mode);
    header.set_uid(owner.uid.into());
    header.set_gid(owner.gid.into());
    header
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compose::sync::rule::{Preference, Step};

    fn in_volume(content: &str) -> Existing {
        let mut header = Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);

        let mut archive = tar::Builder::new(Vec::new());
        archive.append_data(&mut header, "app.db", content.as_bytes()).unwrap();
        first_entry(archive.into_inner().unwrap().as_slice()).unwrap()
    }

    #[test]
    fn a_database_in_the_volume_is_never_replaced_by_the_projects_empty_file() {
        let empty = in_volume("").fingerprint;
        let database = in_volume("SQLite format 3\0rows");
        let whole = Fingerprint::of_content(&b"SQLite format 3\0rows"[..], 0o644).unwrap();
        assert_eq!(database.fingerprint, whole);

        // Even one that looks as it was sent may have newer rows in its log.
        for sent in [Some(empty), None, Some(whole)] {
            for preference in [Preference::Project, Preference::None] {
                assert_eq!(Step::of(empty, sent, Some(database), preference), Step::KeepDatabase);
            }
        }

        let text = in_volume("SQLite is only mentioned here");
        assert_eq!(Step::of(empty, Some(empty), Some(text), Preference::Project), Step::Overwrite);
    }

    #[test]
    fn a_sent_file_reads_back_as_itself_and_keeps_the_owner_that_it_had() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "text").unwrap();
        std::os::unix::fs::symlink("file", dir.path().join("link")).unwrap();

        for name in ["file", "link"] {
            let path = dir.path().join(name);
            let metadata = path.symlink_metadata().unwrap();
            let file = SeedFile { relative: name.into(), path, metadata };
            let fingerprint = Fingerprint::of_file(&file).unwrap();
            let replaces = Some(Existing {
                fingerprint,
                is_database: false,
                uid: 33,
                gid: 34,
                mode: Some(0o600),
            });

            let outgoing = [Outgoing { file: &file, replaces }];
            let archive = pack(dir.path(), &Owners::default(), &[], &outgoing).unwrap();

            let read = first_entry(archive).unwrap();
            assert_eq!((read.fingerprint, read.uid, read.gid), (fingerprint, 33, 34));
            assert_eq!(read.mode, (name == "file").then_some(0o600));
        }
    }
}
