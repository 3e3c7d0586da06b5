//! The steps that pause all machines at once in some seeds, as their common hypervisor would.

use crate::script::params::{Params, SEC};
use crate::script::rng::Rng;
use crate::script::schedule::{Act, Step};

/// Generates the steps, or none for most seeds.
pub(crate) fn from_seed(rng: &mut Rng, params: &Params) -> Vec<Step> {
    let mut steps = Vec::new();
    if !rng.chance(2_500) {
        return steps;
    }

    let mut at = rng.between(10 * SEC, 40 * SEC);
    while at < params.chaos {
        // Pauses that end near the heartbeat deadlines are the hardest to notice.
        let longest = rng.one_of(&[7_000, 20_000]);
        let ms = rng.between(2_000, longest);
        steps.push(Step { at, act: Act::PauseAll, who: 0, ms, how: 0, text: String::new() });
        at += rng.between(10 * SEC, 60 * SEC);
    }
    steps
}
