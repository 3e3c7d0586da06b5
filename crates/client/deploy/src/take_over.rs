//! Replaces a project that runs under Docker Compose on a node.
//!
//! The old containers are stopped and kept, and their data becomes the volumes of the services
//! where it lies. If the deploy fails, all of that is undone. Every step may be repeated, so a
//! take-over that was killed is continued by running it again.

mod images;
mod survey;

use std::collections::BTreeMap;
use std::time::Duration;

use compose::Stack;
use futures_util::future::join_all;
use manager_client::client::{CALL_TIMEOUT, Client};
use manager_client::error::{CliError, Result};
use manager_client::resolve::Named;
use manager_client::wait::{Wait, WaitArgs};
use manager_client::{list, out, service};
use serde_json::{Value, json};
use tokio::time::timeout;
use types::NodeState;
use wire::swarm::v1::volume_location::Status;

use self::survey::Container;
use crate::adoption::{Adoption, Node, can_adopt, is_refusal, parameter};
use crate::planner::from_planner;
use crate::{Deploy, remove, volumes};

/// How long the deploy may take unless the user says otherwise. The project is down meanwhile.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// How long removed services may take to stop, and then to release the ports of the old containers.
const STOP_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The containers of a project on one node.
struct Found<'a> {
    node: Node<'a>,
    can_adopt: bool,
    containers: Vec<Container>,
}

/// A project under Docker Compose, and how a stack replaces it.
pub struct TakeOver<'a> {
    node: Node<'a>,
    stack: String,
    services: Vec<String>,
    /// Maps the names of services in the cluster to those in the files.
    names: BTreeMap<String, String>,
    containers: Vec<Container>,
    adoptions: Vec<Adoption>,
    /// The volumes that an earlier attempt has left.
    leftovers: Vec<String>,
}

/// What a take-over has begun to change.
#[derive(Default)]
struct Progress {
    /// How many of the adoptions have their volume.
    created: usize,
    /// The restart policies of the containers, by ID.
    policies: BTreeMap<String, Value>,
    /// How many of the adoptions have begun to move data, including one that failed.
    filled: usize,
    is_deploying: bool,
}

/// Asks one node for the containers of a project.
async fn ask<'a>(
    client: &'a Client,
    known: types::Node,
    project: &str,
) -> Result<Found<'a>, String> {
    let node = Node::of(client, &known);
    let silent = || format!("node {} does not answer", known.hostname());
    if known.status.state == NodeState::Down {
        return Err(silent());
    }
    let filter = json!({"label": [format!("com.docker.compose.project={project}")]});
    let filter = parameter("filters", &filter.to_string());
    let target = format!("containers/json?all=1&{filter}");
    let asked = Box::pin(node.ask("list the containers", ("GET", &target), None));
    let answer = timeout(CALL_TIMEOUT, asked).await.map_err(|_| silent())?;
    let list = answer.map_err(|error| error.to_string())?.json();
    Ok(Found { can_adopt: can_adopt(&known), containers: survey::containers(&list), node })
}

/// Asks all nodes for the containers of a project. Also returns the failures.
async fn search<'a>(client: &'a Client, project: &str) -> Result<(Vec<Found<'a>>, Vec<String>)> {
    let nodes = list::nodes_for_tasks(client).await?.into_iter();
    let mut found = Vec::new();
    let mut failures = Vec::new();
    for answer in
        join_all(nodes.flat_map(types::Node::try_from).map(|node| ask(client, node, project))).await
    {
        match answer {
            Ok(one) if one.containers.is_empty() => {}
            Ok(one) => found.push(one),
            Err(why) => failures.push(why),
        }
    }
    // Stopped containers on other nodes are older than the running ones.
    if found.iter().any(Found::is_running) {
        found.retain(Found::is_running);
    }
    Ok((found, failures))
}

impl Found<'_> {
    fn is_running(&self) -> bool {
        self.containers.iter().any(|container| container.is_running)
    }
}

/// Returns the names in `wanted` that are services of the stack in the cluster.
async fn deployed(client: &Client, stack: &str, wanted: &[String]) -> Result<Vec<String>> {
    let services = remove::services(client, Some(stack)).await?;
    let names = services.iter().map(|service| service.name().to_owned());
    Ok(names.filter(|name| wanted.contains(name)).collect())
}

