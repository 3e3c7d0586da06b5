//! A release gives a deployer nothing that they could not have without it.

use access::{masked, users};
use control::image::builds::{self, Source};
use types::container::PullOptions;
use types::ingress::IngressSettings;
use types::service::{EndpointSpec, PortConfig};

use super::*;

fn deployer() -> Principal {
    Principal::Confined(["shop".to_owned()].into())
}

fn with_password(mut spec: ServiceSpec, password: &str) -> ServiceSpec {
    let container = spec.task.container_mut().unwrap();
    container.env = vec![format!("PASSWORD={password}")];
    let registry_auth = format!("login-{password}");
    container.pull_options = Some(PullOptions { registry_auth });
    spec
}

impl Shop {
    pub(super) fn add_deployer(&mut self) {
        let user = pb::AddUserRequest {
            name: "ci".to_owned(),
            role: "deployer".to_owned(),
            stacks: vec!["shop".to_owned()],
            ..<_>::default()
        };
        (self.edit(&ADMIN, |draft, entropy| users::add(draft, &user, entropy))).unwrap();
    }

    fn grant(&mut self, edit: impl FnOnce(&mut pb::GrantRequest)) {
        let mut request = pb::GrantRequest { stack: "shop".to_owned(), ..<_>::default() };
        edit(&mut request);
        (self.edit(&ADMIN, |draft, _| users::grant(draft, &request))).unwrap();
    }

    pub(super) fn deploy_as_deployer(&mut self, specs: &[ServiceSpec]) -> Result<pb::Release> {
        self.send(&deployer(), &self.request(specs))?;
        Ok(self.finish())
    }

