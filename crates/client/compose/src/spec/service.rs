//! Builds the spec of one service.

use std::collections::HashMap;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use docker_cli::flags::lists::{Edits, List};
use docker_cli::flags::policy::Policies;
use docker_cli::parse::reference::Ids;
use docker_cli::parse::{env, scalar};
use docker_cli::spec::args::SpecArgs;
use docker_cli::spec::error::SpecError;
use docker_cli::spec::{build, mode};
use types::naming::RESOLVE_STARTING_LABEL;
use wire::api::{ContainerSpec, NetworkAttachmentConfig, Platform, ServiceSpec};

use super::context::Context;
use super::volumes::placement::{self, Placed};
use super::{
    AddedKey, IMAGE_LABEL, Pull, STACK_LABEL, Service, container, deploy, keys, mounts, networks,
};
use crate::error::Result;
use crate::field::Field;

/// A service under construction.
///
/// Settings go through the typed options of `docker_cli::spec`, so that a file and the command line
/// have the same defaults. Each setting also records its flag, which `--dry-run` prints.
pub(super) struct Builder<'a> {
    pub context: &'a Context<'a>,
    /// The name in the file.
    pub name: &'a str,
    pub field: Field<'a>,
    pub mode: String,
    pub args: SpecArgs,
    pub policies: Policies,
    edits: Edits,
    /// Arguments, variables, mounts, secrets and configs.
    pub container: ContainerSpec,
    /// The mounts that may hold data.
    pub places: Vec<Placed>,
    pub networks: Vec<NetworkAttachmentConfig>,
    pub platform: Option<Platform>,
    pub pull: Option<Pull>,
    pub flags: Vec<String>,
    /// See [`Service::added_keys`].
    pub added_keys: Vec<AddedKey>,
}

/// Converts a service of the model.
pub(super) fn convert<'a>(
    context: &'a Context<'a>,
    name: &'a str,
    field: Field<'a>,
) -> Result<Service> {
    let mut builder = Builder {
        context,
        name,
        field: field.clone(),
        mode: mode::NAMES[0].to_owned(),
        args: SpecArgs::default(),
        policies: Policies::default(),
        edits: Edits::default(),
        container: ContainerSpec::default(),
        places: Vec::new(),
        networks: Vec::new(),
        platform: None,
        pull: None,
        flags: Vec::new(),
        added_keys: Vec::new(),
    };

    for (key, value) in field.map()? {
        keys::apply(&mut builder, key, &value)?;
    }

    // These steps depend on several keys.
    networks::attach_default(&mut builder)?;
    super::network_mode::mark_owner(&mut builder);
    mounts::inherit(&mut builder)?;
    placement::warn_of_unused_keys(&builder)?;
    deploy::defaults(&mut builder)?;
    container::swap(&mut builder)?;

    let service = builder.finish()?;
    super::ciphertext::check(context, name, &service)?;
    Ok(service)
}

