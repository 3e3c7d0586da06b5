//! Image archives: what `docker save` writes and `docker load` reads.
//!
//! [`Archive`] reads the format of Docker 20.10, that of Docker 25 and later, and plain OCI
//! layouts. It only notes where each blob lies and never extracts an entry. [`load`] lays out an
//! archive that all those engines load. Memory use does not depend on the size of an image.

mod documents;
mod entries;
pub mod load;
mod read;
mod salvage;
#[cfg(test)]
mod tests;

use std::io::{self, BufRead, Read, Write};

pub use documents::Config;
pub use read::{Archive, Image};
pub use salvage::Salvage;
use types::image::Sha256;

/// The first bytes of gzip data.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Why an archive cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// Its content is wrong.
    #[error("{0}")]
    Invalid(String),
    /// It cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn invalid<T>(why: impl Into<String>) -> Result<T, ArchiveError> {
    Err(ArchiveError::Invalid(why.into()))
}

/// Computes the digest of what is written to it.
#[derive(Clone)]
pub struct Hasher(aws_lc_rs::digest::Context);

impl Default for Hasher {
    fn default() -> Self {
        Self(aws_lc_rs::digest::Context::new(&aws_lc_rs::digest::SHA256))
    }
}

impl Hasher {
    /// The digest of some bytes.
    pub fn digest(bytes: &[u8]) -> Sha256 {
        let mut hasher = Self::default();
        hasher.update(bytes);
        hasher.finish()
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The digest of all bytes that were added.
    pub fn finish(self) -> Sha256 {
        let mut digest = [0; 32];
        digest.copy_from_slice(self.0.finish().as_ref());
        Sha256(digest)
    }
}

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether data is compressed with gzip. Nothing is consumed.
///
/// # Errors
/// If it cannot be read.
pub fn is_gzip(data: &mut impl BufRead) -> io::Result<bool> {
    Ok(data.fill_buf()?.starts_with(&GZIP_MAGIC))
}

/// The data, decompressed if it is compressed with gzip.
///
/// # Errors
/// If it cannot be read.
pub fn decompressed<'a>(mut data: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    Ok(if is_gzip(&mut data)? {
        Box::new(flate2::bufread::MultiGzDecoder::new(data))
    } else {
        Box::new(data)
    })
}
