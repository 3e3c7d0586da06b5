//! What the keys mean in the Compose dialect.

use std::os::unix::fs::PermissionsExt;

use docker_cli::spec::build::container_mut;
use types::host_path::volume_name;
use wire::api::restart_policy::RestartCondition;
use wire::api::{ContainerSpec, TaskSpec, config_reference};

use super::Dir;
use crate::{ComposeError, FileKind, Options, Stack, key_table};

pub(super) fn stack(dir: &Dir, services: &str) -> Result<Stack, ComposeError> {
    dir.write("compose.yaml", format!("services:\n{services}"));
    dir.stack(&Options::default())
}

/// The task and the container of a service with these keys.
fn converted(keys: &str) -> (TaskSpec, ContainerSpec) {
    let stack = stack(&Dir::with(&[]), &format!("  web: {{image: a, {keys}}}"));
    parts(&stack.unwrap_or_else(|error| panic!("{error}")), 0)
}

pub(super) fn parts(stack: &Stack, at: usize) -> (TaskSpec, ContainerSpec) {
    let mut task = stack.services[at].spec.task.clone().unwrap();
    let container = container_mut(&mut task).unwrap().clone();
    (task, container)
}

fn run_options(container: &ContainerSpec) -> Vec<String> {
    let given = run_options::given(&container.labels);
    given.map(|(flag, text)| format!("{flag} {text}")).collect()
}

#[test]
fn devices_and_gpus_are_read_in_each_of_their_forms() {
    let reserved =
        |request| format!("deploy: {{resources: {{reservations: {{devices: [{request}]}}}}}}");
    for (keys, expected) in [
        (
            "devices: [/dev/fuse, a.com/b=c, {source: /dev/a, target: /dev/b, permissions: r}]"
                .to_owned(),
            "device /dev/fuse\na.com/b=c\n/dev/a:/dev/b:r",
        ),
        ("gpus: all".to_owned(), "gpus all"),
        ("gpus: [{count: 2}]".to_owned(), "gpus count=2"),
        (reserved("{capabilities: [gpu]}"), "gpus capabilities=gpu,count=all"),
        (
            reserved("{driver: nvidia, device_ids: ['0', '3']}"),
            "gpus device=0,device=3,driver=nvidia",
        ),
        (reserved("{driver: cdi, device_ids: [a.com/gpu=all]}"), "device a.com/gpu=all"),
        ("privileged: 'true'".to_owned(), "privileged true"),
        ("userns_mode: host".to_owned(), "userns host"),
        ("pull_policy: never".to_owned(), "pull never"),
    ] {
        assert_eq!(run_options(&converted(&keys).1), [expected], "{keys}");
    }
}

#[test]
fn labels_list_the_ports_that_the_file_leaves_to_the_defaults() {
    for (ports, without_address, without_mode) in [
        (
            "'8080:80', '53-55:53-55/udp', 90",
            "0/tcp,8080/tcp,53-55/udp",
            "0/tcp,8080/tcp,53-55/udp",
        ),
        ("{target: 80, published: 8080, host_ip: ''}", "8080/tcp", "8080/tcp"),
        ("'0.0.0.0:8080:80', '[::]:8081:80'", "", "8080-8081/tcp"),
        ("{target: 80, published: 8080, mode: ingress}", "8080/tcp", ""),
        ("{target: 80, published: 8080, x-constraints: [node.role==worker]}", "8080/tcp", ""),
        ("{target: 80, published: 8080, mode: ingress, host_ip: 0.0.0.0}", "", ""),
        ("'127.0.0.1:1:1', '10.0.0.5:2:2', {target: 3, x-interface: eth1}", "", ""),
        ("{target: 80, mode: host}", "0/tcp", ""),
        ("{target: 80, mode: host, host_ip: 0.0.0.0}", "", ""),
    ] {
        let services = format!("  web: {{image: a, ports: [{ports}]}}");
        let mut stack = stack(&Dir::with(&[]), &services).unwrap();
        let labels = stack.services.remove(0).spec.annotations.unwrap().labels;
        let label = |key: &str| labels.get(key).map_or("", String::as_str);

        assert_eq!(label(types::port_set::WITHOUT_ADDRESS_LABEL), without_address, "{ports}");
        assert_eq!(label(types::port_set::WITHOUT_MODE_LABEL), without_mode, "{ports}");
    }
}

