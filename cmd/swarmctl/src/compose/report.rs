//! Errors and warnings about compose files, for `compose` and `stack deploy`.

use compose::{ComposeError, Host, Problem, Project, Stack};
use rpc::Refusal;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;

/// Converts a compose error into a command error. If several keys are unsupported, first prints
/// each key with its hint.
pub(crate) fn error(error: ComposeError) -> CliError {
    let with_hint = |problem: &Problem| match problem.hint {
        Some(hint) => format!("{problem}\nhint: {hint}"),
        None => problem.to_string(),
    };

    match error {
        ComposeError::Unreadable(why) => CliError::Failed(why),
        ComposeError::UnknownService(_) => CliError::Usage(error.to_string()),
        ComposeError::Invalid(problem) => CliError::Usage(with_hint(&problem)),
        ComposeError::Undecided(problems) => {
            CliError::Failed(problems.iter().map(with_hint).collect::<Vec<_>>().join("\n"))
        }
        ComposeError::Unsupported(problems) => match &problems[..] {
            [problem] => CliError::Usage(with_hint(problem)),
            problems => {
                for problem in problems {
                    out::note(&problem.to_string());
                    out::note(&format!("hint: {}", problem.hint.unwrap_or_default()));
                }
                let count = problems.len();
                CliError::Usage(format!("{count} keys are not supported; nothing was changed"))
            }
        },
    }
}

pub(crate) fn warnings(warnings: &[String]) {
    for warning in warnings {
        out::note(&format!("warning: {warning}"));
    }
}

/// Names the compose files if some apply that the user has not named, such as an override file.
pub(crate) fn found_files(project: &Project, host: &Host, named_files: usize) {
    let files = project.compose_files();
    if files.len() > named_files.max(1) {
        let names: Vec<_> = files.iter().map(|file| host.shown(file)).collect();
        out::note(&format!("merging the files {}", names.join(", ")));
    }
}

/// Warns about unset variables, and appends `remark` to the warning. It also names those whose edit
/// in an env file has no effect.
pub(crate) fn unset(project: &Project, remark: &str) {
    if !project.shadowed.is_empty() {
        let names = project.shadowed.join(", ");
        out::note(&format!("using the stored value instead of the env file's: {names}"));
    }
    if !project.unset.is_empty() {
        let names = project.unset.join(", ");
        out::note(&format!("warning: not set, and taken as empty: {names}{remark}"));
    }
}

/// Returns a sentence for each running value that an unset variable would empty.
///
/// # Errors
/// If the services cannot be listed.
pub(crate) async fn emptied(
    client: &Client,
    project: &Project,
    stack: &Stack,
) -> Result<Vec<String>> {
    let services = match deploy::services(client, Some(&project.name)).await {
        // The plan reports this, or checks the files alone.
        Err(error) if error.is(Refusal::NoManager) => return Ok(Vec::new()),
        result => result?,
    };

    let running: Vec<_> = services.iter().flat_map(|service| &service.spec).collect();
    Ok(project.emptied(stack, &running).iter().map(ToString::to_string).collect())
}

/// Makes room for the ingress, if it serves Traefik's labels in this cluster.
///
/// # Errors
/// If a router is refused.
pub(crate) async fn replace_traefik(
    client: &Client,
    project: &mut Project,
    host: &Host,
) -> Result<()> {
    if project.mentions_traefik() && crate::ingress::serves_traefik_labels(client).await? {
        project.replace_traefik(host).map_err(error)
    } else {
        Ok(())
    }
}

/// Converts a project to a stack, and warns about ignored or changed settings.
///
/// # Errors
/// If a key is invalid, not supported, or needed because of what is deployed.
pub(crate) fn stack(project: &Project, host: &Host) -> Result<Stack> {
    warnings(&project.warnings);
    let stack = Stack::of(project, host).map_err(error)?;
    stack.check_decryption().map_err(error)?;

    let decrypted = host.decrypted_files();
    if !decrypted.is_empty() {
        out::note(&format!("decrypted with SOPS: {}", decrypted.join(", ")));
    }
    if !stack.ignored.is_empty() {
        out::note(&format!("not supported and left out: {}", stack.ignored.join(", ")));
    }
    warnings(&stack.warnings);
    Ok(stack)
}
