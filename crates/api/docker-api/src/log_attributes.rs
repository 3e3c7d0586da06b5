//! The attributes that the log options `labels`, `env` and their `-regex` forms add to the lines of
//! `docker service logs --details`.
//!
//! They come from the specs as the client may read them, so logs reveal no hidden variable.

use std::collections::BTreeMap;

use regex_lite::Regex;
use types::{Driver, Labels, Task, TaskSpec};
use wire::api::{LogAttr, LogMessage};

/// The attributes of the tasks whose logs are being read.
pub(crate) struct LogAttributes {
    by_task: BTreeMap<String, Labels>,
    /// For tasks that are created while the logs are followed.
    of_new_tasks: Labels,
}

impl LogAttributes {
    pub(crate) fn new<'a>(spec: &TaskSpec, tasks: impl Iterator<Item = &'a Task>) -> Self {
        let of_task =
            |task: &Task| (task.id.to_string(), select(task.spec(), task.log_driver.as_deref()));
        Self { by_task: tasks.map(of_task).collect(), of_new_tasks: select(spec, None) }
    }

    /// Adds the attributes to a message, unless a stock engine has sent its own.
    pub(crate) fn add_to(&self, message: &mut LogMessage) {
        if !message.attrs.is_empty() {
            return;
        }
        let known = message.context.as_ref().and_then(|context| self.by_task.get(&context.task_id));
        let attributes = known.unwrap_or(&self.of_new_tasks).clone();
        message.attrs = attributes.into_iter().map(|(key, value)| LogAttr { key, value }).collect();
    }
}

fn select(spec: &TaskSpec, default_driver: Option<&Driver>) -> Labels {
    let driver = spec.log_driver.as_ref().or(default_driver);
    let (Some(container), Some(driver)) = (spec.container(), driver) else {
        return Labels::new();
    };

    let labels = container.labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let variables = container.env.iter().filter_map(|entry| entry.split_once('='));
    let mut attributes = named_by(driver, "labels", labels);
    attributes.extend(named_by(driver, "env", variables));
    attributes
}

/// Returns the pairs whose keys an option lists, or its `-regex` form matches.
fn named_by<'a>(
    driver: &Driver,
    option: &str,
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
) -> Labels {
    let given = |key: &str| driver.options.get(key).filter(|value| !value.is_empty());
    let names: Vec<_> = given(option).into_iter().flat_map(|list| list.split(',')).collect();
    let pattern = given(&format!("{option}-regex")).and_then(|text| Regex::new(text).ok());

    pairs
        .filter(|(key, _)| names.contains(key) || pattern.iter().any(|regex| regex.is_match(key)))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}
