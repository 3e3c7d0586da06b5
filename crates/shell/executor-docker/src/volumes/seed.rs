//! Gives a new volume its initial content (see [`types::seed`]).

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bollard::models::{Volume, VolumeCreateRequest};
use bytes::Bytes;
use executor::{ExecError, TaskRun};
use futures_util::stream;
use seal::{Key, StreamOpener};
use tokio::sync::{OwnedMutexGuard, mpsc};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_util::io::{StreamReader, SyncIoBridge};
use types::SecretBytes;
use types::assignment::MUST_EXIST_LABEL;
use types::container::Mount;
use types::seed::{self, DIRECTORY_LABEL, OWNER_LABEL, Owner, PARTS_LABEL, Ticket};

use super::{LOCAL_DRIVER, gate, unpack};
use crate::engine::{Engine, is_not_found};
use crate::secret_files::IdOffset;
use crate::stored_images::Loader;

/// The number of chunks of a stored archive that are fetched ahead.
const CHUNKS_MAX: usize = 4;

/// What a new volume begins with.
enum Content {
    Archive(Vec<SecretBytes>),
    Stored(Ticket),
    Empty(Owner),
}

/// Seeds each volume for one task at a time, because tasks that share a volume may be prepared
/// concurrently.
#[derive(Debug, Default)]
pub(crate) struct Seeder(Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>);

/// A volume that waits for its content, and the lock on it.
struct Vacant {
    data: PathBuf,
    offset: IdOffset,
    _turn: OwnedMutexGuard<()>,
}

impl Seeder {
    /// Seeds the volumes of mounts whose templates are expanded.
    ///
    /// # Errors
    /// If a volume may lack its content. The task must not start then.
    pub(crate) async fn fill(
        &self,
        engine: &Engine,
        loader: &Loader,
        run: &TaskRun,
        mounts: &[Mount],
        offset: IdOffset,
    ) -> Result<(), ExecError> {
        for mount in mounts {
            let name = &mount.source;
            let Some(content) = content(run, mount)? else {
                require_seeded(engine, mount).await?;
                continue;
            };

            let _turn = self.turn(name).await;
            let Some(data) = create(engine, mount, &content).await? else {
                continue;
            };

            let failed = |why| ExecError::retry(format!("cannot seed volume {name:?}: {why}"));
            let vacant = Vacant { data, offset, _turn };
            match (vacant.fill(loader, &content).await, content) {
                // A rootless engine's directories may be out of reach, and hold no data to lose.
                (Err(error), Content::Empty(_)) => {
                    tracing::warn!(volume = name, %error, "cannot set the owner of the volume");
                }
                (result, _) => result.map_err(failed)?,
            }
        }
        Ok(())
    }

    /// Locks one volume for seeding.
    async fn turn(&self, volume: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(volume.to_owned()).or_default())
        };
        lock.lock_owned().await
    }
}

fn label<'a>(mount: &'a Mount, key: &str) -> Option<&'a String> {
    mount.volume.as_ref()?.labels.get(key)
}

fn content(run: &TaskRun, mount: &Mount) -> Result<Option<Content>, ExecError> {
    let volume = &mount.source;
    let invalid =
        |why: String| ExecError::rejected(format!("cannot seed volume {volume:?}: {why}"));
    let secret = |target: String| {
        let file = run.files.iter().find(|file| file.target.name == target);
        let missing = || invalid(format!("the service has no secret with target {target}"));
        file.map(|file| file.content.clone()).ok_or_else(missing)
    };

    Ok(Some(match (seed::parts(mount), label(mount, OWNER_LABEL)) {
        // Zero parts means that the managers store the archive. A ticket holds its blob and key.
        (Some(0), _) => {
            let ticket = Ticket::from_bytes(secret(seed::ticket_target(volume))?.expose());
            Content::Stored(ticket.ok_or_else(|| invalid("its ticket is damaged".to_owned()))?)
        }
        (Some(parts), _) => {
            let parts = (0..parts).map(|part| secret(seed::target(volume, part)));
            Content::Archive(parts.collect::<Result<_, _>>()?)
        }
        (None, Some(owner)) if !volume.is_empty() => {
            Content::Empty(owner.parse().map_err(invalid)?)
        }
        (None, _) => return Ok(None),
    }))
}

/// The directory of a volume on this machine that was created with a label.
fn directory<'a>(engine: &Engine, volume: &'a Volume, label: &str) -> Option<&'a Path> {
    let is_plain = volume.driver == LOCAL_DRIVER && volume.options.is_empty();
    let is_ours = is_plain && engine.address.is_local() && volume.labels.contains_key(label);
    is_ours.then(|| Path::new(&volume.mountpoint))
}

