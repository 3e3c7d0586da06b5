//! Who may use routes to a URL, files of routes, maintenance, and the middleware of entry points.

use super::*;

fn shop_with(route: &str) -> ServiceSpec {
    let mut spec = in_shop("shop_web", "busybox:latest");
    set_routes(&mut spec, &[route]);
    spec
}

impl World {
    fn with_shop_host() -> Self {
        let mut world = Self::running([]);
        world.grant("shop", |request| request.add_hosts.push("shop.test".into())).unwrap();
        world
    }

    fn maintain(&mut self, who: &Principal, enabled: bool) -> Result<pb::SetMaintenanceResponse> {
        let request =
            pb::SetMaintenanceRequest { stack: "shop".into(), enabled, ..Default::default() };
        self.edit(who, |draft, _| ingress::maintenance::set(draft, &request, &[].into()))
    }
}

#[test]
fn only_an_admin_routes_to_a_url_and_never_to_the_cluster() {
    let mut world = World::with_shop_host();
    let to = |server: &str| shop_with(&format!("shop.test,url=http://{server}"));

    forbidden(world.create(&deployer("shop"), to("198.18.0.9")), "a route to a URL");
    for server in ["localhost", "127.0.0.1:2377", "[::1]:2376"] {
        refused(world.create(&ADMIN, to(server)), "a port of the cluster itself");
    }
    refused(world.create(&ADMIN, to("[fe80::1]")), "link-local");

    world.create(&ADMIN, to("198.18.0.9")).unwrap();
    assert!(world.visit("shop.test", "/").passes("url"));
}

#[test]
fn a_deployers_route_cannot_use_the_files_of_others() {
    let mut world = World::with_shop_host();
    let annotations = Annotations::named("staff");
    let users = types::SecretSpec {
        annotations: annotations.clone(),
        data: types::SecretBytes::new(USER.as_bytes()),
        ..Default::default()
    };
    let page = types::ConfigSpec { annotations, data: USER.as_bytes().into(), templating: None };
    world.edit(&ADMIN, |draft, entropy| control::secret::create(draft, users, entropy)).unwrap();
    world.edit(&ADMIN, |draft, entropy| control::config::create(draft, page, entropy)).unwrap();

    for key in ["error-page", "basic-auth,basic-auth.secret"] {
        let naming = |file: &str| shop_with(&format!("shop.test:80,{key}={file}"));
        forbidden(world.create(&deployer("shop"), naming("staff")), "staff");
        refused(world.create(&deployer("shop"), naming("/run/secrets/staff")), "mounts no");
    }
}

#[test]
fn a_shared_route_omits_a_service_whose_secret_has_other_users() {
    let mut world = World::running([]);
    let mut launch = |name: &str, weight: u32, users: &str| {
        let file = types::SecretSpec {
            annotations: Annotations::named(name),
            data: types::SecretBytes::new(users.as_bytes()),
            ..Default::default()
        };
        let created =
            world.edit(&ADMIN, |draft, entropy| control::secret::create(draft, file, entropy));

        let mut spec = plain(name);
        container_mut(&mut spec).secrets.push(SecretReference {
            secret_id: created.unwrap().id,
            secret_name: name.to_owned(),
            file: Some(types::container::FileTarget::named("staff")),
        });
        let login = "basic-auth,basic-auth.secret=/run/secrets/staff";
        set_routes(&mut spec, &[format!("site.test:80,weight={weight},{login}")]);
        world.launch(spec)
    };
    let tasks = [
        launch("heaviest", 9, USER),
        launch("same-users", 1, USER),
        launch("other-users", 1, &format!("jo{USER}")),
    ];

    let entry = ingress_rules::table::of_node(&world.state, NodeId::MIN).unwrap().entry.unwrap();
    let mut reached: Vec<TaskId> = Vec::new();
    for route in &entry.routes {
        if let Target::Tasks { backends, .. } = &route.target {
            reached.extend(backends.iter().map(|backend| backend.task.parse::<TaskId>().unwrap()));
        }
    }
    assert_eq!(tasks.map(|task| reached.contains(&task)), [true, true, false]);
}

#[test]
fn maintenance_is_for_the_stacks_own_deployers_and_outlasts_its_services() {
    let mut world = World::with_shop_host();
    let shop = deployer("shop");
    refused(world.maintain(&shop, true), "no stack \"shop\" with routes");
    world.create(&shop, shop_with("shop.test:80,compress")).unwrap();

    forbidden(world.maintain(&deployer("blog"), true), "not one of your stacks");
    world.maintain(&shop, true).unwrap();
    forbidden(world.maintain(&deployer("blog"), false), "not one of your stacks");
    forbidden(world.edit(&shop, |draft, _| ingress::disable(draft)), "only an admin");

    world.remove_service("shop_web");
    world.create(&shop, shop_with("shop.test:80,compress")).unwrap();
    assert_eq!(world.visit("shop.test", "/").middlewares, ["maintenance", "compress"]);

    world.maintain(&shop, false).unwrap();
    assert_eq!(world.visit("shop.test", "/").middlewares, ["compress"]);
}

#[test]
fn a_shared_route_in_maintenance_is_reserved_for_the_allowed_clients() {
    // Only stacks without deployers can share a host.
    let mut world = World::running(["blue_web", "green_web"].map(|name| {
        let mut spec = plain(name);
        spec.annotations = labeled(name, name.trim_end_matches("_web"));
        set_routes(&mut spec, &["site.test:80,weight=1"]);
        spec
    }));
    let request = pb::SetMaintenanceRequest {
        stack: "blue".into(),
        enabled: true,
        allowed: vec!["198.18.0.9".into()],
        ..Default::default()
    };
    world.edit(&ADMIN, |draft, _| ingress::maintenance::set(draft, &request, &[].into())).unwrap();

    let entry = ingress_rules::table::of_node(&world.state, NodeId::MIN).unwrap().entry.unwrap();
    let owners = |routes: Vec<ingress_routes::Route>| -> Vec<String> {
        routes.into_iter().map(|route| route.owner.name).collect()
    };
    assert_eq!(owners(entry.routes), ["green_web"]);
    assert_eq!(owners(entry.reserved_routes), ["blue_web"]);
}

#[test]
fn the_login_of_an_entry_point_is_resolved_from_its_traefik_service() {
    let mut proxy = traefik("proxy", "--entrypoints.websecure.http.middlewares=sso@file");
    label(
        &mut proxy,
        "traefik.http.middlewares.sso@file.forwardauth.address",
        "http://server:8000/",
    );
    attach(&mut proxy, "proxy");
    let mut world = World::with_guesses([
        member("sso_server", "proxy", &[]),
        proxy,
        member("wiki_server", "private", &[]),
        site_using("wiki", "private", ""),
    ]);
    assert_eq!(world.visit("wiki.test", "/").login.unwrap(), "sso_server");

    world.remove_service("proxy");
    assert!(world.visit("wiki.test", "/").passes("deny"));
}

#[test]
fn a_single_new_service_cannot_become_the_namesake_of_a_login_service() {
    let mut world = World::with_guesses([
        member("sso_auth", "proxy", &[]),
        site_asking("wiki", "proxy", "auth"),
    ]);
    let mut create = |name: &str| {
        let before = world.state.clone();
        let new = world.create(&ADMIN, member(name, "private", &[])).unwrap();
        auth_service::check::check_new_service(&before, &world.state, &new)
    };

    create("wiki_db").unwrap();
    create("other_auth").unwrap();
    refused(create("wiki_auth"), "can mean service wiki_auth or a different one");
}
