//! What deployers may and may not do, tried on a small cluster state.

#![cfg(test)]

mod builds;
mod console;
mod dns_zones;
mod endpoints;
mod errors;
mod escalation;
mod histories;
mod host_paths;
mod inside_tasks;
mod middleware;
mod nodes;
mod previews;
mod project_data;
mod protected_paths;
mod protection;
mod quota;
mod refusals;
mod registry_logins;
mod removed_volumes;
mod reuse;
mod shared_networks;
mod variables;

use std::collections::BTreeSet;
use std::sync::Arc;

use access::*;
use cluster_state::{Action, Draft, Object, Record, State};
use control::{ControlError, crud};
use control::{config, image, network, secret, service};
use types::access::{Owned, Stack};
use types::container::{Mount, MountKind, SecretReference, TmpfsOptions, VolumeOptions};
use types::entropy::SeededEntropy;
use types::image::Manifest;
use types::image::{Blob, ImageKind, Sha256};
use types::network::NetworkAttachmentConfig;
use types::service::{EndpointSpec, PortConfig, UpdateState, UpdateStatus};
use types::{
    Annotations, ContainerSpec, Driver, NetworkSpec, SecretBytes, SecretSpec, ServiceSpec, TaskId,
};
use types::{Service, Task, Timestamp};
use wire::api;
use wire::swarm::v1 as pb;
use wire::swarm::v1::exec_input::Input;

type Result<T> = std::result::Result<T, ControlError>;

const ADMIN: Principal = Principal::Unrestricted;

/// A cluster whose stacks `shop` and `blog` each have a secret, a network and a service.
struct World {
    world: test_state::World,
}

test_state::extends_world!(World);

fn deployer(stack: &str) -> Principal {
    Principal::Confined([stack.to_owned()].into())
}

fn volume(source: &str, labels: &[(&str, &str)]) -> Mount {
    let labels = labels.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    Mount {
        kind: MountKind::Volume,
        source: source.to_owned(),
        target: "/data".to_owned(),
        volume: Some(VolumeOptions { labels: labels.collect(), ..<_>::default() }),
        ..Mount::default()
    }
}

fn plain(name: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { annotations: Annotations::named(name), ..<_>::default() };
    container_mut(&mut spec).image = "busybox:latest".to_owned();
    container_mut(&mut spec).env = vec![format!("PASSWORD=of-{name}")];
    spec
}

fn labeled(name: &str, stack: &str) -> Annotations {
    Annotations {
        labels: [(types::naming::STACK_LABEL.to_owned(), stack.to_owned())].into(),
        ..Annotations::named(name)
    }
}

fn in_shop(name: &str, image: &str) -> ServiceSpec {
    let mut spec = plain(name);
    spec.annotations = labeled(name, "shop");
    container_mut(&mut spec).image = image.to_owned();
    spec
}

fn container_mut(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.container_mut().unwrap()
}

fn manifest(name: &str, content: u8) -> Manifest {
    let config = Blob { digest: Sha256([content; 32]), size_bytes: 1 };
    Manifest {
        name: name.to_owned(),
        platform: <_>::default(),
        config,
        layers: Vec::new(),
        entries: Vec::new(),
    }
}

impl World {
    fn new() -> Self {
        let mut world = Self { world: test_state::World::at_level(types::level::NEWEST, 0) };
        for stack in ["shop", "blog"] {
            let user = pb::AddUserRequest {
                name: stack.to_owned(),
                role: "deployer".to_owned(),
                stacks: vec![stack.to_owned()],
                ..<_>::default()
            };
            world.edit(&Principal::Unrestricted, |d, e| users::add(d, &user, e)).unwrap();
            let (who, annotations) = (deployer(stack), Annotations::named(format!("{stack}_x")));
            let secret = SecretSpec {
                annotations: annotations.clone(),
                data: SecretBytes::new(*b"s"),
                ..<_>::default()
            };
            world.edit(&who, |d, e| secret::create(d, secret, e)).unwrap();
            let network = NetworkSpec { annotations, ..<_>::default() };
            world.edit(&who, |d, e| network::create(d, network, e)).unwrap();
            let mut db = plain(&format!("{stack}_db"));
            container_mut(&mut db).mounts.push(volume(&format!("{stack}_data"), &[]));
            world.create(&who, db).unwrap();
        }
        world
    }

