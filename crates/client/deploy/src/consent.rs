//! Stops a plan that does harm before its first change, unless the user agrees.
//!
//! The leader finds most harms when it checks the plan, and refuses them again when the release
//! starts. The client adds those that only it can see. See `design/admission.md`.

use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::{consent, out};

use crate::earlier_backups::{self, NewVolume};
use crate::plan::Plan;
use crate::seeds::Baseline;

/// What a command does about harm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnHarm {
    /// It asks on a terminal, and fails elsewhere.
    #[default]
    Ask,
    /// It warns and continues. For a Git source, the leader still holds the commit.
    Accept,
}

impl OnHarm {
    /// Returns what the flag `--accept` asks for.
    pub fn from_flag(accepts: bool) -> Self {
        if accepts { Self::Accept } else { Self::Ask }
    }
}

/// The harms of a plan.
#[derive(Debug, Default)]
pub(crate) struct Harms {
    /// Those that the leader has found.
    pub(crate) of_leader: Vec<String>,
    /// Those that only the client can see.
    pub(crate) of_client: Vec<String>,
    /// The new volumes whose backups the user may ask about only after the deploy.
    pub(crate) unsearched: Vec<NewVolume>,
    /// The files that the project has for each volume whose edits are not sent.
    pub(crate) left_out_edits: Vec<(String, Baseline)>,
    /// Whether the user has agreed to all of them.
    pub(crate) are_confirmed: bool,
}

impl Harms {
    pub(crate) fn all(&self) -> Vec<String> {
        [self.of_leader.as_slice(), self.of_client.as_slice()].concat()
    }
}

impl Plan {
    /// Adds harms that the caller has found, as sentences.
    pub fn add_harms(&mut self, harms: Vec<String>) {
        self.harms.of_client.extend(harms);
    }

    /// Adds the new volumes that would start without the data of their backups. A take-over leaves
    /// this out, because it brings the data.
    pub async fn search_backups(&mut self, client: &Client) {
        let new_data = self.find_new_data(client).await;
        let found = earlier_backups::search(client, new_data).await;
        self.harms.of_client.extend(found.harms);
        self.harms.unsearched = found.denied;
    }

    /// Gets the user's consent to the harms of the plan. [`Self::apply`] does so too, unless this
    /// has been called.
    ///
    /// # Errors
    /// If there are harms, and the user does not agree. A dry run never asks.
    pub async fn confirm(&mut self) -> Result<()> {
        if self.harms.are_confirmed {
            return Ok(());
        }

        let harms = self.harms.all();
        let attempt = format!("deploy the {}", crate::noun::noun());
        match self.options.on_harm {
            OnHarm::Accept => {
                for harm in &harms {
                    out::note(&format!("warning: {harm}"));
                }
            }
            OnHarm::Ask if self.is_preview && !harms.is_empty() => {
                return Err(consent::refusal(&attempt, &harms));
            }
            OnHarm::Ask => consent::ask(&attempt, &harms).await?,
        }

        self.harms.are_confirmed = true;
        Ok(())
    }
}
