//! Feeds the converted services into the model of [`places`], and writes its decisions back.
//!
//! A *place* is a named volume, a project directory or a host path that can hold data. [`record`]
//! collects the mounts of places during the conversion. [`Stack::place`] then gives each mount its
//! final form: a bind mount, or a volume with labels.

use docker_cli::spec::routes::{default_order, starts_first_by_default};
use types::claim::EXTERNAL_LABEL;
use types::container::{Mount, MountKind};
use types::members::{self, Members};
use types::replication::Replication;
use types::shared_network::{self, Role};
use wire::api::port_config::PublishMode;
use wire::api::service_spec::Mode;
use wire::api::task_spec::Runtime;
use wire::api::{self, ServiceSpec};

use super::backup::Gap;
use super::coverage::Verdict;
use super::host_paths;
use super::mounts::{Pairs, parse};
use super::places::{self, Declared, Use};
use super::settings::Settings;
use crate::error::{ComposeError, Result};
use crate::field::{Field, keyed};
use crate::spec::service::Builder;
use crate::spec::{Service, Stack};

/// A mount that can be a place, and the form that it has in the spec now.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Placed {
    pub(super) declared: Declared,
    pub(super) verdict: Verdict,
    pub(super) backup_gap: Gap,
    current: Pairs,
}

/// What matters about a service for its data.
pub(super) struct ServiceKind {
    pub is_global: bool,
    pub is_job: bool,
    pub is_member: bool,
    /// Whether it has several replicas, or may get them from the autoscaler.
    pub has_replicas: bool,
}

/// Records a mount of an entry of `volumes`, if it can be a place.
pub(super) fn record(builder: &mut Builder<'_>, item: &Field<'_>, pairs: &Pairs) -> Result<()> {
    let has_template = pairs.iter().any(|(key, value)| *key == "source" && value.contains("{{"));
    let deployed = &builder.context.project.deployed;
    let converted = if has_template { None } else { host_paths::as_volume(pairs, deployed) };
    let bind = converted.is_some().then(|| pairs.clone());
    let volume = converted.unwrap_or_else(|| pairs.clone());
    let mount = parse(&volume).ok().and_then(|mount| Mount::try_from(mount).ok());

    // Every node can create a read-only copy of project files by itself.
    let is_place = |mount: &Mount| {
        mount.kind == MountKind::Volume
            && !mount.source.is_empty()
            && mount.volume_label(types::seed::COPY_LABEL).is_none()
    };
    if let Some(mount) = mount.filter(is_place) {
        let declared = Declared {
            path: item.path.clone(),
            settings: Settings::of_mount(builder.context, item)?,
            is_network_path: bind.is_some() && deployed.is_network_path(&mount),
            bind,
            volume,
            mount,
        };
        let current = pairs.clone();
        builder.places.push(Placed {
            declared,
            verdict: Verdict::default(),
            backup_gap: Gap::None,
            current,
        });
    }
    Ok(())
}

/// Warns of keys on mounts that hold no data.
pub(in crate::spec) fn warn_of_unused_keys(builder: &Builder<'_>) -> Result<()> {
    for item in builder.field.items_of("volumes")? {
        let is_place = builder.places.iter().any(|placed| placed.declared.path == item.path);
        if !is_place && Settings::of_mount(builder.context, &item)?.needs_pinning() {
            let why = "its x- keys have no effect, because this mount is never pinned";
            builder.context.warn(&item, why);
        }
    }
    Ok(())
}

impl Stack {
    /// Whether the form of some mount depends on the cluster.
    pub fn has_places(&self) -> bool {
        self.services.iter().any(|s| !s.places.is_empty())
    }

    /// Treats a volume as if the files gave it `x-replicated` with this value, unless they have
    /// that key or declare it external. Returns whether that applies. [`Self::place`] must follow.
    pub fn keep_replicated(&mut self, volume: &str, replication: Replication) -> bool {
        let mut is_kept = false;

        let services = self.services.iter_mut().chain(&mut self.unselected);
        for Placed { declared, .. } in services.flat_map(|service| &mut service.places) {
            let mount = &declared.mount;
            let is_external = mount.volume_flag(EXTERNAL_LABEL) == Some(true);
            if mount.source == volume && mount.replication().is_none() && !is_external {
                declared.set_replication(Some(replication));
                is_kept = true;
            }
        }
        is_kept
    }

    /// Decides the form of each mount for a cluster with these services.
    /// [`Self::of`] has done so for a new cluster. Returns the warnings that are new.
    ///
    /// # Errors
    /// If the mounts of a place contradict each other.
    pub fn place(&mut self, deployed: &[&ServiceSpec]) -> Result<Vec<String>> {
        let services = || self.services.iter().chain(&self.unselected);
        let mounts: Vec<_> =
            services().map(|service| deployed_mounts(deployed, &service.name)).collect();
        let uses: Vec<_> =
            services().zip(&mounts).flat_map(|(service, mounts)| uses(service, mounts)).collect();
        let mut decisions = places::decide(&self.defaults, &uses)?.into_iter();

        // The decisions are in the order of the mounts.
        let first_new_warning = self.warnings.len();
        let selected_count = self.services.len();
        for (index, service) in self.services.iter_mut().chain(&mut self.unselected).enumerate() {
            let is_selected = index < selected_count;
            let started_first = starts_first_by_default(&service.spec);
            for (placed, decision) in service.places.iter_mut().zip(&mut decisions) {
                placed.verdict = decision.verdict;
                placed.backup_gap = decision.backup_gap;
                if is_selected && let Some(text) = placed.warning(decision.warning) {
                    let warning = format!("{}: {text}", placed.declared.path);
                    if !self.warnings.contains(&warning) {
                        self.warnings.push(warning);
                    }
                }
                placed.replace(decision.pairs, &mut service.spec, &mut service.flags)?;
            }
            if starts_first_by_default(&service.spec) != started_first {
                service.correct_default_order();
            }
        }

        Ok(self.warnings[first_new_warning..].to_vec())
    }
}

