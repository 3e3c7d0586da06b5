//! All that a compose file declares.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub use types::naming::STACK_LABEL;
use types::network::NODE_NETWORKS;

use crate::field::{Field, Result, quoted};
use crate::load::Document;
use crate::service::{Context, Flags, service};

/// Docker's label with the image of a service as the file names it.
pub const IMAGE_LABEL: &str = "com.docker.stack.image";

/// What is to be there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stack {
    /// Networks that are made for it. Those of others are not listed.
    pub networks: Vec<NetworkDeclaration>,
    /// Secrets that are made for it.
    pub secrets: Vec<FileDeclaration>,
    /// Configs that are made for it.
    pub configs: Vec<FileDeclaration>,
    /// Services.
    pub services: Vec<ServiceDeclaration>,
    /// What the file says and nobody here can do, by path.
    pub ignored: Vec<String>,
}

/// A network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkDeclaration {
    /// Name in the cluster.
    pub name: String,
    /// Flags of `network create`.
    pub flags: Vec<String>,
}

/// A secret or config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileDeclaration {
    /// Name in the cluster.
    pub name: String,
    /// The file chose that name, so others may rely on it.
    pub has_fixed_name: bool,
    /// Its value.
    pub source: Source,
    /// Labels, as `KEY=VALUE`.
    pub labels: Vec<String>,
    /// Template language of the value.
    pub template_driver: Option<String>,
}

/// Where a value is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// In a file.
    File(PathBuf),
    /// In the compose file itself.
    Text(String),
    /// In a variable of the environment.
    Variable(String),
}

/// A service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceDeclaration {
    /// Name in the cluster.
    pub name: String,
    /// Flags of `service create`.
    pub flags: Vec<String>,
    /// Files with variables, named in the flags, that need not exist.
    pub optional_files: Vec<PathBuf>,
    /// Image.
    pub image: String,
    /// Command and arguments; empty if the image says it.
    pub command: Vec<String>,
}

impl ServiceDeclaration {
    /// Takes the optional files out of the flags that do not exist.
    pub fn skip_missing_files(&mut self, exists: impl Fn(&Path) -> bool) {
        for missing in self.optional_files.iter().filter(|path| !exists(path)) {
            let flag = format!("--env-file={}", missing.display());
            self.flags.retain(|other| *other != flag);
        }
    }
}

impl Stack {
    /// Reads a document that is in the directory `dir`, for a stack of this name.
    ///
    /// # Errors
    /// If a part makes no sense, with its path.
    pub fn of(document: &Document, name: &str, dir: &Path) -> Result<Self> {
        let whole = Field {
            path: String::new(),
            value: &document.value,
        };
        let mut stack = Self::default();
        let context = Context {
            stack: name,
            dir,
            home: document.home.as_deref(),
            whole: whole.clone(),
        };
        for (key, part) in whole.map()? {
            match key {
                "services" => stack.read_services(&context, &part)?,
                "secrets" => stack.secrets = files(&context, &part)?,
                "configs" => stack.configs = files(&context, &part)?,
                "version" | "name" | "networks" | "volumes" => {}
                _ if key.starts_with("x-") => {}
                "include" => return part.fail("name all files with --compose-file instead"),
                _ => return part.fail("unknown key"),
            }
        }
        if stack.services.is_empty() {
            let services = Field {
                path: "services".to_owned(),
                value: &document.value,
            };
            return services.fail("at least one is needed");
        }
        stack.networks = networks(&context, &stack.services)?;
        stack.label(name);
        Ok(stack)
    }

    /// By their labels all parts are found again.
    fn label(&mut self, name: &str) {
        let of_stack = format!("{STACK_LABEL}={name}");
        let networks = self.networks.iter_mut().map(|network| &mut network.flags);
        networks.for_each(|flags| flags.push(format!("--label={of_stack}")));
        for file in self.secrets.iter_mut().chain(&mut self.configs) {
            file.labels.push(of_stack.clone());
        }
        for service in &mut self.services {
            service.flags.extend([
                format!("--label={of_stack}"),
                format!("--label={IMAGE_LABEL}={}", service.image),
                format!("--container-label={of_stack}"),
            ]);
        }
    }

    /// Commands that do the same, in their order.
    pub fn commands(&self) -> Vec<String> {
        let networks = self.networks.iter().map(|network| {
            let line = [&network.flags[..], std::slice::from_ref(&network.name)].concat();
            command("network create", &line)
        });
        let files = |kind: &'static str, files: &'_ [FileDeclaration]| {
            let line = files.iter().map(move |file| {
                let (before, from) = match &file.source {
                    Source::File(path) => (String::new(), path.display().to_string()),
                    Source::Text(text) => (format!("printf %s {} | ", word(text)), "-".to_owned()),
                    Source::Variable(name) => (format!("printf %s \"${name}\" | "), "-".to_owned()),
                };
                let labels = file.labels.iter().map(|label| format!("--label={label}"));
                let driver = file.template_driver.iter();
                let driver = driver.map(|driver| format!("--template-driver={driver}"));
                let flags = labels.chain(driver);
                let line: Vec<_> = flags.chain([file.name.clone(), from]).collect();
                before + &command(&format!("{kind} create"), &line)
            });
            line.collect::<Vec<_>>()
        };
        let services = self.services.iter().map(|service| {
            let name = format!("--name={}", service.name);
            let image = [name, service.image.clone()];
            let line = [&service.flags[..], &image, &service.command].concat();
            command("service create", &line)
        });
        let secrets = files("secret", &self.secrets);
        let configs = files("config", &self.configs);
        networks
            .chain(secrets)
            .chain(configs)
            .chain(services)
            .collect()
    }

