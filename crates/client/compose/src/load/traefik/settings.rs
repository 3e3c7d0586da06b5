//! Reads the static configuration of a file's own Traefik service.

use std::path::Path;

use serde_json::Value;
use traefik_labels::{
    Exposure, Labels, Published, Settings, below_mount, is_traefik, static_file_names,
};

use super::{items, labels, port};
use crate::error::Result;
use crate::field::{Field, join};
use crate::host::Host;
use crate::load::environment::EnvFile;
use crate::load::{Dialect, Project, yaml};

/// The keys of a configuration file, by their path.
type Keys = Vec<(String, String)>;

fn flatten(path: &str, value: &Value, keys: &mut Keys) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                flatten(&join(path, key), value, keys);
            }
        }
        _ => {
            let texts = Field::at("", value).texts().unwrap_or_default();
            keys.push((path.to_owned(), texts.join(",")));
        }
    }
}

/// Reads the sections and the simple keys of TOML. Of a list on several lines only the bracket
/// remains, which is enough to tell that there is one.
fn toml(text: &str) -> Keys {
    let (mut table, mut keys) = ("", Keys::new());
    for line in text.lines().map(|line| line.split('#').next().unwrap_or_default().trim()) {
        if line.starts_with('[') {
            table = line.trim_matches(['[', ']']);
        } else if let Some((key, value)) = line.split_once('=').filter(|(_, v)| v.trim() != "[]") {
            let path = join(table, key.trim()).replace('"', "");
            keys.push((path, value.trim().trim_matches(['"', '\'']).to_owned()));
        }
    }
    keys
}

fn parse(name: &str, text: &str) -> Option<Keys> {
    if name.ends_with(".toml") {
        // A whole entry point in an inline table would be overlooked.
        let is_inline = |(path, value): &(String, String)| {
            let is_entry_point = path.to_ascii_lowercase().starts_with("entrypoints");
            is_entry_point && path.matches('.').count() < 2 && value.starts_with('{')
        };
        return Some(toml(text)).filter(|keys| !keys.iter().any(is_inline));
    }
    let mut keys = Keys::new();
    for document in yaml::documents(name, text, Dialect::Compose).ok()? {
        flatten("", &document.value, &mut keys);
    }
    Some(keys)
}

/// What a mount or a config provides at a path in the container.
enum Found {
    Text(String),
    Nothing,
    /// The file is there or may be, but not on this machine.
    Unknown {
        is_directory: bool,
    },
}

fn from_mount(project: &Project, host: &Host, mount: &Value, name: &str) -> Found {
    let Some(rest) = below_mount(mount["target"].as_str().unwrap_or_default(), name) else {
        return Found::Nothing;
    };
    let source = mount["source"].as_str().filter(|_| mount["type"] == "bind");
    let source = source.and_then(|text| project.path(&Field::at("", mount), text).ok());
    let is_directory = !rest.is_empty();
    let Some(source) = source.filter(|path| path.exists()) else {
        return Found::Unknown { is_directory };
    };
    let file = if is_directory { source.join(rest) } else { source };
    match host.text(&file) {
        Ok(text) => Found::Text(text),
        Err(_) if !file.exists() => Found::Nothing,
        Err(_) => Found::Unknown { is_directory: false },
    }
}

fn from_config(project: &Project, host: &Host, (part, used): (&str, &Value), name: &str) -> Found {
    let source = used["source"].as_str().unwrap_or_default();
    let target = used["target"].as_str().unwrap_or(source);
    let base = if part == "secrets" { "/run/secrets" } else { "/" };
    if Path::new(base).join(target) != Path::new(name) {
        return Found::Nothing;
    }
    let declared = &project.model[part][source];
    let file = || host.text(&project.dir.join(declared["file"].as_str()?)).ok();
    let text = declared["content"].as_str().map(str::to_owned).or_else(file);
    text.map_or(Found::Unknown { is_directory: false }, Found::Text)
}

/// Reads `env_file`, which the loader merges only in the Compose dialect and for selected services.
fn file_variables(project: &Project, host: &Host, service: &Field<'_>) -> Result<Vec<String>> {
    let mut variables = Vec::new();
    for file in EnvFile::list(project, service.items_of("env_file")?)? {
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
        let mounts = items(service, "volumes").map(|one| from_mount(project, host, one, &name));
        let files = ["configs", "secrets"].into_iter();
        let files = files.flat_map(|part| items(service, part).map(move |one| (part, one)));
        for found in mounts.chain(files.map(|used| from_config(project, host, used, &name))) {
            match found {
                Found::Text(text) => match parse(&name, &text) {
                    Some(parsed) => keys.extend(parsed),
                    None => unread = Some(name.clone()),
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
