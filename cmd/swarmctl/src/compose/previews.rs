//! `compose --preview NAME …` and `compose previews`.
//!
//! A preview is a stack of its own. This module opens and removes it, and every other command then
//! works on it as on any project.

use std::time::Duration;

use clap::Args;
use compose::{Host, Project, Stack};
use serde_json::json;
use types::copies::preview_stack;
use types::git::{Hold, Outcome};
use types::variables::Scope;
use wire::swarm::v1 as pb;

use super::up::unattended::{self, Unattended};
use super::{Command, ProjectArgs, report};
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::listing::{table, time};
use crate::out;
use crate::out::listing::ListArgs;
use crate::volume::operation;
use crate::wait::Wait;

/// How long a command waits for a removal, which then continues without it.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// The flags of `compose up` that only a preview has.
#[derive(Debug, Default, Args)]
pub(super) struct DataArgs {
    /// Start a new preview from the newest backups of the project
    #[arg(long, conflicts_with = "services")]
    with_data: bool,
    /// Let a preview with data open connections to the outside
    #[arg(long, requires = "with_data")]
    allow_outbound: bool,
}

/// What is left to do for a command.
pub(super) enum Prepared {
    /// Nothing.
    Done,
    /// The command itself. If it succeeds, this URL is printed.
    Run(Option<String>),
}

/// Returns what the files must be loaded with.
pub(super) fn options(status: &pb::PreviewStatus) -> compose::Preview {
    compose::Preview {
        parent: status.parent.clone(),
        host: status.host.clone(),
        login: status.login.clone(),
        is_sealed: status.is_sealed,
    }
}

/// Points `project` at its preview, if it has `--preview`. For `up`, that opens the preview.
pub(super) async fn prepare(
    connect: &impl AsyncFn() -> Result<Client>,
    project: &mut ProjectArgs,
    command: &Command,
    dry_run: bool,
) -> Result<Prepared> {
    let data = match command {
        Command::Up(args) => Some(&args.data),
        _ => None,
    };
    let Some(name) = project.preview.clone() else {
        if data.is_some_and(|data| data.with_data) {
            return Err(CliError::Usage("--with-data needs --preview".to_owned()));
        }
        return Ok(Prepared::Run(None));
    };

    let parent = project.name(&project.bare_host())?;
    let client = &connect().await?;
    let request = pb::OpenPreviewRequest {
        stack: parent.clone(),
        name: name.clone(),
        with_data: data.is_some_and(|data| data.with_data),
        allow_outbound: data.is_some_and(|data| data.allow_outbound),
        local_user: deploy::release::local_user(),
        ..pb::OpenPreviewRequest::default()
    };

    let status = match command {
        Command::Ls(_) | Command::Previews(_) => return Ok(Prepared::Run(None)),
        Command::Down(args) if args.is_for_all() => {
            return remove(client, &parent, &name, dry_run).await.map(|()| Prepared::Done);
        }
        Command::Up(args) if !dry_run => {
            return open(client, project, request, args.unattended.as_deref()).await;
        }
        Command::Env(command) if command.is_for_all_previews() => {
            return Err(CliError::Usage("--previews cannot be used with --preview".to_owned()));
        }
        Command::Env(_) => find_or_name(client, &parent, &name).await?,
        Command::Up(_) | Command::Config(_) => describe(client, &request).await?,
        _ => match find(client, &parent, &name).await? {
            Some(found) => pb::PreviewStatus { variables_of: found.stack.clone(), ..found },
            None => return Err(CliError::NoSuch { kind: "preview", wanted: name }),
        },
    };
    project.enter(status);
    Ok(Prepared::Run(None))
}

impl ProjectArgs {
    fn enter(&mut self, preview: pb::PreviewStatus) {
        self.project_name = Some(preview.stack.clone());
        self.opened = Some(Box::new(preview));
    }
}

async fn describe(client: &Client, request: &pb::OpenPreviewRequest) -> Result<pb::PreviewStatus> {
    send(client, pb::OpenPreviewRequest { dry_run: true, ..request.clone() }).await
}

async fn send(client: &Client, request: pb::OpenPreviewRequest) -> Result<pb::PreviewStatus> {
    let attempt = format!("open preview {}", request.name);
    call(&attempt, client.copies().open_preview(request)).await
}

/// Returns a preview. One that does not exist has as its stack the name for its variables.
async fn find_or_name(client: &Client, parent: &str, name: &str) -> Result<pb::PreviewStatus> {
    if let Some(found) = find(client, parent, name).await? {
        return Ok(found);
    }

    let scope = Scope::NewPreview { parent, stack: &preview_stack(name, parent) };
    Ok(pb::PreviewStatus { stack: scope.name(), ..pb::PreviewStatus::default() })
}

/// Creates or renews a preview, and waits for its data. Invalid files create nothing.
async fn open(
    client: &Client,
    project: &mut ProjectArgs,
    mut request: pb::OpenPreviewRequest,
    unattended: Option<&Unattended>,
) -> Result<Prepared> {
    if find(client, &request.stack, &request.name).await?.is_some_and(|old| old.is_removing) {
        await_removal(client, &request.stack, &request.name).await?;
    }
    let refused = |error| unattended::wait_for_repair(unattended, error);
    let described = describe(client, &request).await.map_err(refused)?;
    let preview = options(&described);
    project.enter(described);

    let mut host = project.bare_host();
    project.add_stored(client, &mut host).await?;
    check_variables(project, &host, &request.stack, unattended)?;

    let invalid = |error| unattended::hold_if_unreadable(unattended, &host, error);
    let loaded = project.load(&host, &[], false).map_err(invalid)?;
    request.hosts = loaded.preview_hosts.iter().cloned().collect();
    if loaded.services().next().is_some() {
        request.services = services(&loaded, &host, &preview).map_err(invalid)?;
    }

    let opened = send(client, request).await.map_err(refused)?;
    for id in &opened.restore_ids {
        let mut wait = Wait::for_work(format!("operation {id}"));
        for status in wait.ask(|| manager_client::operation::list(client, id)).await? {
            let attempt = format!("restore volume {}", status.volume);
            operation::follow(client, &attempt, status).await?;
        }
    }

    let url =
        loaded.preview_hosts.contains(&opened.host).then(|| format!("https://{}", opened.host));
    let hosts = loaded.preview_hosts.iter().map(|host| format!(" {host}"));
    out::note(&format!(
        "preview {} expires at {}{}{}",
        opened.stack,
        time(opened.expires_at_ns),
        if url.is_some() { "; hosts:" } else { "" },
        hosts.collect::<String>()
    ));
    project.enter(pb::PreviewStatus { variables_of: opened.stack.clone(), ..opened });
    Ok(Prepared::Run(url))
}

