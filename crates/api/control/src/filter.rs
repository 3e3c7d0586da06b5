//! List filters. An object must match at least one value of every field that is set.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Record, Table};
use types::{Labels, ServiceSpec};

/// The filters that every kind of object has.
#[derive(Debug, Default)]
pub struct CommonFilters<'a> {
    /// Exact names, regardless of case.
    pub names: &'a [String],
    /// Name prefixes, regardless of case.
    pub name_prefixes: &'a [String],
    /// ID prefixes.
    pub id_prefixes: &'a [String],
    /// Labels; an empty value matches every value.
    pub labels: Option<&'a BTreeMap<String, String>>,
}

impl CommonFilters<'_> {
    /// Like [`Self::select`], but a value that is given both as a name and as an ID prefix may
    /// match as either. SwarmKit's clients look up secrets and configs that way.
    pub fn select_by_name_or_id<'t, T: Record>(&self, table: &'t Table<T>) -> Vec<&'t Arc<T>> {
        if self.names.is_empty() || self.names != self.id_prefixes {
            return self.select(table);
        }

        let mut found = Self { id_prefixes: &[], ..*self }.select(table);
        found.extend(Self { names: &[], ..*self }.select(table));
        found.sort_unstable_by_key(|row| row.id());
        found.dedup_by_key(|row| row.id());
        found
    }

    /// The objects that pass, in the order of their ids. Names and ids are looked up by index.
    pub fn select<'t, T: Record>(&self, table: &'t Table<T>) -> Vec<&'t Arc<T>> {
        let names: BTreeSet<_> = self.names.iter().map(|name| name.to_lowercase()).collect();
        let prefixes = Prefixes::new(self.name_prefixes.iter().map(|prefix| prefix.to_lowercase()));
        let ids = Prefixes::new(self.id_prefixes.iter().cloned());

        let candidates: Box<dyn Iterator<Item = &Arc<T>>> = if !names.is_empty() {
            Box::new(names.iter().flat_map(|name| table.by_name(name)))
        } else if ids.narrows() {
            Box::new(ids.iter().flat_map(|prefix| table.by_id_prefix(prefix)))
        } else if prefixes.narrows() {
            Box::new(prefixes.iter().flat_map(|prefix| table.by_name_prefix(prefix)))
        } else {
            Box::new(table.iter())
        };

        let no_labels = Labels::new();
        let mut passing: Vec<_> = candidates
            .filter(|row| {
                let labels = row.annotations().map_or(&no_labels, |a| &a.labels);
                ids.admit(|| row.id().to_string())
                    && prefixes.admit(|| row.name().to_lowercase())
                    && self.labels.is_none_or(|wanted| has_labels(labels, wanted))
            })
            .collect();

        // Only a scan of the whole table is in the order of IDs already.
        if !names.is_empty() || ids.narrows() || prefixes.narrows() {
            passing.sort_unstable_by_key(|row| row.id());
            passing.dedup_by_key(|row| row.id());
        }
        passing
    }
}

/// A sorted set of prefixes, none of which begins with another. So no object is found twice, and a
/// match costs one binary search.
pub(crate) struct Prefixes(Vec<String>);

impl Prefixes {
    pub(crate) fn new(given: impl IntoIterator<Item = String>) -> Self {
        let mut all: Vec<_> = given.into_iter().collect();
        all.sort_unstable();
        all.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        // An empty prefix matches everything, so `dedup_by` has removed all other prefixes. Drop it
        // too, because an empty list also means no filter.
        all.retain(|prefix| !prefix.is_empty());
        Self(all)
    }

    /// Returns whether the filter excludes anything.
    pub(crate) fn narrows(&self) -> bool {
        !self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &String> {
        self.0.iter()
    }

    /// Returns whether a text matches. The text is computed only if it is needed.
    pub(crate) fn admit(&self, text: impl FnOnce() -> String) -> bool {
        if !self.narrows() {
            return true;
        }
        let text = text();
        // No prefix begins with another, so only the last one that sorts up to the text can match.
        let before = &self.0[..self.0.partition_point(|prefix| *prefix <= text)];
        before.last().is_some_and(|prefix| text.starts_with(prefix))
    }
}

/// Whether no alternative is given or one of them holds.
pub fn any<T>(alternatives: &[T], holds: impl Fn(&T) -> bool) -> bool {
    alternatives.is_empty() || alternatives.iter().any(holds)
}

/// Whether all wanted labels are there; an empty value matches every value.
pub fn has_labels(labels: &Labels, wanted: &BTreeMap<String, String>) -> bool {
    wanted
        .iter()
        .all(|(key, value)| labels.get(key).is_some_and(|have| value.is_empty() || have == value))
}

/// Returns the name of a service's runtime, as filters spell it.
pub fn runtime_name(spec: &ServiceSpec) -> &str {
    match &spec.task.runtime {
        types::Runtime::Container(_) => "container",
        types::Runtime::Attachment { .. } => "attachment",
        types::Runtime::Generic { kind, .. } => kind,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn objects_must_match_one_value_of_every_field() {
        let service = |(name, id)| {
            let spec =
                ServiceSpec { annotations: types::Annotations::named(name), ..<_>::default() };
            types::Service::new(types::ServiceId::from_u128(id).unwrap(), spec).into()
        };
        let all = [("web", 1), ("Web2", 2), ("db", u128::MAX)].map(service);
        let state = test_state::state_with(types::Timestamp::from_secs(1), all);
        let found = |given: [&[&str]; 3]| {
            let [names, name_prefixes, id_prefixes] =
                &given.map(|texts| texts.iter().map(ToString::to_string).collect::<Vec<_>>());
            let filter = CommonFilters { names, name_prefixes, id_prefixes, labels: None };
            let found = filter.select(state.services());
            found.iter().map(|s| s.name()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(found([&["db", "WEB", "web"], &[], &[]]), "web db");
        assert_eq!(found([&["db", "web"], &[], &["00"]]), "web");
        assert_eq!(found([&[], &["we", "W", "wa", "web2"], &[]]), "web Web2");
        assert_eq!(found([&[], &["d", "web2"], &["0", "f"]]), "Web2 db");
        assert_eq!(found([&[], &["", "x"], &[]]), "web Web2 db");
        assert_eq!(found([&[], &[], &["web", "-"]]), "");

        for wanted in ["db", "f"] {
            let given = &[wanted.to_owned()];
            let filter = CommonFilters { names: given, id_prefixes: given, ..Default::default() };
            assert_eq!(filter.select_by_name_or_id(state.services())[0].name(), "db");
        }
    }

    #[test]
    fn an_empty_label_value_matches_every_value() {
        let have = labels(&[("tier", "front")]);
        assert!(has_labels(&have, &labels(&[("tier", "")])));
        assert!(has_labels(&have, &labels(&[("tier", "front")])));
        assert!(!has_labels(&have, &labels(&[("tier", "back")])));
        assert!(!has_labels(&have, &labels(&[("zone", "")])));
    }
}
