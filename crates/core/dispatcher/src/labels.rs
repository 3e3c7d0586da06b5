//! A new node gets the labels that wait for its host name in the write that makes it ready, so no
//! task is placed on it without them.

use store::{Action, Object, State, Step};
use types::{Cluster, Node, waiting_labels};

/// The step that makes the record `old` into `new`. The labels leave the cluster in the same step:
/// a host name is the node's own word, and a second node that claims it must get nothing. Of two
/// such steps in one batch the second is dropped, and planned again.
pub(crate) fn record(view: &State, old: &Node, mut new: Node) -> Step {
    let is_first_word = old.description.is_none() && new.description.is_some();
    let rest = view
        .cluster()
        .filter(|_| is_first_word)
        .and_then(|cluster| hand_over(cluster, &mut new));
    let objects = [Some(Object::from(new)), rest.map(Object::from)];
    Step::together(objects.into_iter().flatten().map(Action::Update))
}

/// The cluster without the labels that the node got, if it got any.
fn hand_over(cluster: &Cluster, node: &mut Node) -> Option<Cluster> {
    let waiting = waiting_labels::of(&cluster.spec.annotations.labels, node.hostname());
    if waiting.is_empty() {
        return None;
    }
    let mut rest = cluster.clone();
    for (key, value) in waiting {
        let stored = waiting_labels::key(node.hostname(), &key);
        rest.spec.annotations.labels.remove(&stored);
        node.spec.annotations.labels.entry(key).or_insert(value);
    }
    Some(rest)
}
