//! The state of a replicated volume, as managers report it to clients.

/// The state of a group of replicated volumes. The API carries its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicationState {
    /// The copies are being created or deleted.
    Creating,
    /// Both copies are current.
    Replicated,
    /// The primary and the standby are exchanging their roles.
    Switching,
    /// Only one copy is current.
    Degraded,
    /// The standby is being rebuilt.
    Syncing,
    /// No task can use the volumes.
    Unavailable,
}

impl ReplicationState {
    const ALL: [Self; 6] = [
        Self::Creating,
        Self::Replicated,
        Self::Switching,
        Self::Degraded,
        Self::Syncing,
        Self::Unavailable,
    ];

    /// Returns the name that the API and the commands use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Replicated => "replicated",
            Self::Switching => "switching",
            Self::Degraded => "degraded",
            Self::Syncing => "syncing",
            Self::Unavailable => "unavailable",
        }
    }

    /// Returns the state with this name. A newer manager may report one that is not known.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Returns whether tasks can use the primary copy.
    pub fn is_serving(self) -> bool {
        matches!(self, Self::Replicated | Self::Degraded | Self::Syncing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_names_round_trip() {
        for name in ["creating", "replicated", "switching", "degraded", "syncing", "unavailable"] {
            assert_eq!(ReplicationState::from_name(name).map(ReplicationState::name), Some(name));
        }
        assert_eq!(ReplicationState::from_name("frozen"), None);
    }
}
