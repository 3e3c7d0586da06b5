//! Errors in compose files.

use std::fmt;

/// Why files cannot be deployed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ComposeError {
    /// A compose file, or the value of a secret or config, cannot be read.
    #[error("{0}")]
    Unreadable(String),
    /// A file is not a valid compose file.
    #[error("{0}")]
    Invalid(Problem),
    /// The command names a service that the files do not have.
    #[error("no such service: {0}")]
    UnknownService(String),
    /// The files are valid, but the cluster cannot give these keys the same meaning.
    #[error("{}", .0.iter().map(Problem::to_string).collect::<Vec<_>>().join("; "))]
    Unsupported(Vec<Problem>),
    /// The files are valid, but must say what becomes of something that a running service has.
    #[error("{}", .0.iter().map(Problem::to_string).collect::<Vec<_>>().join("\n"))]
    Undecided(Vec<Problem>),
}

pub(crate) type Result<T> = std::result::Result<T, ComposeError>;

/// One problem and its location.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Problem {
    /// The file and, if it is known, the line: `compose.yaml:12`.
    pub location: String,
    /// The key, such as `services.web.ports[0]`.
    pub path: String,
    /// The cause.
    pub why: String,
    /// What to do about it.
    pub hint: Option<&'static str>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [&self.location, &self.path] {
            if !part.is_empty() {
                write!(f, "{part}: ")?;
            }
        }
        f.write_str(&self.why)
    }
}

impl ComposeError {
    pub(crate) fn invalid(path: &str, why: impl fmt::Display) -> Self {
        Self::Invalid(Problem { path: path.to_owned(), why: why.to_string(), ..Problem::default() })
    }

    /// Adds a hint to an `Invalid` error that has none yet. Other errors are unchanged.
    pub(crate) fn with_hint(mut self, hint: &'static str) -> Self {
        if let Self::Invalid(problem) = &mut self {
            problem.hint.get_or_insert(hint);
        }
        self
    }

    /// Adds the location of its key to each problem that has none yet.
    pub(crate) fn located(mut self, find: impl Fn(&str) -> String) -> Self {
        let problems: &mut [Problem] = match &mut self {
            Self::Unreadable(_) | Self::UnknownService(_) => &mut [],
            Self::Invalid(problem) => std::slice::from_mut(problem),
            Self::Unsupported(problems) | Self::Undecided(problems) => problems.as_mut_slice(),
        };
        for problem in problems.iter_mut().filter(|p| p.location.is_empty()) {
            problem.location = find(&problem.path);
        }
        self
    }
}
