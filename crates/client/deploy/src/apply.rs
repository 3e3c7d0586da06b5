//! Executes a plan, and waits for its services to converge.
//!
//! The lease keeps other deploys away, but not an autoscaler, a release under way or a command for
//! one service. If they outdate the plan, it is made again. The new plan continues only if it does
//! no harm beyond that to which the user has agreed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use compose::Dialect;
use deploy_plan::spec::is_scheduled;
use deploy_plan::{Action, Created, Method, Plan, Request, Step};
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::resolve::Named;
use manager_client::wait::{self, Target, WaitArgs};
use manager_client::{consent, network, out, resolve, service};
use rpc::Refusal;
use wire::api;

use crate::cluster::exact_match;
use crate::planner::{Planner, attempt, from_planner};
use crate::{files, host_paths, image_volumes, pulls, release, remove, seeds, volumes};

/// How often a deploy tries a plan that other changes keep outdating.
const ATTEMPTS_MAX: usize = 5;

/// A plan, and what is needed to execute it.
pub struct Deploy {
    planner: Planner,
    request: Request,
    plan: Plan,
    /// The networks, secrets and configs of the plan, once they exist.
    created: Option<Created>,
    /// Whether the user has agreed to the harms of the plan.
    is_confirmed: bool,
}

impl Deploy {
    pub(crate) fn new(planner: Planner, request: Request, plan: Plan) -> Self {
        Self { planner, request, plan, created: None, is_confirmed: false }
    }

    /// Returns what the deploy does.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Gets the user's consent to the harms of the plan. [`Self::apply`] does so too, unless this
    /// has been called.
    ///
    /// # Errors
    /// If there are harms, and the user does not agree.
    pub async fn confirm(&mut self) -> Result<()> {
        let harms = deploy_plan::group_harms(&self.plan.unaccepted_harms());
        if !self.is_confirmed && !harms.is_empty() {
            consent::ask(&attempt(), &harms).await?;
            // The answer may have taken any time.
            self.plan_again().await?;
        }

        self.is_confirmed = true;
        Ok(())
    }

    /// Creates and updates the objects that differ, then waits as `wait` specifies. A job that an
    /// update depends on is always awaited. Returns the number of the release, if there is one.
    ///
    /// # Errors
    /// If the cluster refuses a change, or a service does not converge.
    pub async fn apply(mut self, client: &Client, wait: &WaitArgs) -> Result<Option<u64>> {
        self.confirm().await?;
        self.record_host_paths(client).await?;

        let started = Box::pin(self.begin(client, wait)).await?;
        seeds::store_left_out(client, &self.plan, &self.planner.findings.sources).await;

        let number = started.as_ref().map(|release| release.number);
        if let Some(started) = started {
            release::follow_plan(client, started, &self.plan, wait).await?;
        } else if self.plan.method == Method::OneByOne {
            Box::pin(self.send_one_by_one(client, wait)).await?;
        }

        Box::pin(self.finish(client)).await;
        Ok(number)
    }

    /// Creates what the job of a one-off command needs, and then the job.
    ///
    /// # Errors
    /// If the user does not agree to a harm, or the cluster refuses a change.
    pub async fn run_once(mut self, client: &Client) -> Result<api::Service> {
        self.confirm().await?;
        self.record_host_paths(client).await?;
        service::remove_all(client, &self.plan.removed, &WaitArgs::default()).await?;
        let created = self.create_resources(client).await?;

        // The job uses the data of its service, even if another project shares that.
        let accepts = true;
        let spec = self.plan.job.as_ref().map(|job| created.bind(job)).unwrap_or_default();
        let job = service::create(client, spec, accepts).await?;

        // The job exists, so the command must continue to follow it.
        if let Err(why) = self.planner.built.accept(client).await {
            out::note(&format!("warning: {why}"));
        }
        Ok(job)
    }

    async fn plan_again(&mut self) -> Result<()> {
        let plan = self.planner.make_plan(self.request.clone()).await?;
        plan.may_replace(&self.plan).map_err(from_planner)?;

        self.plan = plan;
        self.created = None;
        Ok(())
    }

    /// Has the nodes record their copies of host paths. The leader may then choose other nodes.
    async fn record_host_paths(&mut self, client: &Client) -> Result<()> {
        if self.plan.host_paths.is_empty() {
            return Ok(());
        }

        host_paths::record(client, &self.plan.host_paths).await?;
        self.plan_again().await
    }

