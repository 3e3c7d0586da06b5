//! Translates the routers of one service.
//!
//! A router's rule gives one route for each host. Its other options give a *model*, the keys that
//! those routes share. If there can be no model, the routes become *denials*, which refuse their
//! requests. See `design/ingress.md`.

use std::cmp::Reverse;

use ingress_routes::middleware;
use ingress_routes::rule::{Remainder, Rule};
use types::route::middleware::MiddlewareKey;
use types::route::{ANY_HOST, Route, Scheme};

use crate::dynamic_files::{check_tls_options, is_from_file};
use crate::labels::{NO_PROXIES, Options, PORT_LABEL, PROXIES_LABEL, boolean, list};
use crate::middlewares::{Chain, Failure};
use crate::scheme::{Evidence, Listener, Reach};
use crate::{Context, RefusedRouter, Service, Translation};
use crate::{entry_points, servers};

/// Traefik would ask the image for its lowest port, which a manager cannot do.
const PORT_DEFAULT: u16 = 80;

/// The options of a router, by the start of their path.
const ROUTER_OPTIONS: [&str; 7] =
    ["entrypoints", "middlewares", "observability.", "priority", "rule", "service", "tls"];

/// The options of a load balancer that do not change where a request goes.
pub(crate) const IGNORED_SERVICE_OPTIONS: [&str; 7] = [
    "healthcheck.",
    "passivehealthcheck.",
    "responseforwarding.",
    "server.weight",
    "serverstransport",
    "sticky",
    "strategy",
];

struct Translator<'a> {
    service: &'a Service,
    context: Context<'a>,
    /// The Traefik services that read the current router.
    proxies: Vec<&'a Service>,
    result: Translation,
}

pub(crate) fn translate(service: &Service, context: Context<'_>) -> Translation {
    let mut translator =
        Translator { service, context, proxies: Vec::new(), result: Translation::default() };
    let labels = &service.labels;
    if labels.is_empty() {
        return translator.result;
    }

    // Traefik reads its files even if it ignores its own labels.
    let mut is_understood = true;
    if service.settings.is_some() && labels.serves_file_routes() {
        translator.proxies = vec![service];
        for (name, options) in labels.routers.iter().filter(|(name, _)| is_from_file(name)) {
            is_understood &= translator.add_router(name, options, None);
        }
    }
    if labels.is_enabled() == Some(false) {
        return translator.finish(is_understood);
    }

    let obstacle = match translator.find_proxies() {
        Ok(true) => match &labels.unknown {
            Some(key) => Some(format!("Traefik has no label {key}").into()),
            None => missing_proxy(service, context),
        },
        Ok(false) => return translator.finish(is_understood),
        Err(cause) => Some(cause.into()),
    };

    for (name, options) in labels.routers.iter().filter(|(name, _)| !is_from_file(name)) {
        is_understood &= translator.add_router(name, options, obstacle.as_ref());
    }
    translator.report_other_routers();
    translator.finish(is_understood)
}

/// Returns why a Traefik service that protects these routers may be missing. The services of a
/// stack can arrive one by one and in any order, and nothing marks the last.
fn missing_proxy(service: &Service, context: Context<'_>) -> Option<Failure> {
    let Some(names) = service.labels.proxies() else {
        let cause = format!(
            "a Traefik service of the same file may protect it; deploy the file with swarmctl, or \
             set the label {PROXIES_LABEL}={NO_PROXIES} if the file has no Traefik service"
        );
        return service.stack.is_some().then(|| cause.into());
    };

    let all = context.proxies.iter().copied().chain([service]);
    let exists = |name: &str| (all.clone()).any(|one| one.settings.is_some() && one.name == name);
    let name = names.into_iter().find(|name| !exists(name))?;
    Some(Failure {
        cause: format!(
            "it waits for the Traefik service {name:?}, which may protect it; create that \
             service, or remove its name from the label {PROXIES_LABEL}"
        ),
        is_pending: true,
    })
}

fn value_of<'a>(options: &'a Options, path: &str) -> &'a str {
    options.get(path).map_or("", String::as_str)
}