    fn edit<T>(
        &mut self,
        who: &Principal,
        edit: impl FnOnce(&mut Draft, &mut SeededEntropy) -> Result<T>,
    ) -> Result<T> {
        let before = self.state.clone();
        self.try_commit(|draft, entropy| {
            let answer = edit(draft, entropy)?;
            authorize(draft, &before, 0, who)?;
            Ok(answer)
        })
    }

    fn create(&mut self, who: &Principal, spec: ServiceSpec) -> Result<Arc<Service>> {
        self.edit(who, |d, e| service::create(d, spec, Timestamp::ZERO, e))
    }

    /// Updates a service as clients do, starting from the spec that the principal can read.
    fn update(
        &mut self,
        who: &Principal,
        name: &str,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> Result<Arc<Service>> {
        let visible = if *who != ADMIN { masked(&self.state, who) } else { self.state.clone() };
        let old = visible.services().by_name(name).next().unwrap();
        let mut update = service::ServiceUpdate::to(old, ServiceSpec::clone(&old.spec));
        edit(&mut update.spec);
        self.send(who, update)
    }

    fn roll_back(&mut self, who: &Principal, name: &str) -> Result<Arc<Service>> {
        let update = service::ServiceUpdate::roll_back(&self.service(name));
        self.send(who, update)
    }

    fn send(&mut self, who: &Principal, update: service::ServiceUpdate) -> Result<Arc<Service>> {
        self.edit(who, |d, _| {
            if *who != ADMIN {
                service::update_as_deployer(d, update, Timestamp::ZERO)
            } else {
                service::update(d, update, Timestamp::ZERO)
            }
        })
    }

    fn push(&mut self, who: &Principal, name: &str, content: u8) -> Result<String> {
        self.edit(who, |d, e| image::commit(d, manifest(name, content), ImageKind::Tagged, e))
    }

    /// Changes the grants of a stack, and returns the warnings.
    fn grant(&mut self, stack: &str, edit: impl FnOnce(&mut pb::GrantRequest)) -> Result<String> {
        let mut request = pb::GrantRequest { stack: stack.into(), ..<_>::default() };
        edit(&mut request);
        let grants = self.edit(&ADMIN, |d, _| users::grant(d, &request))?;
        Ok(grants.warnings.join("\n"))
    }

    /// Writes without any check, as the leader or an earlier release does.
    fn store(&mut self, action: Action) {
        self.try_commit(|draft, _| crud::run(draft, action)).unwrap();
    }

    fn set_update_state(&mut self, name: &str, state: UpdateState) {
        let mut service = Service::clone(&self.service(name));
        service.update_status = Some(UpdateStatus { state, ..<_>::default() });
        self.store(Action::Update(service.into()));
    }

    /// Lets the orchestrator roll back a failed update.
    fn fail_update(&mut self, name: &str) {
        self.set_update_state(name, UpdateState::Updating);
        let service = self.service(name);
        let roll_back = service::rollback::after_failure;
        let step = orchestrator::abort(&self.state, &service, Timestamp::ZERO, "", roll_back);
        step.unwrap().actions.into_iter().for_each(|action| self.store(action));
    }

    /// Returns the kind and the object of each violation.
    fn violations(&self) -> Vec<String> {
        let all = violations::list(&self.state).into_iter();
        all.map(|one| format!("{} {}", one.kind, one.object.1)).collect()
    }
}

#[track_caller]
fn forbidden<T: std::fmt::Debug>(answer: Result<T>, words: &str) {
    match answer {
        Err(ControlError::Forbidden(why)) => assert!(why.contains(words), "{words}: {why}"),
        other => panic!("{words}: {other:?}"),
    }
}

#[track_caller]
fn refused<T: std::fmt::Debug>(answer: Result<T>, words: &str) {
    let why = answer.unwrap_err().to_string();
    assert!(why.contains(words), "{words}: {why}");
}

fn route(spec: &mut ServiceSpec, address: &str) {
    let route = format!("{address}:80").parse().unwrap();
    let name = format!("r{}", spec.options.routes.len());
    spec.options.routes.insert(name, route);
}

fn scale(spec: &mut ServiceSpec, replicas: u64) {
    spec.mode = types::ServiceMode::Replicated { replicas };
}

type Edit = fn(&mut ServiceSpec);

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    container_mut(spec).labels.insert(key.to_owned(), value.to_owned());
}

