//! Tests of what popular products have in their files.

use super::Dir;
use crate::{ComposeError, Options, Stack};

fn convert(file: &str) -> Result<Stack, ComposeError> {
    Dir::with(&[("compose.yaml", file), ("a.conf", "a"), ("b.conf", "b")])
        .stack(&Options::default())
}

fn with_driver_option(option: &str) -> Result<Stack, ComposeError> {
    let network = format!("{{driver: bridge, driver_opts: {{com.docker.network.{option}}}}}");
    convert(&format!("services: {{a: {{image: a}}}}\nnetworks: {{default: {network}}}"))
}

#[test]
fn a_harmless_driver_option_is_left_out_with_a_warning() {
    for option in ["bridge.name: br-mail", "enable_ipv6: 'false'", "bridge.enable_icc: 'true'"] {
        let stack = with_driver_option(option).unwrap();

        assert!(stack.networks[0].spec.driver_config.as_ref().unwrap().options.is_empty());
        assert_eq!(stack.warnings.len(), 1, "{option}");
        assert!(stack.warnings[0].contains("ignored"), "{:?}", stack.warnings);
    }
}

#[test]
fn a_driver_option_that_closes_something_is_refused() {
    for option in [
        "bridge.host_binding_ipv4: 127.0.0.1",
        "bridge.enable_icc: 'false'",
        "bridge.enable_ip_masquerade: 'false'",
        "bridge.gateway_mode_ipv4: isolated",
    ] {
        let result = with_driver_option(option);

        assert!(matches!(result, Err(ComposeError::Unsupported(_))), "{option}");
    }
}

#[test]
fn an_ipv6_address_that_does_not_follow_from_the_ipv4_address_is_replaced() {
    let file = "
services:
  a: {image: a, networks: {default: {ipv4_address: 172.18.0.42, ipv6_address: 'fd00::42'}}}
networks:
  default: {enable_ipv6: true, ipam: {config: [{subnet: 172.18.0.0/16}, {subnet: 'fd00::/64'}]}}";
    let addresses =
        |stack: &Stack| stack.services[0].spec.task.as_ref().unwrap().networks[0].addresses.clone();

    let replaced = convert(file).unwrap();
    assert_eq!(addresses(&replaced), ["172.18.0.42"]);
    assert!(replaced.warnings[0].contains("gets fd00::2a instead of fd00::42"));

    let fitting = convert(&file.replace("::42", "::2a")).unwrap();
    assert_eq!(addresses(&fitting), ["172.18.0.42", "fd00::2a"]);
    assert_eq!(fitting.warnings, [""; 0]);
}

#[test]
fn warnings_of_one_kind_share_a_line() {
    let file = "
services:
  a: {image: a, volumes: ['./a.conf:/a', './x:/x:ro', '/srv/a:/s:ro,z']}
  b: {image: b, volumes: ['./a.conf:/a', './b.conf:/b', './y:/y:ro', '/srv/b:/s:ro,Z']}";

    let warnings = convert(file).unwrap().warnings;

    let subjects: Vec<_> = warnings.iter().map(|line| line.split_once(": ").unwrap().0).collect();
    assert_eq!(subjects, ["./a.conf, ./b.conf", "./x, ./y", "mounts with :z or :Z"]);
}

#[test]
fn a_router_is_told_which_interface_leads_outside() {
    let file = "services: {vpn: {image: a, sysctls: [net.ipv4.ip_forward=1]}}";
    let on_bridge = file.replace("image: a", "image: a, network_mode: bridge");

    assert!(convert(file).unwrap().warnings[0].contains("masquerades on eth0"));
    assert!(!convert(&on_bridge).unwrap().warnings.concat().contains("eth0"));
}
