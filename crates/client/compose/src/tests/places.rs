//! What the mounts of a project become, for new services and for those that are already deployed.

use docker_cli::spec::build::container_mut;
use types::container::{Mount, MountKind};
use wire::api::ServiceSpec;

use super::Dir;
use crate::{ComposeError, Dialect, Options, Stack};

pub(super) fn load(file: &str, options: &Options) -> Result<Stack, ComposeError> {
    let file = file.replace("IMAGE", "image: a");
    let file = file.replace("TWO", "deploy: {replicas: 2}");
    let file = file.replace("GLOBAL", "deploy: {mode: global}");
    let options = Options { files: vec!["compose.yaml".into()], ..options.clone() };
    Dir::with(&[("compose.yaml", &file), ("data/.keep", "")]).stack(&options)
}

pub(super) fn stack(file: &str) -> Stack {
    load(file, &Options::default()).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns the keys that a file is refused for, each with its cause.
pub(super) fn refused_keys(loaded: Result<Stack, ComposeError>) -> Vec<String> {
    match loaded {
        Ok(_) => Vec::new(),
        Err(ComposeError::Unsupported(problems)) => {
            problems.iter().map(|problem| format!("{}: {}", problem.path, problem.why)).collect()
        }
        Err(error) => panic!("{error}"),
    }
}

/// Describes each mount as `SERVICE:TARGET`, followed by `bind` or by our labels of the volume.
pub(super) fn mounts(stack: &Stack) -> Vec<String> {
    let mut lines = Vec::new();
    for service in &stack.services {
        let mut task = service.spec.task.clone().unwrap();
        for mount in &container_mut(&mut task).unwrap().mounts {
            let mount = Mount::try_from(mount.clone()).unwrap();
            let name = service.name.trim_start_matches("shop_");
            let mut line = format!("{name}:{}", mount.target);
            for (key, value) in mount.volume.iter().flat_map(|volume| &volume.labels) {
                match key.strip_prefix("swarm.volume.") {
                    Some("host-path") | None => {}
                    Some(key) => line += &format!(" {key}={value}"),
                }
            }
            let is_bind = mount.kind == MountKind::Bind;
            lines.push(line + if is_bind { " bind" } else { "" });
        }
    }
    lines.sort();
    lines
}

/// The specs of a file whose mounts have no labels, as under `stack deploy`.
fn deployed_earlier(file: &str) -> Vec<ServiceSpec> {
    let mut stack = stack(file);
    stack.defaults.is_compose = false;
    stack.place(&[]).unwrap();
    stack.services.into_iter().map(|s| s.spec).collect()
}

fn deployed_again(file: &str, deployed: &[ServiceSpec]) -> Stack {
    let (mut stack, deployed) = (stack(file), Vec::from_iter(deployed));
    stack.place(&deployed).unwrap();
    stack
}

#[track_caller]
fn assert_warns(stack: &Stack, parts: &[&str]) {
    let mut both = stack.warnings.iter().zip(parts);
    let is_same = stack.warnings.len() == parts.len() && both.all(|(w, part)| w.contains(part));
    assert!(is_same, "{:#?}", stack.warnings);
}

const EVERY_KIND: &str = "
services:
  app: {IMAGE, TWO, volumes: ['v:/v', 'sock:/sock', 'nfs:/nfs', './data:/dir',
        '/srv/a/db:/db', /own]}
  web: {IMAGE, volumes: ['v:/v:ro', '/srv/a:/above:ro', '/srv/a/db/x:/below:ro',
        '/srv/b:/other:ro']}
  sys: {IMAGE, volumes: ['/var/run/docker.sock:/s', '/dev/dri:/d', '/:/root:ro']}
volumes:
  v:
  sock: {driver_opts: {type: tmpfs, device: tmpfs}}
  nfs: {driver_opts: {type: nfs, o: addr=nas, device: ':/x'}}
";

#[test]
fn one_name_or_path_is_one_copy_for_writers_and_readers() {
    assert_eq!(
        mounts(&stack(EVERY_KIND)),
        [
            "app:/db copies=one",
            "app:/dir copies=one",
            "app:/nfs",
            "app:/own",
            "app:/sock copies=one",
            "app:/v copies=one",
            "sys:/d bind",
            "sys:/root bind",
            "sys:/s bind",
            "web:/above copies=one",
            "web:/below copies=one",
            "web:/other bind",
            "web:/v copies=one",
        ]
    );
}

#[test]
fn a_second_deploy_changes_no_spec() {
    let first: Vec<_> = stack(EVERY_KIND).services.into_iter().map(|s| s.spec).collect();
    for deployed in [first, deployed_earlier(EVERY_KIND)] {
        let again = deployed_again(EVERY_KIND, &deployed).services;
        assert_eq!(Vec::from_iter(again.into_iter().map(|s| s.spec)), deployed);
    }
    let kept = deployed_again(EVERY_KIND, &deployed_earlier(EVERY_KIND));
    assert!(mounts(&kept).iter().all(|line| !line.contains("copies")));
    assert!(!kept.commands(&[]).join("\n").contains("copies"));
}

#[test]
fn a_deployed_service_gets_one_copy_only_for_what_is_new_or_chosen() {
    let old = "
services:
  db: {IMAGE, volumes: ['/srv/db:/db', 'v:/v', '/srv/conf:/conf:ro']}
  web: {IMAGE, volumes: ['/srv:/all:ro']}
volumes: {v: }";
    let deployed = deployed_earlier(old);
    let grown = "
services:
  db: {IMAGE, volumes: ['/srv/db:/db', 'v:/v', 'w:/w']}
  new: {IMAGE, volumes: ['/srv/db:/db:ro', 'v:/v']}
  web: {IMAGE, volumes: ['/srv:/all:ro']}
volumes: {v: , w: }";
    assert_eq!(
        mounts(&deployed_again(grown, &deployed)),
        [
            "db:/db bind",
            "db:/v",
            "db:/w copies=one",
            "new:/db copies=one",
            "new:/v copies=one",
            "web:/all bind"
        ]
    );
    let chosen = "{type: bind, source: /srv/db, target: /db, x-copies: one}";
    let changed = old.replace("'/srv/db:/db'", chosen).replace("/conf:ro", "/conf");
    assert_eq!(
        mounts(&deployed_again(&changed, &deployed)),
        ["db:/conf copies=one", "db:/db copies=one", "db:/v", "web:/all bind"]
    );
    assert_eq!(
        mounts(&deployed_again(&format!("x-copies: one{old}"), &deployed)),
        ["db:/conf bind", "db:/db copies=one", "db:/v copies=one", "web:/all copies=one"]
    );
}

#[test]
fn the_user_can_ask_for_other_copies_and_x_pin_keeps_its_meaning() {
    let stack = stack(
        "
services:
  a:
    {IMAGE, TWO, volumes: ['cache:/cache', 'each:/each', 'kept:/kept', 'one:/one:ro',
      {type: bind, source: /mnt/nas, target: /nas, x-copies: shared}]}
  b: {IMAGE, volumes: ['one:/one', '/mnt/nas/b:/b', '/mnt/nas/c:/c:ro']}
volumes: {cache: {x-pin: false}, each: {x-copies: per-node},
          kept: {x-pin: true}, one: {x-pin: true}}",
    );
    assert_eq!(
        mounts(&stack),
        [
            "a:/cache pin=false",
            "a:/each copies=per-node",
            "a:/kept pin=true",
            "a:/nas copies=shared",
            "a:/one copies=one pin=true",
            "b:/b copies=shared",
            "b:/c bind",
            "b:/one pin=true",
        ]
    );
    assert_warns(&stack, &["volumes[2]: with x-pin: true, each replica"]);
}

#[test]
fn global_services_and_their_readers_are_never_pinned() {
    let stack = stack(
        "
services:
  agent: {IMAGE, GLOBAL, volumes: ['/srv/logs:/logs', 'v:/v', 'db:/db:ro']}
  reader: {IMAGE, volumes: ['/srv/logs:/logs:ro', 'v:/v:ro', 'db:/db']}
volumes: {v: , db: }",
    );
    assert_eq!(
        mounts(&stack),
        [
            "agent:/db",
            "agent:/logs bind",
            "agent:/v",
            "reader:/db copies=one",
            "reader:/logs bind",
            "reader:/v"
        ]
    );
    assert_warns(&stack, &["agent.volumes[2]: a global service"]);
}

#[test]
fn stack_deploy_leaves_the_placement_to_the_leader_unless_the_file_chooses() {
    let file = "
services:
  a: {IMAGE, TWO, volumes: ['v:/v', 'w:/w', '/srv/a:/a',
      {type: bind, source: /srv/b, target: /b, x-backup: nas}]}
volumes: {v: , w: {x-copies: one}}";
    let options =
        Options { dialect: Dialect::Stack, name: Some("shop".to_owned()), ..Options::default() };
    assert_eq!(
        mounts(&load(file, &options).unwrap()),
        ["a:/a bind", "a:/b backup.to=nas copies=one", "a:/v", "a:/w copies=one"]
    );
}

#[test]
fn stack_deploy_keeps_the_mounts_of_compose_up() {
    let deployed: Vec<_> = stack(EVERY_KIND).services.into_iter().map(|s| s.spec).collect();

    let mut again = stack(EVERY_KIND);
    again.defaults.is_compose = false;
    again.place(&Vec::from_iter(&deployed)).unwrap();
    assert_eq!(mounts(&again), mounts(&stack(EVERY_KIND)));
}

#[test]
fn replicas_that_cannot_share_a_node_keep_their_own_copies() {
    for (keys, expected) in [
        ("deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}", "a:/v"),
        ("TWO, ports: [{target: 80, published: 80, mode: host}]", "a:/v"),
        ("deploy: {replicas: 2, placement: {max_replicas_per_node: 2}}", "a:/v copies=one"),
        ("ports: [{target: 80, published: 80, mode: host}]", "a:/v copies=one"),
    ] {
        let file =
            format!("services: {{a: {{IMAGE, {keys}, volumes: ['v:/v']}}}}\nvolumes: {{v: }}");
        assert_eq!(mounts(&stack(&file)), [expected], "{keys}");
    }
}

#[test]
fn a_new_path_on_a_network_file_system_is_not_pinned_unless_a_key_asks_for_it() {
    let file = "
services:
  a:
    image: a
    volumes: ['/mnt/nas/new:/new', '/mnt/nas/old:/old', '/mnt/disk:/disk',
      {type: bind, source: /mnt/nas/db, target: /db, x-copies: one}]";
    let options = Options { files: vec!["compose.yaml".into()], ..Options::default() };
    let directory = Dir::with(&[("compose.yaml", file)]);
    let mut project = directory.load(&options).unwrap();
    project.set_volumes([types::host_path::volume_name("/mnt/nas/old")].into());
    project.set_network_mounts(vec!["/mnt/nas".to_owned()]);

    assert_eq!(
        mounts(&Stack::of(&project, &directory.host()).unwrap()),
        ["a:/db copies=one", "a:/disk copies=one", "a:/new bind", "a:/old copies=one"]
    );
}

#[test]
fn the_specs_do_not_depend_on_the_selected_services() {
    let options = Options { services: vec!["web".to_owned()], ..Options::default() };
    let file = EVERY_KIND.replace("TWO,", "TWO, command: sleep 9, env_file: absent.env,");
    let selected = load(&file, &options).unwrap();
    let mut all = mounts(&stack(EVERY_KIND));
    all.retain(|line| line.starts_with("web"));
    assert_eq!(mounts(&selected), all);
    assert_eq!(selected.unselected.len(), 2);
    assert_warns(&selected, &[]);
}

#[test]
fn keys_on_a_mount_apply_to_its_place_and_a_backup_to_a_whole_project() {
    let stack = stack(
        "
x-backup: {to: nas, cron: '@daily'}
services:
  a:
    IMAGE
    volumes:
      - {type: volume, source: v, target: /v, x-backup: far, x-exclusive: true}
      - {type: bind, source: ./data, target: /dir, x-pin: true}
      - {type: bind, source: /srv/a, target: /path, x-backup: false}
      - cache:/cache
      - sock:/sock
  b: {IMAGE, volumes: ['v:/v:ro', './data:/dir:ro', '/srv/b:/path']}
volumes:
  v: {x-backup: {to: near, how: live}}
  cache: {x-pin: false}
  sock: {driver_opts: {type: tmpfs, device: tmpfs}}",
    );
    assert_eq!(
        mounts(&stack),
        [
            "a:/cache pin=false",
            "a:/dir backup.cron=@daily backup.to=nas pin=true",
            "a:/path backup.to= copies=one",
            "a:/sock copies=one",
            "a:/v backup.to=far copies=one exclusive=true",
            "b:/dir copies=one pin=true",
            "b:/path backup.cron=@daily backup.to=nas copies=one",
            "b:/v copies=one exclusive=true",
        ]
    );
}

#[test]
fn every_writer_gets_the_backup_of_a_mount_unless_it_is_a_dump() {
    let labels_of_other_writer = |kind: &str, source: &str, backup: &str| {
        let file = format!(
            "
services:
  a: {{IMAGE, volumes: [{{type: {kind}, source: {source}, target: /v, x-backup: {backup}}}]}}
  b: {{IMAGE, volumes: ['{source}:/v:rw']}}
volumes: {{v: }}"
        );
        mounts(&stack(&file)).pop().unwrap()
    };

    for (kind, source) in [("volume", "v"), ("bind", "./data"), ("bind", "/srv/data")] {
        assert_eq!(labels_of_other_writer(kind, source, "far"), "b:/v backup.to=far copies=one");

        let dump = "{to: far, command: pg_dump}";
        assert_eq!(labels_of_other_writer(kind, source, dump), "b:/v copies=one");
    }
}

#[test]
fn a_project_backup_refuses_a_path_that_was_deployed_unpinned_and_leaves_anchors_alone() {
    let file = "\nservices: {db: {IMAGE, volumes: ['/srv/db:/db']}}";
    let kept = deployed_again(&format!("x-backup: nas{file}"), &deployed_earlier(file));
    assert_eq!(mounts(&kept), ["db:/db bind"]);
    assert!(kept.check_backups().unwrap_err().to_string().contains("it is not pinned"));
    for (top, warnings) in [
        ("{image: restic}", &[][..]),
        ("{to: nas, command: pg_dump}", &["is not applied"]),
        ("{to: nas, corn: '@daily'}", &["corn: unknown key"]),
    ] {
        let stack = stack(&format!("x-backup: {top}{file}"));
        assert_eq!(mounts(&stack), ["db:/db copies=one"]);
        assert_warns(&stack, warnings);
    }
}

#[test]
fn a_project_backup_covers_each_mount_with_data_or_fails() {
    let check = |service: &str, volume: &str| {
        let file = format!(
            "x-backup: nas\nservices: {{a: {{IMAGE, {service}}}}}\nvolumes: {{v: {volume}}}"
        );
        stack(&file).check_backups().map_err(|error| error.to_string())
    };
    let global = |mount: &str| format!("deploy: {{mode: global}}, volumes: [{mount}]");
    let plain = "volumes: ['v:/v']";
    let nfs = "{driver_opts: {type: nfs, o: addr=nas, device: ':/v'}}";

    for (service, volume, cause) in [
        (global("'v:/v'").as_str(), "{}", "a global service"),
        (global("'/srv/a:/a'").as_str(), "{}", "a global service"),
        (
            "volumes: [{type: bind, source: /srv/a, target: /a, x-copies: shared}]",
            "{}",
            "not pinned",
        ),
        (plain, "{x-pin: false}", "not pinned"),
        (plain, nfs, "network storage"),
    ] {
        let error = check(service, volume).unwrap_err();
        assert!(error.contains("cannot cover") && error.contains(cause), "{error}");
    }

    let without_data = "'v:/v:ro', '/var/run/docker.sock:/s', '/:/host', '/tmp/a:/a'";
    assert_eq!(check(plain, "{}"), Ok(()));
    assert_eq!(check(&global(without_data), "{}"), Ok(()));
    assert_eq!(check(&global("'v:/v'"), "{x-backup: false}"), Ok(()));
}

#[test]
fn what_has_no_labels_is_excluded_from_backups_by_its_service() {
    let exclusions = |file: &str| {
        let stack = stack(file);
        assert_warns(&stack, &[]);
        assert!(stack.check_backups().is_ok());
        stack.backup_exclusions(&stack.services[0])
    };
    let file = |keys: &str| {
        let mount = format!("{{type: bind, source: /srv/a, target: /a, {keys}}}");
        format!("services: {{a: {{IMAGE, deploy: {{mode: global}}, volumes: [{mount}]}}}}")
    };

    assert_eq!(exclusions(&file("")), None);
    assert_eq!(exclusions(&file("x-backup: false")).unwrap(), "/a");
    assert_eq!(exclusions(&format!("x-backup: false\n{}", file(""))).unwrap(), "/");
}

#[test]
fn contradictions_and_unknown_values_are_refused() {
    let file = |a: &str, b: &str| {
        let service =
            |keys| format!("{{IMAGE, volumes: [{{source: v, target: /v, type: volume, {keys}}}]}}");
        format!("services: {{a: {}, b: {}}}\nvolumes: {{v: }}", service(a), service(b))
    };
    for (a, b, why) in [
        ("x-copies: one", "x-copies: shared", "x-copies differs"),
        ("x-backup: near", "x-backup: far", "x-backup differs"),
        ("x-copies: 2", "x-pin: true", "expected one, per-node or"),
        ("x-pin: maybe", "x-pin: true", "expected true or false"),
    ] {
        let error = load(&file(a, b), &Options::default()).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}

#[test]
fn misplaced_and_misspelled_keys_are_refused_and_other_keys_are_not() {
    let file = "
x-routes: [an-anchor]
x-backups: nas
services:
  x-pin:
    IMAGE
    x-backup: nas
    x-ping: 1
    environment: {x-pin: 1}
    deploy: {x-shedule: '@daily'}
    volumes:
      - {type: volume, source: v, target: /v, volume: {x-pin: true}, x-exlcusive: true}
volumes:
  v: {x-Copies: one, x-owner: me}";
    let expected = [
        "deploy.x-shedule: unknown key; did you mean x-schedule?",
        "volumes[0].volume.x-pin: the key has no effect here",
        "volumes[0].x-exlcusive: unknown key; did you mean x-exclusive?",
        "x-pin.x-backup: the key has no effect here; it belongs on a volume",
        "v.x-Copies: unknown key; did you mean x-copies?",
        "x-backups: unknown key; did you mean x-backup?",
    ];

    for dialect in [Dialect::Compose, Dialect::Stack] {
        let options = Options { dialect, name: Some("shop".into()), ..Options::default() };
        let mut refused = refused_keys(load(file, &options));
        refused.sort();
        assert_eq!(refused.len(), expected.len(), "{refused:#?}");
        for (refusal, part) in refused.iter().zip(expected) {
            assert!(refusal.contains(part), "{refusal}");
        }
    }
}

#[test]
fn a_key_on_a_mount_without_data_gets_a_warning() {
    let mount = "{type: bind, source: /dev/dri, target: /d, x-pin: true}";
    let stack = stack(&format!("services: {{web: {{IMAGE, volumes: [{mount}]}}}}"));
    assert_warns(&stack, &["volumes[0]: its x- keys have no effect"]);
}

#[test]
fn a_multi_writer_volume_lets_a_routed_service_start_first() {
    let file = |on_mount: &str, on_volume: &str| {
        format!(
            "
services:
  web:
    IMAGE
    x-routes: ['shop.test:80']
    volumes: [{{type: volume, source: uploads, target: /uploads, {on_mount}}}]
volumes: {{uploads: {{{on_volume}}}}}"
        )
    };
    let starts_first = |on_mount, on_volume| {
        let spec = stack(&file(on_mount, on_volume)).services.remove(0).spec;
        let first = wire::api::update_config::UpdateOrder::StartFirst;
        [spec.update, spec.rollback].map(|policy| policy.is_some_and(|set| set.order() == first))
    };

    assert_eq!(starts_first("", "x-multi-writer: true"), [true; 2]);
    assert_eq!(starts_first("x-multi-writer: true", ""), [true; 2]);
    assert_eq!(starts_first("", ""), [false; 2]);
    assert_eq!(starts_first("x-exclusive: false", ""), [false; 2]);
    assert_eq!(starts_first("x-multi-writer: false", "x-multi-writer: true"), [false; 2]);

    let both = load(&file("x-exclusive: true", "x-multi-writer: true"), &Options::default());
    assert!(both.unwrap_err().to_string().contains("x-exclusive allows one writer"));
}
