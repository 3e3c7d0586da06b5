//! `cluster update --keep-logs`, and `cluster logs`, which shows the result.

use std::time::Duration;

use clap::Args;
use manager_client::history;
use serde_json::json;
use wire::swarm::v1 as pb;

use super::{moment, row};
use crate::client::{Client, call};
use crate::error::Result;
use crate::out::listing::{ListArgs, Listing};
use crate::out::{self, human};
use crate::parse::filter::Filters;
use crate::parse::scalar;

const DAY_SECS: u64 = 24 * 3_600;

/// The flags of `cluster update` about kept logs.
#[derive(Debug, Args)]
pub(crate) struct RetentionArgs {
    /// Keep logs and history on two managers for this long, such as 14d; 0 deletes them
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration_with_days)]
    keep_logs: Option<Duration>,
    /// Disk space for logs and history on each of those managers (default: 2G)
    #[arg(long, value_name = "SIZE", value_parser = scalar::size)]
    keep_logs_size: Option<i64>,
}

impl RetentionArgs {
    /// Applies the flags that were given. Returns whether a setting changed.
    pub(crate) async fn apply(&self, client: &Client) -> Result<bool> {
        let request = pb::SetLogRetentionRequest {
            // Round up, because 0 seconds would delete everything.
            age_secs: self.keep_logs.map(|age| age.as_secs() + u64::from(age.subsec_nanos() > 0)),
            bytes: self.keep_logs_size.map(|bytes| u64::try_from(bytes).unwrap_or_default()),
        };
        if request == pb::SetLogRetentionRequest::default() {
            return Ok(false);
        }
        Ok(call("set how logs are kept", client.history().set_retention(request)).await?.changed)
    }
}

/// Lists the keepers.
pub(crate) async fn show(client: &Client, args: &ListArgs) -> Result<()> {
    Filters::parse(&args.filter, &[])?;
    let request = pb::GetLogRetentionRequest { with_status: true };
    let retention = history::read(client.history().get_retention(request)).await?;
    if retention.age_secs == 0 {
        out::note("this cluster keeps no logs and no history");
        out::note("hint: turn that on with `swarmctl cluster update --keep-logs 14d`");
    }

    let age = if retention.age_secs.is_multiple_of(DAY_SECS) {
        format!("{}d", retention.age_secs / DAY_SECS)
    } else {
        human::go_duration(Duration::from_secs(retention.age_secs))
    };
    let to_row = |keeper: &pb::LogKeeperInfo| {
        let unreachable =
            pb::LogKeeperStatus { error: "unreachable".into(), ..pb::LogKeeperStatus::default() };
        let status = keeper.status.as_ref().unwrap_or(&unreachable);
        let size = keeper.status.as_ref().map(|status| human::bytes(status.bytes));
        row(json!({
            "ID": keeper.node_id,
            "Node": keeper.node,
            "Status": if status.error.is_empty() { "ok" } else { &status.error },
            "Bytes": status.bytes,
            "Size": size.unwrap_or_default(),
            "Limit": format!("{age}, {}", human::bytes(retention.bytes)),
            "Oldest": if status.oldest_ns == 0 { String::new() } else { moment(status.oldest_ns) },
        }))
    };

    let listing = Listing {
        columns: &[
            ("Node", "KEEPER"),
            ("Status", "STATUS"),
            ("Size", "SIZE"),
            ("Limit", "LIMIT"),
            ("Oldest", "OLDEST LINE"),
        ],
        extra: &[("ID", "ID"), ("Bytes", "BYTES")],
        table: None,
        rows: retention.keepers.iter().map(to_row).collect(),
    };
    out::list(&listing, args)
}
