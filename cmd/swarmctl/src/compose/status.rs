//! `compose status`. The console's code gives the verdicts, and this module only prints them.

use clap::Args;
use docker_cli::out::table::align;
use manager_client::verdict::Verdict;
use manager_client::worst_case::WorstCase;
use serde_json::{Value, json};
use types::Timestamp;
use web_console::{Application, ApplicationService, ApplicationVolume, Protection};
use wire::swarm::v1::{DrillStatus, GitSource, Problem};

use super::ProjectArgs;
use crate::client::Client;
use crate::error::Result;
use crate::out::{self, human};

/// Stands for what only a leader knows.
const UNKNOWN: &str = "unknown";

/// Flags of `compose status`.
#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    /// "json", or a Go template such as '{{.Status}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

pub(super) async fn run(client: &Client, project: &ProjectArgs, args: &StatusArgs) -> Result<()> {
    let name = project.name(&compose::Host::current())?;
    let application = web_console::application(client, &name).await?;
    if !application.has_quorum {
        out::note("warning: the cluster has no quorum, so this may be out of date");
    }
    out::print_formatted(&application, args.format.as_deref(), text, object)
}

fn ago(at_ns: u64) -> String {
    human::ago(Timestamp(at_ns), human::now()).to_lowercase()
}

/// Returns whether the application keeps working, with its data, if any one machine fails.
fn survives(application: &Application) -> Option<bool> {
    let worst = application.worst_case.as_ref()?;
    worst.verdict.as_ref().map_or(Some(worst.remedy.is_empty()), Verdict::survives)
}

/// Lists what prevents that. A preview or a drill has only the effects of the worst loss.
fn obstacles(worst: &WorstCase) -> String {
    if let Some(verdict) = &worst.verdict {
        return verdict.lines().join("\n");
    }
    if worst.effects.is_empty() || worst.remedy.is_empty() {
        return out::escape::line(&worst.line);
    }

    let mut lines = vec![format!("Worst case: if {} fails,", worst.hostname)];
    lines.extend(worst.effects.iter().map(|effect| format!("  - {effect}")));
    lines.push(format!("hint: {}", worst.remedy));
    lines.iter().map(|line| out::escape::line(line)).collect::<Vec<_>>().join("\n")
}

/// Returns the commit of the current release.
fn commit(application: &Application) -> &str {
    application.release.as_ref().map_or("", |release| &release.revision)
}

fn branch(source: &GitSource) -> &str {
    source.settings.as_ref().map_or("", |settings| &settings.branch)
}

fn text(application: &Application) -> String {
    let service = |service: &ApplicationService| {
        let summary = &service.summary;
        [&summary.name, &service.state, &service.tasks, &summary.image].map(String::clone)
    };
    let routes = application.routes.iter().flatten();
    let routes = routes.map(|route| [&route.url, &route.service, &route.state].map(String::clone));
    let volumes = application.volumes.iter().flatten();
    let volumes = volumes.map(|one| [one.name.clone(), one.nodes.join(", "), protection(one)]);

    let sections = [
        facts(application),
        table(["SERVICE", "STATUS", "TASKS", "IMAGE"], application.services.iter().map(service)),
        table(["URL", "SERVICE", "STATUS"], routes),
        table(["VOLUME", "NODES", "PROTECTION"], volumes),
        application.problems.iter().map(problem_lines).collect(),
        application.worst_case.iter().map(obstacles).collect(),
    ];
    let sections = sections.iter().map(|section| section.trim_end());
    sections.filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n\n")
}

/// Aligns rows under their headings. A table without rows is left out.
fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut lines = vec![Vec::from(head.map(str::to_owned))];
    lines.extend(rows.map(Vec::from));
    if lines.len() == 1 { String::new() } else { align(&lines) }
}

fn facts(application: &Application) -> String {
    let mut release = match &application.release {
        Some(release) => format!("{}, {}", release.number, ago(release.started_at_ns)),
        None => "none".to_owned(),
    };
    release.extend(application.later_release.iter().map(|later| format!("; {later}")));

    let source = |source: &GitSource| format!("branch {}, {}", branch(source), source.status);
    let problems = match application.problems.len() {
        0 => "none".to_owned(),
        count => count.to_string(),
    };
    let survives = survives(application).map_or(UNKNOWN, |yes| if yes { "yes" } else { "no" });
    let unless_known = |is_known: bool| if is_known { "" } else { UNKNOWN }.to_owned();

    let facts = [
        ("Project:", application.name.clone()),
        ("Status:", application.state.clone()),
        ("Release:", release),
        ("Commit:", commit(application).to_owned()),
        ("Git source:", application.source.as_ref().map(source).unwrap_or_default()),
        ("Restore drill:", application.drill.as_ref().map(drill).unwrap_or_default()),
        ("URLs:", unless_known(application.routes.is_some())),
        ("Volumes:", unless_known(application.volumes.is_some())),
        ("Problems:", problems),
        ("Survives a machine:", survives.to_owned()),
    ];
    let given = facts.into_iter().filter(|(_, value)| !value.is_empty());
    align(&given.map(|(name, value)| vec![name.to_owned(), value]).collect::<Vec<_>>())
}

