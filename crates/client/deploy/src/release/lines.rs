//! Decides when the line of each service is printed.

use wire::swarm::v1::{Release, ReleaseService, ReleaseServiceState};

/// What a command prints when its release reaches a service.
#[derive(Debug)]
pub struct Line {
    /// The name of the service.
    pub service: String,
    /// The line itself.
    pub text: String,
    /// Whether this command changes the service. The release cannot tell, because it also counts
    /// the changes of a release that it supersedes.
    pub is_change: bool,
}

/// Removes and returns the lines of the services that the release has reached.
pub(super) fn take_due(lines: &mut Vec<Line>, release: &Release) -> Vec<Line> {
    let is_due = |line: &Line| {
        let mut named = release.services.iter().filter(|s| s.name == line.service);
        !named.any(is_pending)
    };

    // Hold back the lines of unchanged services until a change is due, so that they do not all
    // appear ahead of the changed ones.
    let has_changes = lines.iter().any(|line| line.is_change);
    let has_due_change = lines.iter().any(|line| line.is_change && is_due(line));
    let is_running = release.finished_at_ns == 0;
    if is_running && has_changes && !has_due_change {
        return Vec::new();
    }

    lines.extract_if(.., |line| is_due(line)).collect()
}

/// Returns whether the change of a service has not been made.
pub(super) fn is_pending(service: &ReleaseService) -> bool {
    service.state() == ReleaseServiceState::Waiting || is_rejected(service)
}

pub(super) fn is_rejected(service: &ReleaseService) -> bool {
    service.error.starts_with(types::message::CHANGE_REJECTED)
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::ReleaseAction;

    use super::*;

    #[test]
    fn a_service_from_a_superseded_release_waits_for_the_first_change() {
        let line = |name: &str, is_change| Line {
            service: name.to_owned(),
            text: name.to_owned(),
            is_change,
        };
        let mut lines = vec![line("a", true), line("b", false)];
        let mut due = |state_of_a: ReleaseServiceState| {
            let service = |name: &str, state: ReleaseServiceState| ReleaseService {
                name: name.to_owned(),
                action: ReleaseAction::Update.into(),
                state: state.into(),
                ..<_>::default()
            };
            let carried = service("b", ReleaseServiceState::Deploying);
            let release =
                Release { services: vec![service("a", state_of_a), carried], ..<_>::default() };
            let due = take_due(&mut lines, &release).into_iter();
            due.map(|line| line.text).collect::<String>()
        };
        assert_eq!(due(ReleaseServiceState::Waiting), "");
        assert_eq!(due(ReleaseServiceState::Deploying), "ab");
        assert_eq!(due(ReleaseServiceState::Deployed), "");
    }
}
