//! A guess never decides a login.

use monitoring::problems::{self, Managers};
use types::ingress::guards::{AWAITED_LOGINS_LABEL, LOGIN_LABEL_PREFIX};

use super::resolution::refusals_of_deploy;
use super::*;

fn wiki() -> ServiceSpec {
    site_asking("wiki", "proxy", "server")
}

/// Returns a service with the alias `server` on the network of [`wiki`].
fn server_of(stack: &str) -> ServiceSpec {
    member(&format!("{stack}_server"), "proxy", &[])
}

impl World {
    /// Returns the messages of the critical problems that ask for a confirmation.
    fn login_alerts(&self) -> String {
        let all = problems::list(&self.state, &Managers::default(), Timestamp::ZERO).into_iter();
        let alerts = all.filter(|problem| problem.kind == "route-login" && problem.critical);
        alerts.map(|problem| problem.message).collect()
    }

    /// Returns the messages of the warnings about guessed login services.
    fn guess_warnings(&self) -> String {
        let all = problems::list(&self.state, &Managers::default(), Timestamp::ZERO).into_iter();
        let warnings = all.filter(|problem| problem.kind == "route-login" && !problem.critical);
        warnings.map(|problem| problem.message).collect()
    }

    /// Removes the site, and deploys it again.
    fn redeploy_wiki(&mut self) {
        self.remove_service("wiki_web");
        self.launch(wiki());
    }

    fn ask_host(&mut self, host: &str) {
        let routes = site_asking("wiki", "proxy", host).options.routes;
        self.update(&ADMIN, "wiki_web", |spec| spec.options.routes = routes).unwrap();
    }
}

#[test]
fn a_short_name_outside_the_stack_fails_the_deploy_and_closes_the_route_of_any_other_client() {
    let mut world = World::running([server_of("sso")]);
    let refusal = refusals_of_deploy(&world, &[wiki()]);
    assert!(refusal.contains("cannot be assumed to mean service sso_server"), "{refusal}");

    world.launch(wiki());
    assert_eq!(world.asked_by("wiki"), "nobody");
    assert!(world.login_alerts().contains("nobody has confirmed"));

    world.ask_host("sso_server");
    let routes = ingress::status::routes(&world.state, Timestamp::ZERO, |_, _| Default::default());
    assert_eq!(routes[0].login_services, ["sso_server"]);
    assert_eq!(world.login_alerts(), "");
}

#[test]
fn a_guess_is_a_warning_until_it_is_confirmed() {
    let mut world = World::with_guesses([server_of("sso"), wiki()]);
    assert!(world.guess_warnings().contains("means service sso_server outside"));
    world.redeploy_wiki();
    assert!(world.guess_warnings().contains("sso_server"), "a second deploy confirms nothing");

    let label = format!("{LOGIN_LABEL_PREFIX}server");
    let confirm = |spec: &mut ServiceSpec| {
        spec.annotations.labels.insert(label.clone(), "sso_server".into());
    };
    world.update(&ADMIN, "wiki_web", confirm).unwrap();
    assert_eq!(world.guess_warnings(), "");
    world.redeploy_wiki();
    assert_eq!(world.guess_warnings(), "");

    let mut world = World::with_guesses([server_of("sso"), wiki()]);
    world.ask_host("sso_server");
    assert_eq!(world.guess_warnings(), "");
    assert_eq!(World::running([server_of("wiki"), wiki()]).guess_warnings(), "");
}

#[test]
fn a_binding_of_an_earlier_release_counts_as_confirmed() {
    let mut world = World::with_guesses([server_of("sso"), wiki()]);
    world.store_binding("wiki_web", "sso_server");

    world.update(&ADMIN, "wiki_web", |spec| spec.task.force_update += 1).unwrap();
    assert_eq!(world.guess_warnings(), "");
    world.redeploy_wiki();
    assert_eq!(world.asked_by("wiki"), "sso_server");
    assert_eq!(world.guess_warnings(), "");
}

#[test]
fn a_binding_outlives_its_stack() {
    for host in ["server", "server.proxy"] {
        let site = site_asking("wiki", "proxy", host);
        let mut world = World::with_guesses([server_of("sso"), site.clone(), server_of("other")]);
        world.remove_service("sso_server");
        world.remove_service("wiki_web");

        world.launch(site);
        assert_eq!(world.asked_by("wiki"), "nobody", "{host}");

        world.launch(server_of("sso"));
        assert_eq!(world.asked_by("wiki"), "sso_server", "{host}");
    }
}

