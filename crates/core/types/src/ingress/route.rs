//! Routes, which map the host and path of HTTP requests to a service.

mod fields;
pub mod middleware;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::time::Duration;

pub use self::fields::quote;
use self::middleware::{MIDDLEWARES, MiddlewareKey, URL};

/// The key prefix of route labels. The rest of the key is the name of the route.
pub const LABEL_PREFIX: &str = "swarm.route.";

/// The default of [`Route::drain`].
pub const DRAIN_DEFAULT: Duration = Duration::from_secs(30);

/// The host of a route that takes the requests for all hosts without a route.
pub const ANY_HOST: &str = "*";

/// The value of [`Route::certificate`] that asks for the local CA, unless a secret has this name.
pub const LOCAL_CERTIFICATE: &str = "local";

const DRAIN_MAX: Duration = Duration::from_secs(60 * 60);
const HOST_BYTES_MAX: usize = 253;
const PATH_BYTES_MAX: usize = 1_024;
const WEIGHT_MAX: u16 = 1_000;

/// The keys other than those of middleware, for errors.
const KEYS: &str = "host, path, port, protocol, scheme, match, priority, strip, check, drain, \
                    certificate, challenge, redirect, weight, sticky, long-poll";

/// The schemes over which a route is served.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scheme {
    /// HTTPS. Plain requests are redirected.
    #[default]
    Https,
    /// Plain HTTP only.
    Http,
    /// Both.
    Both,
}

impl Scheme {
    /// Returns whether a request can have both schemes.
    pub fn overlaps(self, other: Self) -> bool {
        self == other || self == Self::Both || other == Self::Both
    }

    fn name(self) -> &'static str {
        match self {
            Self::Https => "https",
            Self::Http => "http",
            Self::Both => "both",
        }
    }
}

/// A route, written `HOST[/PATH]:PORT[,KEY=VALUE…]` or with keys only.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Route {
    /// A name in lower case, `*.` and a name, an IPv4 address, or [`ANY_HOST`].
    pub host: String,
    /// A prefix of whole segments without a final slash; empty for all paths.
    pub path: String,
    /// The port of the tasks; 0 if the proxy answers all requests itself.
    pub port: u16,
    /// The host that clients are redirected to.
    pub redirect: Option<String>,
    /// Whether the tasks speak HTTP/2 instead of HTTP/1.1.
    pub h2c: bool,
    /// Whether the prefix is removed from the path.
    pub strip: bool,
    /// A path that must answer before a task counts as running.
    pub check: Option<String>,
    /// How long a stopping task may finish its requests.
    pub drain: Option<Duration>,
    /// The name of a secret with the certificate chain and its key.
    pub certificate: Option<String>,
    /// How the ACME CA validates the host, if the route says so.
    pub challenge: Option<Challenge>,
    /// The share of the requests, where several services have this host and path.
    pub weight: Option<u16>,
    /// Whether a cookie keeps a client with one task.
    pub sticky: bool,
    /// Whether the tasks hold requests on purpose, so that an abandoned one does not fail.
    pub long_poll: bool,
    /// Whether the tasks speak HTTPS.
    pub tls: bool,
    /// The schemes that clients may use.
    pub scheme: Scheme,
    /// A further condition for requests, in the syntax of `ingress_routes::Rule`.
    pub rule: Option<String>,
    /// The precedence among the routes with this host and path; the highest wins.
    pub priority: Option<i64>,
    /// The middlewares with their options, in the order in which a request passes them.
    pub middlewares: Vec<MiddlewareKey>,
    /// The Traefik router that the leader derived this route from.
    pub router: Option<String>,
}

/// A way to prove to an ACME CA that the cluster controls a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Challenge {
    /// HTTP-01: the CA connects to port 80.
    Http,
    /// DNS-01: the CA looks up a TXT record.
    Dns,
}

