//! Tests of the pure rules. `releases::tests::kept_data` has those that need tasks and claims.

mod downgrades;
mod harms;
mod left_data;
mod reviews;
mod rollbacks;
mod routes;
mod traefik;
mod writers;

use test_state::mounts::{bind, from_compose, project_volume, volume};
use types::backup::label::TARGET as BACKUP_LABEL;
use types::claim::{COPIES_LABEL, EXCLUSIVE_LABEL, PIN_LABEL};
use types::container::{ConfigReference, ConfigTarget, FileTarget, Mount, SecretReference};
use types::seed;
use types::{
    Annotations, ClusterId, ConfigId, SecretId, Service, ServiceId, Timestamp, host_path,
    image_volume,
};
use volume_claims::continuity::mounts_of;

use super::*;

const PROTECTED: [(&str, &str); 3] =
    [(BACKUP_LABEL, "offsite"), (EXCLUSIVE_LABEL, "true"), (COPIES_LABEL, "one")];

fn service(name: &str, mounts: impl Into<Vec<Mount>>) -> ServiceSpec {
    let mut spec = ServiceSpec { annotations: Annotations::named(name), ..ServiceSpec::default() };
    spec.task.container_mut().unwrap().mounts = mounts.into();
    spec
}

fn db(mount: Mount) -> ServiceSpec {
    service("db", [mount])
}

fn admitted(current: &ServiceSpec, wanted: ServiceSpec, author: Author<'_>) -> ServiceSpec {
    let state = State::default();
    let result = complete_spec(&state, current, wanted, author);
    assert_eq!(complete_spec(&state, current, result.clone(), author), result);
    result
}

fn state_of(specs: &[ServiceSpec]) -> State {
    let services = specs.iter().zip(1..).map(|(spec, number)| {
        Service::new(ServiceId::from_u128(number).unwrap(), spec.clone()).into()
    });
    let cluster = test_cluster::cluster_object(ClusterId::MIN).into();
    test_state::state_with(Timestamp::ZERO, std::iter::once(cluster).chain(services))
}

/// Returns the answer for a change from one application to another.
fn answer(old: &[ServiceSpec], new: &[ServiceSpec]) -> String {
    let before = state_of(old);
    let after = state_of(new);
    let changes: Vec<_> = old
        .iter()
        .chain(new)
        .map(|spec| spec.annotations.name.as_str())
        .map(|name| ServiceChange {
            name,
            old: spec_named(&before, name),
            wanted: None,
            new: spec_named(&after, name),
        })
        .collect();

    sentences(&review(&before, &after, &changes)).join("\n")
}

#[test]
fn only_a_full_client_ends_protection_by_leaving_it_out() {
    let current = db(volume("data", &PROTECTED));
    let bare = db(volume("data", &[]));

    assert_eq!(admitted(&current, bare.clone(), Author::LimitedClient), current);
    assert_eq!(admitted(&current, bare.clone(), Author::ROLLBACK), current);
    assert_eq!(admitted(&current, bare.clone(), Author::FullClient), bare);
}

#[test]
fn a_rollback_keeps_the_backup_of_the_project() {
    let bare = service("db", Vec::new());
    let mut current = bare.clone();
    let labels = &mut current.annotations.labels;
    labels.insert(types::backup::PROJECT_LABEL.to_owned(), format!("{BACKUP_LABEL}=offsite"));

    assert_eq!(admitted(&current, bare.clone(), Author::ROLLBACK), current);
    assert_eq!(admitted(&current, bare.clone(), Author::FullClient), bare);
}

#[test]
fn an_image_volume_is_named_when_the_backup_of_its_project_ends() {
    let name = image_volume::name("db", 1, "/data");
    let state = |spec: &ServiceSpec| {
        let claim = types::Claim::new(types::ClaimId::MIN, &name, 1, types::NodeId::MIN);
        let cluster = test_cluster::cluster_object(ClusterId::MIN);
        let db = Service::new(ServiceId::MIN, spec.clone());
        test_state::state_with(Timestamp::ZERO, [cluster.into(), db.into(), claim.into()])
    };
    let effects = |old: &ServiceSpec, new: &ServiceSpec| {
        let change = ServiceChange { name: "db", old: Some(old), wanted: None, new: Some(new) };
        sentences(&review(&state(old), &state(new), &[change])).join("\n")
    };

    let bare = from_compose(service("db", []));
    let mut backed_up = bare.clone();
    let labels = &mut backed_up.annotations.labels;
    labels.insert(types::backup::PROJECT_LABEL.to_owned(), format!("{BACKUP_LABEL}=offsite"));

    let ended = format!("service db: volume {name} loses its backup schedule");
    assert_eq!(effects(&backed_up, &bare), ended);
    assert_eq!(effects(&backed_up, &backed_up), "");
}

