//! The extra steps of [`Mix::Volumes`](super::scenario::Mix::Volumes).
//!
//! An ordinary seed seldom moves or restores a volume. These steps keep a few services with
//! pinned data deployed, and operate on their volumes throughout the run.

use crate::script::params::{Params, SEC};
use crate::script::rng::Rng;
use crate::script::schedule::{Act, Step};

/// A volume of its own, one for each slot, one that replicas share, and two that must stay
/// together because one service mounts both.
const SERVICES: [&str; 5] = [
    "db replicas=1 image=stable volume=rows",
    "shards replicas=2 image=stable volume=shard-{{.Task.Slot}}",
    "uploads replicas=2 image=stable one-copy=files",
    "indexer replicas=1 image=stubborn one-copy=files one-copy=index",
    "export job=2 image=oneshot volume=rows",
];

/// An action is listed twice to make it twice as likely.
const ACTIONS: [Act; 9] = [
    Act::MoveVolume,
    Act::MoveVolume,
    Act::MoveVolume,
    Act::BackUpVolume,
    Act::BackUpVolume,
    Act::RestoreVolume,
    Act::RestoreVolume,
    Act::Service,
    Act::Heal,
];

/// Adjusts a seed's parameters so that a volume has another node to move to.
pub(crate) fn adjust(params: &mut Params) {
    params.agents = params.agents.max(3);
}

/// Generates the steps.
pub(crate) fn steps(rng: &mut Rng, params: &Params) -> Vec<Step> {
    let pause_max = rng.one_of(&[2 * SEC, 5 * SEC, 15 * SEC]);
    let mut steps = Vec::new();

    let mut at = 2 * SEC;
    while at < params.chaos {
        let act = rng.one_of(&ACTIONS);
        let mut step = Step { at, act, who: 0, ms: 0, how: 0, text: String::new() };
        if act == Act::Service {
            step.text = rng.one_of(&SERVICES).to_owned();
        } else {
            step.who = rng.under(64);
            step.how = rng.under(1 << 16);
        }

        steps.push(step);
        at += rng.between(0, pause_max);
    }

    steps
}