impl Service {
    /// Chooses the orders that the file leaves open again, after the keys of a mount have changed
    /// whether two tasks may overlap.
    fn correct_default_order(&mut self) {
        let Self { spec, policies, .. } = self;
        let orders =
            [(&policies.update, &mut spec.update), (&policies.rollback, &mut spec.rollback)];
        for (given, policy) in orders {
            if given.order.is_none()
                && let Some(policy) = policy
            {
                policy.set_order(api::update_config::UpdateOrder::StopFirst);
            }
        }
        default_order(spec, policies);
    }
}

impl Placed {
    /// Returns the most important warning. `of_placement` is that of [`places`].
    fn warning(&self, of_placement: Option<&str>) -> Option<String> {
        let Mount { source, readonly, .. } = &self.declared.mount;
        match self.verdict {
            Verdict::Uncovered(cause) if !readonly => Some(format!(
                "x-replicated does not cover volume {source}, because {cause}; to confirm that, \
                 set x-replicated: false for it"
            )),
            _ => of_placement.map(str::to_owned),
        }
    }

    /// Changes the mount in a service's spec and in the flags that stand for that spec.
    fn replace(&mut self, new: Pairs, spec: &mut ServiceSpec, flags: &mut [String]) -> Result<()> {
        if new == self.current {
            return Ok(());
        }

        let invalid = |why| ComposeError::invalid(&self.declared.path, why);
        let old = parse(&self.current).map_err(invalid)?;
        let new_mount = parse(&new).map_err(invalid)?;
        let runtime = spec.task.as_mut().and_then(|task| task.runtime.as_mut());
        if let Some(Runtime::Container(container)) = runtime {
            let is_old_mount =
                |mount: &&mut api::Mount| mount.target == old.target && mount.source == old.source;
            if let Some(found) = container.mounts.iter_mut().find(is_old_mount) {
                *found = new_mount;
            }
        }

        let flag = |pairs: &Pairs| format!("--mount={}", keyed(pairs));
        let old_flag = flag(&self.current);
        if let Some(found) = flags.iter_mut().find(|known| **known == old_flag) {
            *found = flag(&new);
        }

        self.current = new;
        Ok(())
    }
}

pub(super) fn kind_of(spec: &ServiceSpec) -> ServiceKind {
    let mode = spec.mode.as_ref();
    let autoscale = docker_cli::spec::options::read(spec).0.autoscale;
    let set = spec.annotations.as_ref().and_then(|all| all.labels.get(members::LABEL));

    ServiceKind {
        is_global: matches!(mode, Some(Mode::Global(_) | Mode::GlobalJob(_))),
        is_job: matches!(mode, Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_))),
        is_member: set.is_some_and(|text| Members::parse_setting(text) != Ok(None)),
        has_replicas: matches!(mode, Some(Mode::Replicated(mode)) if mode.replicas > 1)
            || autoscale.is_some_and(|policy| policy.max > 1),
    }
}

fn uses<'a>(service: &'a Service, deployed: &'a [Mount]) -> impl Iterator<Item = Use<'a>> {
    let ServiceKind { is_global, is_member, has_replicas, .. } = kind_of(&service.spec);
    let is_one_per_node = has_replicas && !is_member && allows_one_per_node(&service.spec);
    let unit = namespace_owner(&service.spec).unwrap_or(&service.name);

    service.places.iter().map(move |placed| Use {
        declared: &placed.declared,
        unit,
        is_global,
        is_member,
        has_replicas,
        is_one_per_node,
        deployed,
    })
}

/// Whether a limit or a port in host mode keeps two tasks of a spec off the same node.
fn allows_one_per_node(spec: &ServiceSpec) -> bool {
    let placement = spec.task.as_ref().and_then(|task| task.placement.as_ref());
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    placement.is_some_and(|placement| placement.max_replicas == 1)
        || ports.any(|port| port.publish_mode() == PublishMode::Host && port.published_port != 0)
}

fn namespace_owner(spec: &ServiceSpec) -> Option<&str> {
    let Runtime::Container(container) = spec.task.as_ref()?.runtime.as_ref()? else {
        return None;
    };
    match Role::parse(container.labels.get(shared_network::LABEL)?)? {
        Role::Owner => None,
        Role::Member(owner) => Some(owner),
    }
}

fn deployed_mounts(deployed: &[&ServiceSpec], name: &str) -> Vec<Mount> {
    let is_named = |spec: &&&ServiceSpec| spec.annotations.as_ref().is_some_and(|a| a.name == name);
    let task = deployed.iter().find(is_named).and_then(|s| s.task.as_ref());
    let Some(Runtime::Container(container)) = task.and_then(|task| task.runtime.as_ref()) else {
        return Vec::new();
    };
    let mounts = container.mounts.iter().cloned();
    mounts.filter_map(|mount| Mount::try_from(mount).ok()).collect()
}
