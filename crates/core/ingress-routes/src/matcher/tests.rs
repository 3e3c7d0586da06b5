//! Which route a request gets, also when it tries to avoid a protected one.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::{Overlap, RouteOptions, Target};

fn index(routes: impl IntoIterator<Item = types::route::Route>) -> Matcher<usize> {
    Matcher::new(routes.into_iter().enumerate().map(|(at, route)| {
        let route = Route {
            options: RouteOptions::of(&route),
            host: route.host,
            path: route.path,
            strip: route.strip,
            target: Target::Tasks { port: route.port, h2c: false, backends: Vec::new() },
            owner: <_>::default(),
        };
        (route, at)
    }))
}

fn matcher<'a>(routes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Matcher<usize> {
    index(routes.into_iter().map(|(host, path)| types::route::Route {
        host: host.to_owned(),
        path: path.to_owned(),
        ..<_>::default()
    }))
}

fn parsed(routes: &[&str]) -> Matcher<usize> {
    index(routes.iter().map(|text| text.parse().unwrap()))
}

impl Matcher<usize> {
    fn find_all(&self, host: &str, path: &str) -> &[(Route, usize)] {
        self.lookup(&Request::get(host, path)).unwrap_or_default()
    }

    fn find(&self, host: &str, path: &str) -> Option<&(Route, usize)> {
        self.find_all(host, path).first()
    }

    fn ask(&self, url: &str) -> Result<usize, Miss<'_>> {
        let (scheme, rest) = url.split_once("://").unwrap();
        let (host, target) = rest.split_at(rest.find('/').unwrap());
        let request = Request { is_secure: scheme == "https", ..Request::get(host, target) };
        self.lookup(&request).map(|found| found[0].1)
    }
}

#[test]
fn no_spelling_of_a_protected_path_reaches_an_open_route() {
    let by_path = parsed(&["a:80", "a/admin:80,allow=::1"]);
    let by_rule = parsed(&["a:80", "a:80,match=PathPrefix(`/admin`),allow=::1"]);
    let by_absence = parsed(&["a:80,match=!PathPrefix(`/admin`)"]);
    let by_wildcard = parsed(&["*:80", "a/admin:80,allow=::1"]);
    for routes in [by_path, by_rule, by_absence, by_wildcard] {
        for path in [
            "//admin",
            "/%61dmin/x",
            "/%2561dmin",
            "/ADMIN",
            "/admin;x",
            "/;x/admin",
            "/admin%2Fx",
            "/%2fadmin",
            "/\\admin",
            "/admin%00",
            "/admin%20",
            "/x/%252e%252e/admin",
            "/%61dmin/x/%252e%252e/%252e%252e",
            "/;a%2fb/admin",
        ] {
            assert_ne!(routes.ask(&format!("https://a{path}")), Ok(0), "{path}");
        }
        for path in ["/", "/x//Y%2Fz;a", "/x/admin", "/%C3%A9%FF"] {
            assert_eq!(routes.ask(&format!("https://a{path}")), Ok(0), "{path}");
        }
    }
    let whole = parsed(&["a:80,allow=::1"]);
    assert_eq!(whole.ask("https://a/x%3Fy%2Fz"), Ok(0));
    let nested = parsed(&["a:80", "a/admin:80,allow=::1", "a/admin/public:80"]);
    assert_eq!(nested.ask("https://a/%61dmin/PUBLIC"), Err(Miss::Ambiguous));
    let exempt = parsed(&["a:80,allow=::1", "a:80,match=PathRegexp(`\\.css$`)"]);
    assert_eq!(exempt.ask("https://a/x.css"), Ok(1));
    assert_eq!(exempt.ask("https://a/admin;.css"), Err(Miss::Ambiguous));
    assert_eq!(exempt.ask("https://a/X.CSS"), Ok(0));
}

/// Asserts which paths of the host `a` get the first route, and which are refused.
#[track_caller]
fn assert_paths(routes: &[&str], served: &[&str], refused: &[&str]) {
    let routes = parsed(routes);
    for path in served {
        assert_eq!(routes.ask(&format!("https://a{path}")), Ok(0), "{path}");
    }
    for path in refused {
        assert_eq!(routes.ask(&format!("https://a{path}")), Err(Miss::Ambiguous), "{path}");
    }
}

