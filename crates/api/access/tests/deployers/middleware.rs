//! Middleware and Traefik's labels stay within a stack, and their password hashes stay hidden.

use control::ingress;
use ingress_rules::auth_service::{Resolver, Scope};
use types::ingress::IngressSettings;

use super::*;

pub(super) const USER: &str = "ann:$apr1$Zx81.q/k$XWiqDdqs7hoDBkYeNEPuV0";

fn routed(name: &str, text: &str) -> ServiceSpec {
    let mut spec = in_shop(name, "busybox:latest");
    let routes = &mut spec.options.routes;
    routes.insert("r".to_owned(), text.parse().unwrap());
    spec
}

pub(super) fn with_labels(name: &str, lines: &[&str]) -> ServiceSpec {
    let mut spec = plain(name);
    let labels = &mut container_mut(&mut spec).labels;
    labels.insert("traefik.enable".to_owned(), "true".to_owned());
    for (key, value) in lines.iter().filter_map(|line| line.split_once('=')) {
        labels.insert(format!("traefik.http.{key}"), value.to_owned());
    }
    spec
}

impl World {
    fn with_hosts(host: &str) -> Self {
        let mut world = Self::new();
        world.grant("shop", |r| r.add_hosts.push(host.into())).unwrap();
        world
    }

    pub(super) fn serve_labels(&mut self) {
        let settings = IngressSettings {
            http_port: 80,
            https_port: 443,
            has_traefik_labels: true,
            ..<_>::default()
        };
        self.edit(&ADMIN, |d, e| ingress::enable(d, settings, e)).unwrap();
    }

    fn route_texts(&self, name: &str) -> String {
        let service = self.service(name);
        let texts: Vec<_> = service.spec.options.routes.values().map(ToString::to_string).collect();
        texts.join("\n")
    }
}

#[test]
fn a_deployers_forward_authentication_stays_in_the_stack() {
    let (mut world, shop) = (World::with_hosts("a.test"), deployer("shop"));
    let asking = |url: &str| routed("shop_web", &format!("a.test:80,forward-auth={url}"));
    for host in ["127.0.0.1:2375", "localhost", "[::1]", "auth.example.com"] {
        let answer = world.create(&shop, asking(&format!("http://{host}/")));
        forbidden(answer, "not a service of the stack");
    }
    forbidden(world.create(&shop, asking("http://blog_db")), "not in stack shop");
    // A name that is free now must not lead to another's service later.
    let web = world.create(&shop, asking("http://later")).unwrap();
    let found = |world: &World| {
        let route = &web.spec.options.routes["r"];
        Resolver::new(&world.state).logins(Scope::of(&web), route).remove("later")
    };
    world.create(&ADMIN, plain("later")).unwrap();
    assert_eq!(found(&world), None);
    world.create(&shop, plain("shop_later")).unwrap();
    assert_eq!(found(&world).as_deref(), Some("shop_later"));
}

#[test]
fn others_see_no_password_hash_and_no_request_header() {
    let (mut world, shop) = (World::with_hosts("a.test"), deployer("shop"));
    let text = format!("a.test:80,basic-auth={USER},request-header=X-Key: hunter2");
    let text = format!("{text},forward-auth=http://auth/?key=hunter2");
    world.create(&shop, routed("shop_web", &text)).unwrap();
    world.update(&shop, "shop_web", |s| s.task.force_update = 1).unwrap();
    world.serve_labels();
    let users = format!("middlewares.m.basicAuth.users={USER}");
    let labels = ["routers.r.rule=Host(`b.test`)", "routers.r.middlewares=m", &users];
    world.create(&ADMIN, with_labels("web", &labels)).unwrap();
    let seen = |who: &Principal| {
        let state = masked(&world.state, who);
        format!("{:?}", state.services().iter().collect::<Vec<_>>())
    };
    let others = seen(&deployer("blog"));
    assert!(others.contains("basic-auth") && seen(&shop).contains("hunter2"));
    assert!(!others.contains("$apr1") && !others.contains("hunter2"), "{others}");
}

#[test]
fn labels_get_only_granted_hosts_whoever_turns_them_on() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let asking =
        |name: &str, host: &str| with_labels(name, &[&format!("routers.r.rule=Host(`{host}`)")]);
    world.create(&shop, asking("shop_web", "a.test")).unwrap();
    world.serve_labels();
    assert_eq!(world.route_texts("shop_web"), "");
    world.update(&shop, "shop_web", |s| scale(s, 2)).unwrap();
    refused(world.create(&shop, asking("shop_more", "b.test")), "may not use host b.test");
    world.grant("shop", |r| r.add_hosts.push("*.test".into())).unwrap();
    assert!(world.route_texts("shop_web").starts_with("host=a.test,"));
    let rule = "routers.api.rule=Host(`a.test`) && Path(`/api`)";
    world.create(&shop, with_labels("shop_api", &[rule])).unwrap();
    assert!(world.route_texts("shop_web").starts_with("host=a.test,"));
}

