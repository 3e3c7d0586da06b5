//! `service update [OPTIONS] SERVICE`.

use clap::{Arg, Args};
use manager_client::pin::{self, Pinned, Wanted};
use wire::api::ServiceSpec;
use wire::api::task_spec::Runtime;

use super::change::{self, Update};
use super::create::ids;
use super::plan::{self, PlanArgs};
use crate::client::{Client, retry_on_conflict};
use crate::error::{CliError, Result};
use crate::flags::lists::UpdateLists;
use crate::flags::policy::Policies;
use crate::member_sets::{MemberArgs, Scope};
use crate::parse::reference::Ids;
use crate::parse::words;
use crate::spec::args::SpecArgs;
use crate::spec::build::{self, Changes, container_mut};
use crate::spec::{edit, options};
use crate::wait::{Target, WaitArgs};
use crate::{out, resolve};

/// The arguments that can be combined with `--rollback`. A rollback restores the whole previous
/// spec, so flags that edit the spec are rejected.
const ALLOWED_WITH_ROLLBACK: [&str; 10] = [
    "accept",
    "rollback",
    "service",
    "detach",
    "timeout",
    "quiet",
    "dry_run",
    "format",
    "check_version",
    "ignore_members",
];

fn unless_rollback(arg: Arg) -> Arg {
    if ALLOWED_WITH_ROLLBACK.contains(&arg.get_id().as_str()) {
        return arg;
    }
    arg.conflicts_with("rollback")
}

/// Flags of `service update`.
#[derive(Debug, Args)]
#[command(mut_args(unless_rollback))]
pub(crate) struct UpdateArgs {
    /// New image
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// New command and arguments, as one value
    #[arg(long, value_name = "COMMAND")]
    args: Option<String>,
    /// Replace the tasks even if nothing has changed
    #[arg(long)]
    force: bool,
    /// Roll back to the previous spec
    #[arg(long)]
    rollback: bool,
    /// Continue even if that leaves data behind, or removes backups, a value or a login
    #[arg(long)]
    accept: bool,
    #[command(flatten)]
    spec: SpecArgs,
    #[command(flatten)]
    lists: UpdateLists,
    #[command(flatten)]
    policies: Policies,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    pub plan: PlanArgs,
    #[command(flatten)]
    member_sets: MemberArgs,
    /// Name or ID
    service: String,
}

/// Updates the service, prints its name and waits for it to converge.
pub(crate) async fn run(client: &Client, args: &UpdateArgs) -> Result<()> {
    let image = match &args.image {
        Some(image) => Some(pin_image(client, args, image).await?),
        None => None,
    };

    let build = async || build_update(client, args, image.as_ref()).await;
    if args.plan.dry_run {
        let attempt = format!("plan service {}", args.service);
        let request = build().await?.plan();
        return plan::show(client, &attempt, request, args.plan.format.as_deref(), args.accept)
            .await;
    }

    let send = async || change::send(client, build().await?, args.accept).await;
    // Never retry a rollback. If the conflicting change was a rollback too, a second rollback would
    // undo the first.
    let updated = if args.rollback { send().await? } else { retry_on_conflict(send).await? };
    let target = Target::of(&updated);

    out::print(&target.name)?;
    let given = args.member_sets.give_after_change(client, Scope::Service, &target.id).await?;
    let result = change::follow(client, vec![target], &args.wait).await;
    change::note_snapshots(client, &updated, &args.wait).await;
    given.end(client, args.wait.detach, result).await
}

async fn pin_image(client: &Client, args: &UpdateArgs, image: &str) -> Result<Pinned> {
    let service = resolve::service(client, &args.service).await?;
    let mut spec = service.spec.clone().unwrap_or_default();
    let labels = &container_mut(spec.task.get_or_insert_default())?.labels;
    let never_pulls = args.spec.run.never_pulls(labels);

    let wanted = Wanted::by(&spec, image, image_of(service.spec.as_ref()));
    if never_pulls {
        pin::built_image(client, wanted).await
    } else {
        pin::image(client, wanted, &args.spec).await
    }
}

/// Builds the update from the service's current spec.
async fn build_update(
    client: &Client,
    args: &UpdateArgs,
    image: Option<&Pinned>,
) -> Result<Update> {
    let service = resolve::service(client, &args.service).await?;
    plan::check_version(Some(&service), &args.service, &args.plan)?;
    if args.rollback {
        return Ok(Update::rollback(&service));
    }

    let credential = args.spec.container.credential_spec.as_deref();
    let ids = ids(client, &args.lists.0, credential).await?;
    let changes =
        Changes { spec: &args.spec, policies: &args.policies, edits: &args.lists.0, ids: &ids };

    let mut spec = service.spec.clone().unwrap_or_default();
    build::update(&mut spec, &changes)?;
    if args.spec.replicas.is_some() {
        super::autoscale::check_manual(&args.service, &spec)?;
    }
    if let Some(image) = image {
        image.apply(&mut spec)?;
    }
    apply_update_flags(&mut spec, args)?;
    Ok(Update::spec(&service, spec))
}

/// The image of a service that runs containers.
pub(crate) fn image_of(spec: Option<&ServiceSpec>) -> &str {
    match spec.and_then(|s| s.task.as_ref()?.runtime.as_ref()) {
        Some(Runtime::Container(container)) => &container.image,
        _ => "",
    }
}

impl UpdateArgs {
    /// Returns the same flags with `--dry-run` set.
    #[must_use]
    pub(crate) fn with_dry_run(mut self) -> Self {
        self.plan.dry_run = true;
        self
    }

    /// Validates the flags without contacting a manager.
    pub(crate) fn check(&self) -> Result<()> {
        let container = wire::api::ContainerSpec::default();
        let task = wire::api::TaskSpec {
            runtime: Some(Runtime::Container(container)),
            ..Default::default()
        };
        let mut spec = ServiceSpec { task: Some(task), ..Default::default() };
        edit::apply(&mut spec, &self.lists.0, &Ids::default())?;
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        Ok(options::lists(labels, &self.lists.0).map(drop)?)
    }
}

/// Applies `--force`, `--args` and `--with-registry-auth`.
fn apply_update_flags(spec: &mut ServiceSpec, args: &UpdateArgs) -> Result<()> {
    let task = spec.task.get_or_insert_default();
    task.force_update += u64::from(args.force);
    let container = container_mut(task)?;
    if let Some(line) = &args.args {
        let refuse = |why| CliError::flag("args", line, why);
        container.args = words::split(line).map_err(refuse)?;
    }
    if args.spec.with_registry_auth {
        crate::registry::attach(spec)?;
    }
    Ok(())
}
