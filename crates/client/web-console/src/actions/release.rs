//! Rolls a stack back to one of its releases.

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use types::hash::fnv1a;
use wire::swarm::v1 as pb;

use super::word;
use crate::load::{compare, git_source, list_releases};
use crate::pages::releases;
use crate::reply::Fields;
use crate::view::{Form, Page, path};

const PAUSE_WARNING: &str = "A rollback pauses the Git source of the stack. No push is deployed, \
                             not even to a preview, until you resume it.";

const KEEP_ADVICE: &str =
    "To keep the current variables and secrets, run the command below with --keep-variables.";

async fn roll_back(
    client: &Client,
    fields: &Fields,
    dry_run: bool,
    accepted_harms: Vec<String>,
) -> Result<pb::RollbackReleaseResponse> {
    let request = pb::RollbackReleaseRequest {
        stack: fields.get("id").into(),
        number: fields.number("number")?,
        dry_run,
        accepted_harms,
        previewed_checksum: fields.get("services").parse().unwrap_or_default(),
        // The manager records this only for a local console that has no user of the cluster.
        local_user: std::env::var("USER").unwrap_or_default(),
        ..pb::RollbackReleaseRequest::default()
    };
    call("roll back", client.releases().rollback(request)).await
}

/// Identifies the harms that a form shows. It is empty if there are none.
fn checksum_of(harms: &[String]) -> String {
    if harms.is_empty() { String::new() } else { fnv1a(&harms.join("\n")).to_string() }
}

/// Returns a sentence for each kind of change, such as `This updates web, worker. `.
fn describe_changes(release: &pb::Release) -> String {
    let sentence = |action: &str| {
        let services = release.services.iter();
        let changed = services.filter(|one| releases::action(one) == action);
        let names: Vec<_> = changed.map(|one| one.name.as_str()).collect();
        (!names.is_empty()).then(|| format!("This {action}s {}. ", names.join(", ")))
    };
    let actions = ["update", "create", "remove"];
    actions.into_iter().filter_map(sentence).collect()
}

pub(super) async fn form(client: &Client, query: &Fields) -> Result<Page> {
    let stack = query.get("id");
    let kept = list_releases(client, stack).await?;
    let dry_run = true;
    let preview = roll_back(client, query, dry_run, Vec::new()).await?;
    let Some(planned) = preview.release else {
        let text = preview.warnings.join("\n");
        return Ok(Page::notice("stacks", "There is nothing to roll back", text));
    };

    let number = planned.rollback_to;
    let newest = kept.first().map_or(0, |release| release.number);
    let mut before = Vec::new();
    if let Some(running) = releases::applied(&kept)
        && running.number != number
    {
        let compared = compare(client, stack, running.number, number).await?;
        let head = ("What changes", "Service,Setting,Now,After the rollback");
        before.push(releases::differences(head, &compared));
    }

    let shown_harms = checksum_of(&preview.harms);
    let mut warnings = [planned.notes.as_slice(), &preview.warnings].concat();
    let unshown: Vec<_> =
        preview.harms.into_iter().filter(|harm| !warnings.contains(harm)).collect();
    warnings.extend(unshown);
    if preview.returns_credentials {
        warnings.push(KEEP_ADVICE.to_owned());
    }
    if git_source(client, stack).await.is_ok_and(|source| source.status != "paused") {
        warnings.push(PAUSE_WARNING.to_owned());
    }

    let form = Form {
        text: format!(
            "The stack returns to release {number}. {}The data in its volumes stays as it is.",
            describe_changes(&planned)
        ),
        warnings,
        hidden: vec![
            ("id", stack.to_owned()),
            ("number", number.to_string()),
            ("newest", newest.to_string()),
            ("services", preview.checksum.to_string()),
            ("harms", shown_harms),
        ],
        command: format!("swarmctl compose -p {} rollback {number}", word(stack, "STACK")),
        button: "Roll back",
        back: path("stack", stack),
        ..Form::default()
    };
    let subject = format!("{stack} to release {number}");
    Ok(Page::form("stacks", &subject, before, form))
}

pub(super) async fn perform(client: &Client, form: &Fields) -> Result<String> {
    let stack = form.get("id");
    let seen = form.number("newest")?;
    let kept = list_releases(client, stack).await?;
    if let Some(newest) = kept.first().filter(|newest| newest.number != seen) {
        return Err(CliError::Failed(format!(
            "release {} has started since you opened the form, so nothing was done",
            newest.number
        )));
    }

    let dry_run = true;
    let harms = roll_back(client, form, dry_run, Vec::new()).await?.harms;
    if !harms.is_empty() && checksum_of(&harms) != form.get("harms") {
        return Err(CliError::Failed(format!(
            "the form has not shown what this rollback would do now, so nothing was done: {}",
            harms.join("; ")
        )));
    }

    let dry_run = false;
    let answer = roll_back(client, form, dry_run, harms).await?;
    match answer.release {
        Some(started) => Ok(releases::address("release", &started)),
        None => Err(CliError::Failed(answer.warnings.join("\n"))),
    }
}
