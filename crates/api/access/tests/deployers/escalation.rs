//! A deployer's images, secrets and configs never reach a privileged service.

use types::container::{ConfigReference, ConfigTarget, FileTarget};
use types::{ConfigSpec, ServiceMode};

use control_base::stacks::label_of;

use super::*;

/// Records objects as those of a stack, as an earlier release did without today's checks.
fn record(draft: &mut Draft, stack: &str, edit: impl FnOnce(&mut Owned)) -> Result<()> {
    let mut stack = Stack::clone(draft.state().stack(stack).unwrap());
    edit(&mut stack.owned);
    crud::run(draft, Action::Update(stack.into()))
}

const AGENT: &str = "shop_agent";
const IMAGE: &str = "shop-agent:latest";

fn privileged(image: &str) -> ServiceSpec {
    let mut spec = in_shop(AGENT, image);
    label(&mut spec, "swarmd.run.privileged", "true");
    spec
}

#[track_caller]
fn rejected(result: Result<Arc<Service>>) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains("may come from a deployer"), "{error}");
}

impl World {
    fn redeploy(&mut self, new: ServiceSpec) -> Result<Arc<Service>> {
        self.update(&ADMIN, AGENT, |spec| *spec = new)
    }

    fn remove(&mut self, who: &Principal, name: &str) {
        let id = self.service(name).id.to_string();
        self.edit(who, |d, _| service::remove(d, &id)).unwrap();
    }

    fn adopt(&mut self, stack: &str) -> Vec<String> {
        let request = pb::GrantRequest { stack: stack.into(), adopt: true, ..<_>::default() };
        self.edit(&ADMIN, |d, _| users::grant(d, &request)).unwrap().objects
    }

    /// Creates the secret or config `shop_file`, and returns a privileged spec that uses it.
    fn create_file(&mut self, who: &Principal, is_secret: bool) -> ServiceSpec {
        let (mut spec, annotations) = (privileged("busybox"), labeled("shop_file", "shop"));
        let (name, target) = (annotations.name.clone(), FileTarget::named("file"));
        if is_secret {
            let data = SecretBytes::new(*b"s");
            let new = SecretSpec { annotations, data, ..<_>::default() };
            let secret = self.edit(who, |d, e| secret::create(d, new, e));
            container_mut(&mut spec).secrets.push(SecretReference {
                secret_id: secret.unwrap().id,
                secret_name: name,
                file: Some(target),
            });
        } else {
            let new = ConfigSpec { annotations, data: [1].into(), templating: None };
            let config = self.edit(who, |d, e| config::create(d, new, e));
            container_mut(&mut spec).configs.push(ConfigReference {
                config_id: config.unwrap().id,
                config_name: name,
                target: ConfigTarget::File(target),
            });
        }
        spec
    }

    fn remove_file(&mut self, who: &Principal, spec: &ServiceSpec) -> Result<()> {
        let container = spec.task.container().unwrap();
        self.edit(who, |d, _| match container.secrets.first() {
            Some(secret) => secret::remove(d, &secret.secret_id.to_string()),
            None => config::remove(d, &container.configs[0].config_id.to_string()),
        })
    }
}

#[test]
fn only_an_admin_replaces_the_image_of_a_privileged_service() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let first = world.push(&ADMIN, IMAGE, 1).unwrap();
    world.create(&ADMIN, in_shop("shop_web", &first)).unwrap();
    world.create(&ADMIN, privileged(&first)).unwrap();
    world.adopt("shop");
    forbidden(world.push(&shop, IMAGE, 2), "for admins");
    forbidden(world.push(&shop, "shop-agent:next", 2), "for admins");
    let untag = pb::RemoveImageRequest { name: IMAGE.into(), force: true };
    forbidden(world.edit(&shop, |d, _| image::remove(d, &untag)), "for admins");
    let second = world.push(&ADMIN, IMAGE, 3).unwrap();
    world.redeploy(privileged(&second)).unwrap();
    world.remove(&shop, "shop_web");
    world.remove(&shop, AGENT);
    forbidden(world.push(&shop, IMAGE, 2), "does not belong");
    world.create(&ADMIN, privileged(&second)).unwrap();
}

#[test]
fn an_image_that_a_deployer_pushed_first_gets_no_privileges() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let image = world.push(&shop, IMAGE, 1).unwrap();
    world.push(&ADMIN, "shop-agent:other", 2).unwrap();
    rejected(world.create(&ADMIN, privileged(&image)));
    world.create(&shop, in_shop(AGENT, &image)).unwrap();
    rejected(world.redeploy(privileged(&image)));
    world.update(&ADMIN, AGENT, |spec| publish(spec, 8080)).unwrap();
    rejected(world.redeploy(privileged(&image)));
}

