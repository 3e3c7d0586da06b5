//! A persistent table: objects by id and by name.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use smol_str::{SmolStr, StrExt};
use types::Meta;
use types::id::ID_LEN;

use crate::error::ApplyError;
use crate::record::Record;

/// Objects of one kind. Cloning is O(1), and later changes do not affect a clone.
#[derive(Debug, Clone, PartialEq)]
pub struct Table<T: Record> {
    rows: OrdMap<T::Id, Arc<T>>,
    /// The name index. A change clones the neighbouring keys in the tree, which `SmolStr` does
    /// without allocating.
    names: OrdSet<(SmolStr, T::Id)>,
}

impl<T: Record> Default for Table<T> {
    fn default() -> Self {
        Self { rows: OrdMap::new(), names: OrdSet::new() }
    }
}

impl<T: Record> Table<T> {
    /// Returns the object with this ID.
    pub fn get(&self, id: T::Id) -> Option<&Arc<T>> {
        self.rows.get(&id)
    }

    /// Returns whether an object has this ID.
    pub fn contains(&self, id: T::Id) -> bool {
        self.rows.contains_key(&id)
    }

    /// All objects in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.rows.values()
    }

    /// The objects after `id` in the order of their ids, for paging.
    pub fn iter_after(&self, id: Option<T::Id>) -> impl Iterator<Item = &Arc<T>> {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = id.map_or(Unbounded, Excluded);
        self.rows.range((from, Unbounded)).map(|(_, row)| row)
    }

    /// Returns the number of objects.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Objects of exactly this name, regardless of case; at most one where names are unique.
    pub fn by_name(&self, name: &str) -> impl Iterator<Item = &Arc<T>> {
        let ids = self.ids_named(name, |name, key| name == key);
        ids.filter_map(|id| self.get(id))
    }

    /// Returns the objects whose name starts with `prefix`, ignoring case.
    pub fn by_name_prefix(&self, prefix: &str) -> impl Iterator<Item = &Arc<T>> {
        let ids = self.ids_named(prefix, |name, key| name.starts_with(key));
        ids.filter_map(|id| self.get(id))
    }

    /// Returns the objects whose ID, as text, starts with `prefix`.
    pub fn by_id_prefix(&self, prefix: &str) -> impl Iterator<Item = &Arc<T>> {
        let bounds = id_bounds::<T>(prefix);
        bounds.into_iter().flat_map(|(low, high)| self.rows.range(low..=high).map(|(_, row)| row))
    }

    /// Scans the name index from `from`, and yields IDs while their names match.
    fn ids_named(
        &self,
        from: &str,
        matches: fn(&str, &str) -> bool,
    ) -> impl Iterator<Item = T::Id> + use<'_, T> {
        let key = fold_case(from);
        let low = T::id_from_u128(1).map(|min| (key.clone(), min));
        low.into_iter()
            .flat_map(|low| self.names.range(low..))
            .take_while(move |(name, _)| matches(name, &key))
            .map(|(_, id)| *id)
    }

    /// Adds an object and sets its metadata. An error leaves the table partly changed.
    ///
    /// It inserts before it checks for duplicates. Inserting copies the path in each tree in one
    /// pass, whereas a search would take a cache miss at every level.
    pub(crate) fn create(&mut self, mut row: T, stamp: Meta) -> Result<Arc<T>, ApplyError> {
        let id = row.id();
        *row.meta_mut() = stamp;
        let row = Arc::new(row);
        if self.rows.insert(id, row.clone()).is_some() {
            return Err(ApplyError::Exists { kind: T::KIND, id: id.to_string() });
        }
        self.index(&row);
        self.check_name(&row)?;
        Ok(row)
    }

    /// Replaces an object, if `row` has the stored version.
    pub(crate) fn update(&mut self, row: T, stamp: Meta) -> Result<Replaced<T>, ApplyError> {
        let (have, given) = (self.expect(row.id())?.meta().version, row.meta().version);
        if have != given {
            let id = row.id().to_string();
            return Err(ApplyError::Stale { kind: T::KIND, id, have, given });
        }
        self.check_name(&row)?;
        self.change(row.id(), stamp, |_| Ok(row))
    }

    /// Edits an object without a version check, and leaves it unchanged if `edit` fails. This is
    /// the hot path for tasks, so it traverses the tree only once.
    pub(crate) fn change(
        &mut self,
        id: T::Id,
        stamp: Meta,
        edit: impl FnOnce(&T) -> Result<T, ApplyError>,
    ) -> Result<Replaced<T>, ApplyError> {
        let Some(row) = self.rows.get_mut(&id) else {
            return Err(not_found::<T>(id));
        };
        let mut new = edit(row)?;
        assert!(new.id() == id, "an object keeps its id");
        assert!(stamp.version >= row.meta().version, "versions never fall");
        *new.meta_mut() = Meta { created_at: row.meta().created_at, ..stamp };
        let new = Arc::new(new);
        let old = std::mem::replace(row, new.clone());
        if index_differs(old.as_ref(), new.as_ref()) {
            self.unindex(&old);
            self.index(&new);
        }
        Ok(Replaced { old, new })
    }

    /// Removes an object.
    pub(crate) fn remove(&mut self, id: T::Id) -> Result<Arc<T>, ApplyError> {
        let old = self.rows.remove(&id).ok_or_else(|| not_found::<T>(id))?;
        self.unindex(&old);
        Ok(old)
    }

    /// Inserts an object from a snapshot, keeping its metadata.
    pub(crate) fn load(&mut self, row: Arc<T>) {
        debug_assert!(!self.contains(row.id()), "an object is loaded once");
        self.index(&row);
        self.rows.insert(row.id(), row);
    }

    /// Returns a table with `edit` applied to each object. `edit` must keep the ID and the name.
    ///
    /// `earlier` is the input and the output of a previous call with the same `edit`. Only objects
    /// that have changed since then are edited again.
    pub(crate) fn map(
        &self,
        earlier: (&Self, &Self),
        mut edit: impl FnMut(&Arc<T>) -> Arc<T>,
    ) -> Self
    where
        T: PartialEq,
    {
        let (source, mapped) = earlier;
        let mut rows = mapped.rows.clone();
        for difference in source.rows.diff(&self.rows) {
            match difference {
                DiffItem::Remove(id, _) => rows.remove(id),
                DiffItem::Add(id, row) | DiffItem::Update { new: (id, row), .. } => {
                    let new = edit(row);
                    assert!(new.id() == *id, "an object keeps its id");
                    assert!(!index_differs(&**row, &*new), "an object keeps its name");
                    rows.insert(*id, new)
                }
            };
        }

        Self { rows, names: self.names.clone() }
    }

    /// Returns the object with this ID, or [`ApplyError::NotFound`].
    pub(crate) fn expect(&self, id: T::Id) -> Result<&Arc<T>, ApplyError> {
        self.rows.get(&id).ok_or_else(|| not_found::<T>(id))
    }

    fn check_name(&self, row: &T) -> Result<(), ApplyError> {
        if !T::UNIQUE_NAME || row.name().is_empty() {
            return Ok(());
        }
        let mut holders = self.ids_named(row.name(), |name, key| name == key);
        match holders.find(|id| *id != row.id()) {
            Some(other) => Err(ApplyError::NameTaken {
                kind: T::KIND,
                name: row.name().to_owned(),
                by: other.to_string(),
            }),
            None => Ok(()),
        }
    }

    fn index(&mut self, row: &T) {
        if !row.name().is_empty() {
            self.names.insert((fold_case(row.name()), row.id()));
        }
    }

    fn unindex(&mut self, row: &T) {
        if !row.name().is_empty() {
            let before = self.names.remove(&(fold_case(row.name()), row.id()));
            assert!(before.is_some(), "an object with a name is found by it");
        }
    }
}