/// Leaves the top-level `x-replicated` to the next deploy, because a take-over that fails must be
/// able to give the data back.
fn postpone_replication(stack: &mut Stack) -> Result<()> {
    if stack.replicates_all() {
        out::note_with_hints(
            "warning: a take-over does not apply x-replicated, so the data has one copy\nhint: \
             deploy the project again afterwards",
        );
    }
    stack.postpone_replication().map_err(|error| from_planner(error.into()))
}

fn refusal(stack: &str, why: impl std::fmt::Display) -> CliError {
    from_planner(deploy_plan::TakeOver::refusal(stack, why))
}

/// Returns the names of the nodes on which Docker Compose runs a project.
pub(crate) async fn nodes_that_run(client: &Client, project: &str) -> Vec<String> {
    let (found, _) = search(client, project).await.unwrap_or_default();
    found.into_iter().filter(Found::is_running).map(|found| found.node.name).collect()
}

impl<'a> TakeOver<'a> {
    /// Finds the project, and drops the seeds of the stack whose data the project has. `names` maps
    /// the names of services in the cluster to those in the files. Returns `None` if the project
    /// has been taken over already. Nothing is changed.
    ///
    /// # Errors
    /// If no single node has the project, or some of its data could not be kept.
    pub async fn prepare(
        client: &'a Client,
        stack: &mut Stack,
        names: &BTreeMap<String, String>,
    ) -> Result<Option<Self>> {
        let services: Vec<_> = stack.services.iter().map(|s| s.name.clone()).collect();
        let (found, failures) = search(client, &stack.name).await?;
        let deployed = deployed(client, &stack.name, &services).await?;

        // A container is replaced if it is stopped and its service is not waiting to be deployed.
        let is_replaced = |old: &Container| {
            let mut missing = services.iter().filter(|name| !deployed.contains(name));
            !old.is_running && !missing.any(|name| names.get(name) == Some(&old.service))
        };
        if !deployed.is_empty()
            && found.iter().flat_map(|project| &project.containers).all(is_replaced)
        {
            out::note(
                "Docker Compose no longer runs the project, so there is nothing to take over",
            );
            return Ok(None);
        }

        let found =
            require_single_node(found, &failures).map_err(|why| refusal(&stack.name, why))?;
        if !found.can_adopt {
            let why = format!(
                "node {} needs swarmd with a local Docker Engine that is not rootless",
                found.node.name
            );
            return Err(refusal(&stack.name, why));
        }

        let specs: BTreeMap<_, _> = stack
            .services
            .iter()
            .filter_map(|service| Some((names.get(&service.name)?.as_str(), &service.spec)))
            .collect();
        let adoptions = survey::adoptions(&found.containers, &specs);
        for old in found.containers.iter().filter(|old| old.is_running) {
            if !specs.contains_key(old.service.as_str()) {
                let name = &old.name;
                out::note(&format!(
                    "warning: container {name} will be stopped, and no service replaces it"
                ));
            }
        }

        let mut take_over = Self {
            adoptions: adoptions.map_err(|why| refusal(&stack.name, why))?,
            node: found.node,
            stack: stack.name.clone(),
            services,
            names: names.clone(),
            containers: found.containers,
            leftovers: Vec::new(),
        };
        postpone_replication(stack)?;
        take_over.refuse_conversions(stack)?;
        take_over.check_volumes().await?;

        let is_adopted =
            |name: &str| take_over.adoptions.iter().any(|adoption| adoption.volume == name);
        stack.seeds.retain(|seed| !is_adopted(&seed.volume));
        Ok(Some(take_over))
    }

    /// Refuses to adopt a volume that would be converted to a replicated one. A failed take-over
    /// could not give its data back.
    fn refuse_conversions(&self, stack: &Stack) -> Result<()> {
        let requested = deploy_plan::requested_replication(stack);
        let mut names = self.adoptions.iter().map(|adoption| &adoption.volume);
        match names.find(|name| requested.get(*name).is_some_and(|wanted| wanted.is_on())) {
            Some(name) => Err(refusal(
                &self.stack,
                format!(
                    "volume {name} has x-replicated\nhint: take the project over without that \
                     key, then add it and deploy again"
                ),
            )),
            None => Ok(()),
        }
    }

