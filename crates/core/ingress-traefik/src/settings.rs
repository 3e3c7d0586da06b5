//! The static configuration of a Traefik service, as far as it decides who can reach a router.

use std::collections::{BTreeMap, BTreeSet};

use crate::labels::{Labels, Options, PUBLIC_LABEL, add, boolean, list};

pub(crate) const HTTP: u16 = 80;
pub(crate) const HTTPS: u16 = 443;

/// The flag of a summary that lists the public ports, since its service publishes none.
const PUBLIC_PORTS_FLAG: &str = "swarmd.publicports";

/// A port that a Traefik service publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Published {
    /// The port in the container.
    pub target: u16,
    /// The port of the node; 0 if only some addresses or nodes have it.
    pub port: u16,
}

/// How clients reach a Traefik service.
#[derive(Debug, Clone, Copy)]
pub struct Exposure<'a> {
    /// The TCP ports that it publishes.
    pub ports: &'a [Published],
    /// Whether it listens on the addresses of its node.
    pub uses_host_network: bool,
    /// Whether it has no replicas, so that its ports may have been removed for the ingress.
    pub is_idle: bool,
    /// Its labels, which may declare entry points public.
    pub labels: &'a Labels,
}

/// The static configuration of Traefik.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    pub(crate) entry_points: BTreeMap<String, EntryPoint>,
    /// Which of the ports 80 and 443 are public for an entry point that is not defined.
    pub(crate) public_ports: BTreeSet<u16>,
    pub(crate) origin: Origin,
    needs_enable: bool,
    constraint: String,
    /// The path of a configuration file that could not be read.
    pub unread_file: Option<String>,
    /// The path in its container of the file or directory with the dynamic configuration.
    pub dynamic_path: Option<String>,
    /// Whether it accepts any certificate from the servers that it forwards to.
    pub skips_verification: bool,
}

/// Who wrote the settings. A *summary* is the result of [`Settings::to_arguments`], which
/// `swarmctl` deploys in place of a Traefik service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The user, at some earlier time.
    #[default]
    User,
    /// The user, in the change that is being applied.
    UserJustNow,
    Summary,
    /// A service without replicas, ports or a declaration, which does not show what the real
    /// Traefik published. Some are stored, and the users of other tools write them.
    Placeholder,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EntryPoint {
    /// The port in the container.
    target: u16,
    /// The port that clients use, or 0 if only some addresses have it.
    pub(crate) port: u16,
    pub(crate) is_public: bool,
    pub(crate) is_default: bool,
    pub(crate) redirects: bool,
    pub(crate) middlewares: String,
    pub(crate) tls_options: String,
}

/// Returns whether a service is Traefik, by its image or its arguments. Its variables prove
/// nothing, because services often share a file of them.
pub fn is_traefik(image: &str, arguments: &[String]) -> bool {
    let name = image.split('@').next().and_then(|r| r.rsplit('/').next());
    name.and_then(|name| name.split(':').next()) == Some("traefik")
        || (flags(arguments).keys()).any(|path| path.starts_with("entrypoints."))
}

/// Returns whether arguments come from [`Settings::to_arguments`], and so hold no credentials.
pub fn is_summary(arguments: &[String]) -> bool {
    arguments.last().is_some_and(|last| last.starts_with(&format!("--{PUBLIC_PORTS_FLAG}=")))
}

/// Splits an argument that is a script for a shell. A flag with spaces in its value stays whole.
fn words(argument: &str) -> Vec<&str> {
    match argument.trim() {
        flag if flag.starts_with('-') => vec![flag],
        script => {
            let words = script.split_whitespace();
            words.map(|word| word.trim_matches(['"', '\''])).collect()
        }
    }
}

fn flags(arguments: &[String]) -> Options {
    let mut options = Options::new();
    let mut words = arguments.iter().flat_map(|one| words(one)).peekable();
    while let Some(word) = words.next() {
        // Traefik also accepts a single dash.
        let Some(flag) = word.strip_prefix("--").or(word.strip_prefix('-')) else {
            continue;
        };
        let (key, value) = flag.split_once('=').unwrap_or_else(|| {
            (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or("true"))
        });
        add(&mut options, &key.to_ascii_lowercase(), value);
    }
    options
}

/// Returns the paths in its container at which Traefik looks for its configuration file.
pub fn static_file_names(arguments: &[String]) -> Vec<String> {
    let given = flags(arguments)
        .remove("configfile")
        .map(|path| format!("/{}", path.trim_start_matches("./").trim_start_matches('/')));
    let directories = ["/etc/traefik", "/root/.config", ""].into_iter();
    let usual =
        directories.flat_map(|d| ["toml", "yaml", "yml"].map(|e| format!("{d}/traefik.{e}")));
    given.into_iter().chain(usual).collect()
}

