//! The past of the cluster, a stack or a service: its traffic, its problems and its kept logs.

use std::collections::BTreeMap;

use manager_client::out::{escape, human};
use types::Timestamp;
use wire::api::LogStream;
use wire::swarm::v1 as pb;

use super::Snapshot;
use crate::reply::Fields;
use crate::timeline::{Range, Timeline};
use crate::view::{Cell, Freshness, Page, Part, Table, tone};

const MINUTE_NS: u64 = 60_000_000_000;

/// The number of lines on a page of kept logs.
pub(crate) const LINES_MAX: u32 = 500;

const LINE_BYTES_MAX: usize = 8 << 10;

/// What a page is about. If both are empty, it is all that the visitor may read.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) stack: &'a str,
    pub(crate) service: &'a str,
}

impl<'a> Subject<'a> {
    pub(crate) fn of(query: &'a Fields) -> Self {
        Self { stack: query.get("stack"), service: query.get("service") }
    }

    pub(crate) fn scope(self) -> pb::HistoryScope {
        let names = Vec::from_iter((!self.service.is_empty()).then(|| self.service.to_owned()));
        pb::HistoryScope { names, stack: self.stack.to_owned(), ..pb::HistoryScope::default() }
    }

    fn title(self, topic: &str) -> String {
        let name = [self.service, self.stack].into_iter().find(|name| !name.is_empty());
        name.map_or(topic.to_owned(), |name| format!("{topic} of {name}"))
    }

    fn address(self, path: &str, fields: &[(&str, &str)]) -> String {
        let own = [("stack", self.stack), ("service", self.service)];
        let given = own.iter().chain(fields).filter(|(_, value)| !value.is_empty());
        format!(
            "{path}?{}",
            form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish()
        )
    }

    fn logs_between(self, start_ns: u64, end_ns: u64) -> String {
        let minute = |at_ns| format!("{:.16}", Timestamp(at_ns).to_string());
        self.address("/logs", &[("since", &minute(start_ns)), ("until", &minute(end_ns))])
    }

    /// The buttons that lead here from the page of a stack or a service.
    pub(super) fn buttons(self, snapshot: &Snapshot) -> Vec<Cell> {
        let account = &snapshot.account;
        if !account.owns_stack(self.stack) && !account.seems_to_own(self.service) {
            return Vec::new();
        }
        let button = |text, path| Cell::styled("button", text).to(self.address(path, &[]));
        vec![button("History", "/history"), button("Older logs", "/logs")]
    }
}

fn choice(text: &str, is_chosen: bool, href: String) -> Cell {
    Cell::styled(if is_chosen { "button on" } else { "button" }, text).to(href)
}

pub(crate) fn charts(
    snapshot: &Snapshot,
    query: &Fields,
    mut traffic: pb::PastTraffic,
    past: &pb::PastProblems,
) -> Page {
    let subject = Subject::of(query);
    let range_name = Some(query.get("range")).filter(|name| !name.is_empty()).unwrap_or("day");
    let route = query.get("route");
    traffic.intervals.retain(|interval| route.is_empty() || interval.route == route);
    traffic.releases.retain(|release| subject.service.is_empty() || release.stack == subject.stack);

    let mut parts = Vec::new();
    if traffic.is_truncated || past.is_truncated {
        let text = "The oldest entries are left out. Choose a shorter period, or one service.";
        parts.push(Part::Banner(tone::WARN, text.into()));
    }
    let range = Range::named(range_name, snapshot.now);
    let mut timeline = Timeline::new(range, &traffic, &past.problems, &|start, end| {
        subject.logs_between(start, end)
    });
    if traffic.intervals.is_empty() {
        timeline.series.truncate(1);
    }
    parts.extend([Part::Timeline(timeline), problem_table(snapshot, subject, &past.problems)]);
    parts.extend(route_table(snapshot, range_name, &traffic.intervals));

    let range_button = |[name, text]: [&str; 2]| {
        choice(
            text,
            name == range_name,
            subject.address("/history", &[("route", route), ("range", name)]),
        )
    };
    let mut buttons = Vec::from(Range::CHOICES.map(range_button));
    buttons.push(Cell::styled("button", "Search the logs").to(subject.address("/logs", &[])));
    Page {
        subtitle: route.to_owned(),
        buttons,
        freshness: Freshness::Static,
        ..Page::new("history", subject.title("History"), parts)
    }
}

fn problem_table(snapshot: &Snapshot, subject: Subject<'_>, problems: &[pb::PastProblem]) -> Part {
    let row = |past: &pb::PastProblem| {
        let problem = past.problem.as_ref()?;
        let tone = if problem.critical { tone::BAD } else { tone::WARN };
        let lasted = human::duration(Timestamp(past.seen_ns).since(Timestamp(past.started_ns)));

        // The cause is in the lines around the start.
        let service =
            if problem.object_kind == "service" { &problem.object_name } else { subject.service };
        let logs = Subject { service, ..subject }.logs_between(
            past.started_ns.saturating_sub(5 * MINUTE_NS),
            past.started_ns + MINUTE_NS,
        );
        Some(vec![
            snapshot.moment(past.started_ns),
            Cell::badge(tone, &problem.kind),
            Cell::styled("wide", &problem.message),
            Cell::styled("nowrap", lasted.to_lowercase()).note(if past.is_open {
                "still open"
            } else {
                ""
            }),
            Cell::styled("button", "Logs").to(logs),
        ])
    };
    let head = ("Problems", "Started,Problem,Details,Lasted,");
    Part::Table(Table::new(
        head,
        problems.iter().rev().filter_map(row),
        ("No problems in this period.", ""),
    ))
}

