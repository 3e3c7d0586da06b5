//! `compose up`.

mod build_sections;
mod changed_files;
pub(super) mod unattended;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use compose::{Dialect, Host, Project, Pull};
use deploy::release::Lease;
use deploy::{Planner, Report, Subject, TakeOver};
use deploy_plan::{Method, OnHarm, Options, Request};
use rpc::Refusal;

pub(super) use self::unattended::Unattended;
use super::build::{self, Builds, Images};
use super::sync::Edits;
use super::{ProjectArgs, images_from, report};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::member_sets::{MemberArgs, Scope};
use crate::out;
use crate::resolve::Named;
use crate::service::logs::ProjectLogsArgs;
use crate::wait::{Wait, WaitArgs};

/// Flags of `compose up`.
#[derive(Debug, Default, Args)]
pub(super) struct UpArgs {
    /// Return when the services run, instead of following their output
    #[arg(short, long)]
    detach: bool,
    /// The same as --detach, which also waits until the services are healthy
    #[arg(long)]
    wait: bool,
    /// Stop waiting after these seconds, or a duration such as 5m, with exit code 3
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    wait_timeout: Option<Duration>,
    /// Return as soon as the cluster has accepted all changes
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// Leave a release that fails as it is, instead of rolling it back
    #[arg(long)]
    no_rollback: bool,
    /// Continue even if that leaves data behind, or removes backups, a value or a login
    #[arg(long)]
    accept: bool,
    #[command(flatten)]
    members: MemberArgs,
    #[command(flatten)]
    pub(super) data: super::previews::DataArgs,
    /// Remove services of the project that the files do not declare
    #[arg(long)]
    remove_orphans: bool,
    /// Replace tasks even if their service has not changed
    #[arg(long)]
    force_recreate: bool,
    /// Do not deploy the services that the named ones depend on
    #[arg(long)]
    no_deps: bool,
    /// When tags are resolved to digests (default: as pull_policy says, or missing)
    #[arg(long, value_name = "WHEN", value_parser = ["always", "missing", "never", "policy"])]
    pull: Option<String>,
    /// Set the number of replicas of a service (may be repeated)
    #[arg(long, value_name = "SERVICE=N", value_parser = scale)]
    scale: Vec<(String, u64)>,
    /// Send the registry credentials of this user to the nodes
    #[arg(long)]
    with_registry_auth: bool,
    /// Do not show progress
    #[arg(long)]
    quiet_pull: bool,
    /// Build and push the images of all services with a build section, not only missing ones
    #[arg(long)]
    build: bool,
    /// Do not build an image, even if it is missing
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Deploy the images that another project has built, instead of building them
    #[arg(long, value_name = "PROJECT", conflicts_with = "build")]
    #[arg(value_parser = crate::stack::name)]
    images_from: Option<String>,
    /// Replace the project that Docker Compose runs on a node, and keep its data there
    #[arg(long, conflicts_with_all = ["no_wait", "services"])]
    take_over: bool,
    #[arg(long, hide = true)]
    no_recreate: bool,
    #[arg(short = 'V', long, hide = true)]
    renew_anon_volumes: bool,
    #[arg(long, hide = true, alias = "abort-on-container-failure")]
    abort_on_container_exit: bool,
    #[arg(long, hide = true, value_name = "SERVICE")]
    exit_code_from: Option<String>,
    /// Only these services and those that they depend on
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Set if the leader deploys for a Git source.
    #[arg(skip)]
    pub(super) unattended: Option<Arc<Unattended>>,
}

pub(crate) fn seconds(text: &str) -> Result<Duration, &'static str> {
    let whole = text.parse::<u32>().ok().map(|s| Duration::from_secs(s.into()));
    let either = whole.or_else(|| crate::parse::scalar::duration(text).ok());
    either.ok_or("expected a whole number such as 300, or a duration such as 5m")
}

fn scale(text: &str) -> Result<(String, u64), &'static str> {
    let pair = text.split_once('=');
    let pair = pair.and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    pair.ok_or("expected SERVICE=N such as web=3")
}

/// Reads the value of `--pull`.
pub(super) fn pull_policy(when: Option<&str>) -> Option<Pull> {
    match when? {
        "always" => Some(Pull::Always),
        "missing" => Some(Pull::Changed),
        "never" => Some(Pull::Never),
        _ => None,
    }
}