impl Challenge {
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "http" | "http-01" => Ok(Self::Http),
            "dns" | "dns-01" => Ok(Self::Dns),
            _ => Err(format!("challenge {text:?} is not http or dns")),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Dns => "dns",
        }
    }
}

impl Route {
    /// Returns the name of the route in lists and metrics: its host and path, after `http://` if it
    /// is for plain HTTP only, and followed by its rule.
    pub fn address(&self) -> String {
        address(self.scheme, &self.host, &self.path, self.rule.as_deref())
    }

    /// Returns whether two routes are for the same requests. Only weighted routes may be.
    pub fn collides_with(&self, other: &Self) -> bool {
        (&self.host, &self.path, &self.rule) == (&other.host, &other.path, &other.rule)
            && self.priority.unwrap_or(0) == other.priority.unwrap_or(0)
            && self.scheme.overlaps(other.scheme)
    }

    /// Returns whether requests are forwarded to tasks.
    pub fn has_tasks(&self) -> bool {
        self.port != 0
    }

    /// Returns the URL of the server outside the cluster that gets the requests, if there is one.
    pub fn url(&self) -> Option<&str> {
        middleware::value_of(&self.middlewares, URL)
    }

    /// Returns the middleware keys that decide who may reach the tasks.
    pub fn protections(&self) -> impl Iterator<Item = &MiddlewareKey> {
        let all = self.middlewares.iter();
        all.filter(|(key, _)| middleware::is_protection(key))
    }

    /// Returns whether some clients are refused.
    pub fn is_protected(&self) -> bool {
        self.protections().next().is_some()
    }

    /// Returns only what a task's node needs to probe and drain the task. The rest, which may hold
    /// password hashes, is for the proxies.
    pub fn for_node(&self) -> Self {
        Self {
            host: match self.host.as_str() {
                ANY_HOST => "localhost".to_owned(),
                host => host.to_owned(),
            },
            path: self.path.clone(),
            port: self.port,
            h2c: self.h2c,
            tls: self.tls,
            check: self.check.clone(),
            drain: self.drain,
            ..Self::default()
        }
    }

