//! `--ignore-members`, and the output of commands that wait for a member of a set.

use std::time::Duration;

use clap::Args;
pub(crate) use wire::swarm::v1::set_member_override_request::Scope;
use wire::swarm::v1::{ListDrainWaitsRequest, SetMemberOverrideRequest};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::wait::Wait;
use crate::{out, resolve};

/// How often a drain asks what it waits for.
const POLL: Duration = Duration::from_secs(1);

/// The flag of the commands that can stop a member.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct MemberArgs {
    /// Stop members of a set even while another member is away, which can cost the set its quorum
    #[arg(long)]
    pub(crate) ignore_members: bool,
}

/// The override that a command has given, if any.
#[derive(Debug, Default)]
pub(crate) struct Given(Option<SetMemberOverrideRequest>);

impl MemberArgs {
    /// Gives the override if the flag is set. `target` is the name or ID of what `scope` selects.
    pub(crate) async fn give(self, client: &Client, scope: Scope, target: &str) -> Result<Given> {
        self.give_for_slot(client, scope, target, 0).await
    }

    /// Like [`Self::give`], after the command has made its change, which an outage does not stop.
    pub(crate) async fn give_after_change(
        self,
        client: &Client,
        scope: Scope,
        target: &str,
    ) -> Result<Given> {
        Wait::for_work("the change").ask(|| self.give(client, scope, target)).await
    }

    /// Like [`Self::give`], for one copy of a volume.
    pub(crate) async fn give_for_slot(
        self,
        client: &Client,
        scope: Scope,
        target: &str,
        slot: u64,
    ) -> Result<Given> {
        if !self.ignore_members {
            return Ok(Given::default());
        }

        let target = match scope {
            Scope::Service => resolve::service(client, target).await?.id,
            _ => target.to_owned(),
        };
        let request =
            SetMemberOverrideRequest { target, scope: scope.into(), slot, withdraw: false };
        send(client, request.clone()).await?;
        Ok(Given(Some(request)))
    }
}

impl Given {
    /// Withdraws the override from the tasks that the command has not stopped, unless its work
    /// continues in the background. Returns the command's result.
    pub(crate) async fn end<T>(
        self,
        client: &Client,
        is_detached: bool,
        result: Result<T>,
    ) -> Result<T> {
        let continues = match &result {
            Ok(_) => is_detached,
            Err(error) => matches!(error, CliError::NotConverged(_)),
        };
        if let Some(request) = self.0
            && !continues
            && let Err(error) =
                send(client, SetMemberOverrideRequest { withdraw: true, ..request }).await
        {
            out::note(&format!("warning: --ignore-members stays in effect for an hour: {error}"));
        }
        result
    }
}

async fn send(client: &Client, request: SetMemberOverrideRequest) -> Result<()> {
    call("apply --ignore-members", client.member_sets().set_override(request)).await?;
    Ok(())
}

/// Prints what the drains of some nodes wait for, unless `shown` has it, and returns all of it.
pub(crate) async fn show_drain_waits(
    client: &Client,
    ids: &[String],
    shown: &[String],
) -> Vec<String> {
    let request = ListDrainWaitsRequest { node_ids: ids.to_vec() };
    // The drain itself reports a cluster that does not answer.
    let answer = call("list the waits", client.member_sets().list_drain_waits(request)).await;
    let waits = answer.map_or_else(|_| shown.to_vec(), |answer| answer.waits);

    for wait in waits.iter().filter(|wait| !shown.contains(wait)) {
        out::note(wait);
    }
    if shown.is_empty() && !waits.is_empty() {
        out::note(
            "hint: the drain continues once that member is healthy; --ignore-members does not wait",
        );
    }
    waits
}

/// Keeps printing what the drains of some nodes wait for.
pub(crate) async fn follow_drain_waits(
    client: &Client,
    ids: &[String],
    mut shown: Vec<String>,
) -> ! {
    let mut wait = Wait::begin().every(POLL);
    loop {
        wait.pause().await;
        shown = show_drain_waits(client, ids, &shown).await;
    }
}
