//! What labels become, and what is refused.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const USER: &str = "ann:$apr1$Zx81.q/k$XWiqDdqs7hoDBkYeNEPuV0";

/// Reads labels, one on each line. `r.`, `m.` and `s.` stand for the prefixes of definitions.
fn service(text: &str) -> Service {
    let expand = |line: &str| match line.trim().split_once('.') {
        Some(("r", rest)) => format!("traefik.http.routers.{rest}"),
        Some(("m", rest)) => format!("traefik.http.middlewares.{rest}"),
        Some(("s", rest)) => format!("traefik.http.services.{rest}"),
        _ => line.trim().to_owned(),
    };
    let lines = ["traefik.enable=true"].into_iter().chain(text.lines());
    let lines: Vec<_> = lines.map(expand).collect();
    Service {
        labels: Labels::new(lines.iter().filter_map(|line| line.split_once('='))),
        port: Some(8000),
        ..Service::default()
    }
}

const PUBLISHED: &[(u16, u16)] = &[(80, 80), (443, 443)];

fn settings(arguments: &[String], ports: &[(u16, u16)], labels: &Labels) -> Settings {
    let ports: Vec<_> = ports.iter().map(|&(port, target)| Published { target, port }).collect();
    let exposure = Exposure { ports: &ports, uses_host_network: false, is_idle: false, labels };
    Settings::new(arguments, &[], &[], exposure)
}

/// Returns a Traefik service as `swarmctl` deploys it, with `public` as its declaration.
fn declared_traefik(flags: &str, ports: &[(u16, u16)], public: &str) -> Service {
    let flags: Vec<_> = flags.split_whitespace().map(str::to_owned).collect();
    let labels = Labels::new([(PUBLIC_LABEL, public)]);
    let summary = settings(&flags, ports, &labels).to_arguments();
    let stored = settings(&summary, &[], &labels);
    assert_eq!(stored.to_arguments(), summary);
    Service { settings: Some(stored), ..Service::default() }
}

fn traefik(flags: &str, ports: &[(u16, u16)]) -> Service {
    declared_traefik(flags, ports, "")
}

fn beside(own: &Service, others: &[&Service]) -> Translation {
    let (neighbors, proxies) = (others, others);
    translate(own, Context { neighbors, proxies })
}

fn texts(translation: &Translation) -> Vec<String> {
    let short = |route: &Route| Route { priority: None, router: None, ..route.clone() };
    translation.routes.iter().map(|r| short(r).to_string()).collect()
}

#[test]
fn the_usual_pair_of_routers_becomes_a_redirect_and_a_route() {
    let app = service(&format!(
        "r.plain.rule=Host(`A.test`)
         r.plain.entrypoints=web
         r.plain.middlewares=to-https@docker
         r.app.rule=Host(`a.test`) && PathPrefix(`/api`)
         r.app.entryPoints=websecure
         r.app.tls.certresolver=le
         r.app.middlewares=both
         m.both.chain.middlewares=login, lan
         m.login.basicAuth.users={USER}
         m.lan.ipallowlist.sourcerange=10.0.0.0/8, ::1
         s.app.loadbalancer.server.port=81"
    ));
    let shared = service("m.to-https.redirectscheme.scheme=https");
    let result = beside(&app, &[&shared]);
    assert_eq!(result.refusals, []);
    assert_eq!(
        texts(&result),
        [
            &format!(
                "host=a.test,port=81,match=PathPrefix(`/api`),basic-auth={USER},\
                 basic-auth.realm=traefik,allow=10.0.0.0/8 ::1"
            ),
            "host=a.test,scheme=http,redirect-scheme=https",
        ]
    );
    let alone = beside(&app, &[]).refusals;
    assert!(matches!(&alone[..], [one] if one.is_pending && one.cause.contains("\"to-https\"")));
}