#[test]
fn a_new_writer_is_told_of_another_project_unless_the_volume_is_external() {
    let of_project = |project: &str, name: &str, labels: &[(&str, &str)]| {
        let mut spec = service(name, [volume("app-db", labels)]);
        spec.annotations.labels.insert(types::naming::STACK_LABEL.to_owned(), project.to_owned());
        spec
    };
    let prod = || of_project("prod", "prod_db", &[]);
    let beside_prod = |spec: ServiceSpec| answer(&[prod()], &[prod(), spec]);

    assert_eq!(
        beside_prod(of_project("stage", "stage_db", &[])),
        "service stage_db: project prod also writes to volume app-db; give the volume another \
         name, or declare it as external to share it"
    );
    let external = [(types::claim::EXTERNAL_LABEL, "true")];
    assert_eq!(beside_prod(of_project("stage", "stage_db", &external)), "");
    assert_eq!(beside_prod(of_project("prod", "prod_worker", &[])), "");
}

#[test]
fn any_client_can_turn_protection_off_but_a_rollback_cannot() {
    let current = db(volume("data", &PROTECTED));
    let off =
        db(volume("data", &[(BACKUP_LABEL, ""), (EXCLUSIVE_LABEL, "false"), (PIN_LABEL, "false")]));

    assert_eq!(admitted(&current, off.clone(), Author::LimitedClient), off);
    assert_eq!(admitted(&current, off.clone(), Author::ROLLBACK), current);
    assert_eq!(
        answer(&[current], &[off]),
        "service db: volume data loses its backup schedule\n\
         service db: volume data loses its limit of one writer\n\
         service db: volume data loses its pinning"
    );
}

#[test]
fn replacing_a_task_with_an_anonymous_volume_on_a_stock_engine_is_a_harm() {
    let old = db(volume("", &[]));
    let mut forced = old.clone();
    forced.task.force_update += 1;
    let mut declined = forced.clone();
    let labels = &mut declined.task.container_mut().unwrap().labels;
    labels.insert(image_volume::LABEL.to_owned(), false.to_string());

    let scaled =
        |replicas| ServiceSpec { mode: types::ServiceMode::Replicated { replicas }, ..old.clone() };
    let mut stopped = old.clone();
    stopped.options.stopped = Some(types::options::Stopped::default());

    for (node, new, is_harm) in [
        (1, &forced, true),
        (1, &scaled(0), true),
        (1, &stopped, true),
        (1, &scaled(2), false),
        (2, &forced, false),
        (1, &old, false),
        (1, &declined, false),
    ] {
        let mut world = test_state::World::with_nodes(2);
        world.edit_node(1, |node| {
            let description = std::sync::Arc::make_mut(node.description.get_or_insert_default());
            description.engine.version = "29.0.0".to_owned();
        });
        world.deploy(old.clone());
        world.add_task("db", 1, Some(test_state::node_id(node)), types::TaskState::Running);

        let changes = [ServiceChange { name: "db", old: Some(&old), wanted: None, new: Some(new) }];
        let harms = Harms::of(&review(&world.state, &world.state, &changes), &changes);
        assert_eq!(harms.sentences().concat().contains("stock Docker Engine"), is_harm);
    }
}

#[test]
fn protection_follows_the_data_and_not_the_target() {
    let current = db(volume("data", &PROTECTED));
    let moved = |labels| Mount { target: "/old".to_owned(), ..volume("data", labels) };
    let wanted = service("db", [volume("other", &[]), moved(&[])]);

    let result = admitted(&current, wanted, Author::LimitedClient);
    assert_eq!(mounts_of(&result), [volume("other", &[]), moved(&PROTECTED)]);
}

