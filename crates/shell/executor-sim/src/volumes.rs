//! Real directories as the volumes of simulated tasks, for tests of what happens to data.
//!
//! When a task starts, it appends the name of its image to the file `starts` in each volume that it
//! can write to. That file therefore shows which images have touched the data.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use executor::{BoxFuture, ExecError, TaskRun, Volume, VolumeStorage, VolumeUser, Volumes};
use tokio::sync::Notify;
use types::TaskId;
use types::container::{Mount, MountKind};

use crate::SimEngine;

/// The volumes of a simulated node, in the layout of a Docker Engine.
#[derive(Debug)]
pub(crate) struct SimVolumes {
    root: PathBuf,
    engine: Arc<SimEngine>,
    containers: Mutex<BTreeMap<TaskId, Container>>,
    changed: Notify,
}

#[derive(Debug)]
struct Container {
    service: String,
    mounts: Vec<Mount>,
    is_paused: bool,
}

type Answer<'a, T> = BoxFuture<'a, Result<T, ExecError>>;

fn answer<'a, T: Send + 'a>(result: io::Result<T>) -> Answer<'a, T> {
    Box::pin(std::future::ready(result.map_err(|error| ExecError::rejected(error.to_string()))))
}

impl SimVolumes {
    pub(crate) fn new(root: PathBuf, engine: Arc<SimEngine>) -> Self {
        Self { root, engine, containers: Mutex::default(), changed: Notify::new() }
    }

    /// Creates the volumes of a task that starts, and writes to them.
    pub(crate) fn mount(&self, run: &TaskRun) -> Result<(), ExecError> {
        let spec = executor::expand(run)?;
        let mut mounts = spec.mounts.clone();
        mounts.retain(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty());

        for mount in &mounts {
            self.record_start(mount, &spec.image)
                .map_err(|error| ExecError::rejected(error.to_string()))?;
        }

        let service = run.task.service_annotations().name.clone();
        self.live_containers().insert(run.id(), Container { service, mounts, is_paused: false });
        self.changed.notify_one();
        Ok(())
    }

    fn record_start(&self, mount: &Mount, image: &str) -> io::Result<()> {
        let data = self.home(&mount.source)?.join("_data");
        fs::create_dir_all(&data)?;
        if mount.readonly {
            return Ok(());
        }
        writeln!(File::options().append(true).create(true).open(data.join("starts"))?, "{image}")
    }

    fn home(&self, name: &str) -> io::Result<PathBuf> {
        if types::claim::is_volume_name(name) {
            Ok(self.root.join(name))
        } else {
            Err(io::Error::other(format!("invalid volume name {name:?}")))
        }
    }

    fn find(&self, name: &str) -> Option<Volume> {
        let data = self.home(name).ok()?.join("_data");
        data.is_dir().then(|| Volume { name: name.to_owned(), storage: VolumeStorage::Local(data) })
    }

    fn live_containers(&self) -> MutexGuard<'_, BTreeMap<TaskId, Container>> {
        let mut containers = self.containers.lock().unwrap_or_else(PoisonError::into_inner);
        containers.retain(|task, _| self.engine.is_alive(*task));
        containers
    }

    fn users_of(&self, name: &str) -> Vec<VolumeUser> {
        let as_user = |(task, container): (&TaskId, &Container)| {
            let mounts = container.mounts.iter().filter(|mount| mount.source == name);
            Some(VolumeUser {
                can_write: mounts.map(|mount| !mount.readonly).max()?,
                inner_volumes: Vec::new(),
                id: task.to_string(),
                task: Some(*task),
                service_name: Some(container.service.clone()),
                is_running: !container.is_paused,
            })
        };
        self.live_containers().iter().filter_map(as_user).collect()
    }

    fn set_paused(&self, id: &str, is_paused: bool) -> Answer<'_, ()> {
        if let Ok(task) = id.parse() {
            self.live_containers()
                .entry(task)
                .and_modify(|container| container.is_paused = is_paused);
        }
        answer(Ok(()))
    }
}

impl Volumes for SimVolumes {
    fn list(&self) -> Answer<'_, Vec<Volume>> {
        let entries = fs::create_dir_all(&self.root).and_then(|()| self.root.read_dir());
        answer(entries.map(|entries| {
            entries.flatten().filter_map(|entry| self.find(entry.file_name().to_str()?)).collect()
        }))
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.changed.notified())
    }

    fn inspect<'a>(&'a self, name: &'a str) -> Answer<'a, Option<Volume>> {
        answer(Ok(self.find(name)))
    }

    fn create<'a>(&'a self, name: &'a str) -> Answer<'a, Volume> {
        let created = self.home(name).and_then(|home| fs::create_dir_all(home.join("_data")));
        answer(created.and_then(|()| self.find(name).ok_or_else(|| ErrorKind::NotFound.into())))
    }

    fn remove<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        if !self.users_of(name).is_empty() {
            return answer(Err(io::Error::other(format!("volume {name:?} is in use"))));
        }
        match self.home(name).and_then(fs::remove_dir_all) {
            Err(error) if error.kind() == ErrorKind::NotFound => answer(Ok(())),
            removed => answer(removed),
        }
    }

    fn users<'a>(&'a self, name: &'a str) -> Answer<'a, Vec<VolumeUser>> {
        answer(Ok(self.users_of(name)))
    }

    fn pause<'a>(&'a self, container: &'a str) -> Answer<'a, ()> {
        self.set_paused(container, true)
    }

    fn resume<'a>(&'a self, container: &'a str) -> Answer<'a, ()> {
        self.set_paused(container, false)
    }
}
