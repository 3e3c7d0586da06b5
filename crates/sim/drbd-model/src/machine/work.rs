//! Runs the steps that work on files and mounts. Each takes some ticks, and those that use the file
//! system then wait for DRBD.

use std::collections::BTreeSet;

use volume_replication_lifecycle::Work;

use super::engine::LocalVolume;
use super::replica::RETRY_TICKS;
use super::space::{file_system_size, size_block};
use super::{Engine, Peer, Replica, Shared, directory};
use crate::drbd::{Block, Blocks, Changes, Result, Store};

/// The block that says that there is a file system.
const SUPERBLOCK: Block = Block { directory: 0, number: 0 };

/// A step of work in flight.
#[derive(Debug)]
pub(super) struct Job {
    work: Work,
    term: u64,
    ticks_left: u64,
    /// What a copy has read. It reads first, so that it misses all writes that follow.
    source: BTreeSet<u64>,
    io: Io,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Io {
    Due,
    Pending(u64),
    Done,
}

impl Job {
    pub(super) fn complete(&mut self, request: u64) {
        if self.io == Io::Pending(request) {
            self.io = Io::Done;
        }
    }
}

fn blocks_of<'a>(content: &'a Blocks, volume: &str) -> impl Iterator<Item = Block> + use<'a> {
    let directory = directory(volume);
    let block = |number| Block { directory, number };
    content.range(block(0)..=block(u64::MAX)).copied()
}

impl Replica {
    pub(super) fn begin(
        &self,
        work: Work,
        (term, ticks_left): (u64, u64),
        engine: &Engine,
        peer: &Peer,
    ) -> Job {
        let source = match &work {
            Work::Import(name) => engine.volumes.get(name).map(|v| v.writes.clone()),
            Work::Export(name) => {
                let blocks = blocks_of(self.content(peer), name);
                Some(blocks.map(|block| block.number).collect())
            }
            _ => None,
        };
        Job { work, term, ticks_left, source: source.unwrap_or_default(), io: Io::Due }
    }

    pub(super) fn advance_job(&mut self, engine: &mut Engine, peer: &Peer, shared: &mut Shared) {
        let Some(mut job) = self.daemon.job.take() else {
            return;
        };
        let mut result = Ok(());
        if job.ticks_left > 0 {
            job.ticks_left -= 1;
        } else if job.io == Io::Due {
            match self.changes(&job, engine, peer) {
                Ok(Some(changes)) => {
                    let id = shared.number();
                    job.io = Io::Pending(id);
                    self.drbd.submit(id, changes);
                }
                Ok(None) => job.io = Io::Done,
                Err(error) => result = Err(error),
            }
        }
        if job.io != Io::Done && result.is_ok() {
            self.daemon.job = Some(job);
            return;
        }
        let result = result.and_then(|()| self.take_effect(&job, engine));
        shared.note(self.node, || format!("{:?}: {result:?}", job.work));
        match result {
            Ok(()) => {
                self.update_record(job);
                self.daemon.error.clear();
            }
            Err(error) => {
                error.clone_into(&mut self.daemon.error);
                self.daemon.work_pause = RETRY_TICKS;
            }
        }
    }

    /// Lets a step that needs no I/O on the replication group have its effect, without its record.
    pub(super) fn interrupt(&mut self, job: Job, engine: &mut Engine) {
        let is_local = matches!(
            job.work,
            Work::Allocate
                | Work::Destroy
                | Work::Invalidate
                | Work::Guard(_)
                | Work::Unguard(_)
                | Work::Install(_)
        );
        if is_local {
            // The step is repeated either way.
            _ = self.take_effect(&job, engine);
        }
    }

