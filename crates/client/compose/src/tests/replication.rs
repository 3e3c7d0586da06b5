//! `x-replicated`.

use types::replication::Replication;

use super::places::{load, mounts, refused_keys, stack};
use crate::{ComposeError, Dialect, Options, Stack};

fn in_both_dialects() -> [Options; 2] {
    [Dialect::Compose, Dialect::Stack].map(|dialect| Options {
        dialect,
        name: Some("shop".into()),
        ..Options::default()
    })
}

#[test]
fn every_mount_of_a_replicated_volume_has_the_size_and_one_copy() {
    let file = "
x-copies: per-node
services:
  db: {IMAGE, TWO, volumes: ['data:/data', 'old:/old']}
  dump: {IMAGE, volumes: ['data:/data:ro']}
volumes:
  data: {x-replicated: 1.5 GiB}
  old: {x-replicated: false}
";
    for options in in_both_dialects() {
        let stack = load(file, &options).unwrap();
        let expected = [
            "db:/data copies=one replicated=1536M",
            "db:/old copies=one replicated=false",
            "dump:/data copies=one replicated=1536M",
        ];
        assert_eq!(mounts(&stack), expected);
        assert_eq!(stack.warnings, [""; 0]);
    }
}

#[test]
fn volumes_that_services_connect_name_each_other() {
    let file = "
services:
  s1: {IMAGE, volumes: ['a:/a', 'plain:/plain', 'cache:/cache']}
  s2: {IMAGE, volumes: ['plain:/plain', 'b:/b']}
  s3: {IMAGE, network_mode: 'service:s2', volumes: ['c:/c']}
  s4: {IMAGE, volumes: ['d:/d', 'cache:/cache']}
volumes:
  a: {x-replicated: 1G}
  b: {x-replicated: 1G}
  c: {x-replicated: 1G}
  d: {x-replicated: 1G}
  plain:
  cache: {x-copies: per-node}
";
    let mut lines = mounts(&stack(file));
    lines.retain(|line| line.contains("replicated"));
    let expected = [
        "s1:/a copies=one replicated=1G replicated-with=shop_b,shop_c",
        "s2:/b copies=one replicated=1G replicated-with=shop_a,shop_c",
        "s3:/c copies=one replicated=1G replicated-with=shop_a,shop_b",
        "s4:/d copies=one replicated=1G",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn a_refusal_names_its_cause() {
    let path = "driver_opts: {type: none, o: bind, device: /srv/a}";
    let long = |keys: &str| format!("volumes: [{{type: volume, source: v, target: /v, {keys}}}]");
    let (plain, size) = ("volumes: ['v:/v']", "x-replicated: 1G");
    let bind = "volumes: [{type: bind, source: /srv/a, target: /v, x-replicated: 1G}]";
    let with = |keys: &str| format!("{size}, {keys}");
    #[rustfmt::skip]
    let cases: [(String, String, &str); 17] = [
        (plain.into(), "x-replicated: auto".into(), "expected true, false, or a size"),
        (plain.into(), "x-replicated: ".into(), "expected true, false, or a size"),
        (plain.into(), "x-replicated: '${UNSET}'".into(), "expected true, false, or a size"),
        (plain.into(), "x-replicated: 20".into(), "at least 64M"),
        (plain.into(), "x-replicated: {size: 1G}".into(), "expected a single value"),
        (plain.into(), with(path), "it is a host path"),
        (plain.into(), with("driver: rexray"), "a driver or driver options"),
        (plain.into(), with("driver_opts: {type: nfs}"), "a driver or driver options"),
        (plain.into(), with("external: true"), "it is external"),
        (plain.into(), with("x-pin: false"), "x-pin is false"),
        (plain.into(), with("x-copies: shared"), "x-copies is not one"),
        (long("x-pin: false"), size.into(), "x-pin is false"),
        (long("x-copies: per-node"), size.into(), "x-copies is not one"),
        (long(size), "x-replicated: false".into(), "its mount has a different value"),
        (bind.into(), String::new(), "/srv/a has x-replicated, but it is a host path"),
        (format!("GLOBAL, {plain}"), size.into(), "a global service mounts it"),
        ("volumes: ['v:/v', 'w:/w']".into(), with("name: w"), "the same name"),
    ];
    for (service, volume, cause) in cases {
        let file = format!(
            "services: {{db: {{IMAGE, {service}}}}}\nvolumes: {{v: {{{volume}}}, w: {{name: w}}}}"
        );
        for options in in_both_dialects() {
            let Err(ComposeError::Invalid(problem)) = load(&file, &options) else {
                panic!("accepted: {file}");
            };
            assert!(problem.why.contains(cause), "{file}: {problem}");
        }
    }
}

const DATABASE: &str = "
services: {db: {IMAGE, volumes: ['a:/a', 'b:/b']}}
volumes: {a: {x-replicated: 1G}, b: {x-replicated: 2G}}
";

#[test]
fn a_volume_that_has_lost_its_key_keeps_its_labels() {
    for options in in_both_dialects() {
        let before = load(DATABASE, &options).unwrap();
        let mut after = load(&DATABASE.replace("x-replicated: 2G", ""), &options).unwrap();
        assert!(!after.keep_replicated("shop_a", Replication::Size(5 << 30)));
        assert!(after.keep_replicated("shop_b", Replication::Size(2 << 30)));
        after.place(&[]).unwrap();
        assert_eq!(after.services[0].spec, before.services[0].spec);
    }
}

#[test]
fn a_misspelled_or_misplaced_key_is_refused() {
    let file = "
services: {db: {IMAGE, x-replicated: 1G, volumes: ['a:/a', 'b:/b']}}
volumes: {a: {x-replication: 1G}, b: {x-replicate: 1G}}
";
    let expected = [
        "services.db.x-replicated: the key has no effect here; it belongs on a volume or a mount, \
         or at the top level",
        "volumes.a.x-replication: unknown key; did you mean x-replicated?",
        "volumes.b.x-replicate: unknown key; did you mean x-replicated?",
    ];
    assert_eq!(refused_keys(load(file, &Options::default())), expected);
}

/// Describes the service labels that stand for the top-level key.
fn coverage(stack: &Stack) -> Vec<String> {
    let mut lines = Vec::new();
    for service in &stack.services {
        let name = service.name.trim_start_matches("shop_");
        let labels = stack.coverage_labels(service).into_iter();
        lines.extend(labels.map(|(key, value)| format!("{name} {key}={value}")));
    }
    lines.sort();
    lines
}

const SHOP: &str = "
services:
  db: {IMAGE, volumes: ['db:/db', '/anonymous']}
  web: {IMAGE, TWO, volumes: ['./uploads:/uploads']}
  cache: {IMAGE}
  proxy: {IMAGE, TWO}
volumes: {db: }
";

#[test]
fn the_top_level_key_covers_named_volumes_project_directories_and_images() {
    let stack = stack(&format!("x-replicated: true{SHOP}"));

    let expected = [
        "db:/anonymous copies=one replicated=true replicated-with=shop_db",
        "db:/db copies=one replicated=true",
        "web:/uploads copies=one replicated=true",
    ];
    assert_eq!(mounts(&stack), expected);
    let labelled = ["cache", "db", "web"].map(|name| format!("{name} swarmctl.replicated=true"));
    assert_eq!(coverage(&stack), labelled);
    assert_eq!(stack.warnings, [""; 0]);
    assert!(stack.check_coverage().is_ok());
}

#[test]
fn any_other_top_level_value_changes_nothing() {
    let without = stack(SHOP);
    for (value, warns) in
        [("false", false), ("'${UNSET:-false}'", false), ("{a: b}", false), ("20G", true)]
    {
        let stack = stack(&format!("x-replicated: {value}{SHOP}"));

        assert_eq!((mounts(&stack), coverage(&stack)), (mounts(&without), vec![]), "{value}");
        assert_eq!(stack.warnings.concat().contains("is not applied"), warns, "{value}");
    }
}

#[test]
fn a_postponed_key_leaves_the_mounts_as_they_are_without_it() {
    let mut postponed = stack(&format!("x-replicated: true{SHOP}"));

    postponed.postpone_replication().unwrap();

    assert_eq!(mounts(&postponed), mounts(&stack(SHOP)));
    assert!(coverage(&postponed).contains(&"web swarmctl.replicated=postponed".to_owned()));
    assert!(postponed.check_coverage().is_ok());
}

#[test]
fn removing_the_top_level_key_replaces_no_task() {
    let file = "\nservices: {db: {IMAGE, volumes: ['a:/a', 'b:/b']}}\nvolumes: {a: , b: }";
    let before = stack(&format!("x-replicated: true{file}"));
    let mut after = stack(&format!("x-replicated: false{file}"));

    for volume in ["shop_a", "shop_b"] {
        assert!(after.keep_replicated(volume, Replication::Auto));
    }
    after.place(&[]).unwrap();

    assert_eq!(after.services[0].spec, before.services[0].spec);
}

#[test]
fn the_top_level_key_leaves_out_what_has_a_key_or_no_single_copy() {
    let file = "
x-replicated: true
services:
  a: {IMAGE, volumes: ['sized:/sized', 'off:/off', 'cache:/cache', 'nfs:/nfs', 'read:/read:ro']}
  b: {IMAGE, volumes: [{type: bind, source: ./data, target: /tmp, x-replicated: false}]}
  c: {IMAGE, volumes: ['outside:/outside', 'confirmed:/confirmed']}
  d: {IMAGE, GLOBAL, volumes: ['logs:/logs', '/srv/agent:/agent']}
volumes:
  sized: {x-replicated: 1G}
  off: {x-replicated: false}
  cache: {x-copies: per-node}
  nfs: {driver_opts: {type: nfs}, x-replicated: false}
  read:
  outside: {external: true}
  confirmed: {external: true, x-replicated: false}
  logs:
";
    let stack = stack(file);

    let mut labelled = mounts(&stack);
    labelled.retain(|line| line.contains("replicated"));
    let expected = [
        "a:/off copies=one replicated=false",
        "a:/sized copies=one replicated=1G",
        "b:/tmp copies=one replicated=false",
    ];
    assert_eq!(labelled, expected);
    assert!(mounts(&stack).contains(&"a:/nfs".to_owned()), "an exclusion pins nothing");
    assert!(coverage(&stack).contains(&"c swarmctl.replicated-except=confirmed".to_owned()));
    let [warning] = &stack.warnings[..] else { panic!("{:?}", stack.warnings) };
    assert!(warning.contains("does not cover volume outside, because it is external"), "{warning}");
    assert!(stack.check_coverage().is_ok());
}

#[test]
fn a_writable_host_path_is_refused_by_name_unless_it_is_excluded() {
    let check = |keys: &str| {
        let mount = format!("{{type: bind, source: /srv/photos, target: /photos, {keys}}}");
        let file = format!("x-replicated: true\nservices: {{web: {{IMAGE, volumes: [{mount}]}}}}");
        stack(&file).check_coverage().map_err(|error| error.to_string())
    };

    assert!(check("").unwrap_err().contains("cannot cover the host path /srv/photos"));
    for keys in ["x-replicated: false", "read_only: true", "x-copies: per-node"] {
        assert_eq!(check(keys), Ok(()), "{keys}");
    }
}

#[test]
fn a_mount_names_no_more_companions_than_show_that_the_limit_is_exceeded() {
    let names: Vec<_> = (0..100).map(|number| format!("v{number}")).collect();
    let listed =
        |form: fn(&String) -> String| names.iter().map(form).collect::<Vec<_>>().join(", ");
    let file = format!(
        "x-replicated: true\nservices: {{db: {{IMAGE, volumes: [{}]}}}}\nvolumes: {{{}}}",
        listed(|name| format!("'{name}:/{name}'")),
        listed(|name| format!("{name}: {{}}")),
    );

    for mount in mounts(&stack(&file)) {
        assert_eq!(mount.matches("shop_v").count(), types::replication::VOLUMES_MAX, "{mount}");
    }
}
