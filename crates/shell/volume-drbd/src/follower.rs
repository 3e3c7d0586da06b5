//! The loop of one replication group: admit the order, observe, report, and run the next steps.
//!
//! An *order* carries the leader's spec for the group, whose versions are numbered by *terms*.
//! Steps run in two *lanes*. Control steps, mostly DRBD commands, are awaited in the loop. Work
//! steps, such as mounting or copying, run in the background, one at a time.

mod lane;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use types::NodeId;
use types::id::ReplicationGroupId;
use types::replication::{CopyReport, GroupPhase, GroupSpec, LinkState, MemberStage, Order};
use volume_replication_lifecycle::{
    self as lifecycle, Admission, Control, Observed, TermProgress, UseWatch, Work, WriteWatch,
};

use self::lane::Lane;
use crate::files::Result;
use crate::host::{Facts, Host, Job, Step};
use crate::record::Stored;

const POLL_PERIOD: Duration = Duration::from_millis(200);

/// DRBD gives up a connection that it refuses, so attempts are spaced by this.
const CONNECT_PERIOD: Duration = Duration::from_secs(2);

/// The longest delay before a failed step is retried.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

/// The same for the steps that read or write whole volumes.
const BULK_RETRY_DELAY_MAX: Duration = Duration::from_secs(15);

/// The orders of the current session.
pub(crate) type Orders = BTreeMap<ReplicationGroupId, Order>;

pub(crate) type Reports = BTreeMap<ReplicationGroupId, CopyReport>;

/// Follows the orders for one group.
pub(crate) struct Follower {
    id: ReplicationGroupId,
    node: NodeId,
    host: Arc<dyn Host>,
    reports: watch::Sender<Reports>,
    stored: Option<Stored>,
    term: TermProgress,
    connected_at: Option<Instant>,
    writes: WriteWatch,
    /// When the driver started. All followers measure the periods of their sequence numbers from
    /// it.
    started: Instant,
    space: UseWatch,
    /// The attempts to store the spec of a term.
    admission: Lane<u64>,
    control: Lane<Control>,
    work: Lane<Step>,
    running: Option<(Job, AbortOnDropHandle<Result<()>>)>,
}

/// What follows a pass.
enum Next {
    Repeat,
    Wait,
    End,
}

impl Follower {
    pub(crate) fn new(
        (id, node): (ReplicationGroupId, NodeId),
        host: Arc<dyn Host>,
        stored: Option<Stored>,
        reports: watch::Sender<Reports>,
        started: Instant,
    ) -> Self {
        Self {
            id,
            node,
            host,
            reports,
            stored,
            term: TermProgress::default(),
            connected_at: None,
            writes: WriteWatch::default(),
            started,
            space: UseWatch::default(),
            admission: Lane::new(id),
            control: Lane::new(id),
            work: Lane::new(id),
            running: None,
        }
    }

    /// Runs until nothing is left of the copy.
    pub(crate) async fn run(mut self, mut orders: watch::Receiver<Orders>) {
        loop {
            let order = orders.borrow_and_update().get(&self.id).cloned();
            match Box::pin(self.pass(order)).await {
                Next::Repeat => continue,
                Next::End => return,
                Next::Wait => {}
            }
            let running = self.running.as_mut();
            tokio::select! {
                Some(ended) = async { Some((&mut running?.1).await) } => {
                    self.finish(ended.map_err(|error| error.to_string()).flatten()).await;
                }
                Ok(()) = orders.changed() => {}
                () = sleep(POLL_PERIOD) => {}
            }
        }
    }

    async fn pass(&mut self, mut order: Option<Order>) -> Next {
        if self.stored.is_none() && order.as_ref().is_none_or(|order| order.is_obsolete) {
            return Next::End;
        }

        // An order that is not admitted starts no step, but the copy is still reported.
        if let Some(given) = &order
            && !self.admit(given).await
        {
            order = None;
        }
        let Some((facts, observed)) = self.report(order.as_ref()).await else {
            return Next::Wait;
        };
        let Some(order) = order else {
            return Next::Wait;
        };
        if lifecycle::is_gone(&order, &observed) {
            return self.forget().await;
        }

        // The two lanes never start from the same observation, which either step may outdate.
        match self.next_control(&order, &facts, &observed) {
            Some(step) if self.is_due(step) => {
                self.run_control(step, &order).await;
                return Next::Repeat;
            }
            Some(_) => {}
            None => self.control.rest(),
        }
        if !observed.is_busy {
            self.start_work(order, &facts, &observed);
        }
        Next::Wait
    }