impl Builder<'_> {
    /// Records a flag.
    pub(super) fn flag(&mut self, flag: &str, value: impl Display) {
        self.flags.push(format!("--{flag}={value}"));
    }

    /// Parses a value and records its flag.
    pub(super) fn parsed<T, E: Display>(
        &mut self,
        flag: &str,
        field: &Field<'_>,
        parse: impl Fn(&str) -> std::result::Result<T, E>,
    ) -> Result<Option<T>> {
        let text = field.text()?;
        self.flag(flag, &text);
        let invalid = |why| field.fail(format!("invalid value \"{text}\": {why}"));
        parse(&text).map(Some).or_else(invalid)
    }

    /// Parses a string or a number, and records its flag.
    pub(super) fn value<T: FromStr<Err: Display>>(
        &mut self,
        flag: &str,
        field: &Field<'_>,
    ) -> Result<Option<T>> {
        self.parsed(flag, field, str::parse)
    }

    pub(super) fn duration(&mut self, flag: &str, field: &Field<'_>) -> Result<Option<Duration>> {
        self.parsed(flag, field, scalar::duration)
    }

    pub(super) fn boolean(&mut self, flag: &str, field: &Field<'_>) -> Result<Option<bool>> {
        let boolean = field.boolean()?;
        self.flag(flag, boolean);
        Ok(Some(boolean))
    }

    pub(super) fn one_of(
        &mut self,
        flag: &str,
        field: &Field<'_>,
        words: &[&str],
    ) -> Result<Option<String>> {
        self.parsed(flag, field, |text| {
            if words.contains(&text) {
                Ok(text.to_owned())
            } else {
                Err(format!("expected one of {}", words.join(", ")))
            }
        })
    }

    /// Adds values to a list of the spec.
    pub(super) fn add(&mut self, list: List, values: impl IntoIterator<Item = String>) {
        for value in values {
            self.flag(&self.edits.flag(list), &value);
            self.edits.push(list, value);
        }
    }

    /// Adds the items of a field to a list.
    pub(super) fn texts(&mut self, list: List, field: &Field<'_>) -> Result<()> {
        field.texts().map(|texts| self.add(list, texts))
    }

    /// Adds the `KEY=VALUE` pairs of a field to a list.
    pub(super) fn pairs(&mut self, list: List, field: &Field<'_>) -> Result<()> {
        field.pairs().map(|pairs| self.add(list, pairs))
    }

    fn image(&self) -> Result<String> {
        let image = self.field.text_of("image")?;
        let build = self.field.get("build")?;
        if image.ends_with(':') {
            return self.field.fail(format!("image \"{image}\" has an empty tag"));
        }
        if !image.is_empty() {
            return Ok(image);
        }

        match build {
            Some(build) if self.context.is_compose() && !build.is_null() => {
                return Ok(super::build::default_image(self.context, self.name));
            }
            Some(build) => self.context.refuse_because(
                &build,
                "an image is required: nodes cannot build one",
                keys::BUILD_HINT,
            ),
            // The key `provider` has already been refused, with a more useful message.
            None if self.field.get("provider")?.is_some() => {}
            None => return self.field.fail("an image is required"),
        }
        Ok(image)
    }

    fn finish(mut self) -> Result<Service> {
        let name = self.context.project.service_name(self.name);
        let image = self.image()?;

        let stack_label = format!("{STACK_LABEL}={}", self.context.project.name);
        self.add(List::Label, [stack_label.clone(), format!("{IMAGE_LABEL}={image}")]);
        self.add(List::ContainerLabel, [stack_label]);
        let resolve_starting = &self.field.value["deploy"]["labels"][RESOLVE_STARTING_LABEL];
        if self.context.is_compose() && resolve_starting.is_null() {
            self.add(List::Label, [format!("{RESOLVE_STARTING_LABEL}=true")]);
        }

        let spec = self.spec(&name, &image).or_else(|error| match error {
            SpecError::Flag { flag, value, why } => {
                self.field.fail(format!("invalid {flag} \"{value}\": {why}"))
            }
            error => self.field.fail(error),
        })?;

        let failure_action = self.policies.update.failure_action.as_ref();
        Ok(Service {
            name,
            image,
            build: super::build::of(self.context, &self.field)?,
            spec,
            pull: self.pull,
            is_attached: self.field.boolean_of("attach", true).unwrap_or(true),
            has_update_policy: ["/deploy/update_config", "/deploy/rollback_config"]
                .iter()
                .any(|path| self.field.value.pointer(path).is_some()),
            keeps_failure: failure_action.is_some_and(|action| action != "rollback"),
            added_keys: self.added_keys,
            flags: self.flags,
            command: self.container.args,
            places: self.places,
            policies: self.policies.clone(),
        })
    }

    fn spec(&self, name: &str, image: &str) -> std::result::Result<ServiceSpec, SpecError> {
        let declared = self.container.clone();
        let new = build::New { name, mode: &self.mode, image, args: &declared.args };
        let changes = build::Changes {
            spec: &self.args,
            policies: &self.policies,
            edits: &self.edits,
            ids: &Ids::default(),
        };
        let mut spec = build::create(&new, &changes)?;

        let task = spec.task.get_or_insert_default();
        task.networks.clone_from(&self.networks);
        if let Some(platform) = self.platform.clone() {
            task.placement.get_or_insert_default().platforms = vec![platform];
        }

        let container = build::container_mut(task)?;
        container.env = last_of_each_name(declared.env);
        container.mounts = declared.mounts;
        container.secrets = declared.secrets;
        container.configs.extend(declared.configs);

        docker_cli::spec::routes::default_order(&mut spec, &self.policies);
        Ok(spec)
    }
}

/// Keeps the last value of each variable.
fn last_of_each_name(variables: Vec<String>) -> Vec<String> {
    let mut kept = Vec::new();
    let mut positions = HashMap::new();
    for variable in variables {
        let position = *positions.entry(env::name(&variable).to_owned()).or_insert(kept.len());
        match kept.get_mut(position) {
            Some(old) => *old = variable,
            None => kept.push(variable),
        }
    }
    kept
}
