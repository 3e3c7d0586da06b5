//! The user of the current call.
//!
//! It is a task-local value, so that the code that reads and writes the cluster state finds it
//! whichever service calls that code.

use tonic::Status;
use types::access::Login;

tokio::task_local! {
    static LOGIN: Option<Login>;
}

/// Runs work on behalf of a user, or of a node or the control socket if there is no login.
pub(crate) fn on_behalf_of<F: Future>(
    login: Option<Login>,
    work: F,
) -> impl Future<Output = F::Output> {
    LOGIN.scope(login, work)
}

/// Runs a manager's internal work, which no user role restricts.
pub fn as_manager<F: Future>(work: F) -> impl Future<Output = F::Output> {
    on_behalf_of(None, work)
}

/// The credential of the calling user; `None` if the caller is known not to be a user.
///
/// # Errors
/// If the caller is unknown, as in a task that a service has spawned or in a response stream.
pub fn current_login() -> Result<Option<Login>, Status> {
    let unknown = |_| Status::internal("the manager does not know on whose behalf it acts");
    LOGIN.try_with(|login| *login).map_err(unknown)
}

#[cfg(test)]
mod tests {
    use types::image::Sha256;

    use super::*;

    #[tokio::test]
    async fn spawned_task_does_not_inherit_the_login() {
        let user = Some(Login(Sha256([1; 32])));
        let both = async { (current_login(), tokio::spawn(async { current_login() }).await) };
        let (inside, spawned) = on_behalf_of(user, both).await;
        assert_eq!(inside.unwrap(), user);
        assert!(spawned.unwrap().is_err());
        assert_eq!(as_manager(async { current_login() }).await.unwrap(), None);
    }
}
