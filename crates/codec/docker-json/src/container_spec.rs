//! The fields of a container in Docker's JSON: one row each, for both directions.

use serde_json::Value;
use wire::api::ContainerSpec;
use wire::api::container_spec::Isolation;

use crate::read::{FromJson, Json, Result};
use crate::show::container::{config, dns, health, mount, privileges as security, secret, ulimit};
use crate::show::{Fields, each, nanos, texts};

/// Generates the parser and the renderer of a container spec. Each row lists a field, its JSON key,
/// the [`Json`] method that parses it and the [`Fields`] method that renders it. A field without a
/// row causes a compile error.
macro_rules! fields {
    ($($field:ident $key:literal: $read:ident($($with:expr),*), $show:ident($shown:expr);)+) => {
        impl FromJson for ContainerSpec {
            fn from_json(json: &Json<'_>) -> Result<Self> {
                Ok(Self {
                    $($field: json.$read($key $(, $with)*)?,)+
                    // Docker sends these in `Resources` and in the `X-Registry-Auth` header.
                    pids_limit: 0,
                    pull_options: None,
                })
            }
        }

        pub(crate) fn show(spec: &ContainerSpec) -> Value {
            $(let $field = &spec.$field;)+
            Fields::default()$(.$show($key, $shown))+.done()
        }
    };
}

fields! {
    image "Image": get(), with(image.as_str());
    labels "Labels": get(), unless_empty(texts(labels));
    command "Command": get(), unless_empty(command.clone());
    args "Args": get(), unless_empty(args.clone());
    hostname "Hostname": get(), unless_empty(hostname.as_str());
    env "Env": get(), unless_empty(env.clone());
    dir "Dir": get(), unless_empty(dir.as_str());
    user "User": get(), unless_empty(user.as_str());
    groups "Groups": get(), unless_empty(groups.clone());
    privileges "Privileges": nonempty(), maybe(privileges.as_ref().map(security));
    tty "TTY": get(), unless_empty(*tty);
    open_stdin "OpenStdin": get(), unless_empty(*open_stdin);
    read_only "ReadOnly": get(), unless_empty(*read_only);
    mounts "Mounts": get(), unless_empty(each(mounts, mount));
    stop_signal "StopSignal": get(), unless_empty(stop_signal.as_str());
    stop_grace_period "StopGracePeriod": get(), maybe(nanos(stop_grace_period.as_ref()));
    healthcheck "Healthcheck": nonempty(), maybe(healthcheck.as_ref().map(health));
    hosts "Hosts": get(), unless_empty(hosts.clone());
    dns_config "DNSConfig": nonempty(), maybe(dns_config.as_ref().map(dns));
    secrets "Secrets": get(), unless_empty(each(secrets, secret));
    configs "Configs": get(), unless_empty(each(configs, config));
    isolation "Isolation": enum_value(Isolation::Default, |i| isolation_name(*i)),
        with(isolated(*isolation));
    init "Init": get(), maybe(init.map(Value::from));
    sysctls "Sysctls": get(), unless_empty(texts(sysctls));
    capability_add "CapabilityAdd": get(), unless_empty(capability_add.clone());
    capability_drop "CapabilityDrop": get(), unless_empty(capability_drop.clone());
    ulimits "Ulimits": get(), unless_empty(each(ulimits, ulimit));
    oom_score_adj "OomScoreAdj": get(), unless_empty(*oom_score_adj);
}

fn isolation_name(isolation: Isolation) -> &'static str {
    isolation.as_str_name().trim_start_matches("ISOLATION_")
}

fn isolated(number: i32) -> String {
    isolation_name(Isolation::try_from(number).unwrap_or_default()).to_lowercase()
}
