//! Refuses a client's change of one service if it does harm that the user has not accepted.

use admission::{Consent, Consequence, Review};
use cluster_state::Draft;
use types::naming::ACCEPT_LABEL;
use types::{Service, ServiceSpec};

use super::Result;

/// How a request to create, update or roll back a service accepts harm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acceptance {
    /// The client has `--accept`, and says whether it was given.
    Flag(bool),
    /// The user has confirmed the harms of a refusal, which has this checksum.
    Refusal(u32),
    /// The client can only send a code in a label.
    Label(Option<String>),
}

impl Acceptance {
    /// Reads the label in the spec of a request from a client other than `swarmctl`.
    pub fn of_label(spec: &ServiceSpec) -> Self {
        Self::Label(spec.annotations.labels.get(ACCEPT_LABEL).cloned())
    }

    /// Ends the review of a change that has stored `service`, and returns its consequences.
    ///
    /// # Errors
    /// If one of them is a harm that is not accepted. The draft must then be dropped.
    pub fn check(
        &self,
        review: &Review,
        draft: &Draft,
        service: &Service,
    ) -> Result<Vec<Consequence>> {
        let consent = match self {
            Self::Flag(accepts) => Consent::given(*accepts, &[]),
            Self::Refusal(checksum) => Consent::Refusal(*checksum),
            Self::Label(code) => Consent::Label {
                old: review.before().services().get(service.id).map(|old| &**old),
                new: &service.spec,
                code: code.as_deref(),
            },
        };

        let consequences = review.finish(draft);
        review.harms(draft, &consequences).check(consent)?;
        Ok(consequences)
    }
}
