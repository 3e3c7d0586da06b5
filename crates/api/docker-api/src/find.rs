//! Resolves an ID, a name or an ID prefix to an object.

use std::sync::Arc;

use cluster_state::{Record, State, Table};
use docker_json::names::choose;
use types::naming::task_name;
use types::{Cluster, Task};

use crate::{ApiError, Result};

pub(crate) fn object<'a, T: Record>(table: &'a Table<T>, wanted: &str) -> Result<&'a Arc<T>> {
    one(wanted, table.by_name(wanted).chain(table.by_id_prefix(wanted)))
}

pub(crate) fn task<'a>(state: &'a State, wanted: &str) -> Result<&'a Arc<Task>> {
    // The name of a task ends with its id.
    let id = wanted.rsplit('.').next().and_then(|id| id.parse().ok());
    match id.and_then(|id| state.tasks().get(id)) {
        Some(task) if task_name(task) == wanted => Ok(task),
        _ => one(wanted, state.tasks().by_id_prefix(wanted)),
    }
}

pub(crate) fn cluster(state: &State) -> Result<&Arc<Cluster>> {
    let early = || ApiError::unavailable("this manager has not received the cluster's state yet");
    state.cluster().ok_or_else(early)
}

fn one<'a, T: Record>(wanted: &str, found: impl Iterator<Item = &'a Arc<T>>) -> Result<&'a Arc<T>> {
    let mut found: Vec<_> = found.map(|row| (row.id().to_string(), row)).collect();
    // The index of names ignores case, and dockerd does not.
    found.retain(|(id, row)| row.name() == wanted || id.starts_with(wanted));
    found.sort_by_key(|(_, row)| row.id());
    found.dedup_by_key(|(_, row)| row.id());
    let kind = T::KIND.to_string();
    match choose(&kind, wanted, found, |(id, row)| (id, row.name())) {
        Ok(Some((_, row))) => Ok(row),
        Ok(None) => Err(ApiError::not_found(format!("{kind} {wanted}"))),
        Err(several) => Err(ApiError::invalid(several)),
    }
}
