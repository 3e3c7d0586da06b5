//! The static configuration of a Traefik service, as far as it decides who can reach a router.

use std::collections::BTreeMap;

use types::route::Scheme;

use crate::labels::{Labels, Options, add, boolean, list};

/// A port that a Traefik service publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Published {
    /// The port in the container.
    pub target: u16,
    /// The port of the node; 0 if only some addresses or nodes have it.
    pub port: u16,
}

/// The static configuration of Traefik.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    entry_points: BTreeMap<String, EntryPoint>,
    needs_enable: bool,
    constraint: String,
    /// The path of a configuration file that could not be read.
    pub unread_file: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct EntryPoint {
    /// The port on which everybody reaches it, or 0.
    port: u16,
    is_default: bool,
    redirects: bool,
    middlewares: String,
    tls_options: String,
}

/// Returns whether a service is Traefik, by its image or its arguments. Its variables prove
/// nothing, because services often share a file of them.
pub fn is_traefik(image: &str, arguments: &[String]) -> bool {
    let name = image.split('@').next().and_then(|r| r.rsplit('/').next());
    name.and_then(|name| name.split(':').next()) == Some("traefik")
        || (flags(arguments).keys()).any(|path| path.starts_with("entrypoints."))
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
    let given = flags(arguments).remove("configfile");
    let given =
        given.map(|path| format!("/{}", path.trim_start_matches("./").trim_start_matches('/')));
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
fn usual_port(name: &str) -> Option<u16> {
    match name.replace(['-', '_'], "").as_str() {
        "web" | "http" | "webinsecure" | "insecure" => Some(80),
        "websecure" | "websecured" | "https" | "secure" | "webssl" | "webtls" => Some(443),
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
        ports: &[Published],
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
                ["providers", "docker" | "swarm", "constraints"] => {
                    value.clone_into(&mut settings.constraint);
                }
                _ => {}
            }
        }
        settings.publish(ports);
        settings
    }

    /// Replaces the ports of the entry points with those that clients use.
    fn publish(&mut self, ports: &[Published]) {
        let outside = |inner: u16| {
            let mut own = ports.iter().filter(|one| one.target == inner);
            let usual = own.clone().find(|one| [80, 443].contains(&one.port));
            usual.or(own.next()).map(|one| one.port)
        };
        let taken: Vec<_> = (self.entry_points.values().filter_map(|e| outside(e.port))).collect();
        for entry_point in self.entry_points.values_mut() {
            entry_point.port = match outside(entry_point.port) {
                Some(port @ (0 | 80 | 443)) => port,
                // With 8080:80, the entry point is still the one for HTTP, unless another is.
                _ if taken.contains(&entry_point.port) => 0,
                _ => entry_point.port,
            };
        }
    }

    /// Returns whether any entry point is configured.
    pub fn has_entry_points(&self) -> bool {
        !self.entry_points.is_empty()
    }

    /// Returns flags from which [`Self::new`] reads the same settings, without ports or a file.
    pub fn to_arguments(&self) -> Vec<String> {
        let exposes = !self.needs_enable;
        let mut all = vec![format!("--providers.docker.exposedbydefault={exposes}")];
        let mut push = |key: String, value: &str| {
            all.extend((!value.is_empty()).then(|| format!("--{key}={value}")));
        };
        push("providers.docker.constraints".to_owned(), &self.constraint);
        for (name, one) in &self.entry_points {
            let key = |option: &str| format!("entrypoints.{name}.{option}");
            let flag = |is_set, value| if is_set { value } else { "" };
            push(key("address"), &format!(":{}", one.port));
            push(key("asdefault"), flag(one.is_default, "true"));
            push(key("http.redirections.entrypoint.to"), flag(one.redirects, ":443"));
            push(key("http.middlewares"), &one.middlewares);
            push(key("http.tls.options"), &one.tls_options);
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
                let is_public = ["", "0.0.0.0", "[::]"].contains(&host);
                self.port = port.parse().ok().filter(|_| is_public).unwrap_or(0);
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

/// Refuses TLS options other than the default, which may ask for client certificates.
pub(crate) fn check_tls_options(name: &str) -> Result<(), String> {
    match name {
        "" | "default" => Ok(()),
        _ => Err(format!(
            "the TLS options {name:?} are in a file of Traefik, and may require client certificates"
        )),
    }
}

/// Returns the schemes of a router with these entry points, or `None` if no request reaches it.
/// Without a Traefik service, plain HTTP is served only if the router has no other entry point.
pub(crate) fn scheme(
    proxies: &[&Settings],
    named: &[&str],
    has_tls: bool,
) -> Result<Option<Scheme>, String> {
    if let Some(path) = proxies.iter().find_map(|one| one.unread_file.as_ref()) {
        return Err(format!(
            "the Traefik service's {path} cannot be read, and may put middleware on an entry point"
        ));
    }
    let known: Vec<_> = proxies.iter().flat_map(|one| &one.entry_points).collect();
    let has_default = known.iter().any(|(_, one)| one.is_default);
    let used = known.iter().filter(|(name, one)| match named {
        [] => one.is_default || !has_default,
        _ => named.contains(&name.as_str()),
    });
    let (mut http, mut https, mut is_public) = (false, false, false);
    for (name, one) in used.filter(|(_, one)| [80, 443].contains(&one.port)) {
        is_public = true;
        if one.port == 80 && one.redirects {
            continue;
        }
        if !one.middlewares.is_empty() {
            return Err(format!(
                "the Traefik service puts the middleware {} on its entry point {name:?}; name it \
                 in the routers instead",
                one.middlewares
            ));
        }
        check_tls_options(&one.tls_options)?;
        (http, https) = (http || one.port == 80, https || one.port == 443);
    }
    let unknown = named.iter().filter(|name| !known.iter().any(|(own, _)| own == *name));
    let guessed = unknown.filter_map(|name| usual_port(name)).max();
    // A Traefik without settings has one entry point, on port 80.
    let default = if proxies.is_empty() { 443 } else { 80 };
    let guessed = guessed.or((named.is_empty() && known.is_empty()).then_some(default));
    if !is_public && guessed.is_none() {
        return Err(format!(
            "its entry points ({}) are not known to be public ones on port 80 or 443",
            named.join(", ")
        ));
    }
    Ok(match (http || guessed == Some(80), https || guessed == Some(443)) {
        (false, false) => None,
        (true, false) if !has_tls => Some(Scheme::Http),
        (true, true) if !has_tls => Some(Scheme::Both),
        _ => Some(Scheme::Https),
    })
}
