//! Applies repeatable flags to a spec: first the removals, then the additions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;

use wire::api::placement_preference::Preference;
use wire::api::{NetworkAttachmentConfig, Placement, PortConfig, ServiceSpec, TaskSpec};

use super::build::container_mut;
use super::error::{Result, SpecError};
use crate::flags::lists::{Edits, List};
use crate::parse::reference::Ids;
use crate::parse::{keyed, port, reference, resource};

/// Applies all lists. `ids` has an id for every name that [`referenced_names`] gives.
///
/// # Errors
/// If a value cannot be read, naming its flag.
pub fn apply(spec: &mut ServiceSpec, edits: &Edits, ids: &Ids) -> Result<()> {
    let on = |list| Edit { list, edits };
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    wire::labels::unescape(labels);
    on(List::Label).map(labels)?;
    ports(spec, &on(List::Publish))?;
    let task = spec.task.get_or_insert_default();
    placement(task, edits)?;
    networks(&mut task.networks, &on(List::Network), ids)?;
    super::container::lists(container_mut(task)?, edits, ids)
}

/// Names of secrets, configs and networks that the flags add.
///
/// # Errors
/// If a value cannot be read, naming its flag.
pub fn referenced_names(edits: &Edits, list: List) -> Result<Vec<String>> {
    let refuse = |text: &str, why: String| SpecError::flag(&edits.flag(list), text, why);
    let name = |text: &String| match list {
        List::Network => reference::network(text).map(|n| n.target),
        _ => reference::file(text).map(|f| f.source),
    };
    let added = edits.added(list).iter();
    added.map(|text| name(text).map_err(|why| refuse(text, why))).collect()
}

/// The changes to one list.
pub(super) struct Edit<'a> {
    pub(super) list: List,
    pub(super) edits: &'a Edits,
}

type Read<T> = std::result::Result<T, String>;

impl Edit<'_> {
    /// Removes the items that `named` matches, then adds the new items. A new item replaces an
    /// existing item with the same `key`. Two files, mounts or ports with the same key in one
    /// command are rejected, because the second would silently replace the first.
    pub(super) fn items<T, K: Eq + Hash>(
        &self,
        items: &mut Vec<T>,
        named: impl Fn(&T, &str) -> bool,
        key: impl Fn(&T) -> K,
        read: impl Fn(&str) -> Read<Vec<T>>,
    ) -> Result<()> {
        for name in self.edits.removed(self.list) {
            items.retain(|item| !named(item, name));
        }

        let refuses_duplicates =
            matches!(self.list, List::Mount | List::Secret | List::Config | List::Publish);
        // In reverse, so that the first of several items with the same key is the one replaced.
        let mut index_by_key: HashMap<_, _> =
            items.iter().enumerate().rev().map(|(index, item)| (key(item), index)).collect();
        let mut written = BTreeSet::new();

        for text in self.edits.added(self.list) {
            let refuse = |why| SpecError::flag(&self.edits.flag(self.list), text, why);
            for item in read(text).map_err(refuse)? {
                let index = *index_by_key.entry(key(&item)).or_insert(items.len());
                if !written.insert(index) && refuses_duplicates {
                    return Err(refuse("one before it is for the same place".into()));
                }
                match items.get_mut(index) {
                    Some(old) => *old = item,
                    None => items.push(item),
                }
            }
        }
        Ok(())
    }

    /// Edits a list of strings, where each item is its own key.
    pub(super) fn texts(
        &self,
        items: &mut Vec<String>,
        check: impl Fn(&str) -> Read<()>,
    ) -> Result<()> {
        let read = |text: &str| check(text).map(|()| vec![text.to_owned()]);
        self.items(items, |item, name| item == name, Clone::clone, read)
    }

    pub(super) fn map(&self, map: &mut BTreeMap<String, String>) -> Result<()> {
        for key in self.edits.removed(self.list) {
            map.remove(key);
        }
        for text in self.edits.added(self.list) {
            let refuse = |why: String| SpecError::flag(&self.edits.flag(self.list), text, why);
            map.extend([keyed::label(text).map_err(refuse)?]);
        }
        Ok(())
    }
}

