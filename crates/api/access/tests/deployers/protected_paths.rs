//! Whatever a task would read as a protected path has passed that path's guard.
//!
//! Each seed deploys, updates and rolls back random routes to one application, as routes of its own
//! or as Traefik's labels. After each step, randomly spelled requests go through the table that an
//! entry node would get. The oracle shares no code with the ingress: it rewrites the path by hand,
//! and reads it with every combination of the habits that servers have.

use std::collections::BTreeSet;

use ingress_routes::{Matcher, Request, Table};
use types::{Entropy, Node, NodeId, NodeSpec};

use super::*;

const SEEDS: u64 = 60;
const DEPLOYS: usize = 6;
const REQUESTS: usize = 150;

const HOST: &str = "a.shop.test";
const STAFF: &str = "192.0.2.1";

/// Rules that cover the application's `/admin`, where `@` is the prefix that their route strips.
const GUARD_RULES: [&str; 6] = [
    "PathPrefix(`@/admin`)",
    "(Path(`@/admin`) || PathPrefix(`@/admin/`))",
    "PathPrefix(`@/admin`) && !PathPrefix(`@/admin/public/`)",
    "PathRegexp(`^@/admin(/|$)`)",
    "PathRegexp(`^@/(admin|staff)`)",
    "PathPrefix(`@/`) && PathRegexp(`/admin`)",
];

/// The prefixes and rewrites of the routes that lack the guard.
const OPEN_ROUTES: [(&str, Change); 9] = [
    ("/", Change::Keep),
    ("/", Change::Strip("/v1")),
    ("/", Change::StripVersion),
    ("/app", Change::Strip("/app")),
    ("/app/", Change::Replace("/app/", "/")),
    ("/v1", Change::Strip("/v1")),
    ("/v1", Change::Replace("/v1", "/")),
    ("/v1/", Change::Replace("/v1/", "/ad")),
    ("/x", Change::Add("/public")),
];

