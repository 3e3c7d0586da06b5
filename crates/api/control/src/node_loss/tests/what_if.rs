//! Predictions. `integration/tests/loopback/node_loss.rs` compares them with a real cluster.

use std::collections::BTreeSet;

use access::{Principal, masked};
use types::image::{Blob, ImageKind, Manifest};
use types::ingress::{self, Ingress};
use types::options::Dependency;
use wire::swarm::v1::node_impact::Quorum;
use wire::swarm::v1::route_failure::Cause;
use wire::swarm::v1::service_impact::Outcome;

use super::*;
use crate::Member;
use crate::node_loss::what_if::{Managers, predict, predict_within};

/// Managers on the first nodes.
pub(super) fn managers(reachable: &[bool]) -> Managers {
    let member = |(number, reachable): (u64, &bool)| Member {
        raft_id: number,
        node_id: id(number.into()),
        addr: String::new(),
        leader: number == 1,
        voter: true,
        reachable: *reachable,
        match_index: 0,
    };
    Managers { members: (1..).zip(reachable).map(member).collect(), ..<_>::default() }
}

pub(super) fn routed(mut spec: ServiceSpec, dependency: Option<&str>) -> ServiceSpec {
    let route = format!("{}.test:80", spec.annotations.name);
    (spec.options.routes).insert("main".to_owned(), route.parse().unwrap());
    spec.options.depends_on.extend(
        dependency.map(|name| Dependency { service: name.to_owned(), condition: <_>::default() }),
    );
    spec
}

pub(super) fn outcomes(impact: &pb::NodeImpact) -> Vec<(&str, Outcome, u64)> {
    let all = impact.services.iter();
    let mut all: Vec<_> = all.map(|s| (&*s.name, s.outcome(), s.running_after)).collect();
    all.sort();
    all
}

impl World {
    pub(super) fn loss_of(&self, node: u128, managers: &Managers) -> pb::NodeImpact {
        let request = pb::WhatIfRequest { node_id: id(node).to_string(), ..<_>::default() };
        let answer = predict(&self.state, managers, &request, NOW);
        answer.unwrap().nodes.remove(0)
    }

    pub(super) fn enable_ingress(&mut self, constraints: &[&str]) {
        let mut ingress = Ingress {
            id: types::IngressId::MIN,
            meta: <_>::default(),
            is_enabled: true,
            addresses: Vec::new(),
            settings: <_>::default(),
            account: <_>::default(),
            thumbprint: String::new(),
            local_ca: String::new(),
            maintenance: [].into(),
            former_bindings: Vec::new(),
            dns_zones: Vec::new(),
            local_ca_key: <_>::default(),
            console: None,
        };
        ingress.settings.constraints = constraints.iter().map(|c| (*c).to_owned()).collect();
        self.create(ingress);
    }
}

#[test]
fn each_service_moves_waits_stops_or_has_no_room() {
    let mut world = World::new();
    world.deploy_on(1, reserving(service("filler", &[]), 3));
    world.deploy_on(2, service("db", &["data"]));
    world.deploy_on(2, service("web", &[]));
    // Each of these two fits on `n3`, but not both.
    let mut pair = reserving(service("pair", &[]), 2);
    pair.mode = ServiceMode::Replicated { replicas: 2 };
    world.deploy_on(2, pair);
    world.deploy_on(3, reserving(service("half", &[]), 2));
    world.deploy(constrained(service("bound", &[]), "node.hostname==n2"));
    world.deploy(constrained(service("never", &[]), "node.hostname==n9"));
    let mut agent = service("agent", &[]);
    agent.mode = ServiceMode::Global;
    world.deploy(agent);
    let impact = world.loss_of(2, &managers(&[true; 3]));
    let expected = [
        ("agent", Outcome::Stops, 2),
        ("bound", Outcome::NoRoom, 0),
        ("db", Outcome::Waits, 0),
        ("pair", Outcome::NoRoom, 1),
        ("web", Outcome::Moves, 1),
    ];
    assert_eq!(outcomes(&impact), expected);
    assert_eq!(
        impact.summary,
        "if n2 fails, service db waits for it, services bound and pair have no room, and volume \
         data has no backup"
    );
    assert!(impact.remedy.contains("`swarmctl volume backup data`"));
}