#[test]
fn an_encoded_link_is_served_unless_it_may_be_a_protected_path() {
    let links = ["/login;returnUrl=%2Fhome", "/click/https%3A%2F%2Fb.test%2F%23%2Fprices"];
    assert_paths(&["a:80,match=PathPrefix(`/`)"], &links, &[]);
    assert_paths(&["a:80,match=PathRegexp(`^/(login|click)`)"], &links, &[]);
    assert_paths(&["a:80", "a/x/admin:80,deny"], &links, &["/x;y%2Fadmin"]);
    assert_paths(&["a:80", "a,match=PathRegexp(`^/Admin$`),deny"], &links, &["/admin/"]);
    assert_paths(&["a:80", "a,match=PathPrefix(`/.`),deny"], &["/x", "/x.y"], &["/%2Egit"]);
}

#[test]
fn an_exception_holds_only_if_every_server_reads_it_as_one() {
    let guard = "a,match=PathPrefix(`/admin/`) && !PathPrefix(`/admin/public`),deny";
    let served = ["/admin/public/a%20b", "/Admin_guide.pdf"];
    assert_paths(&["a:80", guard], &served, &["/%61dmin/PUBLIC", "//admin%2F"]);
    assert_paths(&["a:80", "a,match=Path(`/büro`),deny"], &[], &["/B%C3%9CRO", "/b%C3%BCro%00/x"]);
    assert_paths(&["a:80", "a,match=\"Header(`X_Tier`, `gold`)\",deny"], &[], &["/"]);
}

#[test]
fn a_login_service_is_not_asked_about_a_path_that_the_task_reads_differently() {
    assert_paths(
        &["a:80,forward-auth=http://auth,strip-prefix=/app"],
        &["/app", "/app/a%2Fb", "/public/a..b"],
        &["/public/..%2Fadmin", "/public/%252e%252e/admin", "/public/..%3B/admin", "/appadmin"],
    );
}

#[test]
fn no_rewrite_leads_to_a_protected_path() {
    let app = "a:80,match=PathPrefix(`/app`),strip-prefix=/app";
    let app_admin = "a:80,match=PathPrefix(`/app/admin`),allow=::1,strip-prefix=/app";
    assert_paths(&[app, app_admin], &["/app", "/app/x", "/apps"], &["/appadmin", "/app%41dmin"]);
    assert_paths(&["a:80", app_admin], &["/", "/x"], &["/admin"]);

    for open in ["a/v1:80,strip", "a:80,strip-regex=^/v\\d", "a:80,rewrite=^/v./(.*) /$1"] {
        assert_paths(&[open, "a/admin:80,allow=::1"], &["/v1/x"], &["/v1/admin", "/v1//Admin/x"]);
        assert_paths(&[open, "a/admin:81,allow=::1"], &["/v1/admin"], &[]);
    }
    assert_paths(&["a/v1:80,strip", "a:80", "a/admin,deny"], &["/v1/x"], &["/v1/admin"]);
    assert_paths(&["a/v1:80,strip,allow=::2", "a/admin:80,allow=::1"], &[], &["/v1/admin"]);
    assert_paths(&["a/v1:80,strip,allow=::1", "a/admin:80,hsts,allow=::1"], &["/v1/admin"], &[]);
}

#[test]
fn a_narrower_route_is_an_exception_to_a_protected_site() {
    let site = "a:80,allow=::1";
    for open in [
        "a/v1/docs:80,strip-prefix=/v1",
        "a/v1:80,strip-prefix=/v1,add-prefix=/public",
        "a:80,match=Path(`/v1/docs`),rewrite=^.*$ /manual",
        "a:80,match=ClientIP(`192.0.2.1`) && PathPrefix(`/v1`),strip-prefix=/v1",
        "a/v1:80,strip,allow=192.0.2.1",
    ] {
        assert_paths(&[open, site], &["/v1/docs"], &[]);
    }
    assert_paths(&["a/v1:80,strip", site], &[], &["/v1", "/v1/docs"]);
    assert_paths(&["a:80", "a/staff:80,strip,allow=::1"], &["/", "/docs"], &[]);
}