/// Folds the case of a name for comparison.
fn fold_case(name: &str) -> SmolStr {
    if name.is_ascii() {
        name.to_ascii_lowercase_smolstr()
    } else {
        // Convert the whole string, because the lower case of a sigma depends on its position.
        name.to_lowercase().into()
    }
}

fn not_found<T: Record>(id: T::Id) -> ApplyError {
    ApplyError::NotFound { kind: T::KIND, id: id.to_string() }
}

/// An object before and after an update.
pub(crate) struct Replaced<T> {
    pub(crate) old: Arc<T>,
    pub(crate) new: Arc<T>,
}

fn index_differs<T: Record>(old: &T, new: &T) -> bool {
    old.name() != new.name()
}

/// Smallest and largest id whose text begins with `prefix`; `None` if no id can.
fn id_bounds<T: Record>(prefix: &str) -> Option<(T::Id, T::Id)> {
    if prefix.len() > ID_LEN {
        return None;
    }

    let pad_with = |filler: char| -> Option<u128> {
        let mut value = 0u128;
        let padding = std::iter::repeat_n(filler, ID_LEN - prefix.len());
        for c in prefix.chars().chain(padding) {
            let digit = match c {
                '0'..='9' | 'a'..='z' => u128::from(c.to_digit(36)?),
                _ => return None,
            };
            // Saturate, because padding with `z` can exceed the range of IDs.
            value = value.saturating_mul(36).saturating_add(digit);
        }
        Some(value)
    };

    Some((T::id_from_u128(pad_with('0')?.max(1))?, T::id_from_u128(pad_with('z')?)?))
}
