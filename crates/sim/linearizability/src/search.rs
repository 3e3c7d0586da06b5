//! The depth-first search for a linearization.
//!
//! The next operation can be any that was called before the earliest response among the remaining
//! ones.
//!
//! Operations with unknown outcomes can come anywhere or nowhere, which would make most searches
//! infeasible. But every valid order has an equivalent in which each of them directly precedes an
//! operation that depends on it, so only those orders are searched.

use std::collections::BTreeSet;

use crate::history::{Calls, Operation};
use crate::model::Model;
use crate::placed::Placed;

/// What a search found.
pub(crate) struct Found {
    pub(crate) verdict: Verdict,
    pub(crate) configurations: usize,
}

/// How a search ended.
pub(crate) enum Verdict {
    /// A valid order, as indexes into the original list.
    Explained(Vec<usize>),
    /// No valid order exists.
    Impossible,
    /// Too many configurations.
    GaveUp,
}

/// A search over one key.
pub(crate) struct Search<'a, M: Model> {
    model: &'a M,
    calls: &'a Calls<'a, M::Input, M::Output>,
    /// The operations with a response, in call order.
    answered: Vec<usize>,
    /// The operations without a response, in call order.
    unknown: Vec<usize>,
    /// The sorted response times, with indexes into `answered`.
    answers: Vec<(u64, usize)>,
    configurations_max: usize,
    configurations: usize,
    seen: BTreeSet<(Configuration, M::State)>,
    longest: Longest<M::State>,
}

/// The longest valid prefix found so far.
#[derive(Debug, Clone)]
pub(crate) struct Longest<S> {
    /// The operations, numbered in call order.
    pub(crate) order: Vec<usize>,
    pub(crate) state: S,
    /// The number of consecutive responses that it explains.
    pub(crate) answers: usize,
    /// The first response that it does not explain.
    pub(crate) stuck: Option<usize>,
}

/// The operations that are already part of the order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Configuration {
    answered: Placed,
    unknown: Placed,
}

/// A configuration on the search stack.
struct Frame<S> {
    placed: Configuration,
    state: S,
    /// The number of consecutive responses that are ordered.
    answers: usize,
    /// The next operation to try. Operations with a response are tried first.
    next: Next,
    /// If the last operation has an unknown outcome: its index and the state before it.
    last_unknown: Option<(usize, S)>,
}

#[derive(Clone, Copy)]
enum Next {
    Answered(usize),
    Unknown(usize),
}

impl<'a, M: Model> Search<'a, M> {
    pub(crate) fn new(
        model: &'a M,
        calls: &'a Calls<'a, M::Input, M::Output>,
        configurations_max: usize,
    ) -> Self {
        let has_answer = |number: &usize| calls.get(*number).output().is_some();
        let (answered, unknown): (Vec<_>, Vec<_>) = (0..calls.len()).partition(has_answer);
        let answer = |(at, number): (usize, &usize)| Some((calls.get(*number).returned()?, at));
        let mut answers: Vec<_> = answered.iter().enumerate().filter_map(answer).collect();
        answers.sort_unstable();
        let longest = Longest {
            order: Vec::new(),
            state: model.initial(),
            answers: 0,
            stuck: answers.first().map(|(_, at)| answered[*at]),
        };
        Self {
            model,
            calls,
            answered,
            unknown,
            answers,
            configurations_max,
            configurations: 0,
            seen: BTreeSet::new(),
            longest,
        }
    }

    /// Runs the search, and also returns the longest valid prefix.
    pub(crate) fn run_to_longest(mut self) -> (Found, Longest<M::State>) {
        let found = self.search();
        (found, self.longest)
    }

    pub(crate) fn run(mut self) -> Found {
        self.search()
    }

    fn search(&mut self) -> Found {
        let mut path = vec![Frame {
            placed: Configuration::default(),
            state: self.model.initial(),
            answers: 0,
            next: Next::Answered(0),
            last_unknown: None,
        }];
        let mut order: Vec<usize> = Vec::new();
        let verdict = loop {
            let Some(frame) = path.last_mut() else {
                break Verdict::Impossible;
            };
            if frame.answers == self.answers.len() {
                let places = order.iter().map(|number| self.calls.place(*number));
                break Verdict::Explained(places.collect());
            }
            if self.configurations > self.configurations_max {
                break Verdict::GaveUp;
            }
            match self.advance(frame) {
                Some((number, child)) => {
                    order.push(number);
                    self.record_if_longest(&child, &order);
                    path.push(child);
                }
                None => {
                    path.pop();
                    order.pop();
                }
            }
        };
        Found { verdict, configurations: self.configurations }
    }

