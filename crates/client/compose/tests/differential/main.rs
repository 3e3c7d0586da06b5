//! Compares the loader with Docker's own programs on generated input.
//!
//! Docker Compose 5 is `docker-compose-5` from `.ci/tools`, or what `DOCKER_COMPOSE` names.
//! `docker` (25 or later) must be in the path. Neither needs an engine. `DIFFERENTIAL_SEED` sets
//! the first seed, and `DIFFERENTIAL_CASES` the number of cases.

#![cfg(test)]

mod generate;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use compose::{Dialect, Host, Options, Project, Stack};
use serde_json::{Value, json};
use wire::api::task_spec::Runtime;
use yaml_rust2::YamlLoader;

use self::generate::{Case, Generator};

const VARIABLES: [(&str, &str); 4] =
    [("SET", "value"), ("EMPTY", ""), ("TRICKY", "a $SET 'b' #c"), ("HOME", "/home/me")];

/// What a program read, or why it refused the files.
type Reading = Result<Value, String>;

fn run(program: &str, args: &[&str], dir: &Path) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(args).current_dir(dir).env_clear().envs(VARIABLES);
    command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command
        .env("DOCKER_CONFIG", dir)
        .env("DOCKER_HOST", format!("unix://{}/none.sock", dir.display()));
    let output = command.output().unwrap_or_else(|error| panic!("cannot run {program}: {error}"));
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

fn host(dir: &Path) -> Host {
    Host::new(dir, VARIABLES.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

/// Runs generated cases through both readers. They must agree, also on what they refuse.
fn compare(generate: fn(&mut Generator) -> Case, read: impl Fn(&Path) -> (Reading, Reading)) {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (first, count) = (number("DIFFERENTIAL_SEED", 0), number("DIFFERENTIAL_CASES", 100));
    let (mut accepted, mut failures) = (0, Vec::new());
    for seed in first..first + count {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().canonicalize().unwrap().join("shop");
        let case = generate(&mut Generator::new(seed));
        for (name, text) in &case {
            std::fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
            std::fs::write(dir.join(name), text).unwrap();
        }
        let difference = match read(&dir) {
            (Ok(ours), Ok(theirs)) => {
                accepted += 1;
                difference("", &ours, &theirs)
            }
            (Err(_), Err(_)) => None,
            (Err(why), _) => Some(format!("only we refuse: {why}")),
            (_, Err(why)) => Some(format!("only Docker refuses: {why}")),
        };
        failures
            .extend(difference.map(|difference| format!("seed {seed}: {difference}\n{case:?}")));
    }
    assert!(failures.is_empty(), "{} of {count} differ:\n{}", failures.len(), failures.join("\n"));
    assert!(accepted * 2 >= count, "only {accepted} of {count} cases are valid");
}

fn difference(path: &str, ours: &Value, theirs: &Value) -> Option<String> {
    match (ours, theirs) {
        (Value::Object(one), Value::Object(other)) if one.len() == other.len() => {
            let mut keys = one.keys().chain(other.keys());
            keys.find_map(|key| difference(&format!("{path}.{key}"), &ours[key], &theirs[key]))
        }
        _ => (ours != theirs).then(|| format!("{path}: we have {ours}, Docker has {theirs}")),
    }
}

/// Removes differences in output that do not affect the meaning.
fn normalized(key: &str, value: Value) -> Value {
    let is_default = |key: &str, value: &Value| match key {
        "create_host_path" => *value == true,
        "read_only" => *value == false,
        // Docker adds it to every port. Here it opens a port on all nodes, so it is never implied.
        "mode" => *value == "ingress",
        "bind" | "volume" | "ipam" | "command" | "entrypoint" | "environment" | "labels"
        | "ports" | "volumes" | "dns" | "cap_add" => {
            [json!(null), json!({}), json!([])].contains(value)
        }
        _ => false,
    };
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(key, value)| (normalized(&key, value), key));
            fields.filter(|(value, key)| !is_default(key, value)).map(|(v, key)| (key, v)).collect()
        }
        Value::Array(mut items) => {
            if key == "extra_hosts" {
                items.sort_by_key(Value::to_string);
            }
            items.into_iter().map(|item| normalized("", item)).collect()
        }
        value => value,
    }
}

fn with_compose(generate: fn(&mut Generator) -> Case) {
    let program = std::env::var("DOCKER_COMPOSE").unwrap_or_else(|_| "docker-compose-5".into());
    compare(generate, |dir| {
        let ours = Project::load(&host(dir), &Options::default()).map_err(|e| e.to_string());
        let theirs = run(&program, &["config", "--format", "json"], dir);
        (
            ours.map(|project| normalized("", project.rendered())),
            theirs.map(|text| normalized("", serde_json::from_str(&text).unwrap())),
        )
    });
}

/// Compares the environment of service `a`.
fn with_stack(generate: fn(&mut Generator) -> Case) {
    compare(generate, |dir| {
        let names =
            ["compose.yaml", "second.yaml"].into_iter().filter(|name| dir.join(name).exists());
        let names: Vec<_> = names.collect();
        let options = Options {
            dialect: Dialect::Stack,
            files: names.iter().map(Into::into).collect(),
            ..Options::default()
        };
        let ours = Project::load(&host(dir), &options).and_then(|p| Stack::of(&p, &host(dir)));
        let ours = ours.map_err(|error| error.to_string()).map(|stack| {
            let task = stack.services[0].spec.task.clone().unwrap();
            let Some(Runtime::Container(container)) = task.runtime else {
                panic!("the service has no container");
            };
            let pairs = container.env.iter().filter_map(|line| line.split_once('='));
            json!(pairs.collect::<BTreeMap<_, _>>())
        });
        let theirs = run("docker", &["stack", "config", "-c", &names.join(",")], dir).map(|text| {
            let printed = YamlLoader::load_from_str(&text).unwrap();
            let variables =
                printed[0]["services"]["a"]["environment"].as_hash().into_iter().flatten();
            let pairs = variables.filter_map(|(name, value)| name.as_str().zip(value.as_str()));
            json!(pairs.collect::<BTreeMap<_, _>>())
        });
        (ours, theirs)
    });
}

#[test]
#[ignore = "soak: needs Docker Compose"]
fn interpolation_equals_that_of_compose() {
    with_compose(Generator::compose_interpolation);
}

#[test]
#[ignore = "soak: needs Docker Compose"]
fn env_files_equal_those_of_compose() {
    with_compose(Generator::compose_env_files);
}

#[test]
#[ignore = "soak: needs Docker Compose"]
fn yaml_and_commands_equal_those_of_compose() {
    with_compose(Generator::compose_yaml);
}

#[test]
#[ignore = "soak: needs Docker Compose"]
fn merging_extends_and_include_equal_those_of_compose() {
    with_compose(Generator::compose_merging);
}

#[test]
#[ignore = "soak: needs the docker command"]
fn interpolation_equals_that_of_docker_stack() {
    with_stack(Generator::stack_interpolation);
}

#[test]
#[ignore = "soak: needs the docker command"]
fn yaml_env_files_and_merging_equal_those_of_docker_stack() {
    with_stack(Generator::stack_files);
}