#[test]
fn a_binding_outlives_its_url() {
    let mut world = World::with_guesses([server_of("sso"), wiki()]);
    world.ask_host("first_login");
    world.ask_host("second_login");
    world.remove_service("sso_server");
    world.launch(server_of("other"));

    world.ask_host("server");
    assert_eq!(world.asked_by("wiki"), "nobody");
    world.launch(server_of("sso"));
    assert_eq!(world.asked_by("wiki"), "sso_server");
}

#[test]
fn a_renamed_site_is_not_bound_to_a_namesake() {
    for is_removed_first in [true, false] {
        let mut world = World::with_guesses([server_of("sso"), wiki(), server_of("other")]);
        world.remove_service("sso_server");
        if is_removed_first {
            world.remove_service("wiki_web");
        }

        let mut renamed = site_asking("docs", "proxy", "server");
        renamed.annotations = labeled("wiki_app", "wiki");
        assert!(refusals_of_deploy(&world, &[renamed.clone()]).contains("cannot be assumed"));
        world.launch(renamed);
        assert_eq!(world.asked_by("docs"), "nobody");
    }
}

#[test]
fn a_file_that_comes_back_with_a_namesake_does_not_move_the_binding() {
    let mut world = World::with_guesses([server_of("sso"), wiki()]);
    world.remove_service("wiki_web");

    let file = [member("wiki_server", "private", &[]), wiki()];
    assert!(refusals_of_deploy(&world, &file).contains("can mean service wiki_server"));
    for spec in file {
        world.create(&ADMIN, spec).unwrap();
    }
    assert_eq!(world.asked_by("wiki"), "sso_server");
    assert!(world.login_alerts().contains("not wiki_server"));
}

#[test]
fn a_service_that_comes_after_the_site_is_not_bound_by_its_short_name() {
    for namesake in [server_of("other"), plain("server")] {
        let mut world = World::with_entry_node();
        world.launch(wiki());
        world.launch(namesake);
        assert_eq!(world.asked_by("wiki"), "nobody");
        assert!(world.login_alerts().contains("nobody has confirmed"));
    }
}

#[test]
fn a_client_that_sends_services_one_by_one_gets_only_that_of_its_file() {
    for namesake in [server_of("other"), plain("server")] {
        let mut world = World::with_entry_node();
        world.launch(namesake);
        world.create(&ADMIN, wiki()).unwrap();
        world.run_current_spec("wiki_web");
        assert_eq!(world.asked_by("wiki"), "nobody");

        let before = world.state.clone();
        let own = world.create(&ADMIN, server_of("wiki")).unwrap();
        auth_service::check::check_new_service(&before, &world.state, &own).unwrap();
        assert_eq!(world.asked_by("wiki"), "wiki_server");
        assert_eq!(world.login_alerts(), "");
    }
}

#[test]
fn a_service_of_the_file_is_meant_although_the_deploy_leaves_it_out() {
    let mut world = World::with_entry_node();
    world.launch(server_of("other"));

    let mut site = wiki();
    site.annotations.labels.insert(AWAITED_LOGINS_LABEL.into(), "server".into());
    assert_eq!(refusals_of_deploy(&world, &[site.clone()]), "");
    world.launch(site);
    assert_eq!(world.asked_by("wiki"), "nobody");

    world.launch(server_of("wiki"));
    assert_eq!(world.asked_by("wiki"), "wiki_server");
}

#[test]
fn a_name_with_two_candidates_binds_to_neither_even_if_one_leaves() {
    let mut world = World::running([server_of("sso"), server_of("other"), wiki()]);
    assert_eq!(world.asked_by("wiki"), "nobody");
    assert!(world.login_alerts().contains("other_server or sso_server"));

    world.remove_service("sso_server");
    assert_eq!(world.asked_by("wiki"), "nobody");
}

