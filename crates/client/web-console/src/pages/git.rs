//! The Git source of a stack.

use wire::swarm::v1 as pb;

use super::Snapshot;
use crate::view::{Cell, Part, path, tone};

/// Shortens the hash of a commit as Git does.
pub(crate) fn short(commit: &str) -> String {
    format!("{commit:.7}")
}

fn tone_of(source: &pb::GitSource) -> &'static str {
    match source.status.as_str() {
        "deployed" => tone::GOOD,
        "new" | "running" | "deploying" | "waiting" => tone::BUSY,
        "paused" => tone::IDLE,
        _ => tone::WARN,
    }
}

/// Names the branch that a stack follows.
pub(super) fn origin(source: &pb::GitSource) -> String {
    let branch = source.settings.as_ref().map_or("", |settings| settings.branch.as_str());
    format!("from Git: {branch}")
}

/// Says in a few words that the stack does not follow its repository at present.
pub(super) fn remark(source: &pb::GitSource) -> Option<String> {
    (tone_of(source) != tone::GOOD).then(|| format!("Git source: {}", source.status))
}

pub(super) fn facts(source: &pb::GitSource) -> Part {
    let settings = source.settings.clone().unwrap_or_default();
    let mut facts = vec![
        ("Status", Cell::badge(tone_of(source), &source.status)),
        ("Branch", Cell::styled("mono", &settings.branch)),
        ("Deployed commit", Cell::styled("mono", short(&source.deployed_commit))),
        ("Newest commit", Cell::styled("mono", short(&source.newest_commit))),
        ("Repository", Cell::styled("mono wide", &settings.url).note(settings.path)),
    ];
    if !source.detail.is_empty() {
        facts.push(("Cause", Cell::styled("value wide", &source.detail)));
    }
    Part::Facts("Git source", facts)
}

/// The button that syncs a stack, if it has a source that is not paused and the visitor may.
pub(super) fn sync_button(snapshot: &Snapshot, stack: &str) -> Option<Cell> {
    let source = snapshot.git_source(stack)?;
    let account = &snapshot.account;
    let may = account.may_use("/stack/sync") && account.owns_stack(stack);
    let button = Cell::styled("button", "Sync").to(path("stack/sync", stack));
    (may && source.status != "paused").then_some(button)
}
