//! Serves the published web console for as long as this node is a manager.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use manager_client::client::Client;
use node::{AUDIT_TARGET, Handle, LocalManager, RefusalLog};
use transport::PeerInfo;
use types::access::Login;
use web_console::{Visitor, published};

/// The delay after the socket could not be created.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

struct Manager(LocalManager, RefusalLog);

impl published::Manager for Manager {
    fn host(&self) -> Option<String> {
        self.0.console_host()
    }

    fn visitor(&self, login: Login, from: IpAddr) -> Option<Visitor> {
        let user = self.0.user(login)?;
        let name = Some(user.name.as_str().into());
        let addr = SocketAddr::new(from, 0);
        let services = self.0.channel(PeerInfo::User { login, name, addr });
        Some(Visitor::new(Client::direct(services), user))
    }

    fn own_client(&self) -> Client {
        Client::direct(self.0.channel(PeerInfo::Local { uid: None }))
    }

    fn audit(&self, user: &str, from: IpAddr, call: &'static str) {
        let who = format!("user:{user}");
        let from = from.to_string();
        tracing::info!(target: AUDIT_TARGET, who, from, call, "request");
    }

    fn audit_refusal(&self, user: Option<&str>, from: IpAddr, call: &str, reason: &str) {
        let who = user.map_or("unknown-user".to_owned(), |user| format!("user:{user}"));
        self.1.write(&who, &from.to_string(), call, reason);
    }
}

/// Runs until the node stops.
pub(crate) async fn serve(node: Handle) {
    while let Some((manager, stopped)) = node.next_manager().await {
        tokio::select! {
            () = stopped => {}
            () = once_published(&node, manager) => {}
        }
    }
}

async fn once_published(node: &Handle, manager: LocalManager) {
    manager.console_published().await;
    let manager = Arc::new(Manager(manager, RefusalLog::default()));
    match node.listen_for_console() {
        Ok(listener) => match published::serve(listener, manager).await {},
        Err(error) => tracing::warn!(%error, "cannot serve the web console"),
    }
    tokio::time::sleep(RETRY_PAUSE).await;
}
