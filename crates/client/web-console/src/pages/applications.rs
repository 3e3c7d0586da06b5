//! The table of applications: each stack with its state, URL, release and last backup.

use std::collections::BTreeSet;

use types::copies::drill_stack;
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{self as pb, ReleaseState};

use super::routes::Ingress;
use super::volumes::Storage;
use super::{Snapshot, git, is_job, services};
use crate::view::{Cell, Part, Table, path, tone};

/// The tones of a stack's parts, the worst first.
const TONES: [&str; 6] = [tone::BAD, tone::WARN, tone::BUSY, tone::OLD, tone::GOOD, tone::IDLE];

/// Lists the stacks that have services or a Git source, those that are down first, and previews
/// last.
pub(super) fn table(snapshot: &Snapshot, ingress: &Ingress, title: &'static str) -> Table {
    let of_services = snapshot.overview.services.iter().map(|service| service.stack.as_str());
    let of_sources = snapshot.git_sources.iter().map(|source| source.stack.as_str());
    let mut names: BTreeSet<&str> = of_services.chain(of_sources).collect();
    names.remove("");
    // A drill shows in the row of its project.
    for drill in &snapshot.overview.drills {
        names.remove(drill_stack(&drill.project).as_str());
    }

    let mut states: Vec<_> =
        names.into_iter().map(|name| (name, badge(snapshot, ingress, name))).collect();
    states.sort_by_key(|(name, state)| {
        (snapshot.parent_of(name).is_some(), !state.class.ends_with(tone::BAD))
    });

    let row = |(name, state): (&str, Cell)| {
        let members: Vec<_> = snapshot.services_of(name).collect();
        let long_running = || members.iter().filter(|service| !is_job(service));
        let running = long_running().map(|service| service.running).sum();
        let desired = long_running().map(|service| service.desired).sum();
        let site = ingress.of(&members).first().map(|route| {
            // The long host of a preview would squeeze the other columns.
            let link = ingress.link(route).note("");
            let is_preview = snapshot.parent_of(name).is_some();
            if is_preview { Cell { text: "Open".to_owned(), ..link } } else { link }
        });
        let link = Cell::link(name, "stack", name);
        let (link, protection) = match snapshot.parent_of(name) {
            Some(parent) => (link.note(format!("preview of {parent}")), Cell::text("")),
            None => (
                link.note(snapshot.git_source(name).map(git::origin).unwrap_or_default()),
                with_drill(backup(snapshot, &members), snapshot, name),
            ),
        };
        vec![
            link,
            state,
            site.unwrap_or_else(|| Cell::text("")),
            release(snapshot, name),
            protection,
            Cell::meter(format!("{running}/{desired}"), running, desired),
        ]
    };

    let head = (title, "Stack,Status,URL,Release,Last backup,Tasks");
    let empty = "No stacks yet. Deploy a compose file to get one.";
    Table::new(head, states.into_iter().map(row), (empty, services::DEPLOY))
}

/// The worst state among a stack's services, its routes and a release that is under way.
pub(super) fn badge(snapshot: &Snapshot, ingress: &Ingress, stack: &str) -> Cell {
    let members: Vec<_> = snapshot.services_of(stack).collect();
    let has_only_jobs = members.iter().all(|service| is_job(service));

    // Of two states with the same tone, the earlier one is shown.
    let newest = snapshot.stack(stack).and_then(|summary| summary.newest.as_ref());
    let mut states = match newest.map(pb::ReleaseSummary::state) {
        Some(ReleaseState::Deploying) => vec![(tone::BUSY, "deploying")],
        Some(ReleaseState::RollingBack) => vec![(tone::BUSY, "rolling back")],
        _ => Vec::new(),
    };
    for service in &members {
        states.push(match snapshot.service_state(service) {
            // The application works without its job, and a running job is not a change of it.
            (tone::BAD, _) if is_job(service) && !has_only_jobs => (tone::WARN, "job failed"),
            (tone::BUSY, _) if is_job(service) && !has_only_jobs => continue,
            (tone::GOOD, _) => (tone::GOOD, "healthy"),
            state => state,
        });
    }
    for route in ingress.of(&members) {
        let class = ingress.state(snapshot, route).class;
        let failing = [tone::BAD, tone::WARN].into_iter().find(|tone| class.ends_with(tone));
        states.extend(failing.map(|tone| (tone, "route errors")));
    }

    let worst = TONES.into_iter().find_map(|tone| states.iter().find(|state| state.0 == tone));
    worst.map_or_else(
        || Cell::badge(tone::IDLE, "no services"),
        |(tone, label)| Cell::badge(tone, label),
    )
}

/// The release that a stack runs, and what has happened since.
fn release(snapshot: &Snapshot, stack: &str) -> Cell {
    let summary = snapshot.stack(stack);
    let current = summary.and_then(|summary| summary.current.as_ref());
    let newest = summary.and_then(|summary| summary.newest.as_ref());

    let mut notes = Vec::new();
    if let Some(current) = current {
        let age = snapshot.ago(current.started_at_ns).text;
        notes.push(match current.revision.as_str() {
            "" => age,
            revision => format!("{revision} · {age}"),
        });
    }
    notes.extend(newest.and_then(unsuccessful));
    notes.extend(snapshot.git_source(stack).and_then(git::remark));

    let cell = current.map_or_else(
        || Cell::text(""),
        |current| {
            let page = format!("{}&number={}", path("release", stack), current.number);
            Cell::text(format!("Release {}", current.number)).to(page)
        },
    );
    cell.note(notes.join("\n"))
}