fn drill(drill: &DrillStatus) -> String {
    match drill.last_pass_ns {
        _ if !drill.failure.is_empty() => format!("failed: {}", drill.failure),
        0 => "none has passed yet".to_owned(),
        at_ns => format!("passed {}", ago(at_ns)),
    }
}

fn protection(volume: &ApplicationVolume) -> String {
    let age = ago(volume.last_backup_ns);
    let backup = match volume.protection {
        Protection::NotNeeded => "no backup; no task waits for it".to_owned(),
        Protection::Missing => "no backup".to_owned(),
        Protection::Failing => format!("backed up {age}, with a problem"),
        Protection::BackedUp => format!("backed up {age}"),
    };
    match &volume.replication {
        Some(state) => format!("{backup}; {state}"),
        None => backup,
    }
}

fn problem_lines(problem: &Problem) -> String {
    let severity = if problem.critical { "critical" } else { "warning" };
    let mut lines = format!("{severity}: {}\n", out::escape::line(&problem.message));
    if !problem.hint.is_empty() {
        lines += &format!("hint: {}\n", out::escape::line(&problem.hint));
    }
    lines
}

/// Returns the time as in RFC 3339, or `null` for 0.
fn time(at_ns: u64) -> Value {
    json!((at_ns != 0).then(|| Timestamp(at_ns).to_string()))
}

fn object(application: &Application) -> Value {
    let service = |service: &ApplicationService| {
        let summary = &service.summary;
        json!({
            "Name": summary.name,
            "Status": service.state,
            "Running": summary.running,
            "Desired": summary.desired,
            "Image": summary.image,
        })
    };
    let routes = application.routes.as_ref().map(|routes| {
        let rows = routes.iter();
        rows.map(|one| json!({"URL": one.url, "Service": one.service, "Status": one.state}))
            .collect::<Value>()
    });
    let volumes = application.volumes.as_ref();
    let verdict = application.worst_case.as_ref().and_then(|worst| worst.verdict.as_ref());
    let problem = |problem: &Problem| {
        json!({
            "Kind": problem.kind,
            "Critical": problem.critical,
            "ObjectKind": problem.object_kind,
            "ObjectName": problem.object_name,
            "Message": problem.message,
            "Hint": problem.hint,
        })
    };

    json!({
        "Project": application.name,
        "Status": application.state,
        "HasQuorum": application.has_quorum,
        "Release": application.release.as_ref().map(|release| {
            json!({"Number": release.number, "StartedAt": time(release.started_at_ns)})
        }),
        "LaterRelease": application.later_release,
        "Commit": commit(application),
        "GitSource": application.source.as_ref().map(|source| {
            json!({"Branch": branch(source), "Status": source.status})
        }),
        "Services": application.services.iter().map(service).collect::<Value>(),
        "Routes": routes,
        "Volumes": volumes.map(|all| all.iter().map(volume_object).collect::<Value>()),
        "Drill": application.drill.as_ref().map(|drill| {
            json!({"LastPass": time(drill.last_pass_ns), "Failure": drill.failure})
        }),
        "Problems": application.problems.iter().map(problem).collect::<Value>(),
        "SurvivesMachine": survives(application),
        "Obstacles": verdict.map(Verdict::obstacles_value),
        "WorstCase": application.worst_case.as_ref().map(|worst| {
            json!({"Node": worst.hostname, "Effects": worst.effects, "Remedy": worst.remedy})
        }),
    })
}

fn volume_object(volume: &ApplicationVolume) -> Value {
    let backup = match volume.protection {
        Protection::NotNeeded => "not-needed",
        Protection::Missing => "none",
        Protection::Failing => "problem",
        Protection::BackedUp => "ok",
    };
    json!({
        "Name": volume.name,
        "Nodes": volume.nodes,
        "Backup": backup,
        "LastBackup": time(volume.last_backup_ns),
        "Replication": volume.replication,
    })
}
