//! Formats tasks as table rows with Docker's columns.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use calendar::SkippedRuns;
use types::Timestamp;
use wire::api::service_spec::Mode;
use wire::api::task_spec::Runtime;
use wire::api::{Service, Task, TaskState};

use super::options;
use crate::out::listing::{ListArgs, Listing, Printer, Row};
use crate::out::table::truncate;
use crate::out::{FormatError, human};
use crate::parse::port;

/// Characters of an error that a table shows.
const ERROR_CHARS_MAX: usize = 60;
/// Characters of a shortened id, as Docker shows them.
const ID_CHARS: usize = 12;

/// Field and header of each column.
const COLUMNS: [(&str, &str); 8] = [
    ("ID", "ID"),
    ("Name", "NAME"),
    ("Image", "IMAGE"),
    ("Node", "NODE"),
    ("DesiredState", "DESIRED STATE"),
    ("CurrentState", "CURRENT STATE"),
    ("Error", "ERROR"),
    ("Ports", "PORTS"),
];

/// The prefix of a slot's other tasks, which are listed below its current one.
const HISTORY_PREFIX: &str = " \\_ ";

/// The context for formatting task rows.
pub struct TaskFormatter {
    /// Services by id.
    pub services: BTreeMap<String, ListedService>,
    /// Host names of nodes by id.
    pub nodes: BTreeMap<String, String>,
    /// Whether to disable truncation, as `--no-trunc` does.
    pub no_trunc: bool,
    /// The current time.
    pub now: Timestamp,
}

/// The details of a service that its task rows need.
#[derive(Debug, Clone, Default)]
pub struct ListedService {
    /// Its name.
    pub name: String,
    /// Whether the service is global, so that its tasks are named by node instead of by slot.
    pub by_node: bool,
    /// The job's current run, and the scheduled runs that were skipped since it began.
    pub left_out: Option<(u64, SkippedRuns)>,
}

impl ListedService {
    /// Summarizes a service. `tasks` may include tasks of other services.
    pub fn of(service: &Service, tasks: &[Task]) -> Self {
        let left_out = options::left_out(service, tasks);
        let spec = service.spec.as_ref();
        let name = spec.and_then(|s| Some(s.annotations.as_ref()?.name.clone()));
        let mode = spec.and_then(|s| s.mode.as_ref());
        Self {
            name: name.unwrap_or_default(),
            by_node: matches!(mode, Some(Mode::Global(_) | Mode::GlobalJob(_))),
            left_out: options::run(service).zip(left_out),
        }
    }
}

/// Shortens an ID.
pub fn short(id: &str) -> String {
    id_prefix(id).to_owned()
}

fn id_prefix(id: &str) -> &str {
    id.char_indices().nth(ID_CHARS).map_or(id, |(end, _)| &id[..end])
}

/// The fields of a task that a list shows.
#[derive(Debug)]
pub struct ListedTask {
    /// Id.
    pub id: String,
    /// Id of its service; empty if it has none.
    pub service_id: String,
    /// Id of its node; empty if it has none.
    pub node_id: String,
    own_name: String,
    slot: u64,
    run: Option<u64>,
    created: Timestamp,
    image: String,
    desired: TaskState,
    state: TaskState,
    is_lost: bool,
    since: Timestamp,
    err: String,
    ports: String,
}

impl ListedTask {
    /// Returns whether two tasks must be printed in the same batch. A slot's tasks are sorted
    /// together, and a job's skipped runs are computed from the first task of its run.
    pub fn is_in_batch_with(&self, other: &Self) -> bool {
        self.service_id == other.service_id && (self.slot == other.slot || self.run.is_some())
    }

    /// Returns whether a task of a service that is not a job has neither ended nor been stopped.
    fn is_current(&self) -> bool {
        self.run.is_none() && self.desired.max(self.state) <= TaskState::Running
    }

