//! Routes and published ports follow the grants, whichever comes first.

use super::*;

fn routed(name: &str, address: &str) -> ServiceSpec {
    let mut spec = plain(name);
    route(&mut spec, address);
    spec
}

impl World {
    fn grant_host(&mut self, stack: &str, host: &str) -> Result<String> {
        self.grant(stack, |r| r.add_hosts.push(host.into()))
    }

    fn withdraw_host(&mut self, stack: &str, host: &str) -> String {
        self.grant(stack, |r| r.remove_hosts.push(host.into())).unwrap()
    }

    fn routes(&self, name: &str) -> Vec<String> {
        let service = self.service(name);
        service.spec.options.routes.values().map(|r| r.address()).collect()
    }
}

#[test]
fn withdrawing_a_host_removes_its_routes_for_good() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    world.grant_host("shop", "*.a.test").unwrap();
    world.grant_host("shop", "shop.a.test").unwrap();
    let mut spec = routed("shop_web", "blog.a.test/login");
    route(&mut spec, "shop.a.test");
    world.create(&shop, spec).unwrap();
    world.update(&shop, "shop_web", |s| s.task.force_update = 1).unwrap();
    assert_eq!(
        world.withdraw_host("shop", "*.A.test"),
        "removed from service shop_web: route blog.a.test/login"
    );
    assert_eq!(world.routes("shop_web"), ["shop.a.test"]);
    world.fail_update("shop_web");
    assert_eq!(world.service("shop_web").spec.task.force_update, 0);
    assert_eq!(world.routes("shop_web"), ["shop.a.test"]);
    world.update(&shop, "shop_web", |s| scale(s, 2)).unwrap();
}

#[test]
fn a_service_that_was_autoscaled_by_its_route_can_be_scaled_without_it() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    world.grant_host("shop", "a.test").unwrap();
    let mut spec = routed("shop_web", "a.test");
    spec.options.autoscale = Some("min=0,max=3,requests=5".parse().unwrap());
    world.create(&shop, spec).unwrap();
    assert!(world.withdraw_host("shop", "a.test").ends_with("autoscaling"));
    world.update(&shop, "shop_web", |s| scale(s, 2)).unwrap();
}

#[test]
fn withdrawing_a_port_removes_it_from_every_spec_that_new_tasks_can_get() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    world.grant("shop", |r| r.add_ports.push(8080)).unwrap();
    world.update(&shop, "shop_db", |s| publish(s, 8080)).unwrap();
    let removed = world.grant("shop", |r| r.remove_ports.push(8080));
    assert_eq!(removed.unwrap(), "removed from service shop_db: port 8080");
    let db = world.service("shop_db");
    for version in [db.spec_version, db.previous_spec_version.unwrap()] {
        let spec = &world.state.revision(db.id, version).unwrap().spec;
        assert!(spec.endpoint.iter().all(|e| e.ports.is_empty()));
    }
    world.grant("blog", |r| r.add_ports.push(8080)).unwrap();
}

#[test]
fn what_a_service_outside_the_stack_uses_is_not_granted() {
    let mut world = World::new();
    let mut mail = routed("mail", "mail.a.test");
    publish(&mut mail, 25);
    world.create(&ADMIN, mail).unwrap();
    refused(world.grant_host("shop", "mail.a.test"), "service \"mail\"");
    refused(world.grant("shop", |r| r.add_ports.push(25)), "service \"mail\"");
    assert_eq!(
        world.grant_host("shop", "*.a.test").unwrap(),
        "host mail.a.test stays with service mail"
    );
    let ssh = world.grant("shop", |r| r.add_ports.push(22));
    assert!(ssh.unwrap().contains("nodes use port 22"));
}

#[test]
fn a_stack_gets_its_own_host_before_it_adopts_its_services() {
    let mut world = World::new();
    let mut spec = in_shop("shop_old", "busybox");
    route(&mut spec, "a.test");
    world.store(Action::Create(Service::new(types::ServiceId::MIN, spec).into()));
    assert_eq!(world.grant_host("shop", "a.test").unwrap(), "");
}

#[test]
fn an_admin_does_not_share_a_host_with_a_deployer_by_accident() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    world.grant_host("shop", "*.a.test").unwrap();
    world.create(&shop, routed("shop_web", "mail.a.test/login")).unwrap();
    let mail = || routed("mail", "mail.a.test");
    refused(world.create(&ADMIN, mail()), "service \"shop_web\"");
    world.update(&shop, "shop_web", |s| s.options.routes.clear()).unwrap();
    world.create(&ADMIN, mail()).unwrap();
    world.fail_update("shop_web");
    assert!(world.routes("shop_web").is_empty());
}

#[test]
fn a_deployer_takes_a_host_from_a_wildcard_route_only_with_a_narrower_grant() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    world.grant_host("shop", "*.a.test").unwrap();
    world.create(&shop, routed("shop_old", "old.a.test")).unwrap();
    let mut sites = plain("sites");
    let wildcard = "host=*.a.test,port=80".parse().unwrap();
    sites.options.routes.insert("a".into(), wildcard);
    world.store(Action::Create(Service::new(types::ServiceId::MIN, sites).into()));
    let new = || routed("shop_new", "new.a.test");
    forbidden(world.create(&shop, new()), "served by the route *.a.test");
    world.update(&shop, "shop_old", |s| scale(s, 2)).unwrap();
    let warning = world.grant_host("shop", "new.a.test").unwrap();
    assert!(warning.contains("take precedence"), "{warning}");
    world.create(&shop, new()).unwrap();
}

#[test]
fn a_host_that_an_earlier_release_withdrew_is_reported_until_it_is_withdrawn_again() {
    let mut world = World::new();
    world.grant_host("blog", "a.test").unwrap();
    refused(world.update(&ADMIN, "shop_db", |s| route(s, "a.test/login")), "granted to stack blog");
    let mut db = Service::clone(&world.service("shop_db"));
    route(Arc::make_mut(&mut db.spec), "a.test/login");
    world.store(Action::Update(db.into()));
    assert_eq!(world.violations(), ["access-grant shop_db"]);
    world.update(&ADMIN, "shop_db", |s| scale(s, 0)).unwrap();
    world.withdraw_host("shop", "a.test");
    assert!(world.violations().is_empty());
}

#[test]
fn withdrawing_what_was_never_granted_leaves_an_admins_route() {
    let mut world = World::new();
    world.update(&ADMIN, "shop_db", |s| route(s, "a.test")).unwrap();
    assert_eq!(world.withdraw_host("shop", "a.test"), "");
    assert_eq!(world.routes("shop_db"), ["a.test"]);
}

#[test]
fn a_failed_update_does_not_return_to_a_host_that_a_stack_now_serves() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    world.create(&ADMIN, routed("site", "a.test/admin")).unwrap();
    world.update(&ADMIN, "site", |spec| spec.options.routes.clear()).unwrap();
    assert_eq!(service::rollback::obstacle(&world.state, &world.service("site")), None);

    world.grant_host("shop", "a.test").unwrap();
    world.create(&shop, routed("shop_web", "a.test")).unwrap();
    world.fail_update("site");

    let site = world.service("site");
    assert_eq!(site.update_status.as_ref().unwrap().state, UpdateState::Paused);
    assert!(world.routes("site").is_empty());
    let obstacle = service::rollback::obstacle(&world.state, &site).unwrap();
    assert!(obstacle.contains("rules for deployers"), "{obstacle}");
}
