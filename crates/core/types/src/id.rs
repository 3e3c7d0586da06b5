//! Typed object IDs, written as 25 base-36 characters and stored as a `u128`.
//!
//! SwarmKit writes IDs as 25 characters of `[0-9a-z]`. A cluster's own managers generate all of its
//! IDs, so they can use 127 random bits with the top bit set, which always gives that length.

use std::fmt;
use std::num::NonZeroU128;
use std::str::FromStr;

use crate::entropy::Entropy;

/// The length of an ID in characters.
pub const ID_LEN: usize = 25;

const BASE: u64 = 36;
/// The number of base-36 digits that fit into a `u64`.
const WORD_DIGITS: usize = 12;
/// One more than the largest number of [`WORD_DIGITS`] digits.
const WORD: u128 = (BASE as u128).pow(WORD_DIGITS as u32);
const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
const TOP_BIT: u128 = 1 << 127;
/// The prefix that nearby IDs share: the ten bits below the top bit, or about two characters.
const NEIGHBOURS_MASK: u128 = 0x3ff << 117;

/// An error from parsing an ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseIdError {
    /// Not exactly [`ID_LEN`] characters.
    #[error("an id has 25 characters, this has {0}")]
    Length(usize),
    /// A character outside `[0-9a-z]`.
    #[error("an id is made of 0-9 and a-z, this has {0:?}")]
    Character(char),
    /// The value is outside the range that managers generate.
    #[error("this is not an id that a manager hands out")]
    Range,
}

fn encode(value: u128) -> [u8; ID_LEN] {
    let mut rest = value;
    let mut out = [b'0'; ID_LEN];
    // Encode one `u64` at a time, because a 128-bit division costs ten times as much as a 64-bit
    // one.
    for places in out.rchunks_mut(WORD_DIGITS) {
        let mut word = (rest % WORD) as u64;
        rest /= WORD;
        for place in places.iter_mut().rev() {
            *place = DIGITS[(word % BASE) as usize];
            word /= BASE;
        }
    }
    out
}

fn decode(text: &str) -> Result<NonZeroU128, ParseIdError> {
    let count = text.chars().count();
    if count != ID_LEN {
        return Err(ParseIdError::Length(count));
    }

    let mut digits = [0u64; ID_LEN];
    for (digit, c) in digits.iter_mut().zip(text.chars()) {
        *digit = match c {
            '0'..='9' => u64::from(c) - u64::from('0'),
            'a'..='z' => u64::from(c) - u64::from('a') + 10,
            _ => return Err(ParseIdError::Character(c)),
        };
    }

    let (first, words) = digits.split_at(ID_LEN % WORD_DIGITS);
    let number = |digits: &[u64]| digits.iter().fold(0, |n, digit| n * BASE + digit);
    let mut value = u128::from(number(first));
    for word in words.chunks(WORD_DIGITS) {
        value = value
            .checked_mul(WORD)
            .and_then(|v| v.checked_add(u128::from(number(word))))
            .ok_or(ParseIdError::Range)?;
    }
    NonZeroU128::new(value).ok_or(ParseIdError::Range)
}

