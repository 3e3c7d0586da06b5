//! The settings that would give a deployer access to a node or to another stack.

use types::container::{Mount, MountKind, Privileges, Seccomp, TmpfsOptions, Ulimit};
use types::naming::STACK_LABEL;
use types::network::NetworkAttachmentConfig;
use types::service::{EndpointSpec, PortConfig};
use types::{Driver, Labels};

use super::*;

fn labels(key: &str) -> Labels {
    [(key.to_owned(), "1".to_owned())].into()
}

fn sysctl(key: &str) -> ServiceSpec {
    web().with_container(|container| container.sysctls = labels(key))
}

fn capability(name: &str) -> ServiceSpec {
    web().with_container(|container| container.capability_add.push(name.to_owned()))
}

fn ulimit(name: &str) -> ServiceSpec {
    web().with_container(|c| c.ulimits.push(Ulimit { name: name.to_owned(), soft: 1, hard: 1 }))
}

fn security(edit: fn(&mut Privileges)) -> ServiceSpec {
    web().with_container(|container| edit(container.privileges.get_or_insert_default()))
}

fn log_driver(name: &str, option: &str) -> ServiceSpec {
    let driver = Driver { name: name.to_owned(), options: labels(option) };
    web().with(|spec| spec.task.log_driver = Some(driver))
}

fn tmpfs(source: &str, options: &str) -> ServiceSpec {
    let tmpfs = Some(TmpfsOptions { options: options.to_owned(), ..TmpfsOptions::default() });
    web().with_mount(Mount { kind: MountKind::Tmpfs, tmpfs, ..mounts::bind(source) })
}

fn volume_with_driver(name: &str, options: Labels) -> ServiceSpec {
    let mut mount = mounts::volume("", &[]);
    mount.volume.get_or_insert_default().driver = Some(Driver { name: name.to_owned(), options });
    web().with_mount(mount)
}

fn port(published_port: u32) -> ServiceSpec {
    let ports = vec![PortConfig { published_port, ..PortConfig::default() }];
    web().with(|spec| spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() }))
}

fn attached(target: impl ToString, driver_attachment_opts: Labels) -> ServiceSpec {
    let target = target.to_string();
    let network = NetworkAttachmentConfig { target, driver_attachment_opts, ..Default::default() };
    web().with(|spec| spec.task.networks.push(network))
}

#[test]
fn each_setting_that_reaches_the_node_is_refused_and_its_harmless_neighbor_is_not() {
    let world = two_stacks();
    let run_option = |name, value| web().with_container_label(&format!("swarmd.run.{name}"), value);
    let oom_score = |score| web().with_container(|container| container.oom_score_adj = score);

    for (harmless, refused, cause) in [
        (web(), privileged(web()), "bind mount"),
        (sysctl("net.core.somaxconn"), sysctl("kernel.core_pattern"), "sysctl"),
        (sysctl("net.ipv4.tcp_keepalive_time"), sysctl("net.core.somaxconn..x"), "sysctl"),
        (web(), sysctl("net.core.somaxconn/x"), "sysctl"),
        (capability("cap_chown"), capability("SYS_ADMIN"), "capability"),
        (ulimit("nofile"), ulimit("rtprio"), "ulimit"),
        (oom_score(0), oom_score(-1), "OOM"),
        (log_driver("local", "max-size"), log_driver("syslog", "tag"), "log driver"),
        (web(), log_driver("local", "env"), "log option"),
        (tmpfs("", "exec"), tmpfs("", "dev"), "tmpfs option"),
        (web(), tmpfs("/dev/sda", ""), "with a source"),
        (
            volume_with_driver("local", Labels::new()),
            volume_with_driver("nfs", Labels::new()),
            "driver",
        ),
        (web(), volume_with_driver("", labels("o")), "driver"),
        (run_option("privileged", "false"), run_option("privileged", "true"), "privileged mode"),
        (web(), run_option("runtime", "kata"), "runtime"),
        (
            security(|options| options.seccomp = Some(Seccomp::Default)),
            security(|options| options.seccomp = Some(Seccomp::Unconfined)),
            "seccomp",
        ),
        (
            security(|options| options.apparmor_disabled = Some(false)),
            security(|options| options.apparmor_disabled = Some(true)),
            "AppArmor",
        ),
        (web().with_image("redis"), web().with_image("ab12"), "ID of an image"),
        (web(), web().with_image("sha256:ab12"), "ID of an image"),
    ] {
        assert_eq!(check(&world, &harmless), Ok(()), "beside {cause}");
        assert_refused(check(&world, &refused), cause);
    }
}