/// Creates the volume unless it exists. Returns its directory if it was created for such content.
async fn create(
    engine: &Engine,
    mount: &Mount,
    content: &Content,
) -> Result<Option<PathBuf>, ExecError> {
    let labels = mount.volume.iter().flat_map(|volume| volume.labels.clone());
    let request = VolumeCreateRequest {
        name: Some(mount.source.clone()),
        labels: Some(labels.filter(|(key, _)| key != MUST_EXIST_LABEL).collect()),
        ..VolumeCreateRequest::default()
    };

    // If the volume exists, the engine returns it and does not change its labels.
    let created = engine.docker().create_volume(request).await;
    let volume =
        created.map_err(|error| engine.operation_error("cannot create the volume", &error))?;

    // A replicated volume is created without labels, and its record of seeding is in the
    // replication group.
    if let Some(replicated) = gate::replicated(engine, &volume) {
        return Ok(Some(replicated.group_data()));
    }

    let label = match content {
        // A task without the archive may have created the volume, and left it empty.
        Content::Archive(_) | Content::Stored(_) if volume.labels.contains_key(DIRECTORY_LABEL) => {
            DIRECTORY_LABEL
        }
        Content::Archive(_) | Content::Stored(_) => PARTS_LABEL,
        Content::Empty(_) => OWNER_LABEL,
    };
    Ok(directory(engine, &volume, label).map(Path::to_owned))
}

/// Refuses a project's volume whose seeding was interrupted, if the task lacks the archive.
async fn require_seeded(engine: &Engine, mount: &Mount) -> Result<(), ExecError> {
    if label(mount, DIRECTORY_LABEL).is_none() {
        return Ok(());
    }

    let name = &mount.source;
    let volume = match engine.docker().inspect_volume(name).await {
        Ok(volume) => volume,
        Err(error) if is_not_found(&error) => return Ok(()),
        Err(error) => return Err(engine.query_error("cannot inspect the volume", &error)),
    };

    let Some(dir) = directory(engine, &volume, PARTS_LABEL) else {
        return Ok(());
    };
    if gate::replicated(engine, &volume).is_none() && unpack::is_unfinished(dir) {
        Err(ExecError::retry(format!(
            "volume {name:?} has not received its initial content; hint: remove the volume, and \
             deploy the project again"
        )))
    } else {
        Ok(())
    }
}

impl Vacant {
    /// Fills the volume, unless it has been filled. The lock is held until the disk is left alone,
    /// even if the caller is dropped.
    async fn fill(self, loader: &Loader, content: &Content) -> io::Result<()> {
        let data = self.data.clone();
        if spawn_blocking(move || unpack::is_done(&data)).await?? {
            return Ok(());
        }
        match content {
            Content::Empty(owner) => {
                let owner = *owner;
                joined(self.run(move |data, offset| unpack::own_once(data, owner, offset))).await
            }
            Content::Archive(parts) => {
                let parts: Vec<&[u8]> = parts.iter().map(SecretBytes::expose).collect();
                let archive = io::Cursor::new(parts.concat());
                joined(self.run(move |data, offset| unpack::seed_once(data, archive, offset))).await
            }
            Content::Stored(ticket) => self.fetch(loader, ticket).await,
        }
    }

    async fn fetch(self, loader: &Loader, ticket: &Ticket) -> io::Result<()> {
        let source = loader.source().map_err(io::Error::other)?;
        let (sink, mut chunks) = mpsc::channel::<Bytes>(CHUNKS_MAX);
        let chunks = stream::poll_fn(move |cx| chunks.poll_recv(cx).map(|c| c.map(io::Result::Ok)));
        let sealed = SyncIoBridge::new(StreamReader::new(chunks));
        let archive = StreamOpener::new(Key::new(ticket.key), sealed);
        let work = self.run(move |data, offset| unpack::seed_once(data, archive, offset));
        let fetched = source.read(ticket.blob, &sink).await;
        drop(sink);
        // A failed transfer also fails the unpacking, but says more about the cause.
        let unpacked = joined(work).await;
        unpacked.map_err(|why| fetched.err().map_or(why, io::Error::other))
    }

    fn run(
        self,
        work: impl FnOnce(&Path, IdOffset) -> io::Result<()> + Send + 'static,
    ) -> JoinHandle<io::Result<()>> {
        spawn_blocking(move || {
            // Capture all of `self`, so that the volume stays locked until the work ends.
            let held = self;
            work(&held.data, held.offset)
        })
    }
}

async fn joined(work: JoinHandle<io::Result<()>>) -> io::Result<()> {
    work.await.map_err(io::Error::other).flatten()
}
