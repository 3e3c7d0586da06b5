//! What each stack has, as the commands of an admin show it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use integration::Cluster;
use serde_json::Value;

use crate::site::{MANAGER, SOON};

/// The state of all stacks between two steps.
pub(super) struct Inventory {
    stacks: BTreeMap<String, Belongings>,
    /// The digests of all stored images.
    pub images: BTreeSet<String>,
}

#[derive(Default)]
struct Belongings {
    /// One line for each object, release, variable, running task and file.
    facts: BTreeSet<String>,
    specs: Vec<Value>,
    /// The digests of the images that have a tag of the stack.
    tagged_images: BTreeSet<String>,
    /// Nodes report volumes with a delay, so one may appear during any later step.
    volumes: BTreeSet<String>,
}

impl Inventory {
    pub(super) fn take(cluster: &Cluster, stacks: &BTreeSet<String>) -> Result<Self> {
        let mut objects = Vec::new();
        for kind in ["service", "secret", "config", "network"] {
            let format = format!("--format={{{{.Name}}}} {kind} {{{{.ID}}}}");
            objects.extend(list(cluster, &[kind, "ls", &format])?);
        }
        let volumes = list(cluster, &["volume", "ls", "-q"])?;
        let images = list(cluster, &["image", "ls", "--format={{.Digest}},{{.Projects}}"])?;

        let mut inventory = Self {
            stacks: BTreeMap::new(),
            images: images.iter().map(|row| digest(row)).collect(),
        };
        for stack in stacks {
            let prefix = format!("{stack}_");
            let own = |lines: &[String]| -> BTreeSet<String> {
                lines.iter().filter(|line| line.starts_with(&prefix)).cloned().collect()
            };
            let tagged = images.iter().filter(|row| row.split(',').any(|name| name == stack));

            let mut belongings = Belongings {
                facts: own(&objects),
                tagged_images: tagged.map(|row| digest(row)).collect(),
                ..Belongings::default()
            };
            belongings.add_services(cluster)?;
            belongings.add_project(cluster, stack)?;
            // After `down -v`, volumes leave the list with a delay.
            if !belongings.specs.is_empty() {
                belongings.volumes = own(&volumes);
            }
            inventory.stacks.insert(stack.clone(), belongings);
        }
        Ok(inventory)
    }

    /// Returns what a stack has lost or gained.
    pub(super) fn changes_since(&self, before: &Self, stack: &str) -> Vec<String> {
        let (Some(old), Some(new)) = (before.stacks.get(stack), self.stacks.get(stack)) else {
            return Vec::new();
        };

        let facts = old.facts.symmetric_difference(&new.facts);
        let images = old.tagged_images.symmetric_difference(&new.tagged_images);
        let deleted_images = before.stored_images_of(stack);
        facts
            .chain(images)
            .chain(old.volumes.difference(&new.volumes))
            .chain(deleted_images.difference(&self.images))
            .cloned()
            .collect()
    }

    pub(super) fn tagged_images_of(&self, stack: &str) -> BTreeSet<String> {
        self.stacks.get(stack).map(|stack| stack.tagged_images.clone()).unwrap_or_default()
    }

    /// Returns the digests of the stored images that a stack's services name.
    pub(super) fn stored_images_of(&self, stack: &str) -> BTreeSet<String> {
        self.containers_of(stack)
            .filter_map(|container| container["Image"].as_str())
            .filter(|image| types::image::is_stored(image))
            .map(digest)
            .collect()
    }

    /// Returns the sources of a stack's mounts that are named after another stack.
    pub(super) fn foreign_volumes_of(&self, stack: &str) -> Vec<String> {
        let is_foreign = |source: &&str| {
            let mut others = self.stacks.keys().filter(|other| *other != stack);
            others.any(|other| source.starts_with(&format!("{other}_")))
        };

        self.containers_of(stack)
            .filter_map(|container| container["Mounts"].as_array())
            .flatten()
            .filter_map(|mount| mount["Source"].as_str())
            .filter(is_foreign)
            .map(str::to_owned)
            .collect()
    }

    fn containers_of(&self, stack: &str) -> impl Iterator<Item = &Value> {
        let specs = self.stacks.get(stack).into_iter().flat_map(|stack| &stack.specs);
        specs.map(|spec| &spec["TaskTemplate"]["ContainerSpec"])
    }
}

impl Belongings {
    /// Adds the specs, running tasks and files of the services among the facts.
    fn add_services(&mut self, cluster: &Cluster) -> Result<()> {
        let services: Vec<String> = self
            .facts
            .iter()
            .filter_map(|fact| Some(fact.split_once(" service ")?.0.to_owned()))
            .collect();

        for service in &services {
            let inspect = ["service", "inspect", "--format={{json .Spec}}", service];
            let spec: Value = serde_json::from_str(&cluster.ctl_ok(MANAGER, &inspect)?)?;
            let replicas = spec["Mode"]["Replicated"]["Replicas"].as_u64().unwrap_or_default();
            self.facts.insert(format!("{service} has the spec {spec}"));
            self.specs.push(spec);

            for task in cluster.wait_running(MANAGER, service, usize::try_from(replicas)?, SOON)? {
                self.facts.insert(format!("{service} runs task {}", task.id));
            }
            if replicas > 0 && cluster.rig().is_ok() {
                let script = "cat /version /settings /run/secrets/key; ls /data; true";
                let files = cluster.ctl_ok(MANAGER, &["exec", service, "sh", "-c", script])?;
                self.facts.insert(format!("{service} has the files {files:?}"));
            }
        }
        Ok(())
    }

    fn add_project(&mut self, cluster: &Cluster, stack: &str) -> Result<()> {
        let history = ["compose", "-p", stack, "history", "--format=release {{.ID}} {{.Outcome}}"];
        self.facts.extend(list(cluster, &history)?);

        let format = "--format=variable {{.Name}}={{.Value}}";
        let variables = ["compose", "-p", stack, "env", "ls", "--values", format];
        self.facts.extend(list(cluster, &variables)?);
        Ok(())
    }
}

fn list(cluster: &Cluster, args: &[&str]) -> Result<Vec<String>> {
    Ok(cluster.ctl_ok(MANAGER, args)?.lines().map(str::to_owned).collect())
}

/// Returns the hexadecimal digest in a reference, or in the first field of a row.
fn digest(text: &str) -> String {
    let field = text.split(',').next().unwrap_or(text);
    field.rsplit(':').next().unwrap_or(field).to_owned()
}