#[test]
fn a_push_does_not_shadow_the_registry_image_of_a_privileged_service() {
    let mut world = World::new();
    world.create(&ADMIN, privileged(IMAGE)).unwrap();
    forbidden(world.push(&deployer("shop"), IMAGE, 1), "for admins");
}

#[test]
fn a_rollback_restores_privileges_only_with_the_admins_digest() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let own = world.push(&ADMIN, IMAGE, 1).unwrap();
    world.create(&ADMIN, privileged(&own)).unwrap();
    world.redeploy(in_shop(AGENT, &own)).unwrap();
    let replaced = world.push(&shop, IMAGE, 2).unwrap();
    forbidden(world.roll_back(&shop, AGENT), "privileged");
    assert_eq!(*world.roll_back(&ADMIN, AGENT).unwrap().spec, privileged(&own));
    rejected(world.redeploy(privileged(&replaced)));
}

#[test]
fn an_admins_rollback_is_exempt_also_if_it_gets_a_new_spec_version() {
    let mut world = World::new();
    let running = world.push(&ADMIN, IMAGE, 1).unwrap();
    world.create(&ADMIN, privileged(&running)).unwrap();
    let own = |o: &mut Owned| _ = o.images.insert("swarmd.internal/shop-agent".into());
    world.edit(&ADMIN, |d, _| record(d, "shop", own)).unwrap();

    // A label that is added during the update reaches the previous spec too.
    world.update(&ADMIN, AGENT, |spec| container_mut(spec).image = "busybox".into()).unwrap();
    world.set_update_state(AGENT, UpdateState::Updating);
    let add_label = |spec: &mut ServiceSpec| {
        spec.annotations.labels.insert("team".into(), "a".into());
    };
    let labelled = world.update(&ADMIN, AGENT, add_label).unwrap();

    let restored = world.roll_back(&ADMIN, AGENT).unwrap();
    assert_ne!(Some(restored.spec_version), labelled.previous_spec_version);
    assert_eq!(restored.spec.task.container().unwrap().image, running);
}

#[test]
fn a_deployer_who_is_added_later_does_not_get_the_image() {
    let mut world = World::new();
    let mut spec = privileged(&world.push(&ADMIN, "agent:1", 1).unwrap());
    spec.annotations = labeled("crm_agent", "crm");
    world.create(&ADMIN, spec).unwrap();
    let user = pb::AddUserRequest {
        name: "crm".into(),
        role: "deployer".into(),
        stacks: vec!["crm".into()],
        ..<_>::default()
    };
    world.edit(&ADMIN, |d, e| users::add(d, &user, e)).unwrap();
    assert_eq!(world.adopt("crm"), ["service crm_agent"]);
    forbidden(world.push(&deployer("crm"), "agent:1", 2), "does not belong");
}

#[test]
fn a_service_stored_by_an_earlier_release_keeps_its_digest_until_an_admin_pushes() {
    let mut world = World::new();
    let running = world.push(&ADMIN, IMAGE, 1).unwrap();
    world.create(&ADMIN, privileged(&running)).unwrap();
    let unknown = world.push(&ADMIN, IMAGE, 2).unwrap();
    let own = |o: &mut Owned| _ = o.images.insert("swarmd.internal/shop-agent".into());
    world.edit(&ADMIN, |d, _| record(d, "shop", own)).unwrap();

    let scale = |spec: &mut ServiceSpec| spec.mode = ServiceMode::Replicated { replicas: 3 };
    world.update(&ADMIN, AGENT, scale).unwrap();
    assert_eq!(world.violations(), ["access-privileged shop_agent"]);
    forbidden(world.push(&deployer("shop"), IMAGE, 3), "for admins");
    world.push(&ADMIN, "shop-agent:other", 4).unwrap();
    rejected(world.redeploy(privileged(&unknown)));
    world.edit(&ADMIN, |d, _| image::prune(d, true)).unwrap();
    let pushed = world.push(&ADMIN, IMAGE, 5).unwrap();
    world.redeploy(privileged(&pushed)).unwrap();
    assert!(world.violations().is_empty());
}

#[test]
fn a_plain_name_that_later_becomes_a_foreign_stored_image_is_reported() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    world.create(&shop, in_shop("shop_peek", "crm-web")).unwrap();
    assert!(world.violations().is_empty());
    world.push(&ADMIN, "crm-web:latest", 1).unwrap();
    assert_eq!(world.violations(), ["access-image shop_peek"]);
}

