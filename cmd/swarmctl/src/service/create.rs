//! `service create [OPTIONS] IMAGE [COMMAND] [ARG...]`.

use std::path::PathBuf;

use clap::Args;
use manager_client::pin::{self, Pinned, Wanted};
use types::network::NODE_NETWORKS;
use wire::api;
use wire::swarm::v1::PlanServiceRequest;

use super::plan::{self, PlanArgs};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::flags::lists::{CreateLists, Edits, List};
use crate::flags::policy::Policies;
use crate::parse::env;
use crate::parse::reference::Ids;
use crate::resolve::{self, Named};
use crate::spec::args::SpecArgs;
use crate::spec::build::{self, Changes, New};
use crate::spec::container::credential_config;
use crate::spec::edit;
use crate::spec::mode;
use crate::wait::{Target, WaitArgs};
use crate::{consent, hints, input, out, registry};

/// Flags of `service create`.
#[derive(Debug, Args)]
#[command(override_usage = "swarmctl service create [OPTIONS] IMAGE [COMMAND] [ARG]...")]
pub(crate) struct CreateArgs {
    /// Service name (default: derived from the image)
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Service mode
    #[arg(long, value_parser = mode::NAMES, default_value = mode::NAMES[0])]
    pub mode: String,
    /// Read environment variables from a file, one per line
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Continue even if an earlier image starts on newer data, or two projects share a volume
    #[arg(long)]
    pub accept: bool,
    #[command(flatten)]
    pub spec: SpecArgs,
    #[command(flatten)]
    pub lists: CreateLists,
    #[command(flatten)]
    pub policies: Policies,
    #[command(flatten)]
    pub wait: WaitArgs,
    #[command(flatten)]
    pub plan: PlanArgs,
    /// Image, followed by the command and its arguments (default: the image's command). Put all
    /// options before the image
    // A single argument, because clap would parse flags between two.
    #[arg(required = true, trailing_var_arg = true, value_name = "IMAGE")]
    pub image_and_command: Vec<String>,
}

/// Creates the service, prints its ID and waits for it to converge.
pub(crate) async fn run(client: &Client, mut args: CreateArgs) -> Result<()> {
    args.read_env_files()?;
    let generated = || docker_json::names::generate_name(args.image(), out::human::now());
    let name = args.name.clone().unwrap_or_else(generated);

    let credential = args.spec.container.credential_spec.as_deref();
    let ids = ids(client, &args.lists.0, credential).await?;
    let unpinned = args.build(&name, &ids)?;
    let image = pin::image(client, Wanted::by(&unpinned, args.image(), ""), &args.spec).await?;
    let spec = args.to_spec(&name, &ids, &image)?;
    if let Some(flag) = misplaced_flag(args.command()) {
        out::note(&format!(
            "warning: {flag} stands after the image, so it is passed to the container; flags of \
             this command go before the image"
        ));
    }

    if args.plan.dry_run {
        let request = PlanServiceRequest { spec: Some(spec), ..PlanServiceRequest::default() };
        let attempt = format!("plan service {name}");
        return plan::show(client, &attempt, request, args.plan.format.as_deref(), args.accept)
            .await;
    }

    crate::ingress::warn_if_disabled(client, &spec).await;
    let create = async |accepts: consent::Accepted| {
        manager_client::service::create(client, spec.clone(), accepts).await
    };
    let created = consent::send_or_ask(args.accept, create).await;
    let service = created.map_err(hints::with_flags)?;
    out::print(&service.id)?;
    super::change::follow(client, vec![Target::of(&service)], &args.wait).await
}

/// Returns the flag after the image if it was probably meant for `service create`.
fn misplaced_flag(command: &[String]) -> Option<&str> {
    let flag = command.first()?.split('=').next()?;
    let ours = ["--name", "--replicas", "--publish", "--mount", "--constraint", "--detach"];
    ours.contains(&flag).then_some(flag)
}

impl CreateArgs {
    /// Builds the spec from the flags, with the pinned image and any registry credentials.
    pub(crate) fn to_spec(
        &self,
        name: &str,
        ids: &Ids,
        image: &Pinned,
    ) -> Result<api::ServiceSpec> {
        let mut spec = self.build(name, ids)?;
        image.apply(&mut spec)?;
        if self.spec.with_registry_auth {
            registry::attach(&mut spec)?;
        }
        Ok(spec)
    }

    /// Reads the `--env-file` files first, so that an unreadable one fails before any change.
    pub(crate) fn read_env_files(&mut self) -> Result<()> {
        let variables = env_files(&std::mem::take(&mut self.env_file))?;
        self.lists.0.prepend(List::Env, variables);
        Ok(())
    }

    /// The image.
    pub(crate) fn image(&self) -> &str {
        self.image_and_command.first().map_or("", String::as_str)
    }

    /// Returns the command and its arguments. An empty list selects the image's default.
    pub(crate) fn command(&self) -> &[String] {
        self.image_and_command.get(1..).unwrap_or_default()
    }

    /// Validates the flags without contacting a manager.
    pub(crate) fn check(&self) -> Result<()> {
        self.plan.check()?;
        plan::check_version(None, "", &self.plan)?;
        self.build("", &Ids::default()).map(drop)
    }

    fn build(&self, name: &str, ids: &Ids) -> Result<api::ServiceSpec> {
        let changes =
            Changes { spec: &self.spec, policies: &self.policies, edits: &self.lists.0, ids };
        let new = New { name, mode: &self.mode, image: self.image(), args: self.command() };
        let mut spec = build::create(&new, &changes)?;
        docker_cli::spec::routes::default_order(&mut spec, changes.policies);
        Ok(spec)
    }
}

fn env_files(paths: &[PathBuf]) -> Result<Vec<String>> {
    let mut variables = Vec::new();
    for path in paths {
        let refuse = |why: String| CliError::flag("env-file", &path.display().to_string(), why);
        let text = input::text(path).map_err(|e| refuse(e.to_string()))?;
        let lookup = |name: &str| std::env::var(name).ok();
        variables.extend(env::file(&text, lookup).map_err(refuse)?);
    }
    Ok(variables)
}

/// Resolves the secrets, configs and networks that the flags name.
pub(crate) async fn ids(client: &Client, edits: &Edits, credential: Option<&str>) -> Result<Ids> {
    let mut ids = Ids::default();
    for name in edit::referenced_names(edits, List::Secret)? {
        let id = resolve::secret(client, &name).await?.id().to_owned();
        ids.secrets.insert(name, id);
    }

    let mut configs = edit::referenced_names(edits, List::Config)?;
    configs.extend(credential.and_then(credential_config).map(str::to_owned));
    for name in configs {
        let id = resolve::config(client, &name).await?.id().to_owned();
        ids.configs.insert(name, id);
    }

    let mut networks = edit::referenced_names(edits, List::Network)?;
    networks.extend_from_slice(edits.removed(List::Network));
    networks.retain(|name| !NODE_NETWORKS.contains(&name.as_str()));
    for name in networks {
        let id = resolve::network(client, &name).await?.id().to_owned();
        ids.networks.insert(name, id);
    }

    Ok(ids)
}
