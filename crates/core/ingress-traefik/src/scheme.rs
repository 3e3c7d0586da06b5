//! Decides from a router's entry points over which schemes it is served, if at all.
//!
//! The ingress serves a route to everyone, so only public entry points count. See
//! `design/decisions/0346-serve-only-public-entry-points.md`.

use types::route::Scheme;

use crate::labels::PUBLIC_LABEL;
use crate::settings::{EntryPoint, HTTP, HTTPS, Origin, Settings, usual_port};

/// What a router says about its entry points.
#[derive(Clone, Copy)]
pub(crate) struct Listener<'a> {
    /// The Traefik services that read its labels.
    pub(crate) proxies: &'a [&'a Settings],
    /// Its entry points. Without any, it has the default ones.
    pub(crate) names: &'a [&'a str],
    pub(crate) has_tls: bool,
}

/// What it takes for an entry point to count as public.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// Its port is published, or an admin declares it public.
    Required,
    /// None. This only keeps routes that are served already.
    Waived,
}

/// Whether requests reach a router.
pub(crate) enum Reach {
    Public(Scheme),
    /// Its entry points redirect all requests.
    Redirected,
    Private,
}

/// The kinds of entry points that a router has.
#[derive(Default)]
struct Tally {
    has_http: bool,
    has_https: bool,
    has_redirect: bool,
    has_private: bool,
}

impl Evidence {
    fn is_waived_for(self, proxy: &Settings) -> bool {
        self == Self::Waived && matches!(proxy.origin, Origin::User | Origin::Placeholder)
    }
}

impl Listener<'_> {
    /// Without a Traefik service, plain HTTP is served only if the router has no other entry point.
    pub(crate) fn reach(self, evidence: Evidence) -> Result<Reach, String> {
        if let Some(path) = self.proxies.iter().find_map(|proxy| proxy.unread_file.as_ref()) {
            return Err(format!(
                "the Traefik service's {path} cannot be read, and may put middleware on an \
                 entry point"
            ));
        }

        let mut tally = self.tally_defined(evidence);
        let is_waived = self.proxies.iter().any(|proxy| evidence.is_waived_for(proxy));
        if let Some(port) = self.guess_port() {
            let is_published = self.proxies.iter().any(|proxy| proxy.public_ports.contains(&port));
            if self.proxies.is_empty() || is_published || is_waived {
                tally.add_public(port);
            } else {
                tally.has_private = true;
            }
        }

        // A public port 80 does not make public what Traefik serves over HTTPS elsewhere.
        let needs_https = self.has_tls || !tally.has_http;
        if needs_https && !tally.has_https && tally.has_private && !is_waived {
            return Ok(Reach::Private);
        }

        Ok(match (tally.has_http, tally.has_https) {
            (false, false) if tally.has_redirect => Reach::Redirected,
            (false, false) => Reach::Private,
            (true, false) if !self.has_tls => Reach::Public(Scheme::Http),
            (true, true) if !self.has_tls => Reach::Public(Scheme::Both),
            _ => Reach::Public(Scheme::Https),
        })
    }

    /// Counts the router's entry points that a Traefik service defines.
    fn tally_defined(self, evidence: Evidence) -> Tally {
        let mut tally = Tally::default();
        for proxy in self.proxies {
            for (name, entry_point) in &proxy.entry_points {
                if !self.uses(name, entry_point) {
                    continue;
                }

                let is_presumed = entry_point.port != 0 && evidence.is_waived_for(proxy);
                if entry_point.redirects && entry_point.port != HTTPS {
                    tally.has_redirect = true;
                } else if !entry_point.is_public && !is_presumed {
                    tally.has_private = true;
                } else if [HTTP, HTTPS].contains(&entry_point.port) {
                    tally.add_public(entry_point.port);
                }
            }
        }
        tally
    }

    pub(crate) fn uses(self, name: &str, entry_point: &EntryPoint) -> bool {
        if !self.names.is_empty() {
            return self.names.contains(&name);
        }
        let mut defined = self.proxies.iter().flat_map(|proxy| proxy.entry_points.values());
        entry_point.is_default || !defined.any(|other| other.is_default)
    }

    /// Returns the port of the entry points that no Traefik service defines.
    fn guess_port(self) -> Option<u16> {
        if self.names.is_empty() && !self.proxies.iter().any(|proxy| proxy.has_entry_points()) {
            // A Traefik without settings has one entry point, on port 80.
            return Some(if self.proxies.is_empty() { HTTPS } else { HTTP });
        }

        let is_defined =
            |name: &str| self.proxies.iter().any(|proxy| proxy.entry_points.contains_key(name));
        self.names.iter().filter(|name| !is_defined(name)).filter_map(|name| usual_port(name)).max()
    }

    /// Returns whether the router names only entry points that are commonly for plain HTTP.
    pub(crate) fn is_for_plain_http(self) -> bool {
        !self.has_tls
            && !self.names.is_empty()
            && self.names.iter().all(|name| usual_port(name) == Some(HTTP))
    }

    /// Explains [`Reach::Private`].
    pub(crate) fn describe_private(self) -> String {
        let subject = match self.names {
            [] => "its default entry points".to_owned(),
            names => format!("its entry points ({})", names.join(", ")),
        };
        let advice = if self.proxies.is_empty() {
            String::new()
        } else if self.proxies.iter().any(|proxy| proxy.origin == Origin::Placeholder) {
            format!(
                "; deploy the Traefik service with its ports and with swarmctl, or have an admin \
                 name the public ones in its label {PUBLIC_LABEL}"
            )
        } else {
            format!(
                "; if everyone may reach them, as through a public tunnel, an admin can name them \
                 in the Traefik service's label {PUBLIC_LABEL}"
            )
        };
        format!("{subject} are not known to be public ones on port 80 or 443{advice}")
    }
}

impl Tally {
    fn add_public(&mut self, port: u16) {
        self.has_http |= port == HTTP;
        self.has_https |= port == HTTPS;
    }
}