fn route_table(
    snapshot: &Snapshot,
    range_name: &str,
    intervals: &[pb::RouteInterval],
) -> Option<Part> {
    let mut sums = BTreeMap::<[&str; 2], pb::RouteInterval>::new();
    for interval in intervals {
        sums.entry([&interval.route, &interval.service]).or_default().add_counts(interval);
    }

    let row = |([route, service], sum): ([&str; 2], pb::RouteInterval)| {
        let stack = snapshot.service(service).map_or("", |service| &service.stack);
        let href = Subject { stack, service }
            .address("/history", &[("route", route), ("range", range_name)]);
        vec![
            if route.is_empty() {
                Cell::styled("muted", "no route")
            } else {
                Cell::text(route).to(href)
            },
            Cell::text(service),
            Cell::text(sum.requests),
            Cell::text(sum.errors),
            Cell::text(format!("{:.0} ms", sum.mean_millis())),
            Cell::text(
                sum.p95_millis().map_or("over 10 s".into(), |millis| format!("{millis} ms")),
            ),
        ]
    };
    Table::unless_empty(
        ("Routes", "Route,Service,Requests,Errors,Mean,95% within"),
        sums.into_iter().map(row),
    )
}

/// The form of a search, with its result.
pub(crate) struct Search {
    pub(crate) hidden: Vec<(&'static str, String)>,
    pub(crate) inputs: Vec<Input>,
    pub(crate) lines: Vec<FoundLine>,
}

pub(crate) struct Input {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) value: String,
}

pub(crate) struct FoundLine {
    at: Timestamp,
    pub(crate) origin: String,
    pub(crate) is_stderr: bool,
    pub(crate) text: String,
}

fn found_lines(batch: &pb::KeptLines) -> impl Iterator<Item = FoundLine> {
    batch.messages.iter().map(|message| {
        let task_id = message.context.as_ref().map(|context| &context.task_id);
        let name =
            batch.tasks.iter().find(|task| Some(&task.id) == task_id).map(|task| match task.slot {
                0 => format!("{}@{}", task.service, task.node),
                slot => format!("{}.{slot}@{}", task.service, task.node),
            });
        let at = human::to_timestamp(message.timestamp.as_ref());
        let text = String::from_utf8_lossy(&message.data[..message.data.len().min(LINE_BYTES_MAX)]);
        FoundLine {
            at,
            origin: format!(
                "{:.19}  {}",
                at.to_string().replace('T', " "),
                name.unwrap_or_default()
            ),
            is_stderr: message.stream() == LogStream::Stderr,
            text: escape::lines(text.trim_end()),
        }
    })
}

/// Returns the page of a search. `error` says why it has ended early.
pub(crate) fn logs(query: &Fields, batches: &[pb::KeptLines], error: Option<String>) -> Page {
    let subject = Subject::of(query);
    let is_access_log = query.get("log") == "access";
    let lines: Vec<_> = batches.iter().flat_map(found_lines).collect();

    let mut parts = Vec::from_iter(error.map(|text| Part::Banner(tone::BAD, text)));
    for service in batches.iter().flat_map(|batch| &batch.services_not_kept) {
        parts.push(Part::Banner(
            tone::WARN,
            format!("The managers do not keep all logs of {service}."),
        ));
    }
    if is_access_log && lines.is_empty() {
        parts.push(Part::Remark(
            "Requests are listed only while the ingress has the setting `--access-log`.".into(),
        ));
    }

    let of_log = |log| {
        subject.address(
            "/logs",
            &[("since", query.get("since")), ("until", query.get("until")), ("log", log)],
        )
    };
    let mut buttons = vec![
        choice("Output", !is_access_log, of_log("")),
        choice("Requests", is_access_log, of_log("access")),
    ];
    let mut subtitle = String::new();
    if lines.len() >= LINES_MAX as usize {
        // Lines may share their time, so the pages overlap unless that would make no progress.
        let oldest = lines[0].at.0;
        let end_ns = oldest.saturating_sub(u64::from(lines.iter().all(|line| line.at.0 == oldest)));
        buttons.push(
            Cell::styled("button", "Earlier lines")
                .to(format!("/logs?{}&end={end_ns}", query.encode_without("end"))),
        );
        subtitle = format!("The last {LINES_MAX} lines that match");
    }

    let input = |name, label, kind| Input { name, label, kind, value: query.get(name).to_owned() };
    let mut inputs = vec![
        input("grep", "Text or regular expression", "search"),
        input("service", "Service", "text"),
        input("since", "From (UTC)", "datetime-local"),
        input("until", "To (UTC)", "datetime-local"),
    ];
    if !is_access_log {
        inputs.push(input("release", "Release", "number"));
    }
    let hidden = ["stack", "log"].map(|name| (name, query.get(name).to_owned())).into();
    parts.push(Part::Search(Search { hidden, inputs, lines }));
    Page {
        subtitle,
        buttons,
        freshness: Freshness::Static,
        ..Page::new("history", subject.title("Logs"), parts)
    }
}
