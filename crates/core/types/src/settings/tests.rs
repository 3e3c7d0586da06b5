//! Tests of the settings table and of everything that derives from it.

use std::time::Duration;

use super::row::Codec;
use super::*;
use crate::options::{Concurrency, MissedRuns, Rebalance, Rebalancing, Schedule};
use crate::{ClusterOptions, Labels, ServiceId, ServiceOptions, ServiceSpec, Strategy, Timestamp};

fn labels(pairs: &[(&str, &str)]) -> Labels {
    let owned = pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    owned.collect()
}

#[test]
fn service_options_round_trip_and_preserve_user_labels() {
    let options = ServiceOptions {
        routes: [("web".to_owned(), "a.test:80".parse().unwrap())].into(),
        strategy: Some(Strategy::Binpack),
        priority: 70,
        affinities: vec!["service==web".into(), "image!=~/db.*/".into()],
        depends_on: vec!["db".parse().unwrap(), "migrate:completed".parse().unwrap()],
        members: "etcd".parse().ok(),
        anonymous_volumes: "allow-loss".parse().ok(),
        schedule: Some(Schedule {
            time_zone: "Europe/Berlin".into(),
            concurrency: Concurrency::Allow,
            missed: MissedRuns::Skip,
            history: 0,
            ..Schedule::of("*/5 * * * *")
        }),
        rebalance: Rebalance::Auto,
        progress_deadline: Some(Duration::from_secs(90)),
        first_start_deadline: Some(Duration::from_secs(1800)),
        snapshot: Some(false),
        requires_snapshot: true,
        job_deadline: Some(Duration::from_secs(600)),
        canary: 2,
        error_margin: 5,
        autoscale: Some("min=0,max=8,cpu=0.25".parse().unwrap()),
        stopped: Some(crate::options::Stopped { grace_period: Some(Duration::from_secs(2)) }),
    };
    let mut carried = labels(&[("tier", "front"), ("swarmed", "yes")]);
    options.put(&mut carried);
    assert_eq!(ServiceOptions::take(&mut carried), Ok(options));
    assert_eq!(carried, labels(&[("tier", "front"), ("swarmed", "yes")]));
}

#[test]
fn the_default_leaves_no_label() {
    let mut carried = Labels::new();
    ServiceOptions::default().put(&mut carried);
    ClusterOptions::default().put(&mut carried);
    assert_eq!(carried, Labels::new());
}

