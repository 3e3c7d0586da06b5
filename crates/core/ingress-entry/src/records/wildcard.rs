//! Keeps a zone's wildcard records in effect when the cluster writes a record below them.
//!
//! A wildcard applies only to names that do not exist, and a record makes all of its ancestors
//! exist (RFC 4592). A record at `api.eu.example.org` therefore takes `*.example.org` away from
//! `eu.example.org`, and from every name below that. The cluster gives such names a *wildcard
//! alias*: a CNAME record to a name that the wildcard still covers.
//!
//! ```text
//! eu.example.org    CNAME  swarmd-wildcard.example.org
//! *.eu.example.org  CNAME  swarmd-wildcard.example.org
//! ```
//!
//! An alias follows each change of the wildcard, and its target shows who wrote it. See
//! `design/decisions/0390-preserve-wildcards-with-aliases.md`.

use std::collections::BTreeMap;

use super::intent::{NameRecords, RecordChange};

const TARGET_PREFIX: &str = "swarmd-wildcard.";

impl NameRecords {
    /// Returns whether the name has a wildcard alias.
    pub fn is_wildcard_alias(&self) -> bool {
        self.alias.as_ref().is_some_and(|target| target.starts_with(TARGET_PREFIX))
    }
}

/// A name of a zone with its ancestors, and the records that decide which wildcard covers them.
#[derive(Debug, Clone)]
pub struct Ancestry {
    zone: String,
    /// The names from the child of the zone's apex down to the name itself.
    path: Vec<String>,
    /// The records of [`Self::names`], which the caller fills in. An absent name has none.
    pub records: BTreeMap<String, NameRecords>,
}

impl Ancestry {
    /// Creates the ancestry of a name. That of a wildcard ends at its parent.
    pub fn new(zone: &str, name: &str) -> Self {
        let ancestors = std::iter::successors(Some(name.trim_start_matches("*.")), |name| {
            Some(name.split_once('.')?.1)
        });
        let mut path: Vec<_> =
            ancestors.take_while(|name| name.len() > zone.len()).map(str::to_owned).collect();
        path.reverse();
        Self { zone: zone.to_owned(), path, records: BTreeMap::new() }
    }

    /// Returns the names whose records are needed.
    pub fn names(&self) -> Vec<String> {
        let wildcards = self.path.iter().chain([&self.zone]).map(|name| format!("*.{name}"));
        wildcards.chain(self.path.iter().cloned()).collect()
    }

    /// Returns the name at which other name servers take over, if there is one.
    pub fn delegation(&self) -> Option<&String> {
        self.path
            .iter()
            .find(|name| self.records.get(*name).is_some_and(|found| found.is_delegated))
    }

    fn records_at(&self, name: &str) -> Option<&NameRecords> {
        self.records.get(name).filter(|found| **found != NameRecords::default())
    }

    /// Returns a name that answers like the wildcard directly below `parent`, if there is one.
    fn target_below(&self, parent: &str) -> Option<String> {
        let wildcard = self.records_at(&format!("*.{parent}"))?;
        if wildcard.is_wildcard_alias() {
            return wildcard.alias.clone();
        }
        Some(format!("{TARGET_PREFIX}{parent}"))
    }

    /// Returns the aliases that keep all answers the same once the name exists.
    pub fn missing_aliases(&self) -> Vec<RecordChange> {
        let mut aliases = Vec::new();
        let mut target = self.target_below(&self.zone);

        for name in &self.path {
            match self.records_at(name) {
                None => aliases
                    .extend(target.clone().map(|to| RecordChange::AddAlias(name.clone(), to))),
                Some(found) if found.is_wildcard_alias() => {}
                // No wildcard above a name with records of its own applies below it.
                Some(_) => target = None,
            }

            if let Some(nearer) = self.target_below(name) {
                target = Some(nearer);
            } else if let Some(target) = &target {
                aliases.push(RecordChange::AddAlias(format!("*.{name}"), target.clone()));
            }
        }
        aliases
    }

