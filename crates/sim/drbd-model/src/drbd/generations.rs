//! Generation identifiers, by which two nodes tell whose data is newer (`drbd_uuid_compare`).

/// The current identifier of new metadata.
pub(super) const JUST_CREATED: u64 = 4;

/// What the source of a resync adds to its bitmap identifier.
const SYNC_OFFSET: u64 = 1 << 48;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Generations {
    pub(super) current: u64,
    /// The generation since which the bitmap counts changes, or 0.
    pub(super) bitmap: u64,
    pub(super) history: [u64; 2],
}

/// How the local data relates to the peer's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Same,
    /// `is_full` is whether the bitmaps may not cover the differences.
    Newer {
        is_full: bool,
    },
    Older {
        is_full: bool,
    },
    /// Both have changed. `is_full` is whether their common generation is only in the history.
    Split {
        is_full: bool,
    },
    Unrelated,
}

impl Default for Generations {
    fn default() -> Self {
        Self { current: JUST_CREATED, bitmap: 0, history: [0; 2] }
    }
}

impl Generations {
    /// Begins a generation that the peer does not have.
    pub(super) fn begin(&mut self, id: u64) {
        (self.bitmap, self.current) = (self.current, id);
    }

    /// Replaces the bitmap identifier, and moves the old one into the history.
    pub(super) fn rotate(&mut self, id: u64) {
        if self.bitmap != 0 {
            self.history = [self.bitmap, self.history[0]];
        }
        self.bitmap = id;
    }

    /// Returns the identifier that the target has during a resync.
    pub(super) fn begin_resync(&mut self, random: u64) -> u64 {
        self.rotate(match self.bitmap {
            0 | JUST_CREATED => random,
            id => id.wrapping_add(SYNC_OFFSET),
        });
        self.bitmap
    }

    /// Takes the source's identifiers at the end of a resync.
    pub(super) fn adopt(&mut self, source: Self) {
        let sync_id = std::mem::replace(self, source).current;
        self.rotate(sync_id);
    }

    /// Whether this source has begun a resync whose identifier never reached `target`.
    fn has_lost_sync_id(self, target: Self) -> bool {
        let id = self.history[0];
        id == target.current && id.wrapping_add(SYNC_OFFSET) == self.bitmap
    }

    /// Compares the identifiers, and repairs those of a source that has missed a message.
    pub(super) fn compare(&mut self, peer: &mut Self) -> Relation {
        let (newer, older) =
            (|is_full| Relation::Newer { is_full }, |is_full| Relation::Older { is_full });
        match (self.current, peer.current) {
            (JUST_CREATED, JUST_CREATED) => return Relation::Same,
            (JUST_CREATED, _) => return older(true),
            (_, JUST_CREATED) => return newer(true),
            _ => {}
        }
        if self.current == peer.current && (self.bitmap == 0) == (peer.bitmap == 0) {
            return Relation::Same;
        }
        if let Some(is_full) = peer.descends_from(*self) {
            return older(is_full);
        }
        if let Some(is_full) = self.descends_from(*peer) {
            return newer(is_full);
        }
        if self.bitmap == peer.bitmap && self.bitmap != 0 {
            return Relation::Split { is_full: false };
        }
        // The kernel also counts two empty entries as a match.
        if self.history.iter().any(|id| peer.history.contains(id)) {
            Relation::Split { is_full: true }
        } else {
            Relation::Unrelated
        }
    }

    /// If this data is newer than `other`, returns whether it must be sent in full.
    fn descends_from(&mut self, other: Self) -> Option<bool> {
        if self.current == other.current {
            let was_source = self.bitmap != 0;
            if was_source && other.history == [self.bitmap, self.history[0]] {
                self.rotate(0);
            }
            return was_source.then_some(false);
        }
        if self.has_lost_sync_id(other) {
            (self.bitmap, self.history[0]) = (self.history[0], self.history[1]);
        }
        if self.bitmap == other.current {
            return Some(false);
        }
        self.history.contains(&other.current).then_some(true)
    }
}
