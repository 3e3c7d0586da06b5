//! A keyed timer queue, ordered by deadline. The caller supplies the current time.

use std::collections::{BTreeMap, BTreeSet};

use crate::Timestamp;

/// A queue with at most one timer per key.
#[derive(Debug, Clone)]
pub struct Timers<K> {
    due: BTreeSet<(Timestamp, K)>,
    of: BTreeMap<K, Timestamp>,
}

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self { due: BTreeSet::new(), of: BTreeMap::new() }
    }
}

impl<K: Ord + Copy> Timers<K> {
    /// Sets or replaces the timer of a key. `None` clears it.
    pub fn set(&mut self, key: K, at: impl Into<Option<Timestamp>>) {
        let at = at.into();
        let old = match at {
            Some(at) => self.of.insert(key, at),
            None => self.of.remove(&key),
        };
        if let Some(old) = old {
            self.due.remove(&(old, key));
        }
        if let Some(at) = at {
            self.due.insert((at, key));
        }
    }

    /// Sets the timer of a key unless it is already set.
    pub fn set_once(&mut self, key: K, at: Timestamp) {
        if !self.of.contains_key(&key) {
            self.set(key, at);
        }
    }

    /// Clears the timer of a key.
    pub fn clear(&mut self, key: K) {
        self.set(key, None::<Timestamp>);
    }

    /// Clears the timers of consecutive keys, starting at `first`, while `belongs` holds.
    pub fn clear_while(&mut self, first: K, belongs: impl Fn(&K) -> bool) {
        let keys = self.of.range(first..).map(|(key, _)| *key);
        let own: Vec<K> = keys.take_while(belongs).collect();
        own.into_iter().for_each(|key| self.clear(key));
    }

    /// Returns the earliest deadline.
    pub fn next(&self) -> Option<Timestamp> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Removes the earliest expired timer and returns its key.
    pub fn pop(&mut self, now: Timestamp) -> Option<K> {
        let (at, key) = *self.due.first()?;
        if at > now {
            return None;
        }
        self.clear(key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Timestamp {
        Timestamp::from_secs(secs)
    }

    #[test]
    fn set_replaces_the_timer() {
        let (mut timers, slot) = (Timers::default(), (1, Some(1)));
        timers.set(slot, at(5));
        timers.set(slot, at(9));
        assert_eq!(timers.pop(at(8)), None);
        assert_eq!(timers.pop(at(9)), Some(slot));
        timers.set(slot, at(12));
        timers.clear(slot);
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn clear_while_keeps_other_timers() {
        let mut timers = Timers::default();
        let others = [(1, Some(7)), (3, None)];
        for place in [(2, None), (2, Some(1)), others[0], others[1]] {
            timers.set(place, at(5));
        }
        timers.clear_while((2, None), |(service, _)| *service == 2);
        let expired: Vec<_> = std::iter::from_fn(|| timers.pop(at(5))).collect();
        assert_eq!(expired, others);
    }

    #[test]
    fn set_once_keeps_an_existing_timer() {
        let mut timers = Timers::default();
        timers.set_once(1, at(5));
        timers.set_once(1, at(9));
        assert_eq!(timers.next(), Some(at(5)));
        assert_eq!(timers.pop(at(5)), Some(1));
        timers.set_once(1, at(9));
        assert_eq!(timers.next(), Some(at(9)));
    }
}
