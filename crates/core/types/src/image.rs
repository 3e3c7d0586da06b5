//! Images that the managers store, and how services and engines name them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::id::ImageId;
use crate::meta::Meta;
use crate::node::Platform;

/// The prefix of all references to stored images. It never resolves in public DNS.
pub const PREFIX: &str = "swarmd.internal/";

/// Cluster label: with `on`, a stored image is deleted with the last release that uses it.
pub const PRUNE_LABEL: &str = "swarmd.prune-images";

/// Cluster label: with the value `off`, the leader does not ask registries for newer images.
pub const CHECK_LABEL: &str = "swarmd.check-images";

/// The maximum number of stored images in a cluster.
pub const IMAGES_MAX: usize = 2_000;

/// The maximum number of layers in an image, which is also Docker Engine's limit.
pub const LAYERS_MAX: usize = 128;

/// The maximum size of an image's configuration or manifest.
pub const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

/// The maximum size of a layer. It keeps sums of sizes from overflowing.
pub const LAYER_BYTES_MAX: u64 = 1 << 40;

/// The Docker Hub prefixes that short names omit.
const IMPLIED: [&str; 4] =
    ["docker.io/library/", "docker.io/", "index.docker.io/library/", "index.docker.io/"];

/// A SHA-256 digest, written `sha256:HEX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sha256(pub [u8; 32]);

/// An error from parsing a SHA-256 digest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a SHA-256 digest")]
pub struct DigestError(String);

impl Sha256 {
    /// Reads 64 lower-case hexadecimal digits.
    pub fn from_hex(hex: &str) -> Option<Self> {
        let is_digit = |b: u8| matches!(b, b'0'..=b'9' | b'a'..=b'f');
        if hex.len() != 64 || !hex.bytes().all(is_digit) {
            return None;
        }
        let mut bytes = [0; 32];
        for (at, byte) in bytes.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).ok()?;
        }
        Some(Self(bytes))
    }

    /// The digits without the algorithm.
    pub fn hex(&self) -> String {
        self.0.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl fmt::Display for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.hex())
    }
}

impl FromStr for Sha256 {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let digest = text.strip_prefix("sha256:").and_then(Self::from_hex);
        digest.ok_or_else(|| DigestError(text.chars().take(80).collect()))
    }
}

/// A layer or the configuration of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Blob {
    /// The digest of its bytes as they are stored, compressed or not.
    pub digest: Sha256,
    /// Its length.
    pub size_bytes: u64,
}

/// The name, platform and blobs of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The name with its tag, as [`short_name`] writes it.
    pub name: String,
    /// The platform that the image runs on.
    pub platform: Platform,
    /// The configuration. Its digest is the image ID, which is independent of layer compression.
    pub config: Blob,
    /// The layers, starting with the base layer.
    pub layers: Vec<Blob>,
}

impl Manifest {
    /// Returns the distinct blobs.
    pub fn blobs(&self) -> BTreeSet<Blob> {
        self.layers.iter().copied().chain([self.config]).collect()
    }

    /// Returns the reference that services use after a push.
    pub fn reference(&self) -> String {
        format!("{}@{}", qualified(&self.name), self.config.digest)
    }

    /// Its tag in the engine of a node.
    pub fn engine_name(&self) -> String {
        tagged_with(&qualified(&self.name), self.config.digest)
    }
}

/// The origin of a stored image, and whether its tag still points to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImageKind {
    /// A pushed image that its tag points to.
    Tagged,
    /// A pushed image whose tag was removed or points to a newer image.
    Untagged,
    /// A copy of a registry image. Its name is the image reference from a service spec, including
    /// the registry's digest.
    Copy,
}

/// An image whose blobs a majority of the managers had when it was recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredImage {
    /// The id of the record.
    pub id: ImageId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Where it came from.
    pub kind: ImageKind,
    /// The name, platform and blobs.
    pub manifest: Manifest,
    /// The stacks whose releases have used it since it was last pushed.
    pub released_by: BTreeSet<String>,
}

