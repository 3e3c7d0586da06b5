//! `compose run`: creates the job of a one-off command, after starting what it depends on.

mod job;

use std::io::{stderr, stdout};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use clap::Args;
use compose::{Dialect, Host, Overrides, Project};
use deploy::Planner;
use deploy_plan::{OnHarm, OneOffOptions, Options, Request};
use nix::unistd::{dup, dup2_stdout};
use types::one_off::OneOff;
use wire::api::Service;

use self::job::Job;
use super::build::{Builds, Images};
use super::start::Start;
use super::streams::StreamArgs;
use super::up::{self, PartialUp, UpArgs};
use super::{ProjectArgs, report, snapshots};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;
use crate::resolve::Named;

/// How much of a service's name fits into that of its job, which may have 63 bytes.
const NAME_BYTES_MAX: usize = 50;

/// Flags of `compose run`.
#[derive(Debug, Args)]
#[command(override_usage = "swarmctl compose run [OPTIONS] SERVICE [COMMAND] [ARG]...")]
#[command(after_help = "The exit code is that of the command.")]
pub(super) struct RunArgs {
    #[command(flatten)]
    streams: StreamArgs,
    #[command(flatten)]
    container: ContainerArgs,
    /// Build and push the service's image first
    #[arg(long)]
    build: bool,
    /// Name of the job, after that of the project (default: SERVICE-run-ID)
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Neither start nor wait for the services that this one depends on
    #[arg(long)]
    no_deps: bool,
    /// When the tag is resolved to a digest (default: as pull_policy says, or missing)
    #[arg(long, value_name = "WHEN", value_parser = ["always", "missing", "never", "policy"])]
    pull: Option<String>,
    /// Do not show progress
    #[arg(short, long, visible_aliases = ["quiet-pull", "quiet-build"])]
    quiet: bool,
    /// Remove services of the project that the files do not declare
    #[arg(long)]
    remove_orphans: bool,
    /// With --detach, remove the job after it has ended (other jobs are always removed)
    #[arg(long)]
    rm: bool,
    /// Give the task the network aliases of the service
    #[arg(long)]
    use_aliases: bool,
    /// Continue even if that leaves data behind, or removes a value or a login
    #[arg(long)]
    accept: bool,
    /// Send the registry credentials of this user to the nodes
    #[arg(long)]
    with_registry_auth: bool,
    /// Service, followed by a command and its arguments (default: the service's command)
    // A single argument, because clap would parse flags between two.
    #[arg(required = true, num_args = 1.., trailing_var_arg = true, value_name = "SERVICE")]
    service_and_command: Vec<String>,
}

/// Flags that override keys of the service.
#[derive(Debug, Args)]
struct ContainerArgs {
    /// Add a Linux capability (may be repeated)
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop a Linux capability (may be repeated)
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Replace the entrypoint of the image
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Environment variable (may be repeated)
    #[arg(short, long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// File with environment variables (may be repeated)
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<PathBuf>,
    /// Label of the container (may be repeated)
    #[arg(short, long, alias = "labels", value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Publish a port on the nodes (may be repeated)
    #[arg(short, long, value_name = "PORT:PORT", conflicts_with = "service_ports")]
    publish: Vec<String>,
    /// Publish the ports of the service
    #[arg(short = 'P', long)]
    service_ports: bool,
    /// User, or user and group (format: <name|uid>[:<group|gid>])
    #[arg(short, long, value_name = "USER")]
    user: Option<String>,
    /// Mount a volume, or a path with :ro (may be repeated)
    #[arg(short, long, alias = "volumes", value_name = "SOURCE:TARGET[:ro]")]
    volume: Vec<String>,
    /// Working directory of the command
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
}

impl ContainerArgs {
    fn overrides(&self, command: &[String]) -> Overrides {
        Overrides {
            command: command.to_vec(),
            entrypoint: self.entrypoint.clone(),
            env: self.env.clone(),
            env_files: self.env_from_file.clone(),
            labels: self.label.clone(),
            user: self.user.clone(),
            workdir: self.workdir.clone(),
            cap_add: self.cap_add.clone(),
            cap_drop: self.cap_drop.clone(),
            volumes: self.volume.clone(),
            ports: (!self.service_ports).then(|| self.publish.clone()),
        }
    }
}