pub(super) fn unsuccessful(release: &pb::ReleaseSummary) -> Option<String> {
    let what = match release.state() {
        ReleaseState::Deployed => return None,
        ReleaseState::Deploying => "is being deployed",
        ReleaseState::RollingBack => "is being rolled back",
        ReleaseState::Failed => "has failed",
        ReleaseState::RolledBack => "was rolled back",
        ReleaseState::Interrupted => "was interrupted",
    };
    Some(format!("release {} {what}", release.number))
}

/// The state of a volume's backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// It is a cache, for which no task waits.
    NotNeeded,
    /// It holds data, and no backup has succeeded.
    Missing,
    /// It has a backup, but also a problem such as an overdue one.
    Failing,
    /// It has a backup, and no problem.
    BackedUp,
}

pub(super) fn protection(storage: &Storage, volume: &pb::LocalVolume) -> Protection {
    if !needs_backup(storage, volume) {
        Protection::NotNeeded
    } else if last_backup_ns(storage, volume) == 0 {
        Protection::Missing
    } else if records_of(storage, volume).any(|health| !health.problem.is_empty()) {
        Protection::Failing
    } else {
        Protection::BackedUp
    }
}

/// Returns the volumes that these services mount.
pub(super) fn mounted_by<'a>(
    storage: &'a Storage,
    members: &[&pb::ServiceSummary],
) -> Vec<&'a pb::LocalVolume> {
    let is_mounted = |volume: &&pb::LocalVolume| {
        members.iter().any(|service| volume.services.contains(&service.name))
    };
    storage.volumes.iter().filter(is_mounted).collect()
}

/// A stack is only as well protected as its worst volume.
fn backup(snapshot: &Snapshot, members: &[&pb::ServiceSummary]) -> Cell {
    let Some(storage) = &snapshot.storage else { return Cell::text("") };
    let mut volumes = mounted_by(storage, members);
    volumes.retain(|volume| protection(storage, volume) != Protection::NotNeeded);
    let count = |wanted| volumes.iter().filter(|one| protection(storage, one) == wanted).count();

    let Some(oldest_ns) = volumes.iter().map(|volume| last_backup_ns(storage, volume)).min() else {
        return Cell::styled("muted", "nothing to back up");
    };
    let missing = count(Protection::Missing);
    if missing == volumes.len() {
        return Cell::badge(tone::WARN, "none");
    }
    if missing > 0 {
        let note = format!("none for {missing} of {} volumes", volumes.len());
        return Cell::badge(tone::WARN, "incomplete").note(note);
    }

    let age = snapshot.ago(oldest_ns).text;
    if count(Protection::Failing) > 0 {
        return Cell::badge(tone::WARN, "problem").note(format!("last success {age}"));
    }
    Cell::styled("nowrap", age)
}

/// Adds when the application last started from its backups, and how long their restore took.
fn with_drill(cell: Cell, snapshot: &Snapshot, stack: &str) -> Cell {
    let mut drills = snapshot.overview.drills.iter();
    let Some(drill) = drills.find(|drill| drill.project == stack) else { return cell };

    let mut notes = vec![cell.note.clone()];
    if !drill.failure.is_empty() {
        notes.insert(0, cell.text.clone());
    }
    if drill.last_pass_ns > 0 {
        let age = snapshot.ago(drill.last_pass_ns).text;
        let seconds = drill.restore_millis.div_ceil(1_000);
        notes.push(format!("drill passed {age}, restored in {seconds} s"));
    }

    notes.retain(|note| !note.is_empty());
    let cell =
        if drill.failure.is_empty() { cell } else { Cell::badge(tone::WARN, "drill failed") };
    cell.note(notes.join("\n"))
}

/// Describes the drills of a stack for its own page.
pub(super) fn drill_facts(snapshot: &Snapshot, stack: &str) -> Option<Part> {
    let drill = snapshot.overview.drills.iter().find(|drill| drill.project == stack)?;

    let mut facts = if drill.last_pass_ns == 0 {
        vec![("Last passed", Cell::styled("muted", "never"))]
    } else {
        vec![
            ("Last passed", snapshot.moment(drill.last_pass_ns)),
            ("With the backup of", snapshot.moment(drill.backup_time_ns)),
            ("Restored in", Cell::text(format!("{} s", drill.restore_millis.div_ceil(1_000)))),
        ]
    };
    facts.push(("Schedule", Cell::styled("mono", &drill.cron)));
    if !drill.failure.is_empty() {
        facts.push(("Failure", Cell::styled("value wide", &drill.failure)));
    }
    Some(Part::Facts("Restore drill", facts))
}

fn records_of<'a>(
    storage: &'a Storage,
    volume: &'a pb::LocalVolume,
) -> impl Iterator<Item = &'a pb::BackupHealth> {
    storage.backups.iter().filter(|health| health.volume == volume.name)
}

/// Returns when the newest backup of a volume began, or 0.
pub(super) fn last_backup_ns(storage: &Storage, volume: &pb::LocalVolume) -> u64 {
    records_of(storage, volume).map(|health| health.last_success_ns).max().unwrap_or(0)
}

/// Whether a volume is backed up, or is one for which tasks wait. The others are caches.
fn needs_backup(storage: &Storage, volume: &pb::LocalVolume) -> bool {
    let holds_data = |location: &pb::VolumeLocation| {
        use Status::{Missing, Pinned, Primary};
        matches!(location.status(), Pinned | Primary | Missing)
    };
    records_of(storage, volume).next().is_some() || volume.locations.iter().any(holds_data)
}
