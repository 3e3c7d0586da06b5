//! The port for users: opening it, and telling where it is.

use std::net::SocketAddr;
use std::time::Duration;

use monitoring::observed;
use types::user_port::{self, UserPort};
use wire::api;
use wire::swarm::v1::{Member, StatusRequest, StatusResponse};

use crate::client::{Client, call, retry_on_conflict};
use crate::cluster::current_cluster;
use crate::error::Result;
use crate::out;
use crate::wait::Wait;

/// How long to wait for the managers to report on the port. They poll each other every 2 seconds.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);

async fn status(client: &Client) -> Result<StatusResponse> {
    let mut cluster = client.cluster();
    call("ask for the status", cluster.status(StatusRequest {})).await
}

/// Opens the default port, unless a manager serves users or an admin has turned the setting off.
/// Failures are warnings, because the caller has already printed a token.
pub(super) async fn ensure_open(client: &Client) {
    let port = UserPort::everywhere(user_port::DEFAULT);
    let open = async || {
        let status = status(client).await?;
        if !urls(&status).is_empty() {
            return Ok(false);
        }

        let cluster = current_cluster(client).await?;
        let mut spec = cluster.spec.unwrap_or_default();
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        if labels.contains_key(user_port::LABEL) {
            return Ok(false);
        }
        labels.insert(user_port::LABEL.to_owned(), port.to_string());

        let request = api::UpdateClusterRequest {
            cluster_id: cluster.id,
            cluster_version: cluster.meta.and_then(|meta| meta.version),
            spec: Some(spec),
            rotation: None,
        };
        let mut control = client.control();
        call("open the port for users", control.update_cluster(request)).await?;
        Ok(true)
    };

    match retry_on_conflict(open).await {
        Ok(true) => {
            out::note(&format!(
                "opened the port for users, {}/tcp, on all managers",
                user_port::DEFAULT
            ));
            wait_until_open(client, port).await;
        }
        Ok(false) => explain(client).await,
        Err(error) => out::note_with_hints(&format!("warning: {error}")),
    }
}

/// Waits until each manager that answers has opened the port or has failed to, and reports that.
pub(crate) async fn wait_until_open(client: &Client, setting: UserPort) {
    let Some(address) = setting.address() else {
        return;
    };
    let has_reported = |member: &Member| {
        let port = format!(":{}", address.port());
        let failure = format!(" {address}: ");
        member.version.is_empty()
            || (member.user_addresses.iter()).any(|open| open.ends_with(&port))
            || (member.observed.iter()).any(|problem| problem.message.contains(&failure))
    };
    let mut wait = Wait::begin().at_most(OPEN_TIMEOUT);
    while let Ok(status) = status(client).await {
        if status.members.iter().all(has_reported) || !wait.try_again().await {
            return connection_notes(&status).iter().for_each(|l| out::note_with_hints(l));
        }
    }
}

/// Says where a token can be used, or why it cannot be used yet.
pub(super) async fn explain(client: &Client) {
    if let Ok(status) = status(client).await {
        connection_notes(&status).iter().for_each(|l| out::note_with_hints(l));
    }
}

fn connection_notes(status: &StatusResponse) -> Vec<String> {
    let observed = status.members.iter().flat_map(|member| &member.observed);
    let mut lines: Vec<_> = observed
        .filter(|problem| problem.kind == observed::USER_PORT)
        .map(|problem| format!("warning: {}\nhint: {}", problem.message, problem.hint))
        .collect();

    let urls = urls(status);
    if !urls.is_empty() {
        lines.push(format!(
            "to connect, set SWARMCTL_TOKEN to a token, and SWARMCTL_HOST to {}",
            urls.join(" or ")
        ));
    } else if lines.is_empty() {
        lines.push(
            "warning: no manager has a port for users, so tokens cannot be used yet\n\
             hint: run `swarmctl cluster update --user-port 2376`"
                .into(),
        );
    }
    lines
}

/// Returns a URL for each port for users.
pub(crate) fn urls(status: &StatusResponse) -> Vec<String> {
    let url_of = |member: &Member, address: &str| {
        let address: SocketAddr = address.parse().ok()?;
        let (advertised, _) = member.addr.rsplit_once(':')?;
        Some(if address.ip().is_unspecified() {
            format!("https://{advertised}:{}", address.port())
        } else {
            format!("https://{address}")
        })
    };
    let mut urls = Vec::new();
    for member in &status.members {
        urls.extend((member.user_addresses.iter()).filter_map(|address| url_of(member, address)));
    }
    urls.sort();
    urls.dedup();
    urls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_on_all_addresses_is_reached_at_the_advertised_one() {
        let member = |addr: &str, open: &str| Member {
            addr: addr.into(),
            user_addresses: vec![open.into()],
            ..<_>::default()
        };
        let members = vec![
            member("[fd00::1]:2377", "[::]:2376"),
            member("m2.example.com:2377", "0.0.0.0:2376"),
            member("10.0.0.3:2377", "192.0.2.3:443"),
        ];
        let status = StatusResponse { members, ..<_>::default() };
        let expected =
            ["https://192.0.2.3:443", "https://[fd00::1]:2376", "https://m2.example.com:2376"];
        assert_eq!(urls(&status), expected);
    }
}
