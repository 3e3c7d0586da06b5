//! What a deploy shows: a line for each service, and then the URLs, the warnings and whether the
//! project survives the loss of a machine, or why it failed.
//!
//! The report watches the cluster by itself and decides nothing, so it works around any way of
//! applying a change. It writes only to standard error.

mod failure;
mod layout;
mod observer;
mod ports;
mod row;
mod screen;
mod summary;
mod survival;

use std::sync::Arc;
use std::time::Duration;

use deploy_plan::Plan;
use docker_cli::spec::options;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::out::{self, overlay};
use manager_client::wait::WaitArgs;
use manager_client::worst_case;
use tokio::time::timeout;
use types::options::DependencyCondition;
use wire::swarm::v1::Release;

use self::observer::Observer;
use self::row::Row;
pub(crate) use self::row::undone_cause;
use self::screen::Screen;

/// The limit for each lookup that only adds to the report. The outcome must not wait for a cluster
/// that has stopped answering.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

/// Returns whether the output may quote what tasks, their checks and their engines have said. A Git
/// source stores it, and such text can have a decrypted value in a form that no search finds.
pub(crate) fn may_quote_tasks() -> bool {
    compose::decrypted_in_checkout().is_empty()
}

/// The services that a report is about.
pub struct Subject {
    stack: String,
    /// `None` for all services that the stack has or gets.
    rows: Option<Vec<Row>>,
    /// The number of the release, if it is a rollback with data.
    data_rollback: Option<u64>,
    /// The number of the release before a deploy that is undone if it fails.
    undoable_after: Option<u64>,
}

impl Subject {
    /// Returns the subject for a rollback that has just started.
    pub fn rollback(release: &Release) -> Self {
        let data_rollback = (!release.restored_volumes.is_empty()).then_some(release.number);
        Self { stack: release.stack.clone(), rows: None, data_rollback, undoable_after: None }
    }

    /// Returns the subject for the services of a plan.
    pub fn of(plan: &Plan) -> Self {
        let stack = &plan.stack.name;
        let rows = plan.steps.iter().map(|step| {
            let mut row =
                Row::new(stack, &step.name, step.before.as_ref().or(step.replaced.as_ref()));
            row.planned = Some(step.action);

            let dependencies = options::read(&step.spec).0.depends_on.into_iter();
            row.awaits = dependencies
                .filter(|dependency| dependency.condition != DependencyCondition::Started)
                .map(|dependency| dependency.service)
                .collect();
            row
        });
        Self {
            stack: stack.clone(),
            rows: Some(rows.collect()),
            data_rollback: None,
            undoable_after: plan.options.rolls_back.then_some(plan.last_release),
        }
    }
}

/// The output of one deploy. Until it is dropped, all output of the process goes through it.
pub struct Report {
    screen: Arc<Screen>,
    is_quiet: bool,
}

impl Report {
    /// Begins to collect warnings. A quiet report shows only why a deploy has failed.
    pub fn begin(is_quiet: bool) -> Self {
        let screen = Arc::new(Screen::new(is_quiet));
        overlay::set(Some(screen.clone()));
        Self { screen, is_quiet }
    }

    /// Shows the progress of the services while `change` runs, and then its outcome. `change`
    /// returns the number of its release, if it has made one.
    ///
    /// # Errors
    /// Returns the error of `change` as it is.
    pub async fn follow(
        self,
        client: &Client,
        subject: Subject,
        wait: &WaitArgs,
        change: impl Future<Output = Result<Option<u64>>>,
    ) -> Result<()> {
        let screen = &*self.screen;
        if !may_quote_tasks() {
            screen.stop_holding();
            return change.await.map(drop);
        }

        let stack = subject.stack.clone();
        let mut observer = Observer::begin(client, subject).await;
        let is_shown = !self.is_quiet && !wait.detach;
        let mut worst_before = None;
        if is_shown {
            if observer.is_deployed() {
                worst_before = worst_case::of(client, &stack).await;
            }
            screen.open(observer.names());
        } else {
            screen.stop_holding();
        }

        let mut change = Box::pin(change);
        let outcome = tokio::select! {
            outcome = &mut change => outcome,
            never = Box::pin(observer.run(screen)) => never,
        };

        let is_interrupted = matches!(&outcome, Err(CliError::NotConverged(why))
            if why.starts_with("interrupted"));
        if !is_interrupted && (!wait.detach || outcome.is_err()) {
            let _stale = timeout(LOOKUP_TIMEOUT, Box::pin(observer.refresh())).await;
        }
        let failures = match &outcome {
            Err(error) if !is_interrupted => observer.failures(&error.to_string()).await,
            _ => Vec::new(),
        };

        if outcome.is_ok() && !wait.detach {
            let found = timeout(LOOKUP_TIMEOUT, Box::pin(observer.port_warnings())).await;
            for warning in found.unwrap_or_default() {
                out::note_with_hints(&warning);
            }
        }

        screen.close(&observer.final_statuses(outcome.is_ok()));
        match &outcome {
            Ok(release) if is_shown => {
                let found = timeout(LOOKUP_TIMEOUT, Box::pin(observer.addresses())).await;
                screen.print_addresses(&found.unwrap_or_default());
                let _slow = timeout(LOOKUP_TIMEOUT, Box::pin(observer.explain_placement())).await;
                screen.print_warnings();
                screen.print_conclusion(&observer.conclusion(*release));
                if let Some(worst) = worst_case::of(client, &stack).await {
                    let lines = survival::lines(worst_before.as_ref(), &worst, release.is_some());
                    screen.print_verdict(&lines);
                }
            }
            Ok(Some(release)) if !self.is_quiet => {
                screen.print_conclusion(&format!("Release {release} of {stack} has started."));
            }
            Ok(_) => {}
            Err(_) => {
                screen.print_warnings();
                failures.iter().for_each(|failure| screen.print_failure(failure));
            }
        }
        outcome.map(drop)
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        overlay::set(None);
        self.screen.stop_holding();
    }
}