/// Warns of the variables that production stores and the preview lacks. A new preview of a Git
/// source is held instead, because nobody would read the warning.
fn check_variables(
    project: &ProjectArgs,
    host: &Host,
    parent: &str,
    unattended: Option<&Unattended>,
) -> Result<()> {
    let lacking = Project::lacking_variables(host, &project.load_options(&[], false));
    let Some(name) = lacking.first() else { return Ok(()) };

    let text = format!(
        "the preview lacks variables that production stores: {}\nhint: give previews a value of \
         their own, as with `swarmctl compose -p {parent} env set --previews {name}=VALUE`",
        lacking.join(", ")
    );
    match unattended {
        Some(unattended) if unattended::holds_lacking() => {
            unattended.stop(Outcome::Held(Hold::Variables, text))
        }
        _ => {
            out::note_with_hints(&format!("warning: {text}"));
            Ok(())
        }
    }
}

fn services(
    project: &Project,
    host: &Host,
    preview: &compose::Preview,
) -> Result<Vec<pb::PreviewService>> {
    let names = project.service_names();
    let stack = Stack::of(project, host).map_err(report::error)?;

    let describe = |service: &compose::Service| pb::PreviewService {
        name: service.name.clone(),
        parent_name: preview.parent_service(names.get(&service.name).map_or("", String::as_str)),
        volumes: service.volumes_by_path(),
    };
    Ok(stack.services.iter().map(describe).collect())
}

async fn list(client: &Client, parent: &str) -> Result<Vec<pb::PreviewStatus>> {
    let request = pb::ListPreviewsRequest { stack: parent.to_owned() };
    let listed = call("list the previews", client.copies().list_previews(request)).await;
    Ok(listed?.previews)
}

async fn find(client: &Client, parent: &str, name: &str) -> Result<Option<pb::PreviewStatus>> {
    let stack = preview_stack(name, parent);
    Ok(list(client, parent).await?.into_iter().find(|preview| preview.stack == stack))
}

async fn remove(client: &Client, parent: &str, name: &str, dry_run: bool) -> Result<()> {
    let stack = preview_stack(name, parent);
    let exists = if dry_run {
        find(client, parent, name).await?.is_some()
    } else {
        let request = pb::RemovePreviewRequest { stack: parent.to_owned(), name: name.to_owned() };
        let attempt = format!("remove preview {name}");

        // A leader may be lost before it answers, and a second request does no harm.
        let send =
            || async { call(&attempt, client.copies().remove_preview(request.clone())).await };
        Wait::begin().ask(send).await?.existed
    };

    if !exists {
        out::note(&format!("warning: project {parent} has no preview {}", out::escape::line(name)));
        return Ok(());
    }
    if dry_run {
        return out::print(&format!("- preview {stack}, with its volumes and images"));
    }
    await_removal(client, parent, name).await?;
    out::print(&stack)
}

/// Waits until a preview is gone, or only nodes that are down have anything of it.
async fn await_removal(client: &Client, parent: &str, name: &str) -> Result<()> {
    let work = format!("the removal of preview {name}");
    let mut wait = Wait::for_work(&work).at_most(REMOVAL_TIME_MAX);
    loop {
        match wait.ask(|| find(client, parent, name)).await? {
            Some(preview) if !preview.awaited_nodes.is_empty() => {
                out::note(&format!(
                    "warning: the removal of {} ends when {} is up again, or has left the cluster",
                    preview.stack,
                    preview.awaited_nodes.join(", ")
                ));
                return Ok(());
            }
            Some(preview) if preview.is_removing => {}
            _ => return Ok(()),
        }
        if !wait.try_again().await {
            return Err(CliError::NotConverged(format!("{work} continues")));
        }
    }
}

/// Runs `compose previews`.
pub(super) async fn ls(client: &Client, project: &ProjectArgs, args: &ListArgs) -> Result<()> {
    let mut host = Host::current();
    host.read_for_preview();
    let previews = list(client, &project.name(&host)?).await?;
    let row = |preview: &pb::PreviewStatus| {
        json!({
            "ID": preview.name,
            "Name": preview.name,
            "Stack": preview.stack,
            "URL": format!("https://{}", preview.host),
            "Data": match (preview.has_data, preview.is_sealed) {
                (false, _) => "none",
                (true, true) => "isolated",
                (true, false) => "outbound allowed",
            },
            "Creator": preview.creator,
            "Expires": if preview.is_removing {
                "being removed".to_owned()
            } else {
                time(preview.expires_at_ns)
            },
        })
    };

    let columns = &[
        ("Name", "NAME"),
        ("URL", "URL"),
        ("Data", "DATA"),
        ("Creator", "CREATOR"),
        ("Expires", "EXPIRES"),
    ];
    table(columns, previews.iter().map(row), args)
}
