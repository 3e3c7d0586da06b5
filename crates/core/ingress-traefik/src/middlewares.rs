//! Translates Traefik's middlewares into the keys of a route. Every option is either translated,
//! known to have no effect on access, or a reason to refuse.

use ingress_routes::network::{self, Network};
use types::route::middleware::MiddlewareKey;

use crate::dynamic_files::{self, is_from_file, name_in_labels};
use crate::entry_points::{self, UsedEntryPoint};
use crate::labels::{Options, boolean, list};
use crate::logins::{LoginSource, URL_OPTION, has_credentials};
use crate::{Context, Service};

/// Bounds the work for chains that repeat other chains.
const MIDDLEWARES_MAX: usize = 100;

/// The options of `headers` that set one response header, with its name and any fixed value.
const SECURITY_HEADERS: [(&str, &str, Option<&str>); 11] = [
    ("framedeny", "X-Frame-Options", Some("DENY")),
    ("contenttypenosniff", "X-Content-Type-Options", Some("nosniff")),
    ("browserxssfilter", "X-XSS-Protection", Some("1; mode=block")),
    ("customframeoptionsvalue", "X-Frame-Options", None),
    ("custombrowserxssvalue", "X-XSS-Protection", None),
    ("contentsecuritypolicy", "Content-Security-Policy", None),
    ("contentsecuritypolicyreportonly", "Content-Security-Policy-Report-Only", None),
    ("publickey", "Public-Key-Pins", None),
    ("referrerpolicy", "Referrer-Policy", None),
    ("permissionspolicy", "Permissions-Policy", None),
    ("featurepolicy", "Feature-Policy", None),
];

/// The options that have no effect here, by the start of their path.
const IGNORED: [&str; 19] = [
    // The ingress keeps forwarding headers from its trusted proxies only.
    "forwardauth.trustforwardheader",
    "headers.hostsproxyheaders",
    "headers.sslproxyheaders",
    // It does these anyway.
    "forwardauth.maxresponsebodysize",
    "forwardauth.preservelocationheader",
    "headers.addvaryheader",
    "retry.",
    "stripprefix.forceslash",
    // It always verifies a server outside the cluster.
    "forwardauth.tls.insecureskipverify",
    // It streams bodies.
    "buffering.mem",
    "buffering.maxresponsebodybytes",
    "buffering.retryexpression",
    // It offers gzip to the clients that ask for it.
    "compress.defaultencoding",
    "compress.encodings",
    // It never guesses a content type.
    "contenttype.",
    // Traefik 3 ignores these too.
    "headers.sslforcehost",
    "headers.sslhost",
    "headers.ssltemporaryredirect",
    // The name in the access log.
    "forwardauth.headerfield",
];

/// Why a router's middleware cannot be kept.
#[derive(Clone)]
pub(crate) struct Failure {
    pub(crate) cause: String,
    pub(crate) is_pending: bool,
}

impl From<String> for Failure {
    fn from(cause: String) -> Self {
        let is_pending = false;
        Self { cause, is_pending }
    }
}

/// Collects the keys of one router.
pub(crate) struct Chain<'a> {
    service: &'a Service,
    context: Context<'a>,
    /// The chains that are being expanded.
    open: Vec<String>,
    count: usize,
    pub(crate) keys: Vec<MiddlewareKey>,
    pub(crate) login_sources: Vec<LoginSource>,
}

