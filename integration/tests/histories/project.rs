//! The compose project that a history edits.
//!
//! Every edit applies to every project, so a history stays valid when steps are removed from it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};

/// The prefix of the container labels that repeat the service's `volumes`, one for each target.
/// They tell which entries a task was made from, whichever release a rollback has returned to.
pub(crate) const ENTRY_LABEL: &str = "entry.";

/// The container label that makes a simulated task fail.
pub(crate) const EXIT_CODE_LABEL: &str = "sim.exit-code";

/// What a service does in the project. Unlike its name, this never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Db,
    /// Depends on the migration.
    Web,
    /// A job.
    Migrate,
    /// Is in the file only while it mounts something.
    Backup,
    /// Like `Backup`, but in a profile.
    Tools,
}

/// The data that an entry of `volumes` names: `data`, `./data`, `~/db`, `../files` or `anonymous`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source(pub String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourceKind {
    NamedVolume,
    AnonymousVolume,
    ProjectPath,
    HostPath,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protection {
    Backups,
    Exclusiveness,
}

/// A change of the compose file.
#[derive(Debug, Clone)]
pub(crate) enum Edit {
    Mount { role: Role, target: String, source: Source },
    Unmount { role: Role, target: String },
    Rename(Role),
    Upgrade(Role),
    Break(Role),
    Repair,
    Protect(Role, Protection),
    Unprotect(Protection),
}

#[derive(Debug, Default)]
struct Service {
    is_renamed: bool,
    is_broken: bool,
    image_version: u32,
    /// The source of each target.
    mounts: BTreeMap<String, Source>,
}

#[derive(Debug)]
pub(crate) struct Project {
    services: BTreeMap<Role, Service>,
    protected: BTreeMap<Protection, BTreeSet<Source>>,
}

impl Role {
    pub(crate) const ALL: [Self; 5] =
        [Self::Db, Self::Web, Self::Migrate, Self::Backup, Self::Tools];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Db => "db",
            Self::Web => "web",
            Self::Migrate => "migrate",
            Self::Backup => "backup",
            Self::Tools => "tools",
        }
    }
}

impl Source {
    pub(crate) fn kind(&self) -> SourceKind {
        match self.0.split('/').next() {
            Some(".") => SourceKind::ProjectPath,
            Some("~" | "..") => SourceKind::HostPath,
            Some("anonymous") => SourceKind::AnonymousVolume,
            _ => SourceKind::NamedVolume,
        }
    }

    /// Returns the path of this source below `parent`, which is empty if they are equal.
    pub(crate) fn below(&self, parent: &Self) -> Option<&Path> {
        Path::new(&self.0).strip_prefix(&parent.0).ok()
    }
}

impl Project {
    /// Returns the project that every history begins with. Only `db` has a volume.
    pub(crate) fn new() -> Self {
        let services = Role::ALL.map(|role| (role, Service::default())).into();
        let mut project = Self { services, protected: BTreeMap::new() };
        project.service_mut(Role::Db).mounts.insert("/data".into(), Source("data".into()));
        project
    }

    pub(crate) fn apply(&mut self, edit: Edit) {
        match edit {
            Edit::Mount { role, target, source } => {
                self.service_mut(role).mounts.insert(target, source);
            }
            Edit::Unmount { role, target } => {
                self.service_mut(role).mounts.remove(&target);
            }
            Edit::Rename(role) => self.service_mut(role).is_renamed ^= true,
            Edit::Upgrade(role) => self.service_mut(role).image_version += 1,
            Edit::Break(role) => self.service_mut(role).is_broken = true,
            Edit::Repair => {
                self.services.values_mut().for_each(|service| service.is_broken = false)
            }
            Edit::Protect(role, protection) => {
                let sources = self.services[&role].mounts.values().cloned();
                self.protected.entry(protection).or_default().extend(sources);
            }
            Edit::Unprotect(protection) => {
                self.protected.remove(&protection);
            }
        }
    }

    /// Returns the name of a service in the file.
    pub(crate) fn name_of(&self, role: Role) -> String {
        let suffix = if self.services[&role].is_renamed { "2" } else { "" };
        format!("{}{suffix}", role.as_str())
    }

    pub(crate) fn service_names(&self) -> BTreeSet<String> {
        self.roles_in_file().map(|role| self.name_of(role)).collect()
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.services.values().any(|service| service.is_broken)
    }

