//! Mutes, which keep one known problem from the receivers for a limited time.

use std::time::Duration;

use cluster_state::{Action, Draft, State};
use control_base::crud;
use control_base::error::ControlError;
use types::webhook::Mute;
use types::{Cluster, Timestamp};
use wire::swarm::v1::{MuteProblemRequest, Problem};

use super::problem::{Key, key};

type Result<T> = std::result::Result<T, ControlError>;

const DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
const MUTES_MAX: usize = 100;

/// How far the clock of a manager may be behind that of the leader which stored a mute.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);

/// Returns the mutes that hold. One that a wrong clock has made too long does not.
fn active(state: &State, now: Timestamp) -> impl Iterator<Item = &Mute> {
    let all = state.cluster().into_iter().flat_map(|cluster| &cluster.mutes);
    all.filter(move |mute| {
        now < mute.until && mute.until.since(now) <= DURATION_MAX + CLOCK_TOLERANCE
    })
}

/// Returns for how long a problem stays muted. A warning that has become critical is not muted.
pub fn remaining(state: &State, problem: &Problem, now: Timestamp) -> Option<Duration> {
    let covers = |mute: &&Mute| mute.key == key(problem) && (mute.is_critical || !problem.critical);
    active(state, now).find(covers).map(|mute| mute.until.since(now))
}

/// Mutes one of the `open` problems, and returns its key.
pub fn mute(
    draft: &mut Draft,
    request: &MuteProblemRequest,
    open: &[Problem],
    now: Timestamp,
) -> Result<String> {
    let duration = Duration::from_secs(request.duration_secs);
    if duration.is_zero() || duration > DURATION_MAX {
        return Err(ControlError::Argument("a mute must last from one second to 7 days".into()));
    }

    let name = &request.problem;
    let Some(problem) = open.iter().find(|problem| Key::of(problem).is_named(name)) else {
        return Err(ControlError::Argument(format!(
            "no open problem is named {name:?}; give its kind and object, as in \"node-down n1\""
        )));
    };

    let key = key(problem);
    let mut mutes: Vec<_> =
        active(draft.state(), now).filter(|old| old.key != key).cloned().collect();
    if mutes.len() >= MUTES_MAX {
        return Err(ControlError::Argument(format!("up to {MUTES_MAX} problems can be muted")));
    }
    mutes.push(Mute { key: key.clone(), until: now.plus(duration), is_critical: problem.critical });
    store(draft, mutes)?;
    Ok(key)
}

/// Ends a mute, and returns the key of its problem.
pub fn unmute(draft: &mut Draft, name: &str, now: Timestamp) -> Result<String> {
    let mut mutes: Vec<_> = active(draft.state(), now).cloned().collect();
    let is_named = |mute: &Mute| Key::parse(&mute.key).is_some_and(|key| key.is_named(name));
    let Some(at) = mutes.iter().position(is_named) else {
        return Err(ControlError::Argument(format!("no muted problem is named {name:?}")));
    };

    let ended = mutes.remove(at);
    store(draft, mutes)?;
    Ok(ended.key)
}

fn store(draft: &mut Draft, mutes: Vec<Mute>) -> Result<()> {
    let Some(cluster) = draft.state().cluster() else { return Ok(()) };
    let changed = Cluster { mutes, ..Cluster::clone(cluster) };
    crud::run(draft, Action::Update(changed.into()))
}

#[cfg(test)]
mod tests {
    use types::ClusterId;

    use super::*;
    use crate::problem::problem;

    #[test]
    fn a_mute_covers_one_open_problem_at_its_severity_until_its_end() {
        let now = Timestamp::from_secs(1_000);
        let cluster = Cluster {
            feature_level: types::level::NEWEST,
            ..Cluster::new(ClusterId::MIN, <_>::default())
        };
        let mut draft = Draft::new(&test_state::state_with(now, [cluster.into()]), now);
        let missing = |name, critical| problem("replicas-missing", critical, ("service", name), "");
        let open = [missing("web", false), missing("db", false)];

        let mut ask = |name: &str, duration_secs| {
            let request = MuteProblemRequest { problem: name.to_owned(), duration_secs };
            mute(&mut draft, &request, &open, now).is_ok()
        };
        assert!(!ask("replicas-missing web", 0));
        assert!(!ask("replicas-missing web", u64::MAX));
        assert!(!ask("replicas-missing", 60));
        assert!(ask("replicas-missing web", 60));

        let is_muted = |problem: &Problem, secs| {
            remaining(draft.state(), problem, Timestamp::from_secs(secs)).is_some()
        };
        assert!(is_muted(&open[0], 1_059));
        assert!(!is_muted(&open[0], 1_060));
        assert!(!is_muted(&open[1], 1_000));
        assert!(!is_muted(&missing("web", true), 1_000));

        unmute(&mut draft, "replicas-missing service web", now).unwrap();
        assert_eq!(remaining(draft.state(), &open[0], now), None);
    }
}