#[test]
fn label_errors_name_the_key_and_valid_values() {
    let cases = [
        ("swarm.strategy", "fair", "spread, binpack, random"),
        ("swarm.priority", "101", "0 to 100"),
        ("swarm.depends-on", "db:up", "healthy, started, completed"),
        ("swarm.schedule.history", "3", "no such option"),
        ("swarm.update.progress-deadline", "soon", "milliseconds"),
        ("swarm.update.anonymous-volumes", "true", "you can set is allow-loss"),
        ("swarm.stratgy", "spread", "no such option"),
    ];
    for (key, value, words) in cases {
        let error = ServiceOptions::take(&mut labels(&[(key, value)])).unwrap_err();
        assert_eq!(error.key, key);
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[test]
fn cluster_options_round_trip() {
    let options = ClusterOptions {
        strategy: Strategy::Random,
        preemption: true,
        rebalancing: Some(Rebalancing {
            service: ServiceId::from_u128(1 << 127),
            moves_left: 3,
            asked_at: Timestamp::from_secs(5),
        }),
    };
    let mut carried = Labels::new();
    options.put(&mut carried);
    assert_eq!(ClusterOptions::take(&mut carried), Ok(options));
    assert!(ClusterOptions::take(&mut labels(&[("swarm.preemption", "yes")])).is_err());
    assert!(ClusterOptions::take(&mut labels(&[("swarm.rebalancing", "now")])).is_err());
}

fn service(key: &str, value: &str) -> ServiceSpec {
    ServiceSpec {
        options: ServiceOptions::take(&mut labels(&[(key, value)])).unwrap(),
        ..ServiceSpec::default()
    }
}

#[test]
fn released_service_labels_keep_their_format_and_role() {
    for (key, value, is_admin_only) in [
        ("swarm.strategy", "spread", false),
        ("swarm.priority", "1", true),
        ("swarm.affinity", "a==b\nc==d", false),
        ("swarm.depends-on", "a:started,b:healthy", false),
        ("swarm.rebalance", "auto", false),
        ("swarm.update.progress-deadline", "0ms", false),
        ("swarm.route.a", "host=a.test,port=80", false),
        ("swarm.schedule.deadline", "5ms", false),
        ("swarm.update.first-start-deadline", "0ms", false),
        ("swarm.update.snapshot", "false", false),
        ("swarm.update.snapshot-required", "true", false),
        ("swarm.update.anonymous-volumes", "allow-loss", false),
        ("swarm.update.anonymous-volumes", "checked", false),
        ("swarm.update.canary", "1", false),
        ("swarm.update.rollback-on-errors", "5%", false),
        ("swarm.strategy.autoscale", "min=0,max=1", false),
    ] {
        let (spec, mut written) = (service(key, value), Labels::new());
        spec.options.put(&mut written);
        assert_eq!(written, labels(&[(key, value)]));
        assert_eq!(admin_only(&spec).is_some(), is_admin_only, "{key}");
    }
}

#[test]
fn zero_turns_a_setting_off() {
    for (key, value) in [("swarm.priority", "0"), ("swarm.schedule.deadline", "0ms")] {
        assert_eq!(service(key, value), ServiceSpec::default());
    }
}

#[test]
fn deployers_may_not_set_internal_or_unknown_volume_labels() {
    for (key, is_allowed) in [
        ("swarm.volume.pin", true),
        ("swarm.volume.backup.service", true),
        ("swarm.volume.must-exist", false),
        ("swarm.volume.pinned", false),
        ("swarm.strategy", false),
    ] {
        assert_eq!(deployers_may_set(Carrier::VolumeLabel, key), is_allowed, "{key}");
    }
}

#[test]
fn rows_are_unique_and_consistent() {
    for setting in SETTINGS {
        let Setting { key, carrier, .. } = *setting;
        assert_eq!(carrier.settings().filter(|other| other.matches(key)).count(), 1, "{key}");
        let is_consistent = match setting.codec {
            Codec::Service(_) | Codec::Schedule(_) | Codec::Routes => {
                carrier == Carrier::ServiceLabel
            }
            Codec::Cluster(_) => carrier == Carrier::ClusterLabel,
            Codec::Boolean => carrier == Carrier::VolumeLabel,
            Codec::Verbatim => carrier != Carrier::ServiceLabel,
        };
        assert!(is_consistent, "{key}: the codec does not fit the carrier");
    }
}

#[test]
fn label_reference_matches_the_table() {
    let page = include_str!("../../../../../docs/reference/labels.md");
    for (carrier, heading) in [
        (Carrier::ServiceLabel, "Service labels"),
        (Carrier::ContainerLabel, "Run options"),
        (Carrier::VolumeLabel, "Volume labels"),
        (Carrier::ClusterLabel, "Cluster labels"),
    ] {
        let section = page.split("\n## ").find(|text| text.starts_with(heading));
        let rows = section.unwrap().lines();
        let rows: Vec<_> =
            rows.filter_map(|row| row.strip_prefix("| `")?.split_once('`')).collect();
        for setting in carrier.settings() {
            let role = match setting.role {
                Access::Deployer => "deployer",
                Access::ByValue => "depends on the value",
                Access::Admin(_) => "admin",
            };
            let end = format!("| {role} |");
            let is_listed =
                rows.iter().any(|(key, rest)| setting.matches(key) && rest.ends_with(&end));
            assert!(is_listed, "{heading}: {} needs a row that ends with {end}", setting.key);
        }
        assert_eq!(rows.len(), carrier.settings().count(), "{heading}");
    }
}