/// The services that another command deploys without their dependencies, and without following
/// their output.
pub(super) struct PartialUp {
    pub(super) services: Vec<String>,
    pub(super) pull: Option<String>,
    pub(super) quiet: bool,
    pub(super) with_registry_auth: bool,
    pub(super) accept: bool,
}

impl From<PartialUp> for UpArgs {
    fn from(partial: PartialUp) -> Self {
        Self {
            detach: true,
            no_deps: true,
            services: partial.services,
            pull: partial.pull,
            quiet_pull: partial.quiet,
            with_registry_auth: partial.with_registry_auth,
            accept: partial.accept,
            ..Self::default()
        }
    }
}

impl UpArgs {
    /// Refuses the flags of Docker Compose that the cluster lacks, and names their alternatives.
    fn check_supported(&self) -> Result<()> {
        let why = if self.no_recreate {
            "--no-recreate is not supported\nhint: leave it out, because only changed services \
             get new tasks; to deploy some services alone, name them and add --no-deps"
        } else if self.renew_anon_volumes {
            "--renew-anon-volumes is not supported\nhint: delete a service and the data in its \
             anonymous volumes with `swarmctl compose rm --stop --volumes SERVICE`, and deploy \
             again"
        } else if self.abort_on_container_exit || self.exit_code_from.is_some() {
            "services are not stopped when one of them exits\nhint: use `compose run --rm \
             SERVICE`, which returns the exit code of that service, and then `compose down`"
        } else {
            return Ok(());
        };
        Err(CliError::Usage(why.to_owned()))
    }

    fn builds<'a>(&self, take_over: Option<&'a TakeOver<'_>>) -> Builds<'a> {
        let mut builds = Builds::new(self.build, self.no_build, self.with_registry_auth);
        builds.home = take_over.map(TakeOver::node_id);
        builds
    }

    fn wait(&self) -> WaitArgs {
        WaitArgs {
            detach: self.no_wait,
            timeout: self.wait_timeout.filter(|timeout| !timeout.is_zero()),
            quiet: self.quiet_pull,
        }
    }

    fn options(&self) -> Options {
        Options {
            dialect: Dialect::Compose,
            prune: self.remove_orphans,
            pull: pull_policy(self.pull.as_deref()),
            with_registry_auth: self.with_registry_auth,
            force: self.force_recreate,
            rolls_back: !self.no_rollback,
            replaces_networks: self.unattended.is_some(),
            on_harm: OnHarm::from_flag(self.accept || self.unattended.is_some()),
        }
    }
}

