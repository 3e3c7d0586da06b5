//! Lays out an archive for `docker load`.
//!
//! It is an OCI layout with Docker's `manifest.json` beside it: the containerd image store reads
//! the former and the classic store the latter. Both come last, so that an engine loads nothing
//! from a truncated archive.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use types::image::{Blob, Manifest};

use crate::Hasher;
use crate::documents::{Config, NAME_ANNOTATION};

const BLOCK_BYTES: u64 = 512;
const MANIFEST_TYPE: &str = "application/vnd.docker.distribution.manifest.v2+json";
const CONFIG_TYPE: &str = "application/vnd.docker.container.image.v1+json";
const LAYER_TYPE: &str = "application/vnd.docker.image.rootfs.diff.tar";

/// A segment of the archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part {
    /// Literal bytes.
    Bytes(Vec<u8>),
    /// The content of a blob.
    Blob(Blob),
}

/// Returns the parts of an archive that loads the image under the tag `name`. The first `present`
/// layers, which the engine already has, are omitted, because it would not read them.
pub fn parts(name: &str, manifest: &Manifest, config: &Config, present: usize) -> Vec<Part> {
    let mut parts = Vec::new();
    let layers = manifest.layers.iter().skip(present).copied();
    for blob in layers.chain([manifest.config]).collect::<BTreeSet<_>>() {
        add(&mut parts, &path(blob), blob.size_bytes, Part::Blob(blob));
    }

    // Describe the image twice: as an OCI layout, and in the format of `docker save`.
    let layer = |(blob, diff_id): (&Blob, _)| {
        if blob.digest == diff_id {
            descriptor(LAYER_TYPE, *blob)
        } else {
            // The engine detects the actual compression.
            descriptor(&format!("{LAYER_TYPE}.gzip"), *blob)
        }
    };
    let layers = manifest.layers.iter().zip(config.diff_ids.iter().copied());
    let oci_manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": descriptor(CONFIG_TYPE, manifest.config),
        "layers": layers.map(layer).collect::<Vec<_>>(),
    });

    let text = oci_manifest.to_string();
    let blob = Blob { digest: Hasher::digest(text.as_bytes()), size_bytes: text.len() as u64 };
    let mut listed = descriptor(MANIFEST_TYPE, blob);
    listed["annotations"] = json!({ NAME_ANNOTATION: name });
    let index = json!({"schemaVersion": 2, "manifests": [listed]});
    let docker_manifest = json!([{
        "Config": path(manifest.config),
        "RepoTags": [name],
        "Layers": manifest.layers.iter().copied().map(path).collect::<Vec<_>>(),
    }]);

    for (path, document) in [
        (path(blob).as_str(), oci_manifest),
        ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
        ("index.json", index),
        ("manifest.json", docker_manifest),
    ] {
        let bytes = document.to_string().into_bytes();
        add(&mut parts, path, bytes.len() as u64, Part::Bytes(bytes));
    }

    parts.push(Part::Bytes(vec![0; 2 * BLOCK_BYTES as usize]));
    parts
}

pub(crate) fn path(blob: Blob) -> String {
    format!("blobs/sha256/{}", blob.digest.hex())
}

pub(crate) fn descriptor(media_type: &str, blob: Blob) -> Value {
    json!({"mediaType": media_type, "digest": blob.digest.to_string(), "size": blob.size_bytes})
}

/// Adds a file whose path fits into a plain header.
fn add(parts: &mut Vec<Part>, path: &str, size_bytes: u64, content: Part) {
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o644);
    header.set_size(size_bytes);
    header.set_cksum();
    let padding = size_bytes.next_multiple_of(BLOCK_BYTES) - size_bytes;
    parts.push(Part::Bytes(header.as_bytes().to_vec()));
    parts.push(content);
    parts.push(Part::Bytes(vec![0; padding as usize]));
}
