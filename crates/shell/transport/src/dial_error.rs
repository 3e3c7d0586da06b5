//! Errors from connecting to a manager.

use std::error::Error;
use std::io;

use pki::renewal::{ClockProblem, validity_problem};
use rustls::{AlertDescription, CertificateError};
use types::{NodeId, Timestamp};

/// The advice for a connection that opens and then stalls, as it does if large packets are lost.
pub const MTU_HINT: &str = "if this persists, the path may drop large packets, so lower the MTU of \
                            this machine's interface, for example to 1280";

/// Why a connection failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// The address is invalid.
    #[error("\"{addr}\" is not an address of the form HOST:PORT")]
    BadAddress {
        /// The dialed address.
        addr: String,
    },
    /// The host name does not resolve.
    #[error("cannot reach {addr}: the host name is not known")]
    UnknownHost {
        /// The dialed address.
        addr: String,
    },
    /// The connection was refused.
    #[error("cannot reach {addr}: connection refused; is swarmd running there, on this port?")]
    Refused {
        /// The dialed address.
        addr: String,
    },
    /// The host is unreachable.
    #[error("cannot reach {addr}: {reason}; check the address, the network and firewalls")]
    Unreachable {
        /// The dialed address.
        addr: String,
        /// The I/O error.
        reason: String,
    },
    /// The server does not speak HTTP/2 over TLS.
    #[error("{addr} does not answer like a manager of a cluster: {reason}; check address and port")]
    NotAManager {
        /// The dialed address.
        addr: String,
        /// What it did instead.
        reason: String,
    },
    /// The TLS handshake timed out.
    #[error(
        "{addr} does not answer like a manager of a cluster: it did not finish a TLS handshake \
         within {secs} s; check address and port, and whether it is overloaded; {MTU_HINT}"
    )]
    Slow {
        /// The dialed address.
        addr: String,
        /// The timeout.
        secs: u64,
    },
    /// The server's certificate has a different root.
    #[error(
        "{addr} belongs to another cluster, or to one whose root certificate was replaced: its \
         certificate was not issued by the root certificate this node trusts"
    )]
    OtherCluster {
        /// The dialed address.
        addr: String,
    },
    /// The server has a worker certificate.
    #[error("{addr} is a node of this cluster, but not a manager; use the address of a manager")]
    WorkerCertificate {
        /// The dialed address.
        addr: String,
    },
    /// Another node has the address now.
    #[error("{addr} is node {found}, expected was node {expected}")]
    OtherNode {
        /// The dialed address.
        addr: String,
        /// The expected node.
        expected: NodeId,
        /// The node that answered.
        found: NodeId,
    },
    /// The manager's certificate is not valid now.
    #[error("cannot trust {addr}: {problem}")]
    Clock {
        /// The dialed address.
        addr: String,
        /// The direction of the error, and its size if known.
        problem: ValidityError,
    },
    /// The manager refuses this node's certificate.
    #[error("{addr} refuses this node's certificate: {because}")]
    CertificateRefused {
        /// The dialed address.
        addr: String,
        /// The reason, derived from the TLS alert.
        because: RejectionReason,
    },
    /// The local socket cannot be opened.
    #[error("cannot reach the local socket {path}: {reason}")]
    LocalSocket {
        /// The socket's path.
        path: String,
        /// The cause, with a hint.
        reason: String,
    },
    /// Anything else.
    #[error("cannot connect to {addr}: {reason}")]
    Other {
        /// The dialed address.
        addr: String,
        /// The underlying error.
        reason: String,
    },
}

/// A certificate is outside its validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValidityError {
    /// It has expired or is not valid yet, by a known amount.
    #[error("its {0}")]
    By(#[from] ClockProblem),
    /// It is not valid yet, by an unknown amount.
    #[error("its certificate is not valid yet; synchronise the clocks of both machines")]
    NotYetValid,
    /// It has expired, by an unknown amount.
    #[error("its certificate has expired, or the clock of one of the two machines is off")]
    Expired,
}

