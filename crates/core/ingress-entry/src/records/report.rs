//! The result of a pass, and what the cluster stores of it.

use std::time::Duration;

use types::Timestamp;
use types::ingress::Ingress;
use types::ingress::dns::{Zone, ZoneAccess};

use super::intent::{Goal, Intent};

/// What became of an intent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The records were already right.
    Confirmed,
    /// The records were written.
    Written,
    /// The name belongs to somebody else.
    Foreign(String),
    /// The name has no route, and no records of the cluster.
    Unused,
    /// The provider refused something about this name.
    Failed(String),
}

/// A failure that concerns all names of a zone, and ends a pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneFailure {
    /// The cause and its fix.
    pub message: String,
    /// How long the provider asked the cluster to wait.
    pub retry_after: Option<Duration>,
}

/// The result of a pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The zone.
    pub zone: String,
    /// How it was reached.
    pub access: ZoneAccess,
    /// The intents that came to an end.
    pub outcomes: Vec<(Intent, Outcome)>,
    /// Whether the credentials passed a test write.
    pub is_checked: bool,
    /// What ended the pass early.
    pub failure: Option<ZoneFailure>,
}

impl Report {
    /// Returns the ingress with this report in it, or `None` if that changes nothing.
    pub fn applied_to(&self, ingress: &Ingress, now: Timestamp) -> Option<Ingress> {
        let mut new = ingress.clone();
        let mut zones = new.dns_zones.iter_mut();
        let zone = zones.find(|zone| zone.name == self.zone && zone.access == self.access)?;
        for (intent, outcome) in &self.outcomes {
            store(zone, intent, outcome, now);
        }
        if let Some(failure) = &self.failure {
            zone.problem.clone_from(&failure.message);
        } else if self.is_checked {
            (zone.checked_at, zone.problem) = (now, String::new());
        }
        (new != *ingress).then_some(new)
    }
}

fn store(zone: &mut Zone, intent: &Intent, outcome: &Outcome, now: Timestamp) {
    let Some(name) = zone.names.get_mut(&intent.host) else {
        return;
    };

    match (outcome, &intent.goal) {
        (Outcome::Failed(why), _) => return name.problem.clone_from(why),
        (Outcome::Foreign(why), _) => {
            name.addresses.clear();
            name.problem.clone_from(why);
        }
        // If the route has returned meanwhile, the name is added again as a new one.
        (Outcome::Unused, _) | (_, Goal::Delete) => {
            zone.names.remove(&intent.host);
            return;
        }
        (_, Goal::Publish(addresses)) => {
            // The write of a former leader may have landed without its report.
            if *outcome == Outcome::Written || name.addresses != *addresses {
                name.changed_at = now;
                name.reason = intent.reason.clone();
            }
            name.addresses.clone_from(addresses);
            name.problem.clear();
        }
    }

    name.is_adopting &= !intent.is_adopting;
}