pub(super) async fn run(
    client: Result<Client>,
    project: &ProjectArgs,
    args: &UpArgs,
    dry_run: bool,
) -> Result<()> {
    args.check_supported()?;
    let report = Report::begin(args.quiet_pull || dry_run);
    let host = host_for(client.as_ref().ok(), project, dry_run).await?;
    let project = load(&host, project, args);

    // The missing variable may be a stored one, so its error alone would mislead.
    let lacks_variable = project.as_ref().map_or(true, |project| !project.unset.is_empty());
    if client.is_err() && lacks_variable {
        out::note("no manager is reachable, so no stored variables were read");
    }

    let project = project?;
    let client = match client {
        Ok(client) if !dry_run => client,
        client => return preview(client, project, &host, args, dry_run).await,
    };
    let client = &client;

    // The lease covers every read of the cluster, which an earlier command may still change.
    let name = project.name.clone();
    let lease = Lease::new(client, &name, args.wait().timeout);
    let change = Box::pin(async {
        let (request, take_over) = prepare(Some(client), project, &host, args).await?;
        let attached = request.stack.services.iter().filter(|service| service.is_attached);
        let attached: Vec<_> = attached.map(|service| service.name.clone()).collect();
        let began = out::human::now();

        let mut images = Images::new(client);
        let deploy = Deploy { client, args, lease: &lease, report, take_over };
        let result = Box::pin(deploy.run(request, &mut images)).await;
        images.finish(result).await.map(|()| (attached, began))
    });
    let (attached, began) = lease.hold(change).await?;

    if args.detach || args.wait || args.no_wait || attached.is_empty() {
        return Ok(());
    }
    let mut wait = Wait::for_work("the project");
    let mut services = wait.ask(|| deploy::services(client, Some(&name))).await?;
    services.retain(|service| attached.iter().any(|name| name == service.name()));
    let ids = services.into_iter().map(|service| service.id).collect();
    out::note("following the output; Ctrl+C leaves the services running");
    let logs = ProjectLogsArgs::following(began);
    tokio::select! {
        ended = Box::pin(logs.run(client, ids)) => match ended {
            // The deploy has succeeded, so an outage only ends the output.
            Err(error) if error.is_transient() => {
                Err(CliError::NotConverged(format!("{error}; the services keep running")))
            }
            ended => ended,
        },
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

/// A deploy that has the lease of its project.
struct Deploy<'a> {
    client: &'a Client,
    args: &'a UpArgs,
    lease: &'a Lease<'a>,
    report: Report,
    take_over: Option<TakeOver<'a>>,
}

impl Deploy<'_> {
    async fn run(self, mut request: Request, images: &mut Images<'_>) -> Result<()> {
        let mut edits = plan_edits(self.client, &mut request).await?;
        let mut planner = Planner::new(self.client);
        planner.note_sources(std::mem::take(&mut edits.versions));
        Box::pin(self.make_images(&request, &mut planner, images)).await?;

        let Self { client, args, lease, report, take_over } = self;
        lease.acquire().await?;

        let name = request.stack.name.clone();
        let mut planned = planner.plan(request, images.built.clone()).await?;
        if let Some(unattended) = &args.unattended {
            unattended.check_plan(client, planned.plan()).await?;
            if edits.transfer.changes_files() || !edits.harms.is_empty() {
                unattended.hold_for_harms(planned.plan())?;
            }
        }
        planned.confirm().await?;

        let wait = args.wait();
        let subject = Subject::of(planned.plan());
        let is_release = planned.plan().method == Method::Release;
        let change = Box::pin(async {
            match &take_over {
                Some(take_over) => take_over.run(planned, &wait).await,
                None => planned.apply(client, &wait).await,
            }
        });
        let change = Box::pin(async {
            let number = if is_release {
                Box::pin(edits.transfer.around(change)).await?
            } else {
                Box::pin(edits.transfer.before(change)).await?
            };

            // The next commit of a Git source is held for what this check would find.
            if !wait.detach && args.unattended.is_none() {
                Box::pin(edits.check_late(args.accept)).await?;
            }
            Box::pin(edits.record()).await;
            Ok(number)
        });
        let given = args.members.give(client, Scope::Stack, &name).await?;
        let result = Box::pin(report.follow(client, subject, &wait, change)).await;
        given.end(client, wait.detach, result).await
    }

    /// Builds or copies the images of the project. A build takes long, so the deploy is checked
    /// first.
    async fn make_images(
        &self,
        request: &Request,
        planner: &mut Planner,
        images: &mut Images<'_>,
    ) -> Result<()> {
        let Self { client, args, .. } = *self;
        let stack = &request.stack;
        if let Some(unattended) = &args.unattended {
            unattended.check_images(client, stack, args.with_registry_auth).await?;
        }
        if let Some(source) = &args.images_from {
            return images.take_from(stack, source).await;
        }

        let on_node = args.unattended.as_ref().filter(|job| !job.built_images().is_empty());
        if let Some(job) = on_node {
            planner.check(Request { unbuilt: job.built_images(), ..request.clone() }).await?;
            let pulls = request.options.pull == Some(Pull::Always);
            return Box::pin(job.build(client, stack, pulls, &mut images.built)).await;
        }

        let builds = args.builds(self.take_over.as_ref());
        let to_build = build::images_to_build(Some(client), stack, builds).await?;
        if !to_build.is_empty() {
            let unbuilt = to_build.iter().map(|(service, _)| service.image.clone()).collect();
            planner.check(Request { unbuilt, ..request.clone() }).await?;
        }
        images.build_these(stack, &to_build, builds).await
    }
}

/// Plans what happens to the tracked files of writable directories, and tells the planner.
async fn plan_edits<'a>(client: &'a Client, request: &mut Request) -> Result<Edits<'a>> {
    let edits = Box::pin(Edits::plan(client, &request.stack)).await?;
    request.sends_files = edits.transfer.changes_files();
    request.differing_files.clone_from(&edits.harms);
    Ok(edits)
}