    /// Returns what a step writes to the group, if it uses the file system.
    fn changes(
        &self,
        job: &Job,
        engine: &Engine,
        peer: &Peer,
    ) -> std::result::Result<Option<Changes>, &'static str> {
        let content = self.content(peer);
        let erase = |name: &str| blocks_of(content, name).map(|block| (block, false));
        let mut changes: Changes = match &job.work {
            Work::Unmount if engine.users(self.id).next().is_some() => return Err("in use"),
            Work::Unmount if self.is_shut_down => return Ok(None),
            Work::Mount if !content.contains(&SUPERBLOCK) => return Err("no file system"),
            Work::Mount if file_system_size(content) > self.drbd.size() => {
                return Err("the file system is larger than its device");
            }
            Work::GrowFileSystem if self.write_bytes > 0 => {
                vec![(size_block(self.drbd.size()), true)]
            }
            Work::Format => content.iter().map(|block| (*block, false)).collect(),
            Work::Import(name) => {
                let directory = directory(name);
                let copied = (job.source.iter()).map(|&number| (Block { directory, number }, true));
                erase(name).chain(copied).collect()
            }
            Work::Delete(name) => erase(name).collect(),
            Work::Mount
            | Work::Unmount
            | Work::GrowFileSystem
            | Work::Precopy(_)
            | Work::Export(_) => Vec::new(),
            _ => return Ok(None),
        };
        if self.is_shut_down || !self.drbd.state().is_some_and(|state| state.is_primary) {
            return Err("input/output error");
        }
        changes.push((SUPERBLOCK, true));
        Ok(Some(changes))
    }

    fn take_effect(&mut self, job: &Job, engine: &mut Engine) -> Result {
        match &job.work {
            Work::Allocate | Work::Invalidate if self.drbd.is_broken => {
                return Err("input/output error");
            }
            Work::Invalidate => self.drbd.store.create_metadata(),
            Work::Allocate => {
                if self.record.size == 0 {
                    self.drbd.store = Store::default();
                }
                let size = self.spec.as_ref().map_or(0, |spec| spec.size);
                self.drbd.store.size = self.drbd.store.size.max(size);
            }
            Work::Destroy => self.drbd.store = Store::default(),
            Work::Unmount if self.drbd.has_requests() => return Err("in use"),
            Work::Unmount if engine.users(self.id).next().is_some() => return Err("in use"),
            Work::Unmount => {
                (self.is_mounted, self.is_shut_down) = (false, false);
                let volumes = engine.guarded(self.id);
                volumes.for_each(|v| (v.is_bound, v.is_closed) = (false, false));
            }
            Work::Guard(name) | Work::Unguard(name) | Work::Install(name) => {
                return self.replace_volume(&job.work, name, engine);
            }
            _ if self.is_shut_down => {
                self.is_shut_down = self.is_mounted;
                return Err("input/output error");
            }
            Work::Mount => (self.is_mounted, self.is_damaged) = (true, false),
            Work::Bind(name) => {
                let volume = engine.volumes.get_mut(name);
                let volume = volume.filter(|volume| volume.guard == Some(self.id));
                volume.ok_or("the volume is not guarded")?.is_bound = true;
            }
            Work::Precopy(name) => self.precopy(name, engine),
            Work::Export(name) => _ = self.exported.insert(name.clone(), job.source.clone()),
            Work::Format | Work::GrowFileSystem | Work::Import(_) | Work::Delete(_) => {}
        }
        Ok(())
    }

    fn replace_volume(&mut self, work: &Work, name: &str, engine: &mut Engine) -> Result {
        let guard = engine.volumes.get(name).and_then(|volume| volume.guard);
        if guard.is_some_and(|group| group != self.id) {
            return Err("another replication group guards the volume");
        }
        if engine.users(self.id).any(|writer| writer.volume == name) {
            return Err("in use");
        }
        let mut volume = LocalVolume::default();
        match work {
            Work::Guard(_) => volume.guard = Some(self.id),
            Work::Install(_) => volume.writes = self.exported.remove(name).ok_or("no export")?,
            _ => {
                engine.replace(name, None);
                return Ok(());
            }
        }
        engine.replace(name, Some(volume));
        Ok(())
    }

    fn update_record(&mut self, job: Job) {
        let term = self.spec.as_ref().map(|spec| spec.term);
        match job.work {
            Work::Allocate => {
                if self.record.size == 0 {
                    self.record.forget_copy();
                    self.record.created_term = job.term;
                }
                self.record.size = self.drbd.store.size;
            }
            Work::Destroy => self.record.forget_copy(),
            Work::Invalidate => {
                self.record.is_restored = false;
                self.daemon.term.is_invalidated |= term == Some(job.term);
            }
            Work::Format | Work::GrowFileSystem => self.record.file_system_size = self.drbd.size(),
            Work::Import(name) | Work::Export(name) | Work::Delete(name)
                if term == Some(job.term) =>
            {
                self.record.finished.insert(name);
            }
            _ => {}
        }
    }
}