/// Returns the priority of a router. As in Traefik, the default is the length of its rule.
fn priority_of(options: &Options, rule: &str) -> Result<i64, String> {
    match options.get("priority").map(|text| text.parse()) {
        None | Some(Ok(0)) => Ok(rule.len() as i64),
        Some(Ok(priority)) => Ok(priority),
        Some(Err(_)) => Err("its priority is not a whole number".to_owned()),
    }
}

fn has_key(route: &Route, wanted: &str) -> bool {
    route.middlewares.iter().any(|(key, _)| key == wanted)
}

fn denial(route: Route, refusal: &RefusedRouter) -> Route {
    let cause = refusal.cause.replace(char::is_control, " ");
    Route {
        host: route.host,
        rule: route.rule,
        priority: route.priority,
        router: Some(refusal.router.replace(char::is_control, " ")),
        scheme: Scheme::Both,
        middlewares: vec![("deny".to_owned(), cause)],
        ..Route::default()
    }
}

/// Returns a route without a target for each host of a rule.
fn by_host(rule: &Rule, priority: i64) -> Result<Vec<Route>, String> {
    let mut hosts = rule.hosts();
    hosts.insert(ANY_HOST);
    let mut routes = Vec::new();
    for host in hosts {
        let rule = match rule.for_host(host) {
            Remainder::Never => continue,
            Remainder::Always => None,
            Remainder::If(rest) => Some(rest.to_string()),
        };
        let named: Route = format!("host={},port=1", types::route::quote(host)).parse()?;
        routes.push(Route { host: named.host, rule, priority: Some(priority), ..Route::default() });
    }
    Ok(routes)
}

impl<'a> Translator<'a> {
    fn warn(&mut self, text: String) {
        if !self.result.warnings.contains(&text) {
            self.result.warnings.push(text);
        }
    }

    /// Finds the Traefik services that read the labels. Returns whether the service is exposed.
    fn find_proxies(&mut self) -> Result<bool, String> {
        let labels = &self.service.labels;
        let candidates = entry_points::proxies_of(self.service, self.context);
        let has_proxy = !candidates.is_empty();
        self.proxies = entry_points::readers(self.service, &candidates)?;

        let is_exposed =
            if has_proxy { !self.proxies.is_empty() } else { labels.is_enabled() == Some(true) };
        if !is_exposed && labels.routers.keys().any(|name| !is_from_file(name)) {
            self.warn(match labels.is_enabled() {
                None => "its Traefik routers are not served without traefik.enable=true".to_owned(),
                Some(_) => "its Traefik routers are not served, because it does not satisfy the \
                            constraint of the Traefik service"
                    .to_owned(),
            });
        }
        Ok(is_exposed)
    }

    fn refuse(&mut self, router: &str, Failure { cause, is_pending }: Failure) -> RefusedRouter {
        let refusal = RefusedRouter { router: router.to_owned(), cause, is_pending };
        self.result.refusals.push(refusal.clone());
        refusal
    }

    /// Adds the routes of a router. Returns `false` if it is unknown which requests it is for.
    fn add_router(&mut self, name: &str, options: &Options, obstacle: Option<&Failure>) -> bool {
        let Some(text) = options.get("rule") else {
            self.warn(format!("Traefik router {name:?} has no rule, and is not served"));
            return true;
        };
        let target = options.get("service").map_or("", String::as_str);
        if target.ends_with("@internal") && !target.starts_with("noop") {
            self.warn(format!("Traefik router {name:?} is left out, because it leads to {target}"));
            return true;
        }

        let priority = priority_of(options, text);
        let rule = text.parse::<Rule>().map_err(|why| format!("its rule is invalid: {why}"));
        let routes = match rule.and_then(|rule| by_host(&rule, priority?)) {
            Ok(routes) => routes,
            Err(cause) => {
                self.refuse(name, cause.into());
                return false;
            }
        };

        let models =
            obstacle.map_or_else(|| self.models(name, options, &routes), |why| Err(why.clone()));
        let routes: Vec<_> = match models {
            Ok(models) => models
                .iter()
                .flat_map(|model| {
                    routes.iter().cloned().map(|route| Route {
                        host: route.host,
                        rule: route.rule,
                        priority: route.priority,
                        ..model.clone()
                    })
                })
                .filter(|route| !is_default_redirect(route) && !is_placeholder(route))
                .collect(),
            Err(failure) => {
                let refusal = self.refuse(name, failure);
                routes.into_iter().map(|route| denial(route, &refusal)).collect()
            }
        };
        self.result.routes.extend(routes);
        true
    }