#[test]
fn nothing_moves_without_a_quorum() {
    let mut world = World::new();
    world.deploy_on(1, service("web", &[]));
    for (reachable, quorum, outcome) in [
        (&[true, true, true][..], Quorum::Kept, Outcome::Moves),
        (&[true, true, false], Quorum::Lost, Outcome::Stops),
        (&[true, true], Quorum::Lost, Outcome::Stops),
        (&[true], Quorum::Lost, Outcome::Stops),
    ] {
        let impact = world.loss_of(1, &managers(reachable));
        assert_eq!((impact.quorum(), outcomes(&impact)[0].1), (quorum, outcome));
        assert_eq!(impact.remedy.is_empty(), quorum == Quorum::Kept);
    }
    let of_worker = world.loss_of(2, &managers(&[true]));
    assert_eq!(of_worker.quorum(), Quorum::Unaffected);
}

#[test]
fn a_route_fails_with_its_service_a_dependency_or_the_only_entry_node() {
    let mut world = World::new();
    world.enable_ingress(&["node.hostname==n1"]);
    world.deploy_on(2, routed(service("redis", &["sessions"]), None));
    world.deploy_on(3, routed(service("api", &[]), Some("redis")));
    world.deploy_on(2, routed(service("web", &[]), Some("api")));
    world.deploy_on(2, routed(service("blog", &[]), None));
    world.back_up("sessions", 1);
    let impact = world.loss_of(2, &managers(&[true; 3]));
    let routes = impact.routes.iter();
    let routes = routes.map(|r| (&*r.route, r.cause(), &*r.failed_dependency));
    let expected = [
        ("api.test", Cause::Dependency, "redis"),
        ("redis.test", Cause::NoTask, ""),
        ("web.test", Cause::Dependency, "redis"),
    ];
    assert_eq!(routes.collect::<Vec<_>>(), expected);
    assert!(impact.volumes[0].backup.is_some());
    assert!(impact.remedy.contains("`swarmctl node recover n2`"));

    let entry = world.loss_of(1, &managers(&[true; 3]));
    assert_eq!(entry.routes.len(), 4);
    assert!(entry.routes.iter().all(|r| r.cause() == Cause::NoEntryNode));
    assert_eq!(world.loss_of(3, &managers(&[true; 3])).routes, []);
}

#[test]
fn an_image_is_lost_with_the_only_manager_that_has_a_part_of_it() {
    let blob = |digit: &str| Blob {
        digest: format!("sha256:{}", digit.repeat(64)).parse().unwrap(),
        size_bytes: 1,
    };
    let manifest = Manifest {
        name: "app:1".to_owned(),
        platform: <_>::default(),
        config: blob("a"),
        layers: vec![blob("b")],
        entries: Vec::new(),
    };
    let mut world = World::new();
    let pushed = world.edit(|d, rng| crate::image::commit(d, manifest, ImageKind::Tagged, rng));
    pushed.unwrap();
    let mut managers = managers(&[true; 3]);
    managers.blobs.insert(id(1), [blob("a"), blob("b")].into());
    managers.blobs.insert(id(2), [blob("a")].into());
    assert_eq!(world.loss_of(1, &managers).lost_images, ["app:1"]);
    assert!(world.loss_of(2, &managers).lost_images.is_empty());
}

#[test]
fn the_worst_case_is_data_without_a_backup_and_a_stack_sees_only_its_own() {
    let mut world = World::new();
    let mut shop = service("shop_db", &["shop_data"]);
    let label = types::naming::STACK_LABEL.to_owned();
    shop.annotations.labels.insert(label, "shop".to_owned());
    world.deploy_on(2, shop);
    world.back_up("shop_data", 1);
    world.deploy_on(3, service("redis", &["sessions"]));
    for (stack, worst) in [("", "n3"), ("shop", "n2")] {
        let request =
            pb::WhatIfRequest { stack: stack.to_owned(), worst_only: true, ..<_>::default() };
        let answer = predict(&world.state, &managers(&[true; 3]), &request, NOW).unwrap();
        let names: Vec<_> = answer.nodes.iter().map(|node| &node.hostname).collect();
        assert_eq!(names, [worst]);
    }
}

#[test]
fn a_viewer_gets_the_same_prediction_from_the_masked_state() {
    let mut world = World::new();
    let mut db = service("db", &["data"]);
    db.task.container_mut().unwrap().env = vec!["PASSWORD=telltale".to_owned()];
    world.deploy_on(2, db);
    world.deploy_on(2, service("web", &[]));
    world.back_up("data", 1);
    let visible = masked(&world.state, &Principal::Confined(BTreeSet::new()));
    let ask = |state| predict(state, &managers(&[true; 3]), &<_>::default(), NOW).unwrap();
    assert_eq!(ask(&visible), ask(&world.state));
    assert!(!format!("{:?}", ask(&visible)).contains("telltale"));
}

