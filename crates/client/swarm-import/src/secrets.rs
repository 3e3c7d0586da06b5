//! Reads the values of secrets from tasks that mount them. The values stay in memory.
//!
//! The engine's `cp` shows an empty file in their place, so `cat` is run in the container.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::wait::Wait;
use serde_json::{Value, json};
use wire::swarm::v1::proposed_change::Change;

use crate::ImportArgs;
use crate::plan::{Item, Plan, Verdict};
use crate::source::{Source, Swarm, elements, helper_labels, text};

/// The temporary service that mounts the secrets which no task on the machine has.
const HELPER: &str = "swarmctl-import";

/// The helper's task exits after this many seconds, in case the import is killed.
const HELPER_SECS: &str = "600";

/// How long the helper may take to start, including the pull of its image.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// How long the engine may take to report the exit code after a command's output has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The maximum number of containers to try for one secret.
const LOCATIONS_MAX: usize = 3;

const NOT_ASKED: &str =
    "the swarm does not give out its value; use --secrets, or create it here under this name";
const TEMPLATE: &str = "it is a template, and tasks have only what it expands to; create it here";
const ELSEWHERE: &str = "no task on the machine of --from has it; use --secrets-image";

/// A file in a container.
struct Location {
    container: String,
    path: String,
}

pub(crate) struct Secrets<'a> {
    source: &'a Source,
    swarm: &'a Swarm,
    image: Option<&'a str>,
    /// The locations of each secret, by its ID.
    locations: BTreeMap<String, Vec<Location>>,
}

impl<'a> Secrets<'a> {
    /// Refuses the secrets that cannot be read, and gives the others a placeholder for the dry run.
    pub(crate) async fn locate(
        source: &'a Source,
        swarm: &'a Swarm,
        args: &'a ImportArgs,
        plan: &mut Plan,
    ) -> Result<Self> {
        let image = args.secrets_image.as_deref();
        let is_asked = args.secrets || image.is_some();
        let locations = if is_asked {
            locations(&source.tasks("node", &swarm.node_id).await?)
        } else {
            BTreeMap::new()
        };

        for item in secrets_to_read(plan) {
            let is_template =
                matches!(&item.change, Some(Change::Secret(spec)) if spec.templating.is_some());
            let is_readable = image.is_some() || locations.contains_key(&item.id);
            let value = if is_template {
                Err(TEMPLATE.to_owned())
            } else if is_readable {
                Ok(vec![0])
            } else if is_asked {
                Err(ELSEWHERE.to_owned())
            } else {
                Err(NOT_ASKED.to_owned())
            };
            fill(item, value);
        }

        plan.propagate_refusals();
        Ok(Self { source, swarm, image, locations })
    }

    /// Replaces each placeholder with the value, or refuses the secret.
    pub(crate) async fn read(&self, plan: &mut Plan) {
        let mut rest = Vec::new();
        for item in secrets_to_read(plan) {
            match self.value(self.locations.get(&item.id)).await {
                Err(_) if self.image.is_some() => rest.push(item),
                value => fill(item, value),
            }
        }
        if let Some(image) = self.image {
            for left in &self.swarm.helpers {
                self.remove_helper(text(&left["ID"])).await;
            }
            if !rest.is_empty() {
                self.read_through_helper(image, rest).await;
            }
        }
        plan.propagate_refusals();
    }

