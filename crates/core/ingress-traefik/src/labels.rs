//! Sorts Traefik's labels by the router, middleware or service that they define.

use std::collections::{BTreeMap, BTreeSet};

/// The options of one definition, by their path in lower case. The items of a list are joined with
/// commas.
pub(crate) type Options = BTreeMap<String, String>;

/// The label with the lowest port that a compose file exposes, which a spec has no field for.
pub const PORT_LABEL: &str = "traefik.swarmd.port";

/// The label that names the Traefik services without which a service's routers are not served. A
/// service of a stack must have it, because only the reader of the whole file knows of them.
pub const PROXIES_LABEL: &str = "traefik.swarmd.proxies";

/// The label of a Traefik service that names the entry points that are public although their ports
/// are not published, as behind a tunnel. Only an admin may set it.
pub const PUBLIC_LABEL: &str = "traefik.swarmd.public";

/// The value of [`PROXIES_LABEL`] for a file without a Traefik service.
pub(crate) const NO_PROXIES: &str = "none";

/// The Traefik labels of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Labels {
    pub(crate) routers: BTreeMap<String, Options>,
    pub(crate) middlewares: BTreeMap<String, Options>,
    pub(crate) services: BTreeMap<String, Options>,
    /// The names of its TCP and UDP routers.
    pub(crate) stream_routers: BTreeSet<String>,
    /// A key under `traefik.http` that Traefik does not have.
    pub(crate) unknown: Option<String>,
    /// All other labels, also those without Traefik's prefix, which constraints may refer to.
    pub(crate) others: BTreeMap<String, String>,
}

/// Returns whether the value of a label may hold a password, its hash or a token.
pub fn is_sensitive(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let parts = [
        ".auth.basic",
        ".basicauth.users",
        ".customrequestheaders",
        ".digestauth.users",
        ".forwardauth.address",
        ".plugin.",
        ".redis.",
        ".tls.key",
    ];
    key.starts_with("traefik.") && parts.iter().any(|part| key.contains(part))
}

pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

pub(crate) fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|s| !s.is_empty())
}

/// Adds an option. `users[1]` continues the list `users`.
pub(crate) fn add(options: &mut Options, path: &str, value: &str) {
    let item = path.strip_suffix(']').and_then(|rest| rest.rsplit_once('['));
    let known = options.entry(item.map_or(path, |(list, _)| list).to_owned());
    match (known.or_default(), item) {
        (known, Some(_)) if !known.is_empty() => *known = format!("{known},{value}"),
        (known, _) => value.clone_into(known),
    }
}

impl Labels {
    /// Reads labels. Of two with the same key, the later one counts.
    pub fn new<'a>(given: impl IntoIterator<Item = (&'a str, &'a str)> + Clone) -> Self {
        let mut labels = Self::default();
        let has_prefix =
            |key: &str| key.get(..8).is_some_and(|p| p.eq_ignore_ascii_case("traefik."));
        if !given.clone().into_iter().any(|(key, _)| has_prefix(key.trim())) {
            return labels;
        }
        for (key, value) in given {
            // YAML's block scalars put line breaks into long rules and lists.
            let lines: Vec<_> = value.trim().lines().map(str::trim).collect();
            labels.insert(&key.trim().to_ascii_lowercase(), &lines.join(" "));
        }
        labels
    }

    fn insert(&mut self, key: &str, value: &str) {
        let (table, name, path) = match key.splitn(5, '.').collect::<Vec<_>>()[..] {
            ["traefik", "http", "routers", name, path] => (&mut self.routers, name, path),
            ["traefik", "http", "middlewares", name, path] => (&mut self.middlewares, name, path),
            ["traefik", "http", "services", name, path] => (&mut self.services, name, path),
            ["traefik", "http", ..] => {
                self.unknown = Some(key.to_owned());
                return;
            }
            ["traefik", "tcp" | "udp", "routers", name, _] => {
                self.stream_routers.insert(name.to_owned());
                return;
            }
            _ => {
                self.others.insert(key.to_owned(), value.to_owned());
                return;
            }
        };
        add(table.entry(name.to_owned()).or_default(), path, value);
    }

    /// Returns whether there is no label of Traefik.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether there is a router for HTTP.
    pub fn has_routers(&self) -> bool {
        !self.routers.is_empty()
    }

    /// Returns the entry points that a router names, as they are written.
    pub fn entry_points_of(&self, router: &str) -> Option<&str> {
        self.routers.get(router)?.get("entrypoints").map(String::as_str)
    }

    /// Returns the names in [`PROXIES_LABEL`], or `None` if it is missing or empty.
    pub(crate) fn proxies(&self) -> Option<BTreeSet<&str>> {
        let mut names: BTreeSet<_> = list(self.others.get(PROXIES_LABEL)?).collect();
        (names.remove(NO_PROXIES) || !names.is_empty()).then_some(names)
    }

    /// Returns a value for [`PROXIES_LABEL`] that has these names too.
    pub fn proxies_with<'a>(&'a self, more: impl IntoIterator<Item = &'a str>) -> String {
        let mut names = self.proxies().unwrap_or_default();
        names.extend(more);
        if names.is_empty() { NO_PROXIES.to_owned() } else { Vec::from_iter(names).join(",") }
    }

    /// Returns the value of `traefik.enable`. One that is not a Boolean disables the service.
    pub(crate) fn is_enabled(&self) -> Option<bool> {
        let value = self.others.get("traefik.enable")?;
        Some(boolean(value).unwrap_or(false))
    }
}
