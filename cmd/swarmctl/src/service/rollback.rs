//! `service rollback`.

use clap::Args;

use super::change::{Update, note_snapshots, send};
use crate::client::Client;
use crate::error::Result;
use crate::member_sets::{MemberArgs, Scope};
use crate::wait::{self, Target, WaitArgs};
use crate::{out, resolve};

/// Flags of `service rollback`.
#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// Continue even if that leaves data behind, removes backups or a login, or brings back a
    /// credential
    #[arg(long)]
    accept: bool,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    members: MemberArgs,
    /// Name or ID
    service: String,
}

/// Rolls a service back, prints its name and waits for it to converge.
pub(crate) async fn run(client: &Client, args: &RollbackArgs) -> Result<()> {
    let service = resolve::service(client, &args.service).await?;
    let updated = send(client, Update::rollback(&service), args.accept).await?;
    let target = Target::of(&updated);
    out::print(&target.name)?;
    let given = args.members.give_after_change(client, Scope::Service, &target.id).await?;
    let result = wait::converge(client, vec![target], &args.wait).await;
    note_snapshots(client, &updated, &args.wait).await;
    given.end(client, args.wait.detach, result).await
}