    fn read_services(&mut self, context: &Context<'_>, part: &Field<'_>) -> Result<()> {
        for (name, field) in part.map()? {
            let service = service(context, name, &field, &mut self.ignored)?;
            self.services.push(service);
        }
        Ok(())
    }
}

fn command(verb: &str, words: &[String]) -> String {
    let words: Vec<_> = words.iter().map(|text| word(text)).collect();
    format!("swarmctl {verb} {}", words.join(" "))
}

/// A word as a shell takes it, in quotes only if it needs them.
fn word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_=/.,:@%+".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => quoted(&[text.to_owned()]),
    }
}

pub(crate) fn is_external(declared: &Field<'_>) -> Result<bool> {
    match declared.get("external")? {
        Some(external) if external.value.is_object() => Ok(true),
        Some(external) => external.truth(),
        None => Ok(false),
    }
}

/// The networks that services are on and that are not somebody else's.
fn networks(
    context: &Context<'_>,
    services: &[ServiceDeclaration],
) -> Result<Vec<NetworkDeclaration>> {
    let flags = services.iter().flat_map(|service| &service.flags);
    let used = flags.filter_map(|flag| flag.strip_prefix("--network=name="));
    let used: BTreeSet<_> = used.filter_map(|value| value.split(',').next()).collect();
    let declared = context.whole.get("networks")?;
    let declared = declared.map_or(Ok(Vec::new()), |declared| declared.map())?;
    let mut networks = Vec::new();
    let default = format!("{}_default", context.stack);
    if used.contains(default.as_str()) && !declared.iter().any(|(name, _)| *name == "default") {
        networks.push(NetworkDeclaration {
            name: default,
            flags: Vec::new(),
        });
    }
    for (name, field) in declared {
        let name = context.full_name(name, &field)?;
        let is_ours = !is_external(&field)? && !NODE_NETWORKS.contains(&name.as_str());
        if is_ours && used.contains(name.as_str()) {
            let flags = network(&field)?;
            networks.push(NetworkDeclaration { name, flags });
        }
    }
    Ok(networks)
}

fn network(field: &Field<'_>) -> Result<Vec<String>> {
    let mut flags = Flags::default();
    for (key, value) in field.map()? {
        match key {
            "driver" => flags.add("driver", value.text()?),
            "driver_opts" => flags.each("opt", value.pairs()?),
            "labels" => flags.each("label", value.pairs()?),
            "internal" if value.truth()? => flags.0.push("--internal".to_owned()),
            "enable_ipv6" if value.truth()? => flags.0.push("--ipv6".to_owned()),
            "attachable" if value.truth()? => flags.0.push("--attachable".to_owned()),
            "ipam" => ipam(&value, &mut flags)?,
            "name" | "external" | "internal" | "enable_ipv6" | "attachable" => {}
            _ if key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    Ok(flags.0)
}

fn ipam(field: &Field<'_>, flags: &mut Flags) -> Result<()> {
    let Some(configs) = field.get("config")? else {
        return Ok(());
    };
    for (key, value) in configs
        .items()
        .iter()
        .map(Field::map)
        .collect::<Result<Vec<_>>>()?
        .concat()
    {
        match key {
            "subnet" => flags.add("subnet", value.text()?),
            "gateway" => flags.add("gateway", value.text()?),
            "ip_range" => flags.add("ip-range", value.text()?),
            "aux_addresses" => flags.each("aux-address", value.pairs()?),
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

/// Secrets or configs that are not somebody else's.
fn files(context: &Context<'_>, part: &Field<'_>) -> Result<Vec<FileDeclaration>> {
    let mut files = Vec::new();
    for (name, field) in part.map()? {
        if is_external(&field)? {
            continue;
        }
        let (mut source, mut labels, mut template_driver) = (None, Vec::new(), None);
        for (key, value) in field.map()? {
            match key {
                "file" => source = Some(Source::File(context.path(&value, &value.text()?)?)),
                "content" => source = Some(Source::Text(value.text()?)),
                "environment" => source = Some(Source::Variable(value.text()?)),
                "labels" => labels = value.pairs()?,
                "template_driver" => template_driver = Some(value.text()?),
                "name" | "external" => {}
                _ if key.starts_with("x-") => {}
                _ => return value.fail("unknown key"),
            }
        }
        let Some(source) = source else {
            return field.fail("say where its value is: file, content or environment");
        };
        files.push(FileDeclaration {
            name: context.full_name(name, &field)?,
            has_fixed_name: field.get("name")?.is_some_and(|name| !name.is_empty()),
            source,
            labels,
            template_driver,
        });
    }
    Ok(files)
}