#[test]
fn embeds_the_seccomp_profile_in_the_spec() {
    let dir = Dir::with(&[("profile.json", "\u{feff}{\r\n  \"a\": 1\r\n}\r\n")]);
    let stack = stack(&dir, "  web: {image: a, security_opt: ['seccomp:./profile.json']}");
    let (_, container) = parts(&stack.unwrap(), 0);
    assert_eq!(run_options(&container), [r#"security-opt seccomp={"a":1}"#]);
}

#[test]
fn converts_keys_that_the_stack_dialect_ignores() {
    let (task, container) = converted(
        "mem_limit: 1g, memswap_limit: 3g, cpus: 0.50, shm_size: 128m, platform: linux/arm64/v8, \
         security_opt: ['no-new-privileges:true', seccomp=unconfined, 'label:type:t'], \
         entrypoint: '', \
         container_name: shop-web, hostname: www, privileged: false, expose: [80], \
         environment: {FORMAT: '{{.Name}}'}",
    );
    let resources = task.resources.unwrap();
    let limits = resources.limits.unwrap();
    assert_eq!((limits.memory_bytes, limits.nano_cpus), (1 << 30, 500_000_000));
    assert_eq!(resources.swap_bytes, Some(2 << 30));
    assert_eq!(task.placement.unwrap().platforms[0].architecture, "arm64");
    assert_eq!(task.networks[0].aliases, ["web", "shop-web", "www"]);
    assert_eq!(
        run_options(&container),
        [
            "platform linux/arm64/v8",
            "security-opt no-new-privileges=true\nseccomp=unconfined\nlabel=type:t",
            "shm-size 134217728"
        ]
    );
    assert_eq!(container.command, [""]);
    assert_eq!(container.env, [r#"FORMAT={{"{{"}}.Name}}"#]);
    assert_eq!(converted("network_mode: none").0.networks[0].target, "none");
}

#[test]
fn maps_restart_settings_to_restart_conditions() {
    for (keys, condition) in [
        ("", RestartCondition::OnFailure),
        ("restart: 'no'", RestartCondition::None),
        ("restart: unless-stopped", RestartCondition::Any),
        ("deploy: {mode: replicated-job}", RestartCondition::None),
        ("restart: 'no', deploy: {restart_policy: {delay: 1s}}", RestartCondition::Any),
    ] {
        let policy = converted(keys).0.restart;
        assert_eq!(policy.map_or(RestartCondition::Any, |p| p.condition()), condition, "{keys}");
    }
}

#[test]
fn a_link_is_an_alias_and_an_anonymous_volume_stays_with_its_slot() {
    let stack = stack(
        &Dir::with(&[]),
        "  web: {image: a, links: ['db:sql']}\n  db: {image: a, volumes: [/data]}",
    )
    .unwrap();
    assert!(stack.services[0].flags.contains(&"--depends-on=shop_db:started".to_owned()));
    let (task, container) = parts(&stack, 1);
    assert_eq!(task.networks[0].aliases, ["db", "sql"]);
    // This name must never change, or existing services would lose their volumes.
    assert_eq!(container.mounts[0].source, "shop_db-data-0d7479cd-{{.Task.Slot}}");
}

#[test]
fn reports_all_unsupported_keys_with_line_and_hint() {
    let keys = [
        ("cgroup_parent: a", "cgroup_parent"),
        ("pid: 'container:db'", "pid"),
        ("network_mode: 'container:vpn'", "network_mode"),
        ("ports: ['[::1]:80:80']", "ports[0].host_ip"),
        (
            "deploy: {resources: {reservations: {devices: [{count: 1}]}}}",
            "deploy.resources.reservations.devices[0]",
        ),
        ("build: {bogus: 1}", "build.bogus"),
    ];
    let lines: Vec<_> = keys.iter().map(|(line, _)| *line).collect();
    let Err(ComposeError::Unsupported(problems)) =
        stack(&Dir::with(&[]), &format!("  web:\n    {}", lines.join("\n    ")))
    else {
        panic!("the keys were not refused");
    };
    assert_eq!(problems.len(), keys.len());
    for ((problem, (_, path)), line) in problems.iter().zip(keys).zip(3..) {
        assert_eq!(problem.path, format!("services.web.{path}"));
        assert_eq!(problem.location, format!("compose.yaml:{line}"));
        assert!(!problem.hint.unwrap().is_empty());
    }
}

#[test]
fn bound_project_files_become_configs_and_secrets() {
    let dir = Dir::with(&[
        ("app.conf", "a"),
        ("key.pem", "k"),
        ("site/index.html", "b"),
        ("site/css/empty.css", ""),
    ]);
    std::fs::set_permissions(dir.path().join("key.pem"), PermissionsExt::from_mode(0o600)).unwrap();
    let volumes = "['./app.conf:/app.conf:ro', './key.pem:/key:ro', './site:/www:ro', \
        '../up:/up', '/abs:/abs']";
    let stack = stack(&dir, &format!("  web: {{image: a, volumes: {volumes}}}")).unwrap();
    let (_, container) = parts(&stack, 0);
    let files = container.configs.iter().map(|config| {
        let Some(config_reference::Target::File(target)) = &config.target else {
            panic!("{config:?}");
        };
        let file = stack.files.iter().find(|file| file.name == config.config_name).unwrap();
        (target.name.as_str(), target.mode, str::from_utf8(&file.data).unwrap())
    });
    let expected = [
        ("/app.conf", 0o644, "a"),
        ("/www/css/empty.css", 0o644, r#"{{""}}"#),
        ("/www/index.html", 0o644, "b"),
    ];
    assert_eq!(files.collect::<Vec<_>>(), expected);
    let secret = stack.files.iter().find(|file| file.kind == FileKind::Secret).unwrap();
    assert_eq!((&secret.name, &secret.data[..]), (&container.secrets[0].secret_name, &b"k"[..]));
    let mounts: Vec<_> =
        container.mounts.iter().map(|m| (m.target.as_str(), m.source.as_str())).collect();
    let up = dir.root.path().join("up").display().to_string();
    let (up, absolute) = (volume_name(&up), volume_name("/abs"));
    assert_eq!(mounts, [("/www", ""), ("/up", &up), ("/abs", &absolute)]);
    let converted = types::container::Mount::try_from(container.mounts[2].clone()).unwrap();
    let bind = converted.original_bind().unwrap().bind.unwrap();
    assert!(bind.create_mountpoint);
    assert_eq!(stack.warnings, [""; 0]);
}

#[test]
fn the_manual_has_the_table_of_keys() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/compose-file.md");
    let page = std::fs::read_to_string(path).unwrap();
    let start = page.find("| Key | `compose up` |").unwrap();
    let end = page[start..].find("\n\n").map_or(page.len(), |at| start + at + 1);
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        return std::fs::write(path, [&page[..start], &key_table(), &page[end..]].concat())
            .unwrap();
    }
    assert_eq!(page[start..end], key_table(), "UPDATE_EXPECT=1 writes the table");
}

#[test]
fn an_included_file_brings_its_own_variables_to_its_own_entries() {
    let included = "
services:
  db.1: {image: a, environment: [PW, OUTER], env_file: more.env, secrets: [pw]}
secrets: {pw: {environment: PW}}";
    let main = "include: [db/compose.yaml]\nservices: {db.1.x: {image: a, environment: [PW]}}";
    let dir = Dir::with(&[
        ("compose.yaml", main),
        ("db/compose.yaml", included),
        ("db/.env", "PW=inner\nOUTER=inner"),
        ("db/more.env", "COPY=${PW}"),
    ]);
    let stack = dir.set("OUTER", "outer").stack(&Options::default()).unwrap();
    assert_eq!(parts(&stack, 0).1.env, ["COPY=inner", "OUTER=outer", "PW=inner"]);
    assert!(!parts(&stack, 1).1.env.contains(&"PW=inner".to_owned()));
    assert_eq!(stack.files[0].data, b"inner");
}

#[test]
fn a_schedule_makes_a_job_unless_the_file_names_another_mode() {
    let spec = |deploy: &str| {
        let service = format!("  web: {{image: a, deploy: {{x-schedule: '@daily', {deploy}}}}}");
        stack(&Dir::with(&[]), &service).map(|stack| stack.services[0].spec.clone())
    };
    assert_eq!(spec("").unwrap(), spec("mode: replicated-job").unwrap());
    let refusal = spec("mode: global").unwrap_err().to_string();
    assert!(refusal.ends_with("write `mode: global-job`"), "{refusal}");
}

#[test]
fn another_form_of_one_of_our_keys_is_refused() {
    for (key, meant) in [
        ("x-copy", Some("x-copies")),
        ("x-copys", Some("x-copies")),
        ("x-pinned", Some("x-pin")),
        ("x-pinning", Some("x-pin")),
        ("x-copyright", None),
        ("x-pinhole", None),
    ] {
        let file = format!("  web: {{image: a}}\nvolumes: {{v: {{{key}: 1}}}}");
        let refused = super::places::refused_keys(stack(&Dir::with(&[]), &file));
        let expected =
            meant.map(|name| format!("volumes.v.{key}: unknown key; did you mean {name}?"));
        assert_eq!(refused, Vec::from_iter(expected));
    }
}
