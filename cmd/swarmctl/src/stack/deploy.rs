//! `stack deploy -c FILE STACK`.

use std::path::{Path, PathBuf};

use clap::Args;
use compose::{Dialect, Host, Project, Pull, Stack};
use deploy::builds::Built;
use deploy::release::with_lease;
use deploy::{Planner, Report, Subject};
use deploy_plan::{OnHarm, Options, Request};

use crate::client::Client;
use crate::compose::{images_from, report};
use crate::error::Result;
use crate::member_sets::{MemberArgs, Scope};
use crate::out;
use crate::wait::WaitArgs;

/// Flags of `stack deploy`.
#[derive(Debug, Args)]
pub(crate) struct DeployArgs {
    /// Compose file, or "-"; later ones add to earlier ones and override them (default:
    /// compose.yaml or docker-compose.yml)
    #[arg(short, long = "compose-file", value_name = "FILE")]
    compose_files: Vec<PathBuf>,
    /// Remove services of the stack that the files do not declare any more
    #[arg(long)]
    prune: bool,
    /// Enable the services of a profile (may be repeated)
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Send the registry credentials of this user to the nodes
    #[arg(long)]
    with_registry_auth: bool,
    /// Do not ask the registries which images the tags mean now
    #[arg(long)]
    no_resolve_image: bool,
    /// When the registries are asked; "changed" is for images that the files name differently now
    #[arg(long, value_name = "WHEN", value_parser = ["always", "changed", "never"])]
    #[arg(default_value = "always")]
    resolve_image: String,
    /// Deploy the images that another project has built
    #[arg(long, value_name = "PROJECT", value_parser = super::name)]
    images_from: Option<String>,
    /// Check the stack, show the commands that would create it, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Continue even if that leaves data behind, or removes backups, a value or a login
    #[arg(long)]
    accept: bool,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    members: MemberArgs,
    /// Name; what is made for the stack begins with it
    #[arg(value_parser = super::name)]
    stack: String,
}

impl DeployArgs {
    /// Returns whether this is a dry run, which works without a cluster.
    pub(crate) fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    /// Checks the stack, against the cluster if there is one, and shows the commands that would
    /// create it.
    ///
    /// # Errors
    /// Fails if a file is invalid, or the cluster would reject an object.
    pub(crate) async fn preview(&self, client: Result<Client>) -> Result<()> {
        let connected = client.as_ref().ok();
        let (project, stack) = read(connected, self).await?;

        let switches = [
            (self.with_registry_auth, "--with-registry-auth"),
            (self.pull() == Pull::Never, "--no-resolve-image"),
        ];
        let switches = switches.into_iter().filter(|(is_on, _)| *is_on);
        let switches: Vec<_> = switches.map(|(_, flag)| flag.to_owned()).collect();
        let commands = stack.commands(&switches);

        let mut request = self.request(connected, &project, stack).await?;
        if let Some((client, source)) = connected.zip(self.images_from.as_deref()) {
            request.unbuilt = images_from::preview(client, &request.stack, source).await?;
        }
        let plan =
            deploy::preview(client.as_ref(), request, std::collections::BTreeMap::new()).await?;

        // Standard output is a script, so what becomes of deployed services goes beside it.
        for name in &plan.removed {
            out::note(&format!("--prune would remove service {name}"));
        }
        if plan.steps.iter().any(|step| step.before.is_some()) {
            plan.changes().iter().for_each(|line| out::note(line));
        }
        commands.iter().try_for_each(|line| out::print(line))?;
        deploy::refuse_harms(&plan)
    }

    async fn request(
        &self,
        client: Option<&Client>,
        project: &Project,
        stack: Stack,
    ) -> Result<Request> {
        let emptied = match client {
            Some(client) => report::emptied(client, project, &stack).await?,
            None => Vec::new(),
        };
        Ok(Request { stack, options: self.options(), emptied, ..Request::default() })
    }

    fn pull(&self) -> Pull {
        match self.resolve_image.as_str() {
            "always" if !self.no_resolve_image => Pull::Always,
            "changed" if !self.no_resolve_image => Pull::Changed,
            _ => Pull::Never,
        }
    }

    fn options(&self) -> Options {
        Options {
            dialect: Dialect::Stack,
            prune: self.prune,
            pull: Some(self.pull()),
            with_registry_auth: self.with_registry_auth,
            force: false,
            rolls_back: false,
            replaces_networks: false,
            on_harm: OnHarm::from_flag(self.accept),
        }
    }
}

/// Checks the whole stack, creates and changes what differs, then waits for all services together.
///
/// # Errors
/// Fails if a file is invalid, an object is rejected, or a service does not converge.
pub(super) async fn run(client: &Client, args: &DeployArgs) -> Result<()> {
    let report = Report::begin(args.wait.quiet);
    let (project, stack) = read(Some(client), args).await?;
    let mut taken = Built::default();
    let change = Box::pin(async {
        if let Some(source) = &args.images_from {
            taken = Built::new(&args.stack);
            images_from::stage(client, &stack, source, &mut taken).await?;
        }

        let request = args.request(Some(client), &project, stack).await?;
        let mut planned = Planner::new(client).plan(request, taken.clone()).await?;
        planned.confirm().await?;

        let subject = Subject::of(planned.plan());
        let change = planned.apply(client, &args.wait);
        let given = args.members.give(client, Scope::Stack, &args.stack).await?;
        let result = Box::pin(report.follow(client, subject, &args.wait, change)).await;
        given.end(client, args.wait.detach, result).await
    });

    let result = with_lease(client, (&args.stack, args.wait.timeout), change).await;
    if result.is_err() {
        // The failure of the deploy matters more, and a staged image expires by itself.
        let _expires = taken.withdraw(client).await;
    }
    result
}

/// Reads and validates the files before anything is created.
async fn read(client: Option<&Client>, args: &DeployArgs) -> Result<(Project, Stack)> {
    let host = Host::current();
    let options = compose::Options {
        dialect: Dialect::Stack,
        files: args.compose_files.iter().flat_map(|given| split(given)).collect(),
        name: Some(args.stack.clone()),
        profiles: args.profiles.clone(),
        ..<_>::default()
    };
    let mut project = Project::load(&host, &options).map_err(report::error)?;
    report::unset(&project, if project.has_env_file() { " (.env is not read)" } else { "" });
    report::warnings(&project.differences(&host, &options));
    if let Some(client) = client {
        report::replace_traefik(client, &mut project, &host).await?;
    }

    let stack = report::stack(&project, &host)?;
    Ok((project, stack))
}

/// Splits `a.yml,b.yml` into two paths, as Docker does, unless a file has exactly that name.
fn split(given: &Path) -> Vec<PathBuf> {
    match given.to_str() {
        Some(list) if !given.exists() => list.split(',').map(PathBuf::from).collect(),
        _ => vec![given.to_owned()],
    }
}