#[test]
fn middlewares_are_shared_only_among_the_services_of_one_owner() {
    let (mut world, shop) = (World::with_hosts("a.test"), deployer("shop"));
    world.serve_labels();
    let site = |name: &str, host: &str| {
        let rule = format!("routers.r.rule=Host(`{host}`)");
        with_labels(name, &[&rule, "routers.r.middlewares=m"])
    };
    let (open, closed) =
        ("middlewares.m.compress=true", format!("middlewares.m.basicauth.users={USER}"));
    world.create(&ADMIN, site("web", "b.test")).unwrap();
    world.create(&shop, site("shop_web", "a.test")).unwrap();
    world.create(&shop, with_labels("shop_defs", &[open])).unwrap();
    assert!(world.route_texts("web").contains("deny="));
    assert!(world.route_texts("shop_web").ends_with("compress"));
    let id = world.service("shop_defs").id.to_string();
    world.edit(&shop, |d, _| service::remove(d, &id)).unwrap();
    world.create(&ADMIN, with_labels("defs", &[&closed])).unwrap();
    assert!(world.route_texts("web").contains(USER));
    assert!(world.route_texts("shop_web").contains("deny="));
}

#[test]
fn an_automatic_rollback_gets_the_current_users_of_a_shared_middleware() {
    let mut world = World::new();
    world.serve_labels();
    let users = format!("middlewares.m.basicauth.users={USER}");
    world.create(&ADMIN, with_labels("defs", &[&users])).unwrap();
    let labels = ["routers.r.rule=Host(`b.test`)", "routers.r.middlewares=m"];
    world.create(&ADMIN, with_labels("web", &labels)).unwrap();
    world.update(&ADMIN, "web", |s| s.task.force_update = 1).unwrap();
    let renamed = with_labels("defs", &[&users.replace("ann", "bob")]);
    world.update(&ADMIN, "defs", |s| *s = renamed).unwrap();
    world.fail_update("web");
    assert!(world.route_texts("web").contains("basic-auth=bob:"));
}

#[test]
fn a_one_off_command_gets_no_route_from_the_labels_of_its_service() {
    let mut world = World::with_hosts("a.test");
    world.serve_labels();
    let mut job = with_labels("shop_web-run-1", &["routers.r.rule=Host(`a.test`)"]);
    job.mode = types::ServiceMode::GlobalJob;
    let kind = types::one_off::OneOff::Attached.as_str().to_owned();
    let labels = &mut container_mut(&mut job).labels;
    labels.insert(types::one_off::LABEL.to_owned(), kind);
    world.create(&deployer("shop"), job).unwrap();
    assert_eq!(world.route_texts("shop_web-run-1"), "");
}

fn in_stack(mut spec: ServiceSpec, proxies: Option<&str>) -> ServiceSpec {
    spec.annotations = labeled(&spec.annotations.name, "site");
    let label = proxies.map(|names| (ingress_traefik::PROXIES_LABEL.to_owned(), names.to_owned()));
    spec.annotations.labels.extend(label);
    spec
}

pub(super) fn traefik(name: &str, flag: &str) -> ServiceSpec {
    let mut spec = plain(name);
    let flags = ["--entrypoints.websecure.address=:443", flag];
    container_mut(&mut spec).args = flags.map(str::to_owned).into();
    label(&mut spec, ingress_traefik::PUBLIC_LABEL, "websecure");
    spec
}

const GUARD: &str = "--entrypoints.websecure.http.middlewares=sso";
const ROUTER: &str = "routers.r.rule=Host(`a.test`)";

impl World {
    fn serves(&self, name: &str) -> bool {
        let service = self.service(name);
        service.spec.options.routes.values().any(|r| r.has_tasks())
    }

    pub(super) fn remove_service(&mut self, name: &str) {
        let id = self.service(name).id.to_string();
        self.edit(&ADMIN, |d, _| service::remove(d, &id)).unwrap();
    }
}

#[test]
fn a_router_of_a_stack_is_served_only_beside_the_traefik_of_its_file() {
    let web = |proxies| in_stack(with_labels("site_web", &[ROUTER]), proxies);
    let mut world = World::new();
    world.create(&ADMIN, web(None)).unwrap();
    world.serve_labels();
    assert!(!world.serves("site_web"));
    world.remove_service("site_web");
    for unknown in [None, Some("")] {
        refused(world.create(&ADMIN, web(unknown)), "the file with swarmctl");
    }

    world.create(&ADMIN, web(Some("site_proxy"))).unwrap();
    assert!(!world.serves("site_web"));
    for (flag, is_served) in [(GUARD, false), ("--ping", true)] {
        let proxy = in_stack(traefik("site_proxy", flag), None);
        world.create(&ADMIN, proxy).unwrap();
        assert_eq!(world.serves("site_web"), is_served);
        world.remove_service("site_proxy");
        assert!(!world.serves("site_web"));
    }
    let alone = web(Some("none"));
    world.update(&ADMIN, "site_web", |s| *s = alone).unwrap();
    assert!(world.serves("site_web"));
}