fn attach(spec: &mut ServiceSpec, target: &str) {
    spec.task
        .networks
        .push(NetworkAttachmentConfig { target: target.to_owned(), ..<_>::default() });
}

fn publish(spec: &mut ServiceSpec, published_port: u32) {
    let ports = vec![PortConfig { target_port: 80, published_port, ..<_>::default() }];
    spec.endpoint = Some(EndpointSpec { ports, ..<_>::default() });
}

const FOR_ADMINS: [(&str, Edit); 22] = [
    ("bind mount", |s| {
        container_mut(s).mounts.push(Mount {
            source: "/srv".into(),
            target: "/srv".into(),
            ..<_>::default()
        })
    }),
    ("volume \"blog_data\"", |s| container_mut(s).mounts.push(volume("blog_data", &[]))),
    ("volume \"blog_new\"", |s| container_mut(s).mounts.push(volume("blog_new", &[]))),
    ("template", |s| container_mut(s).mounts.push(volume("{{.Service.Name}}", &[]))),
    ("must-exist", |s| {
        container_mut(s).mounts.push(volume("shop_v", &[("swarm.volume.must-exist", "true")]))
    }),
    ("driver options", |s| {
        let mut mount = volume("shop_v", &[]);
        let options = [("o".to_owned(), "bind".to_owned())].into();
        mount.volume.as_mut().unwrap().driver = Some(Driver { name: "local".into(), options });
        container_mut(s).mounts.push(mount);
    }),
    ("tmpfs option", |s| {
        let tmpfs = Some(TmpfsOptions { options: "dev".into(), ..<_>::default() });
        container_mut(s).mounts.push(Mount {
            kind: MountKind::Tmpfs,
            target: "/t".into(),
            tmpfs,
            ..<_>::default()
        });
    }),
    ("network \"host\"", |s| attach(s, "host")),
    ("network \"blog_x\"", |s| attach(s, "blog_x")),
    ("capability", |s| container_mut(s).capability_add.push("CAP_SYS_ADMIN".into())),
    ("capability", |s| container_mut(s).capability_add.push("ALL".into())),
    ("privileged", |s| label(s, "swarmd.run.privileged", "true")),
    ("host namespaces", |s| label(s, "swarmd.run.pid", "host")),
    ("security options", |s| label(s, "swarmd.run.security-opt", "seccomp=unconfined")),
    ("runtime", |s| label(s, "swarmd.run.runtime", "other")),
    ("label", |s| label(s, "swarmd.task", "x")),
    ("label", |s| label(s, "com.docker.stack.namespace", "blog")),
    ("sysctl", |s| _ = container_mut(s).sysctls.insert("net.ipv4.ip_forward".into(), "1".into())),
    ("log driver", |s| {
        s.task.log_driver = Some(Driver { name: "syslog".into(), ..<_>::default() })
    }),
    ("priority", |s| s.options.priority = 1),
    ("--port 8080", |s| publish(s, 8080)),
    ("--host a.test", |s| _ = s.options.routes.insert("a".into(), "a.test:80".parse().unwrap())),
];

#[test]
fn settings_that_reach_a_node_or_another_stack_are_admin_only() {
    for (words, edit) in FOR_ADMINS {
        let (mut world, mut spec) = (World::new(), plain("shop_web"));
        edit(&mut spec);
        forbidden(world.create(&deployer("shop"), spec.clone()), words);
        let db = world.service("shop_db");
        let update = service::ServiceUpdate::to(
            &db,
            ServiceSpec { annotations: db.spec.annotations.clone(), ..spec.clone() },
        );
        forbidden(
            world.edit(&deployer("shop"), |d, _| service::update(d, update, Timestamp::ZERO)),
            words,
        );
        world.create(&Principal::Unrestricted, spec).expect(words);
    }
}

