//! Carries the data of a service, and its protection, from one spec to the next.
//!
//! A new spec can lack something although nobody has asked for its removal: the spec is an old one
//! that a rollback restores, or its client cannot express the setting. [`keep_data`] puts that
//! back.
//!
//! This is the first step of the crate `admission`. See `design/admission.md`.

mod data;
mod deployers;
mod former_members;
mod mounts;
mod placement;
mod protection;

use cluster_state::State;
use types::container::Mount;
use types::network_identity::{self, Setting};
use types::{ServiceSpec, image_volume};

pub(crate) use self::data::subpath;
pub use self::data::{
    Place, holds_data, is_plain_anonymous, is_same_data, mount_at, mounts_data, mounts_of,
    node_path, writes, written_mounts, written_places,
};
pub use self::protection::{Protection, keep_protection};

/// Where a spec comes from, which decides what its omissions mean.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Author<'a> {
    /// A client that can express every setting. What it leaves out is meant to end.
    FullClient,
    /// A client that cannot, such as the Docker CLI. It ends a setting only by turning it off.
    LimitedClient,
    /// A rollback, which is meant to restore the program and not its data.
    Rollback {
        /// The mounts that the same rollback gives back to the services that had them before.
        returned: &'a [Mount],
    },
}

impl Author<'_> {
    /// The rollback of a single service.
    pub const ROLLBACK: Self = Self::Rollback { returned: &[] };
}

/// Returns whether a service of `compose up` gets a spec from another deploy command. An
/// edit of the stored spec would keep the label.
fn drops_image_label(current: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    let container = wanted.task.container();
    current.task.container().is_some_and(image_volume::are_kept_by)
        && container.is_some_and(|container| !container.labels.contains_key(image_volume::LABEL))
}

/// Returns the spec that a service gets if `author` asks to replace `current` with `wanted`.
/// Admitting the result again does not change it.
pub fn keep_data(
    state: &State,
    current: &ServiceSpec,
    mut wanted: ServiceSpec,
    author: Author<'_>,
) -> ServiceSpec {
    let wanted_mounts = mounts_of(&wanted).to_vec();

    mounts::keep_unchanged(current, &mut wanted, author);
    keep_image_volumes(state, current, &mut wanted, author);
    if let Author::Rollback { returned } = author {
        mounts::keep_used(state, current, &mut wanted, returned);
    }
    keep_protection(current, &mut wanted, author);
    keep_network_identity(current, &mut wanted);
    former_members::keep_own_copies(state, current, &mut wanted);

    if mounts_of(&wanted) != wanted_mounts {
        match author {
            Author::Rollback { .. } => placement::reach_kept_data(state, current, &mut wanted),
            // The label lets the next deploy of the same file keep the mounts too.
            _ => keep_image_volumes(state, current, &mut wanted, Author::LimitedClient),
        }
    }
    wanted
}

/// Keeps the label without which the tasks would start on empty image volumes.
pub fn keep_image_volumes(
    state: &State,
    current: &ServiceSpec,
    wanted: &mut ServiceSpec,
    author: Author<'_>,
) {
    // Adding the label would replace the tasks. A member needs none, and neither does a service
    // that has relied on the default so far.
    let has_label = current.task.container().is_some_and(image_volume::are_kept_by);
    let keeps_default = !image_volume::are_asked_for(current) && image_volume::are_kept(wanted);
    if keeps_default || (!has_label && image_volume::are_asked_for(wanted)) {
        return;
    }
    let Some(container) = wanted.task.container_mut() else {
        return;
    };

    let is_stated = container.labels.contains_key(image_volume::LABEL);
    let keeps_label = match author {
        Author::FullClient => !is_stated && crate::has_image_volumes(state, current),
        // A node may not have reported its volumes yet.
        Author::LimitedClient => !is_stated && image_volume::are_asked_for(current),
        Author::Rollback { .. } => crate::has_image_volumes(state, current),
    };
    if keeps_label {
        container.labels.insert(image_volume::LABEL.to_owned(), true.to_string());
    }
}

/// Keeps the host name and the endpoint mode that `compose up` has chosen, if the spec comes from a
/// client that does not know them. Programs such as RabbitMQ find their data by the host name.
fn keep_network_identity(current: &ServiceSpec, wanted: &mut ServiceSpec) {
    let settings = Setting::listed_in(&current.annotations.labels);
    if settings.is_empty()
        || wanted.annotations.labels.contains_key(network_identity::LABEL)
        || !network_identity::is_on_cluster_network(wanted)
    {
        return;
    }

    let mut kept = Vec::new();
    if settings.contains(&Setting::DirectAddress) {
        wanted.endpoint.get_or_insert_default().mode = current.resolution();
        kept.push(Setting::DirectAddress.name());
    }
    if settings.contains(&Setting::Hostname)
        && let Some((old, new)) = current.task.container().zip(wanted.task.container_mut())
        && new.hostname.is_empty()
    {
        new.hostname.clone_from(&old.hostname);
        kept.push(Setting::Hostname.name());
    }
    wanted.annotations.labels.insert(network_identity::LABEL.to_owned(), kept.join(","));
}

/// Keeps old and new tasks from overlapping, unless the current spec lets them. `wanted` has chosen
/// its order without knowing of the data that it keeps.
fn keep_stop_first(current: &ServiceSpec, wanted: &mut ServiceSpec) {
    let policies = [(current.update, &mut wanted.update), (current.rollback, &mut wanted.rollback)];
    for (current_policy, wanted_policy) in policies {
        if let Some(policy) = wanted_policy
            && policy.order == types::service::UpdateOrder::StartFirst
        {
            policy.order = current_policy.unwrap_or_default().order;
        }
    }
}