#[test]
fn a_pinned_host_path_does_not_become_a_plain_bind_mount() {
    let labels = [(COPIES_LABEL, "one"), (host_path::LABEL, "bind")];
    let mut pinned = volume(&host_path::volume_name("/srv/db"), &labels);
    let driver = pinned.volume.as_mut().unwrap().driver.get_or_insert_default();
    driver.options = host_path::driver_options("/srv/db");
    let current = db(pinned);

    for author in [Author::LimitedClient, Author::ROLLBACK] {
        assert_eq!(admitted(&current, db(bind("/srv/db/")), author), current);
    }

    // A client that means the change needs no consent, because the task still waits for the path.
    assert_eq!(answer(&[current], &[db(bind("/srv/db"))]), "");
}

#[test]
fn a_project_path_keeps_its_volume_and_seed_if_a_client_chooses_another() {
    let seeded = |mount: Mount| {
        let file = Some(FileTarget::named(seed::target(&mount.source, 0)));
        let secret =
            SecretReference { secret_id: SecretId::MIN, secret_name: mount.source.clone(), file };
        let mut spec = db(mount);
        spec.task.container_mut().unwrap().secrets.push(secret);
        spec
    };
    let current = seeded(project_volume("data/db", ""));

    let same_path = seeded(project_volume("data", "db"));
    assert_eq!(admitted(&current, same_path, Author::FullClient), current);
    let other_path = seeded(project_volume("data", "db2"));
    assert_eq!(admitted(&current, other_path.clone(), Author::FullClient), other_path);
}

#[test]
fn another_command_that_deploys_the_same_file_changes_no_mount() {
    let mut with_config = service("db", []);
    with_config.task.container_mut().unwrap().configs.push(ConfigReference {
        config_id: ConfigId::MIN,
        config_name: "file".to_owned(),
        target: ConfigTarget::File(FileTarget::named("/data")),
    });
    let anonymous = volume("db-{{.Task.Slot}}", &[]);
    let of_image = volume(&image_volume::name("db", "{{.Task.Slot}}", "/data"), &[]);

    for (mount, wanted) in [
        (project_volume("data", "db"), db(bind("/home/ci/shop/data/db"))),
        (project_volume("app.db", seed::FILE), with_config),
        (anonymous.clone(), db(volume("", &[]))),
        (of_image, db(anonymous)),
    ] {
        let current = from_compose(db(mount));
        assert_eq!(admitted(&current, wanted.clone(), Author::LimitedClient), current);
        assert_eq!(
            mounts_of(&admitted(&current, wanted.clone(), Author::FullClient))[0].source,
            mounts_of(&current)[0].source
        );

        // An edit of the stored spec means what it says.
        let edited = from_compose(wanted);
        assert_eq!(admitted(&current, edited.clone(), Author::LimitedClient), edited);
    }
}

#[test]
fn data_is_named_if_its_path_gets_other_data_or_nobody_mounts_it() {
    let old = [db(volume("data", &[]))];
    let other_user = service("postgres", [volume("data", &[])]);

    assert_eq!(
        answer(&old, &[db(bind("/srv/db")), other_user.clone()]),
        "service db: /data changes to host path /srv/db; its data stays behind in volume data"
    );
    assert_eq!(
        answer(&old, &[]),
        "service db: /data is no longer mounted; its data stays behind in volume data"
    );
    assert_eq!(answer(&old, &[other_user]), "");
    assert_eq!(answer(&[db(bind("/var/run/docker.sock"))], &[]), "");
}

#[test]
fn a_weakened_login_is_reported_wherever_its_requests_go() {
    let routed = |name: &str, route: &str| {
        let mut spec = service(name, []);
        spec.options.routes.insert("main".to_owned(), route.parse().unwrap());
        spec
    };
    let site = routed("site", "a.test:80");
    let admin = routed("admin", "a.test/admin:80,allow=10.0.0.0/8");
    let old = [site.clone(), admin.clone()];

    let opened = "route a.test/admin is no longer protected by allow";
    for (new, expected) in [
        (vec![routed("admin", "a.test/admin:80")], opened),
        (vec![routed("renamed", "a.test/admin:80")], opened),
        (vec![site], opened),
        (vec![admin, routed("api", "a.test/admin/api:80")], "a.test/admin/api is no longer"),
        (vec![routed("admin", "b.test:80")], "b.test is no longer"),
        (
            vec![routed("admin", "a.test/admin:80,allow=0.0.0.0/0")],
            "different settings for its allow",
        ),
    ] {
        let text = answer(&old, &new);
        assert!(text.contains(expected) && text.lines().count() == 1, "{expected}: {text}");
    }

    assert_eq!(answer(&old, &[]), "");
    assert_eq!(answer(&old[..1], &old), "");
    assert_eq!(answer(&old, &[routed("renamed", "a.test/admin:80,allow=10.0.0.0/8")]), "");
}

