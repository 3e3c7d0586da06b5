//! Computes and applies differences between persistent maps.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// Inserts a value, or removes the key for `None`. Returns whether the map changed.
pub(crate) fn put<K: Ord + Clone, V: Clone + PartialEq>(
    map: &mut OrdMap<K, V>,
    key: K,
    value: Option<V>,
) -> bool {
    if map.get(&key) == value.as_ref() {
        return false;
    }
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    true
}

/// Returns the entries that turn `old` into `new`. `None` marks a removal.
pub(crate) fn differences<K: Ord + Clone, V: Clone + PartialEq>(
    old: &OrdMap<K, V>,
    new: &OrdMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let difference = |difference: DiffItem<'_, '_, K, V>| match difference {
        DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => {
            (key.clone(), Some(value.clone()))
        }
        DiffItem::Remove(key, _) => (key.clone(), None),
    };
    old.diff(new).map(difference).collect()
}