#[test]
fn an_overlap_says_what_happens_to_the_requests_of_the_open_route() {
    for (open, protected, expected) in [
        ("a:80", "a/admin:80", None),
        ("a.test:80,priority=1", "*.test/admin:80,priority=2", None),
        ("a.test:80", "*.test/admin:80,priority=2", Some(Overlap::Served)),
        ("a.test:80,priority=1,allow=::2", "*.test:80,priority=2", Some(Overlap::PartlyRefused)),
        ("a/app:80,strip", "a/app/admin:80,strip-prefix=/app", None),
        ("a/v1/docs:80,strip-prefix=/v1", "a:80", None),
        ("a:80,strip-prefix=/v1", "a/admin:80", Some(Overlap::PartlyRefused)),
        ("a/v1:80,strip", "a:80", Some(Overlap::Refused)),
        ("a:80", "a/staff:80,strip", Some(Overlap::Served)),
        ("b:80,match=PathPrefix(`/v1`),strip-prefix=/v1", "a/admin:80", Some(Overlap::Served)),
    ] {
        let protected = format!("{protected},allow=::1").parse().unwrap();
        assert_eq!(Overlap::between(&open.parse().unwrap(), &protected), expected, "{open}");
    }
}

#[test]
fn a_protected_wildcard_wins_by_priority_unless_it_is_another_deployers() {
    let routes = parsed(&[
        "a.test:80,scheme=both,priority=10",
        "*.test:80,match=PathPrefix(`/admin`),priority=20,allow=::1",
        "*.test:80,match=PathPrefix(`/open`),priority=20",
        "*.test:80,priority=5,allow=::1",
    ]);
    assert_eq!(routes.ask("https://a.test/admin"), Ok(1));
    assert_eq!(routes.ask("https://a.test//admin"), Err(Miss::Ambiguous));
    assert!(matches!(routes.ask("http://a.test/admin"), Err(Miss::NeedsHttps(_))));
    assert_eq!(routes.ask("https://a.test/open"), Ok(0));
    assert_eq!(routes.ask("https://a.test//x"), Ok(0));

    for (is_admins, stack, expected) in
        [(true, None, 1), (false, Some("shop"), 0), (false, None, 0)]
    {
        let owned = Matcher::new(routes.iter().cloned().map(|(mut route, index)| {
            if index > 0 {
                route.owner.id = "other".to_owned();
                route.owner.is_admins = is_admins;
                route.owner.stack = stack.map(str::to_owned);
            }
            (route, index)
        }));
        assert_eq!(owned.ask("https://a.test/admin"), Ok(expected));
    }
}

#[test]
fn a_wildcard_takes_neither_the_login_of_a_named_host_nor_another_whole_site() {
    const NAMED: Result<usize, Miss<'_>> = Ok(0);
    const WILDCARD: Result<usize, Miss<'_>> = Ok(1);

    for (named, wildcard, expected) in [
        (":80", ":80,allow=::1", WILDCARD),
        (":80,basic-auth=ann", "/admin:80,allow=::1", Err(Miss::Ambiguous)),
        (":80,basic-auth=ann", "/admin:80,allow=::1,basic-auth=ann", WILDCARD),
        (":80,basic-auth=ann,allow=::1", "/admin:80,allow=::1", NAMED),
        (":80,basic-auth=ann", "/admin,deny", WILDCARD),
        (",deny", "/admin:80,allow=::1", NAMED),
        (":81", "/admin:80,allow=::1", WILDCARD),
        (":81", ":80,allow=::1", NAMED),
        (":81", ",deny", NAMED),
        (":81,basic-auth=ann", "/admin:80,allow=::1", NAMED),
    ] {
        let named = format!("a.test{named},priority=1");
        let wildcard = format!("*.test{wildcard},priority=2");
        let routes = parsed(&[&named, &wildcard]);
        assert_eq!(routes.ask("https://a.test/admin"), expected, "{named} beside {wildcard}");
    }
}

#[test]
fn the_other_scheme_does_not_lead_around_a_protected_route() {
    let routes = parsed(&[
        "a:80,scheme=both",
        "a/tls:80,allow=::1",
        "a/plain:80,scheme=http,allow=::1",
        "a/open:80,scheme=http",
    ]);
    assert!(matches!(routes.ask("http://a/tls"), Err(Miss::NeedsHttps(_))));
    assert_eq!(routes.ask("https://a/plain"), Err(Miss::NoRoute));
    assert_eq!(routes.ask("http://a/plain"), Ok(2));
    assert_eq!(routes.ask("https://a/open"), Ok(0));

    let any = "*:80,match=Path(`/tls`),priority=2,allow=::1";
    let routes = parsed(&["a:80,scheme=http,priority=1", any]);
    assert!(matches!(routes.ask("http://a/tls"), Err(Miss::NeedsHttps(_))));
    assert_eq!(routes.ask("http://a/"), Ok(0));
}

