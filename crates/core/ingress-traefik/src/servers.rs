//! Translates a service from Traefik's dynamic files into the keys of a route to a URL.

use ingress_routes::server_url::Url;
use types::route::middleware::{MiddlewareKey, URL};

use crate::Service;
use crate::dynamic_files::{ROUTES_LABEL, is_from_file, name_in_labels};
use crate::labels::{Options, boolean};
use crate::middlewares::Failure;
use crate::router::IGNORED_SERVICE_OPTIONS;

/// Returns the keys for the service that a router of `user` names.
pub(crate) fn keys(
    reference: &str,
    user: &Service,
    proxies: &[&Service],
) -> Result<Vec<MiddlewareKey>, Failure> {
    let Some(name) = name_in_labels(reference).filter(|name| is_from_file(name)) else {
        let cause =
            format!("its service {reference:?} is not in a file; move the router to labels");
        return Err(cause.into());
    };

    let definition = proxies
        .iter()
        .filter(|proxy| proxy.owner == user.owner && proxy.labels.serves_file_routes())
        .find_map(|proxy| proxy.labels.services.get(&name));
    let Some(options) = definition else {
        return Err(Failure {
            cause: format!(
                "its service {reference:?} is not in labels, nor in a file of a Traefik service \
                 with the label {ROUTES_LABEL}=true"
            ),
            is_pending: proxies.is_empty(),
        });
    };
    Ok(translate(options)?)
}

fn translate(options: &Options) -> Result<Vec<MiddlewareKey>, String> {
    const FIRST_URL: &str = "loadbalancer.servers[0].url";

    // Traefik ignores the path of the URL.
    let url = options.get(FIRST_URL).and_then(|text| Url::parse(text));
    let url = url.ok_or("its service has no server with an HTTP or HTTPS URL")?;
    let scheme = if url.is_https { "https" } else { "http" };
    let mut keys = vec![(URL.to_owned(), format!("{scheme}://{}", url.authority))];

    for (path, value) in options.iter().filter(|(path, _)| *path != FIRST_URL) {
        let option = path.strip_prefix("loadbalancer.").unwrap_or_default();
        match (option, boolean(value)) {
            ("passhostheader", Some(false)) => {
                keys.push((format!("{URL}.rewrite-host"), String::new()))
            }
            // The client copies this option from the transport that the service uses.
            ("insecureskipverify", Some(true)) if url.is_https => {
                keys.push((format!("{URL}.insecure"), String::new()))
            }
            ("passhostheader" | "insecureskipverify", Some(_)) => {}
            ("servers[1].url", _) => return Err("its service has more than one server".to_owned()),
            _ if IGNORED_SERVICE_OPTIONS.iter().any(|ignored| option.starts_with(ignored)) => {}
            _ => return Err(format!("the ingress cannot keep the option {path} of its service")),
        }
    }
    Ok(keys)
}
