//! Gives an empty volume data that is already on the node's disk, without copying it.
//!
//! `POST volumes/NAME/adopt` is the one request of a node that does not go to its engine. With
//! `volume=OTHER`, the two volumes exchange their directories, so the same request in the other
//! direction undoes it. With `file=PATH`, the volume gets a hard link to a file. Neither ever
//! replaces data, and both may be repeated.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use executor::{CommandOutput, EngineRequest, ExecError, Output, RunningCommand};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::json;
use types::seed::FILE;

use super::LOCAL_DRIVER;
use crate::engine::Engine;

/// The name of the adopting volume, if this is such a request.
pub(crate) fn volume_of(request: &EngineRequest) -> Option<&str> {
    if request.method != "POST" {
        return None;
    }
    request.operation.strip_prefix("volumes/")?.strip_suffix("/adopt")
}

/// Serves a request for the volume `name`. A refusal has the form of the engine's, so that the
/// client can tell it from a lost connection.
pub(crate) async fn run(
    engine: &Engine,
    name: &str,
    query: &str,
) -> Result<RunningCommand, ExecError> {
    let (status, body) = match adopt(engine, name, query).await {
        Ok(()) => (200, json!({})),
        Err(ExecError::Rejected(why)) => (409, json!({"message": why})),
        Err(error) => return Err(error),
    };
    engine.new_volumes.notify_one();

    let (running, channels) = RunningCommand::channel();
    tokio::spawn(async move {
        for output in [
            CommandOutput::Response(status, Vec::new()),
            CommandOutput::Data(Output::Stdout, body.to_string().into()),
            CommandOutput::Exit(0),
        ] {
            let _receiver_dropped = channels.output.send(Ok(output)).await;
        }

        // Closing the input would cancel the request before its answer is read.
        channels.output.closed().await;
        drop(channels);
    });
    Ok(running)
}

async fn adopt(engine: &Engine, name: &str, query: &str) -> Result<(), ExecError> {
    let data = directory(engine, name).await?;
    let source = form_urlencoded::parse(query.as_bytes()).into_owned().next();
    let work = match source {
        Some((key, other)) if key == "volume" => {
            let other = directory(engine, &other).await?;
            tokio::task::spawn_blocking(move || exchange(&other, &data))
        }
        Some((key, path)) if key == "file" && path.starts_with('/') => {
            tokio::task::spawn_blocking(move || link(Path::new(&path), &data))
        }
        _ => return Err(ExecError::rejected("name a volume or a file to adopt")),
    };
    let done = work.await.map_err(io::Error::other).flatten();
    done.map_err(|why| ExecError::rejected(format!("cannot fill volume {name:?}: {why}")))
}

/// The directory of a volume that is on this machine's disk.
pub(super) async fn directory(engine: &Engine, name: &str) -> Result<PathBuf, ExecError> {
    if !types::claim::is_volume_name(name) {
        return Err(ExecError::rejected(format!("invalid volume name {name:?}")));
    }

    let found = engine
        .docker()
        .inspect_volume(name)
        .await
        .map_err(|error| engine.operation_error("cannot inspect the volume", &error))?;
    if engine.address.is_local() && found.driver == LOCAL_DRIVER && found.options.is_empty() {
        Ok(found.mountpoint.into())
    } else {
        Err(ExecError::rejected(format!("volume {name:?} is not a directory on this machine")))
    }
}

fn is_empty(dir: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(dir)?.next().is_none())
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

pub(super) fn exchange(other: &Path, data: &Path) -> io::Result<()> {
    match (is_empty(other)?, is_empty(data)?) {
        // The data is already in place, as after an earlier request.
        (true, false) => Ok(()),
        (false, false) => Err(io::Error::other("both volumes have data")),
        // An empty directory is exchanged too, for its owner and mode.
        (_, true) => {
            renameat_with(CWD, other, CWD, data, RenameFlags::EXCHANGE)?;
            sync_parent(other).and(sync_parent(data))
        }
    }
}

fn link(file: &Path, data: &Path) -> io::Result<()> {
    let file = file.canonicalize()?;
    let metadata = fs::metadata(&file)?;
    if !metadata.is_file() {
        let path = file.display();
        return Err(io::Error::other(format!("{path} is not a regular file")));
    }

    let linked = data.join(FILE);
    match fs::hard_link(&file, &linked) {
        Err(why) if why.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        Err(why) if why.kind() == io::ErrorKind::CrossesDevices => {
            let copy = data.with_file_name("swarmd-adopting");
            fs::copy(&file, &copy)?;
            chown(&copy, Some(metadata.uid()), Some(metadata.gid()))?;
            File::open(&copy)?.sync_all()?;
            fs::rename(copy, &linked)?;
        }
        result => result?,
    }
    sync_parent(&linked)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volumes() -> (tempfile::TempDir, [PathBuf; 2]) {
        let root = tempfile::tempdir().unwrap();
        let dirs = ["old", "new"].map(|name| root.path().join(name).join("_data"));
        dirs.iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
        fs::write(dirs[0].join("rows"), "old").unwrap();
        (root, dirs)
    }

    #[test]
    fn an_exchange_can_be_repeated_and_undone_and_never_replaces_data() {
        let (_root, [old, new]) = volumes();
        for (from, to) in [(&old, &new), (&old, &new), (&new, &old), (&new, &old)] {
            exchange(from, to).unwrap();
            assert_eq!(fs::read_to_string(to.join("rows")).unwrap(), "old");
            assert!(is_empty(from).unwrap());
        }
        fs::write(new.join("rows"), "new").unwrap();
        let refused = exchange(&old, &new).unwrap_err();
        assert_eq!(refused.to_string(), "both volumes have data");
        assert_eq!(fs::read_to_string(new.join("rows")).unwrap(), "new");
    }

    #[test]
    fn a_linked_file_stays_the_same_file() {
        let (_root, [old, new]) = volumes();
        assert!(link(&old, &new).is_err());
        link(&old.join("rows"), &new).unwrap();
        fs::write(new.join(FILE), "written").unwrap();
        link(&old.join("rows"), &new).unwrap();
        assert_eq!(fs::read_to_string(old.join("rows")).unwrap(), "written");
    }
}
