//! Runs calls to the managers over the connection of the agent's current session.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tonic::transport::Channel;
use tonic::{Code, Status};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The retry delay after a call that this node may not make.
const DENIED_PAUSE: Duration = Duration::from_secs(15);

/// The channel of the agent's session, or `None` while it has no session.
pub(crate) type Session = watch::Receiver<Option<Channel>>;

/// Runs `work` while there is a session. Restarts it when it returns or the session changes.
pub(crate) async fn with_each_session<F: Future<Output = Result<(), Status>>>(
    mut session: Session,
    work: impl Fn(Channel) -> F,
) -> ! {
    loop {
        let channel = session.borrow_and_update().clone();
        let attempt = async {
            let Some(channel) = channel else {
                return std::future::pending().await;
            };
            let ended = Box::pin(work(channel)).await;
            let is_denied = ended.is_err_and(|status| status.code() == Code::PermissionDenied);
            sleep(if is_denied { DENIED_PAUSE } else { RETRY_PAUSE }).await;
        };

        tokio::select! {
            Ok(()) = session.changed() => {}
            () = attempt => {}
        }
    }
}
