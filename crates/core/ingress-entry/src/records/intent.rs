//! Decides from the records of one name whether it is ours, and what to write.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

const MARK_PREFIX: &str = "swarmd cluster=";

/// The records of one name that concern the cluster. It never touches other types.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NameRecords {
    /// The values of the A and AAAA records.
    pub addresses: BTreeSet<IpAddr>,
    /// The target of the CNAME record, without a final dot.
    pub alias: Option<String>,
    /// The values of the TXT records.
    pub texts: BTreeSet<String>,
    /// Whether it is known to have records of other types.
    pub has_other_types: bool,
    /// Whether it has NS records. Below the apex, they hand it to other name servers.
    pub is_delegated: bool,
}

impl NameRecords {
    /// Lists the records that direct visitors, such as `A 192.0.2.1`.
    pub fn describe(&self) -> Vec<String> {
        let addresses = self.addresses.iter().map(|address| match address {
            IpAddr::V4(_) => format!("A {address}"),
            IpAddr::V6(_) => format!("AAAA {address}"),
        });
        let alias = self.alias.iter().map(|target| format!("CNAME {target}"));
        addresses.chain(alias).collect()
    }
}

/// One idempotent change of a zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordChange {
    /// Replaces all A, AAAA and CNAME records of a name. It states the whole set, because the
    /// removals of two leaders could add up to an empty one.
    SetAddresses(String, BTreeSet<IpAddr>),
    /// Adds a value to the TXT records of a name.
    AddText(String, String),
    /// Removes a value from the TXT records of a name.
    RemoveText(String, String),
    /// Gives a name without records a CNAME record with this target.
    AddAlias(String, String),
}

impl RecordChange {
    /// Returns the name whose records change.
    pub fn name(&self) -> &str {
        let (Self::SetAddresses(name, _)
        | Self::AddText(name, _)
        | Self::RemoveText(name, _)
        | Self::AddAlias(name, _)) = self;
        name
    }
}

/// The TXT value that says which cluster manages a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    /// The ID of the cluster. A restored copy has the same.
    pub cluster: String,
    /// The epoch of the zone, which is higher in a copy that an operator has resumed.
    pub epoch: u64,
}

impl Mark {
    /// Returns whether a TXT value is a mark that forbids this one's cluster to write.
    fn yields_to(&self, text: &str) -> bool {
        let Some(rest) = text.strip_prefix(MARK_PREFIX) else {
            return false;
        };
        let epoch = rest.strip_prefix(&self.cluster);
        let epoch = epoch.and_then(|rest| rest.strip_prefix(" epoch=")?.parse::<u64>().ok());
        epoch.is_none_or(|epoch| epoch > self.epoch)
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{MARK_PREFIX}{} epoch={}", self.cluster, self.epoch)
    }
}

/// Returns the name that holds the mark of a host. It is not the host itself, where a CNAME would
/// conflict with it, and where a wildcard would repeat it for other names.
pub fn mark_name(host: &str) -> String {
    match host.strip_prefix("*.") {
        Some(parent) => format!("_swarmd-wildcard.{parent}"),
        None => format!("_swarmd.{host}"),
    }
}

/// What a name should become.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// It has exactly these addresses, of which there is at least one.
    Publish(BTreeSet<IpAddr>),
    /// It has no addresses and no mark, because no route uses it any more.
    Delete,
}

/// What the leader wants for one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Intent {
    /// The host.
    pub host: String,
    /// What its name should become.
    pub goal: Goal,
    /// The cluster's mark.
    pub mark: Mark,
    /// Whether foreign records may be replaced.
    pub is_adopting: bool,
    /// Whether the name was ours when it was last read.
    pub was_ours: bool,
    /// Whether a route has the host.
    pub is_routed: bool,
    /// Whether the cluster manages names below the host. It is only set for a deletion.
    pub has_descendants: bool,
    /// The reason to store if the name is written.
    pub reason: String,
}

/// What to do about a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing, because the goal is reached.
    Reached,
    /// Nothing, because the name belongs to somebody else. The text tells the operator.
    Foreign(String),
    /// Nothing, because the name lost its route before the cluster wrote it.
    Unused,
    /// These changes, in this order, stopping at the first failure.
    Write(Vec<RecordChange>),
}

impl Intent {
    /// Compares the goal with the records at the host and at its [`mark_name`].
    pub fn verdict(&self, at_host: &NameRecords, at_mark: &NameRecords) -> Verdict {
        let marks: Vec<_> =
            at_mark.texts.iter().filter(|text| text.starts_with(MARK_PREFIX)).collect();
        let conflict = self.conflict(at_host, &marks);
        let remove = |text: &String| RecordChange::RemoveText(mark_name(&self.host), text.clone());
        let set = |addresses| RecordChange::SetAddresses(self.host.clone(), addresses);

        let wanted = match &self.goal {
            Goal::Publish(wanted) => wanted,
            Goal::Delete if conflict.is_some() || marks.is_empty() => return Verdict::Reached,
            // The mark goes last, so that an interrupted deletion is completed later.
            Goal::Delete => {
                let changes = [set(BTreeSet::new())].into_iter();
                return Verdict::Write(changes.chain(marks.into_iter().map(remove)).collect());
            }
        };

        if !self.is_routed && !self.was_ours && (conflict.is_some() || marks.is_empty()) {
            return Verdict::Unused;
        }
        if at_mark.alias.is_some() {
            let name = mark_name(&self.host);
            return Verdict::Foreign(format!("{name} has a CNAME record; delete it"));
        }
        if !self.is_adopting {
            if let Some(conflict) = conflict {
                return Verdict::Foreign(format!(
                    "{conflict}; to take the name over, run `swarmctl ingress dns adopt {}`",
                    self.host
                ));
            }
            if at_host.addresses == *wanted {
                return Verdict::Reached;
            }
        }

        // The mark goes first, so that the cluster's own addresses never look foreign.
        let own_mark = self.mark.to_string();
        let is_marked = marks.contains(&&own_mark);
        let stale = marks.into_iter().filter(|text| **text != own_mark).map(remove);
        let add =
            (!is_marked).then(|| RecordChange::AddText(mark_name(&self.host), own_mark.clone()));
        let changes = add.into_iter().chain(stale).chain([set(wanted.clone())]);
        Verdict::Write(changes.collect())
    }

    fn conflict(&self, at_host: &NameRecords, marks: &[&String]) -> Option<String> {
        if let Some(other) = marks.iter().find(|text| self.mark.yields_to(text)) {
            let owner = if other.contains(&self.mark.cluster) {
                "a restored copy of this cluster"
            } else {
                "another cluster"
            };
            return Some(format!("{owner} manages the name"));
        }
        if at_host.is_wildcard_alias() {
            return None;
        }

        // The cluster writes no other CNAME, so one is foreign even beside the cluster's mark.
        let is_foreign = at_host.alias.is_some() || marks.is_empty();
        let first = at_host.describe().into_iter().next();
        let first = first.filter(|_| is_foreign)?;
        Some(format!("the cluster did not create the record {first}"))
    }
}
