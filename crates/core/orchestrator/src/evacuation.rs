//! Which tasks leave a node before its reboot, and in which order.
//!
//! In [`Step::Evacuate`], the tasks that can run twice are replaced start-first, whatever their
//! update order. From [`Step::Stop`] on, the node counts as drained, and no task waits for its
//! replacement any longer. See `design/reboots.md`.

use cluster_state::State;
use types::container::MountKind;
use types::reboot::Step;
use types::service::UpdateOrder;
use types::shared_network::Role;
use types::task::RestartCondition;
use types::{ServiceMode, ServiceSpec, Task};

use crate::restart::restart_policy;
use crate::service_view::{ServiceView, has_one_writer};

/// Returns whether a replacement can start on another node while the task still runs.
pub fn moves_without_gap(view: &State, task: &Task) -> bool {
    let spec = &task.service_spec;
    let service = task.service_id.and_then(|id| view.services().get(id));
    let starts_first = spec.update.is_some_and(|update| update.order == UpdateOrder::StartFirst);

    matches!(spec.mode, ServiceMode::Replicated { .. })
        && !task.is_unmanaged()
        && (starts_first || !writes_files(spec))
        && restart_policy(spec).condition != RestartCondition::None
        && Role::of(spec).is_none()
        && !types::static_address::has_any(spec)
        && !types::members::is_member(spec)
        && !has_one_writer(view, spec)
        && service.is_none_or(|service| !has_one_writer(view, &service.spec))
        && !volume_claims::is_bound_by_data(view, task)
}

/// Returns whether a spec has a writable mount that outlives its task.
pub(crate) fn writes_files(spec: &ServiceSpec) -> bool {
    let mut mounts = spec.task.container().into_iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| !mount.readonly && mount.kind != MountKind::Tmpfs)
}

impl ServiceView<'_> {
    fn reboot_step(&self, task: &Task) -> Option<Step> {
        self.node_of(task)?.reboot.maintenance
    }

    /// Whether the task leaves its node ahead of those that must stop first.
    pub(crate) fn is_evacuated(&self, task: &Task) -> bool {
        self.reboot_step(task) == Some(Step::Evacuate) && moves_without_gap(self.view, task)
    }

    /// Whether this task continues until its replacement runs.
    pub(crate) fn waits_for_replacement(&self, task: &Task) -> bool {
        let must_stop = self.reboot_step(task) >= Some(Step::Stop);
        !must_stop && (self.starts_first() || self.is_evacuated(task))
    }
}
