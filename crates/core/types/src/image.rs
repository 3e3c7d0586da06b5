//! Images that the managers store, and how services and engines name them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::id::ImageId;
use crate::meta::Meta;
use crate::node::Platform;
use crate::time::Timestamp;

/// The prefix of all references to stored images. It never resolves in public DNS.
pub const PREFIX: &str = "swarmd.internal/";

/// Cluster label: with `on`, a stored image is deleted with the last release that uses it.
pub const PRUNE_LABEL: &str = "swarmd.prune-images";

/// Cluster label: with the value `off`, the leader does not ask registries for newer images.
pub const CHECK_LABEL: &str = "swarmd.check-images";

/// The maximum number of stored images in a cluster.
pub const IMAGES_MAX: usize = 2_000;

/// The maximum number of projects that have built one image.
pub const BUILDS_MAX: usize = 256;

/// How long an image is kept for a deploy that neither accepts nor withdraws it.
pub const STAGING_TIME: Duration = Duration::from_secs(24 * 60 * 60);

/// The maximum number of layers in an image, which is also Docker Engine's limit.
pub const LAYERS_MAX: usize = 128;

/// The maximum number of platforms of one image.
pub const PLATFORMS_MAX: usize = 16;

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
    pub fn from_hex(digits: &str) -> Option<Self> {
        if digits.contains(char::is_uppercase) {
            return None;
        }

        hex::FromHex::from_hex(digits).ok().map(Self)
    }

    /// The digits without the algorithm.
    pub fn hex(&self) -> String {
        hex::encode(self.0)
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
///
/// The manifest of an image for several platforms is a *list*. It has only a name, an ID and
/// [`Self::entries`]. Engines never see a list, because each node gets its own entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The name with its tag, as [`short_name`] writes it.
    pub name: String,
    /// The platform that the image runs on.
    pub platform: Platform,
    /// The configuration. Its digest is the image ID, which is independent of layer compression.
    /// A list has its ID here too, with size 0, although no such blob exists.
    pub config: Blob,
    /// The layers, starting with the base layer.
    pub layers: Vec<Blob>,
    /// The images of a list, sorted by platform. Any other manifest has none.
    pub entries: Vec<ListEntry>,
}

/// The image of a list for one platform. The fields are as in [`Manifest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListEntry {
    /// Its platform.
    pub platform: Platform,
    /// Its configuration.
    pub config: Blob,
    /// Its layers.
    pub layers: Vec<Blob>,
}

impl Manifest {
    /// Returns a list of images. The leader gives it its ID.
    pub fn list(name: &str, images: impl IntoIterator<Item = Self>) -> Self {
        let entry = |Self { platform, config, layers, .. }| ListEntry { platform, config, layers };
        let mut entries: Vec<_> = images.into_iter().map(entry).collect();
        entries.sort_by(|a, b| a.platform.cmp(&b.platform));

        Self {
            name: name.to_owned(),
            platform: Platform::default(),
            config: Blob { digest: Sha256([0; 32]), size_bytes: 0 },
            layers: Vec::new(),
            entries,
        }
    }

    /// Returns whether it is a list.
    pub fn is_list(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Returns the manifest for each platform, which is this one unless it is a list.
    pub fn images(&self) -> Vec<Self> {
        let image = |entry: &ListEntry| Self {
            name: self.name.clone(),
            platform: entry.platform.clone(),
            config: entry.config,
            layers: entry.layers.clone(),
            entries: Vec::new(),
        };
        if self.is_list() { self.entries.iter().map(image).collect() } else { vec![self.clone()] }
    }

    /// Returns its platforms.
    pub fn platforms(&self) -> impl Iterator<Item = &Platform> {
        let own = (!self.is_list()).then_some(&self.platform);
        own.into_iter().chain(self.entries.iter().map(|entry| &entry.platform))
    }

    /// Returns its platforms as users read them, separated by commas.
    pub fn platform_names(&self) -> String {
        Vec::from_iter(self.platforms().map(Platform::to_string)).join(",")
    }

    /// Returns the configurations of all its platforms.
    pub fn configs(&self) -> impl Iterator<Item = Blob> {
        let own = (!self.is_list()).then_some(self.config);
        own.into_iter().chain(self.entries.iter().map(|entry| entry.config))
    }

    /// Returns the layers of all its platforms.
    pub fn all_layers(&self) -> impl Iterator<Item = Blob> {
        self.layers.iter().chain(self.entries.iter().flat_map(|entry| &entry.layers)).copied()
    }

    /// Returns the distinct blobs of all its platforms.
    pub fn blobs(&self) -> BTreeSet<Blob> {
        self.all_layers().chain(self.configs()).collect()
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

/// The origin of a stored image, and whether the tag that all projects share points to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImageKind {
    /// A pushed image that its tag points to.
    Tagged,
    /// Any other pushed image. The tags of projects may point to it.
    Untagged,
    /// A copy of a registry image. Its name is the image reference from a service spec, including
    /// the registry's digest. Each platform has its own record with that name.
    Copy,
}

/// What was known about a project when it built an image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Builder {
    /// Stored by releases that recorded nothing about it.
    #[default]
    Unknown,
    /// It was named only by its directory.
    Directory,
    /// The user has named it.
    Named,
    /// The user has named it, and the image also goes to its registry.
    Publisher,
    /// It had been deployed.
    Environment,
}

impl Builder {
    /// All kinds.
    pub const ALL: [Self; 5] =
        [Self::Unknown, Self::Directory, Self::Named, Self::Publisher, Self::Environment];

