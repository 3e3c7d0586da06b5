//! `compose cp`: copies files between this machine and the containers of a service, by the rules
//! of `docker cp`.

mod archive;
pub(super) mod remote;

use std::fs::File;
use std::io::{self, Seek};
use std::path::Path;

use clap::Args;
use tokio_util::io::SyncIoBridge;
use wire::api::Task;

use self::remote::Container;
use super::{ProjectArgs, replicas};
use crate::client::Client;
use crate::error::{CliError, Result};

/// The size of the buffer between the network and the thread that reads or writes files.
const PIPE_BYTES: usize = 256 << 10;

/// The path that stands for a tar archive on standard input or output.
const STREAM: &str = "-";

/// Flags of `compose cp`.
#[derive(Debug, Args)]
pub(super) struct CpArgs {
    /// Include the containers of one-off commands
    #[arg(long)]
    all: bool,
    /// Give the copies in a container to its user
    #[arg(short, long)]
    archive: bool,
    /// Follow a symbolic link that is the source
    #[arg(short = 'L', long)]
    follow_link: bool,
    /// Only this replica (default: copy from the first, and to all)
    #[arg(long, value_name = "N")]
    index: Option<u64>,
    /// SERVICE:PATH, a local path, or "-" for a tar archive on standard input
    #[arg(value_name = "SOURCE")]
    source: String,
    /// SERVICE:PATH, a local path, or "-" for a tar archive on standard output
    #[arg(value_name = "DESTINATION")]
    destination: String,
}

/// Splits `SERVICE:PATH`. A path that begins with `/` or `.` is local, even if it has a colon.
fn in_service(text: &str) -> Option<(&str, &str)> {
    let is_local_path = text.starts_with(['/', '.']);
    if is_local_path { None } else { text.split_once(':') }
}

pub(super) async fn run(client: &Client, project: &ProjectArgs, args: &CpArgs) -> Result<()> {
    let remote_source = in_service(&args.source);
    let (service, path) = match (remote_source, in_service(&args.destination)) {
        (Some(remote), None) | (None, Some(remote)) => remote,
        _ => {
            let text = "either the source or the destination must be SERVICE:PATH, but not both";
            return Err(CliError::Failed(text.to_owned()));
        }
    };
    if path.is_empty() || args.source.is_empty() || args.destination.is_empty() {
        return Err(CliError::Failed("a path must not be empty".to_owned()));
    }

    let tasks = tasks(client, project, service, args).await?;
    let mut containers = tasks.iter().map(|task| Container::new(client, service, task));
    if remote_source.is_some() {
        let first = containers.next().ok_or_else(|| no_container(service))?;
        return download(&first, path, args).await;
    }

    // Each replica gets the whole archive.
    let spool = (args.source == STREAM).then(spool_stdin).transpose()?;
    for container in containers {
        upload(&container, path, spool.as_ref(), args).await?;
    }
    Ok(())
}

fn no_container(service: &str) -> CliError {
    CliError::Failed(format!("service {service} has no such container"))
}

/// Returns the selected tasks that have a container, beginning with those that run.
async fn tasks(
    client: &Client,
    project: &ProjectArgs,
    name: &str,
    args: &CpArgs,
) -> Result<Vec<Task>> {
    let deployed = project.deployed(client, &[name.to_owned()]).await?;
    let mut tasks = replicas::select(client, deployed.services.get(name), args.index).await?;
    if args.all && args.index.is_none() {
        let (jobs, origin) =
            (deploy::one_offs(client, &deployed.name).await?, deployed.full_name(name));
        let own = jobs.iter().filter(|(of, _)| *of == origin);
        tasks.extend(replicas::of(client, own.map(|(_, job)| job)).await?);
    }
    tasks.retain(replicas::has_container);
    tasks.sort_by_key(|task| !replicas::runs(task));
    if tasks.is_empty() { Err(no_container(name)) } else { Ok(tasks) }
}

fn spool_stdin() -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(&mut io::stdin().lock(), &mut file)?;
    Ok(file)
}

/// Returns the last component of a path, or `.` if the path stands for the content of a directory.
fn base_name(path: &str) -> &str {
    match path.trim_end_matches('/').rsplit('/').next() {
        None | Some("" | "." | "..") => ".",
        Some(name) => name,
    }
}

/// Where a copy goes: the directory that must exist, and the copy's name in it.
#[derive(Debug, PartialEq, Eq)]
struct Place {
    dir: String,
    name: String,
}

impl Place {
    /// `existing` says whether the destination is a directory, or is `None` if it does not exist.
    fn of((source, is_dir): (&str, bool), (to, existing): (&str, Option<bool>)) -> Result<Self> {
        let refuse = |why: &str| Err(CliError::Failed(format!("cannot copy to {to}: {why}")));
        let (dir, name) = match existing {
            Some(true) => (to, base_name(source)),
            Some(false) if is_dir => {
                return refuse("the source is a directory, but this is a file");
            }
            _ if base_name(to) == "." || (to.ends_with('/') && !is_dir) => {
                return refuse("no such directory");
            }
            _ => match to.trim_end_matches('/').rsplit_once('/') {
                Some(("", name)) => ("/", name),
                Some(parts) => parts,
                None => (".", base_name(to)),
            },
        };
        Ok(Self { dir: dir.to_owned(), name: name.to_owned() })
    }
}

