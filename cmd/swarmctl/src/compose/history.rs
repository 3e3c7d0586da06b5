//! `compose history`.

use std::collections::BTreeSet;

use clap::Args;
use serde_json::json;
use types::Timestamp;
use wire::swarm::v1::{CompareReleasesRequest, Release, ReleaseAction, ReleaseOrigin};

use super::ProjectArgs;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out::listing::{ListArgs, Listing, Row};
use crate::out::{self, escape, human};

/// The number of digits of a digest that the table shows.
const DIGEST_DIGITS: usize = 12;

/// Flags of `compose history`.
#[derive(Debug, Args)]
pub(super) struct HistoryArgs {
    /// Show only the numbers of the releases
    #[arg(short, long, conflicts_with = "release")]
    quiet: bool,
    /// "table", "json", "table TEMPLATE" or a Go template such as '{{.ID}} {{.Outcome}}'
    #[arg(long, value_name = "FORMAT", conflicts_with = "release")]
    format: Option<String>,
    /// Show whole digests
    #[arg(long)]
    no_trunc: bool,
    /// Show the services of this release, and what it changed
    #[arg(value_parser = super::rollback::number)]
    release: Option<u64>,
}

pub(super) async fn run(client: &Client, project: &ProjectArgs, args: &HistoryArgs) -> Result<()> {
    let stack = project.name(&compose::Host::current())?;
    let mut releases = deploy::release::list(client, &stack).await?;
    if let Some(number) = args.release {
        return show(client, &stack, &releases, number).await;
    }

    releases.reverse();
    let is_short = !args.no_trunc && args.format.is_none();
    let listing = Listing {
        columns: &[
            ("ID", "RELEASE"),
            ("Created", "CREATED"),
            ("User", "USER"),
            ("Revision", "REVISION"),
            ("Status", "STATUS"),
            ("Images", "IMAGES"),
        ],
        extra: &[
            ("Outcome", "OUTCOME"),
            ("Current", "CURRENT"),
            ("CreatedAt", "CREATED AT"),
            ("Error", "ERROR"),
            ("ImageRevisions", "IMAGE REVISIONS"),
        ],
        table: None,
        rows: releases.iter().map(|r| row(r, is_short)).collect(),
    };
    let list = ListArgs {
        quiet: args.quiet,
        format: args.format.clone(),
        no_trunc: true,
        ..<_>::default()
    };
    out::list(&listing, &list)
}

fn status(release: &Release) -> String {
    let remarks = [
        (release.origin() == ReleaseOrigin::Baseline).then(|| "as first found".to_owned()),
        (release.rollback_to > 0).then(|| format!("rollback to {}", release.rollback_to)),
        release.is_current.then(|| "current".to_owned()),
    ];
    let remarks: Vec<_> = remarks.into_iter().flatten().collect();
    if remarks.is_empty() {
        release.outcome.clone()
    } else {
        format!("{} ({})", release.outcome, remarks.join(", "))
    }
}

fn short(image: &str) -> String {
    let image = image.trim_start_matches(types::image::PREFIX);
    match image.split_once("@sha256:") {
        Some((name, digest)) => format!("{name}@{digest:.DIGEST_DIGITS$}"),
        None => image.to_owned(),
    }
}

fn row(release: &Release, is_short: bool) -> Row {
    let is_baseline = release.origin() == ReleaseOrigin::Baseline;
    let changed_images: BTreeSet<_> = release
        .services
        .iter()
        .filter(|service| is_baseline || service.action() != ReleaseAction::Keep)
        .map(|service| service.image.as_str())
        .filter(|image| !image.is_empty())
        .collect();
    let shown = |image: &str| if is_short { short(image) } else { image.to_owned() };
    let images: Vec<_> = changed_images.into_iter().map(shown).collect();

    let revisions = release.services.iter().map(|service| service.image_revision.as_str());
    let revisions: BTreeSet<_> = revisions.filter(|revision| !revision.is_empty()).collect();
    let image_revisions = Vec::from_iter(revisions).join(", ");

    // Only the table adds to the revision, because scripts read that field.
    let revision = if is_short && !["", release.revision.as_str()].contains(&&*image_revisions) {
        format!("{} (images: {image_revisions})", release.revision).trim_start().to_owned()
    } else {
        release.revision.clone()
    };

    let started = Timestamp(release.started_at_ns);
    let fields = [
        ("ID", json!(release.number.to_string())),
        ("Created", json!(human::ago(started, human::now()))),
        ("CreatedAt", json!(started.to_string())),
        ("User", json!(release.user)),
        ("Revision", json!(revision)),
        ("ImageRevisions", json!(image_revisions)),
        ("Status", json!(status(release))),
        ("Outcome", json!(release.outcome)),
        ("Current", json!(release.is_current)),
        ("Images", json!(images.join(", "))),
        ("Error", json!(release.failure)),
    ];
    Row::from_iter(fields.map(|(key, value)| (key.to_owned(), value)))
}

async fn show(client: &Client, stack: &str, releases: &[Release], number: u64) -> Result<()> {
    let request = CompareReleasesRequest { stack: stack.to_owned(), from: 0, to: number };
    let changes = call("show the release", client.releases().compare(request)).await?;
    let Some(release) = releases.iter().find(|release| release.number == number) else {
        return Err(CliError::NoSuch { kind: "release", wanted: number.to_string() });
    };

    let created = human::ago(Timestamp(release.started_at_ns), human::now());
    let obstacle = if release.failure.is_empty() { release.obstacle.as_str() } else { "" };
    let facts = [
        ("Release:", &*number.to_string()),
        ("Status:", &status(release)),
        ("Created:", &created),
        ("User:", &release.user),
        ("Revision:", &release.revision),
        ("Error:", &release.failure),
        ("Unusable:", obstacle),
    ];
    let notes = release.notes.iter().map(|note| ("Note:", note.as_str()));
    let mut lines: Vec<_> = facts
        .into_iter()
        .chain(notes)
        .filter(|(_, text)| !text.is_empty())
        .map(|(key, text)| format!("{key:10}{text}"))
        .collect();

    lines.push("Services:".to_owned());
    let services = release.services.iter().filter(|s| !s.image.is_empty());
    lines.extend(services.map(|service| match service.image_revision.as_str() {
        "" => format!("  {}  {}", service.name, service.image),
        revision => format!("  {}  {}  built from {revision}", service.name, service.image),
    }));

    if changes.from > 0 {
        lines.push(format!("Changes since release {}:", changes.from));
        lines.extend(changes.differences.iter().map(|change| {
            let service = &change.service;
            let key = &change.key;
            match (change.old.as_str(), change.new.as_str()) {
                ("", new) => format!("  + {service} {key}: {new}"),
                (old, "") => format!("  - {service} {key}: {old}"),
                (old, new) => format!("  ~ {service} {key}: {old} -> {new}"),
            }
        }));
    }

    lines.iter().try_for_each(|line| out::print(&escape::line(line)))
}
