//! The filter `is-task` of `docker ps`. The engine counts only the tasks of its own swarm mode, so
//! the proxy applies the filter in its place.

use serde_json::Value;

use super::rewrite::texts;

/// A request for only the containers of tasks, or only the others.
pub(super) struct TaskFilter {
    wants_tasks: bool,
    limit: Option<usize>,
    /// The query without this filter, and without the limit, which must apply after it.
    pub(super) engine_query: String,
}

impl TaskFilter {
    /// Returns `None` if the query has no such filter, or one that the engine will reject.
    pub(super) fn parse(query: &str) -> Option<Self> {
        let mut pairs: Vec<_> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let (_, given) = pairs.iter_mut().find(|(key, _)| key == "filters")?;
        let mut filters: Value = serde_json::from_str(given).ok()?;
        let values = match filters.as_object_mut()?.shift_remove("is-task")? {
            Value::Object(set) => set.keys().cloned().collect(),
            list => texts(&list),
        };
        *given = filters.to_string();

        let has_any = |words: [&str; 2]| values.iter().any(|value| words.contains(&&**value));
        let wants_tasks = has_any(["true", "1"]);
        if wants_tasks == has_any(["false", "0"]) {
            return None;
        }

        let limit = pairs
            .iter()
            .find(|(key, _)| key == "limit")
            .and_then(|(_, value)| value.parse::<usize>().ok())
            .filter(|limit| *limit > 0);
        if limit.is_some() {
            // A list with a limit includes stopped containers.
            pairs.retain(|(key, _)| key != "limit" && key != "all");
            pairs.push(("all".to_owned(), "1".to_owned()));
        }

        let engine_query =
            form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        Some(Self { wants_tasks, limit, engine_query })
    }

    /// Filters the engine's list.
    pub(super) fn apply(&self, rows: &mut Vec<Value>) {
        rows.retain(|row| row["Labels"][executor::LABEL_TASK_ID].is_string() == self.wants_tasks);
        rows.truncate(self.limit.unwrap_or(usize::MAX));
    }
}
