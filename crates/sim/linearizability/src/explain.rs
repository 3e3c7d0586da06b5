//! Explains a violation by the shortest non-linearizable prefix, without irrelevant reads.
//!
//! Only reads may be removed: a linearizable history stays so without a read, but not necessarily
//! without a write.

use std::fmt;

use crate::history::{Calls, Operation, Outcome};
use crate::model::Model;
use crate::search::{Longest, Search, Verdict};

/// The maximum number of operations to print in each list.
const SHOWN_MAX: usize = 12;

/// A description of a non-linearizable history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The affected key.
    pub key: String,
    /// The operations that cannot be linearized, in call order.
    pub operations: Vec<String>,
    /// The longest valid order of a prefix.
    pub explained: Vec<String>,
    /// The state after that order.
    pub state: String,
    /// The operation whose response no order explains.
    pub stuck: String,
    /// The operations that were pending at that response and are not in the order.
    pub open: Vec<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, key) = (self.operations.len(), &self.key);
        writeln!(f, "{key}: no order of {count} operations explains their answers")?;
        if self.explained.is_empty() {
            writeln!(f, "  in the beginning it is {}", self.state)?;
        } else {
            let skipped = self.explained.len().saturating_sub(SHOWN_MAX);
            writeln!(
                f,
                "  the longest order that explains a beginning has {}; it ends with",
                self.explained.len()
            )?;
            for operation in &self.explained[skipped..] {
                writeln!(f, "    {operation}")?;
            }
            writeln!(f, "  and leaves {}", self.state)?;
        }
        write!(f, "  which does not allow\n    {}", self.stuck)?;
        for operation in self.open.iter().take(SHOWN_MAX) {
            write!(f, "\n  nor does it help to place\n    {operation}")?;
        }
        Ok(())
    }
}

/// Builds the explanation for a key whose calls are already known not to be linearizable.
pub(crate) fn violation<M: Model>(
    model: &M,
    key: &M::Key,
    calls: &Calls<'_, M::Input, M::Output>,
    configurations_max: usize,
) -> Violation {
    let all: Vec<_> = calls.iter().cloned().collect();
    let minimizer = Minimizer { model, configurations_max };
    let prefix = minimizer.shortest_prefix(&all);
    let shortest = minimizer.without_reads(prefix);
    let (_, longest) = minimizer.search(&shortest);
    describe_violation(model, key, &shortest, &longest)
}

type Operations<M> = Vec<Operation<<M as Model>::Input, <M as Model>::Output>>;

struct Minimizer<'a, M: Model> {
    model: &'a M,
    configurations_max: usize,
}

impl<M: Model> Minimizer<'_, M> {
    fn search(&self, operations: &Operations<M>) -> (Verdict, Longest<M::State>) {
        let calls = Calls::of(operations.iter());
        let search = Search::new(self.model, &calls, self.configurations_max);
        let (found, longest) = search.run_to_longest();
        (found.verdict, longest)
    }

    /// Whether the operations are provably not linearizable.
    fn is_impossible(&self, operations: &Operations<M>) -> bool {
        matches!(self.search(operations).0, Verdict::Impossible)
    }

    /// Finds the shortest non-linearizable prefix by binary search. Every prefix of a linearizable
    /// history is linearizable.
    fn shortest_prefix(&self, all: &Operations<M>) -> Operations<M> {
        let mut times: Vec<u64> = all.iter().filter_map(Operation::returned).collect();
        times.sort_unstable();
        times.dedup();
        let impossible = |at: &u64| self.is_impossible(&self.until(all, *at));
        let first = times.partition_point(|at| !impossible(at));
        match times.get(first) {
            Some(at) => self.until(all, *at),
            None => all.clone(),
        }
    }

    /// Returns the history as it was known at the given time.
    fn until(&self, all: &Operations<M>, time: u64) -> Operations<M> {
        let known = |operation: &Operation<M::Input, M::Output>| {
            if operation.invoked > time {
                return None;
            }
            let answered = operation.returned().is_some_and(|at| at <= time);
            if answered {
                return Some(operation.clone());
            }
            // A read without a response constrains nothing.
            (!self.model.only_reads(&operation.input))
                .then(|| Operation { outcome: Outcome::Unknown, ..operation.clone() })
        };
        all.iter().filter_map(known).collect()
    }

    /// Removes ever smaller groups of reads, as long as the violation remains.
    fn without_reads(&self, mut operations: Operations<M>) -> Operations<M> {
        let is_read = |o: &Operation<M::Input, M::Output>| self.model.only_reads(&o.input);
        let mut chunk = operations.iter().filter(|o| is_read(o)).count();
        while chunk > 0 {
            let mut first = 0;
            loop {
                let count = operations.iter().filter(|o| is_read(o)).count();
                if first >= count {
                    break;
                }
                let fewer = leave_out(&operations, is_read, first..first + chunk);
                if self.is_impossible(&fewer) {
                    operations = fewer;
                } else {
                    first += chunk;
                }
            }
            chunk /= 2;
        }
        operations
    }
}

/// Removes a range of reads, counted among the reads only.
fn leave_out<I: Clone, O: Clone>(
    operations: &[Operation<I, O>],
    is_read: impl Fn(&Operation<I, O>) -> bool,
    numbers: std::ops::Range<usize>,
) -> Vec<Operation<I, O>> {
    let mut reads = 0;
    let kept = operations.iter().filter(|operation| {
        let number = reads;
        let read = is_read(operation);
        reads += usize::from(read);
        !(read && numbers.contains(&number))
    });
    kept.cloned().collect()
}

fn describe_violation<M: Model>(
    model: &M,
    key: &M::Key,
    operations: &Operations<M>,
    longest: &Longest<M::State>,
) -> Violation {
    let calls = Calls::of(operations.iter());
    let say = |number: usize| line(model, calls.get(number));
    let stuck_at = longest.stuck.and_then(|at| calls.get(at).returned());
    let is_open = |number: &usize| {
        Some(*number) != longest.stuck
            && !longest.order.contains(number)
            && stuck_at.is_some_and(|at| calls.get(*number).invoked <= at)
    };
    Violation {
        key: key.to_string(),
        operations: (0..calls.len()).map(say).collect(),
        explained: longest.order.iter().map(|number| say(*number)).collect(),
        state: model.describe_state(&longest.state),
        stuck: longest.stuck.map(say).unwrap_or_default(),
        open: (0..calls.len()).filter(is_open).map(say).collect(),
    }
}

fn line<M: Model>(model: &M, operation: &Operation<M::Input, M::Output>) -> String {
    let times = match operation.returned() {
        Some(at) => format!("{}..{at}", operation.invoked),
        None => format!("{}..", operation.invoked),
    };
    let description = model.describe(operation);
    format!("client {} {times}: {description}", operation.client)
}