#[test]
fn priorities_order_rules_but_never_beat_a_path_or_an_unranked_host() {
    let routes = parsed(&[
        "a:80,priority=10",
        "a:80,match=PathPrefix(`/x`),priority=20",
        "a:80,match=PathPrefix(`/y`),priority=5",
        "a/x/z:80",
        "*:80,match=Path(`/w`),priority=15",
        "b:80",
    ]);
    for (url, expected) in [
        ("https://a/xs", 1),
        ("https://a/y", 0),
        ("https://a/x/z", 3),
        ("https://a/w", 4),
        ("https://b/w", 5),
        ("https://c/w", 4),
    ] {
        assert_eq!(routes.ask(url), Ok(expected), "{url}");
    }
}

#[test]
fn a_rule_of_a_later_release_refuses_its_requests() {
    let routes = parsed(&["a:80", "a:80,match=Country(`x`)"]);
    assert_eq!(routes.ask("https://a/"), Err(Miss::UnknownRule));
}

#[test]
fn an_exact_host_wins_over_a_wildcard_with_a_longer_path() {
    let routes = matcher([("*.a.test", "/x/y"), ("w.a.test", "/x"), ("*.a.test", "")]);
    let found = |host, path| routes.find(host, path).map(|(_, at)| *at);
    assert_eq!(found("w.a.test", "/x/y"), Some(1));
    assert_eq!(found("w.a.test", "/xy"), Some(2));
    assert_eq!(found("v.a.test", "/x/y/z"), Some(0));
    for host in ["a.test", ".a.test", "u.v.a.test"] {
        assert_eq!(found(host, "/"), None, "{host}");
    }
}

#[test]
fn routes_that_share_a_path_are_found_together() {
    let routes = matcher([("h", "/a"), ("h", "/b"), ("h", ""), ("h", "/a")]);
    let found: Vec<_> = routes.find_all("h", "/a/x").iter().map(|r| r.1).collect();
    assert_eq!(found, [0, 3]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn the_longest_prefix_of_whole_segments_wins(
        prefixes in prop::collection::btree_set("(/[ab]{1,2}){0,3}", 0..12),
        path in "(/[ab]{0,2}){1,4}",
    ) {
        let segments: Vec<_> = path.split('/').collect();
        let fits = |p: &&String| segments.starts_with(&p.split('/').collect::<Vec<_>>());
        let expected = prefixes.iter().filter(fits).max_by_key(|prefix| prefix.len());
        let routes = matcher(prefixes.iter().map(|prefix| ("h", prefix.as_str())));
        prop_assert_eq!(routes.find("h", &path).map(|(route, _)| &route.path), expected);
    }

    #[test]
    fn a_host_gets_its_own_route_or_else_that_of_the_wildcard_one_label_up(
        routes in prop::collection::btree_set(("[ab*](\\.[ab]){1,2}", "(/[ab]){0,2}"), 0..24),
        host in "[ab]?(\\.[ab]){0,3}",
        path in "(/[ab]){1,3}",
    ) {
        let labels: Vec<_> = host.split('.').collect();
        let covers = |pattern: &str| {
            let wanted: Vec<_> = pattern.split('.').collect();
            let is_same = |(a, b): (&&str, &&str)| a == b || (*a == "*" && !b.is_empty());
            wanted.len() == labels.len() && wanted.iter().zip(&labels).all(is_same)
        };
        let fitting = routes.iter().enumerate();
        let fitting = fitting.filter(|(_, (h, p))| covers(h) && path.starts_with(p.as_str()));
        let best = fitting.max_by_key(|(_, (h, p))| (*h == host, p.len()));
        let routes = matcher(routes.iter().map(|(h, p)| (h.as_str(), p.as_str())));
        prop_assert_eq!(routes.find(&host, &path).map(|(_, at)| *at), best.map(|(at, _)| at));
    }
}
