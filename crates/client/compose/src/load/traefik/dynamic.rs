//! Turns the dynamic configuration files of a Traefik service into its labels. See
//! [`ingress_traefik::dynamic_files`].

use std::collections::BTreeMap;

use ingress_routes::middleware::read_users;
use ingress_traefik::dynamic_files::{ROUTES_LABEL, SKIPPED_LABEL, client_auth_label, labels_for};
use ingress_traefik::{Labels, Settings};
use serde_json::Value;

use super::files::{self, Container};
use super::labels;

const FILE_BYTES_MAX: usize = 256 << 10;

/// The number of skipped files that the refusal of a router names.
const NAMED_FILES_MAX: usize = 3;

/// What the files of one Traefik service amount to.
#[derive(Default)]
pub(super) struct DynamicFiles {
    pub(super) labels: BTreeMap<String, String>,
    /// The files that could not be used, each with its defect.
    pub(super) skipped: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Returns a field of a mapping. Traefik ignores the case of keys.
fn field<'a>(value: &'a Value, name: &str) -> &'a Value {
    let mut fields = value.as_object().into_iter().flatten();
    fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value)
}

/// Returns the definitions in one section of all files. As in Traefik, the first of a name counts.
fn definitions<'a>(
    files: &'a [Value],
    protocol: &str,
    section: &str,
) -> BTreeMap<&'a str, &'a Value> {
    let sections =
        files.iter().rev().filter_map(|file| field(field(file, protocol), section).as_object());
    sections.flatten().map(|(name, definition)| (name.as_str(), definition)).collect()
}

fn load(container: Container<'_>, path: &str) -> Result<Value, &'static str> {
    let text = container.read(path).ok_or("cannot be read here")?;
    if text.len() > FILE_BYTES_MAX {
        return Err("is larger than 256 KiB");
    }
    if files::without_comments(&text).any(|line| line.contains("{{")) {
        return Err("contains a template");
    }
    files::parse(path, &text)
}

impl DynamicFiles {
    pub(super) fn read(container: Container<'_>, settings: &Settings) -> Self {
        let mut result = Self::default();
        let files = settings
            .dynamic_path
            .as_ref()
            .map(|root| result.load_all(container, root))
            .unwrap_or_default();

        result.add_section(&files, "middlewares");
        for (name, options) in definitions(&files, "tls", "options") {
            let client_auth = field(options, "clientAuth");
            let is_optional = field(client_auth, "clientAuthType")
                .as_str()
                .is_some_and(|kind| !kind.starts_with("Require"));
            let is_required = !client_auth.is_null() && !is_optional;
            result.labels.insert(client_auth_label(name), is_required.to_string());
        }

        let routers = Vec::from_iter(definitions(&files, "http", "routers").into_keys());
        if Labels::new(labels(container.service)).serves_file_routes() {
            result.add_section(&files, "routers");
            result.add_services(&files, settings);
        } else if !routers.is_empty() {
            result.warnings.push(format!(
                "the routers in Traefik's files ({}) are not served; an admin can agree to them \
                 with the label {ROUTES_LABEL}=true",
                routers.join(", ")
            ));
        }
        for protocol in ["tcp", "udp"] {
            for name in definitions(&files, protocol, "routers").keys() {
                result.warnings.push(format!(
                    "the {protocol} router {name:?} in Traefik's files is not served"
                ));
            }
        }
        result
    }

    fn load_all(&mut self, container: Container<'_>, root: &str) -> Vec<Value> {
        let is_configuration = |path: &String| {
            [".yml", ".yaml", ".toml"].iter().any(|end| path.to_ascii_lowercase().ends_with(end))
        };

        let mut files = Vec::new();
        for path in container.paths_below(root).into_iter().filter(is_configuration) {
            match load(container, &path) {
                Ok(file) => files.push(file),
                Err(defect) => self.skip(container, &path, defect),
            }
        }
        if files.is_empty() && self.skipped.is_empty() {
            self.skipped.push(format!("Traefik's {root} has no file that can be read here"));
        }

        if !self.skipped.is_empty() {
            let named = &self.skipped[..self.skipped.len().min(NAMED_FILES_MAX)];
            self.labels.insert(SKIPPED_LABEL.to_owned(), named.join("; "));
        }
        files
    }

    fn skip(&mut self, container: Container<'_>, path: &str, defect: &str) {
        self.skipped.push(format!("Traefik's {path} {defect}"));

        // The default TLS options protect routers that do not name them.
        let text = container.read(path).unwrap_or_default().to_ascii_lowercase();
        if files::without_comments(&text).any(|line| line.contains("clientauth")) {
            self.labels.insert(client_auth_label("default"), true.to_string());
        }
    }

    fn add_section(&mut self, files: &[Value], section: &str) {
        for (name, definition) in definitions(files, "http", section) {
            let mut options = files::flatten(definition);
            // A router that uses a plugin is refused, so its options and keys need not be stored.
            if !field(definition, "plugin").is_null() {
                options = vec![("plugin".to_owned(), "true".to_owned())];
            }
            self.labels.extend(labels_for(section, name, options));
        }
    }

    /// Adds the services, each with the setting of its transport for certificates.
    fn add_services(&mut self, files: &[Value], settings: &Settings) {
        let transports = definitions(files, "http", "serversTransports");
        for (name, definition) in definitions(files, "http", "services") {
            let transport = field(field(definition, "loadBalancer"), "serversTransport").as_str();
            let is_insecure = transport.map_or(settings.skips_verification, |name| {
                let named = transports.get(name.trim_end_matches("@file"));
                named.is_some_and(|transport| *field(transport, "insecureSkipVerify") == true)
            });

            let mut options = files::flatten(definition);
            options.push(("loadBalancer.insecureSkipVerify".to_owned(), is_insecure.to_string()));
            self.labels.extend(labels_for("services", name, options));
        }
    }
}

/// Returns the labels that replace each `usersFile` of a service with the users in that file of
/// Traefik. A file that cannot be used stays, so that its routers are refused.
pub(super) fn users_from_files(
    traefik: Container<'_>,
    service: &Value,
    warnings: &mut Vec<String>,
) -> BTreeMap<String, String> {
    let mut replacements = BTreeMap::new();
    for (key, path) in labels(service) {
        let lower = key.to_ascii_lowercase();
        let Some(middleware) = lower.strip_suffix(".basicauth.usersfile") else { continue };
        let Some(content) = traefik.read(path) else { continue };

        match read_users(content.as_bytes()) {
            Ok(users) => {
                // An item with an index continues the list of the label `users`.
                replacements.insert(format!("{middleware}.basicauth.users[file]"), users.join(","));
                replacements.insert(key.to_owned(), String::new());
            }
            Err(why) => warnings.push(format!("Traefik's {path} {why}")),
        }
    }
    replacements
}