/// What a route does to a path.
#[derive(Debug, Clone, Copy)]
enum Change {
    Keep,
    Strip(&'static str),
    StripVersion,
    Replace(&'static str, &'static str),
    Add(&'static str),
}

impl Change {
    fn apply(self, path: &str) -> String {
        let replace = |old: &str, new: &str| {
            path.strip_prefix(old).map_or(path.to_owned(), |rest| format!("{new}{rest}"))
        };
        let changed = match self {
            Self::Keep => path.to_owned(),
            Self::Strip(prefix) => replace(prefix, ""),
            Self::StripVersion => replace("/v1", ""),
            Self::Replace(old, new) => replace(old, new),
            Self::Add(prefix) => replace("", prefix),
        };
        if changed.starts_with('/') { changed } else { format!("/{changed}") }
    }

    fn as_route_key(self) -> String {
        match self {
            Self::Keep => "compress".to_owned(),
            Self::Strip(prefix) => format!("strip-prefix={prefix}"),
            Self::StripVersion => "strip-regex=^/v[0-9]".to_owned(),
            Self::Replace(old, new) => format!("rewrite=^{old}(.*) {new}$1"),
            Self::Add(prefix) => format!("add-prefix={prefix}"),
        }
    }

    fn as_traefik_options(self) -> Vec<String> {
        match self {
            Self::Keep => vec!["compress=true".to_owned()],
            Self::Strip(prefix) => vec![format!("stripprefix.prefixes={prefix}")],
            Self::StripVersion => vec!["stripprefixregex.regex=^/v[0-9]".to_owned()],
            Self::Replace(old, new) => vec![
                format!("replacepathregex.regex=^{old}(.*)"),
                format!("replacepathregex.replacement={new}$1"),
            ],
            Self::Add(prefix) => vec![format!("addprefix.prefix={prefix}")],
        }
    }
}

#[derive(Debug)]
struct SiteRoute {
    host: &'static str,
    rule: String,
    change: Change,
    allowed: Option<&'static str>,
}

/// The routes of one deploy. The priority of each is its position, from 1, and the guard is last.
#[derive(Debug)]
struct Site {
    routes: Vec<SiteRoute>,
    uses_labels: bool,
}

fn pick<T: Copy>(random: &mut SeededEntropy, choices: &[T]) -> T {
    choices[usize::try_from(random.below(choices.len() as u64)).unwrap()]
}

impl Site {
    fn random(random: &mut SeededEntropy) -> Self {
        // A weaker protection must not stand in for the guard.
        let allowed = pick(random, &[None, None, Some("0.0.0.0/0")]);
        let mut routes: Vec<SiteRoute> = Vec::new();
        for _ in 0..3 {
            let (prefix, change) = pick(random, &OPEN_ROUTES);
            let rule = format!("PathPrefix(`{prefix}`)");
            if routes.iter().all(|route| route.rule != rule) {
                routes.push(SiteRoute { host: HOST, rule, change, allowed });
            }
        }

        let (base, change) = pick(
            random,
            &[
                ("", Change::Keep),
                ("/app", Change::Strip("/app")),
                ("/app", Change::Replace("/app/", "/")),
            ],
        );
        routes.push(SiteRoute {
            host: pick(random, &[HOST, HOST, "*.shop.test", "*"]),
            rule: pick(random, &GUARD_RULES).replace('@', base),
            change,
            allowed: Some(STAFF),
        });
        Self { routes, uses_labels: pick(random, &[false, true]) }
    }

    fn spec(&self) -> ServiceSpec {
        let mut spec = plain("web");
        for (priority, route) in (1..).zip(&self.routes) {
            if self.uses_labels {
                route.add_labels(&mut spec, priority);
            } else {
                route.add_route(&mut spec, priority);
            }
        }
        spec
    }
}

impl SiteRoute {
    fn add_route(&self, spec: &mut ServiceSpec, priority: u32) {
        let Self { host, rule, change, allowed } = self;
        let guard = allowed.map(|network| format!("allow={network},")).unwrap_or_default();
        let change = change.as_route_key();
        let text = format!("{host}:80,match={rule},priority={priority},{guard}{change}");
        spec.options.routes.insert(format!("r{priority}"), text.parse().unwrap());
    }

    fn add_labels(&self, spec: &mut ServiceSpec, priority: u32) {
        let name = format!("r{priority}");
        let mut lines = vec![
            format!("routers.{name}.rule=Host(`{}`) && {}", self.host, self.rule),
            format!("routers.{name}.priority={priority}"),
        ];
        for option in self.change.as_traefik_options() {
            lines.push(format!("middlewares.{name}.{option}"));
        }
        if let Some(network) = self.allowed {
            lines.push(format!("middlewares.{name}-guard.ipallowlist.sourcerange={network}"));
            lines.push(format!("routers.{name}.middlewares={name}-guard,{name}"));
        } else {
            lines.push(format!("routers.{name}.middlewares={name}"));
        }

        label(spec, "traefik.enable", "true");
        for (key, value) in lines.iter().filter_map(|line| line.split_once('=')) {
            label(spec, &format!("traefik.http.{key}"), value);
        }
    }
}

fn random_path(random: &mut SeededEntropy) -> String {
    const SLASHES: [&str; 10] = ["/", "/", "/", "/", "", "//", "%2F", "%252f", "\\", "%5C"];
    const NAMES: [&str; 14] = [
        "admin",
        "admin",
        "admin",
        "ADMIN",
        "%61dmin",
        "%2541dmin",
        "min",
        "public",
        "PUBLIC",
        "x",
        "",
        "..",
        "%252e%252E",
        ".",
    ];
    const ENDINGS: [&str; 8] = [";a", "%3Ba", ";a%2Fb", ".", "%20", "%20.", "%00", "%3Fa"];

    let mut path = pick(random, &["", "", "/app", "/v1", "/x"]).to_owned();
    for _ in 0..=random.below(3) {
        path += pick(random, &SLASHES);
        path += pick(random, &NAMES);
        if random.below(4) == 0 {
            path += pick(random, &ENDINGS);
        }
    }
    Change::Keep.apply(&path)
}

fn decode(path: &str) -> String {
    let mut parts = path.split('%');
    let mut decoded = parts.next().unwrap().to_owned();
    for part in parts {
        decoded.push(u8::from_str_radix(&part[..2], 16).unwrap().into());
        decoded += &part[2..];
    }
    decoded
}

fn map_segments(path: &str, change: fn(&str) -> &str) -> String {
    path.split('/').map(change).collect::<Vec<_>>().join("/")
}

fn drop_parameters(path: &str) -> String {
    map_segments(path, |segment| segment.split(';').next().unwrap())
}

fn resolve_dots(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    format!("/{}", segments.join("/"))
}

/// Returns whether any server reads a path as `/admin` or below, apart from `/admin/public`.
fn may_be_read_as_protected(path: &str) -> bool {
    let habits: [fn(&str) -> String; 11] = [
        drop_parameters,
        decode,
        drop_parameters,
        decode,
        |path| path.split(['?', '\0']).next().unwrap().to_owned(),
        |path| path.replace('\\', "/"),
        drop_parameters,
        resolve_dots,
        |path| map_segments(path, |segment| segment.trim_end_matches(['.', ' '])),
        resolve_dots,
        str::to_lowercase,
    ];
    let mut readings = BTreeSet::from([path.to_owned()]);
    for habit in habits {
        let changed: Vec<_> = readings.iter().map(|reading| habit(reading)).collect();
        readings.extend(changed);
    }

    let mut directories = readings.iter().map(|reading| format!("{reading}/"));
    directories.any(|path| path.starts_with("/admin/") && !path.starts_with("/admin/public/"))
}

fn world_with_entry_node() -> World {
    let mut world = World::new();
    world.store(Action::Create(Node::new(NodeId::MIN, NodeSpec::default()).into()));
    world.serve_labels();
    world
}

fn matcher_of(world: &World) -> Matcher<()> {
    let Table { entry, .. } = ingress_rules::table::of_node(&world.state, NodeId::MIN).unwrap();
    Matcher::new(entry.unwrap().routes.into_iter().map(|route| (route, ())))
}

/// Returns the position of the route that forwards a request, unless it is refused.
fn route_of(matcher: &Matcher<()>, path: &str) -> Option<usize> {
    let request = Request {
        host: HOST,
        path,
        query: "",
        method: "GET",
        is_secure: true,
        client: [198, 51, 100, 1].into(),
        headers: &[("accept", "*/*")],
    };
    let (route, ()) = &matcher.lookup(&request).ok()?[0];
    Some(usize::try_from(route.options.priority.unwrap() - 1).unwrap())
}

/// Sends random requests, and returns how many were forwarded without the guard.
fn check_requests(world: &World, site: &Site, random: &mut SeededEntropy, seed: u64) -> usize {
    let matcher = matcher_of(world);

    // Refusing everything would also keep the property.
    for open in site.routes.iter().filter(|route| route.allowed != Some(STAFF)) {
        let prefix = open.rule.split('`').nth(1).unwrap().trim_end_matches('/');
        let path = format!("{prefix}/My%20Files/a%2Fb;v=1");
        assert!(route_of(&matcher, &path).is_some(), "seed {seed}: {path} is refused: {site:#?}");
    }

    let mut unguarded = 0;
    for _ in 0..REQUESTS {
        let path = random_path(random);
        let Some(position) = route_of(&matcher, &path) else { continue };
        let route = &site.routes[position];
        if route.allowed != Some(STAFF) {
            let delivered = route.change.apply(&path);
            assert!(
                !may_be_read_as_protected(&delivered),
                "seed {seed}: {path} reaches the task as {delivered}: {site:#?}"
            );
            unguarded += 1;
        }
    }
    unguarded
}

#[test]
fn whatever_a_task_would_read_as_a_protected_path_has_passed_its_guard() {
    for seed in 0..SEEDS {
        let mut random = SeededEntropy::new(seed);
        let mut world = world_with_entry_node();
        let mut site = Site::random(&mut random);
        world.create(&ADMIN, site.spec()).unwrap();

        let mut unguarded = 0;
        for _ in 0..DEPLOYS {
            world.set_update_state("web", UpdateState::Completed);
            let next = Site::random(&mut random);
            world.update(&ADMIN, "web", |spec| *spec = next.spec()).unwrap();
            match random.below(4) {
                0 => drop(world.roll_back(&ADMIN, "web").unwrap()),
                1 => world.fail_update("web"),
                _ => site = next,
            }
            unguarded += check_requests(&world, &site, &mut random, seed);
        }
        assert!(unguarded > 0, "seed {seed} has tested nothing");
    }
}
