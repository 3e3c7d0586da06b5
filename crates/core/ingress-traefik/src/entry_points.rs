//! Finds the Traefik services and the entry points that a router's requests pass.

use types::route::Scheme;

use crate::labels::{Options, list};
use crate::scheme::Listener;
use crate::settings::{EntryPoint, HTTP, HTTPS, Settings};
use crate::{Context, Service};

/// An entry point, with the Traefik service from which its middlewares are looked up.
#[derive(Clone, Copy)]
pub(crate) struct UsedEntryPoint<'a> {
    pub(crate) proxy: &'a Service,
    pub(crate) name: &'a str,
    pub(crate) settings: &'a EntryPoint,
}

/// Returns the Traefik services of a service's stack, or else of any, and those that it names.
pub(crate) fn proxies_of<'a>(service: &'a Service, context: Context<'a>) -> Vec<&'a Service> {
    let candidates = context.proxies.iter().copied().chain([service]);
    let mut proxies: Vec<_> = candidates.filter(|other| other.settings.is_some()).collect();

    if proxies.iter().any(|proxy| proxy.stack == service.stack) {
        let named = service.labels.proxies().unwrap_or_default();
        proxies.retain(|proxy| proxy.stack == service.stack || named.contains(proxy.name.as_str()));
    }
    proxies
}

/// Returns those of the Traefik services that read the labels of a service.
pub(crate) fn readers<'a>(
    service: &Service,
    proxies: &[&'a Service],
) -> Result<Vec<&'a Service>, String> {
    let mut readers = Vec::new();
    for proxy in proxies {
        if let Some(settings) = &proxy.settings
            && settings.exposes(&service.labels)?
        {
            readers.push(*proxy);
        }
    }
    Ok(readers)
}

pub(crate) fn settings_of<'a>(proxies: &[&'a Service]) -> Vec<&'a Settings> {
    proxies.iter().filter_map(|proxy| proxy.settings.as_ref()).collect()
}

/// Returns the entry points through which a router gets requests with a scheme.
pub(crate) fn of_router<'a>(
    proxies: &[&'a Service],
    router: &Options,
    scheme: Scheme,
) -> Vec<UsedEntryPoint<'a>> {
    let written = router.get("entrypoints").cloned().unwrap_or_default().to_ascii_lowercase();
    let names: Vec<_> = list(&written).collect();
    let listener = Listener { proxies: &settings_of(proxies), names: &names, has_tls: false };

    let mut used = Vec::new();
    for &proxy in proxies {
        for (name, settings) in proxy.settings.iter().flat_map(|all| &all.entry_points) {
            let forwards = settings.port == HTTPS || (settings.port == HTTP && !settings.redirects);
            if forwards && listener.uses(name, settings) {
                used.push(UsedEntryPoint { proxy, name, settings });
            }
        }
    }

    // A router with TLS on port 80 alone is served over HTTPS, and keeps that port's middlewares.
    let port = if scheme == Scheme::Http { HTTP } else { HTTPS };
    let is_for_scheme = |used: &UsedEntryPoint<'_>| used.settings.port == port;
    if scheme != Scheme::Both
        && used.iter().any(|used| is_for_scheme(used) && used.settings.is_public)
    {
        used.retain(is_for_scheme);
    }

    // A request passes only one of several entry points with the same settings.
    used.dedup_by_key(|used| {
        (&used.proxy.name, &used.settings.middlewares, &used.settings.tls_options)
    });
    used
}
