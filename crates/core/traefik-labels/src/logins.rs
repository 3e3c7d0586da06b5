//! Tells which services define the forward authentication of a router.

use crate::labels::{Labels, Options, is_sensitive};
use crate::middlewares::Chain;
use crate::{Context, Service};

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
    let names = service.labels.routers.get(router).and_then(|options| options.get("middlewares"));
    let chain = names.and_then(|names| Chain::expand(service, context, names).ok());
    chain.map(|chain| chain.login_sources).unwrap_or_default()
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

fn has_credentials(options: &Options) -> bool {
    options.keys().any(|path| path != URL_OPTION && is_sensitive(&format!("traefik.{path}")))
}
