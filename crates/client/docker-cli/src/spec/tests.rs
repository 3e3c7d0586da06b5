//! Table-driven tests of the spec fields that each flag sets.

use clap::Parser;
use wire::api::container_spec::Isolation;
use wire::api::restart_policy::RestartCondition;
use wire::api::service_spec::Mode;
use wire::api::task_spec::Runtime;
use wire::api::update_config::{FailureAction, UpdateOrder};
use wire::api::{ContainerSpec, ServiceSpec, TaskSpec};

use super::args::SpecArgs;
use super::build::{self, Changes, New};
use super::error::{Result, SpecError};
use crate::flags::lists::{CreateLists, UpdateLists};
use crate::flags::policy::Policies;
use crate::parse::reference::Ids;

#[derive(Parser)]
struct CreateLine {
    #[command(flatten)]
    spec: SpecArgs,
    #[command(flatten)]
    lists: CreateLists,
    #[command(flatten)]
    policies: Policies,
}

#[derive(Parser)]
struct UpdateLine {
    #[command(flatten)]
    spec: SpecArgs,
    #[command(flatten)]
    lists: UpdateLists,
    #[command(flatten)]
    policies: Policies,
}

fn ids() -> Ids {
    let pair = |name: &str| [(name.to_owned(), format!("id-of-{name}"))].into();
    Ids { secrets: pair("key"), configs: pair("conf"), networks: pair("front") }
}

fn create_mode(mode: &str, flags: &str) -> Result<ServiceSpec> {
    let words = crate::parse::words::split(flags).unwrap();
    let line = CreateLine::parse_from(["x".to_owned()].into_iter().chain(words));
    let new = New { name: "web", mode, image: "nginx", args: &["sh".to_owned()] };
    let ids = ids();
    let changes =
        Changes { spec: &line.spec, policies: &line.policies, edits: &line.lists.0, ids: &ids };
    build::create(&new, &changes)
}

fn create(flags: &str) -> ServiceSpec {
    create_mode("replicated", flags).unwrap()
}

fn update(spec: &ServiceSpec, flags: &str) -> Result<ServiceSpec> {
    let words = crate::parse::words::split(flags).unwrap();
    let line = UpdateLine::parse_from(["x".to_owned()].into_iter().chain(words));
    let (mut spec, ids) = (spec.clone(), ids());
    let changes =
        Changes { spec: &line.spec, policies: &line.policies, edits: &line.lists.0, ids: &ids };
    build::update(&mut spec, &changes).map(|()| spec)
}

fn task(spec: &ServiceSpec) -> &TaskSpec {
    spec.task.as_ref().unwrap()
}

fn container(spec: &ServiceSpec) -> &ContainerSpec {
    match &task(spec).runtime {
        Some(Runtime::Container(container)) => container,
        other => panic!("not a container: {other:?}"),
    }
}

#[test]
fn run_options_are_added_replaced_and_removed() {
    let given = |spec: &ServiceSpec| {
        let options = run_options::given(&container(spec).labels);
        options.map(|(flag, text)| format!("{flag} {text}")).collect::<Vec<_>>()
    };
    let spec = create(
        "--privileged --shm-size 1k --device /dev/a:/dev/x --device /dev/b \
         --security-opt label:type:a --security-opt label=user:u --security-opt no-new-privileges",
    );
    assert_eq!(update(&spec, "").unwrap(), spec);
    let flags = "--device-add /dev/c:/dev/x --device-rm /dev/b --security-opt-add label=type:b \
        --security-opt-rm no-new-privileges:true --pid host";
    let changed = update(&spec, flags).unwrap();
    let expected = [
        "device /dev/c:/dev/x",
        "pid host",
        "privileged true",
        "security-opt label=type:b\nlabel=user:u",
        "shm-size 1024",
    ];
    assert_eq!(given(&changed), expected);
    let flags = "--privileged=false --shm-size 0 --pid= --device-rm /dev/x --security-opt-rm label";
    assert_eq!(update(&changed, flags).unwrap(), create(""));
    for flag in ["--gpus=many", "--device-add=fuse", "--pid=service:db", "--pull=daily"] {
        assert!(matches!(update(&spec, flag), Err(SpecError::Flag { .. })), "{flag}");
    }
}