impl StoredImage {
    /// Returns the reference that specs use for this image.
    pub fn reference(&self) -> String {
        match self.kind {
            ImageKind::Copy => self.manifest.name.clone(),
            ImageKind::Tagged | ImageKind::Untagged => self.manifest.reference(),
        }
    }
}

/// Returns whether a reference points to an image that only the managers have.
pub fn is_stored(reference: &str) -> bool {
    reference.starts_with(PREFIX)
}

/// A reference without its tag and digest. A colon before the last slash belongs to a port.
pub fn repository(reference: &str) -> &str {
    let name = reference.split_once('@').map_or(reference, |(name, _)| name);
    match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => name,
    }
}

/// A name as `docker image ls` shows it: without Docker Hub's prefix or a digest, and with a tag.
pub fn short_name(reference: &str) -> String {
    let name = reference.split_once('@').map_or(reference, |(name, _)| name);
    let name = name.strip_prefix(PREFIX).unwrap_or(name);
    let implied = IMPLIED.iter().find_map(|prefix| name.strip_prefix(prefix));
    let name = implied.unwrap_or(name);
    if repository(name) == name { format!("{name}:latest") } else { name.to_owned() }
}

/// Returns the name with [`PREFIX`] prepended. A registry's host becomes part of the path, so it is
/// converted to lower case and its colon is replaced.
pub fn qualified(name: &str) -> String {
    let name = short_name(name);
    let (path, tag) = name.split_at(repository(&name).len());
    format!("{PREFIX}{}{tag}", path.to_lowercase().replace(':', "_"))
}

/// Returns the tag under which `swarmctl` builds an image. It contains [`PREFIX`] and belongs to no
/// stack, so no deployer can name it, and nodes do not take it for a stored image.
pub fn build_name(name: &str) -> String {
    format!("build.{}", qualified(name))
}

/// The tag of a stored image in the engine of a node. Engines know an image by digest only if they
/// pulled it from a registry, so the tag holds the ID. Other references stay as they are.
pub fn engine_name(reference: &str) -> String {
    let pinned = reference.split_once('@').filter(|_| is_stored(reference));
    match pinned.and_then(|(_, digest)| digest.parse().ok()) {
        Some(id) => tagged_with(reference, id),
        None => reference.to_owned(),
    }
}

fn tagged_with(reference: &str, id: Sha256) -> String {
    format!("{}:{}", repository(reference), id.hex())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_canonical_digests() {
        let digest = Sha256([0xab; 32]);
        assert_eq!(digest.to_string().parse(), Ok(digest));
        let hex = digest.hex();
        for text in [&hex.to_uppercase(), &hex[1..], &format!("+{}", &hex[1..])] {
            assert_eq!(Sha256::from_hex(text), None, "{text}");
        }
        assert!(hex.parse::<Sha256>().is_err());
    }

    #[test]
    fn normalizes_names_to_one_reference() {
        for (name, reference) in [
            ("web", "swarmd.internal/web:latest"),
            ("docker.io/library/web:1", "swarmd.internal/web:1"),
            ("swarmd.internal/web:1@sha256:00", "swarmd.internal/web:1"),
            ("Host:5000/a/b", "swarmd.internal/host_5000/a/b:latest"),
            ("ghcr.io/a/b:RC1", "swarmd.internal/ghcr.io/a/b:RC1"),
        ] {
            assert_eq!(qualified(name), reference);
            assert_eq!(qualified(reference), reference);
        }
    }

    #[test]
    fn only_a_stored_image_has_another_name_in_the_engine() {
        let id = Sha256([1; 32]);
        let local = engine_name(&format!("{PREFIX}shop/web:1@{id}"));
        assert_eq!(local, format!("{PREFIX}shop/web:{}", id.hex()));
        assert_eq!(engine_name(&local), local);
        let pulled = format!("shop/web:1@{id}");
        assert_eq!(engine_name(&pulled), pulled);
    }
}