impl RunArgs {
    fn job_options(&self, project: &Project, service: &str) -> Result<OneOffOptions> {
        let name = match &self.name {
            Some(name) => project.service_name(name),
            None => {
                let mut name = project.service_name(service);
                name.truncate(NAME_BYTES_MAX);
                let id = getrandom::u32().map_err(|why| CliError::Failed(why.to_string()))?;
                format!("{name}-run-{id:08x}")
            }
        };
        if project.service_names().contains_key(&name) {
            let text = format!("--name: the files declare a service that is named {name}");
            return Err(CliError::Usage(text));
        }

        Ok(OneOffOptions {
            name,
            kind: if !self.streams.detach {
                OneOff::Attached
            } else if self.rm {
                OneOff::AutoRemove
            } else {
                OneOff::Kept
            },
            tty: self.streams.has_terminal(),
            takes_input: self.streams.takes_input(),
            waits_for_dependencies: !self.no_deps,
            keeps_aliases: self.use_aliases,
            alias: self.name.clone(),
        })
    }

    fn deploy_options(&self) -> Options {
        Options {
            dialect: Dialect::Compose,
            prune: self.remove_orphans,
            pull: up::pull_policy(self.pull.as_deref()),
            with_registry_auth: self.with_registry_auth,
            on_harm: OnHarm::from_flag(self.accept),
            ..Options::default()
        }
    }

    /// Returns the flags of a `compose up` that deploys only these services.
    fn up_args(&self, services: Vec<String>) -> UpArgs {
        UpArgs::from(PartialUp {
            services,
            pull: self.pull.clone(),
            quiet: self.quiet,
            with_registry_auth: self.with_registry_auth,
            accept: self.accept,
        })
    }
}

pub(super) async fn run(client: &Client, files: &ProjectArgs, args: &RunArgs) -> Result<()> {
    let [service, command @ ..] = &args.service_and_command[..] else {
        return Ok(());
    };

    let host = files.host(client).await?;
    let mut project = files.load_named(&host, std::slice::from_ref(service), args.no_deps)?;
    let dependencies: Vec<_> =
        project.services().filter(|name| name != service).map(str::to_owned).collect();
    project
        .override_service(&host, service, &args.container.overrides(command))
        .map_err(report::error)?;

    let options = args.job_options(&project, service)?;

    let diverted = DivertedOutput::start()?;
    start_dependencies(client, files, &project, dependencies, args).await?;
    let created = create_job(client, project, &host, args, &options).await?;
    drop(diverted);

    let job = Job::new(client, created.clone(), args.quiet);
    let result = if args.streams.detach {
        job.detach().await.and_then(|()| out::print(&options.name))
    } else {
        job.attach(options.takes_input, options.tty).await
    };

    snapshots::note_for_change(client, &created, args.quiet).await;
    result
}

/// Starts the dependencies that are stopped, and deploys those that are missing. It updates none,
/// because a one-off command must not ship what happens to be in the user's files.
async fn start_dependencies(
    client: &Client,
    files: &ProjectArgs,
    project: &Project,
    mut names: Vec<String>,
    args: &RunArgs,
) -> Result<()> {
    let mut deployed = deploy::services(client, Some(&project.name)).await?;
    deployed.retain(|found| names.iter().any(|name| project.service_name(name) == found.name()));
    Start::default().run(client, &deployed).await?;

    names.retain(|name| deployed.iter().all(|found| project.service_name(name) != found.name()));
    if names.is_empty() {
        return Ok(());
    }

    let dry_run = false;
    up::run(Ok(client.clone()), files, &args.up_args(names), dry_run).await
}

async fn create_job(
    client: &Client,
    mut project: Project,
    host: &Host,
    args: &RunArgs,
    options: &OneOffOptions,
) -> Result<Service> {
    report::unset(&project, "");
    up::set_deployed(client, &mut project).await?;
    let stack = compose::Stack::of(&project, host).map_err(report::error)?;
    stack.check_decryption().map_err(report::error)?;

    let builds = Builds::new(args.build, false, args.with_registry_auth);
    let mut images = Images::new(client);
    let created = Box::pin(async {
        images.build(&stack, builds).await?;
        let request = Request {
            stack,
            options: args.deploy_options(),
            one_off: Some(options.clone()),
            ..Request::default()
        };
        Planner::new(client).plan(request, images.built.clone()).await?.run_once(client).await
    })
    .await;
    images.finish(created).await
}

/// Sends standard output to standard error until it is dropped, so that a script reads only what
/// the command prints.
struct DivertedOutput(OwnedFd);

impl DivertedOutput {
    fn start() -> std::io::Result<Self> {
        let original = dup(stdout())?;
        dup2_stdout(stderr())?;
        Ok(Self(original))
    }
}

impl Drop for DivertedOutput {
    fn drop(&mut self) {
        let _both_are_open = dup2_stdout(&self.0);
    }
}
