//! The one check for all deploys and rollbacks: which consequences need the user's consent.
//!
//! [`Harms::of`] picks them from a review, and [`Harms::check`] refuses them. Both are pure. Only
//! the entrances that a person or a client uses call them, so an automatic rollback never waits.
//! See `design/admission.md`.

use control_base::error::ControlError;
use types::hash::fnv1a;
use types::naming::{ACCEPT_LABEL, STACK_LABEL};
use types::{Service, ServiceSpec};
use volume_claims::continuity::mounts_of;
use volume_claims::upgrades::image_of;

use super::{Consequence, Data, Effect, ServiceChange, sentences};

/// What the user has agreed to.
#[derive(Debug, Clone, Copy)]
pub enum Consent<'a> {
    /// Every harm, as with `--accept`.
    All,
    /// The harms with these sentences, which the user has read. The list may be empty.
    Shown(&'a [String]),
    /// The harms of a refusal that the user has read, by the checksum of its first line.
    Refusal(u32),
    /// The change of one service whose code is in a label, for a client that has no `--accept`.
    Label {
        /// The service before the change, unless it is new.
        old: Option<&'a Service>,
        /// The spec after the change.
        new: &'a ServiceSpec,
        /// The value of the label in the request.
        code: Option<&'a str>,
    },
}

impl<'a> Consent<'a> {
    /// Returns the consent of a request of `swarmctl`.
    pub fn given(accepts_all: bool, shown: &'a [String]) -> Self {
        if accepts_all { Self::All } else { Self::Shown(shown) }
    }
}

/// The consequences of a change that need consent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Harms(Vec<Consequence>);

impl Harms {
    /// Picks the harms among the consequences of these changes.
    pub fn of(consequences: &[Consequence], changes: &[ServiceChange<'_>]) -> Self {
        let is_harm = |consequence: &&Consequence| {
            let change = changes.iter().find(|change| change.name == consequence.service);
            change.is_some_and(|change| consequence.effect.is_harm(change))
        };
        Self(consequences.iter().filter(is_harm).cloned().collect())
    }

    /// Drops the harms of earlier images, for a change that also returns their data.
    pub fn forget_images(&mut self) {
        self.0.retain(|harm| !harm.effect.is_about_image());
    }

    /// Returns whether a rollback changes a credential.
    pub fn has_credentials(&self) -> bool {
        self.0.iter().any(|harm| harm.effect.is_about_credential())
    }

    /// Returns the harms as printable sentences.
    pub fn sentences(&self) -> Vec<String> {
        sentences(&self.0)
    }

    /// Fails unless the consent covers every harm.
    ///
    /// # Errors
    /// [`ControlError::Harmful`], with the harms and the way to accept them.
    pub fn check(&self, consent: Consent<'_>) -> Result<(), ControlError> {
        check(&self.sentences(), consent)
    }
}

/// Like [`Harms::check`], for harms that are already sentences.
///
/// # Errors
/// [`ControlError::Harmful`], with the harms and the way to accept them.
pub fn check(harms: &[String], consent: Consent<'_>) -> Result<(), ControlError> {
    if harms.is_empty() {
        return Ok(());
    }

    let causes = harms.join("; ");
    let remedy = match consent {
        Consent::All => return Ok(()),
        Consent::Shown(shown) if harms.iter().all(|harm| shown.contains(harm)) => return Ok(()),
        Consent::Refusal(checksum) if checksum == fnv1a(&causes) => return Ok(()),
        Consent::Shown(_) | Consent::Refusal(_) => "add --accept".to_owned(),
        Consent::Label { old, new, code } => {
            let expected = code_of(harms, old, new);
            if code.map(str::trim) == Some(expected.as_str()) {
                return Ok(());
            }
            format!("give the service the label {ACCEPT_LABEL}={expected}")
        }
    };
    Err(ControlError::Harmful(format!("{causes}\nhint: if that is what you want, {remedy}")))
}

/// Identifies a change, so that a label which stays in a file does not cover a later one.
///
/// The version of the rollback target stands for the present spec. Unlike the spec's own version,
/// it stays when the service is scaled or gets only the label, as it must before a rollback.
fn code_of(harms: &[String], old: Option<&Service>, new: &ServiceSpec) -> String {
    let origin = old.map_or_else(String::new, |old| {
        format!("{} {}", old.id, old.previous_spec_version.unwrap_or_default())
    });
    let change = format!("{origin}\n{}\n{}", image_of(new), harms.join("\n"));

    // The letter keeps YAML from reading the code as a number.
    format!("c{:08x}", fnv1a(&change))
}

impl Effect {
    /// Returns whether this effect of a change needs consent.
    fn is_harm(&self, change: &ServiceChange<'_>) -> bool {
        match self {
            Self::DataLeft { .. }
            | Self::DataDropped { .. }
            | Self::ProtectionEnded(..)
            | Self::RetentionShortened { .. }
            | Self::SnapshotImpossible { .. }
            | Self::PortsClosed { .. }
            | Self::PortsOpened { .. }
            | Self::VariableReturned(_)
            | Self::VariableRemoved(_)
            | Self::SecretReturned(_)
            | Self::LoginRemoved { .. } => true,
            // A service that already has the earlier image can still be scaled and restarted.
            Self::ImageDowngraded => change.old.map(image_of) != change.new.map(image_of),
            Self::SharedWithProject { data, .. } => is_declared_by_project(change, data),
            Self::MountKept { .. } | Self::ProtectionKept(..) | Self::LoginChanged { .. } => false,
        }
    }
}

/// Whether a project declares a volume as its own. Docker's clients mark an external volume only by
/// leaving out the project's label.
fn is_declared_by_project(change: &ServiceChange<'_>, data: &Data) -> bool {
    let mut mounts = change.new.into_iter().flat_map(mounts_of);
    mounts.any(|mount| Data::of(mount) == *data && mount.volume_label(STACK_LABEL).is_some())
}