#[test]
fn a_name_is_exposed_while_another_stack_can_return_to_it() {
    use privileges::images::is_name_exposed;
    for plain in ["crm-web", "docker.io/library/crm-web:latest", "library/crm-web"] {
        let (mut world, shop) = (World::new(), deployer("shop"));
        world.create(&shop, in_shop("shop_peek", plain)).unwrap();
        let unrelated = world.push(&ADMIN, "crm-web:other", 1).unwrap();
        let pushed = world.push(&ADMIN, "crm-web:latest", 2).unwrap();
        assert!(!is_name_exposed(&world.state, &unrelated));
        for (next, is_exposed) in [("one", true), ("two", true), ("three", false)] {
            assert_eq!(is_name_exposed(&world.state, &pushed), is_exposed);
            let rename = |spec: &mut ServiceSpec| *spec = in_shop("shop_peek", next);
            world.update(&shop, "shop_peek", rename).unwrap();
        }
    }
}

#[test]
fn a_secret_or_config_that_a_deployer_recreated_gets_no_privileges() {
    for is_secret in [true, false] {
        let (mut world, shop) = (World::new(), deployer("shop"));
        let original = world.create_file(&ADMIN, is_secret);
        assert!(world.adopt("shop").iter().any(|o| o.ends_with("shop_file")));
        world.create(&ADMIN, original.clone()).unwrap();
        world.remove(&shop, AGENT);
        forbidden(world.remove_file(&deployer("blog"), &original), "does not belong");
        world.remove_file(&shop, &original).unwrap();

        let replaced = world.create_file(&shop, is_secret);
        rejected(world.create(&ADMIN, replaced.clone()));
        let (mut outside, mut confined) = (replaced.clone(), replaced.clone());
        outside.annotations = Annotations::named("monitor");
        rejected(world.create(&ADMIN, outside));
        container_mut(&mut confined).labels.clear();
        world.create(&shop, confined).unwrap();
        rejected(world.redeploy(replaced));
    }
}

#[test]
fn an_admins_file_serves_both_deployers_and_privileged_services() {
    for is_secret in [true, false] {
        let mut world = World::new();
        let agent = world.create_file(&ADMIN, is_secret);
        let mut web = agent.clone();
        container_mut(&mut web).labels.clear();
        web.annotations = Annotations::named("blog_web");
        forbidden(world.create(&deployer("blog"), web.clone()), "does not belong");
        web.annotations = Annotations::named("shop_web");
        world.create(&deployer("shop"), web).unwrap();
        world.create(&ADMIN, agent).unwrap();
    }
}

#[test]
fn relabeling_a_config_does_not_change_its_stack() {
    for (from, to) in [("shop", "blog"), ("blog", "shop"), ("other", "shop")] {
        let mut world = World::new();
        let spec = |stack| ConfigSpec {
            annotations: labeled("shop_file", stack),
            data: [1].into(),
            templating: None,
        };
        let old = world.edit(&ADMIN, |d, e| config::create(d, spec(from), e)).unwrap();
        let readers = |world: &World| {
            ["shop", "blog"].map(|stack| {
                let visible = masked(&world.state, &deployer(stack));
                !visible.configs().get(old.id).unwrap().spec.data.is_empty()
            })
        };
        assert_eq!(readers(&world), [from == "shop", from == "blog"]);
        let (id, version) = (old.id.to_string(), old.meta.version);
        let updated = world.edit(&ADMIN, |d, _| config::update(d, &id, version, spec(to)));
        assert_eq!(label_of(&*updated.unwrap()), Some(to));
        assert_eq!(readers(&world), [from == "shop", from == "blog"]);
    }
}

#[test]
fn a_deployment_does_not_keep_a_deployers_image_because_of_its_label() {
    let declaring = |mut spec: ServiceSpec| {
        spec.annotations.labels.insert("com.docker.stack.image".into(), "nginx".into());
        spec
    };
    let (mut world, shop) = (World::new(), deployer("shop"));
    world.create(&shop, declaring(in_shop(AGENT, "b.test/nginx"))).unwrap();
    rejected(world.redeploy(declaring(privileged("b.test/nginx"))));
    world.redeploy(declaring(in_shop(AGENT, "nginx:latest"))).unwrap();
    world.redeploy(declaring(privileged("nginx:latest"))).unwrap();
}

