//! When a request may be sent again.

/// How often a request that may have reached a task is repeated.
pub const REPEATS_MAX: u32 = 2;

/// How an attempt ended without a response. A response is never retried, whatever its status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// It is certain that no task has seen the request.
    Unsent,
    /// A task may have acted on the request.
    Broken,
}

/// Whether sending a request twice has the same effect as sending it once (RFC 9110).
pub fn is_idempotent(method: &str) -> bool {
    matches!(method, "GET" | "HEAD" | "OPTIONS" | "TRACE" | "PUT" | "DELETE")
}

/// The attempts of one request.
#[derive(Debug, Default)]
pub struct Attempts {
    repeats: u32,
}

impl Attempts {
    /// Notes a failure, and says whether another attempt may follow.
    pub fn may_retry(&mut self, failure: Failure, method: &str, has_whole_body: bool) -> bool {
        self.repeats += u32::from(failure == Failure::Broken);
        let is_safe = failure == Failure::Unsent || is_idempotent(method);
        has_whole_body && is_safe && self.repeats <= REPEATS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::Failure::{Broken, Unsent};
    use super::*;

    #[test]
    fn retries_sent_request_twice_and_only_if_idempotent() {
        assert!(Attempts::default().may_retry(Unsent, "POST", true));
        assert!(!Attempts::default().may_retry(Broken, "POST", true));
        assert!(!Attempts::default().may_retry(Unsent, "GET", false));
        let mut get = Attempts::default();
        let answers = [Broken, Unsent, Broken, Broken].map(|f| get.may_retry(f, "GET", true));
        assert_eq!(answers, [true, true, true, false]);
    }
}
