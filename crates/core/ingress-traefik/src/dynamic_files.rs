//! The dynamic configuration files of a Traefik service.
//!
//! Only the client can read them. It stores their definitions in labels of the Traefik service,
//! under the names that other labels use for them:
//!
//! ```text
//! traefik.http.middlewares.secure@file.headers.framedeny=true
//! ```
//!
//! The leader takes such definitions only from Traefik services. See
//! `design/decisions/0391-store-dynamic-files-as-labels.md`.

use std::collections::BTreeMap;

use crate::Service;
use crate::labels::{Labels, boolean, list};

/// The label with which an admin agrees that the routers in the files are served.
pub const ROUTES_LABEL: &str = "traefik.swarmd.file-routes";

/// The label that says which files were not read, and why.
pub const SKIPPED_LABEL: &str = "traefik.swarmd.skipped-files";

/// Followed by the name of TLS options, it says whether they ask for client certificates.
const CLIENT_AUTH_PREFIX: &str = "traefik.swarmd.client-auth.";

const PROVIDER: &str = "@file";

/// Returns whether a name refers to a definition in a file.
pub(crate) fn is_from_file(name: &str) -> bool {
    name.ends_with(PROVIDER)
}

/// Returns the name under which a reference is found in labels, or `None` for another provider.
pub(crate) fn name_in_labels(reference: &str) -> Option<String> {
    let lower = reference.to_ascii_lowercase();
    match lower.split_once('@') {
        None => Some(lower),
        Some((name, "docker" | "swarm")) => Some(name.to_owned()),
        // A dot would end the name in the key of a label.
        Some((_, "file")) => Some(lower.replace('.', "%2e")),
        Some(_) => None,
    }
}

/// Returns the labels for one definition below `http.SECTION`. `options` has its values by path.
pub fn labels_for(
    section: &str,
    name: &str,
    options: Vec<(String, String)>,
) -> BTreeMap<String, String> {
    // Within a file, a name without a provider means a definition in a file.
    let qualify =
        |name: &str| if name.contains('@') { name.to_owned() } else { format!("{name}{PROVIDER}") };
    let Some(name) = name_in_labels(&format!("{name}{PROVIDER}")) else {
        return BTreeMap::new();
    };

    let mut labels = BTreeMap::new();
    for (path, mut value) in options {
        let path = path.to_ascii_lowercase();
        if ["chain.middlewares", "middlewares", "service"].contains(&path.as_str()) {
            value = list(&value).map(qualify).collect::<Vec<_>>().join(",");
        }
        labels.insert(format!("traefik.http.{section}.{name}.{path}"), value);
    }
    labels
}

/// Returns the key of the label that describes some TLS options.
pub fn client_auth_label(name: &str) -> String {
    format!("{CLIENT_AUTH_PREFIX}{}", name.to_ascii_lowercase().trim_end_matches(PROVIDER))
}

impl Labels {
    /// Returns whether [`ROUTES_LABEL`] is true.
    pub fn serves_file_routes(&self) -> bool {
        self.others.get(ROUTES_LABEL).is_some_and(|value| boolean(value) == Some(true))
    }

    /// Returns whether a middleware from a file is defined.
    pub fn has_file_middlewares(&self) -> bool {
        self.middlewares.keys().any(|name| is_from_file(name))
    }
}

/// Explains why these Traefik services do not have a middleware.
pub(crate) fn describe_missing(name: &str, proxies: &[&Service]) -> String {
    let cause = format!("no file of a Traefik service defines the middleware {name:?}");
    match proxies.iter().find_map(|proxy| proxy.labels.others.get(SKIPPED_LABEL)) {
        Some(skipped) => format!("{cause} ({skipped})"),
        None => cause,
    }
}

/// Refuses TLS options that ask for client certificates, or may do so.
pub(crate) fn check_tls_options(name: &str, proxies: &[&Service]) -> Result<(), String> {
    let name = if name.is_empty() { "default" } else { name };
    let key = client_auth_label(name);
    let mut known = proxies.iter().filter_map(|proxy| proxy.labels.others.get(&key)).peekable();

    if known.peek().is_none() && name != "default" {
        return Err(format!(
            "the TLS options {name:?} are in a file of Traefik, and may require client certificates"
        ));
    }
    if known.any(|asks| boolean(asks) != Some(false)) {
        return Err(format!(
            "the TLS options {name:?} require client certificates, which the ingress does not check"
        ));
    }
    Ok(())
}
