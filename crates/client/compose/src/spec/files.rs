//! Secrets and configs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;

use docker_cli::parse::keyed::labels;
use docker_cli::parse::reference;
use wire::api::task_spec::Runtime;
use wire::api::{ConfigReference, FileTarget, SecretReference, config_reference, secret_reference};

use super::context::{Context, is_external};
use super::service::Builder;
use super::{STACK_LABEL, Service, ciphertext, names};
use crate::error::{ComposeError, Result};
use crate::field::{Field, keyed};

/// The size that a config must stay below.
pub(super) const CONFIG_BYTES_MAX: usize = 1000 << 10;

/// Whether a file is a secret or a config.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    /// A secret.
    Secret,
    /// A config.
    Config,
}

impl FileKind {
    /// Returns `secret` or `config`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    /// Its key in a compose file.
    pub(super) fn key(self) -> String {
        format!("{}s", self.name())
    }
}

/// A secret or config of a stack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    /// Whether it is a secret or a config.
    pub kind: FileKind,
    /// The name in the cluster.
    pub name: String,
    /// Whether the compose file sets the name explicitly, in which case other stacks may rely on
    /// it.
    pub has_fixed_name: bool,
    /// Whether it holds a file that a service binds, and is not declared in the compose file.
    pub is_project_file: bool,
    /// The value.
    pub data: Vec<u8>,
    /// The labels.
    pub labels: BTreeMap<String, String>,
    /// The template language of the value.
    pub template_driver: Option<String>,
    pub(crate) source: Source,
    /// The labels in the order of the file, for display.
    pub(crate) label_pairs: Vec<String>,
}

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    File(PathBuf),
    Text(String),
    /// The name of a variable, and the path of the key that names it.
    Variable(String, String),
}

impl File {
    pub(super) fn new(
        context: &Context<'_>,
        kind: FileKind,
        name: String,
        source: Source,
    ) -> Result<Self> {
        let unreadable = |from: &str, why: &dyn Display| unreadable(&name, from, why);
        let data = match &source {
            Source::Text(text) => text.clone().into_bytes(),
            Source::Variable(variable, path) => {
                let value = context.project.variables_at(path).get(variable).cloned();
                let unset = || unreadable(&format!("variable {variable}"), &"it is not set");
                value.ok_or_else(unset)?.into_bytes()
            }
            Source::File(path) => {
                let from = path.display().to_string();
                let data = context.host.bytes(path).map_err(|why| unreadable(&from, &why))?;
                if data.len() > CONFIG_BYTES_MAX {
                    let limits = "a secret has less than 500 KiB, a config less than 1000 KiB";
                    return Err(unreadable(&from, &format!("{} bytes: {limits}", data.len())));
                }
                data
            }
        };

        // Any other file may mention such a value, for example as documentation.
        let is_value = kind == FileKind::Secret || !matches!(source, Source::File(_));
        if is_value && ciphertext::is_in(context, &text::decode_lossy(&data)) {
            let why = format!("the value of {name} {}", ciphertext::CAUSE);
            return Err(ComposeError::invalid("", why).with_hint(ciphertext::HINT));
        }

        Ok(Self::with_value(context, kind, name, source, data))
    }

    /// Creates a file whose value has been read and checked.
    pub(super) fn with_value(
        context: &Context<'_>,
        kind: FileKind,
        name: String,
        source: Source,
        mut data: Vec<u8>,
    ) -> Self {
        // The cluster rejects empty values, so store a template that expands to an empty string.
        let is_empty = data.is_empty() && context.is_compose();
        if is_empty {
            data = br#"{{""}}"#.to_vec();
        }

        let stack = &context.project.name;
        Self {
            kind,
            name,
            has_fixed_name: false,
            is_project_file: false,
            data,
            labels: [(STACK_LABEL.to_owned(), stack.clone())].into(),
            template_driver: is_empty.then(|| "golang".to_owned()),
            source,
            label_pairs: vec![format!("{STACK_LABEL}={stack}")],
        }
    }
}

/// Returns the error for a secret or config whose value cannot be read.
pub(super) fn unreadable(name: &str, from: &str, why: &dyn Display) -> ComposeError {
    ComposeError::Unreadable(format!("cannot read the value of {name} from {from}: {why}"))
}

fn has_fixed_name(declared: &Field<'_>) -> Result<bool> {
    Ok(declared.get("name")?.is_some_and(|name| !name.is_empty()))
}

/// The name in the cluster of the secret or config that `field` refers to.
pub(super) fn name_in_cluster(
    context: &Context<'_>,
    kind: FileKind,
    name: &str,
    field: &Field<'_>,
) -> Result<String> {
    let Some(declared) = context.declared(&kind.key(), name)? else {
        return field.fail(format!(
            "{} \"{name}\" is not declared under {}",
            kind.name(),
            kind.key()
        ));
    };
    let full = context.project.full_name(name, &declared)?;
    let may_rename =
        context.is_compose() && !is_external(&declared)? && !has_fixed_name(&declared)?;
    Ok(if may_rename { names::valid_file_name(&full) } else { full })
}

