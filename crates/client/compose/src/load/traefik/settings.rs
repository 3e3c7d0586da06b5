//! Reads the static configuration of a file's own Traefik service.

use ingress_traefik::{Exposure, Labels, Published, Settings, is_traefik, static_file_names};
use serde_json::Value;

use super::files::{self, Container, Found, Keys};
use super::{items, labels, port};
use crate::error::Result;
use crate::field::Field;
use crate::host::Host;
use crate::load::Project;
use crate::load::environment::EnvFile;

/// Reads `env_file`, which the loader merges only in the Compose dialect and for selected services.
fn file_variables(project: &Project, host: &Host, service: &Field<'_>) -> Result<Vec<String>> {
    let mut variables = Vec::new();
    for file in EnvFile::list(host, project, service.items_of("env_file")?)? {
        variables.extend(file.raw(host, project.variables_at(&service.path))?);
    }
    Ok(variables)
}

fn published_ports(service: &Value) -> Vec<Published> {
    let read = |mapping: &Value| {
        let address = mapping["host_ip"].as_str().unwrap_or_default();
        let is_public = ["", "0.0.0.0", "::"].contains(&address);
        let target = port(&mapping["target"])?;
        // Everyone can also reach a port whose number the engine chooses.
        let published = port(&mapping["published"]).filter(|port| *port != 0).unwrap_or(target);
        Some(Published { target, port: if is_public { published } else { 0 } })
    };
    items(service, "ports")
        .filter(|mapping| mapping["protocol"] == "tcp")
        .filter_map(read)
        .collect()
}

fn uses_host_network(project: &Project, service: &Value) -> bool {
    let is_host = |key: &String| {
        let network = &project.model["networks"][key];
        let name = network["name"].as_str().or(network["external"]["name"].as_str());
        name.map_or(key == "host" && network["external"] == true, |name| name == "host")
    };
    service["network_mode"] == "host"
        || service["networks"].as_object().is_some_and(|networks| networks.keys().any(is_host))
}

/// Returns whether a service has no replicas, and does not join the network of a VPN client.
fn is_idle(service: &Value) -> bool {
    let replicas = Field::at("", &service["deploy"]["replicas"]).text();
    replicas.is_ok_and(|count| count == "0") && service["network_mode"].is_null()
}

/// Returns the settings of a service in canonical form, if it is Traefik.
pub(super) fn read(
    project: &Project,
    host: &Host,
    name: &str,
    service: &Value,
) -> Option<Settings> {
    let words = |key: &str| Field::at("", &service[key]).words().unwrap_or_default();
    let arguments = [words("entrypoint"), words("command")].concat();
    if !is_traefik(service["image"].as_str().unwrap_or_default(), &arguments) {
        return None;
    }
    let field = Field::at(format!("services.{name}"), service);
    let from_files = file_variables(project, host, &field);
    let mut unread = from_files.is_err().then(|| "env_file".to_owned());
    let own = Field::at("", &service["environment"]).pairs();
    let variables = [from_files.unwrap_or_default(), own.unwrap_or_default()].concat();

    let exposure = Exposure {
        ports: &published_ports(service),
        uses_host_network: uses_host_network(project, service),
        is_idle: is_idle(service),
        labels: &Labels::new(labels(service)),
    };
    let has_flags = Settings::new(&arguments, &variables, &[], exposure).has_entry_points();

    let mut keys = Keys::new();
    for name in static_file_names(&arguments) {
        for found in (Container { project, host, service }).sources(&name) {
            match found {
                Found::Text(text) => match files::parse(&name, &text) {
                    Ok(parsed) => keys.extend(files::flatten(&parsed)),
                    Err(_) => unread = Some(name.clone()),
                },
                // With entry points in its flags, Traefik has no file in such a directory.
                Found::Unknown { is_directory: true } if has_flags => {}
                Found::Unknown { .. } => unread = Some(name.clone()),
                Found::Nothing => {}
            }
        }
    }

    let mut settings = Settings::new(&arguments, &variables, &keys, exposure);
    settings.mark_as_changed();
    let is_built_in = !service["build"].is_null() && !settings.has_entry_points();
    settings.unread_file = unread.or(is_built_in.then(|| "configuration in its image".to_owned()));
    Some(settings)
}