/// Flags of `service create`, and a predicate on the resulting spec.
type Case = (&'static str, fn(&ServiceSpec) -> bool);

fn check(cases: &[Case]) {
    for (flags, holds) in cases {
        let spec = create(flags);
        assert!(holds(&spec), "{flags} gave {spec:#?}");
    }
}

#[test]
fn each_container_flag_sets_its_field() {
    check(&[
        ("", |s| container(s).image == "nginx" && container(s).args == ["sh"]),
        ("--hostname h", |s| container(s).hostname == "h"),
        ("-u 1:2", |s| container(s).user == "1:2"),
        ("-w /srv", |s| container(s).dir == "/srv"),
        ("--entrypoint 'a \"b c\"'", |s| container(s).command == ["a", "b c"]),
        ("-t", |s| container(s).tty),
        ("--tty=false", |s| !container(s).tty),
        ("--init", |s| container(s).init == Some(true)),
        ("--read-only", |s| container(s).read_only),
        ("--stop-signal INT", |s| container(s).stop_signal == "INT"),
        ("--stop-grace-period 1m", |s| container(s).stop_grace_period.unwrap().seconds == 60),
        ("--isolation process", |s| container(s).isolation() == Isolation::Process),
        ("--oom-score-adj=-500", |s| container(s).oom_score_adj == -500),
        ("--limit-pids 9", |s| container(s).pids_limit == 9),
        ("--log-driver x --log-opt a=b", |s| {
            let driver = task(s).log_driver.as_ref().unwrap();
            driver.name == "x" && driver.options["a"] == "b"
        }),
        ("--credential-spec config://conf", |s| container(s).configs[0].config_id == "id-of-conf"),
        ("--health-cmd 'curl x' --health-retries 3", |s| {
            let check = container(s).healthcheck.as_ref().unwrap();
            check.test == ["CMD-SHELL", "curl x"] && check.retries == 3
        }),
        ("--health-exec 'curl \"a b\"'", |s| {
            container(s).healthcheck.as_ref().unwrap().test == ["CMD", "curl", "a b"]
        }),
        ("--no-healthcheck", |s| container(s).healthcheck.as_ref().unwrap().test == ["NONE"]),
    ]);
}

#[test]
fn each_list_flag_sets_its_field() {
    check(&[
        ("-e A=1 --env B=2", |s| container(s).env == ["A=1", "B=2"]),
        ("-l a=b", |s| s.annotations.as_ref().unwrap().labels["a"] == "b"),
        ("--container-label a=b", |s| container(s).labels["a"] == "b"),
        ("--mount type=tmpfs,target=/t", |s| container(s).mounts[0].target == "/t"),
        ("-p 8080:80", |s| s.endpoint.as_ref().unwrap().ports[0].published_port == 8080),
        ("--constraint node.role==worker", |s| {
            task(s).placement.as_ref().unwrap().constraints == ["node.role==worker"]
        }),
        ("--placement-pref spread=node.labels.z", |s| {
            task(s).placement.as_ref().unwrap().preferences.len() == 1
        }),
        ("--generic-resource gpu=1", |s| {
            let reservations = task(s).resources.as_ref().unwrap().reservations.as_ref();
            reservations.unwrap().generic.len() == 1
        }),
        ("--secret key", |s| container(s).secrets[0].secret_id == "id-of-key"),
        ("--config source=conf,target=/c", |s| container(s).configs[0].config_name == "conf"),
        ("--network front", |s| task(s).networks[0].target == "id-of-front"),
        ("--host db:10.0.0.7", |s| container(s).hosts == ["10.0.0.7 db"]),
        ("--dns 1.1.1.1 --dns-search a --dns-option b", |s| {
            let dns = container(s).dns_config.as_ref().unwrap();
            dns.nameservers == ["1.1.1.1"] && dns.search == ["a"] && dns.options == ["b"]
        }),
        ("--group 33", |s| container(s).groups == ["33"]),
        ("--cap-add net_admin", |s| container(s).capability_add == ["CAP_NET_ADMIN"]),
        ("--cap-drop ALL", |s| container(s).capability_drop == ["ALL"]),
        ("--sysctl a.b=1", |s| container(s).sysctls["a.b"] == "1"),
        ("--ulimit nofile=1:2", |s| container(s).ulimits[0].hard == 2),
    ]);
}

#[test]
fn each_policy_flag_sets_its_field() {
    check(&[
        ("", |s| s.update.is_none() && s.rollback.is_none() && task(s).restart.is_none()),
        ("--limit-cpu 0.5 --reserve-memory 64m", |s| {
            let all = task(s).resources.as_ref().unwrap();
            all.limits.as_ref().unwrap().nano_cpus == 500_000_000
                && all.reservations.as_ref().unwrap().memory_bytes == 64 << 20
        }),
        ("--memory-swap=-1", |s| task(s).resources.as_ref().unwrap().swap_bytes == Some(-1)),
        ("--replicas-max-per-node 2", |s| task(s).placement.as_ref().unwrap().max_replicas == 2),
        ("--restart-max-attempts 4", |s| {
            let policy = task(s).restart.as_ref().unwrap();
            policy.max_attempts == 4
                && policy.condition() == RestartCondition::Any
                && policy.delay.unwrap().seconds == 5
        }),
        ("--restart-condition none", |s| {
            task(s).restart.as_ref().unwrap().condition() == RestartCondition::None
        }),
        ("--update-order start-first", |s| {
            let policy = s.update.as_ref().unwrap();
            policy.order() == UpdateOrder::StartFirst && policy.parallelism == 1
        }),
        ("--update-parallelism 0 --update-failure-action rollback", |s| {
            let policy = s.update.as_ref().unwrap();
            policy.parallelism == 0 && policy.failure_action() == FailureAction::Rollback
        }),
        ("--rollback-monitor 20s", |s| s.rollback.as_ref().unwrap().monitor.unwrap().seconds == 20),
        ("--endpoint-mode dnsrr", |s| s.endpoint.as_ref().unwrap().mode == 1),
    ]);
}

#[test]
fn modes_accept_only_their_own_counts() {
    let mode = |mode, flags| create_mode(mode, flags).map(|s| s.mode.unwrap());
    assert!(
        matches!(mode("replicated", "--replicas 3"), Ok(Mode::Replicated(r)) if r.replicas == 3)
    );
    assert!(matches!(mode("global", ""), Ok(Mode::Global(_))));
    let job = mode("replicated-job", "--replicas 5 --max-concurrent 2");
    assert!(matches!(
        job,
        Ok(Mode::ReplicatedJob(j)) if j.total_completions == 5 && j.max_concurrent == 2
    ));
    assert!(matches!(
        mode("replicated-job", "--replicas 5"),
        Ok(Mode::ReplicatedJob(j)) if j.max_concurrent == 5
    ));
    for (name, flags) in [("global", "--replicas 2"), ("replicated", "--max-concurrent 2")] {
        assert!(matches!(mode(name, flags), Err(SpecError::Flag { .. })));
    }
}

#[test]
fn update_adds_replaces_and_removes() {
    let old = create(
        "-e A=1 -e B=2 -l x=1 -p 8080:80 -p 53:53/udp --mount type=tmpfs,target=/t --secret key \
         -p 8443:443 -p 25:25 --constraint a==b --ulimit nofile=1:2 --replicas 4",
    );
    let new = update(
        &old,
        "--env-add A=9 --env-rm B --label-add y=2 --label-rm x --publish-rm 80 \
         --publish-rm published=8443,target=443,mode=host --publish-rm 2525:25 \
         --publish-add 8081:81 --mount-rm /t --secret-rm key --constraint-rm a==b \
         --ulimit-add nofile=5:6",
    )
    .unwrap();
    assert_eq!(container(&new).env, ["A=9"]);
    let labels = &new.annotations.as_ref().unwrap().labels;
    assert_eq!(labels.keys().collect::<Vec<_>>(), ["y"]);
    let ports = &new.endpoint.as_ref().unwrap().ports;
    assert_eq!(ports.iter().map(|p| p.target_port).collect::<Vec<_>>(), [53, 81]);
    assert!(container(&new).mounts.is_empty() && container(&new).secrets.is_empty());
    assert!(task(&new).placement.is_none());
    assert_eq!(container(&new).ulimits[0].soft, 5);
    assert!(matches!(new.mode, Some(Mode::Replicated(r)) if r.replicas == 4));
}

#[test]
fn opposite_capability_flags_cancel_out() {
    let mut spec = create("--cap-add A --cap-drop A --cap-drop ALL");
    for (flags, added, dropped) in [
        ("", &["CAP_A"][..], &["ALL"][..]),
        ("--cap-add ALL --cap-drop a", &[], &[]),
        ("--cap-add ALL", &["ALL"], &[]),
        ("--cap-drop B --cap-drop C", &["ALL"], &["CAP_B", "CAP_C"]),
        ("--cap-add RESET --cap-add b", &[], &["CAP_C"]),
        ("--cap-drop reset --cap-drop D", &[], &["CAP_D"]),
    ] {
        spec = update(&spec, flags).unwrap();
        assert_eq!(container(&spec).capability_add, added, "{flags}");
        assert_eq!(container(&spec).capability_drop, dropped, "{flags}");
    }
}

#[test]
fn log_options_without_a_driver_extend_the_current_driver() {
    let old = create("--log-driver json-file --log-opt max-file=3 --log-opt max-size=1m");
    let new = update(&old, "--log-opt max-size=5m").unwrap();
    let driver = task(&new).log_driver.as_ref().unwrap();
    assert_eq!(driver.name, "json-file");
    assert_eq!(driver.options["max-file"], "3");
    assert_eq!(driver.options["max-size"], "5m");
    for refused in [
        create_mode("replicated", "--log-opt max-size=5m"),
        update(&create(""), "--log-opt max-size=5m"),
    ] {
        let error = refused.unwrap_err();
        assert!(matches!(error, SpecError::Flag { .. }), "{error}");
        assert!(error.to_string().contains("--log-driver"), "{error}");
    }
}

#[test]
fn bare_variable_unsets_the_images_value() {
    let spec = update(&create("-e SWARM_NO_SUCH=1"), "--env-add SWARM_NO_SUCH").unwrap();
    assert_eq!(container(&spec).env, ["SWARM_NO_SUCH"]);
}

#[test]
fn an_update_without_flags_changes_nothing() {
    let old = create("-e A=1 -p 80:80 --update-order start-first --health-cmd x --dns 1.1.1.1");
    assert_eq!(update(&old, "").unwrap(), old);
}

#[test]
fn a_bad_item_names_its_flag() {
    let error = create_mode("replicated", "--mount type=disk,target=/a").unwrap_err();
    assert!(error.to_string().contains("for --mount: type must be"), "{error}");
    let error = update(&create(""), "--publish-add 80:x").unwrap_err();
    assert!(error.to_string().contains("for --publish-add: a port is"), "{error}");
}

#[test]
fn rejects_duplicate_targets_in_one_command() {
    for (flag, one, other) in [
        ("mount", "source=a,target=/x", "source=b,target=/x"),
        ("secret", "source=key,target=k", "source=key,target=k"),
        ("publish", "8080:80", "8080:81"),
    ] {
        let flags = format!("--{flag} {one} --{flag} {other}");
        let error = create_mode("replicated", &flags).unwrap_err().to_string();
        let expected = format!("invalid value \"{other}\" for --{flag}: one before it");
        assert!(error.starts_with(&expected), "{error}");
    }
    let spec = create("-e A=1 -e A=2");
    let env = &container(&spec).env;
    assert_eq!(*env, ["A=2"], "variables are known to be set again");
}

fn labels(spec: &ServiceSpec) -> Vec<(&str, &str)> {
    let labels = &spec.annotations.as_ref().unwrap().labels;
    let pairs = labels.iter().map(|(k, v)| (k.as_str(), v.as_str()));
    pairs.collect()
}

#[test]
fn options_are_stored_as_labels_and_updated_individually() {
    let spec = create(
        "--strategy binpack --priority 7 --affinity service==db --depends-on db \
         --rebalance auto --update-progress-deadline 90s --label tier=front",
    );
    let expected = [
        ("swarm.affinity", "service==db"),
        ("swarm.depends-on", "db:healthy"),
        ("swarm.priority", "7"),
        ("swarm.rebalance", "auto"),
        ("swarm.strategy", "binpack"),
        ("swarm.update.progress-deadline", "90000ms"),
        ("tier", "front"),
    ];
    assert_eq!(labels(&spec), expected);
    let spec = update(
        &spec,
        "--strategy default --priority 0 --affinity-rm service==db --affinity-add image!=~x \
         --depends-on-rm db --depends-on-add migrate:completed --rebalance manual",
    );
    let expected = [
        ("swarm.affinity", "image!=~x"),
        ("swarm.depends-on", "migrate:completed"),
        ("swarm.update.progress-deadline", "90000ms"),
        ("tier", "front"),
    ];
    assert_eq!(labels(&spec.unwrap()), expected);
}

#[test]
fn sets_changes_and_removes_a_schedule() {
    let flags = "--schedule '*/5 * * * *' --schedule-timezone Europe/Berlin --schedule-history 1";
    let spec = create_mode("replicated-job", flags).unwrap();
    let value = |spec: &ServiceSpec, key: &str| {
        let key = format!("swarm.schedule{key}");
        labels(spec).iter().find(|(k, _)| *k == key).map(|(_, v)| (*v).to_owned())
    };
    assert_eq!(value(&spec, "").as_deref(), Some("*/5 * * * *"));
    assert_eq!(value(&spec, ".time-zone").as_deref(), Some("Europe/Berlin"));
    let spec = update(&spec, "--schedule-concurrency replace --schedule-missed skip").unwrap();
    assert_eq!(value(&spec, "").as_deref(), Some("*/5 * * * *"));
    assert_eq!(value(&spec, ".concurrency").as_deref(), Some("replace"));
    assert_eq!(value(&spec, ".history").as_deref(), Some("1"));
    let spec = update(&spec, "--schedule none").unwrap();
    assert_eq!(labels(&spec), []);
}

#[test]
fn bad_options_are_refused_with_their_flag() {
    for (mode, flags, words) in [
        ("replicated", "--depends-on db:up", ["--depends-on", "healthy, started, completed"]),
        ("replicated", "--depends-on a,b", ["--depends-on", "repeat the flag"]),
        ("replicated", "--affinity ''", ["--affinity", "service==web"]),
        ("replicated", "--schedule '* * * * *'", ["--schedule", "--mode replicated-job"]),
        ("global-job", "--schedule-history 2", ["--schedule-history", "give --schedule too"]),
        ("replicated", "--label swarm.strategy=fair", ["--label", "spread, binpack, random"]),
        ("replicated", "--label swarm.stratgy=spread", ["--label", "no such option"]),
    ] {
        let error = create_mode(mode, flags).unwrap_err();
        assert!(matches!(error, SpecError::Flag { .. }), "{error}");
        let text = error.to_string();
        assert!(words.iter().all(|w| text.contains(w)), "{flags}: {text}");
    }
}

/// If a setting's key were escaped, the cluster would store it as an ordinary label and silently
/// ignore the setting.
#[test]
fn service_setting_keys_are_never_escaped() {
    for setting in types::settings::Carrier::ServiceLabel.settings() {
        let mut labels = [(setting.key.to_owned(), String::new())].into();
        wire::labels::escape(&mut labels);
        assert!(labels.contains_key(setting.key), "{}", setting.key);
    }
}
