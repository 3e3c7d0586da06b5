//! Shared network namespaces, and the other settings that assume one machine.

use docker_cli::spec::options;
use types::shared_network::LABEL;

use super::Dir;
use super::project::parts;
use crate::{ComposeError, Dialect, Options, Stack};

fn load(services: &str, options: &Options) -> Result<Stack, ComposeError> {
    let file = format!("services:{}", services.replace("IMAGE", "image: a"));
    Dir::with(&[("compose.yaml", &file)]).stack(options)
}

fn stack(services: &str) -> Stack {
    load(services, &Options::default()).unwrap()
}

/// Describes each service by its network mode, its networks and its dependencies.
fn networking(stack: &Stack) -> Vec<String> {
    let describe = |(at, service): (usize, &crate::Service)| {
        let (task, container) = parts(stack, at);
        let mut words = vec![service.name.clone()];
        words.extend(container.labels.get(LABEL).cloned());
        words.extend(task.networks.into_iter().map(|network| network.target));
        let dependencies = options::read(&service.spec).0.depends_on;
        words.extend(dependencies.iter().map(ToString::to_string));
        words.join(" ")
    };
    stack.services.iter().enumerate().map(describe).collect()
}

#[test]
fn a_member_has_no_network_and_joins_the_end_of_a_chain() {
    let stack = stack(
        "
  a: {IMAGE, network_mode: 'container:named'}
  b: {IMAGE, network_mode: 'service:vpn', container_name: named,
      depends_on: {vpn: {condition: service_healthy}}}
  vpn: {IMAGE}",
    );
    let expected = [
        "shop_a service:shop_vpn shop_vpn:started",
        "shop_b service:shop_vpn shop_vpn:healthy",
        "shop_vpn shareable shop_default",
    ];
    assert_eq!(networking(&stack), expected);
    assert_eq!(stack.warnings, [""; 0]);
}

#[test]
fn a_member_brings_its_owner_and_an_unused_one_changes_nothing() {
    let file = "
  web: {IMAGE}
  debug: {IMAGE, network_mode: 'service:web', profiles: [tools]}";
    assert_eq!(networking(&stack(file)), ["shop_web shop_default"]);
    let options = Options { services: vec!["debug".to_owned()], ..Options::default() };
    let both = networking(&load(file, &options).unwrap());
    assert_eq!(both[0], "shop_web shareable shop_default");
}

#[test]
fn refuses_what_cannot_share_a_namespace() {
    for (keys, why) in [
        ("network_mode: 'service:a'", "a cycle: a -> a"),
        ("network_mode: 'service:c'", "a cycle: a -> c -> a"),
        ("network_mode: 'service:gone'", "\"gone\" is not defined"),
        ("network_mode: 'container:gone'", "has this container_name"),
        ("network_mode: 'service:b', ports: [80]", "a.ports: the service shares"),
        ("network_mode: 'service:b', dns: 192.0.2.1", "a.dns: the service shares"),
        ("network_mode: 'service:b', networks: [default]", "combined with networks"),
        ("network_mode: bridge, links: [b]", "`links` cannot reach b"),
    ] {
        let file = format!(
            "\n  a: {{IMAGE, {keys}}}\n  b: {{IMAGE}}\n  c: {{IMAGE, network_mode: 'service:a'}}"
        );
        let error = load(&file, &Options::default()).unwrap_err().to_string();
        assert!(error.contains(why), "{keys}: {error}");
    }
}

#[test]
fn linked_services_leave_the_default_bridge() {
    let stack = stack(
        "
  app: {IMAGE, network_mode: bridge, links: [db]}
  db: {IMAGE, network_mode: bridge}
  other: {IMAGE, network_mode: bridge}",
    );
    let expected =
        ["shop_app shop_default shop_db:started", "shop_db shop_default", "shop_other bridge"];
    assert_eq!(networking(&stack), expected);
}

#[test]
fn warns_where_several_nodes_make_a_difference() {
    let socket = "volumes: ['/var/run/docker.sock:/s:ro']";
    let tunnel = "cap_add: [net_admin], healthcheck: {test: x}";
    let (host, global) = ("network_mode: host", "deploy: {mode: global}");
    for (a, b, warning) in [
        (socket, "", Some("only the containers of the task's own node")),
        (&format!("{socket}, {global}"), "", None),
        (host, host, Some("b and a may run on different nodes")),
        (host, &format!("{host}, {global}"), None),
        (tunnel, "network_mode: 'service:a', depends_on: [a]", Some("before a is healthy")),
    ] {
        let warnings = stack(&format!("\n  a: {{IMAGE, {a}}}\n  b: {{IMAGE, {b}}}")).warnings;
        assert_eq!(warnings.len(), usize::from(warning.is_some()), "{warnings:?}");
        assert!(warning.is_none_or(|w| warnings[0].contains(w)), "{warnings:?}");
    }
}

#[test]
fn a_member_of_a_stack_depends_on_its_owner_once() {
    let options =
        Options { dialect: Dialect::Stack, name: Some("shop".to_owned()), ..Options::default() };

    for more in ["", "depends_on: [b]", "depends_on: {b: {}}", "links: [b]"] {
        let file = format!("\n  a: {{IMAGE, network_mode: 'service:b', {more}}}\n  b: {{IMAGE}}");
        let commands = load(&file, &options).unwrap().commands(&[]).join("\n");

        assert!(commands.contains("--network-mode=service:shop_b"), "{commands}");
        assert!(commands.contains("--network-mode=shareable"), "{commands}");
        assert_eq!(commands.matches("shop_b:started").count(), 1, "{commands}");
    }
}

#[test]
fn an_owner_lists_the_ports_that_lead_to_a_database_among_its_members() {
    let only_owner = Options { services: vec!["vpn".to_owned()], ..Options::default() };
    for (member, expected) in [
        ("image: postgres", "15432/tcp"),
        ("image: postgres, environment: [PGPORT=7000, APP_PORT=80]", "7000/tcp,15432/tcp"),
        ("image: 'valkey/valkey:9', command: --port 7000", "7000/tcp"),
        ("image: nginx, command: --port 7000", ""),
    ] {
        let file = format!(
            "
  vpn: {{IMAGE, ports: ['80:80', '7000:7000', '15432:5432', '0.0.0.0:25432:5432']}}
  db: {{{member}, network_mode: 'service:vpn'}}"
        );

        // A deploy of the owner alone must not open them.
        for options in [&Options::default(), &only_owner] {
            let services = load(&file, options).unwrap().services;
            let owner = services.into_iter().find(|service| service.name == "shop_vpn").unwrap();
            let labels = owner.spec.annotations.unwrap().labels;
            let listed = labels.get(types::port_set::OF_DATABASES_LABEL);
            assert_eq!(listed.map_or("", String::as_str), expected, "{member}");
        }
    }
}

#[test]
fn a_member_waits_until_a_tunnel_is_healthy_unless_the_file_says_otherwise() {
    let stack = stack(
        "
  a: {IMAGE, network_mode: 'service:vpn'}
  b: {IMAGE, network_mode: 'service:vpn', depends_on: [vpn]}
  vpn: {IMAGE, cap_add: [NET_ADMIN], healthcheck: {test: 'true'}}",
    );
    let expected =
        ["shop_a service:shop_vpn shop_vpn:healthy", "shop_b service:shop_vpn shop_vpn:started"];
    assert_eq!(networking(&stack)[..2], expected);
    assert_eq!(stack.warnings.iter().filter(|text| text.contains("can send")).count(), 1);
}
