//! Stores and searches the logs and the history that managers keep.
//!
//! A *source* is something that writes lines, such as a task. A *keeper* is a manager that stores
//! them. Lines travel and rest in compressed *chunks*.
//!
//! ```text
//! engine ─> Batcher ── Batch ──> Store ─> SQLite files ─> Reader ── Page ──> merge ─> client
//!           (agent)             (each keeper)                             (any manager)
//! ```
//!
//! The keeper owns each source's [`Cursor`], and accepts only the batch that continues it. So no
//! line is stored twice, and the agent stores nothing. All times are nanoseconds since the Unix
//! epoch. This crate reads no clock and opens no socket. See `design/kept-logs.md`.

mod batcher;
pub mod chunk;
mod file;
pub mod keys;
pub mod merge;
mod messages;
mod reader;
mod retention;
mod store;
#[cfg(test)]
mod tests;

pub use batcher::Batcher;
pub use chunk::Pattern;
pub use messages::{
    Batch, Chunk, Coverage, Cursor, Gap, GapReason, Kind, Line, Page, Position, Query, Source,
};
pub use reader::Reader;
pub use retention::Limits;
pub use store::{Store, Stored};

/// One second, in the unit of all times.
pub const SECOND: u64 = 1_000_000_000;

/// One hour, in the unit of all times.
pub const HOUR: u64 = 3_600 * SECOND;

/// The latest time that SQLite's integers can hold.
pub const TIME_MAX: u64 = i64::MAX.unsigned_abs();

/// Why lines cannot be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The sender must ask for the cursor, and read its log again from there.
    #[error("the lines do not continue those that are stored")]
    WrongCursor,
    /// A chunk cannot be decrypted or decoded, or exceeds a limit.
    #[error("a chunk of lines is malformed or too large")]
    Malformed,
    /// The pattern of a search is invalid.
    #[error("{0}")]
    Pattern(#[from] regex::Error),
    /// SQLite has failed.
    #[error("{0}")]
    Database(#[from] rusqlite::Error),
    /// The file system has failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

impl Error {
    /// Whether reading a file has failed because of its content, so that a retry cannot help.
    fn is_damage(&self) -> bool {
        use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase, Unknown};
        match self {
            Self::Malformed => true,
            // A missing table has the code `Unknown`, and a value of the wrong type has none.
            Self::Database(error) => {
                matches!(
                    error.sqlite_error_code(),
                    None | Some(DatabaseCorrupt | NotADatabase | Unknown)
                )
            }
            Self::WrongCursor | Self::Pattern(_) | Self::Io(_) => false,
        }
    }
}

impl From<prost::DecodeError> for Error {
    fn from(_: prost::DecodeError) -> Self {
        Self::Malformed
    }
}

type Result<T> = std::result::Result<T, Error>;
