//! Sealed records.
//!
//! ```text
//! key id 8 | salt 16 | number u64 | AES-256-GCM of the content | tag 16
//! ```
//!
//! Each [`Sealer`] derives its own cipher key from a random salt (HKDF-SHA-256), and counts nonces
//! from zero. Nonces therefore never repeat, even after a restart or on a cloned disk, and the
//! usage limit of random nonces does not apply.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};

use crate::key::{KEY_ID_BYTES, Key, random};

const SALT_BYTES: usize = 16;
const NUMBER_BYTES: usize = 8;
const TAG_BYTES: usize = 16;

/// The number of bytes that sealing adds to a record.
pub const OVERHEAD_BYTES: usize = ORIGIN_BYTES + NUMBER_BYTES + TAG_BYTES;

/// The key ID and the salt, which determine the cipher key.
type Origin = [u8; ORIGIN_BYTES];
const ORIGIN_BYTES: usize = KEY_ID_BYTES + SALT_BYTES;

/// The bytes after which a sealer changes its salt. This is far below AES-GCM's per-key limit.
const SALT_LIFE_BYTES: u64 = 1 << 34;

/// Why a record cannot be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The record's key is not available.
    #[error("it is encrypted with a different key")]
    NoKey,
    /// Authentication failed: the record was modified, or the context is wrong.
    #[error("it is damaged and cannot be decrypted")]
    Broken,
}

/// Seals records with one key. Not `Clone`: a copy would repeat its nonces.
#[derive(Debug)]
pub struct Sealer {
    key: Key,
    origin: Origin,
    cipher: LessSafeKey,
    records: u64,
    bytes: u64,
}

/// Decrypts records that were sealed with any of its keys.
#[derive(Debug)]
pub struct Opener {
    keys: Vec<Key>,
    /// Caches the last cipher key, because consecutive records usually share it.
    last: Option<(Origin, LessSafeKey)>,
}

fn cipher(key: &Key, origin: &Origin) -> LessSafeKey {
    let secret = Salt::new(HKDF_SHA256, origin).extract(key.expose());
    let derived = secret.expand(&[b"swarmd record"], &AES_256_GCM);
    LessSafeKey::new(derived.expect("HKDF gives one key's length").into())
}

fn nonce(number: [u8; NUMBER_BYTES]) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[NONCE_LEN - NUMBER_BYTES..].copy_from_slice(&number);
    Nonce::assume_unique_for_key(bytes)
}

impl Sealer {
    /// A sealer with a salt of its own.
    pub fn new(key: &Key) -> Self {
        let mut origin: Origin = random();
        origin[..KEY_ID_BYTES].copy_from_slice(&key.id());
        Self { key: key.clone(), cipher: cipher(key, &origin), origin, records: 0, bytes: 0 }
    }

    /// Its key.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// Encrypts `content` and appends the record to `out`. `context` is associated data: it is not
    /// stored, but must be the same for decryption.
    ///
    /// # Panics
    /// Panics if the content has 64 GiB or more.
    pub fn seal(&mut self, context: &[u8], content: &[u8], out: &mut Vec<u8>) {
        if self.bytes >= SALT_LIFE_BYTES {
            *self = Self::new(&self.key);
        }
        let number = self.records.to_be_bytes();
        self.records += 1;
        self.bytes += (content.len() + OVERHEAD_BYTES) as u64;
        out.reserve(content.len() + OVERHEAD_BYTES);
        out.extend_from_slice(&self.origin);
        out.extend_from_slice(&number);
        let start = out.len();
        out.extend_from_slice(content);
        let (nonce, context) = (nonce(number), Aad::from(context));
        let tag = self.cipher.seal_in_place_separate_tag(nonce, context, &mut out[start..]);
        out.extend_from_slice(tag.expect("a record is short").as_ref());
    }
}

impl Opener {
    /// An opener with these keys.
    pub fn new(keys: Vec<Key>) -> Self {
        Self { keys, last: None }
    }

    /// Decrypts a record.
    ///
    /// # Errors
    /// Fails if the key is not available, the record was modified, or `context` differs.
    pub fn open(&mut self, context: &[u8], record: &[u8]) -> Result<Vec<u8>, OpenError> {
        let (origin, rest) = record.split_first_chunk().ok_or(OpenError::Broken)?;
        let (number, sealed) = rest.split_first_chunk().ok_or(OpenError::Broken)?;
        let cipher = self.cipher_of(origin)?;
        let mut content = sealed.to_vec();
        let opened = cipher.open_in_place(nonce(*number), Aad::from(context), &mut content);
        let length = opened.map_err(|_| OpenError::Broken)?.len();
        content.truncate(length);
        Ok(content)
    }

    fn cipher_of(&mut self, origin: &Origin) -> Result<&LessSafeKey, OpenError> {
        if self.last.as_ref().is_none_or(|(last, _)| last != origin) {
            let named = self.keys.iter().find(|key| origin.starts_with(&key.id()));
            self.last = named.map(|key| (*origin, cipher(key, origin)));
        }
        let cipher = self.last.as_ref().map(|(_, cipher)| cipher);
        cipher.ok_or(OpenError::NoKey)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn sealed(sealer: &mut Sealer) -> Vec<u8> {
        let mut record = Vec::new();
        sealer.seal(b"here", b"secret", &mut record);
        record
    }

    #[test]
    fn a_record_opens_only_intact_with_its_key_and_context() {
        let (key, other) = (Key::generate(), Key::generate());
        let record = sealed(&mut Sealer::new(&key));
        assert_eq!(record.len(), b"secret".len() + OVERHEAD_BYTES);
        let refused = Opener::new(vec![other.clone()]).open(b"here", &record);
        assert_eq!(refused, Err(OpenError::NoKey));
        let mut opener = Opener::new(vec![other, key]);
        assert_eq!(opener.open(b"there", &record), Err(OpenError::Broken));
        for at in 0..record.len() {
            let mut changed = record.clone();
            changed[at] ^= 1;
            assert!(opener.open(b"here", &changed).is_err(), "byte {at}");
            assert!(opener.open(b"here", &record[..at]).is_err(), "cut at {at}");
        }
        assert_eq!(opener.open(b"here", &record).unwrap(), b"secret");
    }

    #[test]
    fn the_same_content_is_never_sealed_the_same_way() {
        let key = Key::generate();
        let (mut first, mut second) = (Sealer::new(&key), Sealer::new(&key));
        let mut records = vec![sealed(&mut first), sealed(&mut first), sealed(&mut second)];
        first.bytes = SALT_LIFE_BYTES;
        records.push(sealed(&mut first));
        assert_ne!(records[0][..ORIGIN_BYTES], records[3][..ORIGIN_BYTES]);
        let ciphertexts = records.iter().map(|r| &r[ORIGIN_BYTES + NUMBER_BYTES..]);
        assert_eq!(ciphertexts.collect::<BTreeSet<_>>().len(), 4);
        let mut opener = Opener::new(vec![key]);
        assert!(records.iter().all(|r| opener.open(b"here", r).is_ok()));
    }

    /// Pins the stored format. Python's `cryptography` generated this record.
    #[test]
    fn a_record_of_another_implementation_opens() {
        let hex = [
            "2823a36e27ce2c29000102030405060708090a0b0c0d0e0f0000000000000005",
            "4e023d87f528bb2bff51f0877da4484d13b26974dd46",
        ]
        .concat();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let record: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        let opened = Opener::new(vec![Key::new([7; 32])]).open(b"here", &record);
        assert_eq!(opened.unwrap(), b"secret");
    }
}