    /// Creates the resources of a plan that is current, and starts its release if it has one.
    async fn begin(
        &mut self,
        client: &Client,
        wait: &WaitArgs,
    ) -> Result<Option<wire::swarm::v1::Release>> {
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                self.plan_again().await?;
            }
            if !self.is_current(client).await? {
                continue;
            }

            // An upload can take long, so look again afterwards.
            let created = self.create_resources(client).await?;
            if !created.files.is_empty() && !self.is_current(client).await? {
                continue;
            }
            if self.plan.method != Method::Release {
                return Ok(None);
            }

            match release::start(client, &self.plan, &created, &self.planner.built, wait).await {
                Err(error) if error.is(Refusal::Outdated) => {}
                started => return started.map(Some),
            }
        }
        Err(keeps_changing(&format!("the {}", crate::noun::noun())))
    }

    async fn is_current(&self, client: &Client) -> Result<bool> {
        let stack = &self.plan.stack.name;
        let newest = release::list(client, stack).await?.first().map_or(0, |newest| newest.number);
        Ok(self.plan.is_current(&remove::services(client, Some(stack)).await?, newest))
    }

    async fn create_resources(&mut self, client: &Client) -> Result<Created> {
        if let Some(created) = &self.created {
            return Ok(created.clone());
        }

        let mut created = Created::default();
        for unused in &self.plan.replaced_networks {
            network::remove(client, &unused.id).await?;
            out::print(&format!("removed network {}, which had other settings", unused.name()))?;
        }
        for compose::Network { name, spec, .. } in &self.plan.new_networks {
            created.networks.insert(name.clone(), network::create(client, spec.clone()).await?);
            out::print(&format!("created network {name}"))?;
        }

        let findings = &self.planner.findings;
        for file in &self.plan.files {
            if let Some(stored) = &file.stored {
                files::relabel(client, file, stored).await?;
            } else {
                let id = files::create(client, file, findings.uploads.get(&file.name)).await?;
                created.files.insert((file.kind, file.name.clone()), id);
            }
        }
        seeds::store_baselines(client, &self.plan).await;

        self.created = Some(created.clone());
        Ok(created)
    }

    async fn send_one_by_one(&mut self, client: &Client, wait: &WaitArgs) -> Result<()> {
        self.planner.built.accept(client).await?;
        let pruned = self.remove_services(client, wait).await?;

        // The timeout is for all waits together.
        let mut waited = Duration::ZERO;
        let remaining = |detach, waited| WaitArgs {
            detach,
            timeout: wait.timeout.map(|timeout| timeout.saturating_sub(waited)),
            quiet: wait.quiet,
        };

        // The plan may be made again meanwhile, but its order stays.
        let steps = self.plan.steps.clone();
        let is_awaited: Vec<_> =
            (0..steps.len()).map(|index| self.plan.is_awaited(index)).collect();
        let waves = self.plan.waves(!wait.detach);
        let mut not_awaited = BTreeMap::new();
        for (number, wave) in waves.iter().enumerate() {
            for &index in &wave.send {
                let mut target = Box::pin(self.send(client, &steps[index].name)).await?;
                target.is_dependency = is_awaited[index];
                // A deploy starts no run of a scheduled job, so it waits for none.
                if !is_scheduled(&steps[index].spec) {
                    not_awaited.insert(index, target);
                }
            }

            if !wave.wait.is_empty() {
                let targets =
                    wave.wait.iter().filter_map(|index| not_awaited.remove(index)).collect();
                let began = Instant::now();
                let converged = wait::converge(client, targets, &remaining(false, waited)).await;
                waited += Duration::from_secs(began.elapsed().as_secs());

                let later = waves[number + 1..].iter().flat_map(|wave| &wave.send);
                converged.map_err(|error| with_held(error, later.map(|&index| &steps[index])))?;
            }
        }

        pruned.map_or(Ok(()), Err)?;
        let targets = not_awaited.into_values().collect();
        wait::converge(client, targets, &remaining(wait.detach, waited)).await
    }

    /// Removes the orphans and the services that are created again. Returns the failure to remove
    /// an orphan, which need not hold up the other services.
    async fn remove_services(&self, client: &Client, wait: &WaitArgs) -> Result<Option<CliError>> {
        let Plan { removed, renamed, steps, .. } = &self.plan;
        let awaited = WaitArgs { detach: false, timeout: wait.timeout, quiet: wait.quiet };
        service::remove_all(client, renamed, &awaited).await?;

        let detached = WaitArgs { detach: true, ..WaitArgs::default() };
        let orphans: Vec<_> =
            removed.iter().filter(|name| !renamed.contains(name)).cloned().collect();
        let pruned = service::remove_all(client, &orphans, &detached).await;

        let replaced = steps.iter().filter(|step| step.replaced.is_some());
        let replaced: Vec<_> = replaced.map(|step| step.name.clone()).collect();
        service::remove_all(client, &replaced, &detached).await?;
        Ok(pruned.err())
    }

    /// Sends the step of a service. If the service has changed meanwhile, that of a new plan.
    async fn send(&mut self, client: &Client, name: &str) -> Result<Target> {
        for _ in 0..ATTEMPTS_MAX {
            let current = exact_match(resolve::service(client, name).await, name)?;
            let mut steps = self.plan.steps.iter();
            let step = steps.find(|step| step.name == name && step.applies_to(current.as_ref()));
            let Some(step) = step.cloned() else {
                self.plan_again().await?;
                continue;
            };

            let spec = self.create_resources(client).await?.bind(&step.spec);
            image_volumes::give_names(client, &self.plan.stack.name, &step).await?;
            match send_spec(client, &step, spec, current).await {
                Err(error) if error.is(Refusal::Outdated) => {}
                Err(error) => return Err(error),
                Ok(service) => {
                    out::print(&step.done())?;
                    let is_unchanged = step.action == Action::Keep;
                    return Ok(Target { is_unchanged, ..Target::of(&service) });
                }
            }
        }
        Err(keeps_changing(&format!("service {name}")))
    }

    /// Does what follows a deploy, and cannot fail it.
    async fn finish(mut self, client: &Client) {
        let plan = self.plan;
        let stack = &plan.stack.name;
        for warning in plan.data_warnings(&volumes::list(client).await.unwrap_or_default()) {
            out::note_with_hints(&warning);
        }

        if let Err(why) = pulls::forget(client, stack, &plan.pulled).await {
            out::note(&format!("warning: {why}"));
        }
        if plan.options.dialect == Dialect::Compose
            && let Err(why) = seeds::remove_unused(client, stack).await
        {
            out::note(&format!("warning: {why}"));
        }

        let unsearched = plan.unsearched;
        let search = self.planner.ask(move |facts, notes| {
            deploy_plan::late_backup_warnings(
                &unsearched,
                facts.cluster,
                facts.machine.now(),
                notes,
            );
            Ok(())
        });
        let _only_warns = search.await;
    }
}