    /// Returns all that a principal can read of the releases.
    fn readable(&self, who: &Principal) -> String {
        let visible = masked(&self.0.state, who);
        let specs = visible.releases().iter().flat_map(|release| release.specs());
        let containers = specs.filter_map(|spec| spec.task.container());
        let words = containers.flat_map(|container| {
            let login = container.pull_options.iter().map(|o| o.registry_auth.clone());
            container.env.iter().cloned().chain(login)
        });
        let errors = list(&visible, "shop").into_iter().map(|r| r.failure);
        words.chain(errors).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn an_admins_release_that_has_read_a_deployers_variable_gets_no_privileges() {
    let mut shop = Shop::new();
    shop.add_deployer();
    let mut web = spec("web", "app:1");
    let label = control_base::stacks::UNAPPROVED_LABEL.to_owned();
    web.annotations.labels.insert(label, "true".to_owned());
    let mut privileged = web.clone();
    privileged.task.container_mut().unwrap().capability_add = vec!["CAP_SYS_ADMIN".to_owned()];

    let error = shop.send(&ADMIN, &shop.request(&[privileged])).unwrap_err().to_string();
    assert!(error.contains("has read a variable that a deployer"), "{error}");
    assert!(list(&shop.0.state, "shop").is_empty());

    shop.send(&ADMIN, &shop.request(&[web])).unwrap();
}

#[test]
fn a_rollback_keeps_no_variables_of_a_deployer_in_a_privileged_spec() {
    let mut shop = Shop::new();
    shop.add_deployer();
    let mut privileged = spec("web", "app:1");
    privileged.task.container_mut().unwrap().capability_add = vec!["CAP_SYS_ADMIN".to_owned()];
    shop.deploy(&[privileged]);
    shop.deploy(&[spec("web", "app:2")]);
    shop.deploy_as_deployer(&[with_password(spec("web", "app:2"), "theirs")]).unwrap();

    let request = pb::RollbackReleaseRequest { number: 1, keeps_variables: true, ..<_>::default() };
    let refused = shop.send_rollback(request).unwrap_err().to_string();

    assert!(refused.contains("regains privileges"), "{refused}");
}

#[test]
fn a_deployer_releases_and_rolls_back_only_their_own_stack() {
    let mut shop = Shop::new();
    shop.add_deployer();
    for image in ["app:1", "app:2", "broken"] {
        shop.deploy_as_deployer(&[spec("web", image)]).unwrap();
    }
    assert_eq!(shop.image("web"), "app:2");
    shop.roll_back(&deployer(), 1).unwrap();
    shop.finish();
    assert_eq!(shop.image("web"), "app:1");

    let other = Principal::Confined(["blog".to_owned()].into());
    let request = shop.request(&[spec("web", "app:9")]);
    for refused in [shop.send(&other, &request).err(), shop.roll_back(&other, 2).err()] {
        assert!(matches!(refused, Some(ControlError::Forbidden(_))), "{refused:?}");
    }
}

#[test]
fn a_deployer_cannot_return_to_a_privileged_spec() {
    let mut shop = Shop::new();
    shop.add_deployer();
    let mut privileged = spec("web", "app:1");
    privileged.task.container_mut().unwrap().mounts.push(Mount {
        kind: MountKind::Bind,
        source: "/".to_owned(),
        target: "/host".to_owned(),
        readonly: true,
        ..Mount::default()
    });
    shop.deploy(&[privileged.clone()]);
    // The admin's next update pauses, so an automatic rollback would return to the first spec.
    let mut request = shop.request(&[spec("web", "broken")]);
    request.policy = None;
    shop.send(&ADMIN, &request).unwrap();
    shop.finish();

    for refused in
        [shop.roll_back(&deployer(), 1).err(), shop.deploy_as_deployer(&[privileged]).err()]
    {
        assert!(matches!(refused, Some(ControlError::Forbidden(_))), "{refused:?}");
    }
    let mut again = spec("web", "broken");
    again.task.force_update = 1;
    let release = shop.deploy_as_deployer(&[again]).unwrap();
    assert_eq!(state_of(&release, "web"), MemberState::RollbackFailed);
    assert_eq!(release.outcome, "failed");
    assert_eq!(shop.service("web").unwrap().spec.task.container().unwrap().mounts, []);
}

#[test]
fn specs_from_before_the_adoption_and_logins_stay_hidden() {
    let mut shop = Shop::new();
    shop.deploy(&[with_password(spec("web", "app:1"), "admins")]);
    shop.deploy(&[spec("web", "app:2")]);
    shop.add_deployer();
    shop.grant(|request| request.adopt = true);
    let own = with_password(spec("web", "app:3"), "own");
    shop.send(&deployer(), &shop.request(&[own])).unwrap();
    let seen = shop.readable(&deployer());
    assert!(seen.contains("PASSWORD=own"), "{seen}");
    assert!(!seen.contains("admins") && !seen.contains("login-"), "{seen}");
    shop.finish();

    let refused = shop.roll_back(&deployer(), 1).unwrap_err().to_string();
    assert!(refused.contains("only an admin may return to it"), "{refused}");
    shop.deploy(&[spec("web", "broken")]);
    let seen = shop.readable(&Principal::Confined(<_>::default()));
    assert!(!seen.contains("own") && !seen.contains("admins"), "{seen}");
    assert!(seen.contains("service shop_web: <hidden>"), "{seen}");
    assert!(!shop.readable(&ADMIN).contains("login-"), "the history keeps no login");
}

/// Starts a release as an admin, and returns what a deployer gets who sends it with this password.
/// The deployer also accepts an image, because only the answer to a change is of the real state.
fn guess_during_release(is_adopted: bool, password: &str) -> Result<u64> {
    let web = |password: &str| {
        let mut web = spec("web", "app:2");
        web.task.container_mut().unwrap().env = vec![format!("PASSWORD={password}")];
        [web]
    };
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);
    shop.add_deployer();
    if is_adopted {
        shop.grant(|request| request.adopt = true);
    }

    let manifest = Manifest {
        name: "shop-tool:latest".to_owned(),
        platform: types::node::Platform::default(),
        config: Blob { digest: Sha256([1; 32]), size_bytes: 1 },
        layers: Vec::new(),
        entries: Vec::new(),
    };
    let source = Source { project: "shop", ..Source::default() };
    let image =
        shop.edit(&deployer(), |draft, entropy| builds::stage(draft, manifest, source, entropy));
    let images = Some(pb::ReleaseImages { staged: vec![image.unwrap()] });

    shop.start(&web("right"));
    let request = pb::StartReleaseRequest { images, ..shop.request(&web(password)) };
    shop.send(&deployer(), &request).map(|release| release.number)
}

#[test]
fn repeating_a_release_confirms_no_guess_at_a_service_that_the_stack_does_not_own() {
    let refusal = |password| guess_during_release(false, password).unwrap_err().to_string();
    assert_eq!(refusal("right"), refusal("wrong"));
}

#[test]
fn a_deployer_still_joins_the_release_of_a_service_that_the_stack_owns() {
    assert_eq!(guess_during_release(true, "right").unwrap(), 2);
    assert_eq!(guess_during_release(true, "wrong").unwrap(), 3);
}

#[test]
fn no_rollback_restores_a_withdrawn_port() {
    let mut shop = Shop::new();
    shop.add_deployer();
    shop.grant(|request| request.add_ports = vec![8080]);
    let mut published = spec("web", "app:1");
    published.endpoint = Some(EndpointSpec {
        ports: vec![PortConfig {
            target_port: 80,
            published_port: 8080,
            publish_mode: types::service::PublishMode::Host,
            ..<_>::default()
        }],
        ..<_>::default()
    });
    shop.deploy_as_deployer(&[published]).unwrap();
    shop.start(&[spec("web", "broken")]);
    shop.0.run(SECOND / 2).unwrap();
    shop.grant(|request| request.remove_ports = vec![8080]);
    assert_eq!(shop.finish().failure, "a host or port was withdrawn");
    shop.roll_back(&deployer(), 1).unwrap();
    shop.finish();
    assert_eq!(shop.image("web"), "app:1");
    assert_eq!(shop.service("web").unwrap().spec.endpoint.as_ref().unwrap().ports, []);
}

#[test]
fn an_admins_rollback_does_not_restore_a_withdrawn_host() {
    let mut shop = Shop::new();
    shop.add_deployer();
    shop.grant(|request| request.add_hosts = vec!["a.test".into(), "b.test".into()]);
    let mut routed = spec("web", "app:1");
    routed.mode = types::ServiceMode::Replicated { replicas: 0 };
    for name in ["a", "b"] {
        routed.options.routes.insert(name.into(), format!("{name}.test:80").parse().unwrap());
    }
    shop.deploy(&[routed]);
    shop.deploy(&[spec("web", "app:2")]);

    shop.grant(|request| request.remove_hosts = vec!["b.test".into()]);
    shop.roll_back(&ADMIN, 1).unwrap();
    shop.finish();

    let web = shop.service("web").unwrap();
    assert_eq!(Vec::from_iter(web.spec.options.routes.keys()), ["a"]);
}

#[test]
fn no_namesake_answers_for_a_login_service_that_the_release_has_yet_to_create() {
    let mut shop = Shop::new();
    let settings = IngressSettings { http_port: 80, https_port: 443, ..Default::default() };
    shop.edit(&ADMIN, |draft, entropy| control::ingress::enable(draft, settings, entropy)).unwrap();
    let namesake = ServiceSpec { annotations: Annotations::named("auth"), ..spec("auth", "app:1") };
    shop.edit(&ADMIN, |draft, entropy| {
        control::service::create(draft, namesake, Timestamp::ZERO, entropy)
    })
    .unwrap();

    let mut web = spec("web", "app:1");
    let route = "a.test:80,forward-auth=http://auth/".parse().unwrap();
    web.options.routes.insert("site".to_owned(), route);
    shop.deploy(&[migration("schema:1")]);
    shop.start(&[web, migration("schema:2"), migrated(spec("auth", "app:1"))]);
    shop.0.run_until(|state: &State| service_named(state, "shop_web").is_some()).unwrap();

    assert!(shop.service("auth").is_none());
    assert_eq!(shop.service("web").unwrap().guards.bindings["auth"].service, "shop_auth");
}

#[test]
fn neither_a_deploy_nor_a_rollback_binds_a_namesake_outside_the_stack() {
    let mut shop = Shop::new();
    let settings = IngressSettings { http_port: 80, https_port: 443, ..Default::default() };
    shop.edit(&ADMIN, |draft, entropy| control::ingress::enable(draft, settings, entropy)).unwrap();
    let outside = ServiceSpec { annotations: Annotations::named("auth"), ..spec("auth", "app:1") };
    shop.edit(&ADMIN, |draft, entropy| {
        control::service::create(draft, outside, Timestamp::ZERO, entropy)
    })
    .unwrap();
    let bound = |shop: &Shop| shop.service("web").unwrap().guards.bindings["auth"].service.clone();

    let mut web = spec("web", "app:1");
    let route = "a.test:80,forward-auth=http://auth/".parse().unwrap();
    web.options.routes.insert("site".to_owned(), route);
    let first = shop.deploy(&[web]).number;
    assert_eq!(bound(&shop), "");

    let mut without_web = shop.request(&[spec("worker", "app:1")]);
    without_web.remove.push("shop_web".to_owned());
    shop.send(&ADMIN, &without_web).unwrap();
    shop.finish();
    assert!(shop.service("web").is_none());

    shop.roll_back(&ADMIN, first).unwrap();
    shop.finish();
    assert_eq!(bound(&shop), "");
}

#[test]
fn the_next_deployer_of_an_abandoned_stack_neither_reads_nor_restores_its_releases() {
    let mut shop = Shop::new();
    shop.add_deployer();
    let first = shop.deploy_as_deployer(&[with_password(spec("web", "app:1"), "old")]).unwrap();
    assert!(shop.readable(&deployer()).contains("PASSWORD=old"));

    let id = shop.service("web").unwrap().id.to_string();
    shop.edit(&ADMIN, |draft, _| control::service::remove(draft, &id)).unwrap();
    shop.edit(&ADMIN, |draft, _| users::remove(draft, "ci")).unwrap();
    shop.add_deployer();

    assert!(!shop.readable(&deployer()).contains("PASSWORD=old"));
    assert!(shop.roll_back(&deployer(), first.number).is_err());
    assert!(shop.roll_back(&ADMIN, first.number).is_ok());
}

#[test]
fn an_admins_rollback_shows_the_next_deployer_no_job_that_does_not_run_again() {
    let mut shop = Shop::new();
    shop.add_deployer();
    let file = [with_password(migration("schema:1"), "old"), spec("web", "app:1")];
    let first = shop.deploy_as_deployer(&file).unwrap();

    for name in ["migrate", "web"] {
        let id = shop.service(name).unwrap().id.to_string();
        shop.edit(&ADMIN, |draft, _| control::service::remove(draft, &id)).unwrap();
    }
    shop.edit(&ADMIN, |draft, _| users::remove(draft, "ci")).unwrap();
    shop.add_deployer();

    shop.roll_back(&ADMIN, first.number).unwrap();
    assert_eq!(state_of(&shop.finish(), "migrate"), MemberState::KeptJob);
    assert!(!shop.readable(&deployer()).contains("PASSWORD=old"));
}