    /// Returns what the `routes` of a router have in common. There is no model if it gets no
    /// requests, and one for each scheme if their entry points have different middlewares.
    fn models(
        &mut self,
        name: &str,
        options: &Options,
        routes: &[Route],
    ) -> Result<Vec<Route>, Failure> {
        let is_known = |path: &&String| ROUTER_OPTIONS.iter().any(|known| path.starts_with(known));
        if let Some(path) = options.keys().find(|path| !is_known(path)) {
            return Err(format!("it has the option {path}, which the ingress does not have").into());
        }

        let base = Route {
            router: Some(name.replace(char::is_control, " ")),
            middlewares: Chain::of_router(self.service, self.context, &[], options)?.keys,
            ..Route::default()
        };
        let Some(scheme) = self.scheme(&base, options, routes)? else {
            return Ok(Vec::new());
        };

        let mut models = Vec::new();
        for scheme in
            [Scheme::Https, Scheme::Http].into_iter().filter(|single| single.overlaps(scheme))
        {
            let middlewares = self.middlewares(options, scheme)?;
            models.push(Route { scheme, middlewares, ..base.clone() });
        }
        if let [secure, plain] = &models[..]
            && secure.middlewares == plain.middlewares
        {
            models = vec![Route { scheme, ..secure.clone() }];
        }
        models
            .into_iter()
            .filter_map(|model| self.with_target(name, options, model).transpose())
            .collect()
    }

    /// Returns all middlewares that the requests of a router pass over one scheme.
    fn middlewares(
        &self,
        options: &Options,
        scheme: Scheme,
    ) -> Result<Vec<MiddlewareKey>, Failure> {
        let used = entry_points::of_router(&self.proxies, options, scheme);

        let mut tls_options: Vec<_> =
            used.iter().map(|used| used.settings.tls_options.as_str()).collect();
        tls_options.push(value_of(options, "tls.options"));
        for name in
            tls_options.into_iter().filter(|name| scheme != Scheme::Http || !name.is_empty())
        {
            // Without a Traefik service, one of another stack may still bring the options.
            check_tls_options(name, &self.proxies)
                .map_err(|cause| Failure { cause, is_pending: self.proxies.is_empty() })?;
        }

        Ok(Chain::of_router(self.service, self.context, &used, options)?.keys)
    }

    /// Completes a model with its destination. Returns `None` if it leads to Traefik itself.
    fn with_target(
        &mut self,
        name: &str,
        options: &Options,
        mut route: Route,
    ) -> Result<Option<Route>, Failure> {
        let target = value_of(options, "service");
        let is_in_file = is_from_file(name) || is_from_file(target);
        if is_in_file && self.reaches_tasks(&route, options, route.scheme) {
            route.middlewares.extend(servers::keys(target, self.service, &self.proxies)?);
        } else if self.reaches_tasks(&route, options, route.scheme) {
            self.set_target(target, &mut route)?;
        } else if !has_key(&route, "redirect-scheme") && !has_key(&route, "redirect-url") {
            // Such a router commonly keeps a path of another router from being served.
            if target.starts_with("noop@") {
                route.middlewares = vec![("deny".to_owned(), String::new())];
                return Ok(Some(route));
            }
            self.warn(format!("Traefik router {name:?} is left out, because it leads to Traefik"));
            return Ok(None);
        }

        middleware::check(&route)?;
        // What a label can hold, but the text of a route cannot, must not reach the log.
        let stored = Route { host: ANY_HOST.to_owned(), ..route.clone() };
        stored.to_string().parse::<Route>()?;
        Ok(Some(route))
    }

