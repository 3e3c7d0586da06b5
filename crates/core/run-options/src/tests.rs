//! Tests of parsing run options and matching them against nodes.

use types::entropy::SeededEntropy;
use types::node::NodeDescription;
use types::{Entropy, GenericResource, Labels};

use super::*;

fn read(flag: &str, text: &str) -> Result<RunOptions, InvalidOption> {
    let labels = Labels::from([(label(flag), text.to_owned()), ("z".into(), "1".into())]);
    RunOptions::read(&labels).map(Option::unwrap)
}

fn texts(items: &[&str]) -> Vec<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

fn node(allowed: &[Permission], gpus: &[&str], cdi: Option<&[&str]>) -> NodeDescription {
    let offer = Offer { allowed: allowed.iter().copied().collect(), gpus: texts(gpus) };
    let engine = EngineFacts { runtimes: texts(&["runc"]), cdi_devices: cdi.map(texts) };
    let mut node = NodeDescription::default();
    offer.describe(engine, &mut node);
    node
}

fn names<'a>(gpus: impl Iterator<Item = &'a GenericResource>) -> String {
    let names = gpus.map(|gpu| match gpu {
        GenericResource::Named { value, .. } => value.as_str(),
        GenericResource::Discrete { .. } => "?",
    });
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn each_option_that_reaches_into_the_node_needs_its_permission() {
    for (flag, text, needed) in [
        ("privileged", "true", "privileged"),
        ("privileged", "false", ""),
        ("device", "/dev/fuse", "devices"),
        ("device", "vendor.com/card=0", "devices"),
        ("device-cgroup-rule", "c 189:* rmw", "devices"),
        ("gpus", "1", "devices"),
        ("pid", "host", "host-namespaces"),
        ("ipc", "host", "host-namespaces"),
        ("uts", "host", "host-namespaces"),
        ("userns", "host", "host-namespaces"),
        ("cgroupns", "host", "host-namespaces"),
        ("ipc", "private", ""),
        ("security-opt", "no-new-privileges\nseccomp:builtin", ""),
        ("security-opt", "no-new-privileges:false", "unconfined"),
        ("security-opt", "seccomp=builtin\r\nlabel:disable", "unconfined"),
        ("security-opt", r#"seccomp={"a":1}"#, "unconfined"),
        ("security-opt", "apparmor=own", "unconfined"),
        ("security-opt", "label=type:spc_t", "unconfined"),
        ("security-opt", "systempaths=unconfined", "unconfined"),
        ("shm-size", "1024", ""),
    ] {
        let options = read(flag, text).unwrap();
        let expected = format!("this node runs swarmd without --allow {needed}");
        let refusal = Offer::default().check(&options).err();
        assert_eq!(refusal, (!needed.is_empty()).then_some(expected), "{text}");
        let allowed: Vec<Permission> = needed.parse().into_iter().collect();
        let needs = RunRequirements::from(&options);
        assert_eq!(needs.refused(&node(&allowed, &[], None)), None);
        assert_eq!(needs.refused(&node(&[], &[], None)).is_none(), needed.is_empty());
    }
}

#[test]
fn rejects_invalid_options_by_label() {
    for (flag, text) in [
        ("priviliged", "true"),
        ("privileged", "yes"),
        ("device", "dev/fuse"),
        ("device", "/dev/a:/dev/b:rx"),
        ("device", "/dev/a:/dev/b:r:w"),
        ("device-cgroup-rule", "x 1:1 r"),
        ("gpus", "0"),
        ("gpus", "2,device=0"),
        ("gpus", "options=a"),
        ("pid", "container:db"),
        ("security-opt", "seccomp=profile.json"),
        ("security-opt", "label=colour:red"),
        ("shm-size", "1g"),
        ("cpuset-cpus", "0-"),
        ("platform", "linux//v7"),
        ("runtime", "/bin/sh"),
    ] {
        assert_eq!(read(flag, text).unwrap_err().key, label(flag), "{text}");
    }
    let others = Labels::from([("swarmd.runner".to_owned(), "1".to_owned())]);
    assert_eq!(RunOptions::read(&others), Ok(None));
}

#[test]
fn a_gpu_that_cdi_lists_under_several_names_is_offered_once_and_only_with_consent() {
    let cdi = [
        "a.com/gpu=0",
        "a.com/gpu=0:1",
        "a.com/gpu=GPU-1f",
        "a.com/gpu=all",
        "a.com/nic=0",
        "b.com/gpu=card0",
    ];
    let offered = |allowed: &[Permission], gpus: &[&str]| {
        names(node(allowed, gpus, Some(&cdi)).resources.generic.iter())
    };
    assert_eq!(offered(&Permission::ALL, &[]), "a.com/gpu=0 b.com/gpu=card0");
    assert_eq!(offered(&Permission::ALL, &["1", "1"]), "1");
    assert_eq!(offered(&[], &[]), "");
}

#[test]
fn gpu_requests_match_by_driver_and_name() {
    let gpus = ["amd.com/gpu=0", "nvidia.com/gpu=1", "nvidia.com/gpu=2"];
    let has = node(&Permission::ALL, &gpus, None).resources.generic;
    for (text, wanted, candidates) in [
        ("all", 3, &gpus[..]),
        ("capabilities=compute,utility", 1, &gpus[..]),
        ("driver=nvidia,all", 2, &gpus[1..]),
        ("driver=intel,count=all", 1, &[]),
        (r#""device=1,2",capabilities=gpu"#, 2, &gpus[1..]),
        ("device=amd.com/gpu=0,7", 2, &gpus[..1]),
    ] {
        let request: Gpus = text.parse().unwrap();
        assert_eq!(names(has.iter().filter(|gpu| request.includes(gpu))), candidates.join(" "));
        assert_eq!(request.wanted(&has), wanted, "{text}");
    }
}

#[test]
fn a_node_must_have_the_runtime_and_the_devices() {
    let lacking =
        |flag, text, node| RunRequirements::from(&read(flag, text).unwrap()).lacking(node);
    let (old, unlisted) = (NodeDescription::default(), node(&[], &[], None));
    let new = node(&[], &[], Some(&["a.com/nic=0"]));
    assert!(lacking("shm-size", "1", &old).is_some());
    assert_eq!(lacking("runtime", "runc", &new), None);
    assert_eq!(lacking("runtime", "runsc", &new).unwrap(), "has no runtime runsc");
    assert_eq!(lacking("gpus", "1", &new).unwrap(), "has no GPU");
    assert_eq!(lacking("device", "a.com/nic=0", &new), None);
    assert!(lacking("device", "a.com/nic=1", &new).is_some());
    assert_eq!(lacking("device", "a.com/nic=1", &unlisted), None);
}

/// Clients store the text that they checked, and write canonical forms that nodes read again.
#[test]
fn generated_values_never_panic_and_canonical_forms_are_stable() {
    const PIECES: [&str; 16] = [
        "/",
        ":",
        "=",
        ",",
        "\"",
        "é",
        " ",
        "0",
        "all",
        "r",
        "label",
        "type",
        "device",
        "linux",
        "apparmor",
        "a.com/gpu=",
    ];
    let mut entropy = SeededEntropy::new(32);
    let mut accepted = 0;
    for _ in 0..20_000 {
        let bytes = entropy.next_u64().to_le_bytes();
        let pieces = bytes[1..].iter().take(usize::from(bytes[0] % 6));
        let text: String = pieces.map(|byte| PIECES[usize::from(byte % 16)]).collect();
        for flag in ["device", "device-cgroup-rule", "gpus", "cpuset-cpus"] {
            accepted += usize::from(read(flag, &text).is_ok());
        }
        if let Ok(option) = security_option(&text) {
            assert_eq!(security_option(&option), Ok(option.clone()));
        }
        if let Ok(platform) = text.parse::<Platform>() {
            assert_eq!(platform.to_string().parse(), Ok(platform));
        }
    }
    assert!(accepted > 1000);
}