/// Prints what a deploy would change. Without a cluster, a real deploy also ends here, so that an
/// error in its files is reported first.
async fn preview(
    client: Result<Client>,
    project: Project,
    host: &Host,
    args: &UpArgs,
    dry_run: bool,
) -> Result<()> {
    if client.is_err() && (args.take_over || args.images_from.is_some() || !dry_run) {
        prepare(None, project, host, args).await?;
        return client.map(drop);
    }

    let connected = client.as_ref().ok();
    let (mut request, take_over) = prepare(connected, project, host, args).await?;
    let unattended = connected.zip(args.unattended.as_ref());
    if let Some((client, unattended)) = unattended {
        unattended.preview_builds(client, &request.stack).await?;
    }

    let builds = args.builds(take_over.as_ref());
    request.unbuilt = match connected.zip(args.images_from.as_deref()) {
        Some((client, source)) => images_from::preview(client, &request.stack, source).await?,
        None if host.builds_on_node() => {
            unattended.map_or_else(BTreeSet::new, |(_, job)| job.built_images())
        }
        None => build::preview(connected, &mut request.stack, builds).await?,
    };

    let mut lines = take_over.as_ref().map_or_default(TakeOver::diff);
    let mut sources = BTreeMap::new();
    if let Some(client) = connected {
        let edits = plan_edits(client, &mut request).await?;
        lines.extend(edits.transfer.diff());
        sources = edits.versions;
    }

    let plan = deploy::preview(client.as_ref(), request, sources).await?;
    if let Some((client, unattended)) = unattended {
        unattended.warn_of_hold(client, &plan).await?;
    }

    lines.extend(plan.changes());
    lines.iter().try_for_each(|line| out::print(&out::escape::line(line)))?;
    deploy::refuse_harms(&plan)
}

/// Returns this machine with the stored variables. Only a dry run can do without them.
async fn host_for(client: Option<&Client>, project: &ProjectArgs, dry_run: bool) -> Result<Host> {
    let Some(client) = client else { return Ok(Host::current()) };
    match project.host(client).await {
        // The plan reports this, or checks the files alone.
        Err(error) if dry_run && error.is(Refusal::NoManager) => Ok(Host::current()),
        result => result,
    }
}

fn load(host: &Host, project: &ProjectArgs, args: &UpArgs) -> Result<Project> {
    let named_files = project.files.len();
    let mut project = project.load(host, &args.services, args.no_deps)?;
    report::found_files(&project, host, named_files);
    for (service, replicas) in &args.scale {
        project.scale(service, *replicas).map_err(report::error)?;
    }
    if let Some(unattended) = &args.unattended {
        unattended.check_project(&project, host)?;
    }
    report::unset(&project, "");
    Ok(project)
}

/// Converts a project to a request for the planner, and finds the project that it takes over.
async fn prepare<'a>(
    client: Option<&'a Client>,
    mut project: Project,
    host: &Host,
    args: &UpArgs,
) -> Result<(Request, Option<TakeOver<'a>>)> {
    let options = args.options();
    let Some(client) = client else {
        let stack = report::stack(&project, host)?;
        return Ok((Request { stack, options, ..Request::default() }, None));
    };

    let names = project.service_names();
    match set_deployed(client, &mut project).await {
        // The plan reports this, or checks the files alone.
        Err(error) if error.is(Refusal::NoManager) => {}
        result => result?,
    }
    report::replace_traefik(client, &mut project, host).await?;

    let stack = report::stack(&project, host)?;
    let emptied = report::emptied(client, &project, &stack).await?;
    let mut request = Request { stack, options, emptied, ..Request::default() };

    if let Some(unattended) = &args.unattended {
        // A person has accepted that already.
        if unattended.accepts_unset {
            report::warnings(&std::mem::take(&mut request.emptied));
        }
        unattended.read_builds(client, &mut request.stack, host).await?;
        request.rendered = Some(unattended.rendered());
    }
    if !args.take_over {
        return Ok((request, None));
    }

    let take_over = TakeOver::prepare(client, &mut request.stack, &names).await?;
    if let Some(take_over) = &take_over {
        request.take_over = Some(take_over.describe(&request.stack, options.pull).await?);
    }
    Ok((request, take_over))
}

pub(super) async fn set_deployed(client: &Client, project: &mut Project) -> Result<()> {
    let services = deploy::services(client, Some(&project.name)).await?;
    let specs: Vec<_> = services.iter().flat_map(|service| &service.spec).collect();
    project.set_deployed(&specs);
    deploy::learn_volumes(client, project).await
}