#[test]
fn labels_cannot_speak_for_the_cluster_or_for_another_stack() {
    let world = two_stacks();
    assert_eq!(check(&world, &web().with_label("team", "blog")), Ok(()));

    for key in ["swarmd.x", "COM.Docker.swarm.x", "traefik.swarmd.public", "{{.A}}", STACK_LABEL] {
        assert_refused(check(&world, &web().with_label(key, "blog")), "the label");
        assert_refused(check(&world, &web().with_container_label(key, "blog")), "the label");
        let labelled = web().with_mount(mounts::volume("", &[(key, "blog")]));
        assert_refused(check(&world, &labelled), "the label");
    }
}

#[test]
fn a_volume_must_be_the_stacks_own_plain_directory() {
    let mut world = two_stacks();
    world.edit_stack("shop", |stack| stack.owned.volumes.extend(["shop_data".to_owned()]));
    let mounting = |name, labels| web().with_mount(mounts::volume(name, labels));
    let dump_in = |service| [(types::backup::label::SERVICE, service)];
    let (own_dump, other_dump) = (dump_in("shop_web"), dump_in("blog_db"));

    assert_eq!(check(&world, &mounting("shop_data", &own_dump)), Ok(()));
    assert_refused(check(&world, &mounting("shop_data", &other_dump)), "another service");
    assert_refused(check(&world, &mounting("blog_data", &[])), "does not belong");
    assert_refused(check(&world, &mounting("{{.Service.Name}}", &[])), "template");

    world.edit_inventory(1, |inventory| inventory.shared.extend(["shop_data".to_owned()]));
    assert_refused(check(&world, &mounting("shop_data", &[])), "driver options");
}

#[test]
fn a_network_must_be_the_stacks_own_overlay() {
    let mut world = two_stacks();
    let own = world.add_network("shop_default", |_| {});
    let other = world.add_network("blog_default", |_| {});
    let macvlan = Driver { name: "macvlan".to_owned(), options: Labels::new() };
    let lan = world.add_network("shop_lan", |spec| spec.driver = Some(macvlan));
    world.edit_stack("shop", |stack| stack.owned.networks.extend([own, lan]));

    assert_eq!(check(&world, &attached(own, Labels::new())), Ok(()));
    assert_eq!(check(&world, &attached("none", Labels::new())), Ok(()));
    assert_refused(check(&world, &attached(own, labels("x"))), "driver options");
    assert_refused(check(&world, &attached(other, Labels::new())), "does not belong");
    assert_refused(check(&world, &attached("host", Labels::new())), "does not belong");
    assert_refused(check(&world, &attached(lan, Labels::new())), "macvlan");
}

#[test]
fn a_port_needs_a_grant() {
    let mut world = two_stacks();
    world.edit_stack("shop", |stack| stack.ports.extend([8080]));

    assert_eq!(check(&world, &port(8080)), Ok(()));
    assert_refused(check(&world, &port(22)), "stack grant shop --port 22");
    assert_refused(check(&world, &port(0)), "that the cluster chooses");
    assert_eq!(crate::hosts::ports(&port(8080)), [8080].into());
}

#[test]
fn a_cpu_weight_may_stay_above_the_default_but_not_rise() {
    let weighted = |shares| web().with_container_label("swarmd.run.cpu-shares", shares);
    let raise = |old: Option<ServiceSpec>, new| crate::spec::cpu_weight(old.as_ref(), &new);

    assert_eq!(raise(None, weighted("1024")), Ok(()));
    assert_eq!(raise(Some(weighted("2048")), weighted("2048")), Ok(()));
    assert_refused(raise(None, weighted("1025")), "CPU shares");
    assert_refused(raise(Some(weighted("2048")), weighted("2049")), "CPU shares");
}
