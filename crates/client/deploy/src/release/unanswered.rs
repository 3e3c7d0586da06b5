//! Starts a release although the leader may be lost before it answers.

use std::time::Duration;

use manager_client::error::{CliError, Result};
use manager_client::wait::Wait;
use rpc::Refusal;
use tonic::Code;
use wire::swarm::v1::{Release, StartReleaseRequest};

/// Sends `request` with `send`, and again while its outcome is unknown. The request names the
/// release that it follows, so the leader never carries it out twice.
///
/// # Errors
/// [`CliError::NotConverged`] if the release may have begun. Any other error means that it has not.
pub(super) async fn start<F>(
    request: &StartReleaseRequest,
    limit: Option<Duration>,
    mut send: impl FnMut() -> F,
) -> Result<Release>
where
    F: Future<Output = Result<Release>>,
{
    match send().await {
        Err(error) if error.is_in_doubt() => {}
        answer => return answer,
    }

    // The messages name no number, because the leader may record a baseline before the release.
    let mut wait = Wait::for_work("if the release has begun, it").at_most(limit);
    let since = match wait.ask(send).await {
        // Nothing proves that the release is this command's, so its success is not claimed.
        Err(error) if error.is(Refusal::Outdated) => "a release has begun meanwhile".to_owned(),
        // Only a fault of the request itself shows that the first one was refused too.
        Err(error @ CliError::Call { code, .. }) if code != Code::InvalidArgument => {
            format!("the second attempt has failed: {error}")
        }
        answer => return answer,
    };

    let stack = &request.stack;
    Err(CliError::NotConverged(format!(
        "the leader's answer was lost, and {since}\nhint: \
         `swarmctl compose -p {stack} history` shows whether the release has begun"
    )))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// What the cluster makes of a request.
    #[derive(Clone, Copy)]
    enum Reply {
        Started,
        Lost,
        NoQuorum,
        Outdated,
        Refused(Code),
    }

    /// Returns the outcome after these replies, the last of which repeats.
    async fn outcome(replies: &[Reply]) -> Result<Release> {
        let mut replies = replies.iter().chain(replies.last().into_iter().cycle());
        let failure = |code, refusal| {
            Err(CliError::Call { attempt: String::new(), why: String::new(), code, refusal })
        };
        let send = || {
            ready(match replies.next().unwrap() {
                Reply::Started => Ok(Release::default()),
                Reply::Lost => failure(Code::Unavailable, None),
                Reply::NoQuorum => failure(Code::Unavailable, Some(Refusal::NoQuorum)),
                Reply::Outdated => failure(Code::Aborted, Some(Refusal::Outdated)),
                Reply::Refused(code) => failure(*code, None),
            })
        };

        start(&StartReleaseRequest::default(), None, send).await
    }

    async fn exit_code(replies: &[Reply]) -> u8 {
        outcome(replies).await.map_or_else(|error| error.exit_code(), |_| 0)
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_request_is_sent_to_the_next_leader() {
        assert_eq!(exit_code(&[Reply::Lost, Reply::NoQuorum, Reply::Started]).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_release_that_may_have_begun_exits_with_3() {
        assert_eq!(exit_code(&[Reply::Lost, Reply::NoQuorum]).await, 3);
        assert_eq!(exit_code(&[Reply::Lost, Reply::Outdated]).await, 3);
        for code in [Code::Unauthenticated, Code::Internal] {
            assert_eq!(exit_code(&[Reply::Lost, Reply::Refused(code)]).await, 3);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_a_release_is_not_guessed() {
        for last in [Reply::NoQuorum, Reply::Outdated] {
            let message = outcome(&[Reply::Lost, last]).await.unwrap_err().to_string();
            assert!(!message.contains('1'), "{message}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_release_that_cannot_have_begun_fails() {
        assert_eq!(exit_code(&[Reply::NoQuorum, Reply::Started]).await, 1);
        assert_eq!(exit_code(&[Reply::Outdated]).await, 1);
        assert_eq!(exit_code(&[Reply::Lost, Reply::Refused(Code::InvalidArgument)]).await, 1);
    }
}