#[test]
fn a_small_budget_examines_the_nodes_with_data_first_and_counts_the_rest() {
    let mut world = World::new();
    let mut web = service("web", &[]);
    web.mode = ServiceMode::Replicated { replicas: 300 };
    world.deploy(web);
    world.deploy_on(3, service("db", &["data"]));
    let within =
        |work| predict_within(&world.state, &managers(&[true; 3]), &<_>::default(), NOW, work);
    assert!(matches!(within(100), Err(ControlError::TooLarge(_))));
    let least = (1..).find_map(|hundreds| within(hundreds * 100).ok()).unwrap();
    assert_eq!((&*least.nodes[0].hostname, least.nodes_omitted), ("n3", 2));
    assert_eq!(within(100_000).unwrap().nodes.len(), 3);
}

#[test]
fn a_volume_that_awaits_its_first_backup_is_not_told_to_get_a_schedule() {
    let mut world = World::new();
    let mut db = service("db", &["data"]);
    let mount = &mut db.task.container_mut().unwrap().mounts[0];
    let labels = &mut mount.volume.get_or_insert_default().labels;
    labels.insert(types::backup::label::TARGET.to_owned(), "offsite".to_owned());
    world.deploy_on(2, db);
    let impact = world.loss_of(2, &managers(&[true]));
    assert!(impact.summary.ends_with("volume data has no backup"));
    assert!(impact.remedy.ends_with("has not succeeded yet; run `swarmctl volume backup data`"));
}

fn sleeping(spec: ServiceSpec) -> ServiceSpec {
    let mut spec = routed(spec, None);
    spec.options.autoscale = Some("min=0,max=1".parse().unwrap());
    spec
}

#[test]
fn a_sleeping_service_needs_its_volume_and_a_quorum_to_wake() {
    let mut world = World::new();
    world.enable_ingress(&[]);
    world.deploy_on(2, sleeping(service("wiki", &["pages"])));
    let mut wiki = Service::clone(&world.service("wiki"));
    orchestrator::rescale(&mut wiki, 0);
    world.run(Action::Update(wiki.into()));
    assert!(world.places("wiki").is_empty());

    for (node, outcome) in [(2, Outcome::Waits), (1, Outcome::Stops)] {
        let impact = world.loss_of(node, &managers(&[true]));
        assert_eq!(outcomes(&impact), [("wiki", outcome, 0)]);
        assert_eq!(impact.routes[0].cause(), Cause::NoTask);
    }
    assert_eq!(outcomes(&world.loss_of(3, &managers(&[true]))), []);

    world.update("wiki", stop).unwrap();
    assert_eq!(outcomes(&world.loss_of(2, &managers(&[true]))), []);
}

#[test]
fn a_read_only_host_path_may_be_missing_on_the_next_node() {
    for (path, outcome) in
        [("/srv/site", Outcome::MovesWithoutData), ("/etc/localtime", Outcome::Moves)]
    {
        let mut world = World::new();
        let mut web = service("web", &[path]);
        let mount = &mut web.task.container_mut().unwrap().mounts[0];
        mount.kind = MountKind::Bind;
        mount.readonly = true;
        world.deploy_on(2, web);
        assert_eq!(outcomes(&world.loss_of(2, &managers(&[true]))), [("web", outcome, 1)]);
    }
}

#[test]
fn no_restore_is_promised_for_a_dump() {
    use types::backup::label;

    let mut world = World::new();
    let mut db = service("db", &["data"]);
    let mount = &mut db.task.container_mut().unwrap().mounts[0];
    let labels = &mut mount.volume.get_or_insert_default().labels;
    labels.insert(label::TARGET.to_owned(), "offsite".to_owned());
    labels.insert(label::COMMAND.to_owned(), "pg_dumpall".to_owned());
    world.deploy_on(2, db);
    world.back_up("data", 1);

    let impact = world.loss_of(2, &managers(&[true]));
    assert!(impact.summary.ends_with("volume data has only a dump"), "{}", impact.summary);
    assert!(impact.remedy.contains("--allow-empty"), "{}", impact.remedy);
}

#[test]
fn a_task_that_waits_on_a_lost_node_is_not_ready_for_its_route() {
    let mut world = World::new();
    world.enable_ingress(&[]);
    world.deploy_on(2, routed(service("wiki", &["pages"]), None));
    world.create(ingress::Proxy {
        id: id(2),
        meta: types::Meta::default(),
        address: "127.0.0.1:1".parse().unwrap(),
        fingerprint: String::new(),
        problems: Vec::new(),
        addresses: Vec::new(),
    });
    let ready_tasks = |world: &World| {
        crate::ingress::status::routes(&world.state, NOW, |_, _| Default::default())[0].ready_tasks
    };
    assert_eq!(ready_tasks(&world), 1);

    world.set(2, NodeState::Down);
    assert_eq!(ready_tasks(&world), 0);
}