    /// Sets a key that decides which requests match, or that adds a middleware.
    fn set_matcher_or_middleware(&mut self, key: &str, value: &str) -> Result<(), String> {
        if value.contains(char::is_control) {
            return Err(format!(
                "the value of {key:?} has a line break or another control character"
            ));
        }

        match key {
            "scheme" => {
                let mut schemes = [Scheme::Https, Scheme::Http, Scheme::Both].into_iter();
                let invalid = || format!("scheme {value:?} is not https, http or both");
                self.scheme = schemes.find(|s| s.name() == value).ok_or_else(invalid)?;
            }
            "match" => self.rule = Some(value.to_owned()),
            "priority" => {
                let invalid = |_| format!("priority {value:?} is not a whole number");
                self.priority = Some(value.parse().map_err(invalid)?);
            }
            "router" => self.router = Some(value.to_owned()),
            _ if MIDDLEWARES.contains(&middleware::kind(key))
                && key.bytes().all(|b| b.is_ascii_lowercase() || b".-".contains(&b)) =>
            {
                self.middlewares.push((key.to_owned(), value.to_owned()));
            }
            _ => {
                // Not the whole field, which may be the rest of a list of password hashes.
                let key = key.split(':').next().unwrap_or_default();
                return Err(format!(
                    "unknown key {key:?}; use {KEYS} or a middleware ({}), and put a value with \
                     commas in double quotes",
                    MIDDLEWARES.join(", ")
                ));
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "host" if value == ANY_HOST => value.clone_into(&mut self.host),
            "host" => self.host = host(value)?,
            "path" => path(value)?.trim_end_matches('/').clone_into(&mut self.path),
            "port" => {
                let port = value.parse().ok().filter(|port| *port != 0);
                self.port = port.ok_or_else(|| format!("{value:?} is not a port"))?;
            }
            "redirect" => self.redirect = Some(host(value)?),
            "protocol" if ["http", "h2c", "https"].contains(&value) => {
                (self.h2c, self.tls) = (value == "h2c", value == "https");
            }
            "protocol" => return Err(format!("protocol {value:?} is not http, https or h2c")),
            "strip" => self.strip = value.parse().map_err(|_| "strip must be true or false")?,
            "check" => self.check = Some(path(value)?.to_owned()),
            "drain" => self.drain = Some(drain(value)?),
            "certificate" if value.is_empty() => return Err("certificate names no secret".into()),
            "certificate" => self.certificate = Some(value.to_owned()),
            "challenge" => self.challenge = Some(Challenge::parse(value)?),
            "weight" => {
                let weight = value.parse().ok().filter(|weight| *weight <= WEIGHT_MAX);
                let invalid = || format!("weight {value:?} is not a number from 0 to {WEIGHT_MAX}");
                self.weight = Some(weight.ok_or_else(invalid)?);
            }
            "sticky" => self.sticky = value.parse().map_err(|_| "sticky must be true or false")?,
            "long-poll" => {
                self.long_poll = value.parse().map_err(|_| "long-poll must be true or false")?;
            }
            _ => self.set_matcher_or_middleware(key, value)?,
        }
        Ok(())
    }

    fn set_short(&mut self, text: &str) -> Result<(), String> {
        if text.contains("://") {
            return Err("write the host without a scheme, as in shop.example.com:8000".to_owned());
        }
        let (address, port) = text.rsplit_once(':').map_or((text, None), |(a, p)| (a, Some(p)));
        let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        self.set("host", host)?;
        self.set("path", if path.is_empty() { "/" } else { path })?;
        port.map_or(Ok(()), |port| self.set("port", port))
    }

    fn checked(self) -> Result<Self, String> {
        let has_protocol = self.h2c || self.tls;
        let for_tasks =
            self.port != 0 || has_protocol || self.check.is_some() || self.drain.is_some();
        let mut keys = self.middlewares.iter();
        let needs_port = for_tasks || !keys.any(|(key, _)| middleware::is_answer(key));

        let problem = match &self.redirect {
            _ if self.host.is_empty() => "a host is required",
            _ if self.host == ANY_HOST && self.certificate.is_some() => {
                "a route for any host has no certificate"
            }
            None if self.port == 0 && needs_port => {
                "a port is required, as in shop.example.com:8000"
            }
            Some(_) if for_tasks => "a redirect has no port, protocol, check or drain",
            Some(_) if self.weight.is_some() || self.sticky => {
                "a redirect has no weight and is not sticky"
            }
            Some(to) if to.starts_with('*') => "a redirect cannot lead to a wildcard",
            Some(to) if *to == self.host && (!self.strip || self.path.is_empty()) => {
                "a redirect cannot lead to itself"
            }
            _ => return Ok(self),
        };
        Err(problem.to_owned())
    }
}

/// Formats the name of a route. See [`Route::address`].
pub fn address(scheme: Scheme, host: &str, path: &str, rule: Option<&str>) -> String {
    let scheme = if scheme == Scheme::Http { "http://" } else { "" };
    match rule {
        Some(rule) => format!("{scheme}{host}{path} {rule}"),
        None => format!("{scheme}{host}{path}"),
    }
}

fn host(text: &str) -> Result<String, String> {
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let name = host.strip_prefix("*.").unwrap_or(&host);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && label.trim_matches('-') == label
    };
    let last = name.rsplit('.').next().unwrap_or_default();
    let is_name = name.split('.').all(is_label) && !last.bytes().all(|b| b.is_ascii_digit());

    if host.len() <= HOST_BYTES_MAX && (is_name || host.parse::<Ipv4Addr>().is_ok()) {
        Ok(host)
    } else if !text.is_ascii() {
        Err(format!("write the host {text:?} in Punycode (xn--…)"))
    } else {
        Err(format!("{text:?} is not a host name or an IPv4 address"))
    }
}