#[test]
fn a_secret_serves_only_its_own_stack() {
    let mut world = World::new();
    let secret = world.state.secrets().by_name("blog_x").next().unwrap().clone();
    let user = |name| {
        let mut spec = plain(name);
        let file = Some(types::container::FileTarget::named("x"));
        container_mut(&mut spec).secrets.push(SecretReference {
            secret_id: secret.id,
            secret_name: "blog_x".into(),
            file,
        });
        spec
    };
    forbidden(world.create(&deployer("shop"), user("shop_web")), "secret");
    let id = secret.id.to_string();
    forbidden(world.edit(&deployer("shop"), |d, _| secret::remove(d, &id)), "secret");
    world.create(&deployer("blog"), user("blog_web")).unwrap();
}

#[test]
fn neither_a_name_nor_a_label_gives_ownership() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let mut theirs = plain("shop_admins");
    container_mut(&mut theirs).mounts.push(volume("shop_private", &[]));
    let old = world.create(&Principal::Unrestricted, theirs.clone()).unwrap();
    theirs.annotations.labels.insert(types::naming::STACK_LABEL.into(), "shop".into());
    let update = service::ServiceUpdate::to(&old, theirs.clone());
    world
        .edit(&Principal::Unrestricted, |d, _| service::update(d, update, Timestamp::ZERO))
        .unwrap();
    let remove = |d: &mut Draft, _: &mut SeededEntropy| service::remove(d, &old.id.to_string());
    forbidden(world.edit(&shop, remove), "shop_admins");
    theirs.annotations.name = "shop_reader".into();
    forbidden(world.create(&shop, theirs.clone()), "shop_private");
    forbidden(world.create(&shop, plain("blog_web")), "not in any");

    let adopt = pb::GrantRequest { stack: "shop".into(), adopt: true, ..<_>::default() };
    world.edit(&Principal::Unrestricted, |d, _| users::grant(d, &adopt)).unwrap();
    world.create(&shop, theirs).unwrap();
    world.edit(&shop, remove).unwrap();
}

#[test]
fn a_deployer_cannot_exec_in_or_roll_back_a_privileged_service() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let db = world.service("shop_db");
    let mut stronger = ServiceSpec::clone(&db.spec);
    label(&mut stronger, "swarmd.run.privileged", "true");
    let update = service::ServiceUpdate::to(&db, stronger);
    let db = world
        .edit(&Principal::Unrestricted, |d, _| service::update(d, update, Timestamp::ZERO))
        .unwrap();
    let task = Task {
        service_id: Some(db.id),
        spec_version: Some(db.spec_version),
        ..Task::new(types::TaskId::MIN, db.spec.clone())
    };
    let command = pb::ExecCommand { task_id: task.id.to_string(), ..<_>::default() };
    world.edit(&Principal::Unrestricted, |d, _| crud::run(d, Action::Create(task.into()))).unwrap();
    let first = pb::ExecInput { input: Some(Input::Command(command)) };
    forbidden(shop.may_run(&world.state, &first), "for admins");
    forbidden(deployer("blog").may_run(&world.state, &first), "does not belong");
    let back = service::ServiceUpdate::roll_back(&db);
    forbidden(world.edit(&shop, |d, _| service::update(d, back, Timestamp::ZERO)), "for admins");
}

#[test]
fn nobody_replaces_or_runs_the_image_of_another_stack() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let theirs = world.push(&deployer("blog"), "blog-web:latest", 1).unwrap();
    world.push(&Principal::Unrestricted, "base:latest", 2).unwrap();
    for name in ["blog-web:latest", "blog-web:other", "base:latest", "busybox:latest", "shop-x/y:1"]
    {
        forbidden(world.push(&shop, name, 3), "does not belong");
    }
    forbidden(world.push(&shop, "shop-web:latest", 1), "under a new name");
    let own = world.push(&shop, "shop-web:latest", 3).unwrap();
    let running = |name: &str, image: &str| {
        let mut spec = plain(name);
        container_mut(&mut spec).image = image.to_owned();
        spec
    };
    forbidden(world.create(&shop, running("shop_web", &theirs)), "image");
    let refusal = world.create(&shop, running("shop_web", &theirs)).unwrap_err();
    assert!(!refusal.to_string().contains("--adopt"), "{refusal}");
    world.create(&shop, running("shop_web", &own)).unwrap();
    let refusal = world.create(&Principal::Unrestricted, running("other", &own)).unwrap_err();
    assert!(refusal.to_string().contains("can replace it"), "{refusal}");
    let request = pb::RemoveImageRequest { name: "blog-web".into(), force: true };
    forbidden(world.edit(&shop, |d, _| image::remove(d, &request)), "image");
}

