//! Opens and closes the port for users as the cluster's setting says, while this node is a manager.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use manager::observations::UserPorts;
use node::LocalManager;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::context::Shared;
use crate::phase::Phase;
use crate::socket::Access;
use crate::tls::Configs;
use crate::user_port::{self, Port};

/// The delay before the next attempt to open a port that is in use.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Runs until it is dropped. `flagged` has the addresses that `--api` has opened.
pub(crate) async fn follow(shared: Arc<Shared>, flagged: watch::Receiver<Vec<SocketAddr>>) {
    let mut phases = shared.phase.subscribe();
    loop {
        let phase = phases.borrow_and_update().clone();
        let flagged = flagged.borrow().clone();
        tokio::select! {
            // The sender is part of `shared`, so the channel stays open.
            _ = phases.changed() => {}
            () = in_phase(&shared, phase, &flagged) => {}
        }
    }
}

/// Follows the setting whenever the node runs a manager. Never returns.
async fn in_phase(shared: &Arc<Shared>, phase: Phase, flagged: &[SocketAddr]) {
    if let Phase::Active(node) = phase {
        while let Some((manager, stopped)) = node.next_manager().await {
            tokio::select! {
                () = stopped => {}
                () = on_manager(shared, &manager, flagged) => {}
            }
        }
    }
    std::future::pending().await
}

/// Serves the configured port, and starts over when the setting changes. Never returns.
async fn on_manager(shared: &Arc<Shared>, manager: &LocalManager, flagged: &[SocketAddr]) {
    loop {
        let address = manager.user_address();
        // A flag for the same port wins, because it may restrict the address or add names.
        let wanted = address.filter(|at| flagged.iter().all(|own| own.port() != at.port()));
        tokio::select! {
            () = manager.user_address_changed(address) => {}
            () = serve(shared, manager, flagged, wanted) => {}
        }
    }
}

/// Opens the port `wanted`, retrying on failure, and serves it. Never returns. Dropping the future
/// closes the port and its connections.
async fn serve(
    shared: &Arc<Shared>,
    manager: &LocalManager,
    flagged: &[SocketAddr],
    wanted: Option<SocketAddr>,
) {
    let report = |opened: Option<SocketAddr>, failed| {
        let open = flagged.iter().copied().chain(opened).collect();
        let observations = manager.alerts.observations();
        observations.set_user_ports(UserPorts { open, failed });
    };
    report(None, None);
    let Some(addr) = wanted else {
        return std::future::pending().await;
    };

    let mut has_warned = false;
    let listener = loop {
        match TcpListener::bind(addr).await {
            Ok(listener) => break listener,
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%addr, %error, "cannot open the port for users; retrying");
                }
                report(None, Some((addr, error.to_string())));
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    };

    report(Some(addr), None);
    tracing::info!(%addr, "serving users");
    let port =
        Port { shared: shared.clone(), access: Access::Engine, configs: Configs::new(Vec::new()) };
    user_port::accept(listener, port).await;
}