    fn reaches_tasks(&self, model: &Route, options: &Options, scheme: Scheme) -> bool {
        let only_redirects = scheme == Scheme::Http && has_key(model, "redirect-scheme");
        let is_noop = value_of(options, "service").starts_with("noop@");
        let has_destination = self.service.settings.is_none()
            || model.router.as_deref().is_some_and(is_from_file)
            || (is_from_file(value_of(options, "service"))
                && self.service.labels.serves_file_routes());
        has_destination && !is_noop && !only_redirects
    }

    /// Returns the schemes of a router, or `None` if its entry points only redirect.
    fn scheme(
        &mut self,
        model: &Route,
        options: &Options,
        routes: &[Route],
    ) -> Result<Option<Scheme>, Failure> {
        let has_tls = options.keys().any(|path| path.starts_with("tls"))
            && boolean(value_of(options, "tls")) != Some(false);
        let entry_points = value_of(options, "entrypoints").to_ascii_lowercase();
        let mut names: Vec<_> = list(&entry_points).collect();
        if names.is_empty()
            && self.proxies.is_empty()
            && !has_tls
            && has_key(model, "redirect-scheme")
        {
            names.push("web");
        }

        let proxies = entry_points::settings_of(&self.proxies);
        let listener = Listener { proxies: &proxies, names: &names, has_tls };
        let cause = match listener.reach(Evidence::Required)? {
            Reach::Public(scheme) => return Ok(Some(scheme)),
            Reach::Redirected => return Ok(None),
            Reach::Private => listener.describe_private(),
        };

        // The ingress redirects plain requests anyway, and a denial would also close HTTPS.
        let only_redirects = has_key(model, "redirect-scheme") && listener.is_for_plain_http();

        // Stored by 0.4.0, which asked for no evidence: such sites must stay up. A router that
        // reaches no task stays as it was too, because its denial could cover other routers.
        match listener.reach(Evidence::Waived)? {
            Reach::Redirected => Ok(None),
            Reach::Public(scheme) if !self.reaches_tasks(model, options, scheme) => {
                Ok(Some(scheme))
            }
            Reach::Public(scheme) if self.is_served(model, routes, scheme) => {
                let router = model.router.clone().unwrap_or_default();
                self.result.tolerated.push(RefusedRouter { router, cause, is_pending: false });
                Ok(Some(scheme))
            }
            _ if only_redirects => Ok(None),
            _ => Err(cause.into()),
        }
    }

    /// Returns whether stored routes serve all requests of a router already.
    fn is_served(&self, model: &Route, routes: &[Route], scheme: Scheme) -> bool {
        routes.iter().all(|route| {
            self.service.stored_routes.iter().any(|stored| {
                // Of two routers for the same requests, only one has a route.
                let is_twin = stored.middlewares == model.middlewares && stored.scheme == scheme;
                stored.has_tasks()
                    && (&stored.host, &stored.rule) == (&route.host, &route.rule)
                    && stored.scheme.overlaps(scheme)
                    && (stored.router == model.router || is_twin)
            })
        })
    }

    /// Finds the options of the Traefik service that a router names.
    fn service_options(&self, reference: &str) -> Result<Option<&'a Options>, String> {
        let own = &self.service.labels.services;
        let lower = reference.to_ascii_lowercase();
        let (name, provider) = lower.split_once('@').unwrap_or((&lower, "docker"));
        let mut neighbors = self.context.neighbors.iter();

