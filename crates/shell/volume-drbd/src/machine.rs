//! Runs the steps of a replication group on this machine.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use dataplane::LazyPlane;
use executor::{BoxFuture, Executor};
use tokio::time::timeout;
use types::replication::{GroupPhase, GroupSpec, Order};
use types::{ClusterId, NodeId};
use volume_replica::Programs;
use volume_replication_lifecycle::{Control, Work};

use crate::backing::Backing;
use crate::damage::Damage;
use crate::device::{Drbd, Permit, Trust};
use crate::file_system::FileSystem;
use crate::files::{self, Context, Result, blocking};
use crate::host::{Facts, Host, Job, Step};
use crate::layout::CopyDirs;
use crate::record::Stored;
use crate::support;
use crate::volumes::{self, GroupVolumes, ImportFacts, Imports};

/// After this time, a control step is killed and counts as failed.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(60);

/// One copy on this machine.
pub(crate) struct Machine {
    pub(crate) cluster: ClusterId,
    pub(crate) dirs: CopyDirs,
    pub(crate) executor: Option<Arc<dyn Executor>>,
    /// The node, and its data plane. A node that is leaving its cluster has neither.
    pub(crate) link: Option<(NodeId, Arc<LazyPlane>)>,
    pub(crate) imports: Imports,
    pub(crate) damage: Damage,
}

impl Machine {
    /// Locks a lane. A command that outlives its step or its daemon holds the lock until it ends.
    async fn lock(&self, lane: &str) -> Result<Programs> {
        files::create_private(&self.dirs.run)?;
        Programs::exclusive(&self.dirs.run.join(format!("{lane}.lock"))).await
    }

    fn volumes<'a>(&'a self, spec: &GroupSpec, programs: &'a Programs) -> GroupVolumes<'a> {
        GroupVolumes {
            dirs: &self.dirs,
            file_system: file_system(&self.dirs, spec.index),
            engine: self.executor.as_deref().and_then(Executor::volumes),
            programs,
            imports: &self.imports,
        }
    }

    async fn run_control(&self, step: Control, order: &Order) -> Result<()> {
        let programs = &self.lock("control").await?;
        let spec = &order.spec;
        let drbd = Drbd::new(&self.dirs, spec.index);
        let backing = Backing::new(&self.dirs.storage);

        match step {
            Control::Attach => {
                drbd.create(programs).await?;
                let [data, meta] = backing.attach(programs).await?;
                drbd.attach(programs, [&data, &meta], self.trust(spec)).await
            }
            Control::Connect { discards_changes } => {
                let ends = self.ends(spec)?;
                drbd.connect(programs, ends, &order.secret, discards_changes).await
            }
            Control::Disconnect => drbd.disconnect(programs).await,
            Control::PermitWrites => drbd.permit_writes(programs).await,
            Control::RevokeResync => Permit::Resync.revoke(&self.dirs),
            Control::Initialize => drbd.initialize(programs).await,
            Control::Promote { is_forced } => drbd.promote(programs, is_forced).await,
            Control::KillUsers => self.volumes(spec, programs).kill_users().await,
            Control::Unfreeze => drbd.unfreeze(programs).await,
            Control::Demote => {
                let file_system = self.volumes(spec, programs).file_system;
                file_system.remove_mount_point()?;
                self.damage.forget();
                drbd.demote(programs).await
            }
            Control::Resize => drbd.resize(programs).await,
            Control::Verify => drbd.verify(programs).await,
            Control::Down => {
                drbd.down(programs).await?;
                backing.detach(programs).await
            }
        }
    }

    /// See [`Control::Attach`].
    fn trust(&self, spec: &GroupSpec) -> Trust {
        if spec.phase == GroupPhase::Creating {
            Trust::Full
        } else if self.link.as_ref().is_some_and(|(node, _)| *node == spec.primary) {
            Trust::CrashedPrimary
        } else {
            Trust::NoBitmap
        }
    }

    /// Returns this node and its peer, once DRBD can use their addresses.
    fn ends(&self, spec: &GroupSpec) -> Result<[NodeId; 2]> {
        let (node, plane) = self.link.as_ref().ok_or("the node has no data plane")?;
        if !plane.has_replication_link() {
            let waiting = || "waiting for the WireGuard link to the other node".to_owned();
            return Err(plane.replication_obstacle().unwrap_or_else(waiting));
        }
        Ok([*node, spec.peer_of(*node).ok_or("the replication group has no standby")?])
    }