/// Returns the part of `path` below the target of a mount, which is empty for the file itself.
pub fn below_mount<'a>(target: &str, path: &'a str) -> Option<&'a str> {
    let target = format!("/{}", target.trim_start_matches("./").trim_matches('/'));
    ingress_routes::path::below(&target, path).map(|rest| rest.trim_start_matches('/'))
}

/// Guesses the port of an entry point from its name. Any other name may be that of a private one.
pub(crate) fn usual_port(name: &str) -> Option<u16> {
    match name.replace(['-', '_'], "").as_str() {
        "web" | "http" | "webinsecure" | "insecure" => Some(HTTP),
        "websecure" | "websecured" | "https" | "secure" | "webssl" | "webtls" => Some(HTTPS),
        _ => None,
    }
}

impl Settings {
    /// Reads the flags, the variables as `NAME=VALUE`, and the keys of the configuration file. They
    /// are merged, although Traefik uses only one source, so that no protection is overlooked.
    pub fn new(
        arguments: &[String],
        variables: &[String],
        file: &[(String, String)],
        exposure: Exposure<'_>,
    ) -> Self {
        let mut options = flags(arguments);
        for (name, value) in variables.iter().filter_map(|text| text.split_once('=')) {
            if let Some(path) = name.to_ascii_lowercase().strip_prefix("traefik_") {
                add(&mut options, &path.replace('_', "."), value);
            }
        }
        for (path, value) in file {
            add(&mut options, &path.to_ascii_lowercase(), value);
        }

        let mut settings = Self::default();
        for (path, value) in &options {
            match path.splitn(3, '.').collect::<Vec<_>>()[..] {
                ["entrypoints", name, option] => {
                    let entry_point = settings.entry_points.entry(name.to_owned());
                    entry_point.or_default().set(option, value);
                }
                ["providers", "docker" | "swarm", "exposedbydefault"] => {
                    settings.needs_enable |= boolean(value) != Some(true);
                }
                ["serverstransport", "insecureskipverify"] => {
                    settings.skips_verification = boolean(value) == Some(true);
                }
                // The directory comes first, and wins as in Traefik.
                ["providers", "file", "directory" | "filename"] if !value.is_empty() => {
                    let path = value.trim_start_matches("./").trim_matches('/');
                    settings.dynamic_path.get_or_insert(format!("/{path}"));
                }
                ["providers", "docker" | "swarm", "constraints"] => {
                    value.clone_into(&mut settings.constraint);
                }
                _ => {}
            }
        }

        if let Some(ports) = flags(arguments).get(PUBLIC_PORTS_FLAG) {
            settings.read_summary(ports);
        } else {
            let has_evidence = !exposure.ports.is_empty()
                || exposure.uses_host_network
                || exposure.labels.others.contains_key(PUBLIC_LABEL);
            if exposure.is_idle && !has_evidence {
                settings.origin = Origin::Placeholder;
            }
            settings.publish(exposure);
        }
        settings.declare_public(exposure.labels);
        settings
    }

    /// Completes the settings from a summary, in which a private entry point has port 0.
    fn read_summary(&mut self, public_ports: &str) {
        self.origin = Origin::Summary;
        self.public_ports = list(public_ports).filter_map(|port| port.parse().ok()).collect();
        for entry_point in self.entry_points.values_mut() {
            entry_point.is_public = entry_point.port != 0;
        }
    }

    /// Replaces the ports of the entry points with those that clients use.
    fn publish(&mut self, exposure: Exposure<'_>) {
        let published_as = |target: u16| {
            if exposure.uses_host_network {
                return Some(target);
            }
            exposure
                .ports
                .iter()
                .filter(|published| published.target == target)
                .map(|published| published.port)
                .min_by_key(|port| ![HTTP, HTTPS].contains(port))
        };
        let is_public = |target: &u16| published_as(*target).is_some_and(|port| port != 0);
        self.public_ports = [HTTP, HTTPS].into_iter().filter(is_public).collect();

        let taken: Vec<_> = self
            .entry_points
            .values()
            .filter_map(|entry_point| published_as(entry_point.port))
            .collect();
        let is_taken = |port: u16| [HTTP, HTTPS].contains(&port) && taken.contains(&port);

        for entry_point in self.entry_points.values_mut() {
            entry_point.is_public = is_public(&entry_point.port);
            entry_point.port = match published_as(entry_point.port) {
                Some(port @ (0 | HTTP | HTTPS)) => port,
                // With 8080:80, the entry point is still the one for HTTP, unless another is.
                _ if is_taken(entry_point.port) => 0,
                _ => entry_point.port,
            };
        }
    }

