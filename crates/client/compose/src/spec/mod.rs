//! Converts the model to specs.

mod build;
mod ciphertext;
mod commands;
mod container;
mod context;
mod copies;
mod credential_spec;
mod declared;
mod deploy;
mod extensions;
mod files;
mod health;
mod keys;
mod names;
mod network_mode;
mod network_options;
mod networks;
mod one_machine;
mod ports;
mod preview;
mod routes;
mod run;
mod service;
mod unselected;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

pub use types::naming::STACK_LABEL;
use wire::api::{NetworkSpec, ServiceSpec};

pub use self::build::Build;
use self::context::Context;
pub use self::extensions::extension_of_label;
pub(crate) use self::extensions::is_own_extension;
pub use self::files::{File, FileKind};
pub use self::keys::key_table;
pub use self::preview::Preview;
pub use self::volumes::VolumeName;
pub(crate) use self::volumes::deployed::Deployed;
use self::volumes::placement::Placed;
use self::volumes::places::Defaults;
use self::volumes::remembered::Meanings;
pub use self::volumes::remembered::SOURCES_LABEL;
use self::volumes::settings::Settings;
pub use self::volumes::{BoundFile, FILES_BYTES_MAX, Obstacle, Owners, Seed, SeedFile, SeedSize};
use self::volumes::{binds, mounts};
use crate::error::{ComposeError, Result};
use crate::field::Field;
use crate::host::Host;
use crate::load::Project;

/// Docker's label with the image of a service as the file names it.
pub const IMAGE_LABEL: &str = "com.docker.stack.image";

/// The label of a service with the platform that the file names.
pub const PLATFORM_LABEL: &str = "swarmctl.platform";

pub use types::claim::EXTERNAL_LABEL;

pub use types::seed::DIRECTORY_LABEL;

/// Everything that a project declares. Specs refer to other objects by name, not by id.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stack {
    /// The name of the stack.
    pub name: String,
    /// Whether nothing but its directory names the project.
    pub is_named_by_directory: bool,
    /// Whether it is a preview of the project.
    pub is_preview: bool,
    /// The project's directory.
    pub dir: std::path::PathBuf,
    /// The networks to create for the stack. External networks are not listed.
    pub networks: Vec<Network>,
    /// The file, line and key that declare each external network, by its name in the cluster.
    pub external_networks: BTreeMap<String, String>,
    /// The secrets and configs to create for the stack.
    pub files: Vec<File>,
    /// The sources inside the project that volumes begin with. The specs do not refer to them yet.
    pub seeds: Vec<Seed>,
    /// The project files that the selected services get as configs and secrets.
    pub bound_files: Vec<BoundFile>,
    /// The selected services.
    pub services: Vec<Service>,
    /// The unselected services that have mounts. Sharing a volume with them can tie selected
    /// services to the same node.
    pub unselected: Vec<Service>,
    /// What applies to all volumes and host paths.
    pub(crate) defaults: Defaults,
    pub(crate) meanings: Meanings,
    /// See [`Self::check_decryption`].
    pub(crate) undecided: Vec<crate::Problem>,
    /// The names in the cluster of all services in the files, whether selected or not.
    pub declared: BTreeSet<String>,
    /// The `image` of those that have a `build` section, even if the dialect does not build.
    pub built_images: BTreeSet<String>,
    /// Whether an admin has read the files with a stored variable that a deployer has set.
    pub has_unapproved_variables: bool,
    /// The keys that the stack dialect leaves out.
    pub ignored: Vec<String>,
    /// Warnings about differences from running on a single machine.
    pub warnings: Vec<String>,
}

/// A network of a stack.
#[derive(Debug, Clone, PartialEq)]
pub struct Network {
    /// The name in the cluster.
    pub name: String,
    /// The spec.
    pub spec: NetworkSpec,
    /// The flags of `network create` that give the same spec, for display.
    pub(crate) flags: Vec<String>,
}

