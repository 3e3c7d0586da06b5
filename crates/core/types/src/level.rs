//! Feature levels, which determine what a cluster may store. See `design/upgrades.md`.

/// The level of the last release. A leader raises an older state to it before it does anything
/// else.
pub const PREVIOUS: u32 = 7;

/// The newest level that this program knows. New clusters begin with it.
pub const NEWEST: u32 = 8;

/// A target backs up every volume that does not opt out.
pub const DEFAULT_BACKUPS: u32 = 8;

/// A replicated volume's copy counts as current only once it has shown that its disk is not older.
pub const PROVEN_COPIES: u32 = 8;

/// A primary reports that its file system is damaged, and how fast that fills.
pub const FILE_SYSTEM_REPORTS: u32 = 8;

/// A release stores the top-level `x-replicated` as a setting of its project.
pub const REPLICATED_PROJECTS: u32 = 8;

/// Join tokens expire.
pub const EXPIRING_TOKENS: u32 = 8;

/// The leader decides where the ports are open that a compose file leaves to the defaults.
pub const PORT_DEFAULTS: u32 = 8;

/// A task waits for the data that it has written, whichever client has deployed it.
pub const WAITING_TASKS: u32 = 8;

/// A snapshot that is due is required.
pub const REQUIRED_SNAPSHOTS: u32 = 8;

/// Traffic is encrypted unless an admin has turned that off.
pub const DEFAULT_ENCRYPTION: u32 = 8;

/// The cluster label that holds the [`LevelPolicy`].
pub const POLICY_LABEL: &str = "swarmd.feature-level";

/// When the cluster raises its feature level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LevelPolicy {
    /// When all managers have supported the next level for a grace period.
    #[default]
    Auto,
    /// Never, so that a downgrade remains possible.
    Hold,
    /// As soon as all managers support the next level, up to this one.
    UpTo(u32),
}

impl std::str::FromStr for LevelPolicy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.parse()) {
            ("auto", _) => Ok(Self::Auto),
            ("hold", _) => Ok(Self::Hold),
            (_, Ok(level @ 1..)) => Ok(Self::UpTo(level)),
            _ => Err("expected auto, hold, or the number of a level"),
        }
    }
}
