//! Deployers share a login service by a grant, and no change of owners breaks a route.

use super::*;

fn add_first_deployer(world: &mut World, stack: &str) -> pb::StackGrants {
    let request = pb::AddUserRequest {
        name: "ci".into(),
        role: "deployer".into(),
        stacks: vec![stack.into()],
        adopt: true,
        ..Default::default()
    };
    world
        .edit(&ADMIN, |draft, entropy| users::add(draft, &request, entropy))
        .unwrap()
        .grants
        .remove(0)
}

fn with_granted_login() -> World {
    let users = format!("middlewares.staff.basicauth.users={USER}");
    let mut world = World::running([member("sso_server", "proxy", &[SSO, &users])]);
    for stack in ["shop", "blog"] {
        world.grant(stack, |request| request.add_hosts.push(format!("{stack}.test"))).unwrap();
        world.grant(stack, |request| request.add_logins.push("sso_server".into())).unwrap();
    }
    world
}

#[test]
fn a_login_service_serves_the_stacks_of_deployers_while_it_is_granted() {
    let mut world = with_granted_login();
    for (stack, site) in
        [("shop", site_using("shop", "", "sso")), ("blog", site_asking("blog", "", "sso_server"))]
    {
        let who = deployer(stack);
        let checker = Checker::new(&masked(&world.state, &who), Timestamp::ZERO);
        let checked = dry_run(checker.on_behalf_of(who.clone()), &site);
        assert_eq!(checked.refusals.concat(), "");
        assert!(!checked.warnings.concat().contains("forward auth"), "{checked:?}");

        world.create(&who, site).unwrap();
        assert_eq!(world.asked_by(stack), "sso_server");

        let warnings =
            world.grant(stack, |request| request.remove_logins.push("sso_server".into()));
        assert!(warnings.unwrap().contains("is no longer served"));
        assert_eq!(world.asked_by(stack), "nobody");
    }
}

#[test]
fn a_grant_gives_no_password_hash_and_no_control_over_the_service() {
    let mut world = with_granted_login();
    let shop = deployer("shop");
    world.create(&shop, site_using("shop", "", "staff")).unwrap();

    assert!(world.visit("shop.test", "/").passes("deny"));
    let visible = masked(&world.state, &shop);
    assert!(!format!("{:?}", Vec::from_iter(visible.services().iter())).contains("$apr1"));
    forbidden(world.update(&shop, "sso_server", |spec| scale(spec, 0)), "does not belong");
}

#[test]
fn only_an_existing_service_of_admins_can_be_granted() {
    let mut world = World::new();
    refused(world.grant("shop", |request| request.add_logins.push("typo".into())), "not found");
    refused(world.grant("shop", |request| request.add_logins.push("blog_db".into())), "stack blog");
}

#[test]
fn the_first_deployer_gets_the_login_service_that_the_stack_uses() {
    for site in [site_using("wiki", "", "sso"), site_asking("wiki", "", "sso_server")] {
        let mut world = World::running([member("sso_server", "", &[SSO]), site]);
        assert_eq!(add_first_deployer(&mut world, "wiki").logins, ["sso_server"]);

        world.update(&deployer("wiki"), "wiki_web", |spec| scale(spec, 2)).unwrap();
        assert_eq!(world.asked_by("wiki"), "sso_server");
    }
}

#[test]
fn a_stack_is_not_adopted_if_that_would_break_a_route() {
    let basic_auth = format!("middlewares.sso.basicauth.users={USER}");
    for (definition, stack) in [(SSO, "sso"), (&basic_auth, "wiki")] {
        let specs = [member("sso_server", "", &[definition]), site_using("wiki", "", "sso")];
        let mut world = World::running(specs);
        let table = ingress_rules::table::of_node(&world.state, NodeId::MIN);

        let warnings = add_first_deployer(&mut world, stack).warnings.concat();
        assert!(warnings.contains("route wiki.test of service wiki_web would stop"), "{warnings}");
        let insisting = world.grant(stack, |request| {
            request.adopt = true;
            request.add_hosts.push(format!("{stack}.test"));
        });
        refused(insisting, "would stop working");
        assert_eq!(ingress_rules::table::of_node(&world.state, NodeId::MIN), table);
    }
}

#[test]
fn disowning_a_stack_undoes_its_adoption() {
    let mut world =
        World::running([member("sso_server", "", &[SSO]), site_using("wiki", "", "sso")]);
    add_first_deployer(&mut world, "wiki");
    world.grant("wiki", |request| request.remove_logins.push("sso_server".into())).unwrap();
    refused(world.grant("wiki", |request| request.disown = true), "still has the deployer ci");

    world.edit(&ADMIN, |draft, _| users::remove(draft, "ci")).unwrap();
    let warnings = world.grant("wiki", |request| request.disown = true).unwrap();

    assert!(warnings.contains("route wiki.test of service wiki_web is now served"), "{warnings}");
    assert!(world.state.stack("wiki").is_none());
    assert_eq!(world.asked_by("wiki"), "sso_server");
}

#[test]
fn a_grant_opens_no_ports_of_a_node() {
    let mut world = with_granted_login();
    let mut on_host = Service::clone(&world.service("sso_server"));
    Arc::make_mut(&mut on_host.spec).task.networks[0].target = "host".into();
    world.store(Action::Update(on_host.into()));

    world.create(&deployer("shop"), site_using("shop", "", "sso")).unwrap();
    world.create(&deployer("blog"), site_asking("blog", "", "sso_server")).unwrap();
    assert_eq!(world.asked_by("shop"), "sso_server", "an admin has chosen this port");
    assert_eq!(world.asked_by("blog"), "nobody");
}