    /// Refuses to choose between the project's data and other data in a volume of the same name.
    /// Also records the volumes that exist already, and leaves those on shared storage unpinned.
    async fn check_volumes(&mut self) -> Result<()> {
        let volumes = volumes::list(self.node.client).await?;
        for adoption in &mut self.adoptions {
            let name = adoption.volume.clone();
            for location in volumes.copies(&name) {
                let is_here = location.node_id == self.node.id;
                let has_other_data = match adoption.origin.source() {
                    None => !is_here && !location.slots.is_empty(),
                    Some(_) => !is_here || !self.node.has_begun(adoption).await?,
                };
                if has_other_data {
                    let why = format!(
                        "volume {name} has other data on node {}\nhint: if you do not need that \
                         data, remove the project from the cluster, and then that volume",
                        location.hostname
                    );
                    return Err(refusal(&self.stack, why));
                }

                adoption.is_pinned &= !(is_here && location.status() == Status::Shared);
                self.leftovers.push(name.clone());
            }
        }
        Ok(())
    }

    /// Returns the ID of the node on which Docker Compose runs the project.
    pub fn node_id(&self) -> &str {
        &self.node.id
    }

    /// Lists what the take-over would do, for a dry run.
    pub fn diff(&self) -> Vec<String> {
        let node = &self.node.name;
        let running = self.containers.iter().filter(|old| old.is_running);
        let stops = running.map(|old| format!("- container {} (stopped on node {node})", old.name));
        let volumes = self.adoptions.iter().map(|adoption| match adoption.origin.source() {
            Some(source) => format!("+ volume {} (from {source} on node {node})", adoption.volume),
            None => format!("  volume {} (kept on node {node})", adoption.volume),
        });
        stops.chain(volumes).collect()
    }

    /// Stops the project and applies the plan. If that fails or is interrupted, starts the project
    /// again.
    ///
    /// # Errors
    /// The cause of the failure, and what became of the project.
    pub async fn run(&self, deploy: Deploy, wait: &WaitArgs) -> Result<Option<u64>> {
        let mut progress = Progress::default();
        let result = tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Err(CliError::Failed("interrupted".to_owned())),
            result = Box::pin(self.replace(deploy, wait, &mut progress)) => result,
        };

        let project = &self.stack;
        let node = &self.node.name;
        let cause = match result {
            Ok(release) => {
                out::note(&format!("took over project {project} on node {node}"));
                return Ok(release);
            }
            Err(cause) => cause,
        };

        out::note_with_hints(&format!("swarmctl: {cause}"));
        out::note(&format!("giving project {project} back to Docker Compose"));
        let outcome = match self.undo(&progress).await {
            Ok(()) => format!("project {project} is back under Docker Compose on node {node}"),
            Err(why) => format!(
                "project {project} could not be given back to Docker Compose: {why}\nhint: its \
                 data is on node {node}; deploy with --take-over again to continue"
            ),
        };

