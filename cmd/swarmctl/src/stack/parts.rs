//! The parts of a stack, read as the command line reads them.

use std::collections::BTreeSet;

use clap::{Args, Parser};
use compose::{NetworkDeclaration, ServiceDeclaration, Stack};
use types::network::NODE_NETWORKS;
use wire::api::NetworkSpec;

use super::files::File;
use crate::error::{CliError, Result};
use crate::flags::lists::List;
use crate::network;
use crate::payload::Kind;
use crate::service::create::CreateArgs;
use crate::spec::container::credential_config;
use crate::spec::edit;

/// What all services of a stack are created with.
#[derive(Debug, Args)]
pub(super) struct Switches {
    /// Send the registry credentials of this user to the nodes
    #[arg(long)]
    with_registry_auth: bool,
    /// Do not ask the registries which images the tags mean now
    #[arg(long)]
    no_resolve_image: bool,
    /// When the registries are asked; "changed" is for images that the files name differently now
    #[arg(long, value_name = "WHEN", value_parser = ["always", "changed", "never"])]
    #[arg(default_value = "always")]
    pub resolve_image: String,
}

/// The flags of a service, read as the command line reads them.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct ServiceLine {
    #[command(flatten)]
    create: CreateArgs,
}

/// The flags of a network.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct NetworkLine {
    #[command(flatten)]
    create: network::CreateArgs,
}

/// All parts, read and found to make sense.
pub(super) struct Wanted {
    /// By name.
    pub networks: Vec<(String, NetworkSpec)>,
    pub files: Vec<File>,
    pub services: Vec<CreateArgs>,
}

impl Wanted {
    /// Reads what a stack declares, and the files that it names.
    ///
    /// # Errors
    /// If a value makes no sense or a file cannot be read.
    pub(super) fn read(stack: &mut Stack, switches: &Switches) -> Result<Self> {
        let switches = [
            (switches.with_registry_auth, "--with-registry-auth"),
            (
                switches.no_resolve_image || switches.resolve_image == "never",
                "--no-resolve-image",
            ),
        ];
        for (_, switch) in switches.into_iter().filter(|(is_on, _)| *is_on) {
            let flags = stack.services.iter_mut().map(|service| &mut service.flags);
            flags.for_each(|flags| flags.push(switch.to_owned()));
        }
        let secrets = stack.secrets.iter().map(|file| (Kind::Secret, file));
        let configs = stack.configs.iter().map(|file| (Kind::Config, file));
        let files = secrets.chain(configs);
        Ok(Self {
            networks: stack
                .networks
                .iter()
                .map(network_line)
                .collect::<Result<_>>()?,
            files: files
                .map(|(kind, file)| File::read(kind, file))
                .collect::<Result<_>>()?,
            services: stack
                .services
                .iter()
                .map(service_line)
                .collect::<Result<_>>()?,
        })
    }

    /// Secrets and configs that services use and that are somebody else's.
    pub(super) fn external_files(&self) -> Result<BTreeSet<(Kind, String)>> {
        let mut used = BTreeSet::new();
        for service in &self.services {
            for (list, kind) in [(List::Secret, Kind::Secret), (List::Config, Kind::Config)] {
                let names = edit::wanted(&service.lists.0, list)?;
                used.extend(names.into_iter().map(|name| (kind, name)));
            }
            let credential = service.spec.container.credential_spec.as_deref();
            used.extend(
                credential
                    .and_then(credential_config)
                    .map(|name| (Kind::Config, name.to_owned())),
            );
        }
        for file in &self.files {
            used.remove(&(file.kind, file.declared.clone()));
        }
        Ok(used)
    }

    /// The same for networks of the cluster.
    pub(super) fn external_networks(&self) -> Result<BTreeSet<String>> {
        let mut used = BTreeSet::new();
        for service in &self.services {
            used.extend(edit::wanted(&service.lists.0, List::Network)?);
        }
        for name in self
            .networks
            .iter()
            .map(|(name, _)| name.as_str())
            .chain(NODE_NETWORKS)
        {
            used.remove(name);
        }
        Ok(used)
    }
}

fn service_line(service: &ServiceDeclaration) -> Result<CreateArgs> {
    let mut line = service.flags.clone();
    line.push(format!("--name={}", service.name));
    line.push("--".to_owned());
    line.push(service.image.clone());
    line.extend(service.command.iter().cloned());
    let refuse = |why: String| CliError::Usage(format!("service {}: {why}", service.name));
    let read = ServiceLine::try_parse_from(&line).map_err(|error| refuse(reason(&error)))?;
    let mut create = read.create;
    let checked = create.check().and_then(|()| create.read_env_files());
    checked.map_err(|error| refuse(error.to_string()))?;
    Ok(create)
}

fn network_line(declared: &NetworkDeclaration) -> Result<(String, NetworkSpec)> {
    let name = &declared.name;
    let line = [&declared.flags[..], std::slice::from_ref(name)].concat();
    let refuse = |error| CliError::Usage(format!("network {name}: {}", reason(&error)));
    let read = NetworkLine::try_parse_from(&line).map_err(refuse)?;
    Ok((name.clone(), network::spec(read.create)?))
}

/// What a parser says is wrong, without its advice on the command line.
fn reason(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines = text
        .lines()
        .map(str::trim)
        .take_while(|line| !line.is_empty());
    let lines: Vec<_> = lines.collect();
    lines.join(" ").trim_start_matches("error: ").to_owned()
}
