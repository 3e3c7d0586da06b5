//! Where a source builds, and which builds its jobs may ask for. See `design/builds.md`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use cluster_state::{Record, State};
use control_base::crud;
use control_base::error::ControlError;
use ingress_entry::eligibility::public_addresses;
use types::Node;
use types::copies::preview_stack;
use types::git::{Attempt, AttemptState, BuildNode, GitSource, Progress, USER_PREFIX};
use types::node::normalize_arch;
use wire::swarm::v1 as pb;

use crate::Result;

const TIMEOUT_SECS: RangeInclusive<u64> = 5..=6 * 3_600;
const MEMORY_BYTES: RangeInclusive<u64> = 128 << 20..=1 << 40;
const MILLI_CPUS: RangeInclusive<u64> = 100..=1_024_000;
const DISK_BYTES: RangeInclusive<u64> = 256 << 20..=1 << 40;
const SUBNETS_MAX: usize = 16;

/// Gives a source the build node of a request. Without one, the source stays as it is.
pub(super) fn set_node(
    state: &State,
    source: &mut GitSource,
    given: Option<&pb::GitBuilder>,
) -> Result<()> {
    let Some(given) = given else { return Ok(()) };
    let builder = if given.node_id.is_empty() { None } else { Some(checked(state, given)?) };

    // A commit that has failed may succeed now.
    if builder != source.builder {
        source.progress.attempt = None;
    }
    source.builder = builder;
    Ok(())
}

fn checked(state: &State, given: &pb::GitBuilder) -> Result<BuildNode> {
    crud::find(state.nodes(), &given.node_id)?;

    let invalid = |why: &str| ControlError::Argument(format!("invalid build settings: {why}"));
    let bad_subnets = || invalid(&format!("expected up to {SUBNETS_MAX} IPv4 subnets"));
    let builder = BuildNode::try_from(given).map_err(|_| bad_subnets())?;
    let subnets = &builder.allowed_subnets;
    if subnets.len() > SUBNETS_MAX || subnets.iter().any(|subnet| subnet.base().is_ipv6()) {
        return Err(bad_subnets());
    }

    let limits = builder.limits;
    for (value, range, why) in [
        (limits.timeout.as_secs(), TIMEOUT_SECS, "the timeout must be from 5 seconds to 6 hours"),
        (limits.memory_bytes, MEMORY_BYTES, "the memory must be from 128 MiB to 1 TiB"),
        (limits.milli_cpus, MILLI_CPUS, "the CPUs must be from 0.1 to 1024"),
        (limits.disk_bytes, DISK_BYTES, "the disk space must be from 256 MiB to 1 TiB"),
    ] {
        if !range.contains(&value) {
            return Err(invalid(why));
        }
    }
    Ok(builder)
}

/// Ends a request for newer images once an attempt has taken them, or has failed for good.
pub(super) fn settle_pull(progress: &mut Progress) {
    let has_answered = |attempt: &Attempt| {
        attempt.request >= progress.pull_request
            && matches!(attempt.state, AttemptState::Deployed | AttemptState::Failed)
    };
    if progress.attempt.as_ref().is_some_and(has_answered) {
        progress.pull_request = 0;
    }
}

/// Returns the order for the build that a user asks for. The caller must have checked that the user
/// may deploy the project of the request.
///
/// # Errors
/// [`ControlError::Forbidden`] unless the user is a source with a running job for that project.
/// [`ControlError::Unavailable`] while the node is down, and others if it cannot build the image.
pub fn build_order(state: &State, user: &str, request: pb::BuildRequest) -> Result<pb::BuildOrder> {
    let no_job =
        || ControlError::Forbidden("only the running job of a Git source can build".into());
    let source = user.strip_prefix(USER_PREFIX).and_then(|stack| state.git_source(stack));
    let source = source.ok_or_else(no_job)?;
    let branch = running_branch(source, &request.project).ok_or_else(no_job)?;

    let stack = source.name();
    let hint = format!("hint: choose a node with `swarmctl git update {stack} --build-on NODE`");
    let Some(builder) = &source.builder else {
        return Err(ControlError::Precondition(format!("the source has no build node\n{hint}")));
    };
    let Some(node) = state.nodes().get(builder.node) else {
        let text = format!("the build node has been removed from the cluster\n{hint}");
        return Err(ControlError::Precondition(text));
    };
    let name = state.node_name(node.id);
    if state.is_node_lost(node.id) {
        return Err(ControlError::Unavailable(format!("the build node {name} is down\n{hint}")));
    }

    let platform = format!("linux/{}", family(&node.architecture().unwrap_or_default()));
    let mut parts = request.platform.split('/');
    if let (Some(os), Some(architecture)) = (parts.next(), parts.next())
        && format!("{os}/{}", family(architecture)) != platform
    {
        return Err(ControlError::Precondition(format!(
            "the service needs {}, but the build node {name} is {platform}\n{hint}",
            request.platform
        )));
    }

    Ok(pb::BuildOrder {
        request: Some(pb::BuildRequest { platform, ..request }),
        builder: Some(pb::GitBuilder { node_name: name, ..builder.into() }),
        source_id: source.id.to_string(),
        branch: branch.to_owned(),
        registry_logins: String::from_utf8_lossy(source.keys.registry_logins.expose()).into_owned(),
        closed_addresses: cluster_addresses(state).iter().map(ToString::to_string).collect(),
    })
}

/// Returns the branch whose running attempt deploys a project, which is empty for the stack itself.
fn running_branch<'a>(source: &'a GitSource, project: &str) -> Option<&'a str> {
    let is_running = |attempt: &Attempt| attempt.state == AttemptState::Running;
    let progress = &source.progress;
    if project == source.name() {
        return progress.attempt.as_ref().is_some_and(is_running).then_some("");
    }

    let mut running = progress.previews.iter().filter(|(_, attempt)| is_running(attempt));
    let found = running.find(|(branch, _)| preview_stack(branch, source.name()) == project);
    found.map(|(branch, _)| branch.as_str())
}

/// Nodes report 32-bit ARM with its variant, as in `armv7l`.
fn family(architecture: &str) -> String {
    if architecture.starts_with("armv") { "arm".to_owned() } else { normalize_arch(architecture) }
}

fn cluster_addresses(state: &State) -> BTreeSet<IpAddr> {
    let of_nodes = state.nodes().iter().flat_map(|node| addresses_of(node));
    let floating = state.ingress().into_iter().flat_map(|ingress| &ingress.addresses);
    let all = of_nodes.chain(floating.map(|floating| floating.address));
    all.map(|address| address.to_canonical()).collect()
}

fn addresses_of(node: &Node) -> Vec<IpAddr> {
    let data_path = &node.data_path;
    let mut addresses = public_addresses(node);
    addresses.extend(node.status.ip());
    addresses.extend(data_path.addr);
    addresses.extend(data_path.tunnel.iter().map(|tunnel| IpAddr::from(tunnel.address)));
    addresses.extend(data_path.links.iter().flat_map(|links| &links.addresses));
    addresses
}