        let text = format!("the take-over failed, and {outcome}");
        Err(match cause {
            CliError::NotConverged(_) => CliError::NotConverged(text),
            _ => CliError::Failed(text),
        })
    }

    /// Stops the old containers, adopts their data and applies the plan. `progress` records the
    /// steps for [`Self::undo`].
    async fn replace(
        &self,
        deploy: Deploy,
        wait: &WaitArgs,
        progress: &mut Progress,
    ) -> Result<Option<u64>> {
        // A task that waits for an old container would start as soon as that stops.
        self.remove_services().await?;

        for adoption in &self.adoptions {
            self.node.create(&self.stack, adoption).await?;
            progress.created += 1;
        }
        for adoption in &self.adoptions {
            self.node.pin(adoption).await?;
        }
        // Stop each container before those that it depends on.
        for old in self.containers.iter().rev() {
            let name = &old.name;
            let path = format!("containers/{}/json", old.id);
            let attempt = format!("inspect container {name}");
            let found = self.node.ask(&attempt, ("GET", &path), None).await?.json();
            let policy = found["HostConfig"]["RestartPolicy"].clone();
            progress.policies.insert(old.id.clone(), policy);
            // With `restart: always`, the engine would start it again after a reboot.
            let never = json!({"RestartPolicy": {"Name": "no"}});
            self.control(old, "update", Some(never)).await?;
            self.control(old, "stop", None).await?;
            if old.is_running {
                out::print(&format!("stopped container {name}"))?;
            }
        }
        for adoption in &self.adoptions {
            progress.filled += 1;
            self.node.fill(adoption).await?;
        }
        progress.is_deploying = true;
        let deploy = Box::pin(deploy.apply(self.node.client, wait));
        if wait.timeout.is_some() {
            return deploy.await;
        }

        // Enforce the default timeout in the client. If the cluster knew of it, it would tolerate a
        // crash loop for that long while the project is down.
        timeout(DEPLOY_TIMEOUT, deploy).await.unwrap_or_else(|_| {
            let minutes = DEPLOY_TIMEOUT.as_secs() / 60;
            Err(CliError::NotConverged(format!("the services do not run after {minutes} minutes")))
        })
    }

    async fn undo(&self, progress: &Progress) -> Result<()> {
        // The old containers must never run beside a task, or without their data.
        self.remove_services().await?;
        for (index, adoption) in self.adoptions.iter().enumerate().take(progress.filled) {
            let has_failed = index + 1 == progress.filled && !progress.is_deploying;
            match self.node.give_back(adoption).await {
                // The node refuses both directions, so the data has never left.
                Err(error) if has_failed && is_refusal(&error) => {}
                result => result?,
            }
        }

        // A container that does not start must not keep the others down.
        let mut started = Ok(());
        for old in &self.containers {
            if let Some(policy) = progress.policies.get(&old.id) {
                started = started.and(self.start_again(old, policy).await);
            }
        }

        let is_new = |adoption: &&Adoption| {
            adoption.origin.source().is_some() && !self.leftovers.contains(&adoption.volume)
        };
        for adoption in self.adoptions[..progress.created].iter().filter(is_new) {
            if let Err(why) = self.node.discard(adoption).await {
                out::note(&format!("warning: {why}"));
            }
        }
        started
    }

    async fn start_again(&self, old: &Container, policy: &Value) -> Result<()> {
        let body = json!({"RestartPolicy": policy});
        self.control(old, "update", Some(body)).await?;
        if !old.is_running {
            return Ok(());
        }
        let mut wait = Wait::begin().every(Duration::from_secs(1)).at_most(START_TIMEOUT);
        while let Err(error) = self.control(old, "start", None).await {
            if !wait.try_again().await {
                return Err(error);
            }
        }
        out::note(&format!("started container {}", old.name));
        Ok(())
    }

    async fn control(&self, old: &Container, operation: &str, body: Option<Value>) -> Result<()> {
        let attempt = format!("{operation} container {}", old.name);
        let path = format!("containers/{}/{operation}", old.id);
        self.node.ask(&attempt, ("POST", &path), body).await.map(drop)
    }

    async fn remove_services(&self) -> Result<()> {
        let client = self.node.client;
        let wait = WaitArgs { timeout: Some(STOP_TIMEOUT), ..WaitArgs::default() };
        let names = deployed(client, &self.stack, &self.services).await?;
        service::remove_all(client, &names, &wait).await
    }
}

/// The one node that has the project.
fn require_single_node<'a>(
    mut found: Vec<Found<'a>>,
    failures: &[String],
) -> Result<Found<'a>, String> {
    let names: Vec<_> = found.iter().map(|one| one.node.name.clone()).collect();
    match (found.pop(), failures.first()) {
        (Some(one), _) if found.is_empty() => Ok(one),
        (Some(_), _) => Err(format!(
            "nodes {} all have its containers\nhint: run docker compose down on all but one",
            names.join(", ")
        )),
        (None, Some(why)) => Err(format!("no node is known to have its containers ({why})")),
        (None, None) => Err(
            "no node has its containers\nhint: join its machine to the cluster, or deploy without \
             --take-over"
                .to_owned(),
        ),
    }
}
