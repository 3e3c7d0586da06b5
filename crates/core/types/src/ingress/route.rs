//! Routes, which map the host and path of HTTP requests to a service.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::time::Duration;

/// The key prefix of route labels. The rest of the key is the name of the route.
pub const LABEL_PREFIX: &str = "swarm.route.";

/// The default of [`Route::drain`].
pub const DRAIN_DEFAULT: Duration = Duration::from_secs(30);

const DRAIN_MAX: Duration = Duration::from_secs(60 * 60);
const HOST_BYTES_MAX: usize = 253;
const PATH_BYTES_MAX: usize = 1_024;
const WEIGHT_MAX: u16 = 1_000;

/// A route, written `HOST[/PATH]:PORT[,KEY=VALUE…]` or with keys only.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Route {
    /// A name in lower case, `*.` and a name, or an IPv4 address.
    pub host: String,
    /// A prefix of whole segments without a final slash; empty for all paths.
    pub path: String,
    /// The port of the tasks; 0 for a redirect.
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
    /// The share of the requests, where several services have this host and path.
    pub weight: Option<u16>,
    /// Whether a cookie keeps a client with one task.
    pub sticky: bool,
}

impl Route {
    /// Returns the host and path. Only weighted routes may share them.
    pub fn address(&self) -> String {
        format!("{}{}", self.host, self.path)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "host" => self.host = host(value)?,
            "path" => path(value)?
                .trim_end_matches('/')
                .clone_into(&mut self.path),
            "port" => {
                let port = value.parse().ok().filter(|port| *port != 0);
                self.port = port.ok_or_else(|| format!("{value:?} is not a port"))?;
            }
            "redirect" => self.redirect = Some(host(value)?),
            "protocol" if ["http", "h2c"].contains(&value) => self.h2c = value == "h2c",
            "protocol" => return Err(format!("protocol {value:?} is not http or h2c")),
            "strip" => self.strip = value.parse().map_err(|_| "strip must be true or false")?,
            "check" => self.check = Some(path(value)?.to_owned()),
            "drain" => self.drain = Some(drain(value)?),
            "certificate" if value.is_empty() => return Err("certificate names no secret".into()),
            "certificate" => self.certificate = Some(value.to_owned()),
            "weight" => {
                let weight = value.parse().ok().filter(|weight| *weight <= WEIGHT_MAX);
                let invalid = || format!("weight {value:?} is not a number from 0 to {WEIGHT_MAX}");
                self.weight = Some(weight.ok_or_else(invalid)?);
            }
            "sticky" => self.sticky = value.parse().map_err(|_| "sticky must be true or false")?,
            _ => {
                return Err(format!(
                    "unknown key {key:?}; use host, path, port, protocol, strip, check, drain, \
                     certificate, redirect, weight or sticky"
                ));
            }
        }
        Ok(())
    }

    fn set_short(&mut self, text: &str) -> Result<(), String> {
        if text.contains("://") {
            return Err("write the host without a scheme, as in shop.example.com:8000".to_owned());
        }
        let (address, port) = text
            .rsplit_once(':')
            .map_or((text, None), |(a, p)| (a, Some(p)));
        let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        self.set("host", host)?;
        self.set("path", if path.is_empty() { "/" } else { path })?;
        port.map_or(Ok(()), |port| self.set("port", port))
    }

    fn checked(self) -> Result<Self, String> {
        let for_tasks = self.port != 0 || self.h2c || self.check.is_some() || self.drain.is_some();
        let problem = match &self.redirect {
            _ if self.host.is_empty() => "a host is required",
            None if self.port == 0 => "a port is required, as in shop.example.com:8000",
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

fn host(text: &str) -> Result<String, String> {
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let name = host.strip_prefix("*.").unwrap_or(&host);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && label.trim_matches('-') == label
    };
    let last = name.rsplit('.').next().unwrap_or_default();
    let is_name = name.split('.').all(is_label) && !last.bytes().all(|b| b.is_ascii_digit());
    match host.len() <= HOST_BYTES_MAX && (is_name || host.parse::<Ipv4Addr>().is_ok()) {
        true => Ok(host),
        false if !text.is_ascii() => Err(format!("write the host {text:?} in Punycode (xn--…)")),
        false => Err(format!("{text:?} is not a host name or an IPv4 address")),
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
pub(crate) fn seconds(text: &str) -> Option<Duration> {
    let seconds = |part: &str| {
        let units = [('s', 1), ('m', 60), ('h', 3_600)];
        let (number, unit) = units
            .iter()
            .find_map(|(c, n)| Some((part.strip_suffix(*c)?, n)))?;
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
        for (at, part) in text.split(',').map(str::trim).enumerate() {
            match part.split_once('=').filter(|(key, _)| !key.contains('/')) {
                Some((key, value)) => route.set(key.trim(), value.trim())?,
                None if at == 0 => route.set_short(part)?,
                None if ["strip", "sticky"].contains(&part) => route.set(part, "true")?,
                None => route.set(part, "")?,
            }
        }
        route.checked()
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "host={}", self.host)?;
        let fields = [
            ("path", (!self.path.is_empty()).then(|| self.path.clone())),
            ("port", (self.port != 0).then(|| self.port.to_string())),
            ("redirect", self.redirect.clone()),
            ("protocol", self.h2c.then(|| "h2c".to_owned())),
            ("strip", self.strip.then(|| "true".to_owned())),
            ("check", self.check.clone()),
            ("drain", self.drain.map(|d| format!("{}s", d.as_secs()))),
            ("certificate", self.certificate.clone()),
            ("weight", self.weight.map(|weight| weight.to_string())),
            ("sticky", self.sticky.then(|| "true".to_owned())),
        ];
        for (key, value) in fields {
            value.map_or(Ok(()), |value| write!(f, ",{key}={value}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Entropy;
    use crate::entropy::SeededEntropy;

    #[test]
    fn the_short_and_the_long_form_mean_the_same() {
        let short: Route = " Shop.Example.com./api/:80, strip, drain=1m30s"
            .parse()
            .unwrap();
        let long = "host=shop.example.com,path=/api,port=80,strip=true,drain=90s";
        assert_eq!(short.to_string(), long);
    }

    #[test]
    fn errors_name_the_cause() {
        for (text, cause) in [
            ("a.test", "a port is required"),
            ("https://a.test:80", "without a scheme"),
            ("a.test:65536", "not a port"),
            ("a_b.test:80", "not a host name"),
            ("10.0.0.256:80", "not a host name"),
            ("bücher.test:80", "Punycode"),
            ("a.test/x/../y:80", "plain URL path"),
            ("a.test/api/*:80", "plain URL path"),
            ("a.test:80,weight=1001", "from 0 to 1000"),
            ("a.test,redirect=b.test,sticky", "is not sticky"),
            ("a.test:80,drain=2h", "0s to 1h"),
            ("a.test,redirect=A.test", "to itself"),
            ("a.test:80,redirect=b.test", "has no port"),
        ] {
            let why = text.parse::<Route>().unwrap_err();
            assert!(why.contains(cause), "{text}: {why}");
        }
    }

    #[test]
    fn accepted_values_round_trip() {
        let pieces = "a|.|*.|/|:8|=|,|,strip|,check=/|,drain=1m|,redirect=b|,certificate=| |é|-|\
                      ,sticky|,weight=0";
        let pieces: Vec<_> = pieces.split('|').collect();
        let (mut entropy, mut accepted) = (SeededEntropy::new(1), 0);
        for _ in 0..50_000 {
            let mut piece = || pieces[entropy.next_u128() as usize % pieces.len()];
            let text = ["a", piece(), piece(), piece(), piece()].concat();
            if let Ok(route) = text.parse::<Route>() {
                assert_eq!(route.to_string().parse(), Ok(route), "{text}");
                accepted += 1;
            }
        }
        assert!(accepted > 100, "{accepted}");
    }
}