#[test]
fn only_an_admins_declaration_opens_an_unpublished_entry_point_and_only_while_it_lasts() {
    let mut world = World::new();
    world.serve_labels();
    let of_deployer = world.create(&deployer("shop"), traefik("shop_proxy", "--ping"));
    forbidden(of_deployer, ingress_traefik::PUBLIC_LABEL);

    world.create(&ADMIN, traefik("proxy", "--ping")).unwrap();
    world.create(&ADMIN, with_labels("web", &[ROUTER])).unwrap();
    world.update(&ADMIN, "web", |spec| scale(spec, 2)).unwrap();
    assert!(world.serves("web"));

    world.update(&ADMIN, "proxy", |spec| container_mut(spec).labels.clear()).unwrap();
    assert!(!world.serves("web"));
    world.roll_back(&ADMIN, "web").unwrap();
    assert!(!world.serves("web"));
    let other = with_labels("other", &["routers.r.rule=Host(`b.test`)"]);
    refused(world.create(&ADMIN, other), "not known to be public");
    world.update(&ADMIN, "proxy", |spec| scale(spec, 0)).unwrap();
    assert!(!world.serves("web"));

    world.update(&ADMIN, "proxy", |spec| attach(spec, "host")).unwrap();
    assert!(world.serves("web"));
}

/// Returns a Traefik service without replicas and ports.
fn idle_traefik(flags: &str) -> ServiceSpec {
    let mut spec = plain("proxy");
    container_mut(&mut spec).args = flags.split(' ').map(str::to_owned).collect();
    scale(&mut spec, 0);
    spec
}

#[test]
fn a_placeholder_gets_no_new_router_and_its_stored_ones_are_reported() {
    let placeholder = idle_traefik("--entrypoints.tls.address=:443");
    let public = idle_traefik("--entrypoints.tls.address=:443 --swarmd.publicports=443");
    let private = idle_traefik("--entrypoints.tls.address=:0 --swarmd.publicports=");
    let is_reported = |world: &World| {
        ingress::status::routes(&world.state, Timestamp::ZERO, |_, _| Default::default())
            .iter()
            .any(|row| row.service == "web" && row.problem.contains("served to everyone"))
    };

    let mut world = World::new();
    world.serve_labels();
    world.create(&ADMIN, placeholder.clone()).unwrap();
    refused(world.create(&ADMIN, with_labels("web", &[ROUTER])), "not known to be public");

    // Stored by 0.4.0, a placeholder has the routes that these steps lead to.
    world.update(&ADMIN, "proxy", |spec| *spec = public.clone()).unwrap();
    world.create(&ADMIN, with_labels("web", &[ROUTER])).unwrap();
    world.update(&ADMIN, "proxy", |spec| *spec = placeholder.clone()).unwrap();
    world.update(&ADMIN, "web", |spec| scale(spec, 3)).unwrap();
    assert!(world.serves("web") && is_reported(&world));

    for closed in [private, placeholder] {
        world.update(&ADMIN, "proxy", |spec| *spec = closed).unwrap();
        world.update(&ADMIN, "web", |spec| scale(spec, 2)).unwrap();
        assert!(!world.serves("web"));
    }

    world.update(&ADMIN, "proxy", |spec| *spec = public).unwrap();
    assert!(world.serves("web") && !is_reported(&world));
}

#[test]
fn a_placeholder_whose_https_is_private_keeps_its_routes_but_gets_no_new_one() {
    let with_https_on = |port: u16| {
        idle_traefik(&format!("--entrypoints.web.address=:80 --entrypoints.tls.address=:{port}"))
    };
    let tls = "routers.r.tls=true";

    // Stored by 0.4.0, `127.0.0.1:443:443` has the routes that these steps lead to.
    let mut world = World::new();
    world.serve_labels();
    let public = idle_traefik("--entrypoints.tls.address=:443 --swarmd.publicports=443");
    world.create(&ADMIN, public).unwrap();
    world.create(&ADMIN, with_labels("web", &[ROUTER, tls])).unwrap();
    world.update(&ADMIN, "proxy", |spec| *spec = with_https_on(0)).unwrap();
    assert!(world.serves("web"));

    let new = with_labels("new", &["routers.r.rule=Host(`b.test`)", tls]);
    refused(world.create(&ADMIN, new), "not known to be public");
}

#[test]
fn the_removal_of_traefik_opens_no_router_of_another_stack() {
    let unmatched = "--providers.swarm.constraints=Label(`zone`,`public`)";
    for (flag, is_served) in [(GUARD, false), (unmatched, false), ("--ping", true)] {
        let mut world = World::new();
        world.create(&ADMIN, with_labels("web", &[ROUTER])).unwrap();
        world.create(&ADMIN, traefik("proxy", flag)).unwrap();
        world.serve_labels();
        assert_eq!(world.serves("web"), is_served, "{flag}");
        world.remove_service("proxy");
        world.update(&ADMIN, "web", |s| scale(s, 2)).unwrap();
        assert_eq!(world.serves("web"), is_served, "{flag}");
        world.create(&ADMIN, traefik("proxy", "--ping")).unwrap();
        assert!(world.serves("web"), "{flag}");
    }
}
