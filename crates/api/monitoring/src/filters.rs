//! Chooses the problems that a receiver is told about.

use std::collections::BTreeSet;

use cluster_state::State;
use control_base::error::ControlError;
use types::Timestamp;
use types::webhook::{Filter, Webhook};
use wire::swarm::v1::{self as pb, Problem};

use super::context;
use super::history::stack_of;
use super::mutes;
use super::problem::key;

const STACKS_MAX: usize = 50;

/// Returns the problems for a receiver. Those that it knows stay until they end, because their
/// absence would be reported as a recovery.
pub fn select(
    state: &State,
    webhook: &Webhook,
    problems: &[Problem],
    now: Timestamp,
) -> Vec<Problem> {
    let is_selected = |problem: &&Problem| {
        webhook.reported.contains(&key(problem))
            || (passes(state, &webhook.filter, problem)
                && mutes::remaining(state, problem, now).is_none())
    };
    problems.iter().filter(is_selected).cloned().collect()
}

/// A problem that belongs to no stack, such as a lost node, concerns all of them.
fn passes(state: &State, filter: &Filter, problem: &Problem) -> bool {
    if filter.is_critical_only && !problem.critical {
        return false;
    }
    if filter.stacks.is_empty() {
        return true;
    }

    let owners = context::stacks(state, problem);
    owners.is_empty() || filter.stacks.iter().any(|pattern| matches_any(pattern, &owners))
}

fn matches_any(pattern: &str, stacks: &BTreeSet<&str>) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => stacks.iter().any(|stack| stack.starts_with(prefix)),
        None => stacks.contains(pattern),
    }
}

/// Returns the patterns of a filter that match no stack with services.
pub fn unmatched(state: &State, filter: &Filter) -> Vec<String> {
    let stacks = state.services().iter().map(|service| stack_of(&service.spec));
    let stacks: BTreeSet<_> = stacks.filter(|stack| !stack.is_empty()).collect();
    filter.stacks.iter().filter(|pattern| !matches_any(pattern, &stacks)).cloned().collect()
}

/// Reads the filter of a new receiver. A mistyped stack would hide its outages, so it is refused.
pub(super) fn from_request(
    state: &State,
    request: &pb::AddWebhookRequest,
) -> Result<Filter, ControlError> {
    let filter =
        Filter { stacks: request.stacks.clone(), is_critical_only: request.is_critical_only };
    if filter == Filter::default() {
        return Ok(filter);
    }

    let kind = request.channel.as_ref().map(pb::AlertChannel::kind);
    let why = if kind == Some(pb::AlertChannelKind::Heartbeat) {
        "a heartbeat reports no problems, so it takes no filter".to_owned()
    } else if filter.stacks.len() > STACKS_MAX {
        format!("a receiver can name up to {STACKS_MAX} stacks")
    } else if let Some(pattern) = unmatched(state, &filter).first() {
        format!("no stack matches {pattern:?}; correct the name, or deploy the stack first")
    } else {
        return Ok(filter);
    };
    Err(ControlError::Argument(why))
}

#[cfg(test)]
mod tests {
    use types::naming::STACK_LABEL;
    use types::{Cluster, ClusterId, Service, ServiceId, ServiceSpec};

    use super::*;
    use crate::problem::problem;

    fn state_with_preview() -> State {
        let mut spec = ServiceSpec::default();
        spec.annotations.name = "pr-7_web".into();
        spec.annotations.labels.insert(STACK_LABEL.into(), "pr-7".into());
        let cluster = Cluster {
            feature_level: types::level::NEWEST,
            ..Cluster::new(ClusterId::MIN, <_>::default())
        };
        let objects = [cluster.into(), Service::new(ServiceId::MIN, spec).into()];
        test_state::state_with(Timestamp::ZERO, objects)
    }

    #[test]
    fn a_filter_leaves_out_only_what_is_known_to_be_unwanted() {
        let state = state_with_preview();
        for (stack, is_critical_only, object, expected) in [
            ("shop", false, ("service", "pr-7_web"), false),
            ("pr-*", false, ("service", "pr-7_web"), true),
            ("pr-*", true, ("service", "pr-7_web"), false),
            ("shop", false, ("stack", "shop"), true),
            ("shop", false, ("node", "n1"), true),
            ("shop", false, ("volume", "unknown"), true),
        ] {
            let filter = Filter { stacks: vec![stack.to_owned()], is_critical_only };
            let warning = problem("kind", false, object, "");
            assert_eq!(passes(&state, &filter, &warning), expected, "{stack} {object:?}");
        }
    }

    #[test]
    fn a_filter_that_matches_no_stack_is_refused() {
        let read = |stack: &str| {
            let request = pb::AddWebhookRequest { stacks: vec![stack.into()], ..<_>::default() };
            from_request(&state_with_preview(), &request)
        };
        assert!(read("pr-*").is_ok());
        assert!(read("shpo").unwrap_err().to_string().contains("no stack matches"));
    }

    #[test]
    fn the_volume_of_an_image_belongs_to_the_stack_of_its_service() {
        let state = state_with_preview();
        let volume = types::image_volume::name("pr-7_web", 1, "/data");
        for (kind, name) in [("volume", volume.clone()), ("backup", format!("offsite/{volume}"))] {
            let problem =
                pb::Problem { object_kind: kind.into(), object_name: name, ..<_>::default() };
            assert_eq!(Vec::from_iter(context::stacks(&state, &problem)), ["pr-7"]);
        }
    }
}