    /// Returns whether the node may act on the order.
    async fn admit(&mut self, order: &Order) -> bool {
        let stored = self.stored.as_ref().map(|stored| &stored.spec);
        let grants_resync = match lifecycle::admit(stored, order, self.node) {
            Admission::Ignore => return false,
            Admission::Known => return self.check_sequence(order).await,
            Admission::Store { grants_resync } => grants_resync,
        };
        if !self.admission.is_due(&order.spec.term) {
            return false;
        }
        let result = self.begin_term(order).await;
        let is_stored = result.is_ok();
        let result = if is_stored && grants_resync { self.host.permit_resync() } else { result };
        match result {
            Ok(()) => self.admission.rest(),
            Err(_) => (self.admission).record(order.spec.term, result, RETRY_DELAY_MAX),
        }
        is_stored
    }

    /// Compares the record with an order of its term. Returns whether the result is stored.
    async fn check_sequence(&mut self, order: &Order) -> bool {
        if !self.admission.is_due(&order.spec.term) {
            return false;
        }

        let result = self.store_order(order).await;
        let is_stored = result.is_ok();
        match result {
            Ok(()) => self.admission.rest(),
            Err(_) => self.admission.record(order.spec.term, result, RETRY_DELAY_MAX),
        }
        is_stored
    }

    /// Stores the spec of an order, and what the order means for the record.
    async fn store_order(&mut self, order: &Order) -> Result<()> {
        let old = self.stored.as_ref();
        let mut record = old.map_or_default(|old| old.record.clone());
        let was_restored = record.is_restored;
        record.follow(old.map(|old| &old.spec), order, self.node);

        if record.is_restored && !was_restored {
            tracing::warn!(group = %self.id, "the copy is on an older disk, and is not used");
        }
        self.store(Stored { spec: order.spec.clone(), record }).await
    }

    /// Revokes the previous term's permits, stores the new spec, and cancels any running work.
    async fn begin_term(&mut self, order: &Order) -> Result<()> {
        self.host.revoke_permits().await?;
        self.store_order(order).await?;

        let spec = &order.spec;
        let phase = spec.phase.name();
        tracing::info!(group = %self.id, term = spec.term, phase, "the group has a new spec");

        self.term = TermProgress::default();
        self.connected_at = None;
        self.control.rest();
        self.work.rest();
        if let Some((job, _)) = &self.running {
            job.cancel.cancel();
        }
        Ok(())
    }

    async fn store(&mut self, stored: Stored) -> Result<()> {
        if self.stored.as_ref() != Some(&stored) {
            self.host.store(&stored).await?;
            self.stored = Some(stored);
        }
        Ok(())
    }

    /// Observes the copy, and publishes its report. If that fails, the last report stays.
    pub(crate) async fn report(&mut self, order: Option<&Order>) -> Option<(Facts, Observed)> {
        let facts = self.host.observe(&self.stored.as_ref()?.spec).await;

        // An older disk must not catch up with the cluster's number before an order reveals it.
        if let (Ok(facts), Some(_)) = (&facts, order)
            && let Err(error) = self.advance_sequence(facts).await
        {
            tracing::warn!(group = %self.id, error, "cannot store the sequence number of a copy");
        }

        let stored = self.stored.clone()?;
        let (report, observed) = match facts {
            Ok(facts) => {
                self.watch_comparison(&facts);
                let now = self.started.elapsed();
                self.space.measure(&stored.spec, facts.used_bytes, facts.announced_bytes, now);
                let observed = self.interpret(&stored, &facts);
                let errors = [&self.admission.error, &self.control.error, &self.work.error];
                let error =
                    errors.into_iter().find(|error| !error.is_empty()).cloned().unwrap_or_default();
                let report = lifecycle::report(&stored.spec, &observed, error);
                (report, Some((facts, observed)))
            }
            Err(error) => {
                let published = self.reports.borrow().get(&self.id).cloned();
                let last = published.unwrap_or_else(|| {
                    let unknown = Observed { record: stored.record, ..Observed::default() };
                    lifecycle::report(&stored.spec, &unknown, String::new())
                });
                (CopyReport { error, ..last }, None)
            }
        };

        let update =
            |reports: &mut Reports| reports.insert(self.id, report.clone()) != Some(report);
        self.reports.send_if_modified(update);
        observed
    }

