//! Proposals that build on one another: once one of a chain is refused, so are all later ones,
//! because what they stand on is missing from the log.

use bytes::Bytes;

use crate::{Consensus, Input, ProposalId};

/// The chains of one member's proposals.
#[derive(Debug, Default)]
pub struct Chains {
    /// Chains are used one after the other, so the latest broken one is all there is to know.
    broken: Option<u64>,
}

impl Chains {
    /// Whether a proposal of this chain has to be refused. One without a chain stands alone.
    pub fn is_broken(&self, chain: Option<u64>) -> bool {
        chain.is_some() && chain == self.broken
    }

    /// The caller has refused a proposal of this chain.
    pub fn refused(&mut self, chain: Option<u64>) {
        self.broken = chain.or(self.broken);
    }

    /// Hands a proposal of `term` to the member, which may refuse it.
    pub fn propose(
        &mut self,
        member: &mut Consensus,
        chain: Option<u64>,
        (id, term, data): (ProposalId, u64, Bytes),
    ) {
        assert!(!self.is_broken(chain), "nothing follows a gap");
        member.handle(Input::Propose { id, term, data });
        if member.has_refused(id) {
            self.refused(chain);
        }
    }
}
