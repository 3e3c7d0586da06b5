//! The settings table.
//!
//! Released keys never change. The key of a new service label must start with the first two
//! segments of a released key, such as `swarm.update.`. Released managers reject unknown keys
//! there, but would store any other key as a plain label and ignore it.
//!
//! Released managers also store any container label, volume label and port name. A user may
//! therefore have a new one already, and the migration must escape it (see [`super::escaped`]).
//!
//! Every row works at [`level::PREVIOUS`]. A new row needs a check of [`level::NEWEST`] in the
//! control API, because the managers of the last release would reject or ignore it.

use super::parse;
use super::row::InspectValue::{Duration, List, NonZero, Number, Object, Text};
use super::row::{Access, Carrier, Codec, Field, InspectFields, Setting};
use crate::members::AnonymousVolumes;
use crate::options::{Rebalancing, Schedule};
use crate::service::LOCALHOST_PORT;
use crate::{backup, claim, level, port_scope, route, seed, waiting_labels};

/// The key prefix of the container labels that store run options.
pub const RUN_OPTIONS_PREFIX: &str = "swarmd.run.";

/// The role for cluster settings. The authorization layer already restricts all cluster updates to
/// admins.
const CLUSTER_ADMIN: Access = Access::Admin("a cluster setting");

/// All settings, in the order in which they are parsed, checked and shown by `inspect`.
pub static SETTINGS: &[Setting] = &[
    // Parsed by the crate `run-options`.
    Setting {
        key: RUN_OPTIONS_PREFIX,
        carrier: Carrier::ContainerLabel,
        role: Access::ByValue,
        codec: Codec::Verbatim,
    },
    Setting {
        key: "swarm.strategy",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| text.parse().map(|v| o.strategy = Some(v)),
            format: |o| optional(o.strategy),
            inspect: |o| ("Strategy", Text(optional(o.strategy))),
        }),
    },
    Setting {
        key: "swarm.priority",
        carrier: Carrier::ServiceLabel,
        role: Access::Admin("a priority, which displaces other tasks"),
        codec: Codec::Service(Field {
            parse: |o, text| parse::priority(text).map(|v| o.priority = v),
            format: |o| unless_default(o.priority),
            inspect: |o| ("Priority", NonZero(o.priority.into())),
        }),
    },
    Setting {
        key: "swarm.affinity",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| {
                o.affinities = parse::lines(text);
                Ok(())
            },
            format: |o| joined(&o.affinities, "\n"),
            inspect: |o| ("Affinities", List(o.affinities.clone())),
        }),
    },
    Setting {
        key: "swarm.depends-on",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| parse::dependencies(text).map(|v| o.depends_on = v),
            format: |o| joined(&o.depends_on, ","),
            inspect: |o| ("DependsOn", List(strings(&o.depends_on))),
        }),
    },
    Setting {
        key: route::LABEL_PREFIX,
        carrier: Carrier::ServiceLabel,
        role: Access::ByValue,
        codec: Codec::Routes,
    },
    // Must precede the rows with `Codec::Schedule`.
    Setting {
        key: "swarm.schedule",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| parse::string(text).map(|v| o.schedule = Some(Schedule::of(v))),
            format: |o| o.schedule.as_ref().map(|schedule| schedule.cron.clone()),
            inspect: |o| ("Schedule", Object(o.schedule.as_ref().map(schedule_fields))),
        }),
    },
    Setting {
        key: "swarm.schedule.time-zone",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Schedule(Field {
            parse: |o, text| parse::string(text).map(|v| o.time_zone = v),
            format: |o| unless_default(o.time_zone.as_str()),
            inspect: |o| {
                ("TimeZone", Text(unless_default(o.time_zone.as_str()).or_else(|| always("UTC"))))
            },
        }),
    },
    Setting {
        key: "swarm.schedule.concurrency",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Schedule(Field {
            parse: |o, text| text.parse().map(|v| o.concurrency = v),
            format: |o| always(o.concurrency),
            inspect: |o| ("Concurrency", Text(always(o.concurrency))),
        }),
    },
    Setting {
        key: "swarm.schedule.missed",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Schedule(Field {
            parse: |o, text| text.parse().map(|v| o.missed = v),
            format: |o| always(o.missed),
            inspect: |o| ("Missed", Text(always(o.missed))),
        }),
    },
    Setting {
        key: "swarm.schedule.history",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Schedule(Field {
            parse: |o, text| parse::count(text).map(|v| o.history = v),
            format: |o| always(o.history),
            inspect: |o| ("History", Number(o.history)),
        }),
    },
    Setting {
        key: "swarm.rebalance",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| text.parse().map(|v| o.rebalance = v),
            format: |o| unless_default(o.rebalance),
            inspect: |o| ("Rebalance", Text(unless_default(o.rebalance))),
        }),
    },
    Setting {
        key: "swarm.update.progress-deadline",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| parse::millis(text).map(|v| o.progress_deadline = Some(v)),
            format: |o| o.progress_deadline.map(millis),
            inspect: |o| ("ProgressDeadline", Duration(o.progress_deadline)),
        }),
    },
    Setting {
        key: "swarm.update.first-start-deadline",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| parse::millis(text).map(|v| o.first_start_deadline = Some(v)),
            format: |o| o.first_start_deadline.map(millis),
            inspect: |o| ("FirstStartDeadline", Duration(o.first_start_deadline)),
        }),
    },
    Setting {
        key: "swarm.update.snapshot",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| parse::true_or_false(text).map(|v| o.snapshot = Some(v)),
            format: |o| optional(o.snapshot),
            inspect: |o| ("Snapshot", Text(optional(o.snapshot))),
        }),
    },
    Setting {
        key: "swarm.update.snapshot-required",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| parse::true_or_false(text).map(|v| o.requires_snapshot = v),
            format: |o| unless_default(o.requires_snapshot),
            inspect: |o| ("SnapshotRequired", Text(unless_default(o.requires_snapshot))),
        }),
    },
    // Also applies to jobs without a schedule.
    Setting {
        key: "swarm.schedule.deadline",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| {
                parse::millis(text).map(|v| o.job_deadline = (!v.is_zero()).then_some(v))
            },
            format: |o| o.job_deadline.map(millis),
            inspect: |o| ("JobDeadline", Duration(o.job_deadline)),
        }),
    },
    Setting {
        key: "swarm.update.canary",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| parse::count(text).map(|v| o.canary = v),
            format: |o| unless_default(o.canary),
            inspect: |o| ("Canary", NonZero(o.canary)),
        }),
    },
    Setting {
        key: "swarm.update.rollback-on-errors",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| parse::percent(text).map(|v| o.error_margin = v),
            format: |o| unless_default(o.error_margin).map(|number| number + "%"),
            inspect: |o| ("RollbackOnErrors", NonZero(o.error_margin.into())),
        }),
    },
    // The key is not `swarm.autoscale`, because other tools already use that label.
    Setting {
        key: "swarm.strategy.autoscale",
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| text.parse().map(|v| o.autoscale = Some(v)),
            format: |o| optional(o.autoscale),
            inspect: |o| ("Autoscale", Text(optional(o.autoscale))),
        }),
    },
    Setting {
        key: crate::options::STOPPED_LABEL,
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| parse::stopped(text).map(|v| o.stopped = v),
            format: |o| o.stopped?.grace_period.map(millis).or_else(|| always(true)),
            inspect: |o| ("Stopped", Text(optional(o.stopped.map(|_| true)))),
        }),
    },
    Setting {
        key: crate::members::LABEL,
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| crate::members::Members::parse_setting(text).map(|v| o.members = v),
            format: |o| optional(o.members.as_ref()),
            inspect: |o| ("Members", Text(optional(o.members.as_ref()))),
        }),
    },
    Setting {
        key: crate::members::ANONYMOUS_VOLUMES_LABEL,
        carrier: Carrier::ServiceLabel,
        role: Access::Deployer,
        codec: Codec::Service(Field {
            parse: |o, text| text.parse().map(|v| o.anonymous_volumes = Some(v)),
            format: |o| optional(o.anonymous_volumes.map(AnonymousVolumes::as_str)),
            inspect: |o| {
                let value = o.anonymous_volumes.map(AnonymousVolumes::as_str);
                ("AnonymousVolumes", Text(optional(value)))
            },
        }),
    },
    // Parsed by `OneOff::of`. It only delays or removes the service that has it.
    Setting {
        key: crate::one_off::LABEL,
        carrier: Carrier::ContainerLabel,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    // Both port names are parsed by `PortScope::read`.
    Setting {
        key: port_scope::PREFIX,
        carrier: Carrier::PortName,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    Setting {
        key: LOCALHOST_PORT,
        carrier: Carrier::PortName,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    Setting {
        key: claim::PIN_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Boolean,
    },
    Setting {
        key: claim::EXCLUSIVE_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Boolean,
    },
    Setting {
        key: claim::MULTI_WRITER_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Boolean,
    },
    Setting {
        key: claim::EXTERNAL_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Boolean,
    },
    // Parsed by `Mount::copies`.
    Setting {
        key: claim::COPIES_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    // Only a preference among the nodes that the task may run on.
    Setting {
        key: claim::FIRST_NODE_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    // Parsed by `Mount::replication`.
    Setting {
        key: crate::replication::REPLICATED_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    // Safe for deployers, because the leader follows it only to volumes of the same stack.
    Setting {
        key: crate::replication::REPLICATED_WITH_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    // The leader adds this label to assignments.
    Setting {
        key: crate::assignment::MUST_EXIST_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Admin(r#"the label "swarm.volume.must-exist""#),
        codec: Codec::Verbatim,
    },
    // Parsed by `seed::parts`. Safe for deployers, because a seed consists of the task's secrets.
    Setting {
        key: seed::PARTS_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    // Parsed by `seed::Owner`. It applies only to a volume that is created with it.
    Setting {
        key: seed::OWNER_LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    Setting {
        key: crate::kept_logs::LABEL,
        carrier: Carrier::ContainerLabel,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    // Safe for deployers, because the names of the volumes begin with that of the service.
    Setting {
        key: crate::image_volume::LABEL,
        carrier: Carrier::ContainerLabel,
        role: Access::Deployer,
        codec: Codec::Verbatim,
    },
    // Parsed by `Mount::original_bind`.
    Setting {
        key: crate::host_path::LABEL,
        carrier: Carrier::VolumeLabel,
        role: Access::Admin("a bind mount"),
        codec: Codec::Verbatim,
    },
    backup_label(backup::label::TARGET, Access::Deployer),
    backup_label(backup::label::CRON, Access::Deployer),
    backup_label(backup::label::KEEP, Access::Deployer),
    backup_label(backup::label::HOW, Access::Deployer),
    backup_label(backup::label::COMMAND, Access::Deployer),
    backup_label(backup::label::SERVICE, Access::ByValue),
    backup_label(backup::label::MAX_PAUSE, Access::Deployer),
    backup_label(backup::label::TIMEOUT, Access::Deployer),
    Setting {
        key: "swarm.strategy",
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Cluster(Field {
            parse: |o, text| text.parse().map(|v| o.strategy = v),
            format: |o| unless_default(o.strategy),
            inspect: |o| ("Strategy", Text(always(o.strategy))),
        }),
    },
    Setting {
        key: "swarm.preemption",
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Cluster(Field {
            parse: |o, text| parse::switch(text).map(|v| o.preemption = v),
            format: |o| optional(o.preemption.then_some("on")),
            inspect: |o| ("Preemption", Text(always(if o.preemption { "on" } else { "off" }))),
        }),
    },
    Setting {
        key: "swarm.rebalancing",
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Cluster(Field {
            parse: |o, text| text.parse().map(|v| o.rebalancing = Some(v)),
            format: |o| optional(o.rebalancing),
            inspect: |o| ("Rebalancing", Object(o.rebalancing.map(rebalancing_fields))),
        }),
    },
    // Parsed by `level::LevelPolicy`.
    Setting {
        key: level::POLICY_LABEL,
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Verbatim,
    },
    Setting {
        key: crate::image::PRUNE_LABEL,
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Verbatim,
    },
    Setting {
        key: crate::image::CHECK_LABEL,
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Verbatim,
    },
    // Parsed by the crate `pki`.
    Setting {
        key: "swarmd.cert-grace",
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Verbatim,
    },
    // Parsed by `token_expiry::parse_lifetime`.
    Setting {
        key: crate::token_expiry::WORKER_LIFETIME_LABEL,
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Verbatim,
    },
    // Parsed by `user_port::UserPort`.
    Setting {
        key: crate::user_port::LABEL,
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Verbatim,
    },
    // Parsed by `capacity::Overcommit`.
    Setting {
        key: crate::capacity::OVERCOMMIT_LABEL,
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Verbatim,
    },
    Setting {
        key: crate::capacity::HIGHEST_OVERCOMMIT_LABEL,
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Verbatim,
    },
    Setting {
        key: waiting_labels::PREFIX,
        carrier: Carrier::ClusterLabel,
        role: CLUSTER_ADMIN,
        codec: Codec::Verbatim,
    },
];

/// Returns the row of a backup label. It has no parser, because the backup labels depend on each
/// other and the crate `volume-operations` parses them together.
const fn backup_label(key: &'static str, role: Access) -> Setting {
    Setting { key, carrier: Carrier::VolumeLabel, role, codec: Codec::Verbatim }
}

impl Carrier {
    /// Returns the settings that this carrier stores.
    pub fn settings(self) -> impl Iterator<Item = &'static Setting> {
        SETTINGS.iter().filter(move |row| row.carrier == self)
    }
}

fn schedule_fields(schedule: &Schedule) -> InspectFields {
    let mut fields = vec![("Cron", Text(always(&schedule.cron)))];
    for setting in SETTINGS {
        if let Codec::Schedule(field) = &setting.codec {
            fields.push((field.inspect)(schedule));
        }
    }
    fields
}

fn rebalancing_fields(request: Rebalancing) -> InspectFields {
    vec![("MovesLeft", Number(request.moves_left)), ("ServiceID", Text(optional(request.service)))]
}

fn always(value: impl ToString) -> Option<String> {
    Some(value.to_string())
}

fn optional(value: Option<impl ToString>) -> Option<String> {
    value.and_then(always)
}

fn unless_default<T: Default + PartialEq + ToString>(value: T) -> Option<String> {
    (value != T::default()).then(|| value.to_string())
}

fn strings(items: &[impl ToString]) -> Vec<String> {
    items.iter().map(ToString::to_string).collect()
}

fn joined(items: &[impl ToString], separator: &str) -> Option<String> {
    (!items.is_empty()).then(|| strings(items).join(separator))
}

fn millis(duration: std::time::Duration) -> String {
    format!("{}ms", duration.as_millis())
}
