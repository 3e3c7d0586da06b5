//! Follows the services of a deploy in the cluster.
//!
//! The [`Observer`] has a [`Row`] for each service. While the deploy runs, it searches for services
//! that do not exist yet, watches the progress of those that do, and looks up a failed task as
//! soon as a report shows a sign of one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use manager_client::client::{Client, call};
use manager_client::out::human;
use manager_client::resolve::Named;
use manager_client::spread;
use manager_client::wait::{self, ProgressReport, Wait};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use wire::api;
use wire::api::service_spec::Mode;
use wire::swarm::v1::{
    Release, ReleaseServiceState, ReleaseState, ServiceProgress, WatchServiceRequest,
};

use super::failure::{self, Failure};
use super::row::{Mark, Row, Status};
use super::screen::Screen;
use super::summary::{self, Address};
use super::{LOOKUP_TIMEOUT, Subject};
use crate::remove::services;

const REDRAW_PERIOD: Duration = Duration::from_millis(100);
/// The pause between two searches for services that the deploy has yet to create.
const SEARCH_PAUSE: Duration = Duration::from_millis(300);
const REPORT_QUEUE_LENGTH: usize = 16;
/// The most tasks whose output is shown. One cause often fails several services.
const FAILURES_MAX: usize = 3;

/// The result of one search.
struct Listing {
    services: Vec<api::Service>,
    /// The releases of the stack, if they are needed and could be read.
    releases: Vec<Release>,
}

pub(super) struct Observer<'a> {
    client: &'a Client,
    stack: String,
    rows: Vec<Row>,
    /// Whether the rows are those of a plan, so that other services of the stack are left out.
    has_plan: bool,
    /// The number of the release, if it is a rollback with data.
    data_rollback: Option<u64>,
    /// The number of the release before a deploy that is undone if it fails.
    undoable_after: Option<u64>,
    began: Instant,
    /// The tasks that had ended before the deploy.
    ended: BTreeSet<String>,
    /// A failed task of each row. A rollback may remove the task, so it is read at once.
    failures: BTreeMap<usize, Failure>,
}

impl<'a> Observer<'a> {
    pub(super) async fn begin(client: &'a Client, subject: Subject) -> Self {
        let Subject { stack, rows, data_rollback, undoable_after } = subject;
        let has_plan = rows.is_some();
        let mut rows = match rows {
            Some(rows) => rows,
            None => {
                let deployed = services(client, Some(&stack)).await.unwrap_or_default();
                let row = |service| Row::new(&stack, Named::name(service), Some(service));
                deployed.iter().map(row).collect()
            }
        };

        if let Some(release) = find_release(client, &stack, data_rollback).await {
            mark_rows_awaiting_data(&mut rows, &release);
        }

        let ids = rows.iter().filter_map(|row| row.before.as_ref());
        let ended = failure::ended_tasks(client, ids.map(|s| s.id.clone()).collect()).await;

        Self {
            client,
            stack,
            rows,
            has_plan,
            data_rollback,
            undoable_after,
            began: Instant::now(),
            ended,
            failures: BTreeMap::new(),
        }
    }

    /// Whether any of the services existed before the deploy.
    pub(super) fn is_deployed(&self) -> bool {
        self.rows.iter().any(|row| row.before.is_some())
    }

    pub(super) fn names(&self) -> BTreeSet<String> {
        self.rows.iter().map(|row| row.name.clone()).collect()
    }