/// Runs work on files in a thread, and names the local path in its error.
async fn blocking(
    (verb, path): (&str, &str),
    work: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> Result<()> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.unwrap_or_else(|error| Err(io::Error::other(error)));
    done.map_err(|why| CliError::Failed(format!("cannot {verb} {path}: {why}")))
}

async fn download(container: &Container<'_>, source: &str, args: &CpArgs) -> Result<()> {
    let to = &args.destination;
    let mut path = source.to_owned();
    let mut stat = container.require(source).await?;
    if args.follow_link
        && let Some(target) = stat.link_target.take()
    {
        stat = container.require(&target).await?;
        path = target;
    }

    let root = base_name(&path).to_owned();
    if root == "." {
        path.push_str("/.");
    }
    if to == STREAM {
        return container.get(&path, tokio::io::stdout()).await;
    }

    // An existing destination may be a symbolic link, which the user means to follow.
    let resolved = std::fs::canonicalize(to).ok();
    let existing_is_dir = resolved.as_deref().map(Path::is_dir);
    let resolved = resolved.as_deref().and_then(Path::to_str).unwrap_or(to);
    let place = Place::of((source, stat.is_dir), (resolved, existing_is_dir))?;

    let (reader, writer) = tokio::io::duplex(PIPE_BYTES);
    let reader = SyncIoBridge::new(reader);
    let unpack = move || archive::unpack(reader, &root, (Path::new(&place.dir), &place.name));
    let (received, unpacked) =
        tokio::join!(container.get(&path, writer), blocking(("copy to", to), unpack));
    match received {
        // The thread has stopped reading, and knows why.
        Err(CliError::Output(_)) | Ok(()) => unpacked,
        Err(error) => Err(error),
    }
}

async fn upload(
    container: &Container<'_>,
    to: &str,
    spool: Option<&File>,
    args: &CpArgs,
) -> Result<()> {
    let mut stat = container.stat(to).await?;
    let mut to = to.to_owned();
    if let Some(target) = stat.as_mut().and_then(|stat| stat.link_target.take()) {
        stat = container.stat(&target).await?;
        to = target;
    }
    let existing_is_dir = stat.map(|stat| stat.is_dir);

    if let Some(mut file) = spool {
        if existing_is_dir != Some(true) {
            return Err(CliError::Failed(format!("cannot copy to {to}: no such directory")));
        }
        file.rewind()?;
        let archive = tokio::fs::File::from_std(file.try_clone()?);
        return container.put(&to, args.archive, archive).await;
    }

    let source = &args.source;
    let unreadable = |why| CliError::Failed(format!("cannot read {source}: {why}"));
    let path = if args.follow_link {
        std::fs::canonicalize(source).map_err(unreadable)?
    } else {
        source.into()
    };
    let is_dir = path.symlink_metadata().map_err(unreadable)?.is_dir();
    let Place { dir, name } = Place::of((source, is_dir), (&to, existing_is_dir))?;

    let (reader, writer) = tokio::io::duplex(PIPE_BYTES);
    let writer = SyncIoBridge::new(writer);
    let (sent, packed) = tokio::join!(
        container.put(&dir, args.archive, reader),
        blocking(("read", source), move || archive::pack(&path, &name, writer))
    );
    sent.and(packed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_copies_as_docker_cp_does() {
        let (file, dir) = (("/a/f", false), ("/a/d/", true));
        for (source, destination, expected) in [
            (file, ("/b/new", None), Some(("/b", "new"))),
            (file, ("/new", None), Some(("/", "new"))),
            (file, ("new", Some(false)), Some((".", "new"))),
            (file, ("/b", Some(true)), Some(("/b", "f"))),
            (file, ("/b/new/", None), None),
            (dir, ("/b/new/", None), Some(("/b", "new"))),
            (dir, ("/b", Some(true)), Some(("/b", "d"))),
            (dir, ("/b", Some(false)), None),
            (dir, ("/b/new/.", None), None),
            (("/a/d/.", true), ("/b", Some(true)), Some(("/b", "."))),
            (("/a/..", true), ("/b", Some(true)), Some(("/b", "."))),
        ] {
            let place = Place::of(source, destination).ok();
            let place = place.as_ref().map(|p| (p.dir.as_str(), p.name.as_str()));
            assert_eq!(place, expected, "{source:?} to {destination:?}");
        }
    }

    #[test]
    fn a_local_path_may_have_a_colon() {
        assert_eq!(in_service("web:/a:b"), Some(("web", "/a:b")));
        assert_eq!(["./a:b", "/a:b", "a"].map(in_service), [None; 3]);
    }
}
