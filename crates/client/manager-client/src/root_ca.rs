//! Parses the root CA flags, and reports the progress of a CA rotation.

use std::path::Path;

use docker_cli::parse::keyed;
use pki::rotation::{Goal, Phase, RotationBlocker};
use types::cluster::RootCa;
use types::{Node, NodeState};
use wire::api;

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::wait::{Wait, WaitArgs};
use crate::{input, list, out};

/// The maximum number of nodes that a progress report lists.
const NAMED_MAX: usize = 10;

/// What the user has to do after a rotation.
pub const BACKUPS_OUTDATED: &str = "Existing backups hold the old root CA, and nodes will not \
    connect to a manager restored from them. When the rotation is complete, run \
    `swarmctl cluster backup FILE`.";

/// Reads the file that a flag names. Returns no bytes if the flag is absent.
///
/// # Errors
/// Fails if the file cannot be read or is empty. An empty file would otherwise be mistaken for an
/// absent flag.
pub fn read_flag_file(flag: &str, path: Option<&Path>) -> Result<Vec<u8>> {
    let Some(path) = path else {
        return Ok(Vec::new());
    };
    let refuse = |why: String| CliError::flag(flag, &path.display().to_string(), why);
    let bytes = input::bytes(path).map_err(|error| refuse(error.to_string()))?;
    match text::decode_lossy(&bytes).as_ref() {
        "" => Err(refuse("the file is empty".into())),
        pem => Ok(pem.into()),
    }
}

/// Parses the values of `--external-ca`, skipping empty ones.
///
/// # Errors
/// Fails if a value is invalid.
pub fn external_cas(specs: &[String]) -> Result<Vec<api::ExternalCa>> {
    let given = specs.iter().filter(|spec| !spec.is_empty());
    given.map(|spec| authority(spec)).collect()
}

fn authority(spec: &str) -> Result<api::ExternalCa> {
    let refuse = |why: &str| CliError::flag("external-ca", spec, why);
    let mut authority = api::ExternalCa::default();
    for (key, value) in keyed::pairs(spec).map_err(|why| refuse(&why))? {
        match key.as_str() {
            "protocol" if value.eq_ignore_ascii_case("cfssl") => {}
            "protocol" => return Err(refuse("the only protocol is cfssl")),
            "url" => authority.url = value,
            "cacert" => authority.ca_cert = read_flag_file("external-ca", Some(Path::new(&value)))?,
            _ => drop(authority.options.insert(key, value)),
        }
    }
    if authority.url.is_empty() {
        Err(refuse("expected protocol=cfssl,url=URL"))
    } else {
        Ok(authority)
    }
}

/// Returns the cluster's root CA, without its keys.
pub(crate) async fn read(client: &Client) -> Result<RootCa> {
    let request = api::ListClustersRequest::default();
    let listed = call("read the root", client.control().list_clusters(request)).await?;
    let roots = listed.clusters.into_iter().find_map(|cluster| cluster.root_ca);
    Ok(RootCa::from(roots.unwrap_or_default()))
}

/// Returns the trusted root certificate, and a progress report if a rotation is in progress.
async fn poll(client: &Client) -> Result<(String, Option<String>)> {
    let roots = read(client).await?;
    let root = String::from_utf8_lossy(&roots.ca_cert).trim().to_owned();
    let Some(goal) = Goal::of(&roots) else {
        return Ok((root, None));
    };
    let nodes = list::nodes(client, Vec::new()).await?.into_iter();
    let nodes: Vec<Node> = nodes.filter_map(|node| node.try_into().ok()).collect();
    Ok((root, Some(report(&goal, &nodes))))
}

fn report(goal: &Goal<'_>, nodes: &[Node]) -> String {
    let mut behind: Vec<_> =
        nodes.iter().filter_map(|node| Some((node, goal.blocker(node)?))).collect();
    // List down nodes first, because they block the rotation until an operator acts.
    behind.sort_by_key(|(node, _)| (node.status.state != NodeState::Down, node.hostname()));

    let what = match goal.phase {
        Phase::Reissue => "have a certificate of the new root",
        Phase::Settle => "use only the cluster's root",
    };
    let mut text = format!("{} of {} nodes {what}", nodes.len() - behind.len(), nodes.len());

    for (node, blocker) in behind.iter().take(NAMED_MAX) {
        let blocker = match blocker {
            RotationBlocker::Report => "has not reported its certificate",
            RotationBlocker::Certificate => "has a certificate of another root",
            RotationBlocker::Trust => "trusts the old root",
        };
        let advice = match node.status.state {
            NodeState::Down => ", and is down: start it, or remove it with `swarmctl node rm`",
            NodeState::Disconnected => ", and its swarmd is stopped: start it",
            _ => "",
        };
        text += &format!("\n  {} ({}) {blocker}{advice}", node.hostname().escape_debug(), node.id);
    }
    if behind.len() > NAMED_MAX {
        text += &format!("\n  and {} more", behind.len() - NAMED_MAX);
    }
    text
}

/// Prints the root certificate, and the progress of any rotation.
///
/// # Errors
/// Fails if a request fails.
pub async fn show(client: &Client) -> Result<()> {
    let (root, progress) = poll(client).await?;
    if let Some(progress) = progress {
        format!("A rotation is under way: {progress}").lines().for_each(out::note);
    }
    out::print(&root)
}

/// Waits for the end of a rotation, and prints the root.
///
/// # Errors
/// Fails if the rotation is rolled back to `outgoing`, the timeout expires, or a request fails.
pub async fn follow(client: &Client, args: &WaitArgs, outgoing: Option<&[u8]>) -> Result<()> {
    let mut wait = Wait::for_work("the rotation").at_most(args.timeout).sparing_the_leader();
    let mut last_progress = String::new();

    loop {
        match wait.ask(|| poll(client)).await? {
            (root, None) if outgoing.is_some_and(|old| old.trim_ascii() == root.as_bytes()) => {
                return Err(CliError::Failed("the rotation was taken back".into()));
            }
            (_, None) if args.quiet => return Ok(()),
            (root, None) => return out::print(&root),
            (_, Some(progress)) => {
                if progress != last_progress && !args.quiet {
                    progress.lines().for_each(out::note);
                }
                last_progress = progress;
            }
        }

        if !wait.try_again().await {
            let last_progress = last_progress.replace("\n ", ";");
            return Err(CliError::NotConverged(format!("the rotation continues: {last_progress}")));
        }
    }
}