    /// Keeps the rows and the screen up to date until it is dropped.
    pub(super) async fn run(&mut self, screen: &Screen) -> ! {
        let (sender, mut reports) = mpsc::channel::<ProgressReport>(REPORT_QUEUE_LENGTH);
        let mut watchers = JoinSet::new();
        let mut watched_ids = BTreeSet::new();

        // Each row is looked up until a failed task has been found.
        let mut lookups = FuturesUnordered::new();
        let mut looked_up = BTreeSet::new();

        let mut search = self.search_services();
        let mut redraw = interval(REDRAW_PERIOD);
        redraw.set_missed_tick_behavior(MissedTickBehavior::Skip);

        loop {
            for (index, row) in self.rows.iter().enumerate() {
                if let Some(service) = &row.service
                    && watched_ids.insert(service.id.clone())
                {
                    let client = self.client.clone();
                    let id = service.id.clone();
                    // The change itself decides how long to wait for a leader.
                    let endless = Wait::begin().endless();
                    watchers.spawn(wait::watch_service(client, id, index, sender.clone(), endless));
                }
            }

            let is_incomplete =
                !self.has_plan || self.rows.iter().any(Row::is_missing) || self.may_be_undone();
            tokio::select! {
                // The change itself reports a cluster that does not answer.
                Some((index, report)) = reports.recv() => if let Ok(progress) = report {
                    self.rows[index].apply_report(progress, self.began.elapsed());
                    if self.rows[index].shows_failure() && looked_up.insert(index) {
                        lookups.push(self.look_up_failure(index));
                    }
                },
                Some((index, found)) = lookups.next() => match found {
                    Some(failure) => self.record_failure(index, failure),
                    None => _ = looked_up.remove(&index),
                },
                found = &mut search, if is_incomplete => {
                    self.update_services(found);
                    search = self.search_services();
                }
                _ = redraw.tick() => {
                    let now = self.began.elapsed();
                    let statuses = self.rows.iter().map(|row| row.status(&self.rows, now));
                    screen.show(&self.stack, &statuses.collect::<Vec<_>>(), now);
                }
            }
        }
    }

    /// Whether a service has changed again, and only the release can tell why.
    fn may_be_undone(&self) -> bool {
        self.undoable_after.is_some()
            && self.rows.iter().any(|row| row.is_changed_again() && !row.is_release_undone)
    }