    async fn run_work(&self, job: &Job) -> Result<()> {
        let programs = &self.lock("work").await?.canceled_by(job.cancel.clone());
        let volumes = self.volumes(&job.spec, programs);
        let backing = Backing::new(&self.dirs.storage);
        let work = match &job.step {
            Step::Work(work) => work,
            Step::DropExport(name) => return volumes.drop_export(name).await,
            Step::DropPrecopies => return volumes.drop_unused_precopies().await,
        };

        match work {
            Work::Allocate if job.has_copy => backing.grow(programs, job.spec.size).await,
            Work::Allocate => {
                support::check_file_system(&self.dirs.storage)?;
                backing.create(programs, job.spec.size).await
            }
            Work::Destroy => backing.destroy(programs).await,
            Work::Invalidate => backing.invalidate(programs).await,
            Work::Format => volumes.file_system.format(programs).await,
            Work::Mount => {
                self.imports.forget();
                volumes.file_system.limit_unwritten_bytes(unwritten_max(&job.spec));
                self.damage.repair_and_mount(&volumes.file_system, programs).await
            }
            Work::GrowFileSystem => {
                volumes.file_system.limit_unwritten_bytes(unwritten_max(&job.spec));
                volumes.file_system.grow(programs).await
            }
            Work::Unmount => volumes.unmount().await,
            Work::Guard(name) => volumes.guard(name).await,
            Work::Bind(name) => volumes.bind(name).await,
            Work::Unguard(name) => volumes.unguard(name).await,
            Work::Precopy(name) => volumes.precopy(name, job.spec.size).await,
            Work::Import(name) => {
                volumes.import(name, job.spec.grows().then_some(job.spec.size)).await
            }
            Work::Export(name) => volumes.export(name).await,
            Work::Install(name) => volumes.install(name).await,
            Work::Delete(name) => volumes.delete(name).await,
        }
    }
}

/// Returns how much a group that grows may have in memory alone: a small part of its free third.
fn unwritten_max(spec: &GroupSpec) -> Option<u64> {
    spec.grows().then_some(spec.size / 16)
}

fn file_system(dirs: &CopyDirs, index: u32) -> FileSystem {
    FileSystem { device: Drbd::new(dirs, index).path(), mount_point: dirs.mount_point() }
}

fn observe(dirs: &CopyDirs, index: u32, imports: ImportFacts, damage: &Damage) -> Result<Facts> {
    // The permit is read before the device. In the other order, a resync that begins in between
    // would look like a copy that is in sync and cannot be overwritten.
    let has_resync_permit = Permit::Resync.exists(dirs)?;
    let drbd = Drbd::new(dirs, index);
    let status = drbd.status()?;
    let is_frozen = status.is_some_and(|status| status.device.is_frozen);
    let (volumes, is_any_covered) = volumes::observe(dirs, is_frozen)?;
    Ok(Facts {
        status,
        device_size: status.map_or(Ok(0), |_| drbd.size())?,
        peer: drbd.ends()?.map(|[_, peer]| peer),
        has_files: Backing::new(&dirs.storage).exists()?,
        has_write_permit: Permit::Write.exists(dirs)?,
        has_resync_permit,
        is_mounted: is_any_covered || volume_replica::is_mount_point(&dirs.mount_point()),
        is_damaged: damage.observe(&drbd.path()),
        volumes,
        used_bytes: file_system(dirs, index).used_bytes(),
        announced_bytes: volume_replica::announced_bytes(&dirs.mount_point()),
        imports,
    })
}

/// Removes the directory in `/run`, but never anything in a mounted file system.
pub(crate) fn remove_run_dir(dirs: &CopyDirs) -> Result<()> {
    let mount_point = dirs.mount_point();
    files::if_present(fs::remove_dir(&mount_point)).cannot("remove", &mount_point)?;
    let removed = files::if_present(fs::remove_dir_all(&dirs.run));
    removed.map(drop).cannot("remove", &dirs.run)
}

impl Host for Machine {
    fn observe<'a>(&'a self, spec: &'a GroupSpec) -> BoxFuture<'a, Result<Facts>> {
        let dirs = self.dirs.clone();
        let index = spec.index;
        let imports = self.imports.observe(spec);
        let damage = self.damage.clone();
        Box::pin(blocking(move || observe(&dirs, index, imports, &damage)))
    }

    fn store<'a>(&'a self, stored: &'a Stored) -> BoxFuture<'a, Result<()>> {
        let stored = stored.clone();
        let dir = self.dirs.storage.clone();
        let cluster = self.cluster;
        Box::pin(blocking(move || stored.save(&dir, cluster)))
    }

    fn revoke_permits(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let _no_command_runs = self.lock("control").await?;
            Permit::Write.revoke(&self.dirs)?;
            Permit::Resync.revoke(&self.dirs)
        })
    }

    fn permit_resync(&self) -> Result<()> {
        Permit::Resync.grant(&self.dirs)
    }

    fn control<'a>(&'a self, step: Control, order: &'a Order) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let done = timeout(CONTROL_TIMEOUT, Box::pin(self.run_control(step, order))).await;
            done.map_err(|_| "a command of DRBD has not ended within a minute")?
        })
    }

    fn work<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.run_work(job))
    }

    fn forget(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            // An allocation may have been interrupted before it was recorded.
            let programs = self.lock("work").await?;
            let dirs = self.dirs.clone();
            if files::exists(&dirs.storage)? {
                Backing::new(&dirs.storage).destroy(&programs).await?;
            }
            blocking(move || {
                remove_run_dir(&dirs)?;
                let removed = files::if_present(fs::remove_dir_all(&dirs.storage));
                removed.cannot("remove", &dirs.storage)?;
                files::sync_parent(&dirs.storage)
            })
            .await
        })
    }
}