    /// Raises the sequence number if it is due.
    async fn advance_sequence(&mut self, facts: &Facts) -> Result<()> {
        let Some(mut stored) = self.stored.clone() else {
            return Ok(());
        };

        let device = facts.status.map(|status| status.device);
        let written = facts.status.map_or(0, |status| status.written);
        if self.writes.is_due(stored.spec.phase, device, written, self.started.elapsed()) {
            stored.record.sequence = stored.record.sequence.saturating_add(1);
        }
        self.store(stored).await
    }

    /// Records the result of an online verification once it ends. If the copies are no longer in
    /// sync, the verification counts as not started.
    fn watch_comparison(&mut self, facts: &Facts) {
        if !self.term.is_verify_started || self.term.differing_bytes.is_some() {
            return;
        }
        match facts.status.filter(|status| status.device.is_in_sync()) {
            Some(status) if status.device.link == LinkState::Verifying => {}
            Some(status) => self.term.differing_bytes = Some(status.out_of_sync_bytes),
            None => self.term.is_verify_started = false,
        }
    }

    /// Combines the machine's facts and the stored record into the input of the lifecycle rules.
    fn interpret(&self, stored: &Stored, facts: &Facts) -> Observed {
        let spec = &stored.spec;
        let keeps_copy = spec.phase != GroupPhase::Deleting && spec.involves(self.node);

        // An incomplete guard must be finished if it is wanted, and else be released.
        let guarded = facts.volumes.iter().filter(|(name, volume)| {
            let is_wanted = keeps_copy && stage(spec, name).is_some_and(MemberStage::is_replicated);
            volume.is_guarded || !is_wanted
        });
        let bound = facts.volumes.iter().filter(|(_, volume)| volume.is_bound);

        // A copy whose files have vanished no longer counts as allocated.
        let mut record = stored.record.clone();
        if !facts.has_files && facts.status.is_none() {
            record.size = 0;
        }

        Observed {
            record,
            device: facts.status.map(|status| status.device),
            device_size: facts.device_size,
            has_write_permit: facts.has_write_permit,
            has_resync_permit: facts.has_resync_permit,
            is_mounted: facts.is_mounted,
            is_damaged: facts.is_damaged,
            guarded: guarded.map(|(name, _)| name.clone()).collect(),
            bound: bound.map(|(name, _)| name.clone()).collect(),
            precopied: facts.imports.precopied.clone(),
            usage: self.space.usage(facts.imports.needed_bytes),
            is_busy: self.running.is_some(),
            term: self.term,
        }
    }

    fn next_control(&self, order: &Order, facts: &Facts, seen: &Observed) -> Option<Control> {
        // A node that has missed some terms may still be waiting for a former peer.
        let has_link = seen.device.is_some_and(|d| d.link != LinkState::StandAlone);
        if has_link && facts.peer != order.spec.peer_of(self.node) {
            Some(Control::Disconnect)
        } else {
            lifecycle::control(order, self.node, seen)
        }
    }

    fn is_due(&self, step: Control) -> bool {
        let is_recent = |at: Instant| at.elapsed() < CONNECT_PERIOD;
        let is_connect = matches!(step, Control::Connect { .. });
        self.control.is_due(&step) && !(is_connect && self.connected_at.is_some_and(is_recent))
    }

