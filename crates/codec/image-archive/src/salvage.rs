//! Gets the blobs of an image out of an engine that lacks one of its layers.
//!
//! The containerd image store does not download a layer that it has already unpacked for another
//! image. `docker save` then omits all blobs of that manifest, even the configuration. But it does
//! export the blobs of any complete manifest. So a [`Salvage`] adds an image to the engine that has
//! one more manifest for each blob. They pose as attestations, which the engine does not unpack.

use std::io::{Read, Seek};

use serde_json::{Value, json};
use types::image::{Blob, PREFIX};

use crate::documents::NAME_ANNOTATION;
use crate::{Archive, ArchiveError, Hasher, invalid};

const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// An image to load into the engine, to save in place of the original, and then to remove.
#[derive(Debug)]
pub struct Salvage {
    /// Its tag.
    pub name: String,
    /// The input of `docker load`, which has no layers.
    pub archive: Vec<u8>,
}

impl Salvage {
    /// Examines the output of `docker save`. Returns `None` unless it omits the blobs.
    ///
    /// # Errors
    /// If the archive is invalid.
    pub fn of(saved: impl Read + Seek) -> Result<Option<Self>, ArchiveError> {
        let Some(manifest) = Archive::open(saved)?.omitted_manifest()? else {
            return Ok(None);
        };
        let Some(layers) = manifest["layers"].as_array() else {
            return invalid("the manifest of the image has no layers");
        };

        let mut layout = Layout(tar::Builder::new(Vec::new()));
        let media_type = manifest["mediaType"].as_str().unwrap_or(MANIFEST_TYPE);
        let original = layout.add_blob(media_type, &manifest)?;
        let mut listed = vec![original.clone()];

        // The first has only the configuration.
        for part in std::iter::once(&[][..]).chain(layers.chunks(1)) {
            let mut piece = manifest.clone();
            piece["layers"] = json!(part);

            let mut descriptor = layout.add_blob(media_type, &piece)?;
            descriptor["platform"] = json!({"os": "unknown", "architecture": "unknown"});
            descriptor["annotations"] = json!({
                "vnd.docker.reference.type": "attestation-manifest",
                "vnd.docker.reference.digest": original["digest"],
            });
            listed.push(descriptor);
        }

        let id = Hasher::digest(manifest.to_string().as_bytes()).hex();
        let name = format!("export.{PREFIX}image:{id}");
        let index = json!({"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": listed});
        let mut named = layout.add_blob(INDEX_TYPE, &index)?;
        named["annotations"] = json!({ NAME_ANNOTATION: name });

        layout.add("oci-layout", &json!({"imageLayoutVersion": "1.0.0"}))?;
        layout.add("index.json", &json!({"schemaVersion": 2, "manifests": [named]}))?;
        Ok(Some(Self { name, archive: layout.0.into_inner()? }))
    }
}

/// An OCI layout of JSON documents.
struct Layout(tar::Builder<Vec<u8>>);

impl Layout {
    fn add(&mut self, path: &str, document: &Value) -> std::io::Result<()> {
        let text = document.to_string();
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(text.len() as u64);
        self.0.append_data(&mut header, path, text.as_bytes())
    }

    /// Adds a document under its digest, and returns its descriptor.
    fn add_blob(&mut self, media_type: &str, document: &Value) -> std::io::Result<Value> {
        let text = document.to_string();
        let blob = Blob { digest: Hasher::digest(text.as_bytes()), size_bytes: text.len() as u64 };
        self.add(&crate::load::path(blob), document)?;
        Ok(crate::load::descriptor(media_type, blob))
    }
}
