//! Removes what a reader may not see from the errors of tasks, updates, backups and events.
//!
//! Engines quote commands and mount options in forms that cannot be predicted, so replacing the
//! hidden values is not enough. Of a node's error, only a known opening is shown.

use cluster_state::State;
use types::task::{DEADLINE_EXCEEDED, DISPLACED, EVICTED, LEFT_IMPAIRED_NODE};
use types::{Task, TaskState, message};
use wire::swarm::v1::Event;

use super::Principal;
use super::mask::HIDDEN;

/// The openings of errors that quote nothing hidden before their first colon and space.
const PUBLIC_OPENINGS: [&str; 21] = [
    message::NON_ZERO_EXIT,
    message::OUT_OF_MEMORY,
    message::UNHEALTHY,
    message::STOPPED,
    message::STOPPED_FOR_DISK,
    message::REFUSED_FOR_DISK,
    message::REFUSED_AFTER_FULL_DISK,
    message::INTERRUPTED,
    message::LOST,
    message::VANISHED,
    message::OWNER_ENDED,
    message::WAITS_FOR_OWNER,
    message::PULL_FAILED,
    message::PULL_STALLED,
    message::LOAD_FAILED,
    "cannot fetch the image",
    "pull access denied",
    DISPLACED,
    EVICTED,
    LEFT_IMPAIRED_NODE,
    DEADLINE_EXCEEDED,
];

/// Returns the part of a node's error that everybody may see.
fn public_part(error: &str) -> &str {
    match PUBLIC_OPENINGS.iter().find(|opening| error.starts_with(**opening)) {
        Some(opening) => {
            let end = error[opening.len()..].find(": ");
            end.map_or(error, |end| &error[..opening.len() + end])
        }
        None if error.is_empty() => error,
        None => HIDDEN,
    }
}

/// Masks a manager's message, which may quote the error of a task as `… is STATE: ERROR`.
///
/// The quoted task belongs to the message's own service, or to the dependency that is named before
/// it. `owns` tells whether the reader owns a service.
pub(super) fn message(text: &str, mut is_own: bool, owns: impl Fn(&str) -> bool) -> String {
    let mut start = 0;
    for (colon, _) in text.match_indices(": ") {
        let clause = &text[start..colon];
        let rest = colon + ": ".len();
        start = rest;
        if let Some((_, named)) = clause.split_once(message::WAITS_FOR_SERVICE) {
            is_own = owns(named.split(' ').next().unwrap_or_default());
        }

        // Until a task is assigned, its error comes from a manager, not from a node.
        let state = message::parse_quoted_state(clause);
        if !is_own && state.is_some_and(|state| state > TaskState::Pending) {
            return format!("{}{}", &text[..rest], public_part(&text[rest..]));
        }
    }
    text.to_owned()
}

/// Masks the error of a task.
pub(super) fn of_task(task: &Task, is_own: bool, owns: impl Fn(&str) -> bool) -> String {
    if is_own || task.status.state <= TaskState::Pending {
        message(&task.status.err, is_own, owns)
    } else {
        public_part(&task.status.err).to_owned()
    }
}

/// Returns the part of a task's error that everybody may see.
pub fn public_error(task: &Task) -> String {
    of_task(task, false, |_| false)
}

/// Hides the location of a backup target, and the parts of it that restic's errors quote.
pub fn without_location(text: &str, location: &str) -> String {
    let url = location.strip_prefix("s3:").unwrap_or(location);
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let (authority, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);

    // Longer parts come first, because they contain the shorter ones.
    [location, url, address, authority, host, path]
        .into_iter()
        .filter(|part| part.len() > 1)
        .fold(text.to_owned(), |text, part| text.replace(part, HIDDEN))
}

/// Removes from an event what a viewer or a deployer may not see.
pub fn mask_event(event: &mut Event, state: &State, principal: &Principal) {
    // The event may be about an earlier service of the same name.
    let owns = |name: &str| {
        state.services().by_name(name).any(|service| {
            service.meta.created_at.0 <= event.at_ns
                && principal.require_service(state, service).is_ok()
        })
    };
    let is_own = owns(&event.service);

    let text = &event.message;
    let masked = match (event.kind.as_str(), event.action.as_str()) {
        ("task", "started") => return,
        ("task", action) if action != "waiting" && !is_own => public_part(text).to_owned(),
        ("task" | "service", _) => message(text, is_own, owns),
        // The cause may quote the output of a dump command, or the location of a target.
        (_, "failed") => text.split(": ").next().unwrap_or_default().to_owned(),
        _ => return,
    };
    event.message = masked;
}
