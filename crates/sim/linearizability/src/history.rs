//! The operations that clients observed.

use std::fmt;

/// One call of one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<I, O> {
    /// The client's ID, used only in explanations.
    pub client: u64,
    /// The call time, in any consistent unit.
    pub invoked: u64,
    /// The request.
    pub input: I,
    /// The result.
    pub outcome: Outcome<O>,
}

/// What a client knows of its call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome<O> {
    /// The call returned.
    Returned {
        /// The return time.
        at: u64,
        /// The response.
        output: O,
    },
    /// No response arrived. The call may take effect at any later time, or never.
    Unknown,
}

/// An invalid history, in which an operation returned before it was called.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed {
    /// The operation's index.
    pub at: usize,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "operation {} was answered before it was called", self.at)
    }
}

impl<I, O> Operation<I, O> {
    /// Returns the response, if there was one.
    pub fn output(&self) -> Option<&O> {
        match &self.outcome {
            Outcome::Returned { output, .. } => Some(output),
            Outcome::Unknown => None,
        }
    }

    /// Returns the time of the response.
    pub fn returned(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Returned { at, .. } => Some(*at),
            Outcome::Unknown => None,
        }
    }
}

pub(crate) fn check_form<I, O>(history: &[Operation<I, O>]) -> Result<(), Malformed> {
    let backwards = |o: &Operation<I, O>| o.returned().is_some_and(|at| at < o.invoked);
    match history.iter().position(backwards) {
        Some(at) => Err(Malformed { at }),
        None => Ok(()),
    }
}

/// The operations of one key in the order of their calls.
pub(crate) struct Calls<'a, I, O> {
    /// The operations, in the order of the original list.
    given: Vec<&'a Operation<I, O>>,
    /// Indexes into `given`, in call order.
    by_call: Vec<usize>,
}

impl<'a, I, O> Calls<'a, I, O> {
    pub(crate) fn of(operations: impl Iterator<Item = &'a Operation<I, O>>) -> Self {
        let given: Vec<_> = operations.collect();
        let mut by_call: Vec<usize> = (0..given.len()).collect();
        by_call.sort_by_key(|at| given[*at].invoked);
        Self { given, by_call }
    }

    pub(crate) fn len(&self) -> usize {
        self.given.len()
    }

    /// The operation with this number in the order of calls.
    pub(crate) fn get(&self, number: usize) -> &'a Operation<I, O> {
        self.given[self.by_call[number]]
    }

    /// Converts an operation's number in call order to its index in the original list.
    pub(crate) fn place(&self, number: usize) -> usize {
        self.by_call[number]
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &'a Operation<I, O>> {
        (0..self.len()).map(|number| self.get(number))
    }
}