impl<'a> Chain<'a> {
    /// Translates the middlewares of some entry points, followed by those of their router.
    pub(crate) fn of_router(
        service: &'a Service,
        context: Context<'a>,
        entry_points: &[UsedEntryPoint<'a>],
        router: &Options,
    ) -> Result<Self, Failure> {
        let mut chain = Self {
            service,
            context,
            open: Vec::new(),
            count: 0,
            keys: Vec::new(),
            login_sources: Vec::new(),
        };

        for &UsedEntryPoint { proxy, name, settings } in entry_points {
            for middleware in list(&settings.middlewares) {
                chain.add(middleware, proxy).map_err(|Failure { cause, is_pending }| Failure {
                    cause: format!(
                        "the Traefik service puts {middleware} on its entry point {name:?}, but \
                         {cause}"
                    ),
                    is_pending,
                })?;
            }
        }

        let names = router.get("middlewares").map_or("", String::as_str);
        list(names).try_for_each(|name| chain.add(name, service))?;
        Ok(chain)
    }

    /// Returns the nearest services that define a middleware: the one that refers to it, or else
    /// those of its stack, or else all others.
    fn definers(&self, name: &str, referrer: &'a Service) -> Vec<&'a Service> {
        let defines = |service: &Service| service.labels.middlewares.contains_key(name);
        if defines(referrer) && (!is_from_file(name) || referrer.settings.is_some()) {
            return vec![referrer];
        }

        let is_own = referrer.owner == self.service.owner;
        if is_from_file(name) {
            let mut proxies = entry_points::proxies_of(self.service, self.context);
            proxies.retain(|proxy| defines(proxy) && (is_own || proxy.owner == referrer.owner));
            return proxies;
        }

        // A deployer must not define what an admin's entry point or chain names.
        let others = if is_own { self.context.neighbors } else { self.context.proxies };
        let candidates = others
            .iter()
            .copied()
            .chain([self.service])
            .filter(|other| is_own || other.owner == referrer.owner);
        let (near, far): (Vec<_>, Vec<_>) = candidates
            .filter(|other| defines(other) && other.labels.is_enabled() != Some(false))
            .partition(|other| other.stack == referrer.stack);
        if near.is_empty() { far } else { near }
    }

    /// Returns the definition on which all definers agree.
    fn definition(&self, name: &str, definers: &[&'a Service]) -> Result<&'a Options, Failure> {
        let mut found = definers.iter().filter_map(|definer| definer.labels.middlewares.get(name));
        let cause = match found.next() {
            Some(first) if found.all(|other| other == first) => return Ok(first),
            Some(_) => format!("several services define the middleware {name:?} differently"),
            None if is_from_file(name) => {
                let proxies = entry_points::proxies_of(self.service, self.context);
                dynamic_files::describe_missing(name, &proxies)
            }
            None => format!("no service defines the middleware {name:?}"),
        };
        Err(Failure { cause, is_pending: true })
    }

    /// Adds a middleware that a router or a chain of `referrer` names.
    fn add(&mut self, reference: &str, referrer: &'a Service) -> Result<(), Failure> {
        let Some(name) = &name_in_labels(reference) else {
            let cause = format!("the middleware {reference:?} is not in labels; define it there");
            return Err(cause.into());
        };
        self.count += 1;
        if self.open.iter().any(|open| open == name) {
            return Err(format!("the chain {name:?} contains itself").into());
        } else if self.count > MIDDLEWARES_MAX {
            return Err(format!("it has more than {MIDDLEWARES_MAX} middlewares").into());
        }

        let definers = self.definers(name, referrer);
        let options = self.definition(name, &definers)?;
        // The owner of a route can read all of its middleware.
        if definers[0].owner != self.service.owner && has_credentials(options) {
            let cause = format!("the middleware {name:?} has an admin's passwords or tokens");
            return Err(cause.into());
        }

        if let Some(names) = options.get("chain.middlewares").filter(|_| options.len() == 1) {
            self.open.push(name.to_owned());
            list(names).try_for_each(|name| self.add(name, definers[0]))?;
            self.open.pop();
            return Ok(());
        }

        if let Some(url) = options.get(URL_OPTION) {
            for definer in definers {
                self.login_sources
                    .push(LoginSource { url: url.clone(), definer: definer.name.clone() });
            }
        }

        let keys = Definition::translate(options).and_then(|keys| self.append(keys));
        keys.map_err(|why| format!("the middleware {name:?} {why}").into())
    }

    /// A route merges repeated users and networks, but a request must pass each of Traefik's.
    fn append(&mut self, mut keys: Vec<MiddlewareKey>) -> Result<(), String> {
        let is_repeated = self.keys.windows(keys.len().max(1)).any(|own| own == keys);
        let first = keys.first().map(|(key, _)| key.as_str());
        let earlier = self.keys.iter_mut().find(|(key, _)| Some(key.as_str()) == first);
        match (first, earlier) {
            (Some("basic-auth"), Some(_)) if is_repeated => {}
            (Some("basic-auth"), Some(_)) => return Err("is a second basic authentication".into()),
            (Some("allow"), Some((_, networks))) => *networks = intersect(networks, &keys[0].1)?,
            _ => self.keys.append(&mut keys),
        }
        Ok(())
    }
}

fn intersect(first: &str, second: &str) -> Result<String, String> {
    let parse = |text: &str| {
        let all: Option<Vec<Network>> = text.split(' ').map(network::parse).collect();
        all.ok_or("or an earlier allow list has an invalid network")
    };
    let first = parse(first)?;
    let second = parse(second)?;

    // Two networks either are disjoint, or one contains the other.
    let pairs = first.iter().flat_map(|a| second.iter().map(move |b| (*a, *b)));
    let common = pairs.filter_map(|(a, b)| {
        let (wide, narrow) = if a.1 <= b.1 { (a, b) } else { (b, a) };
        network::contains(wide, narrow.0).then(|| format!("{}/{}", narrow.0, narrow.1))
    });
    let common = common.collect::<Vec<_>>().join(" ");
    if common.is_empty() {
        Err("has no address in common with an earlier allow list".to_owned())
    } else {
        Ok(common)
    }
}

/// The options of one middleware that have not been translated yet, and the keys of the others.
struct Definition {
    kind: String,
    rest: Options,
    keys: Vec<MiddlewareKey>,
}

fn words(text: &str) -> String {
    list(text).collect::<Vec<_>>().join(" ")
}

impl Definition {
    fn translate(options: &Options) -> Result<Vec<MiddlewareKey>, String> {
        let kind = options.keys().next().and_then(|path| path.split('.').next());
        let mut this = Self {
            kind: kind.unwrap_or_default().to_owned(),
            rest: options.clone(),
            keys: Vec::new(),
        };
        this.rest.remove(&this.kind);
        this.convert()?;

        let is_ignored = |path: &&String| IGNORED.iter().any(|start| path.starts_with(start));
        match this.rest.keys().find(|path| !is_ignored(path)) {
            Some(path) => Err(format!("has the option {path}, which the ingress does not have")),
            None => Ok(this.keys),
        }
    }

    fn take(&mut self, option: &str) -> Option<String> {
        let value = self.rest.remove(&format!("{}.{option}", self.kind));
        value.filter(|value| !value.is_empty())
    }

    fn required(&mut self, option: &str) -> Result<String, String> {
        self.take(option).ok_or_else(|| format!("has no {option}"))
    }

    fn is_set(&mut self, option: &str) -> Result<bool, String> {
        let value = self.take(option).map_or(Some(false), |text| boolean(&text));
        value.ok_or_else(|| format!("has a value for {option} that is not true or false"))
    }

    fn push(&mut self, key: &str, value: impl Into<String>) {
        self.keys.push((key.to_owned(), value.into()));
    }

    /// Translates options whose values stay as they are, or are lists.
    fn copy(&mut self, pairs: &[(&str, &str)]) {
        for (option, key) in pairs {
            let is_list = !key.ends_with("regex");
            if let Some(value) = self.take(option) {
                self.push(key, if is_list { words(&value) } else { value });
            }
        }
    }

    fn flag(&mut self, option: &str, key: &str) -> Result<(), String> {
        if self.is_set(option)? {
            self.push(key, "");
        }
        Ok(())
    }

    fn substitution(&mut self, key: &str) -> Result<(), String> {
        let pattern = self.required("regex")?;
        // A group that does not exist stands for the empty text.
        let replacement = self.take("replacement").unwrap_or("${99}".to_owned());
        self.push(key, format!("{pattern} {}", replacement.replace(' ', "%20")));
        Ok(())
    }

    fn convert(&mut self) -> Result<(), String> {
        match self.kind.clone().as_str() {
            "basicauth" => return self.basic_auth(),
            "forwardauth" => return self.forward_auth(),
            "ratelimit" => self.rate_limit(),
            "headers" => return self.headers(),
            "ipallowlist" | "ipwhitelist" => {
                let networks = self.required("sourcerange")?;
                self.push("allow", words(&networks));
            }
            "redirectscheme" => {
                self.copy(&[("scheme", "redirect-scheme")]);
                if let Some(port) = self.take("port") {
                    self.push("redirect-scheme.port", port);
                }
                self.flag("permanent", "redirect-scheme.permanent")?;
            }
            "redirectregex" => {
                self.substitution("redirect-url")?;
                self.flag("permanent", "redirect-url.permanent")?;
            }
            "replacepathregex" => self.substitution("rewrite")?,
            "replacepath" => {
                let path = self.required("path")?.replace('$', "$$");
                self.push("rewrite", format!("^.*$ {}", path.replace(' ', "%20")));
            }
            "addprefix" => self.copy(&[("prefix", "add-prefix")]),
            "stripprefix" => self.copy(&[("prefixes", "strip-prefix")]),
            "stripprefixregex" => {
                let pattern = alternatives(&self.required("regex")?);
                self.push("strip-regex", pattern);
            }
            "compress" => {
                self.push("compress", "");
                self.copy(&[
                    ("excludedcontenttypes", "compress.except"),
                    ("includedcontenttypes", "compress.only"),
                    ("minresponsebodybytes", "compress.min-size"),
                ]);
            }
            "buffering" => {
                if let Some(bytes) = self.take("maxrequestbodybytes").filter(|n| n != "0") {
                    self.push("max-body", bytes);
                }
            }
            "retry" | "contenttype" => {}
            kind => {
                return Err(format!("is of the type {kind}, which the ingress does not have"));
            }
        }
        Ok(())
    }

    fn basic_auth(&mut self) -> Result<(), String> {
        if self.take("usersfile").is_some() {
            return Err(
                "reads its users from a file outside the project of the Traefik service; put them \
                        into the option users"
                    .to_owned(),
            );
        }
        let users = self.required("users")?;
        if list(&users).any(|user| user.contains(' ')) {
            return Err("has a user with a space in its name or hash".to_owned());
        }

        self.push("basic-auth", words(&users));
        let realm = self.take("realm").unwrap_or("traefik".to_owned());
        self.push("basic-auth.realm", realm);
        self.copy(&[("headerfield", "basic-auth.user-header")]);
        self.flag("removeheader", "basic-auth.remove-header")
    }

    fn forward_auth(&mut self) -> Result<(), String> {
        let address = self.required("address")?;
        self.push("forward-auth", address);
        self.copy(&[
            ("authresponseheaders", "forward-auth.response-headers"),
            ("authresponseheadersregex", "forward-auth.response-headers-regex"),
            ("authrequestheaders", "forward-auth.request-headers"),
            ("addauthcookiestoresponse", "forward-auth.cookies"),
        ]);
        Ok(())
    }

    fn rate_limit(&mut self) {
        let [average, period, burst] = ["average", "period", "burst"].map(|name| self.take(name));
        if let Some(average) = average.filter(|average| average != "0") {
            let period = period.unwrap_or("s".to_owned());
            self.push("rate-limit", format!("{average}/{period}"));
            let burst = burst.filter(|burst| burst != "0");
            self.push("rate-limit.burst", burst.unwrap_or("1".to_owned()));
        }
    }

    fn headers(&mut self) -> Result<(), String> {
        self.cors()?;
        for (option, key) in [
            ("headers.customrequestheaders.", "request-header"),
            ("headers.customresponseheaders.", "response-header"),
        ] {
            let custom = self.rest.extract_if(.., |path, _| path.starts_with(option));
            for (path, value) in custom.collect::<Vec<_>>() {
                // The ingress sets these for a WebSocket by itself.
                let name = &path[option.len()..];
                if !["connection", "upgrade"].contains(&name) {
                    self.push(key, format!("{name}: {value}").trim_end());
                }
            }
        }

        if self.is_set("sslredirect")? {
            self.push("redirect-scheme", "https");
            self.push("redirect-scheme.permanent", "");
        }

        // The first key for a header wins, and a custom value beats a fixed one.
        for (option, name, fixed) in SECURITY_HEADERS.into_iter().rev() {
            let value = match fixed {
                Some(value) => self.is_set(option)?.then(|| value.to_owned()),
                None => self.take(option),
            };
            if let Some(value) = value {
                self.push("response-header", format!("{name}: {value}"));
            }
        }
        self.hsts()
    }

    fn hsts(&mut self) -> Result<(), String> {
        let seconds = self.take("stsseconds").filter(|seconds| seconds != "0");
        let is_forced = self.is_set("forcestsheader")?;
        let has_subdomains = self.is_set("stsincludesubdomains")?;
        let is_preloaded = self.is_set("stspreload")?;
        let Some(seconds) = seconds else {
            return Ok(());
        };

        // The key `hsts` sends nothing over plain HTTP.
        if is_forced {
            let subdomains = if has_subdomains { "; includeSubDomains" } else { "" };
            let preload = if is_preloaded { "; preload" } else { "" };
            let header = format!("Strict-Transport-Security: max-age={seconds}");
            self.push("response-header", format!("{header}{subdomains}{preload}"));
            return Ok(());
        }

        self.push("hsts", seconds);
        if has_subdomains {
            self.push("hsts.subdomains", "");
        }
        if is_preloaded {
            self.push("hsts.preload", "");
        }
        Ok(())
    }

    fn cors(&mut self) -> Result<(), String> {
        if !self.rest.keys().any(|path| path.starts_with("headers.accesscontrol")) {
            return Ok(());
        }

        let origins = words(&self.take("accesscontrolalloworiginlist").unwrap_or_default());
        // Traefik compares origins as text, so one without a scheme never matches.
        let origins = origins.split(' ').filter(|o| o.contains("://") || ["*", "null"].contains(o));
        self.push("cors", origins.collect::<Vec<_>>().join(" "));
        if let Some(patterns) = self.take("accesscontrolalloworiginlistregex") {
            self.push("cors.origin-regex", alternatives(&patterns));
        }
        self.copy(&[
            ("accesscontrolallowmethods", "cors.methods"),
            ("accesscontrolallowheaders", "cors.headers"),
            ("accesscontrolexposeheaders", "cors.expose"),
            ("accesscontrolmaxage", "cors.max-age"),
        ]);
        self.flag("accesscontrolallowcredentials", "cors.credentials")
    }
}

/// Joins a list of regular expressions into one.
fn alternatives(patterns: &str) -> String {
    list(patterns).collect::<Vec<_>>().join("|")
}
