//! Tells which services define the forward authentication of a router.

use types::route::Scheme;

use crate::dynamic_files::is_from_file;
use crate::labels::{Labels, Options, is_sensitive};
use crate::middlewares::Chain;
use crate::{Context, Service, entry_points};

/// The option of a middleware that holds the URL of its login service.
pub(crate) const URL_OPTION: &str = "forwardauth.address";

/// A forward authentication, with a service whose labels define it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginSource {
    /// The URL that is asked.
    pub url: String,
    /// The name of the defining service.
    pub definer: String,
}

/// Returns the forward authentications of a router, or nothing if its middleware is refused.
pub fn login_sources(service: &Service, context: Context<'_>, router: &str) -> Vec<LoginSource> {
    let Some(options) = service.labels.routers.get(router) else {
        return Vec::new();
    };
    let proxies = if is_from_file(router) {
        vec![service]
    } else {
        entry_points::readers(service, &entry_points::proxies_of(service, context))
            .unwrap_or_default()
    };

    let mut sources = Vec::new();
    for scheme in [Scheme::Https, Scheme::Http] {
        let used = entry_points::of_router(&proxies, options, scheme);
        if let Ok(chain) = Chain::of_router(service, context, &used, options) {
            sources.extend(chain.login_sources);
        }
    }
    sources.dedup();
    sources
}

/// Returns whether a label holds the URL of a login service.
pub fn is_login_url(key: &str) -> bool {
    key.to_ascii_lowercase().ends_with(URL_OPTION)
}

impl Labels {
    /// Returns whether these labels define a middleware.
    pub fn has_middlewares(&self) -> bool {
        !self.middlewares.is_empty()
    }

    /// Returns the URLs of the forward authentications that these labels define.
    pub fn login_urls(&self) -> impl Iterator<Item = &String> {
        self.middlewares.values().filter_map(|options| options.get(URL_OPTION))
    }

    /// Returns what another owner's routers may use: the middlewares without passwords or tokens.
    /// The owner of a route can read all of its middleware.
    #[must_use]
    pub fn shareable(&self) -> Self {
        let mut middlewares = self.middlewares.clone();
        middlewares.retain(|_, options| !has_credentials(options));
        Self { middlewares, others: self.others.clone(), ..Self::default() }
    }
}

pub(crate) fn has_credentials(options: &Options) -> bool {
    const HARMLESS: [&str; 2] = [URL_OPTION, "headers.customrequestheaders.x-forwarded-proto"];

    options
        .keys()
        .any(|path| !HARMLESS.contains(&path.as_str()) && is_sensitive(&format!("traefik.{path}")))
}