#[test]
fn a_kept_mount_gets_the_backups_that_the_same_deploy_turns_on() {
    let backed_up = |mut mount: Mount| {
        let labels = &mut mount.volume.as_mut().unwrap().labels;
        labels.insert(BACKUP_LABEL.to_owned(), "offsite".to_owned());
        db(mount)
    };
    let current = db(project_volume("data/db", ""));

    for author in [Author::FullClient, Author::LimitedClient] {
        let result = admitted(&current, backed_up(project_volume("data", "db")), author);
        assert_eq!(result, backed_up(project_volume("data/db", "")));
    }
}

#[test]
fn a_client_that_does_not_know_the_chosen_host_name_keeps_it() {
    let mut bare = db(volume("data", &[]));
    bare.task.networks.push(types::network::NetworkAttachmentConfig::default());
    let mut current = bare.clone();
    current.annotations.labels.insert(types::network_identity::LABEL.into(), "hostname".into());
    current.task.container_mut().unwrap().hostname = "shop-db-1".to_owned();
    assert_eq!(admitted(&current, bare.clone(), Author::LimitedClient), current);

    bare.task.container_mut().unwrap().hostname = "main".to_owned();
    assert_eq!(admitted(&current, bare.clone(), Author::FullClient).task, bare.task);
}

#[test]
fn with_a_target_only_an_opt_out_ends_the_backups_of_a_mounted_volume() {
    let answer = |old: &[(&str, &str)], new: &[(&str, &str)]| {
        let mut world = test_state::World::with_nodes(1);
        world.create(test_state::backup_target());
        world.create(types::Claim::new(types::ClaimId::MIN, "data", 1, test_state::node_id(1)));
        world.deploy(db(volume("data", old)));
        let before = world.state.clone();
        world.deploy(db(volume("data", new)));

        let (old, new) = (spec_named(&before, "db"), spec_named(&world.state, "db"));
        let change = ServiceChange { name: "db", old, wanted: None, new };
        sentences(&review(&before, &world.state, &[change])).join("\n")
    };
    let on = [(BACKUP_LABEL, "offsite")];
    let off = [(BACKUP_LABEL, "")];

    assert_eq!(answer(&on, &[]), "");
    assert_eq!(answer(&off, &[]), "");
    assert!(answer(&[], &off).contains("back"));
    assert_eq!(answer(&on, &off), answer(&[], &off));
}

#[test]
fn a_retention_counts_as_shortened_unless_the_floor_of_the_target_makes_up_for_it() {
    let target = types::Target {
        id: types::TargetId::MIN,
        meta: types::Meta::default(),
        annotations: Annotations::named("offsite"),
        location: "/backups".to_owned(),
        credentials: BTreeMap::new(),
        password: types::SecretBytes::default(),
        cron: "@daily".to_owned(),
        check_cron: String::new(),
        time_zone: String::new(),
        retention: "daily=7".parse().unwrap(),
        floor: Some("daily=3".parse().unwrap()),
        has_cluster_state: false,
        is_confirmed: true,
        is_read_only: false,
        default_since: Timestamp::ZERO,
    };
    let mut cluster = test_cluster::cluster_object(ClusterId::MIN);
    cluster.feature_level = types::level::NEWEST;
    let state = test_state::state_with(Timestamp::ZERO, [cluster.into(), target.into()]);

    let keeping = |keep: &str| match keep {
        "" => db(volume("data", &[(BACKUP_LABEL, "offsite")])),
        _ => db(volume("data", &[(BACKUP_LABEL, "offsite"), (types::backup::label::KEEP, keep)])),
    };
    let answer = |from: &str, to: &str| {
        let (old, new) = (keeping(from), keeping(to));
        let change = ServiceChange { name: "db", old: Some(&old), wanted: None, new: Some(&new) };
        sentences(&review(&state, &state, &[change])).join("\n")
    };

    assert!(answer("last=100", "last=1").contains("up to 99 of them"));
    assert!(answer("", "last=1").contains("last=1,daily=3 instead of daily=7, so up to 4"));
    for (from, to) in [("daily=3", "daily=1"), ("last=1", "hourly=2"), ("daily=5", "")] {
        assert_eq!(answer(from, to), "", "{from} to {to}");
    }
}