/// Why a manager rejected a node's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RejectionReason {
    /// It is outside its validity period according to the manager's clock.
    #[error(
        "it has expired or is not valid yet by that manager's clock; synchronise the clocks, or \
         join again if it has expired"
    )]
    NotValidNow,
    /// The manager trusts different roots.
    #[error("it was not issued by that cluster's root certificate; join that cluster first")]
    UnknownAuthority,
    /// Anything else.
    #[error("it is not one that a node of that cluster would have; join again")]
    NotANode,
}

/// Finds the dial error among the sources of a failed call, if there is one.
#[must_use]
pub fn explain<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a DialError> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref::<DialError>() {
            return Some(found);
        }
        next = error.source();
    }
    None
}

impl DialError {
    /// Returns whether the manager and this node trust different roots. Which side detects that
    /// depends on how many rotations separate them.
    #[must_use]
    pub fn is_other_root(&self) -> bool {
        matches!(
            self,
            Self::OtherCluster { .. }
                | Self::CertificateRefused { because: RejectionReason::UnknownAuthority, .. }
        )
    }

    /// Classifies a failed TCP connection.
    pub(crate) fn tcp(addr: &str, error: &io::Error) -> Self {
        let addr = addr.to_owned();
        match error.kind() {
            io::ErrorKind::ConnectionRefused => Self::Refused { addr },
            _ => Self::Unreachable { addr, reason: error.to_string() },
        }
    }

    /// Classifies a failed TLS handshake, or an alert that came right after the handshake.
    pub(crate) fn tls(addr: &str, error: &io::Error, now: Timestamp) -> Self {
        let addr = addr.to_owned();
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        match tls {
            Some(rustls::Error::InvalidCertificate(refused)) => {
                Self::certificate(addr, refused, now)
            }
            Some(rustls::Error::AlertReceived(alert)) => Self::alert(addr, *alert),
            Some(other) => Self::NotAManager { addr, reason: other.to_string() },
            None => {
                Self::NotAManager { addr, reason: format!("it closed the connection ({error})") }
            }
        }
    }

    fn certificate(addr: String, refused: &CertificateError, now: Timestamp) -> Self {
        use CertificateError as E;
        let clock = |addr, problem| Self::Clock { addr, problem };
        match refused {
            E::UnknownIssuer | E::BadSignature => Self::OtherCluster { addr },
            E::NotValidForName | E::NotValidForNameContext { .. } => {
                Self::WorkerCertificate { addr }
            }
            E::Expired => clock(addr, ValidityError::Expired),
            E::NotValidYet => clock(addr, ValidityError::NotYetValid),
            E::ExpiredContext { not_after, .. } => {
                let end = Timestamp::from_secs(not_after.as_secs());
                let problem = validity_problem(Timestamp::ZERO, end, now);
                clock(addr, problem.map_or(ValidityError::Expired, ValidityError::By))
            }
            E::NotValidYetContext { not_before, .. } => {
                let start = Timestamp::from_secs(not_before.as_secs());
                let problem = validity_problem(start, Timestamp::MAX, now);
                clock(addr, problem.map_or(ValidityError::NotYetValid, ValidityError::By))
            }
            other => Self::NotAManager { addr, reason: other.to_string() },
        }
    }

    fn alert(addr: String, alert: AlertDescription) -> Self {
        use AlertDescription as A;
        let because = match alert {
            A::CertificateExpired => RejectionReason::NotValidNow,
            A::UnknownCA | A::DecryptError => RejectionReason::UnknownAuthority,
            A::AccessDenied
            | A::BadCertificate
            | A::CertificateUnknown
            | A::CertificateRevoked
            | A::UnsupportedCertificate => RejectionReason::NotANode,
            other => {
                let reason = format!("it ended the handshake with {other:?}");
                return Self::NotAManager { addr, reason };
            }
        };
        Self::CertificateRefused { addr, because }
    }
}