/// A service of a stack.
#[derive(Debug, Clone, PartialEq)]
pub struct Service {
    /// The name in the cluster.
    pub name: String,
    /// The image as the file names it.
    pub image: String,
    /// How the image is built, if the file says so.
    pub build: Option<Build>,
    /// The spec.
    pub spec: ServiceSpec,
    /// When the tag is resolved, if the file says so.
    pub pull: Option<Pull>,
    /// Whether `compose up` shows its output.
    pub is_attached: bool,
    /// Whether the file asks to pause or continue after a failure, instead of a rollback.
    pub keeps_failure: bool,
    /// Whether the file has an `update_config` or a `rollback_config`.
    pub has_update_policy: bool,
    /// In the stack dialect, what the service gets from keys that `docker stack` would leave out.
    pub added_keys: Vec<AddedKey>,
    /// The flags of `service create` that give the same spec, for display.
    pub(crate) flags: Vec<String>,
    pub(crate) command: Vec<String>,
    pub(crate) places: Vec<Placed>,
    /// The policies as the file gives them, without the default order.
    pub(crate) policies: docker_cli::flags::policy::Policies,
}

/// What a service gets from a key that `docker stack` leaves out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddedKey {
    /// The setting of its key with this name.
    Setting(&'static str),
    /// A network alias from its `container_name`, or from the `links` of another service.
    Alias(String),
    /// The labels with these names from its `label_file`.
    Labels(Vec<String>),
}

impl Service {
    /// Returns whether the file has an `endpoint_mode`. The spec does not tell `vip` from none.
    pub fn has_endpoint_mode(&self) -> bool {
        self.flags.iter().any(|flag| flag.starts_with("--endpoint-mode="))
    }
}

/// When an image tag is resolved to a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pull {
    /// At each deploy.
    Always,
    /// When the image in the file differs from the service's.
    Changed,
    /// Never; each node resolves the tag itself.
    Never,
}

impl Stack {
    /// Converts the selected services and what they use, and reads the files that they name.
    ///
    /// # Errors
    /// Fails at the first invalid value. Unsupported keys are collected and reported in one error.
    pub fn of(project: &Project, host: &Host) -> Result<Self> {
        Self::convert(project, host).map_err(|error| project.located(error))
    }

    fn convert(project: &Project, host: &Host) -> Result<Self> {
        let context = Context::new(project, host)?;
        check_top_level_keys(&context, project)?;

        let mut services = Vec::new();
        let mut declared = BTreeSet::new();
        for (name, field) in project.part("services").map()? {
            let full = project.service_name(name);
            if !declared.insert(full.clone()) {
                return field.fail(format!("another service is also named {full} in the cluster"));
            }
            if project.selection.selected.contains(name) {
                services.push(service::convert(&context, name, field)?);
            }
        }
        if services.is_empty() {
            let error = ComposeError::invalid("services", "at least one is needed");
            return Err(if declared.is_empty() {
                error
            } else {
                error.with_hint("enable a profile with --profile")
            });
        }

        copies::label(&context, &mut services)?;
        let networks = networks::declared(&context, &services)?;
        let mut files = files::declared(&context, &services)?;
        let defaults = Defaults {
            is_compose: context.is_compose(),
            settings: Settings::of_project(&context)?,
            coverage: volumes::coverage::of_project(&context)?,
        };

        extensions::check(&context);
        if context.is_compose() {
            one_machine::check(&context)?;
        }
        let mut notes = context.notes.take();
        let warnings = notes.take_warnings();
        if !notes.unsupported.is_empty() {
            return Err(ComposeError::Unsupported(notes.unsupported));
        }

        files.extend(notes.files.into_values());
        let mut stack = Self {
            name: project.name.clone(),
            is_named_by_directory: project.is_named_by_directory,
            is_preview: project.is_preview,
            dir: project.dir.clone(),
            networks,
            external_networks: networks::external(&context)?,
            seeds: notes.seeds.into_values().collect(),
            bound_files: notes.bound_files,
            files,
            services,
            unselected: unselected::convert(project, host)?,
            defaults,
            meanings: notes.meanings,
            undecided: notes.undecided,
            declared,
            built_images: declared::built_images(&context)?,
            has_unapproved_variables: host.has_restricted(),
            ignored: notes.ignored,
            warnings,
        };
        stack.place(&[])?;
        Ok(stack)
    }
}

fn check_top_level_keys(context: &Context<'_>, project: &Project) -> Result<()> {
    for (key, part) in Field::at("", &project.model).map()? {
        match key {
            "version" | "name" | "services" | "networks" | "volumes" | "secrets" | "configs" => {}
            "models" => context.refuse(&part, "run the model server as a service"),
            _ if key.starts_with("x-") => {}
            _ => return part.fail("unknown key"),
        }
    }
    Ok(())
}