#[test]
fn a_list_hides_no_image_of_another_stack() {
    let list = |name: &str, contents: [u8; 2]| {
        let images = contents.into_iter().zip(["amd64", "arm64"]).map(|(content, architecture)| {
            let os = "linux".to_owned();
            let platform = types::node::Platform { architecture: architecture.to_owned(), os };
            Manifest { platform, ..manifest(name, content) }
        });
        let mut list = Manifest::list(name, images);
        image::lists::identify(&mut list);
        list
    };
    let push = |world: &mut World, stack: &str, contents| {
        let list = list(&format!("{stack}-web:latest"), contents);
        world.edit(&deployer(stack), |d, e| image::commit(d, list, ImageKind::Tagged, e))
    };

    let mut world = World::new();
    push(&mut world, "blog", [1, 2]).unwrap();
    forbidden(world.push(&deployer("shop"), "shop-web:latest", 2), "under a new name");
    forbidden(push(&mut world, "shop", [3, 2]), "under a new name");
    push(&mut world, "shop", [3, 4]).unwrap();
}

#[test]
fn a_stack_owns_the_data_that_its_latest_restores_have_replaced() {
    use types::operation::{OperationKind, Phase, Restore};
    let (mut world, mut kept) = (World::new(), Vec::new());
    for id in [types::OperationId::MIN, types::OperationId::MAX] {
        let operation = types::Operation {
            id,
            meta: <_>::default(),
            volume: "shop_data".into(),
            slot: 1,
            node: types::NodeId::MIN,
            target: "s3".into(),
            work: OperationKind::Restore(Restore {
                source: "shop_data".into(),
                source_slot: 1,
                snapshot: String::new(),
                abandoned: None,
            }),
            phase: Phase::Assigned,
            outcome: <_>::default(),
        };
        kept.push(operation.spare_volume());
        let remove = Action::Remove(cluster_state::Key::Operation(id));
        for action in [Action::Create(operation.into()), remove] {
            let edit = |d: &mut Draft, _: &mut SeededEntropy| crud::run(d, action);
            world.edit(&deployer("shop"), edit).unwrap();
        }
    }
    let owns = |stack, name: &String| deployer(stack).require_volume(&world.state, name).is_ok();
    assert!(owns("shop", &kept[1]) && !owns("blog", &kept[1]));
    assert!(!owns("shop", &kept[0]), "no node has it, so it is forgotten");
}

#[test]
fn operations_stay_with_the_volumes_of_the_stack() {
    use types::operation::{OperationKind, Phase, Restore};
    let restore = |source: &str| {
        OperationKind::Restore(Restore {
            source: source.into(),
            source_slot: 1,
            snapshot: String::new(),
            abandoned: None,
        })
    };
    for (name, work, is_allowed) in [
        ("shop_data", OperationKind::List, true),
        ("shop_data", restore("shop_data"), true),
        ("shop_copy", restore("shop_data"), true),
        ("", OperationKind::List, false),
        ("blog_data", OperationKind::List, false),
        ("shop_copy", restore("blog_data"), false),
        ("blog_data", restore("shop_data"), false),
        ("blog_new", restore("shop_data"), false),
    ] {
        let operation = types::Operation {
            id: types::OperationId::MIN,
            meta: <_>::default(),
            volume: name.into(),
            slot: 1,
            node: types::NodeId::MIN,
            target: "s3".into(),
            work,
            phase: Phase::Assigned,
            outcome: <_>::default(),
        };
        let start =
            |d: &mut Draft, _: &mut SeededEntropy| crud::run(d, Action::Create(operation.into()));
        assert_eq!(World::new().edit(&deployer("shop"), start).is_ok(), is_allowed, "{name}");
    }
}