    async fn run_control(&mut self, step: Control, order: &Order) {
        let result = self.host.control(step, order).await;
        if result.is_ok() {
            match step {
                Control::Connect { .. } => {
                    self.term.connects = self.term.connects.saturating_add(1);
                    self.connected_at = Some(Instant::now());
                }
                Control::KillUsers => self.term.are_users_killed = true,
                Control::Promote { .. } => self.term.are_users_killed = false,
                Control::Verify => self.term.is_verify_started = true,
                _ => {}
            }
        }

        self.control.record(step, result, RETRY_DELAY_MAX);
    }

    fn start_work(&mut self, order: Order, facts: &Facts, observed: &Observed) {
        let is_exported = |name: &str| {
            let stage = stage(&order.spec, name);
            let is_due = matches!(stage, Some(MemberStage::Exporting | MemberStage::Exported));
            is_due && order.spec.primary == self.node
        };
        let cleanup = facts
            .volumes
            .iter()
            .find(|(name, volume)| volume.has_export && !is_exported(name))
            .map(|(name, _)| Step::DropExport(name.clone()));
        let is_writable = facts.is_mounted
            && order.spec.phase == GroupPhase::Paired
            && observed.device.is_some_and(|device| device.is_primary && !device.is_frozen);
        let has_precopies = facts.imports.has_leftovers && is_writable;
        let cleanup = cleanup.or(has_precopies.then_some(Step::DropPrecopies));

        // Leftovers are deleted only when there is nothing else to do.
        let work = lifecycle::work(&order, self.node, observed).map(Step::Work);
        let Some(step) = work.or(cleanup) else {
            return self.work.rest();
        };
        if !self.work.is_due(&step) {
            return;
        }

        let job = Job {
            step,
            spec: order.spec,
            has_copy: observed.record.size > 0,
            device_size: observed.device_size,
            cancel: CancellationToken::new(),
        };
        let host = self.host.clone();
        let spawned_job = job.clone();
        let task = tokio::spawn(async move { host.work(&spawned_job).await });
        self.running = Some((job, AbortOnDropHandle::new(task)));
    }

    async fn finish(&mut self, mut result: Result<()>) {
        let (Some((job, _)), Some(mut stored)) = (self.running.take(), self.stored.clone()) else {
            return;
        };

        let is_current = job.spec.term == stored.spec.term;
        if !is_current && matches!(job.step, Step::Work(Work::Bind(_))) {
            // The volume may have been opened to containers after they were killed.
            self.term.are_users_killed = false;
        }

        if result.is_ok() {
            note_effect(&mut stored.record, &job, is_current);
            result = self.store(stored).await;
        }
        self.term.is_invalidated |=
            is_current && result.is_ok() && job.step == Step::Work(Work::Invalidate);

        let delay_max = match job.step {
            Step::Work(Work::Precopy(_) | Work::Import(_) | Work::Export(_) | Work::Allocate) => {
                BULK_RETRY_DELAY_MAX
            }
            _ => RETRY_DELAY_MAX,
        };
        if is_current {
            self.work.record(job.step, result, delay_max);
        }
    }

    async fn forget(&mut self) -> Next {
        let step = Step::Work(Work::Destroy);
        if let Err(error) = self.host.forget().await {
            self.work.record(step, Err(error), RETRY_DELAY_MAX);
            return Next::Wait;
        }
        tracing::info!(group = %self.id, "removed the copy of a replication group");
        self.reports.send_modify(|all| _ = all.remove(&self.id));
        Next::End
    }
}

fn stage(spec: &GroupSpec, volume: &str) -> Option<MemberStage> {
    spec.volumes.get(volume).map(|member| member.stage)
}

/// Updates the record after a job has succeeded.
fn note_effect(record: &mut lifecycle::Record, job: &Job, is_current: bool) {
    let Step::Work(work) = &job.step else { return };
    match work {
        Work::Allocate if job.has_copy => record.size = job.spec.size,
        Work::Allocate => {
            record.forget_copy();
            record.size = job.spec.size;
            record.created_term = job.spec.term;
        }
        Work::Destroy => record.forget_copy(),
        Work::Invalidate => record.is_restored = false,
        Work::Format | Work::GrowFileSystem => record.file_system_size = job.device_size,
        Work::Import(name) | Work::Export(name) | Work::Delete(name) if is_current => {
            record.finished.insert(name.clone());
        }
        _ => {}
    }
}