async fn send_spec(
    client: &Client,
    step: &Step,
    spec: api::ServiceSpec,
    current: Option<api::Service>,
) -> Result<api::Service> {
    // The user has agreed to the harms of the plan.
    let accepts = true;
    let Some(current) = current else {
        return service::create(client, spec, accepts).await;
    };
    if !step.is_sent() {
        return Ok(current);
    }

    let request = api::UpdateServiceRequest {
        service_id: current.id,
        service_version: current.meta.and_then(|meta| meta.version),
        spec: Some(spec),
        ..api::UpdateServiceRequest::default()
    };
    service::update(client, &format!("update service {}", step.name), request).await
}

/// Adds the names of the services that were not deployed to the error of a wait.
fn with_held<'a>(error: CliError, later: impl Iterator<Item = &'a Step>) -> CliError {
    let held = later.filter(|step| step.action != Action::Keep);
    let names: Vec<_> = held.map(|step| step.name.as_str()).collect();
    let more = format!(
        "; not deployed, and left as they were: {}\nhint: deploy again to continue",
        names.join(", ")
    );

    match error {
        CliError::NotConverged(why) => CliError::NotConverged(why + &more),
        error => CliError::Failed(format!("{error}{more}")),
    }
}

fn keeps_changing(subject: &str) -> CliError {
    CliError::Failed(format!(
        "cannot deploy {subject}, because other changes keep outdating the plan\nhint: deploy again"
    ))
}