#[test]
fn an_admins_image_joins_a_stack_by_deployment_and_not_by_name() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let other = world.push(&ADMIN, "shop-admin-web:latest", 1).unwrap();
    for name in [&other, "shop-admin-web", "library/shop-admin-web", "docker.io/shop-admin-web"] {
        forbidden(world.create(&shop, in_shop("shop_peek", name)), "does not belong");
    }
    forbidden(world.push(&shop, "shop-admin-web:latest", 2), "does not belong");
    let mut spec = in_shop("", &other);
    spec.annotations = labeled("shop-admin_web", "shop-admin");
    world.create(&ADMIN, spec).unwrap();

    let own = world.push(&ADMIN, "shop-web:latest", 3).unwrap();
    world.create(&ADMIN, in_shop("shop_web", &own)).unwrap();
    world.update(&shop, "shop_web", |spec| spec.task.force_update = 1).unwrap();
    world.remove(&shop, "shop_web");
    world.push(&shop, "shop-web:latest", 4).unwrap();
}

#[test]
fn an_update_without_a_change_leaves_a_file_to_its_admin() {
    for is_secret in [true, false] {
        let mut world = World::new();
        let agent = world.create_file(&ADMIN, is_secret);
        let state = world.state.clone();
        let resend = |d: &mut Draft, _: &mut SeededEntropy| {
            for old in state.secrets().by_name("shop_file") {
                secret::update(d, &old.id.to_string(), old.meta.version, old.spec.clone())?;
            }
            for old in state.configs().by_name("shop_file") {
                config::update(d, &old.id.to_string(), old.meta.version, old.spec.clone())?;
            }
            Ok(())
        };
        world.edit(&ADMIN, resend).unwrap();
        world.create(&ADMIN, agent).unwrap();
    }
}

#[test]
fn the_hint_for_an_admins_unused_image_works() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let image = world.push(&ADMIN, "shop-web:latest", 1).unwrap();
    let hint = "deploy the image to stack shop once";
    forbidden(world.create(&shop, in_shop("shop_web", &image)), hint);
    forbidden(world.push(&shop, "shop-web:latest", 2), hint);
    world.create(&ADMIN, in_shop("shop_web", &image)).unwrap();
    let next = world.push(&ADMIN, "shop-web:latest", 3).unwrap();
    world.create(&shop, in_shop("shop_next", &next)).unwrap();
    world.push(&shop, "shop-web:latest", 2).unwrap();
}

#[test]
fn the_hint_to_adopt_an_image_is_given_exactly_if_that_helps() {
    for (users, helps) in [
        (&["shop_web"][..], true),
        (&[], false),
        (&["other"], false),
        (&["shop_web", "other"], false),
    ] {
        let (mut world, shop) = (World::new(), deployer("shop"));
        let image = world.push(&ADMIN, "base:latest", 1).unwrap();
        for &name in users {
            let mut spec = in_shop(name, &image);
            if name == "other" {
                spec.annotations.labels.clear();
            }
            world.create(&ADMIN, spec).unwrap();
        }

        let run = world.create(&shop, in_shop("shop_next", &image)).unwrap_err();
        let push = shop.may_push(&world.state, &manifest("base:latest", 2)).unwrap_err();
        for refusal in [run, push] {
            assert_eq!(refusal.to_string().contains("STACK --adopt"), helps, "{refusal}");
        }

        world.adopt("shop");
        assert_eq!(world.create(&shop, in_shop("shop_next", &image)).is_ok(), helps, "{users:?}");
    }
}

#[test]
fn an_admin_deploys_a_new_build_and_config_over_those_of_an_earlier_release() {
    let mut world = World::new();
    let mut spec = world.create_file(&ADMIN, true);
    container_mut(&mut spec).image = world.push(&ADMIN, IMAGE, 1).unwrap();
    world.create(&ADMIN, spec.clone()).unwrap();
    let own = |o: &mut Owned| {
        o.images.insert("swarmd.internal/shop-agent".into());
        o.secrets.insert(container_mut(&mut spec).secrets[0].secret_id);
    };
    world.edit(&ADMIN, |d, _| record(d, "shop", own)).unwrap();

    let mut with_config = world.create_file(&ADMIN, false);
    let mut config = container_mut(&mut with_config).configs.remove(0);
    config.target = ConfigTarget::File(FileTarget::named("config"));
    container_mut(&mut spec).configs.push(config);
    container_mut(&mut spec).image = world.push(&ADMIN, IMAGE, 2).unwrap();
    world.redeploy(spec).unwrap();
}

#[test]
fn an_admins_push_does_not_trust_the_tag_in_a_deployers_previous_spec() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let theirs = world.push(&shop, "shop-agent:next", 1).unwrap();
    world.create(&shop, in_shop(AGENT, &theirs)).unwrap();
    world.redeploy(privileged(IMAGE)).unwrap();
    world.push(&ADMIN, IMAGE, 2).unwrap();
    rejected(world.redeploy(privileged(&theirs)));
    let renamed = world.push(&ADMIN, "shop-monitor:latest", 2).unwrap();
    world.redeploy(privileged(&renamed)).unwrap();
}