    /// Returns the next unvisited child configuration.
    fn advance(&mut self, frame: &mut Frame<M::State>) -> Option<(usize, Frame<M::State>)> {
        let limit = self.answers[frame.answers].0;
        loop {
            match frame.next {
                Next::Answered(at) => {
                    let called = |number: &&usize| self.calls.get(**number).invoked <= limit;
                    if self.answered.get(at).filter(called).is_none() {
                        frame.next = Next::Unknown(0);
                        continue;
                    }
                    frame.next = Next::Answered(at + 1);
                    if let Some(child) = self.place_answered(frame, at) {
                        return Some((self.answered[at], child));
                    }
                }
                Next::Unknown(at) => {
                    let number = *self.unknown.get(at)?;
                    if self.calls.get(number).invoked > limit {
                        return None;
                    }
                    frame.next = Next::Unknown(at + 1);
                    if let Some(child) = self.place_unknown(frame, at) {
                        return Some((number, child));
                    }
                }
            }
        }
    }

    fn place_answered(&mut self, frame: &Frame<M::State>, at: usize) -> Option<Frame<M::State>> {
        if frame.placed.answered.contains(at) {
            return None;
        }
        let operation = self.calls.get(self.answered[at]);
        let state = self.step(&frame.state, operation)?;
        if self.is_redundant(frame, operation, &state, false) {
            return None;
        }
        let placed = Configuration {
            answered: frame.placed.answered.with(at),
            unknown: frame.placed.unknown.clone(),
        };
        self.configurations += 1;
        if !self.seen.insert((placed.clone(), state.clone())) {
            return None;
        }
        let is_placed = |(_, at): &&(u64, usize)| placed.answered.contains(*at);
        let rest = self.answers[frame.answers..].iter();
        Some(Frame {
            answers: frame.answers + rest.take_while(is_placed).count(),
            next: Next::Answered(placed.answered.first_missing()),
            placed,
            state,
            last_unknown: None,
        })
    }

    fn place_unknown(&mut self, frame: &Frame<M::State>, at: usize) -> Option<Frame<M::State>> {
        if frame.placed.unknown.contains(at) {
            return None;
        }
        let operation = self.calls.get(self.unknown[at]);
        let state = self.step(&frame.state, operation)?;
        let in_turn = frame.last_unknown.as_ref().is_some_and(|(last, _)| *last < at);
        if state == frame.state || self.is_redundant(frame, operation, &state, in_turn) {
            return None;
        }
        self.configurations += 1;
        // This configuration is not added to `seen`, so it is visited once from each parent.
        Some(Frame {
            answers: frame.answers,
            next: Next::Answered(frame.placed.answered.first_missing()),
            placed: Configuration {
                answered: frame.placed.answered.clone(),
                unknown: frame.placed.unknown.with(at),
            },
            state,
            last_unknown: Some((at, frame.state.clone())),
        })
    }

    fn step(
        &self,
        state: &M::State,
        operation: &Operation<M::Input, M::Output>,
    ) -> Option<M::State> {
        self.model.step(state, &operation.input, operation.output())
    }

    /// Whether the preceding unknown operation is unnecessary here: omitting or postponing it also
    /// leads to `after`. Two unknown operations that commute are kept in call order (`in_turn`).
    fn is_redundant(
        &self,
        frame: &Frame<M::State>,
        operation: &Operation<M::Input, M::Output>,
        after: &M::State,
        in_turn: bool,
    ) -> bool {
        let Some((last_unknown, before)) = &frame.last_unknown else {
            return false;
        };
        let Some(without) = self.step(before, operation) else {
            return false;
        };
        if without == *after {
            return true;
        }
        let last_unknown = self.calls.get(self.unknown[*last_unknown]);
        !in_turn && self.step(&without, last_unknown).as_ref() == Some(after)
    }

    fn record_if_longest(&mut self, frame: &Frame<M::State>, order: &[usize]) {
        if frame.answers > self.longest.answers {
            let next = self.answers.get(frame.answers);
            self.longest = Longest {
                order: order.to_vec(),
                state: frame.state.clone(),
                answers: frame.answers,
                stuck: next.map(|(_, at)| self.answered[*at]),
            };
        }
    }
}