#[test]
fn a_refused_router_is_named_and_its_requests_reach_no_other_router() {
    let doubling = (0..20).map(|n| format!("m.x{n}.chain.middlewares=x{0},x{0}\n", n + 1));
    let doubling = doubling.collect::<String>() + "m.x20.compress=true\nm.x.chain.middlewares=x0";
    for (labels, cause) in [
        ("r.admin.middlewares=sso@consul", "\"sso@consul\" is not in labels"),
        ("m.x.plugin.geoblock.countries=x", "of the type plugin"),
        ("m.x.digestauth.users=a:b:hunter2", "of the type digestauth"),
        ("m.x.basicauth.usersfile=/users", "from a file"),
        ("m.x.basicauth.users=ann:hunter2", "not a bcrypt hash"),
        ("m.x.ipallowlist.sourcerange=::1\nm.x.ipallowlist.ipstrategy.depth=2", "ipstrategy"),
        ("m.x.headers.allowedhosts=a.test", "headers.allowedhosts"),
        ("m.x.compress=true\nm.x.ipallowlist.sourcerange=::1", "ipallowlist.sourcerange"),
        ("m.x.chain.middlewares=y\nm.y.chain.middlewares=x", "contains itself"),
        (&doubling, "more than 100"),
        ("m.x.redirectregex.regex=((a{99}){99}){99}", "size limit"),
        ("m.x.headers.customresponseheaders.a=b\u{0}c", "line break"),
        ("m.x.compress=true\nr.admin.tls.options=mtls@file", "client certificates"),
        ("m.x.compress=true\nr.admin.entrypoints=vpn", "(vpn) are not known"),
        ("m.x.compress=true\nr.admin.middleware=y", "option middleware,"),
        ("m.x.compress=true\nr.admin.service=x@file", "not in labels"),
        ("r.admin.rule=Host(`a.test`) && Path('/admin')", "rule is invalid"),
    ] {
        let result = beside(
            &service(&format!(
                "r.site.rule=Host(`a.test`)
                 r.admin.rule=Host(`a.test`) && Path(`/admin`)
                 r.admin.middlewares=x\n{labels}"
            )),
            &[],
        );
        let [refusal] = &result.refusals[..] else { panic!("{labels}: {result:?}") };
        let text = refusal.to_string();
        assert!(text.contains("\"admin\"") && text.contains(cause), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
        assert_eq!(refusal.is_pending, labels.contains("@file"), "{text}");
        let first = result.routes.iter().max_by_key(|route| route.priority);
        assert!(first.is_some_and(|r| refusal_of(r).is_some() && !r.has_tasks()), "{labels}");
    }
}

#[test]
fn entry_points_decide_the_scheme_or_refuse_the_router() {
    let both = "--entrypoints.web.address=:80 --entryPoints.tls.address :443";
    let redirected = format!("{both} --entrypoints.web.http.redirections.entrypoint.to=tls");
    let with_other_port = both.replace(":443", ":8443");
    let guarded = format!("{both} --entrypoints.tls.http.middlewares=sso@docker");
    for (flags, ports, router, expected) in [
        (both, PUBLISHED, "", Ok("scheme=both")),
        (both, PUBLISHED, "r.a.tls=true", Ok("port=8000")),
        (both, &[(8080, 80)], "r.a.entrypoints=web", Ok("scheme=http")),
        (&redirected, PUBLISHED, "", Ok("port=8000")),
        (&guarded, PUBLISHED, "r.a.entrypoints=web", Ok("scheme=http")),
        (&guarded, PUBLISHED, "r.a.entrypoints=tls", Err("puts sso@docker")),
        (&guarded, PUBLISHED, "", Err("on its entry point \"tls\"")),
        (both, &[(0, 80)], "r.a.entrypoints=web", Err("not known to be public")),
        ("--entrypoints.web.address=10.0.0.1:80", PUBLISHED, "", Err("not known to be public")),
        (both, &[], "", Err(PUBLIC_LABEL)),
        (both, &[(0, 443)], "r.a.tls=true", Err(PUBLIC_LABEL)),
        (both, &[(80, 80), (0, 443)], "r.a.tls=true", Err(PUBLIC_LABEL)),
        (both, &[(80, 80), (0, 443)], "", Ok("scheme=http")),
        (&redirected, &[(80, 80), (0, 443)], "", Err(PUBLIC_LABEL)),
        (&with_other_port, &[(80, 80), (8443, 8443)], "r.a.tls=true", Ok("port=8000")),
        ("", &[], "", Err(PUBLIC_LABEL)),
        ("", &[(80, 80)], "r.a.entrypoints=websecure", Err(PUBLIC_LABEL)),
        ("", PUBLISHED, "r.a.entrypoints=websecure", Ok("port=8000")),
        ("--entrypoints.a.address=:8000", &[(80, 8000)], "", Ok("scheme=http")),
    ] {
        let app = service(&format!("r.a.rule=Host(`a.test`)\n{router}"));
        let result = beside(&app, &[&traefik(flags, ports)]);
        match expected {
            Ok(end) => assert!(texts(&result)[0].ends_with(end), "{flags}: {result:?}"),
            Err(cause) => assert!(result.refusals[0].cause.contains(cause), "{result:?}"),
        }
    }
}

#[test]
fn a_redirect_on_an_unpublished_port_does_not_close_the_public_router() {
    let both = "--entrypoints.web.address=:80 --entrypoints.tls.address=:443";
    for (flag, label) in [
        ("", "r.plain.middlewares=up"),
        ("--entrypoints.web.http.redirections.entrypoint.to=tls", ""),
    ] {
        let app = service(&format!(
            "r.app.rule=Host(`a.test`)
             r.app.entrypoints=tls
             r.plain.rule=Host(`a.test`)
             r.plain.entrypoints=web
             m.up.redirectscheme.scheme=https
             {label}"
        ));
        let result = beside(&app, &[&traefik(&format!("{both} {flag}"), &[(443, 443)])]);
        assert_eq!(texts(&result), ["host=a.test,port=8000"]);
        assert_eq!(result.refusals, []);
    }
}

#[test]
fn a_declaration_opens_only_the_entry_points_that_it_names() {
    let flags = "--entrypoints.tunnel.address=127.0.0.1:80 --entrypoints.vpn.address=:443";
    let proxy = declared_traefik(flags, &[], "Tunnel, https");
    let on = |name: &str| {
        beside(&service(&format!("r.a.rule=Host(`a.test`)\nr.a.entrypoints={name}")), &[&proxy])
    };

    assert_eq!(texts(&on("tunnel")), ["host=a.test,port=8000,scheme=http"]);
    assert!(on("vpn").refusals[0].cause.contains("(vpn) are not known"));
}

#[test]
fn the_redirect_of_a_placeholder_does_not_become_a_denial_for_all_hosts() {
    let flags = ["--providers.docker.exposedbydefault=true", "--entrypoints.web.address=:80"];
    let mut proxy = service(
        "r.all.rule=HostRegexp(`.+`)\nr.all.middlewares=tls\nm.tls.redirectscheme.scheme=https",
    );
    proxy.settings = Some(settings(&flags.map(str::to_owned), &[], &proxy.labels));
    assert_eq!(beside(&proxy, &[]), Translation::default());
}

#[test]
fn a_service_that_traefik_would_not_expose_gets_no_route() {
    let rule = [("traefik.http.routers.a.rule", "Host(`a.test`)")];
    let unmarked = Service { labels: Labels::new(rule), ..Service::default() };
    let count =
        |own: &Service, flags: &str| beside(own, &[&traefik(flags, PUBLISHED)]).routes.len();
    assert_eq!(beside(&unmarked, &[]).routes, []);
    assert_eq!(count(&unmarked, "--providers.docker"), 1);
    assert_eq!(count(&unmarked, "--providers.swarm.exposedByDefault=false"), 0);
    let rule = "r.a.rule=Host(`a.test`)";
    assert_eq!(count(&service(&format!("{rule}\ntraefik.enable=false")), ""), 0);
    let public = "--providers.docker.constraints=Label(`zone`,`public`)";
    assert_eq!(count(&service(rule), public), 0);
    assert_eq!(count(&service(&format!("{rule}\nzone=public")), public), 1);
}

#[test]
fn a_request_must_pass_both_of_two_allow_lists() {
    let app = service(
        "r.a.rule=Host(`a.test`)
         r.a.middlewares=wide,narrow
         m.wide.ipwhitelist.sourcerange=10.0.0.0/8,192.0.2.1
         m.narrow.ipallowlist.sourcerange[0]=10.1.0.0/16
         m.narrow.ipallowlist.sourcerange[1]=172.16.0.0/12",
    );
    assert_eq!(texts(&beside(&app, &[])), ["host=a.test,port=8000,allow=10.1.0.0/16"]);
}

#[test]
fn entry_points_are_read_from_every_form_of_command() {
    let guard = "entrypoints.websecure.http.middlewares=sso";
    let address = "entrypoints.websecure.address=:443";
    let script = format!("sleep 1 && exec traefik --{address} \\\n '--{guard}'");
    for arguments in [
        vec!["sh".to_owned(), "-c".to_owned(), script],
        vec![format!("-{address}"), format!("-{guard}")],
    ] {
        assert!(is_traefik("own/proxy", &arguments));
        let proxy = Service {
            settings: Some(settings(&arguments, PUBLISHED, &Labels::default())),
            ..Service::default()
        };
        let result = beside(&service("r.a.rule=Host(`a.test`)"), &[&proxy]);
        assert!(result.refusals[0].cause.contains("sso"), "{result:?}");
    }
}

#[test]
fn a_path_that_leads_to_noop_does_not_fall_to_another_router() {
    let app = service(
        "r.site.rule=Host(`a.test`)
         r.hidden.rule=Host(`a.test`) && Path(`/metrics`)
         r.hidden.service=noop@internal
         r.certificate.rule=Host(`b.test`)
         r.certificate.service=noop@internal",
    );
    let result = beside(&app, &[]);
    let mut found = texts(&result);
    found.sort();
    assert_eq!(found, ["host=a.test,match=Path(`/metrics`),deny", "host=a.test,port=8000"]);
    assert_eq!(result.routes.iter().find_map(refusal_of), None);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn every_route_can_be_stored_and_read_back(
        lines in prop::collection::vec(
            "(r\\.[ab,\"]\\.(rule|middlewares|priority|entrypoints|tls)\
             |m\\.[ab]\\.(headers\\.customrequestheaders\\.x|stripprefix\\.prefixes\
             |chain\\.middlewares|basicauth\\.realm|replacepath\\.path))\
             =(Host\\(`[a*,]`\\)| \\|\\| Path\\(`/`\\)|[ab,\"/ 1\t]|web){0,3}",
            0..12,
        ),
    ) {
        let labels = format!("r.a.rule=Host(`a`)\nr.a.middlewares=a\n{}", lines.join("\n"));
        let routes = beside(&service(&labels), &[]).routes;
        for (at, route) in routes.iter().enumerate() {
            prop_assert_eq!(route.to_string().parse(), Ok(route.clone()));
            prop_assert!(!routes[..at].iter().any(|other| other.collides_with(route)));
        }
    }
}

const BOTH_PORTS: &str = "--entrypoints.web.address=:80 --entrypoints.tls.address=:443";

fn traefik_with(flags: &str, labels: &str) -> Service {
    Service {
        labels: service(labels).labels,
        ..traefik(&format!("{BOTH_PORTS} {flags}"), PUBLISHED)
    }
}

#[test]
fn the_middleware_of_an_entry_point_comes_first_and_only_for_its_scheme() {
    let proxy = traefik_with(
        "--entrypoints.tls.http.middlewares=lan",
        "m.lan.ipallowlist.sourcerange=10.0.0.0/8",
    );
    let app = service("r.a.rule=Host(`a.test`)\nr.a.middlewares=lan\nm.lan.compress=true");

    assert_eq!(
        texts(&beside(&app, &[&proxy])),
        [
            "host=a.test,port=8000,allow=10.0.0.0/8,compress",
            "host=a.test,port=8000,scheme=http,compress"
        ]
    );
}

#[test]
fn a_deployer_neither_defines_nor_reads_the_middleware_of_an_admins_entry_point() {
    let labels = "r.a.rule=Host(`a.test`)\nm.sso.compress=true\nm.sso@file.compress=true";
    let app = Service { owner: Some(StackId::MIN), ..service(labels) };

    for (name, definition, cause) in [
        ("sso", String::new(), "no service defines"),
        ("sso@file", String::new(), "no file of a Traefik service defines"),
        ("sso@file", format!("m.sso@file.basicauth.users={USER}"), "an admin's passwords"),
    ] {
        let proxy =
            traefik_with(&format!("--entrypoints.tls.http.middlewares={name}"), &definition);
        let result = translate(&app, Context { neighbors: &[], proxies: &[&proxy] });
        assert!(result.refusals[0].cause.contains(cause), "{result:?}");
        assert!(result.routes.iter().all(|route| !route.has_tasks()));
    }
}