    /// Notes that the task's node is down, so that its last report is stale unless it has ended.
    pub fn note_node_down(&mut self) {
        self.is_lost = (TaskState::Assigned..=TaskState::Running).contains(&self.state);
        if self.state <= TaskState::Running && self.err.is_empty() {
            "its node is down".clone_into(&mut self.err);
        }
    }
}

impl From<Task> for ListedTask {
    fn from(task: Task) -> Self {
        let desired = task.desired_state();
        let status = task.status.unwrap_or_default();
        let ports = status.port_status.iter().flat_map(|p| &p.ports);

        Self {
            id: task.id,
            service_id: task.service_id,
            node_id: task.node_id,
            own_name: task.annotations.unwrap_or_default().name,
            slot: task.slot,
            run: task.job_iteration.map(|run| run.index),
            created: human::to_timestamp(task.meta.and_then(|m| m.created_at).as_ref()),
            image: match task.spec.and_then(|spec| spec.runtime) {
                Some(Runtime::Container(container)) => container.image,
                _ => String::new(),
            },
            desired,
            state: status.state(),
            is_lost: false,
            since: human::to_timestamp(status.timestamp.as_ref()),
            ports: ports.map(port::shown).collect::<Vec<_>>().join(","),
            err: status.err,
        }
    }
}

/// Returns a printer for tasks in the requested format.
///
/// # Errors
/// If the format is invalid.
pub fn printer(args: &ListArgs) -> Result<Printer, FormatError> {
    let listing =
        Listing { columns: &COLUMNS, extra: &[("Past", "PAST")], table: None, rows: Vec::new() };
    listing.printer(args)
}

impl TaskFormatter {
    /// Prints tasks by service and slot. A slot's tasks are listed from the newest, except that a
    /// task that is meant to run precedes a failed attempt to replace it.
    ///
    /// # Errors
    /// If the template fails for a task.
    pub fn show(&self, tasks: &[ListedTask], printer: &mut Printer) -> Result<(), FormatError> {
        let mut sorted: Vec<_> = tasks.iter().map(|task| (self.sort_key(task), task)).collect();
        sorted.sort_by_key(|(sort_key, task)| (*sort_key, Reverse(task.created)));
        for slot in sorted.chunk_by_mut(|a, b| a.0 == b.0) {
            // Move the slot's current task to the front, and keep the order of the others.
            let current = slot.iter().position(|(_, task)| task.is_current());
            slot[..=current.unwrap_or(0)].rotate_right(1);
        }
        let mut previous_key = None;
        sorted.into_iter().try_for_each(|(sort_key, task)| {
            let is_past = previous_key.replace(sort_key) == Some(sort_key);
            let cells = || self.cells(task, if is_past { HISTORY_PREFIX } else { "" });
            printer.row_from(self.id(task), cells, || self.row(task, is_past))
        })
    }

    fn service<'a>(&'a self, task: &'a ListedTask) -> &'a str {
        let id = &task.service_id;
        let known = self.services.get(id);
        known.map_or_else(|| id_prefix(id), |service| &service.name)
    }