    pub(crate) fn has_only_named_volumes(&self) -> bool {
        self.sources().all(|source| source.kind() == SourceKind::NamedVolume)
    }

    /// Returns whether the file has the key for this protection of a source.
    pub(crate) fn protects(&self, source: &Source, protection: Protection) -> bool {
        let mounts = self.sources().filter(|mounted| *mounted == source).count();
        let is_possible = match protection {
            Protection::Backups => mounts > 0 && source.kind() != SourceKind::AnonymousVolume,
            // A second writer would wait forever.
            Protection::Exclusiveness => mounts == 1 && source.kind() == SourceKind::NamedVolume,
        };
        is_possible
            && self.protected.get(&protection).is_some_and(|sources| sources.contains(source))
    }

    pub(crate) fn to_compose_file(&self) -> String {
        let mut file = json!({"services": {}, "volumes": {}});
        for role in self.roles_in_file() {
            file["services"][self.name_of(role)] = self.render_service(role);
        }
        for source in self.sources().filter(|source| source.kind() == SourceKind::NamedVolume) {
            file["volumes"][&source.0] = self.render_data_keys(source);
        }
        format!("{file:#}")
    }

    fn service_mut(&mut self, role: Role) -> &mut Service {
        self.services.entry(role).or_default()
    }

    fn roles_in_file(&self) -> impl Iterator<Item = Role> {
        Role::ALL.into_iter().filter(|role| {
            let is_optional = matches!(role, Role::Backup | Role::Tools);
            !is_optional || !self.services[role].mounts.is_empty()
        })
    }

    fn sources(&self) -> impl Iterator<Item = &Source> {
        self.services.values().flat_map(|service| service.mounts.values())
    }

    fn render_service(&self, role: Role) -> Value {
        let service = &self.services[&role];
        let volumes: Vec<Value> = service
            .mounts
            .iter()
            .map(|(target, source)| self.render_mount(target, source))
            .collect();
        let mut rendered = json!({
            "image": format!("{}:{}", role.as_str(), service.image_version),
            "volumes": volumes,
            // Stopping takes time, so that a successor that does not wait overlaps with the task.
            "labels": {"sim.stop-delay-ms": "150"},
            "deploy": {
                "update_config": {"monitor": "1ms"},
                "rollback_config": {"monitor": "1ms"},
                "restart_policy": {"condition": "any", "delay": "50ms", "max_attempts": 3},
            },
        });

        for (target, source) in &service.mounts {
            rendered["labels"][format!("{ENTRY_LABEL}{target}")] = json!(source.0);
        }

        match role {
            Role::Web => {
                let condition = json!({"condition": "service_completed_successfully"});
                rendered["depends_on"][self.name_of(Role::Migrate)] = condition;
            }
            Role::Migrate => {
                rendered["deploy"] =
                    json!({"mode": "replicated-job", "restart_policy": {"condition": "none"}});
                rendered["labels"]["sim.run-ms"] = json!("1");
            }
            Role::Tools => rendered["profiles"] = json!(["tools"]),
            Role::Db | Role::Backup => {}
        }

        // The task never counts as running. It fails late enough for the others to start first.
        if service.is_broken {
            rendered["labels"]["sim.start-delay-ms"] = json!("400");
            rendered["labels"]["sim.run-ms"] = json!("0");
            rendered["labels"][EXIT_CODE_LABEL] = json!("3");
        }
        rendered
    }

    fn render_mount(&self, target: &str, source: &Source) -> Value {
        match source.kind() {
            SourceKind::AnonymousVolume => json!(target),
            SourceKind::NamedVolume => json!(format!("{}:{target}", source.0)),
            SourceKind::ProjectPath | SourceKind::HostPath => {
                let mut mount = self.render_data_keys(source);
                mount["type"] = json!("bind");
                mount["source"] = json!(source.0);
                mount["target"] = json!(target);
                mount["bind"] = json!({"create_host_path": true});
                mount
            }
        }
    }

    fn render_data_keys(&self, source: &Source) -> Value {
        // One copy is not the default of `stack deploy`, or of a host path in `/tmp`.
        let mut keys = json!({"x-copies": "one"});
        if self.protects(source, Protection::Backups) {
            keys["x-backup"] = json!("offsite");
        }
        if self.protects(source, Protection::Exclusiveness) {
            keys["x-exclusive"] = json!(true);
        }
        keys
    }
}