    fn search_services(&self) -> LocalBoxFuture<'a, Listing> {
        let client = self.client;
        let stack = self.stack.clone();
        let with_releases = self.data_rollback.is_some() || self.may_be_undone();
        Box::pin(async move {
            Wait::begin().every(SEARCH_PAUSE).pause().await;
            list(client, &stack, with_releases).await
        })
    }

    fn update_services(&mut self, found: Listing) {
        for release in &found.releases {
            if self.data_rollback == Some(release.number) {
                mark_rows_awaiting_data(&mut self.rows, release);
            }
            if self.undoable_after.is_some_and(|last| release.number > last) && is_undone(release) {
                self.rows.iter_mut().for_each(|row| row.is_release_undone = true);
            }
        }

        for service in found.services {
            match self.rows.iter_mut().find(|row| row.name == service.name()) {
                Some(row) => row.set_service(service),
                None if self.has_plan => {}
                None => {
                    let mut row = Row::new(&self.stack, service.name(), None);
                    row.service = Some(service);
                    self.rows.push(row);
                }
            }
        }
    }

    fn look_up_failure(&self, index: usize) -> LocalBoxFuture<'a, (usize, Option<Failure>)> {
        let client = self.client;
        let ended = self.ended.clone();
        let service = self.rows[index].service.clone();
        let found = async move {
            let service = service?;
            let found = Box::pin(failure::find(client, &service, &ended));
            timeout(LOOKUP_TIMEOUT, found).await.ok()?
        };
        Box::pin(found.map(move |found| (index, found)))
    }

    fn record_failure(&mut self, index: usize, failure: Failure) {
        if failure.has_ended {
            self.rows[index].note_failure();
        }
        let known = self.failures.get(&index);
        if known.is_none_or(|known| failure.tells_as_much_as(known)) {
            self.failures.insert(index, failure);
        }
    }

    /// Reads all services once more, because the change may have ended before their last reports.
    pub(super) async fn refresh(&mut self) {
        let found = list(self.client, &self.stack, true).await;
        self.update_services(found);

        let client = self.client;
        let requests = self.rows.iter().map(|row| current_progress(client, row.service.as_ref()));
        let reports = join_all(requests).await;
        for (row, progress) in self.rows.iter_mut().zip(reports) {
            if let Some(progress) = progress {
                row.apply_report(progress, self.began.elapsed());
            }
        }
    }

    pub(super) fn final_statuses(&self, has_succeeded: bool) -> Vec<Status> {
        self.rows.iter().map(|row| row.final_status(&self.rows, has_succeeded)).collect()
    }

    pub(super) async fn addresses(&self) -> Vec<Address> {
        summary::addresses(self.client, &self.rows).await
    }

    pub(super) async fn port_warnings(&self) -> Vec<String> {
        super::ports::warnings(self.client, &self.rows).await
    }

    /// Says why the replicas of a new or scaled service share one node.
    pub(super) async fn explain_placement(&self) {
        let mode = |service: &api::Service| service.spec.as_ref().and_then(|spec| spec.mode);
        for row in &self.rows {
            if let Some(service) = &row.service
                && let Some(Mode::Replicated(replicated)) = mode(service)
                && replicated.replicas > 1
                && row.before.as_ref().and_then(mode) != mode(service)
            {
                spread::explain_single_node(self.client, &service.id, &row.short).await;
            }
        }
    }

    /// Returns the last line of a deploy that has succeeded.
    pub(super) fn conclusion(&self, release: Option<u64>) -> String {
        let stack = &self.stack;
        let statuses = self.final_statuses(true);
        let took = human::go_duration(Duration::from_secs(self.began.elapsed().as_secs().max(1)));
        let outcome = if statuses.iter().any(|status| status.verb == "canary") {
            "waits for the promotion of its canary"
        } else {
            "is running"
        };

        let noun = crate::noun::capitalized();
        match release {
            Some(number) => format!("Release {number} of {stack} {outcome} ({took})."),
            None if statuses.iter().all(|status| status.verb == "unchanged") => {
                format!("{noun} {stack} is up to date.")
            }
            None => format!("{noun} {stack} {outcome} ({took})."),
        }
    }

    /// Returns the tasks that explain an error: those of the services that it names, or else those
    /// of all services that are not well. Many programs fail once before their database is up.
    pub(super) async fn failures(&mut self, error: &str) -> Vec<Failure> {
        let statuses = self.final_statuses(false);
        let is_suspect =
            |index: &usize| !matches!(statuses[*index].mark, Mark::Done | Mark::Waiting);
        let suspects: Vec<_> = (0..statuses.len()).filter(is_suspect).collect();
        for (index, found) in
            join_all(suspects.iter().map(|index| self.look_up_failure(*index))).await
        {
            if let Some(failure) = found {
                self.record_failure(index, failure);
            }
        }

        let is_name_character = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
        let words: BTreeSet<_> = error.split(|c| !is_name_character(c)).collect();
        let is_named = |index: &usize| words.contains(statuses[*index].name.as_str());

        let mut found = std::mem::take(&mut self.failures);
        if found.keys().any(is_named) {
            found.retain(|index, _| is_named(index))
        } else {
            found.retain(|index, _| is_suspect(index))
        }
        found.into_values().take(FAILURES_MAX).collect()
    }
}

async fn list(client: &Client, stack: &str, with_releases: bool) -> Listing {
    let services = services(client, Some(stack)).await.unwrap_or_default();
    let mut releases = Vec::new();
    if with_releases {
        releases = crate::release::list(client, stack).await.unwrap_or_default();
    }
    Listing { services, releases }
}

/// A failed release may have been undone in part.
fn is_undone(release: &Release) -> bool {
    use ReleaseState::{Failed, RolledBack, RollingBack};

    matches!(release.state(), RollingBack | RolledBack | Failed)
}

async fn find_release(client: &Client, stack: &str, number: Option<u64>) -> Option<Release> {
    let number = number?;
    let releases = crate::release::list(client, stack).await.ok()?;
    releases.into_iter().find(|release| release.number == number)
}

fn mark_rows_awaiting_data(rows: &mut [Row], rollback: &Release) {
    for row in rows {
        row.awaits_data = rollback.services.iter().any(|service| {
            service.name == row.name && service.state() == ReleaseServiceState::Waiting
        });
    }
}

async fn current_progress(
    client: &Client,
    service: Option<&api::Service>,
) -> Option<ServiceProgress> {
    let request =
        WatchServiceRequest { service_id: service?.id.clone(), tasks_max: 1, until_settled: true };
    let mut cluster = client.cluster();
    let reports = call("watch the service", cluster.watch_service(request)).await;
    reports.ok()?.message().await.ok()?
}