    /// Returns the sort key, which is equal for tasks of the same name.
    fn sort_key<'a>(&'a self, task: &'a ListedTask) -> (&'a str, u64, &'a str) {
        let rest = match task.service_id.as_str() {
            "" => &task.own_name,
            _ if self.by_node(task) => &task.node_id,
            _ => "",
        };
        (self.service(task), task.slot, rest)
    }

    /// Returns whether a task is named by its node. If the service is unknown, assumes that slot 0
    /// means a global service, although replicated jobs use that slot too.
    fn by_node(&self, task: &ListedTask) -> bool {
        let known = self.services.get(&task.service_id);
        known.map_or(task.slot == 0, |service| service.by_node)
    }

    /// Returns `service.slot`, or `service.node` for a global service.
    pub fn name(&self, task: &ListedTask) -> String {
        match task.service_id.as_str() {
            "" => task.own_name.clone(),
            _ if self.by_node(task) => format!("{}.{}", self.service(task), task.node_id),
            _ => format!("{}.{}", self.service(task), task.slot),
        }
    }

    fn id<'a>(&self, task: &'a ListedTask) -> &'a str {
        if self.no_trunc { &task.id } else { id_prefix(&task.id) }
    }

    /// Returns one cell for each of the [`COLUMNS`].
    fn cells<'a>(&'a self, task: &'a ListedTask, indent: &str) -> [Cow<'a, str>; COLUMNS.len()] {
        let node = self.nodes.get(&task.node_id).map(String::as_str);
        let mut name = self.name(task);
        name.insert_str(0, indent);
        [
            self.id(task).into(),
            name.into(),
            self.image(task).into(),
            node.unwrap_or_else(|| id_prefix(&task.node_id)).into(),
            state(task.desired).into(),
            self.current(task).into(),
            self.error(task).into(),
            task.ports.as_str().into(),
        ]
    }

    fn row(&self, task: &ListedTask, is_past: bool) -> Row {
        let cells = COLUMNS.iter().zip(self.cells(task, ""));
        let fields = cells.map(|((field, _), cell)| ((*field).to_owned(), cell.into()));
        fields.chain([("Past".to_owned(), is_past.into())]).collect()
    }

    fn current(&self, task: &ListedTask) -> String {
        match human::ago(task.since, self.now) {
            // The time is that of the last report, not that of the loss.
            _ if task.is_lost => "Lost".to_owned(),
            since if since.is_empty() => state(task.state),
            since => state(task.state) + " " + &since.to_ascii_lowercase(),
        }
    }

    fn image<'a>(&self, task: &'a ListedTask) -> &'a str {
        match task.image.split_once('@') {
            Some((name, _digest)) if !self.no_trunc => name,
            _ => &task.image,
        }
    }

    /// Returns the task's error or pending reason. For a job that overruns its schedule, returns
    /// the runs that were skipped.
    fn error(&self, task: &ListedTask) -> String {
        let text = match task.err.as_str() {
            "" => self.left_out(task),
            err => err.to_owned(),
        };
        match text.as_str() {
            "" => text,
            text if self.no_trunc => format!("\"{text}\""),
            text => format!("\"{}\"", truncate(text, ERROR_CHARS_MAX)),
        }
    }

    fn left_out(&self, task: &ListedTask) -> String {
        let service = self.services.get(&task.service_id);
        let left_out = service.and_then(|s| s.left_out.as_ref());
        match left_out {
            Some((run, left_out)) if task.run == Some(*run) && task.state < TaskState::Complete => {
                left_out.to_string()
            }
            _ => String::new(),
        }
    }
}

fn state(state: TaskState) -> String {
    let mut name = state.as_str_name().to_owned();
    name[1..].make_ascii_lowercase();
    name
}

#[cfg(test)]
mod tests {
    use wire::api::{Meta, TaskStatus};

    use super::*;

    fn task(id: &str, slot: u64, state: TaskState, created: i64) -> Task {
        let at = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
        Task {
            id: id.into(),
            service_id: "s1".into(),
            slot,
            node_id: "n1".into(),
            meta: Some(Meta { created_at: at(created), ..Meta::default() }),
            status: Some(TaskStatus {
                state: state.into(),
                timestamp: at(created),
                err: if state == TaskState::Failed { "exit (1)".into() } else { String::new() },
                ..TaskStatus::default()
            }),
            desired_state: TaskState::Running.into(),
            ..Task::default()
        }
    }

    fn served(id: &str, name: &str, by_node: bool) -> (String, ListedService) {
        let name = name.to_owned();
        let served = ListedService { name, by_node, ..ListedService::default() };
        (id.to_owned(), served)
    }

    fn web_formatter() -> TaskFormatter {
        TaskFormatter {
            services: [served("s1", "web", false)].into(),
            nodes: [("n1".to_owned(), "host-a".to_owned())].into(),
            no_trunc: false,
            now: Timestamp::from_secs(300),
        }
    }