        match own.get(name) {
            _ if !["docker", "swarm"].contains(&provider) => {
                Err(format!("its service {reference:?} is not in labels"))
            }
            Some(options) => Ok(Some(options)),
            None if name.is_empty() && own.len() > 1 => {
                Err("it must name one of several services".to_owned())
            }
            None if name.is_empty() => Ok(own.values().next()),
            // Without a definition, Traefik makes one with the name of the container.
            None if own.is_empty() && !neighbors.any(|n| n.labels.services.contains_key(name)) => {
                Ok(None)
            }
            None => Err(format!("its service {reference:?} is not defined beside it")),
        }
    }

    /// Sets the port, the protocol and the stickiness of a route from its router's service.
    fn set_target(&mut self, reference: &str, route: &mut Route) -> Result<(), String> {
        let options = self.service_options(reference)?.into_iter().flatten();
        for (path, value) in options {
            let option = path.strip_prefix("loadbalancer.").unwrap_or_default();
            route.sticky |=
                option.starts_with("sticky") && (option != "sticky.cookie" || value != "false");
            match (option, value.as_str()) {
                ("server.port", port) => {
                    let number = port.parse().ok().filter(|port| *port != 0);
                    route.port = number.ok_or_else(|| format!("{port:?} is not a port"))?;
                }
                ("server.scheme", scheme @ ("http" | "https" | "h2c")) => {
                    (route.tls, route.h2c) = (scheme == "https", scheme == "h2c");
                }
                ("passhostheader", value) if boolean(value) == Some(true) => {}
                _ if IGNORED_SERVICE_OPTIONS.iter().any(|own| option.starts_with(own)) => {}
                _ => {
                    return Err(format!(
                        "the ingress cannot keep the option {path} of its service"
                    ));
                }
            }
        }

        if route.port == 0 {
            route.port = self.default_port();
        }
        Ok(())
    }

    /// Returns the lowest port that the service is known to listen on, or else guesses one.
    fn default_port(&mut self) -> u16 {
        let exposed = self.service.labels.others.get(PORT_LABEL).and_then(|text| text.parse().ok());
        let known = [exposed, self.service.port].into_iter().flatten();
        if let Some(lowest) = known.filter(|port| *port != 0).min() {
            return lowest;
        }

        self.warn(format!(
            "its Traefik labels name no port, so port {PORT_DEFAULT} is used; set \
             traefik.http.services.NAME.loadbalancer.server.port for another"
        ));
        PORT_DEFAULT
    }

    /// Reports the routers for TCP and UDP, and those of Traefik 1.
    fn report_other_routers(&mut self) {
        let labels = &self.service.labels;
        for name in &labels.stream_routers {
            self.warn(format!(
                "Traefik router {name:?} is for TCP or UDP, and is not served; publish its port"
            ));
        }
        if labels.routers.is_empty() && labels.others.keys().any(|key| key.contains(".frontend.")) {
            let cause = "the labels of Traefik 1 are not supported".to_owned();
            self.refuse("frontend", cause.into());
        }
    }

    fn finish(mut self, is_understood: bool) -> Translation {
        // A rule that could not be read may have protected any request of the other routers.
        let mut routes = std::mem::take(&mut self.result.routes);
        if !is_understood && let Some(refusal) = self.result.refusals.first() {
            routes = routes.into_iter().map(|route| denial(route, refusal)).collect();
        }

        self.result.routes = without_collisions(routes);
        self.result
    }
}

/// Of two routes for the same requests, keeps a denial, else the one with the higher priority, or
/// else the stricter one.
fn without_collisions(mut routes: Vec<Route>) -> Vec<Route> {
    routes.sort_by_key(|route| {
        let is_denial = crate::refusal_of(route).is_some();
        Reverse((is_denial, route.priority, route.is_protected(), route.scheme != Scheme::Both))
    });

    let mut kept: Vec<Route> = Vec::new();
    for mut route in routes {
        let taken: Vec<_> = kept
            .iter()
            .filter(|other| other.host == route.host && other.rule == route.rule)
            .map(|other| other.scheme)
            .filter(|scheme| scheme.overlaps(route.scheme))
            .collect();
        route.scheme = match (route.scheme, &taken[..]) {
            (scheme, []) => scheme,
            (Scheme::Both, [Scheme::Https]) => Scheme::Http,
            (Scheme::Both, [Scheme::Http]) => Scheme::Https,
            _ => continue,
        };
        kept.push(route);
    }

    kept.sort_by_cached_key(Route::address);
    kept
}

/// Returns whether a route only sends plain requests for any host to HTTPS. The ingress does that
/// for every host with a route.
fn is_default_redirect(route: &Route) -> bool {
    let mut keys = route.middlewares.iter();
    route.host == ANY_HOST
        && route.rule.is_none()
        && !route.has_tasks()
        && keys.all(|(key, _)| key.starts_with("redirect-scheme"))
}

/// Returns whether a route leads a whole host to `noop@internal`, which files do to order a
/// certificate.
fn is_placeholder(route: &Route) -> bool {
    route.rule.is_none() && route.middlewares.iter().any(|(key, _)| key == "deny")
}