fn draw(entropy: &mut dyn Entropy) -> NonZeroU128 {
    NonZeroU128::new(entropy.next_u128() | TOP_BIT).unwrap_or(NonZeroU128::MAX)
}

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident,)+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(NonZeroU128);

        impl $name {
            /// Generates a random ID.
            pub fn random(entropy: &mut dyn Entropy) -> Self {
                Self(draw(entropy))
            }

            /// Returns the ID as a number. Numbers sort in the same order as the strings.
            pub fn get(self) -> u128 {
                self.0.get()
            }

            /// Converts a number to an ID. Returns `None` for zero.
            pub fn from_u128(value: u128) -> Option<Self> {
                NonZeroU128::new(value).map(Self)
            }

            /// Returns this ID with the prefix of `place`, so that the two sort close together.
            #[must_use]
            pub fn near(self, place: u128) -> Self {
                let moved = (place & NEIGHBOURS_MASK) | (self.get() & !NEIGHBOURS_MASK);
                Self::from_u128(moved).unwrap_or(self)
            }

            /// The smallest id, for range scans.
            pub const MIN: Self = Self(NonZeroU128::MIN);

            /// The largest id, for range scans.
            pub const MAX: Self = Self(NonZeroU128::MAX);

            /// The id as 16 bytes, most significant first.
            pub fn to_bytes(self) -> [u8; 16] {
                self.0.get().to_be_bytes()
            }

            /// Converts 16 bytes to an ID. Returns `None` for any other length, or for zero.
            pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
                let bytes: [u8; 16] = bytes.try_into().ok()?;
                Self::from_u128(u128::from_be_bytes(bytes))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let digits = encode(self.0.get());
                f.pad(std::str::from_utf8(&digits).map_err(|_| fmt::Error)?)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                decode(text).map(Self)
            }
        }
    )+};
}

ids! {
    /// The ID of a cluster, which is the organization in all of its certificates.
    ClusterId,
    /// The ID of a node, which is the common name in its certificate.
    NodeId,
    /// The ID of a service.
    ServiceId,
    /// The ID of a task. It is never reused.
    TaskId,
    /// The ID of a network.
    NetworkId,
    /// The ID of a secret.
    SecretId,
    /// The ID of a config.
    ConfigId,
    /// The ID of a CSI volume.
    VolumeId,
    /// The ID of an extension.
    ExtensionId,
    /// The ID of an extension's resource.
    ResourceId,
    /// The ID of a user.
    UserId,
    /// The ID of a stack that deployers may work in.
    StackId,
    /// The ID of the user CA.
    AuthorityId,
    /// The ID of the variables of a project.
    VariablesId,
    /// The ID of a webhook.
    WebhookId,
    /// The ID of a release.
    ReleaseId,
    /// The ID of a Git source.
    GitSourceId,
    /// The ID of a volume claim.
    ClaimId,
    /// The ID of the ingress.
    IngressId,
    /// The ID of a routed host's certificate.
    CertificateId,
    /// The ID of a stored image's record.
    ImageId,
    /// The ID of a backup target.
    TargetId,
    /// The ID of a volume operation.
    OperationId,
    /// The ID of a replication group.
    ReplicationGroupId,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;
    use proptest::prelude::*;

    #[test]
    fn a_fresh_id_is_25_base36_characters_without_leading_zero() {
        let mut entropy = SeededEntropy::new(7);
        for _ in 0..1000 {
            let text = TaskId::random(&mut entropy).to_string();
            assert_eq!(text.len(), ID_LEN);
            assert!(!text.starts_with('0'));
            assert!(text.bytes().all(|b| DIGITS.contains(&b)));
        }
    }

    #[test]
    fn an_option_of_an_id_costs_no_extra_memory() {
        assert_eq!(size_of::<Option<NodeId>>(), 16);
    }

    #[test]
    fn rejects_invalid_ids() {
        assert_eq!("abc".parse::<NodeId>(), Err(ParseIdError::Length(3)));
        let upper = "A".repeat(25);
        assert_eq!(upper.parse::<NodeId>(), Err(ParseIdError::Character('A')));
        let huge = "z".repeat(25);
        assert_eq!(huge.parse::<NodeId>(), Err(ParseIdError::Range));
        let zero = "0".repeat(25);
        assert_eq!(zero.parse::<NodeId>(), Err(ParseIdError::Range));
    }

    proptest! {
        #[test]
        fn ids_round_trip_and_keep_their_order(a in 1u128.., b in 1u128..) {
            let (x, y) = (TaskId::from_u128(a).unwrap(), TaskId::from_u128(b).unwrap());
            prop_assert_eq!(x.to_string().parse::<TaskId>().unwrap(), x);
            prop_assert_eq!(x.cmp(&y), x.to_string().cmp(&y.to_string()));
            prop_assert_eq!(TaskId::from_bytes(&x.to_bytes()), Some(x));
        }
    }
}
