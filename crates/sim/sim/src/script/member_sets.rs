//! The steps that keep member sets deployed in some seeds. The ordinary steps then update, scale
//! and drain them like any other service.

use crate::script::params::{Params, SEC};
use crate::script::rng::Rng;
use crate::script::schedule::{Act, Step};

/// The replicas of one service, and a service for each member.
const SETS: [&[&str]; 2] = [
    &["quorum replicas=3 members=true volume=votes"],
    &["peer1 members=peers volume=log1", "peer2 members=peers volume=log2", "peer3 members=peers"],
];

/// Generates the steps, or none for most seeds.
pub(crate) fn from_seed(rng: &mut Rng, params: &Params) -> Vec<Step> {
    let mut steps = Vec::new();
    if params.agents < 3 || !rng.chance(2_500) {
        return steps;
    }

    let services = rng.one_of(&SETS);
    let mut at = 5 * SEC;
    while at < params.chaos {
        let image = rng.one_of(&["stable", "stable", "stable", "slow", "crash"]);
        for service in services {
            let text = format!("{service} image={image} env={at}");
            steps.push(Step { at, act: Act::Service, who: 0, ms: 0, how: 0, text });
            // A service's ID is derived from the time of its step.
            at += SEC / 1_000;
        }
        at += rng.between(5 * SEC, 60 * SEC);
    }
    steps
}