#[test]
fn a_change_of_any_other_kind_is_refused() {
    let mut world = World::new();
    forbidden(world.edit(&deployer("shop"), |d, _| users::remove(d, "blog")), "only an admin");
    let grant = pb::GrantRequest { stack: "shop".into(), add_ports: vec![22], ..<_>::default() };
    forbidden(world.edit(&deployer("shop"), |d, _| users::grant(d, &grant)), "only an admin");
}

#[test]
fn a_viewer_sees_the_keys_of_other_tools_labels_but_not_their_values() {
    let mut world = World::new();
    let add_labels = |spec: &mut ServiceSpec| {
        spec.annotations.labels.insert("homepage.widget.key".into(), "hunter2".into());
        container_mut(spec).labels.insert("caddy.basicauth".into(), "hunter2".into());
    };
    world.update(&ADMIN, "shop_db", add_labels).unwrap();

    let seen = |who| format!("{:?}", masked(&world.state, &who));
    let viewer = seen(Principal::Confined(BTreeSet::new()));
    assert!(viewer.contains("homepage.widget.key") && !viewer.contains("hunter2"));
    assert!(seen(deployer("shop")).contains("hunter2"));
    assert!(seen(Principal::Discovery).contains("hunter2"));
}

#[test]
fn a_masked_state_holds_only_the_readers_own_values() {
    let world = World::new();
    let seen = |who| format!("{:?}", masked(&world.state, &who));
    let shop = seen(deployer("shop"));
    assert!(shop.contains("PASSWORD=of-shop_db") && !shop.contains("of-blog_db"));
    let viewer = seen(Principal::Confined(BTreeSet::new()));
    assert!(viewer.contains("PASSWORD=<hidden>") && !viewer.contains("PASSWORD=of-"));
    assert!(!viewer.contains("BEGIN CERTIFICATE") && !viewer.contains("<1 secret bytes>"));
}

#[test]
fn a_mask_that_follows_the_state_equals_a_fresh_one() {
    let (mut world, admin) = (World::new(), Principal::Unrestricted);
    let mut followed = Masked::default();
    let mut seen_by = |who: &str, state: &State| {
        followed = followed.follow(state, &deployer(who));
        assert_eq!(**followed.state(), masked(state, &deployer(who)));
        format!("{:?}", followed.state().tasks())
    };
    for (slot, name) in [(1, "shop_db"), (1, "blog_db"), (2, "blog_db")] {
        let service = world.service(name);
        let task = Task {
            service_id: Some(service.id),
            spec_version: Some(service.spec_version),
            slot,
            ..Task::new(TaskId::random(&mut world.entropy), service.spec.clone())
        };
        let create = Action::Create(task.into());
        world.edit(&admin, |d, _| crud::run(d, create)).unwrap();
        let seen = seen_by("shop", &world.state);
        assert!(seen.contains("of-shop_db") && !seen.contains("of-blog_db"));
    }
    let first = world.state.tasks().iter().next().unwrap().id;
    let (before, remove) = (world.state.clone(), Action::Remove(cluster_state::Key::Task(first)));
    world.edit(&admin, |d, _| crud::run(d, remove)).unwrap();
    seen_by("shop", &world.state);
    seen_by("shop", &before);
    // No task has changed, but the reader's services have.
    let seen = seen_by("blog", &before);
    assert!(seen.contains("of-blog_db") && !seen.contains("of-shop_db"));
}

#[test]
fn a_token_is_valid_until_it_expires_or_its_user_is_removed() {
    let (mut world, admin) = (World::new(), Principal::Unrestricted);
    let request =
        pb::IssueCredentialRequest { user: "shop".into(), lifetime_secs: 60, ..<_>::default() };
    let token = world.edit(&admin, |d, e| users::issue(d, &request, e)).unwrap().token;
    let (login, now) = (pki::users::login_of(&token), world.state.time());
    assert_eq!(Principal::of(&world.state, login, now).unwrap(), deployer("shop"));
    let later = now.plus(std::time::Duration::from_secs(60));
    forbidden(Principal::of(&world.state, login, later), "not valid");
    world.edit(&admin, |d, _| users::remove(d, "shop")).unwrap();
    let again = pb::AddUserRequest {
        name: "shop".into(),
        role: "admin".into(),
        stacks: Vec::new(),
        ..<_>::default()
    };
    world.edit(&admin, |d, e| users::add(d, &again, e)).unwrap();
    forbidden(Principal::of(&world.state, login, now), "not valid");
}

