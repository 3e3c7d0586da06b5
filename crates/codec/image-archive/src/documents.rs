//! The JSON documents of an image archive, with only the fields that this crate reads.

use std::collections::BTreeMap;

use serde::Deserialize;
use types::image::Sha256;
use types::node::Platform;

use crate::{ArchiveError, invalid};

/// The annotation with the whole name of an image.
pub(crate) const NAME_ANNOTATION: &str = "io.containerd.image.name";

/// One image in the `manifest.json` that `docker save` writes.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Saved {
    pub config: String,
    pub repo_tags: Option<Vec<String>>,
    pub layers: Option<Vec<String>>,
}

/// An OCI index, which has `manifests`, or an OCI manifest, which has the other fields.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Oci {
    pub manifests: Vec<Descriptor>,
    pub config: Option<Descriptor>,
    pub layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
pub(crate) struct Descriptor {
    digest: String,
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
    #[serde(default)]
    platform: Described,
}

impl Descriptor {
    pub(crate) fn path(&self) -> String {
        format!("blobs/{}", self.digest.replace(':', "/"))
    }

    /// Returns whether the descriptor refers to a build attestation instead of an image. Builders
    /// list attestations under the platform `unknown`.
    pub(crate) fn is_attestation(&self) -> bool {
        self.platform.os == "unknown"
    }
}

/// The JSON of an image configuration. A descriptor's platform has the same form without `rootfs`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Described {
    os: String,
    architecture: String,
    rootfs: RootFs,
}

#[derive(Default, Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
}

/// The configuration of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// What the image runs on.
    pub platform: Platform,
    /// The digests of its layers without compression, the lowest first.
    pub diff_ids: Vec<Sha256>,
}

impl Config {
    /// Reads the configuration blob.
    ///
    /// # Errors
    /// Fails if the blob is not a valid image configuration.
    pub fn parse(json: &[u8]) -> Result<Self, ArchiveError> {
        let fail = |why: String| invalid(format!("invalid image configuration: {why}"));
        let described: Described = match serde_json::from_slice(json) {
            Ok(described) => described,
            Err(why) => return fail(why.to_string()),
        };
        let diff_ids = described.rootfs.diff_ids.unwrap_or_default();
        match diff_ids.iter().map(|id| id.parse::<Sha256>()).collect() {
            Ok(diff_ids) => Ok(Self {
                platform: Platform { architecture: described.architecture, os: described.os },
                diff_ids,
            }),
            Err::<_, types::image::DigestError>(why) => fail(why.to_string()),
        }
    }
}
