//! Runs the planner against a cluster and this machine.
//!
//! The planner is synchronous, so it runs on a thread of its own, where each question waits for its
//! answer. Meanwhile the command renews its lease.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use deploy_plan::{Cluster, Error, Facts, Lookup, NoCluster, Notes, Plan, Request};
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::pin::Pinned;
use manager_client::{consent, out};
use rpc::Refusal;
use tokio::runtime::Handle;
use types::Timestamp;
use types::image::Sha256;

use crate::Deploy;
use crate::builds::Built;
use crate::cluster::RemoteCluster;
use crate::machine::LocalMachine;
use crate::seeds::{Baseline, SourceVersions, Upload};

/// What a command has found out while it answered the planner.
#[derive(Default)]
pub(crate) struct Findings {
    /// The image for each lookup. A second plan must get the digests that the first one had.
    pub images: BTreeMap<Lookup, Pinned>,
    /// The logins of the user, by image. A credential helper may ask for a passphrase.
    pub logins: BTreeMap<String, Option<String>>,
    /// The checksums of the sources that the current plan has read, by volume.
    pub checksums: BTreeMap<String, Sha256>,
    /// The archives to send, by the names of their tickets.
    pub uploads: BTreeMap<String, Upload>,
    /// The files of the writable sources that have been read, by volume.
    pub sources: BTreeMap<String, Baseline>,
    /// What volumes will have been sent once the command has sent its edits.
    pub sent: BTreeMap<String, Baseline>,
}

/// Makes the plans of one command.
pub struct Planner {
    /// `None` if the files are checked alone.
    client: Option<Client>,
    /// All plans use one time, so that they describe a harm in the same words.
    now: Timestamp,
    pub(crate) built: Built,
    pub(crate) findings: Findings,
    /// The messages of earlier plans, which are not printed again.
    printed: BTreeSet<String>,
}

impl Planner {
    /// Returns a planner for a cluster.
    pub fn new(client: &Client) -> Self {
        Self::with(Some(client.clone()))
    }

    fn with(client: Option<Client>) -> Self {
        Self {
            client,
            now: out::human::now(),
            built: Built::default(),
            findings: Findings::default(),
            printed: BTreeSet::new(),
        }
    }

    /// Takes the sources that the command has read to send their edits, by their volumes.
    pub fn note_sources(&mut self, sources: BTreeMap<String, SourceVersions>) {
        for (volume, SourceVersions { current, sent }) in sources {
            self.findings.sources.insert(volume.clone(), current);
            self.findings.sent.insert(volume, sent);
        }
    }

    /// Finds the refusals of a deploy before its images are built. The plan prints the warnings.
    ///
    /// # Errors
    /// As [`Self::plan`].
    pub async fn check(&mut self, request: Request) -> Result<()> {
        let (result, notes) =
            self.run(move |facts, notes| deploy_plan::check(&request, facts, notes)).await;
        if result.is_err() {
            self.print(notes);
        }
        result
    }

    /// Plans a deploy, and prints its warnings. Nothing is changed. The `built` images get their
    /// tags when the plan is applied.
    ///
    /// # Errors
    /// If an external object is missing, or the cluster would refuse a change.
    pub async fn plan(mut self, request: Request, built: Built) -> Result<Deploy> {
        self.built = built;
        let plan = self.make_plan(request.clone()).await?;
        Ok(Deploy::new(self, request, plan))
    }

    pub(crate) async fn make_plan(&mut self, request: Request) -> Result<Plan> {
        self.ask(move |facts, notes| deploy_plan::plan(&request, facts, notes)).await
    }

    /// Runs a function of the planner, and prints its messages.
    pub(crate) async fn ask<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(Facts<'_>, &mut Notes) -> deploy_plan::Result<T> + Send + 'static,
    ) -> Result<T> {
        let (result, notes) = self.run(work).await;
        self.print(notes);
        result
    }

    async fn run<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(Facts<'_>, &mut Notes) -> deploy_plan::Result<T> + Send + 'static,
    ) -> (Result<T>, Notes) {
        let client = self.client.clone();
        let built = self.built.clone();
        let now = self.now;
        let mut findings = std::mem::take(&mut self.findings);
        findings.checksums.clear();

        let thread = tokio::task::spawn_blocking(move || {
            let findings = RefCell::new(findings);
            let machine = LocalMachine { now, findings: &findings };
            let remote = client.as_ref().map(|client| RemoteCluster {
                client,
                runtime: Handle::current(),
                built: &built,
                findings: &findings,
            });
            let no_cluster = NoCluster { now };
            let cluster: &dyn Cluster = match &remote {
                Some(remote) => remote,
                None => &no_cluster,
            };

            let mut notes = Notes::default();
            let result = work(Facts { cluster, machine: &machine }, &mut notes);
            (result, notes, findings.take())
        });

        match thread.await {
            Ok((result, notes, findings)) => {
                self.findings = findings;
                (result.map_err(from_planner), notes)
            }
            Err(panic) => (Err(CliError::Failed(panic.to_string())), Notes::default()),
        }
    }

    fn print(&mut self, notes: Notes) {
        for note in notes.0.iter().filter(|note| !self.printed.contains(*note)) {
            out::note_with_hints(note);
        }
        self.printed.extend(notes.0);
    }
}

/// Plans a deploy for a dry run, and prints its warnings. Without a client, or on a machine that is
/// not a manager, it assumes an empty cluster. A cluster that does not answer is an error.
///
/// # Errors
/// As [`Planner::plan`].
pub async fn preview(
    client: Result<&Client, &CliError>,
    request: Request,
    sources: BTreeMap<String, SourceVersions>,
) -> Result<Plan> {
    let mut planner = Planner::with(client.ok().cloned());
    planner.note_sources(sources);

    let why = match client {
        Ok(client) => match planner.make_plan(request.clone()).await {
            Err(error) if error.is(Refusal::NoManager) && client.remote_url().is_none() => {
                error.to_string()
            }
            planned => return planned,
        },
        Err(error) => error.to_string(),
    };

    out::note(&format!("checking the files alone: {why}"));
    Planner::with(None).make_plan(request).await
}

/// Ends a dry run as its deploy would end without a terminal.
///
/// # Errors
/// If the plan has harms that the user has not accepted.
pub fn refuse_harms(plan: &Plan) -> Result<()> {
    let harms = deploy_plan::group_harms(&plan.unaccepted_harms());
    if harms.is_empty() { Ok(()) } else { Err(consent::refusal(&attempt(), &harms)) }
}

/// Describes a deploy in errors.
pub(crate) fn attempt() -> String {
    format!("deploy the {}", crate::noun::noun())
}

/// Converts an error for the planner. [`from_planner`] restores it.
pub(crate) fn to_planner(error: CliError) -> Error {
    match error {
        CliError::Failed(why) => Error::Refused(why),
        other => Error::Unanswered(Box::new(other)),
    }
}

pub(crate) fn from_planner(error: Error) -> CliError {
    match error {
        Error::Refused(why) => CliError::Failed(why),
        Error::Unanswered(cause) => match cause.downcast::<CliError>() {
            Ok(own) => *own,
            Err(other) => CliError::Failed(other.to_string()),
        },
    }
}
