//! A set of names that can be taken, released and listed.
//!
//! A list reads all names atomically, so the whole set is one key.

use std::collections::BTreeSet;

use crate::{Model, Operation};

/// An initially empty set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Names;

/// A request to the set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NamesInput {
    /// Adds a name that is absent.
    Take(String),
    /// Removes a name that is present.
    Release(String),
    /// Lists all names.
    List,
}

/// A response from the set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NamesOutput {
    /// The name was added or removed.
    Done,
    /// The name to take was already present, or the name to release was absent.
    Refused,
    /// All names.
    All(BTreeSet<String>),
}

impl Model for Names {
    type Key = &'static str;
    type Input = NamesInput;
    type Output = NamesOutput;
    type State = BTreeSet<String>;

    fn key(&self, _: &NamesInput) -> &'static str {
        "names"
    }

    fn initial(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }

    fn step(
        &self,
        state: &BTreeSet<String>,
        input: &NamesInput,
        output: Option<&NamesOutput>,
    ) -> Option<BTreeSet<String>> {
        let (name, takes) = match (input, output) {
            (NamesInput::List, Some(NamesOutput::All(all))) => {
                return (all == state).then(|| state.clone());
            }
            (NamesInput::List, _) | (_, Some(NamesOutput::All(_))) => return None,
            (NamesInput::Take(name), _) => (name, true),
            (NamesInput::Release(name), _) => (name, false),
        };
        let possible = state.contains(name) != takes;
        if output == Some(&NamesOutput::Refused) {
            return (!possible).then(|| state.clone());
        }
        let mut after = state.clone();
        let changed = if takes { after.insert(name.clone()) } else { after.remove(name) };
        changed.then_some(after)
    }

    fn only_reads(&self, input: &NamesInput) -> bool {
        matches!(input, NamesInput::List)
    }

    fn describe(&self, operation: &Operation<NamesInput, NamesOutput>) -> String {
        let asked = match &operation.input {
            NamesInput::Take(name) => format!("take {name}"),
            NamesInput::Release(name) => format!("release {name}"),
            NamesInput::List => "list".to_owned(),
        };
        let answered = match operation.output() {
            None => "unknown".to_owned(),
            Some(NamesOutput::Done) => "done".to_owned(),
            Some(NamesOutput::Refused) => "refused".to_owned(),
            Some(NamesOutput::All(all)) => self.describe_state(all),
        };
        format!("{asked}: {answered}")
    }

    fn describe_state(&self, state: &BTreeSet<String>) -> String {
        if state.is_empty() {
            return "no names".to_owned();
        }
        state.iter().cloned().collect::<Vec<_>>().join(", ")
    }
}