#[test]
fn stacks_with_similar_names_stay_apart() {
    let (mut world, admin) = (World::new(), Principal::Unrestricted);
    for (stack, is_allowed) in [("shop-eu", true), ("shop_eu", false)] {
        let user = pb::AddUserRequest {
            name: stack.into(),
            role: "deployer".into(),
            stacks: vec![stack.into()],
            ..<_>::default()
        };
        assert_eq!(world.edit(&admin, |d, e| users::add(d, &user, e)).is_ok(), is_allowed);
        let mut spec = plain(&format!("{stack}_web"));
        spec.annotations.labels.insert(types::naming::STACK_LABEL.into(), stack.into());
        assert_eq!(world.create(&admin, spec).is_ok(), is_allowed);
    }
    forbidden(world.create(&deployer("shop"), plain("shop-eu_db")), "not in any");
    forbidden(world.push(&deployer("shop"), "shop-eu-web:1", 1), "does not belong");
    world.push(&deployer("shop-eu"), "shop-eu-web:1", 1).unwrap();
}

#[test]
fn a_wildcard_does_not_cover_a_host_that_is_served_already() {
    let (mut world, admin) = (World::new(), Principal::Unrestricted);
    let routed = |name: &str, route: &str| {
        let mut spec = plain(name);
        spec.options.routes.insert("a".into(), route.parse().unwrap());
        spec
    };
    world.create(&admin, routed("mail", "mail.a.test:80")).unwrap();
    let grant = pb::GrantRequest {
        stack: "shop".into(),
        add_hosts: vec!["*.a.test".into()],
        ..<_>::default()
    };
    world.edit(&admin, |d, _| users::grant(d, &grant)).unwrap();
    let shop = deployer("shop");
    forbidden(world.create(&shop, routed("shop_web", "mail.a.test/login:80")), "host");
    forbidden(world.create(&shop, routed("shop_web", "ba.test:80")), "--host");
    world.create(&shop, routed("shop_web", "shop.a.test:80")).unwrap();
}

#[test]
fn what_a_health_check_or_a_backup_printed_is_masked() {
    const OUTPUT: &str = "its health check failed: hunter2";
    let mut world = World::new();
    let mut task = Task::new(types::TaskId::MIN, plain("other"));
    (task.status.state, task.status.err) = (types::TaskState::Failed, OUTPUT.into());
    world.edit(&Principal::Unrestricted, |d, _| crud::run(d, Action::Create(task.into()))).unwrap();
    let seen = format!("{:?}", masked(&world.state, &deployer("shop")));
    assert!(seen.contains("its health check failed") && !seen.contains("hunter2"));
    for (kind, message) in [("task", OUTPUT), ("volume", "backup: hunter2")] {
        let mut event = pb::Event {
            kind: kind.into(),
            action: "failed".into(),
            message: message.into(),
            ..<_>::default()
        };
        mask_event(&mut event, &world.state, &deployer("shop"));
        assert_eq!(event.message + ": hunter2", message);
    }
}

#[test]
fn only_an_admin_raises_the_cpu_weight_and_deployers_can_keep_it() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let shares = |value| move |spec: &mut ServiceSpec| label(spec, "swarmd.run.cpu-shares", value);
    world.update(&shop, "shop_db", shares("1024")).unwrap();
    forbidden(world.update(&shop, "shop_db", shares("1025")), "CPU shares");
    world.update(&ADMIN, "shop_db", shares("4096")).unwrap();
    world.update(&shop, "shop_db", |spec| scale(spec, 0)).unwrap();
    forbidden(world.update(&shop, "shop_db", shares("8192")), "CPU shares");
}