    /// Returns the changes that hand a deleted host back to the wildcard that covered it. The names
    /// below it, if the cluster still has any, keep it in existence.
    pub fn after_deletion(mut self, host: &str, has_descendants: bool) -> Vec<RecordChange> {
        let is_gone = self
            .records
            .get(host)
            .is_none_or(|found| !found.has_other_types && found.texts.is_empty());
        if !is_gone {
            return Vec::new();
        }

        self.records.remove(host);
        if has_descendants || host.starts_with("*.") {
            return self.missing_aliases();
        }

        let below = format!("*.{host}");
        let has_alias_below = self.records_at(&below).is_some_and(NameRecords::is_wildcard_alias);
        Vec::from_iter(has_alias_below.then(|| RecordChange::SetAddresses(below, [].into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Zone = BTreeMap<String, NameRecords>;

    fn address(last: u8) -> NameRecords {
        NameRecords { addresses: [[192, 0, 2, last].into()].into(), ..NameRecords::default() }
    }

    /// Answers a query as RFC 4592 says, and follows CNAME records.
    fn resolve(zone: &Zone, name: &str) -> Option<NameRecords> {
        let exists =
            |name: &str| zone.keys().any(|key| key == name || key.ends_with(&format!(".{name}")));
        let mut encloser = name;
        while !exists(encloser) {
            encloser = encloser.split_once('.')?.1;
        }

        let owner = if encloser == name { name.to_owned() } else { format!("*.{encloser}") };
        let found = zone.get(&owner)?;
        found.alias.as_ref().map_or(Some(found.clone()), |target| resolve(zone, target))
    }

    fn ancestry(zone: &Zone, name: &str) -> Ancestry {
        let mut ancestry = Ancestry::new("z", name);
        for name in ancestry.names() {
            ancestry.records.extend(zone.get(&name).cloned().map(|found| (name, found)));
        }
        ancestry
    }

    #[test]
    fn no_record_changes_the_answer_for_a_name_that_resolves() {
        const OWNERS: [&str; 7] = ["*.z", "a.z", "*.a.z", "b.a.z", "*.b.a.z", "c.b.a.z", "x.a.z"];
        const HOSTS: [&str; 3] = ["a.z", "c.b.a.z", "b.a.z"];
        const OTHERS: [&str; 4] = ["y.z", "y.a.z", "y.b.a.z", "y.y.c.b.a.z"];

        for subset in 0..1_u8 << OWNERS.len() {
            let chosen = (0..).zip(OWNERS).filter(|(bit, _)| (subset >> bit) & 1 == 1);
            let before: Zone = chosen.map(|(bit, name)| (name.to_owned(), address(bit))).collect();

            let mut zone = before.clone();
            for host in HOSTS {
                for change in ancestry(&zone, host).missing_aliases() {
                    let RecordChange::AddAlias(name, target) = change else { panic!() };
                    let alias = NameRecords { alias: Some(target), ..NameRecords::default() };
                    assert_eq!(zone.insert(name, alias), None);
                }
                zone.insert(format!("_acme-challenge.{host}"), NameRecords::default());

                assert_eq!(ancestry(&zone, host).missing_aliases(), []);
                for name in HOSTS.iter().chain(&OTHERS) {
                    let expected = resolve(&before, name);
                    assert!(
                        expected.is_none() || resolve(&zone, name) == expected,
                        "{name} {zone:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_deleted_host_returns_to_the_wildcard() {
        let target = "swarmd-wildcard.z".to_owned();
        let alias = NameRecords { alias: Some(target.clone()), ..NameRecords::default() };
        let zone = [("*.z", address(1)), ("a.z", address(2)), ("*.a.z", alias)];
        let zone = Zone::from(zone.map(|(name, found)| (name.to_owned(), found)));
        let changes =
            |has_descendants| ancestry(&zone, "a.z").after_deletion("a.z", has_descendants);

        assert_eq!(changes(false), [RecordChange::SetAddresses("*.a.z".to_owned(), [].into())]);
        assert_eq!(changes(true), [RecordChange::AddAlias("a.z".to_owned(), target)]);
    }
}
