//! Warns of published TCP ports that no program answers.
//!
//! A task counts as running whether or not it listens. So after a deploy, the node of one task of
//! each changed service connects to its ports, as it does for `port-forward`. A warning needs the
//! node's answer; a node that cannot tell causes none.

use std::collections::BTreeSet;
use std::time::Duration;

use deploy_plan::Action;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use manager_client::client::Client;
use manager_client::list;
use manager_client::wait::Wait;
use types::message::{NOTHING_LISTENS, ONLY_ON_LOOPBACK};
use wire::api::list_tasks_request::Filters;
use wire::api::port_config::Protocol;
use wire::api::{PortConfig, Service, TaskState};
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;
use wire::swarm::v1::{ConnectTask, ExecInput};

use super::row::Row;

/// How long a server may take to listen after the deploy has ended.
const PATIENCE: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// This many consecutive ports are a range, which a program such as an FTP server opens on demand.
const RANGE_LENGTH_MIN: u32 = 5;

/// The most ports of one service that are tried.
const PORTS_MAX: usize = 16;

/// Why a port does not answer.
#[derive(Debug, Clone, Copy)]
enum Silence {
    NoListener,
    OnlyOnLoopback,
}

/// Returns a warning for each port that does not answer.
pub(super) async fn warnings(client: &Client, rows: &[Row]) -> Vec<String> {
    let changed = rows.iter().filter(|row| row.planned != Some(Action::Keep));
    let checks = changed.filter_map(|row| Some(check(client, &row.short, row.service.as_ref()?)));
    join_all(checks).await.concat()
}

async fn check(client: &Client, name: &str, service: &Service) -> Vec<String> {
    let endpoint = service.spec.as_ref().and_then(|spec| spec.endpoint.as_ref());
    let ports = endpoint.map(|endpoint| ports_to_try(&endpoint.ports)).unwrap_or_default();
    if ports.is_empty() {
        return Vec::new();
    }
    let Some(task) = running_task(client, service).await else {
        return Vec::new();
    };

    let found = join_all(ports.iter().map(|port| lasting_silence(client, &task, *port))).await;
    ports
        .into_iter()
        .zip(found)
        .filter_map(|(port, silence)| Some(describe(name, port, silence?)))
        .collect()
}

/// Returns the published TCP ports inside the container, without ranges.
fn ports_to_try(published: &[PortConfig]) -> Vec<u32> {
    let targets: BTreeSet<_> = published
        .iter()
        .filter(|port| port.protocol() == Protocol::Tcp)
        .map(|port| port.target_port)
        .collect();
    let begins_range =
        |first: u32| (first..first + RANGE_LENGTH_MIN).all(|port| targets.contains(&port));
    let is_in_range =
        |port: u32| (port.saturating_sub(RANGE_LENGTH_MIN - 1)..=port).any(begins_range);

    targets.iter().copied().filter(|port| !is_in_range(*port)).take(PORTS_MAX).collect()
}

async fn running_task(client: &Client, service: &Service) -> Option<String> {
    let filters = Filters { service_ids: vec![service.id.clone()], ..Filters::default() };
    let tasks = list::tasks(client, &filters, true).await.ok()?;

    let running = tasks.into_iter().find(|task| {
        let runs = task.status.as_ref().is_some_and(|status| status.state() == TaskState::Running);
        runs && task.desired_state() == TaskState::Running
    });
    running.map(|task| task.id)
}

async fn lasting_silence(client: &Client, task: &str, port: u32) -> Option<Silence> {
    let mut wait = Wait::begin().every(RETRY_PAUSE).at_most(PATIENCE);
    loop {
        let silence = connect(client, task, port).await?;
        if !wait.try_again().await {
            return Some(silence);
        }
    }
}

/// Opens a connection to a port of a task, and closes it without sending anything.
async fn connect(client: &Client, task: &str, port: u32) -> Option<Silence> {
    let input = Input::Connect(ConnectTask { task_id: task.to_owned(), port });
    // Keep the input stream open, because closing it would cancel the request.
    let inputs = stream::iter([ExecInput { input: Some(input) }]).chain(stream::pending());
    let mut outputs = client.exec().run(inputs).await.ok()?.into_inner();

    match outputs.message().await.ok()??.output? {
        Output::Failure(why) => why.contains(NOTHING_LISTENS).then_some(Silence::NoListener),
        Output::Answer(answer) => {
            let is_local = answer.headers.iter().any(|header| header.name == ONLY_ON_LOOPBACK);
            is_local.then_some(Silence::OnlyOnLoopback)
        }
        _ => None,
    }
}

fn describe(service: &str, port: u32, silence: Silence) -> String {
    match silence {
        Silence::NoListener => format!(
            "warning: {service} publishes its port {port}, but nothing listens there yet\n\
             hint: correct the port, or add a healthcheck if the server is slow to start"
        ),
        Silence::OnlyOnLoopback => format!(
            "warning: {service} publishes its port {port}, but listens only on localhost\n\
             hint: make the server listen on 0.0.0.0"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_single_tcp_ports_but_no_ranges() {
        let tcp = |target_port| PortConfig { target_port, ..PortConfig::default() };
        let mut published: Vec<_> = [21, 80, 81, 80].into_iter().chain(900..905).map(tcp).collect();
        published.push(PortConfig { protocol: Protocol::Udp.into(), ..tcp(53) });

        assert_eq!(ports_to_try(&published), [21, 80, 81]);
    }
}