    async fn read_through_helper(&self, image: &str, items: Vec<&mut Item>) {
        let spec = helper(image, &self.swarm.node_id, &items);
        let created = self.source.json(Method::POST, "/services/create", &spec);
        let created = created.await.map(|created| text(&created["ID"]).to_owned());
        let found = match &created {
            Ok(id) => self.wait_for_helper(id).await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        for item in items {
            let value = match &found {
                Ok(locations) => self.value(locations.get(&item.id)).await,
                Err(why) => Err(why.clone()),
            };
            fill(item, value);
        }
        if let Ok(id) = created {
            self.remove_helper(&id).await;
        }
    }

    async fn wait_for_helper(&self, service: &str) -> Result<BTreeMap<String, Vec<Location>>> {
        let mut wait = Wait::begin().every(POLL_INTERVAL).at_most(START_TIMEOUT);
        loop {
            let tasks = self.source.tasks("service", service).await?;
            let status = tasks.first().map_or(&Value::Null, |task| &task["Status"]);
            let why = match (text(&status["State"]), text(&status["Err"])) {
                ("running", _) => return Ok(locations(&tasks)),
                ("complete", _) => "it ended at once",
                (_, "") if !wait.is_over() => {
                    wait.pause().await;
                    continue;
                }
                (_, "") => "it did not start in time",
                (_, error) => error,
            };
            return Err(CliError::Failed(format!(
                "the task of --secrets-image does not run: {why}"
            )));
        }
    }

    async fn remove_helper(&self, id: &str) {
        let path = format!("/services/{id}");
        if let Err(error) = self.source.bytes(Method::DELETE, &path, &Value::Null).await {
            out::note(&format!(
                "warning: remove service {HELPER} from the swarm yourself: {error}"
            ));
        }
    }

    async fn value(&self, locations: Option<&Vec<Location>>) -> Result<Vec<u8>, String> {
        let mut why = ELSEWHERE.to_owned();
        for location in locations.into_iter().flatten().take(LOCATIONS_MAX) {
            match self.cat(location).await {
                Ok(value) => return Ok(value),
                Err(error) => why = error.to_string(),
            }
        }
        Err(why)
    }

    async fn cat(&self, Location { container, path }: &Location) -> Result<Vec<u8>> {
        let command = json!({"Cmd": ["cat", path], "User": "0", "AttachStdout": true});
        let create = format!("/containers/{container}/exec");
        let created = self.source.json(Method::POST, &create, &command).await?;
        let exec = format!("/exec/{}", text(&created["Id"]));
        let start = format!("{exec}/start");
        let attached = json!({"Detach": false});
        let frames = self.source.bytes(Method::POST, &start, &attached).await?;
        let mut wait = Wait::begin().every(POLL_INTERVAL).at_most(EXIT_TIMEOUT);
        let code = loop {
            let state = self.source.get(&format!("{exec}/json")).await?;
            if state["Running"] != true || wait.is_over() {
                break state["ExitCode"].as_i64().filter(|_| state["Running"] != true);
            }
            wait.pause().await;
        };
        // The error must not include the output, which may be part of the value.
        stdout(&frames).filter(|_| code == Some(0)).ok_or_else(|| {
            CliError::Failed(format!(
                "`cat {path}` failed in container {container:.12}; --secrets-image names an image \
                 that has `cat`"
            ))
        })
    }
}

/// Returns the secrets to create.
fn secrets_to_read(plan: &mut Plan) -> impl Iterator<Item = &mut Item> {
    plan.items
        .iter_mut()
        .filter(|item| item.is_wanted() && matches!(&item.change, Some(Change::Secret(_))))
}

fn fill(item: &mut Item, value: Result<Vec<u8>, String>) {
    match (value, &mut item.change) {
        (Ok(value), Some(Change::Secret(spec))) => spec.data = value.into(),
        (Ok(_), _) => {}
        (Err(why), _) => item.verdict = Verdict::Refused(why),
    }
}

/// Returns the locations of each secret in the running tasks.
fn locations(tasks: &[Value]) -> BTreeMap<String, Vec<Location>> {
    let mut locations = BTreeMap::<_, Vec<_>>::new();
    for task in tasks.iter().filter(|t| t["Status"]["State"] == "running") {
        for secret in elements(&task["Spec"]["ContainerSpec"]["Secrets"]) {
            let name = text(&secret["File"]["Name"]);
            let dir = if name.starts_with('/') { "" } else { "/run/secrets/" };
            let location = Location {
                container: text(&task["Status"]["ContainerStatus"]["ContainerID"]).to_owned(),
                path: format!("{dir}{name}"),
            };
            let id = text(&secret["SecretID"]).to_owned();
            locations.entry(id).or_default().push(location);
        }
    }
    locations
}

fn helper(image: &str, node: &str, items: &[&mut Item]) -> Value {
    let secrets = items.iter().map(|item| {
        let file = json!({"Name": item.id, "UID": "0", "GID": "0", "Mode": 0o400});
        json!({"SecretID": item.id, "SecretName": item.name, "File": file})
    });
    json!({
        "Name": HELPER,
        "Labels": helper_labels(),
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": image, "Command": ["sleep", HELPER_SECS], "StopSignal": "KILL",
                "Healthcheck": {"Test": ["NONE"]}, "Secrets": secrets.collect::<Value>(),
            },
            "RestartPolicy": {"Condition": "none"},
            "Placement": {"Constraints": [format!("node.id=={node}")]},
        },
    })
}

/// Extracts standard output from the engine's multiplexed stream; `None` if that is truncated.
pub(crate) fn stdout(mut frames: &[u8]) -> Option<Vec<u8>> {
    let mut output = Vec::new();
    while !frames.is_empty() {
        let ([channel, _, _, _, length @ ..], rest) = frames.split_first_chunk::<8>()?;
        let (payload, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        if *channel == 1 {
            output.extend(payload);
        }
        frames = rest;
    }
    Some(output)
}
