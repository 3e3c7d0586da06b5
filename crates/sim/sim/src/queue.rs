//! The event queue, ordered by time and then by insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A priority queue that sorts only small keys, and leaves the items in place.
pub(crate) struct Queue<T> {
    /// The time, sequence number and index of each item.
    order: BinaryHeap<Reverse<(u64, u64, usize)>>,
    items: Vec<Option<T>>,
    free: Vec<usize>,
    count: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { order: BinaryHeap::new(), items: Vec::new(), free: Vec::new(), count: 0 }
    }
}

impl<T> Queue<T> {
    /// Returns the number of items ever pushed.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn push(&mut self, at: u64, item: T) {
        self.count += 1;
        let place = self.free.pop().unwrap_or(self.items.len());
        match self.items.get_mut(place) {
            Some(free) => *free = Some(item),
            None => self.items.push(Some(item)),
        }
        self.order.push(Reverse((at, self.count, place)));
    }

    /// Removes the next item, unless its time is after `end`.
    pub(crate) fn pop_until(&mut self, end: u64) -> Option<(u64, T)> {
        let Reverse((at, _, place)) = *self.order.peek()?;
        if at > end {
            return None;
        }
        self.order.pop();
        self.free.push(place);
        self.items[place].take().map(|item| (at, item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_by_time_then_insertion() {
        let mut queue = Queue::default();
        for (at, item) in [(5, 'd'), (3, 'a'), (5, 'e'), (3, 'b'), (4, 'c'), (9, 'f')] {
            queue.push(at, item);
        }
        let next = |queue: &mut Queue<char>| queue.pop_until(5);
        assert_eq!(next(&mut queue), Some((3, 'a')));
        queue.push(3, 'x');
        let rest: String = std::iter::from_fn(|| next(&mut queue)).map(|t| t.1).collect();
        assert_eq!(rest, "bxcde");
        assert_eq!((queue.count(), queue.pop_until(9)), (7, Some((9, 'f'))));
    }
}
