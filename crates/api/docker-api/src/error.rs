//! API errors, with the status codes that dockerd uses.

use std::fmt::Display;

use docker_json::read::ReadError;
use http::StatusCode;
use rpc::Refusal;
use tonic::{Code, Status};

use crate::phrases;

/// Tools retry an update if the message ends with these words.
const STALE: &str = "update out of sequence";

/// The result of a request.
pub type Result<T> = std::result::Result<T, ApiError>;

/// An error response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status code.
    pub status: StatusCode,
    /// The message for the user.
    pub message: String,
}

impl ApiError {
    /// Creates an error with the given status.
    pub fn new(status: StatusCode, message: impl Display) -> Self {
        Self { status, message: message.to_string() }
    }

    /// Creates a 400 error for an invalid request.
    pub fn invalid(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates a 503 error for a request that this node cannot serve now.
    pub fn unavailable(message: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// Creates a 501 error for a feature that this version lacks.
    pub fn unsupported(message: impl Display) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }

    /// Creates an error from an engine's error response.
    pub fn from_engine(status: StatusCode, response: &serde_json::Value) -> Self {
        Self::new(status, response["message"].as_str().unwrap_or("the engine refused"))
    }

    /// Adds dockerd's [phrase](crate::phrases) for this error to the cause, before any hint.
    #[must_use]
    pub fn with_phrase(self, phrase: impl Display) -> Self {
        let mut refusal = types::Refusal::from_message(&self.message);
        refusal.cause = format!("{} ({phrase})", refusal.cause);
        Self::new(self.status, refusal)
    }

    /// Converts the failure of a call that only needs the leader. A leader that has just lost its
    /// quorum knows only that it no longer leads.
    pub fn from_leader(status: Status) -> Self {
        if status.code() == Code::Unavailable && Refusal::of(&status).is_none() {
            return Self::from(status).with_phrase(phrases::NO_QUORUM);
        }
        status.into()
    }

    /// Converts the failure of a write. `new_object` is what it creates, such as `service web`.
    pub fn from_write(status: Status, new_object: Option<String>) -> Self {
        match (status.code(), new_object) {
            (Code::AlreadyExists, Some(object)) => {
                Self::from(status).with_phrase(format_args!("{object} already exists"))
            }
            _ => Self::from_leader(status),
        }
    }

    /// Creates a 404 error for the named object.
    pub fn not_found(what: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("{what} not found"))
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Invalid(why) => Self::invalid(why),
            ReadError::Unsupported(why) => Self::unsupported(why),
        }
    }
}

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        if Refusal::of(&status) == Some(Refusal::Outdated) {
            let why = status.message().trim_start_matches(STALE).trim_start_matches([':', ' ']);
            return Self::new(StatusCode::INTERNAL_SERVER_ERROR, format!("{why}: {STALE}"));
        }

        let code = match status.code() {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
                StatusCode::BAD_REQUEST
            }
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists => StatusCode::CONFLICT,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let error = Self::new(code, status.message());

        if Refusal::of(&status) == Some(Refusal::NoQuorum) {
            return error.with_phrase(format_args!(
                "{}. {}",
                phrases::NO_LEADER,
                phrases::NO_QUORUM
            ));
        }
        error
    }
}
