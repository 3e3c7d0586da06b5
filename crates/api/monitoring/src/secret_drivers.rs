//! Finds the stored secrets that have a driver, which no new secret can have.

use cluster_state::State;
use wire::swarm::v1::Problem;

use crate::problem::problem;

/// Reports the secrets with a driver.
pub(crate) fn secrets_with_drivers(state: &State) -> impl Iterator<Item = Problem> {
    let secrets = state.secrets().iter();
    secrets.filter(|s| s.spec.driver.is_some()).map(|secret| {
        let name = &secret.spec.annotations.name;
        let text = format!(
            "secret {name} has a driver, which is not supported, so tasks get an empty file\n\
             hint: create a secret from a file, move the services to it, and remove {name}"
        );
        problem("secret-driver", false, ("secret", name), &text)
    })
}