fn path(text: &str) -> Result<&str, String> {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"/-._~%!$&'()+;=:@".contains(&b);
    let is_valid = text.starts_with('/')
        && text.len() <= PATH_BYTES_MAX
        && text.bytes().all(is_allowed)
        && !text.split('/').any(|segment| matches!(segment, "." | ".."));
    let invalid = || format!("{text:?} is not a plain URL path such as /api");
    is_valid.then_some(text).ok_or_else(invalid)
}

/// Reads a duration such as `90s` or `1m30s`.
///
/// This is a stored form. The parser of `jiff` rejects some of its spellings, such as `30s1m`, and
/// accepts others that the last release cannot read, such as `1.5h`.
pub fn seconds(text: &str) -> Option<Duration> {
    let seconds = |part: &str| {
        let units = [('s', 1), ('m', 60), ('h', 3_600)];
        let (number, unit) = units.iter().find_map(|(c, n)| Some((part.strip_suffix(*c)?, n)))?;
        Some(u64::from(number.parse::<u32>().ok()?) * unit)
    };
    let total: Option<u64> = text.split_inclusive(['s', 'm', 'h']).map(seconds).sum();
    total.filter(|_| !text.is_empty()).map(Duration::from_secs)
}

fn drain(text: &str) -> Result<Duration, String> {
    let total = seconds(text).filter(|total| *total <= DRAIN_MAX);
    total.ok_or_else(|| format!("drain {text:?} is not a duration from 0s to 1h in whole seconds"))
}

impl FromStr for Route {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut route = Self::default();
        for (at, (key, value)) in fields::split(text)?.into_iter().enumerate() {
            match value {
                Some(value) => route.set(key, &value)?,
                None if at == 0 => route.set_short(key)?,
                None if ["strip", "sticky", "long-poll"].contains(&key) => {
                    route.set(key, "true")?
                }
                None => route.set(key, "")?,
            }
        }
        route.checked()
    }
}

impl Route {
    /// Returns the keys that are set with their values, in the order in which they are written.
    pub fn fields(&self) -> Vec<(&str, String)> {
        let scheme = Some(self.scheme).filter(|scheme| *scheme != Scheme::Https);
        let fields = [
            ("host", Some(self.host.clone())),
            ("path", (!self.path.is_empty()).then(|| self.path.clone())),
            ("port", (self.port != 0).then(|| self.port.to_string())),
            ("redirect", self.redirect.clone()),
            ("protocol", self.h2c.then(|| "h2c".to_owned())),
            ("protocol", self.tls.then(|| "https".to_owned())),
            ("scheme", scheme.map(|scheme| scheme.name().to_owned())),
            ("match", self.rule.clone()),
            ("priority", self.priority.map(|number| number.to_string())),
            ("router", self.router.clone()),
            ("strip", self.strip.then(|| "true".to_owned())),
            ("check", self.check.clone()),
            ("drain", self.drain.map(|d| format!("{}s", d.as_secs()))),
            ("certificate", self.certificate.clone()),
            ("challenge", self.challenge.map(|c| c.name().to_owned())),
            ("weight", self.weight.map(|weight| weight.to_string())),
            ("sticky", self.sticky.then(|| "true".to_owned())),
            ("long-poll", self.long_poll.then(|| "true".to_owned())),
        ];

        let present = fields.into_iter().filter_map(|(key, value)| Some((key, value?)));
        let middlewares = self.middlewares.iter().map(|(key, value)| (key.as_str(), value.clone()));
        present.chain(middlewares).collect()
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (key, value)) in self.fields().iter().enumerate() {
            f.write_str(if at == 0 { "" } else { "," })?;
            if value.is_empty() { f.write_str(key)? } else { write!(f, "{key}={}", quote(value))? }
        }
        Ok(())
    }
}