#[test]
fn a_second_candidate_is_critical_until_the_full_name_confirms_one() {
    let mut world = World::with_guesses([server_of("sso"), wiki(), server_of("other")]);
    assert_eq!(world.asked_by("wiki"), "sso_server");
    assert!(world.login_alerts().contains("still means service sso_server, not other_server"));

    world.ask_host("sso_server");
    assert_eq!(world.login_alerts(), "");

    world.remove_service("sso_server");
    world.roll_back(&ADMIN, "wiki_web").unwrap();
    assert_eq!(world.asked_by("wiki"), "nobody");
}

#[test]
fn a_label_selects_the_service_that_has_no_fuller_name() {
    let mut world = World::running([plain("server"), server_of("other"), wiki()]);
    let key = format!("{LOGIN_LABEL_PREFIX}server");
    assert_eq!(world.asked_by("wiki"), "nobody");
    assert!(world.login_alerts().contains(&key));

    world.update(&ADMIN, "wiki_web", |spec| label(spec, &key, "server")).unwrap();
    assert_eq!(world.asked_by("wiki"), "server");
    assert_eq!(world.login_alerts(), "");
}

#[test]
fn a_deployer_gets_no_other_login_service_by_a_label_or_by_a_removal() {
    let mut world = World::running([server_of("sso")]);
    let shop = deployer("shop");
    world.grant("shop", |request| request.add_hosts.push("shop.test".into())).unwrap();

    let mut site = site_asking("shop", "", "server");
    world.create(&shop, member("shop_server", "", &[])).unwrap();
    let id = world.create(&shop, site.clone()).unwrap().id.to_string();
    world.edit(&shop, |draft, _| service::remove(draft, &id)).unwrap();
    assert_eq!(world.state.ingress().unwrap().former_bindings[0].service, "shop_server");

    label(&mut site, &format!("{LOGIN_LABEL_PREFIX}server"), "sso_server");
    world.create(&shop, site).unwrap();
    assert_eq!(world.asked_by("shop"), "nobody");
}

#[test]
fn an_earlier_guess_is_not_extended_to_a_new_site() {
    let mut world = World::with_guesses([server_of("sso"), wiki()]);
    let mut second = site_asking("docs", "proxy", "server");
    second.annotations = labeled("wiki_docs", "wiki");

    world.create(&ADMIN, second).unwrap();
    world.run_current_spec("wiki_docs");
    assert_eq!(world.asked_by("docs"), "nobody");
    assert_eq!(world.asked_by("wiki"), "sso_server");
}

#[test]
fn the_label_of_one_service_decides_nothing_for_the_rest_of_its_file() {
    let mut stated = site_asking("docs", "proxy", "server");
    stated.annotations = labeled("wiki_docs", "wiki");
    label(&mut stated, &format!("{LOGIN_LABEL_PREFIX}server"), "sso_server");
    let mut world = World::running([server_of("sso"), stated]);

    world.create(&ADMIN, wiki()).unwrap();
    world.run_current_spec("wiki_web");
    assert_eq!(world.asked_by("wiki"), "nobody");
}

#[test]
fn no_namesake_takes_the_network_name_of_a_service_that_is_left_out() {
    let site = site_asking("wiki", "proxy", "server.proxy");
    let mut world = World::running([server_of("other"), site]);
    assert_eq!(world.asked_by("wiki"), "nobody");

    world.remove_service("other_server");
    world.launch(server_of("wiki"));
    assert_eq!(world.asked_by("wiki"), "wiki_server");
}

#[test]
fn a_site_with_a_stored_binding_stays_up_and_keeps_it() {
    let mut world = World::with_entry_node();
    world.launch(server_of("sso"));
    world.launch(wiki());
    world.store_binding("wiki_web", "sso_server");

    world.launch(server_of("other"));
    assert_eq!(refusals_of_deploy(&world, &[wiki()]), "");
    assert_eq!(world.asked_by("wiki"), "sso_server");
    assert!(world.login_alerts().contains("not other_server"));

    world.remove_service("wiki_web");
    world.create(&ADMIN, wiki()).unwrap();
    assert_eq!(world.asked_by("wiki"), "sso_server");
}

#[test]
fn a_site_cannot_be_deployed_with_a_middleware_that_waits_for_a_confirmation() {
    let world = World::running([member("edge_labels", "proxy", &[SSO]), server_of("sso")]);
    let refusal = refusals_of_deploy(&world, &[site_using("wiki", "private", "sso")]);
    assert!(refusal.contains("cannot be assumed to mean service sso_server"), "{refusal}");
}
