//! Chains of dependent proposals. Once one proposal is rejected, all later ones in its chain are
//! rejected too, because they depend on an entry that is not in the log.

use bytes::Bytes;

use crate::{Consensus, Input, ProposalId};

/// The chains of one member's proposals.
#[derive(Debug, Default)]
pub struct Chains {
    /// The latest broken chain. Chains never overlap, so earlier ones do not matter.
    broken: Option<u64>,
}

impl Chains {
    /// Returns whether proposals of this chain must be rejected. `None` is an independent proposal.
    pub fn is_broken(&self, chain: Option<u64>) -> bool {
        chain.is_some() && chain == self.broken
    }

    /// Marks a chain as broken because one of its proposals was rejected.
    pub fn refused(&mut self, chain: Option<u64>) {
        self.broken = chain.or(self.broken);
    }

    /// Submits a proposal to the member, and breaks the chain if it is rejected.
    pub fn propose(
        &mut self,
        member: &mut Consensus,
        chain: Option<u64>,
        proposal: (ProposalId, u64, Bytes),
    ) {
        let (id, term, data) = proposal;
        assert!(!self.is_broken(chain), "nothing follows a gap");

        member.handle(Input::Propose { id, term, data });
        if member.has_refused(id) {
            self.refused(chain);
        }
    }
}
