//! `volume ls --removed` and `volume undelete`: the volumes whose data is still kept.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::json;
use wire::swarm::v1::{ListRemovedVolumesRequest, RemovedVolume, UndeleteVolumesRequest};

use super::operation;
use crate::client::{Client, call};
use crate::error::Result;
use crate::listing::{collect, time};
use crate::out::inspect::combine_errors;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::out::{self, human};
use crate::parse::filter::Filters;

/// The number of characters of an ID that a list shows.
const SHORT_ID_LEN: usize = 12;

/// Flags of `volume undelete`.
#[derive(Debug, Args)]
pub(crate) struct UndeleteArgs {
    /// ID of the removal, for a name that was removed several times; can be repeated
    #[arg(long = "id", value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    ids: Vec<String>,
    /// Names that the volumes had; those of one node get their data at the same moment
    #[arg(required = true, value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volumes: Vec<String>,
}

/// Returns the removed volumes that can come back, newest first.
///
/// # Errors
/// If the cluster does not answer.
pub(crate) async fn list(client: &Client) -> Result<Vec<RemovedVolume>> {
    let mut volumes = client.volumes();
    let all = collect(volumes.list_removed(ListRemovedVolumesRequest {}));
    call("list removed volumes", all).await
}

pub(super) async fn ls(client: &Client, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name", "node"])?;
    let passes = |key: &str, matches: &dyn Fn(&str) -> bool| {
        filters.get(key).is_empty() || filters.get(key).iter().any(|wanted| matches(wanted))
    };

    let mut volumes = list(client).await?;
    volumes.retain(|volume| {
        passes("name", &|prefix| volume.name.starts_with(prefix))
            && passes("node", &|node| volume.hostname == node || volume.node_id.starts_with(node))
    });

    let listing = Listing {
        columns: &[
            ("Name", "VOLUME NAME"),
            ("ID", "ID"),
            ("Node", "NODE"),
            ("Size", "SIZE"),
            ("RemovedAt", "REMOVED"),
            ("RemovedBy", "BY"),
            ("KeptUntil", "KEPT UNTIL"),
        ],
        extra: &[("NodeID", "NODE ID"), ("Spare", "SPARE")],
        table: None,
        rows: volumes.iter().map(|volume| row(volume, args)).collect(),
    };
    out::list(&listing, args)
}

fn row(volume: &RemovedVolume, args: &ListArgs) -> Row {
    let id_len = if args.no_trunc { volume.id.len() } else { SHORT_ID_LEN };
    let size = if volume.bytes == 0 { String::new() } else { human::bytes(volume.bytes) };

    Row::from_iter([
        ("ID".to_owned(), json!(format!("{:.id_len$}", volume.id))),
        ("Name".to_owned(), json!(volume.name)),
        ("Node".to_owned(), json!(volume.hostname)),
        ("NodeID".to_owned(), json!(volume.node_id)),
        ("Size".to_owned(), json!(size)),
        ("RemovedAt".to_owned(), json!(time(volume.removed_at_ns))),
        ("RemovedBy".to_owned(), json!(volume.user)),
        ("KeptUntil".to_owned(), json!(time(volume.kept_until_ns))),
        ("Spare".to_owned(), json!(volume.spare)),
    ])
}

pub(super) async fn undelete(client: &Client, args: UndeleteArgs) -> Result<()> {
    let attempt = format!("undelete volume {}", args.volumes.join(", "));
    let request = UndeleteVolumesRequest { names: args.volumes.clone(), ids: args.ids };
    let started = call(&attempt, client.volumes().undelete(request)).await?;

    let mut errors = Vec::new();
    for (name, id) in args.volumes.iter().zip(&started.operation_ids) {
        match operation::follow_id(client, &format!("undelete volume {name}"), id).await {
            Ok(done) => {
                if done.outcome.is_some_and(|outcome| !outcome.previous_volume.is_empty()) {
                    out::note(&format!(
                        "note: the data that {name} had until now is kept as a removed volume"
                    ));
                }
                out::print(name)?;
            }
            Err(error) => errors.push(error),
        }
    }
    combine_errors(errors)
}

/// Returns the note that a volume can come back.
pub(super) fn kept_note(name: &str, kept_until_ns: u64) -> String {
    let until = time(kept_until_ns);
    format!("note: {name} is kept until {until}; `swarmctl volume undelete {name}` brings it back")
}