    /// Makes the entry points public that [`PUBLIC_LABEL`] names.
    fn declare_public(&mut self, labels: &Labels) {
        let Some(names) = labels.others.get(PUBLIC_LABEL) else {
            return;
        };

        for name in list(&names.to_ascii_lowercase()) {
            let Some(entry_point) = self.entry_points.get_mut(name) else {
                self.public_ports.extend(usual_port(name));
                continue;
            };
            entry_point.is_public = true;
            entry_point.port = [entry_point.port, entry_point.target]
                .into_iter()
                .find(|port| [HTTP, HTTPS].contains(port))
                .or(usual_port(name))
                .unwrap_or(HTTPS);
        }
    }

    /// Notes that the current change has written these settings, so that they apply in full.
    pub fn mark_as_changed(&mut self) {
        if self.origin == Origin::User {
            self.origin = Origin::UserJustNow;
        }
    }

    /// Returns whether any entry point is configured.
    pub fn has_entry_points(&self) -> bool {
        !self.entry_points.is_empty()
    }

    /// Returns flags from which [`Self::new`] reads the same settings, without ports or a file.
    pub fn to_arguments(&self) -> Vec<String> {
        if self.origin == Origin::Placeholder {
            return self.to_traefik_flags();
        }

        // The port 0 marks a private entry point. Another spelling would change stored specs.
        let mut summary = self.clone();
        for entry_point in summary.entry_points.values_mut() {
            if !entry_point.is_public {
                entry_point.port = 0;
            }
        }

        let ports: Vec<_> = self.public_ports.iter().map(u16::to_string).collect();
        let mut arguments = summary.to_traefik_flags();
        arguments.push(format!("--{PUBLIC_PORTS_FLAG}={}", ports.join(",")));
        arguments
    }

    fn to_traefik_flags(&self) -> Vec<String> {
        let exposes = !self.needs_enable;
        let mut all = vec![format!("--providers.docker.exposedbydefault={exposes}")];
        let mut push = |key: String, value: &str| {
            all.extend((!value.is_empty()).then(|| format!("--{key}={value}")));
        };
        push("providers.docker.constraints".to_owned(), &self.constraint);

        for (name, entry_point) in &self.entry_points {
            let key = |option: &str| format!("entrypoints.{name}.{option}");
            let flag = |is_set, value| if is_set { value } else { "" };
            push(key("address"), &format!(":{}", entry_point.port));
            push(key("asdefault"), flag(entry_point.is_default, "true"));
            push(key("http.redirections.entrypoint.to"), flag(entry_point.redirects, ":443"));
            push(key("http.middlewares"), &entry_point.middlewares);
            push(key("http.tls.options"), &entry_point.tls_options);
        }
        all
    }

    /// Returns whether this Traefik reads the labels of a service.
    pub(crate) fn exposes(&self, labels: &Labels) -> Result<bool, String> {
        let is_enabled = labels.is_enabled().unwrap_or(!self.needs_enable);
        match self.constraint.split(['`', '"']).map(str::trim).collect::<Vec<_>>()[..] {
            _ if !is_enabled => Ok(false),
            [""] => Ok(true),
            ["Label(", key, ",", value, ")"] => {
                let found = labels.others.get(&key.to_ascii_lowercase());
                Ok(found.is_some_and(|found| found.eq_ignore_ascii_case(value)))
            }
            _ => Err("the Traefik service has a constraint other than one Label()".to_owned()),
        }
    }
}

impl EntryPoint {
    fn set(&mut self, option: &str, value: &str) {
        match option {
            "address" => {
                let address = value.trim_matches('"').trim_end_matches("/tcp");
                let (host, port) = address.rsplit_once(':').unwrap_or_default();
                let has_all_addresses = ["", "0.0.0.0", "[::]"].contains(&host);
                self.target = port.parse().unwrap_or(0);
                self.port = if has_all_addresses { self.target } else { 0 };
            }
            "asdefault" => self.is_default = boolean(value) == Some(true),
            "http.tls.options" => value.clone_into(&mut self.tls_options),
            _ if option.starts_with("http.redirections") => self.redirects = true,
            _ if option.contains("middlewares") || value.contains("middlewares") => {
                self.middlewares =
                    list(&format!("{},{value}", self.middlewares)).collect::<Vec<_>>().join(",");
            }
            _ => {}
        }
    }
}
