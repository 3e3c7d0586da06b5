//! Decides what happens to one file.

use deploy::Fingerprint;

use super::volume::Existing;

/// What the user has chosen for the files that the application has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Preference {
    None,
    Project,
    Application,
}

/// If the nodes of a volume need different steps for a file, the later one here counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// The volume has the project's version.
    Nothing,
    Add,
    Update,
    /// Replaces a change of the application, because the user has asked for that.
    Overwrite,
    /// Leaves the application's change, which may be the removal of the file.
    Keep,
    /// Leaves a database, whatever the user has chosen.
    KeepDatabase,
    /// Both sides have changed the file, or nothing records which one has.
    Conflict,
}

impl Step {
    /// Returns the step for a file, given what the volume has at its path.
    pub(super) fn of(
        in_project: Fingerprint,
        sent: Option<Fingerprint>,
        in_volume: Option<Existing>,
        preference: Preference,
    ) -> Self {
        if in_volume.is_some_and(|existing| existing.is_database) {
            return Self::KeepDatabase;
        }
        Self::decide(in_project, sent, in_volume.map(|existing| existing.fingerprint), preference)
    }

    /// Compares the project's version of a file with the one that was last sent, and with the one
    /// in the volume.
    fn decide(
        in_project: Fingerprint,
        sent: Option<Fingerprint>,
        in_volume: Option<Fingerprint>,
        preference: Preference,
    ) -> Self {
        if in_volume == Some(in_project) {
            return Self::Nothing;
        }
        if in_volume == sent {
            return if sent.is_none() { Self::Add } else { Self::Update };
        }

        match preference {
            Preference::Project => Self::Overwrite,
            Preference::None if sent != Some(in_project) => Self::Conflict,
            Preference::None | Preference::Application => Self::Keep,
        }
    }

    pub(super) fn sends(self) -> bool {
        matches!(self, Self::Add | Self::Update | Self::Overwrite)
    }

    /// Whether the volume cannot get a version that differs from the one last sent.
    pub(super) fn is_refused(self) -> bool {
        matches!(self, Self::KeepDatabase | Self::Conflict)
    }

    /// The word before a file in the output.
    pub(super) fn verb(self) -> Option<&'static str> {
        match self {
            Self::Nothing => None,
            Self::Add => Some("added"),
            Self::Update => Some("updated"),
            Self::Overwrite => Some("overwritten"),
            Self::Keep | Self::KeepDatabase => Some("kept"),
            Self::Conflict => Some("conflict"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_change_of_the_application_is_replaced_only_on_request() {
        let version = |name: &str| Fingerprint::of_link(Path::new(name));
        let by_default = [
            // The version that was sent, the one in the volume, and the step for "new".
            (None, None, Step::Add),
            (None, Some("new"), Step::Nothing),
            (Some("old"), Some("new"), Step::Nothing),
            (Some("old"), Some("old"), Step::Update),
            (Some("new"), Some("theirs"), Step::Keep),
            (Some("new"), None, Step::Keep),
            (Some("old"), Some("theirs"), Step::Conflict),
            (Some("old"), None, Step::Conflict),
            (None, Some("theirs"), Step::Conflict),
        ];

        for (sent, in_volume, expected) in by_default {
            let step = |preference| {
                Step::decide(version("new"), sent.map(version), in_volume.map(version), preference)
            };
            let is_changed = matches!(expected, Step::Keep | Step::Conflict);
            let or_chosen = |chosen| if is_changed { chosen } else { expected };

            assert_eq!(step(Preference::None), expected, "{sent:?} {in_volume:?}");
            assert_eq!(step(Preference::Project), or_chosen(Step::Overwrite));
            assert_eq!(step(Preference::Application), or_chosen(Step::Keep));
        }
    }
}