pub(super) fn not_empty(text: &str) -> Read<()> {
    if text.trim().is_empty() { Err("the value is empty".into()) } else { Ok(()) }
}

fn ports(spec: &mut ServiceSpec, edit: &Edit<'_>) -> Result<()> {
    let removed = edit.edits.removed(List::Publish);
    if removed.is_empty() && edit.edits.added(List::Publish).is_empty() {
        return Ok(());
    }
    let mut targets = BTreeSet::new();
    for text in removed {
        targets
            .extend(port::targets(text).map_err(|why| SpecError::flag("publish-rm", text, why))?);
    }
    let named = |p: &PortConfig, _: &str| targets.contains(&(p.target_port, p.protocol()));
    // Ports without a published number are told apart by their target and name.
    let place = |p: &PortConfig| {
        let unnumbered = (p.published_port == 0).then(|| (p.target_port, p.name.clone()));
        (p.published_port, p.protocol, p.publish_mode, unnumbered)
    };
    let ports = &mut spec.endpoint.get_or_insert_default().ports;
    edit.items(ports, named, place, port::publish)
}

fn placement(task: &mut TaskSpec, edits: &Edits) -> Result<()> {
    let on = |list| Edit { list, edits };
    let mut placement = task.placement.take().unwrap_or_default();
    on(List::Constraint).texts(&mut placement.constraints, not_empty)?;
    let spread = |p: &wire::api::PlacementPreference| match &p.preference {
        Some(Preference::Spread(over)) => format!("spread={}", over.spread_descriptor),
        None => String::new(),
    };
    on(List::Preference).items(
        &mut placement.preferences,
        |p, name| spread(p) == name,
        Clone::clone,
        |text| resource::preference(text).map(|p| vec![p]),
    )?;
    task.placement = (placement != Placement::default()).then_some(placement);
    edit_generic_resources(task, &on(List::Generic))
}

fn edit_generic_resources(task: &mut TaskSpec, edit: &Edit<'_>) -> Result<()> {
    if edit.edits.added(edit.list).is_empty() && edit.edits.removed(edit.list).is_empty() {
        return Ok(());
    }

    let reservations = task.resources.get_or_insert_default().reservations.get_or_insert_default();
    let kind = resource::generic_kind;
    let removed = edit.edits.removed(edit.list);
    let reserved = &mut reservations.generic;
    reserved.retain(|old| !removed.iter().any(|name| name == kind(old)));

    let mut added = Vec::new();
    for text in edit.edits.added(edit.list) {
        let refuse = |why| SpecError::flag(&edit.edits.flag(edit.list), text, why);
        added.push(resource::generic(text).map_err(refuse)?);
    }

    // A kind may be repeated. Its new reservations replace the old ones in place, so that an
    // update with the same values replaces no task.
    let replaced: BTreeSet<_> = added.iter().map(|new| kind(new).to_owned()).collect();
    for old in std::mem::take(reserved) {
        match added.iter().position(|new| kind(new) == kind(&old)) {
            Some(index) => reserved.push(added.remove(index)),
            None if replaced.contains(kind(&old)) => {}
            None => reserved.push(old),
        }
    }
    reserved.append(&mut added);
    Ok(())
}

fn networks(networks: &mut Vec<NetworkAttachmentConfig>, edit: &Edit<'_>, ids: &Ids) -> Result<()> {
    let id = |name: &str| ids.networks.get(name).cloned().unwrap_or_else(|| name.to_owned());
    edit.items(
        networks,
        |n, name| n.target == name || n.target == id(name),
        |item| item.target.clone(),
        |text| {
            let mut network = reference::network(text)?;
            network.target = id(&network.target);
            Ok(vec![network])
        },
    )
}