    /// Returns the name in records and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "",
            Self::Directory => "directory",
            Self::Named => "named",
            Self::Publisher => "publisher",
            Self::Environment => "environment",
        }
    }

    /// Returns the kind with a name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|builder| builder.name() == name)
    }
}

/// A build that has lost its project's tag. Its pipeline may still be about to deploy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplacedBuild {
    /// The reference of its image, which may be deleted.
    pub reference: String,
    /// As in [`ProjectBuild`].
    pub revision: String,
    /// As in [`ProjectBuild`].
    pub checkout: String,
    /// When it got the tag.
    pub tagged_at: Timestamp,
}

/// What an image is to a project that has built it, or has chosen it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProjectBuild {
    /// The git revision of its sources; empty if that is unknown.
    pub revision: String,
    /// Identifies the machine and the directory of the project; empty if they are unknown.
    pub checkout: String,
    /// The hash of what a Git source has built it from; empty for any other build.
    pub inputs: String,
    /// What was known about the project.
    pub builder: Builder,
    /// The builds that have had the project's tag shortly before, the newest first.
    pub replaced: Vec<ReplacedBuild>,
    /// When the project's tag was last pointed to the image, if it still does. Among the tags of a
    /// name, a later one has a higher value, whatever the clock does.
    pub tagged_at: Option<Timestamp>,
    /// Since when the image waits for the cluster to accept a deploy, if it does.
    pub staged_at: Option<Timestamp>,
}

impl ProjectBuild {
    /// Takes the project's tag from the image.
    pub fn untag(&mut self) {
        self.tagged_at = None;
        self.replaced.clear();
    }

    /// Returns whether the project's tag points to the image, or may be about to.
    pub fn holds_image(&self, now: Timestamp) -> bool {
        self.tagged_at.is_some() || self.is_staged(now)
    }

    /// Returns whether a deploy may still accept the image.
    pub fn is_staged(&self, now: Timestamp) -> bool {
        self.staged_at.is_some_and(|since| now < since.plus(STAGING_TIME))
    }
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
    /// Whether its last push is known to be an `image push`. Some stored images have no known
    /// origin.
    pub is_explicit: bool,
    /// The builds that have resulted in it, by project.
    pub builds: BTreeMap<String, ProjectBuild>,
}

impl StoredImage {
    /// Returns since when the tag of a project points to it.
    pub fn tagged_at(&self, project: &str) -> Option<Timestamp> {
        self.builds.get(project)?.tagged_at
    }

    /// Returns the projects whose tags point to it.
    pub fn projects(&self) -> impl Iterator<Item = &String> {
        self.builds.keys().filter(|project| self.tagged_at(project).is_some())
    }

    /// Returns whether the shared tag or that of a project points to it.
    pub fn has_tag(&self) -> bool {
        self.kind == ImageKind::Tagged || self.projects().next().is_some()
    }

    /// Returns whether it waits for a deploy.
    pub fn is_staged(&self, now: Timestamp) -> bool {
        self.builds.values().any(|build| build.is_staged(now))
    }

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
/// stack, so no deployer can name it, and nodes do not take it for a stored image. It contains the
/// project, because two of them may build at once with one engine.
pub fn build_name(project: &str, name: &str) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_word = |word: &str| !word.is_empty() && word.as_bytes().iter().all(is_plain);

    // Docker allows a separator only between two words.
    let component = if project.split(['-', '_']).all(is_word) {
        project.to_owned()
    } else {
        hex::encode(project)
    };
    format!("build.{}", qualified(name).replacen(PREFIX, &format!("{PREFIX}{component}/"), 1))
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
    fn each_project_builds_under_a_valid_tag_of_its_own() {
        assert_eq!(build_name("pr-7", "web"), "build.swarmd.internal/pr-7/web:latest");
        assert_eq!(build_name("a-", "a/b:1"), "build.swarmd.internal/612d/a/b:1");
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