    #[test]
    fn names_job_tasks_by_slot_and_global_tasks_by_node() {
        for (by_node, name) in [(false, "job.0"), (true, "job.n1")] {
            let view = TaskFormatter {
                services: [served("s1", "job", by_node)].into(),
                nodes: BTreeMap::new(),
                no_trunc: false,
                now: Timestamp::from_secs(300),
            };
            assert_eq!(view.name(&task("t", 0, TaskState::Running, 60).into()), name);
        }
    }

    #[test]
    fn overrunning_task_shows_skipped_runs() {
        let label = |key: &str, value: &str| (format!("swarm.{key}"), value.to_owned());
        let service = Service {
            id: "s1".into(),
            spec: Some(wire::api::ServiceSpec {
                annotations: Some(wire::api::Annotations {
                    name: "job".into(),
                    labels: [label("schedule", "* * * * *")].into(),
                    ..<_>::default()
                }),
                ..<_>::default()
            }),
            job_status: Some(wire::api::JobStatus {
                job_iteration: Some(wire::api::Version { index: 2 }),
                last_execution: Some(prost_types::Timestamp { seconds: 180, nanos: 0 }),
            }),
            ..<_>::default()
        };
        let of_run = |id: &str, run, state| {
            let mut task = task(id, 0, state, 61);
            task.job_iteration = Some(wire::api::Version { index: run });
            task
        };
        let tasks = [
            of_run("present", 2, TaskState::Running),
            of_run("past", 1, TaskState::Running),
            of_run("ended", 2, TaskState::Complete),
        ];
        let view = TaskFormatter {
            services: [("s1".to_owned(), ListedService::of(&service, &tasks))].into(),
            nodes: BTreeMap::new(),
            no_trunc: true,
            now: Timestamp::from_secs(300),
        };
        let errors = tasks.map(|t| view.row(&t.into(), false)["Error"].clone());
        let left_out = "\"left out: 2 runs, last due 1970-01-01T00:03:00Z: this run was not over\"";
        assert_eq!(errors, [left_out, "", ""]);
    }

    #[test]
    fn a_running_task_precedes_the_failed_attempts_to_replace_it() {
        let view = web_formatter();
        let tasks = [
            task("first", 1, TaskState::Failed, 60),
            task("kept", 1, TaskState::Running, 120),
            task("attempt1", 1, TaskState::Failed, 180),
            task("attempt2", 1, TaskState::Rejected, 240),
        ];
        let args = ListArgs { format: Some("{{.ID}} {{.Past}}".into()), ..ListArgs::default() };
        let mut printer = printer(&args).unwrap();
        view.show(&tasks.map(ListedTask::from), &mut printer).unwrap();
        let expected = "kept false\nattempt2 true\nattempt1 true\nfirst true\n";
        assert_eq!(printer.finish().unwrap(), expected);
    }

    #[test]
    fn slot_history_follows_its_newest_task() {
        let view = web_formatter();
        let tasks = [
            task("old", 1, TaskState::Failed, 60),
            task("two", 2, TaskState::Running, 180),
            task("new", 1, TaskState::Running, 120),
        ];
        let render = |args: &ListArgs| {
            let mut printer = printer(args)?;
            view.show(&tasks.clone().map(ListedTask::from), &mut printer)?;
            printer.finish()
        };
        let names = ListArgs { format: Some("{{.Name}}".into()), ..ListArgs::default() };
        assert_eq!(render(&names).unwrap(), "web.1\nweb.1\nweb.2\n");
        let text = render(&ListArgs::default()).unwrap();
        let expected = "\
ID    NAME        IMAGE   NODE     DESIRED STATE   CURRENT STATE           ERROR        PORTS
new   web.1               host-a   Running         Running 3 minutes ago
old    \\_ web.1           host-a   Running         Failed 4 minutes ago    \"exit (1)\"
two   web.2               host-a   Running         Running 2 minutes ago
";
        assert_eq!(text, expected);
    }
}
