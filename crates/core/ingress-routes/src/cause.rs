//! Why an attempt to forward a request got no usable response.

use crate::retry::Failure;

/// The cause of a failed attempt. Proxies of different releases exchange its [code](Self::code).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The route has no ready task.
    NoTask,
    /// The task is stopping, or its node does not know it yet.
    NotAccepting,
    /// The connection to the task failed.
    TaskUnreachable,
    /// The connection to the proxy of the task's node failed.
    NodeUnreachable,
    /// The task did not complete the HTTP/2 handshake.
    NotHttp2,
    /// The task did not complete the TLS handshake.
    NotTls,
    /// The connection ended after the request was sent.
    ConnectionClosed,
    /// The connection to the task's node ended after the request was sent.
    NodeLost,
    /// The response could not be parsed.
    InvalidResponse,
    /// The task answered with status 101, although the client had not asked for that protocol.
    UnexpectedUpgrade,
    /// The client stalled or disconnected while it sent the body.
    RequestBody,
    /// The service for forward authentication gave no answer in time.
    AuthUnavailable,
    /// The route has a key of a later release.
    UnknownKey,
    /// The server of a route's URL gave no response.
    ServerUnreachable,
    /// That server did not complete the TLS handshake with a valid certificate.
    ServerUntrusted,
    /// A route's URL leads to the cluster itself, or to a link-local address.
    ServerForbidden,
    /// The route's stack is in maintenance.
    Maintenance,
    /// The client left after a long wait, in which the task answered no request.
    NoResponse,
}

impl Cause {
    const ALL: [Self; 18] = [
        Self::NoTask,
        Self::NotAccepting,
        Self::TaskUnreachable,
        Self::NodeUnreachable,
        Self::NotHttp2,
        Self::NotTls,
        Self::ConnectionClosed,
        Self::NodeLost,
        Self::InvalidResponse,
        Self::UnexpectedUpgrade,
        Self::RequestBody,
        Self::AuthUnavailable,
        Self::UnknownKey,
        Self::ServerUnreachable,
        Self::ServerUntrusted,
        Self::ServerForbidden,
        Self::Maintenance,
        Self::NoResponse,
    ];

    /// Returns the cause with this code, or `None` if it is of a later release.
    pub fn from_code(code: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| cause.code() == code)
    }

    /// Returns the name in the access log.
    pub fn code(self) -> &'static str {
        match self {
            Self::NoTask => "no-task",
            Self::NotAccepting => "not-accepting",
            Self::TaskUnreachable => "task-unreachable",
            Self::NodeUnreachable => "node-unreachable",
            Self::NotHttp2 => "not-http2",
            Self::NotTls => "not-tls",
            Self::ConnectionClosed => "connection-closed",
            Self::NodeLost => "node-lost",
            Self::InvalidResponse => "invalid-response",
            Self::UnexpectedUpgrade => "unexpected-upgrade",
            Self::RequestBody => "request-body",
            Self::AuthUnavailable => "auth-unavailable",
            Self::UnknownKey => "unknown-key",
            Self::ServerUnreachable => "server-unreachable",
            Self::ServerUntrusted => "server-untrusted",
            Self::ServerForbidden => "server-forbidden",
            Self::Maintenance => "maintenance",
            Self::NoResponse => "no-response",
        }
    }

    /// Describes the cause for operators.
    pub fn describe(self) -> &'static str {
        match self {
            Self::NoTask => "no task was ready",
            Self::NotAccepting => "the task accepted no more requests",
            Self::TaskUnreachable => "the task accepted no connection on the route's port",
            Self::NodeUnreachable => "the proxy on the task's node could not be reached",
            Self::NotHttp2 => "the task does not speak HTTP/2; remove protocol=h2c from the route",
            Self::NotTls => "the task does not speak TLS; remove protocol=https from the route",
            Self::ConnectionClosed => "the task closed the connection without a response",
            Self::NodeLost => "the connection to the task's node broke",
            Self::InvalidResponse => {
                "the response was not valid HTTP/1.1; a gRPC server needs protocol=h2c"
            }
            Self::UnexpectedUpgrade => "the task switched to a protocol that was not requested",
            Self::RequestBody => "the client did not finish the request's body",
            Self::AuthUnavailable => "the authentication service did not answer",
            Self::UnknownKey => "an entry node does not know a key of the route; upgrade it",
            Self::ServerUnreachable => "the server of the route's URL did not answer",
            Self::ServerUntrusted => {
                "TLS to the route's URL failed; a self-signed certificate needs url.insecure"
            }
            Self::ServerForbidden => {
                "the route's URL leads to a port of the cluster or to a link-local address"
            }
            Self::Maintenance => "the stack is in maintenance",
            Self::NoResponse => {
                "visitors left after a long wait, in which the task answered nothing"
            }
        }
    }

    /// Returns whether a task may have seen the request.
    pub fn failure(self) -> Failure {
        match self {
            Self::NoTask
            | Self::NotAccepting
            | Self::TaskUnreachable
            | Self::NodeUnreachable
            | Self::AuthUnavailable
            | Self::UnknownKey
            | Self::ServerUntrusted
            | Self::ServerForbidden
            | Self::Maintenance
            | Self::NotTls
            | Self::NotHttp2 => Failure::Unsent,
            Self::ConnectionClosed
            | Self::NodeLost
            | Self::NoResponse
            | Self::ServerUnreachable
            | Self::InvalidResponse
            | Self::UnexpectedUpgrade
            | Self::RequestBody => Failure::Broken,
        }
    }

    /// Whether the cause says something about the route that its number of ready tasks does not.
    /// Any client can cause [`Self::RequestBody`].
    pub fn is_route_problem(self) -> bool {
        !matches!(self, Self::NoTask | Self::RequestBody | Self::Maintenance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_read_back_and_is_in_the_manual() {
        let guide = include_str!("../../../../docs/reference/ingress.md");
        for cause in Cause::ALL {
            assert_eq!(Cause::from_code(cause.code()), Some(cause));
            assert!(guide.contains(&format!("`{}`", cause.code())), "{cause:?}");
        }
    }
}