/// Returns how a declared secret or config is stored. Configs can be read back from the cluster, so
/// one that is decrypted becomes a secret.
fn stored_kind(context: &Context<'_>, kind: FileKind, name: &str) -> Result<FileKind> {
    let file = match context.declared(&kind.key(), name)? {
        Some(declared) if kind == FileKind::Config && !is_external(&declared)? => {
            declared.get("file")?
        }
        _ => None,
    };
    let Some(file) = file else { return Ok(kind) };
    if !context.host.is_encrypted(&context.project.path(&file, &file.text()?)?) {
        return Ok(kind);
    }

    if context.declared(&FileKind::Secret.key(), name)?.is_some() {
        return file.fail("an encrypted config is stored as a secret, and a secret has its name");
    }
    Ok(FileKind::Secret)
}

/// `secrets` or `configs` of a service.
pub(super) fn references(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let kind = match value.key() {
        "secrets" => FileKind::Secret,
        _ => FileKind::Config,
    };

    for item in value.items() {
        let source = if item.value.is_object() { item.text_of("source")? } else { item.text()? };
        let mut pairs = vec![("source", name_in_cluster(builder.context, kind, &source, &item)?)];
        let stored = stored_kind(builder.context, kind, &source)?;
        // The default target uses the name in the compose file, without the project's prefix.
        let mut target = match kind {
            FileKind::Config => format!("/{source}"),
            FileKind::Secret => source,
        };
        for (key, value) in item.map().unwrap_or_default() {
            match key {
                "target" => target = value.text()?,
                "mode" => pairs.push((key, value.mode()?)),
                "uid" | "gid" => pairs.push((key, value.text()?)),
                _ if key == "source" || key.starts_with("x-") => {}
                _ => return value.fail("unknown key"),
            }
        }
        // The relative target of a secret would begin at /run/secrets.
        if stored != kind && !target.starts_with('/') {
            target.insert(0, '/');
        }
        pairs.push(("target", target));

        let text = keyed(&pairs);
        builder.flag(stored.name(), &text);
        let read = reference::file(&text).or_else(|why| item.fail(why))?;
        refer(builder, stored, read.source, read.file);
    }
    Ok(())
}

/// Puts a secret or config into the containers.
pub(super) fn refer(builder: &mut Builder<'_>, kind: FileKind, name: String, file: FileTarget) {
    match kind {
        FileKind::Secret => builder.container.secrets.push(SecretReference {
            secret_id: String::new(),
            secret_name: name,
            target: Some(secret_reference::Target::File(file)),
        }),
        FileKind::Config => builder.container.configs.push(ConfigReference {
            config_id: String::new(),
            config_name: name,
            target: Some(config_reference::Target::File(file)),
        }),
    }
}

impl Service {
    /// The secrets and configs that it uses, by their names in the cluster.
    pub fn files(&self) -> Vec<(FileKind, &str)> {
        let runtime = self.spec.task.as_ref().and_then(|task| task.runtime.as_ref());
        let Some(Runtime::Container(container)) = runtime else {
            return Vec::new();
        };
        let secrets = container.secrets.iter().map(|s| (FileKind::Secret, &*s.secret_name));
        let configs = container.configs.iter().map(|c| (FileKind::Config, &*c.config_name));
        secrets.chain(configs).collect()
    }
}

/// The secrets and configs that are not external. Compose reads only those that services use.
pub(super) fn declared(context: &Context<'_>, services: &[Service]) -> Result<Vec<File>> {
    let used: BTreeSet<_> = services.iter().flat_map(Service::files).collect();
    let mut files = Vec::new();
    for kind in [FileKind::Secret, FileKind::Config] {
        for (name, field) in context.project.part(&kind.key()).map()? {
            let stored = stored_kind(context, kind, name)?;
            let name = name_in_cluster(context, kind, name, &field)?;
            if !is_external(&field)?
                && (!context.is_compose() || used.contains(&(stored, name.as_str())))
            {
                files.push(file(context, stored, name, &field)?);
            }
        }
    }
    Ok(files)
}

fn file(context: &Context<'_>, kind: FileKind, name: String, field: &Field<'_>) -> Result<File> {
    let mut source = None;
    let mut pairs = Vec::new();
    let mut template_driver = None;
    for (key, value) in field.map()? {
        match key {
            "file" => source = Some(Source::File(context.project.path(&value, &value.text()?)?)),
            "content" => source = Some(Source::Text(value.text()?)),
            "environment" => source = Some(Source::Variable(value.text()?, value.path)),
            "labels" => pairs = value.pairs()?,
            "template_driver" => template_driver = Some(value.text()?),
            "driver" | "driver_opts" => {
                context.refuse(&value, "create the secret first and declare it as external")
            }
            "name" | "external" => {}
            _ if key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    let Some(source) = source else {
        return field.fail("say where its value is: file, content or environment");
    };

    let mut file = File::new(context, kind, name, source)?;
    file.has_fixed_name = has_fixed_name(field)?;
    file.template_driver = template_driver.or(file.template_driver);
    // Prepend the user's labels, so that they cannot override the stack label.
    file.label_pairs.splice(0..0, pairs);
    file.labels = labels(&file.label_pairs).or_else(|why| field.fail(format!("labels: {why}")))?;
    Ok(file)
}
