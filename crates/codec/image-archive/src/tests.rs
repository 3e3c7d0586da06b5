//! Archives as engines write them, and damaged ones.

use std::io::{Cursor, Write};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use tar::EntryType::{self, Regular, Symlink};
use types::image::Manifest;

use crate::load::{Part, parts};
use crate::{Archive, ArchiveError, Config, Hasher};

const LAYER: &[u8] = b"the files of a layer";

fn tar(entries: &[(EntryType, &str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, path, content) in entries {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_entry_type(*kind);
        let data = match kind {
            Symlink => header.set_link_name_literal(content).map(|()| &[][..]),
            _ => Ok(*content),
        };
        let data = data.unwrap();
        header.set_size(data.len() as u64);
        header.set_cksum();
        builder.append(&header, data).unwrap();
    }
    builder.into_inner().unwrap()
}

fn config() -> Vec<u8> {
    let id = Hasher::digest(LAYER).to_string();
    let config = json!({"os": "linux", "architecture": "arm64", "rootfs": {"diff_ids": [id, id]}});
    config.to_string().into_bytes()
}

/// Builds an archive in the format of Docker 20.10, for an image that has the same layer twice.
fn classic(layer: &[u8], link: &str) -> Vec<u8> {
    let name = format!("{}.json", Hasher::digest(&config()).hex());
    let layers = ["a/layer.tar", "b/layer.tar"];
    let saved = json!([{"Config": name, "RepoTags": ["docker.io/shop/web:1"], "Layers": layers}]);
    tar(&[
        (Regular, "./a/layer.tar", layer),
        (Symlink, "b/layer.tar", link.as_bytes()),
        (Regular, &name, &config()),
        (Regular, "manifest.json", saved.to_string().as_bytes()),
    ])
}

fn intact() -> Vec<u8> {
    classic(LAYER, "../a/layer.tar")
}

fn read(bytes: &[u8]) -> Result<Manifest, ArchiveError> {
    let mut archive = Archive::open(Cursor::new(bytes))?;
    let image = archive.images()?.remove(0);
    archive.verify(&image, image.names.first().map_or("", String::as_str))
}

/// Builds the archive that a node passes to `docker load`. `keep` selects the parts to include,
/// given each part's index and the number of parts.
fn loadable(present: usize, keep: impl Fn(usize, usize) -> bool) -> Vec<u8> {
    let manifest = read(&intact()).unwrap();
    let parsed = Config::parse(&config()).unwrap();
    let parts = parts(&manifest.name, &manifest, &parsed, present);
    let count = parts.len();
    let kept = parts.into_iter().enumerate().filter(|(at, _)| keep(*at, count));
    let bytes = |(_, part)| match part {
        Part::Bytes(bytes) => bytes,
        Part::Blob(blob) if blob == manifest.config => config(),
        Part::Blob(_) => LAYER.to_vec(),
    };
    kept.flat_map(bytes).collect()
}

#[test]
fn a_missing_layer_is_listed_only_on_request_and_cannot_be_sent() {
    let bytes = loadable(2, |_, _| true);
    assert!(read(&bytes).unwrap_err().to_string().contains("is missing"));

    let mut archive = Archive::open(Cursor::new(bytes)).unwrap();
    let image = archive.images().unwrap().remove(0);
    let manifest = archive.verify_present(&image, "web").unwrap();

    let absent = types::image::Blob { digest: Hasher::digest(LAYER), size_bytes: 0 };
    assert_eq!(manifest.layers, [absent; 2]);
    assert!(archive.require_blobs(&[manifest.config]).is_ok());
    assert!(archive.require_blobs(&manifest.layers).is_err());
}

#[test]
fn a_salvage_has_a_manifest_for_each_blob_and_its_export_lists_all_layers() {
    assert!(crate::Salvage::of(Cursor::new(intact())).unwrap().is_none());

    let path = |bytes: &[u8]| format!("blobs/sha256/{}", Hasher::digest(bytes).hex());
    let listed = |bytes: &[u8]| json!({"digest": Hasher::digest(bytes).to_string()});
    let manifest = json!({"config": listed(&config()), "layers": [listed(b"gzip"), listed(LAYER)]});
    let manifest = manifest.to_string().into_bytes();
    let saved = json!([{"Config": path(&config()), "Layers": null}]).to_string();
    let omitted = tar(&[
        (Regular, &path(&manifest), &manifest),
        (Regular, "manifest.json", saved.as_bytes()),
    ]);
    let salvage = crate::Salvage::of(Cursor::new(omitted)).unwrap().unwrap();

    // The engine exports what it has loaded, and the blobs that it has.
    let mut exported = tar::Builder::new(Vec::new());
    let mut count = 0;
    for entry in tar::Archive::new(salvage.archive.as_slice()).entries().unwrap() {
        let entry = entry.unwrap();
        exported.append(&entry.header().clone(), entry).unwrap();
        count += 1;
    }
    let mut exported = exported.get_ref().clone();
    exported.extend(tar(&[
        (Regular, &path(&config()), &config()),
        (Regular, &path(LAYER), LAYER),
        (Regular, "manifest.json", saved.as_bytes()),
    ]));

    let mut archive = Archive::open(Cursor::new(exported)).unwrap();
    let images = archive.images().unwrap();
    let layers = archive.verify_present(&images[0], "web").unwrap().layers;
    assert_eq!((count, images.len()), (7, 1));
    assert_eq!(
        Vec::from_iter(layers.iter().map(|layer| layer.size_bytes)),
        [0, LAYER.len() as u64]
    );
}

#[test]
fn all_formats_give_the_same_image() {
    let manifest = read(&intact()).unwrap();
    assert_eq!(manifest.name, "shop/web:1");
    assert_eq!(manifest.platform.architecture, "arm64");
    assert_eq!((manifest.layers.len(), manifest.blobs().len()), (2, 2));
    assert_eq!(read(&loadable(0, |_, _| true)).unwrap(), manifest);
    let without_dockers_manifest = loadable(0, |at, count| at < count - 4);
    assert_eq!(read(&without_dockers_manifest).unwrap(), manifest);

    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), <_>::default());
    gzip.write_all(LAYER).unwrap();
    let compressed = read(&classic(&gzip.finish().unwrap(), "../a/layer.tar")).unwrap();
    assert_eq!(compressed.reference(), manifest.reference());
    assert_ne!(compressed.layers, manifest.layers);
}

#[test]
fn bad_archives_are_refused_with_their_cause() {
    let mut flipped = loadable(0, |_, _| true);
    let at = flipped.windows(LAYER.len()).position(|w| w == LAYER);
    flipped[at.unwrap()] ^= 1;
    for (bytes, cause) in [
        (tar(&[(Regular, "a/../../x", b"")]), "leads out"),
        (tar(&[(Regular, "/etc/x", b"")]), "leads out"),
        (classic(LAYER, "../../x"), "leads out"),
        (classic(LAYER, "/x"), "leads out"),
        (classic(LAYER, "layer.tar"), "form a loop"),
        (classic(b"other files", "../a/layer.tar"), "its digest is"),
        (flipped, "its digest is"),
        (intact()[..520].to_vec(), "cut short in"),
        (intact()[..1024].to_vec(), "lists no image"),
        (loadable(2, |_, _| true), "is missing"),
        (vec![b'x'; 2048], "not a tar archive"),
        (tar(&[(EntryType::GNULongName, "x", &[b'a'; 9000])]), "too large"),
        (tar(&[(Regular, "manifest.json", &vec![b' '; 5 << 20])]), "larger than 4 MiB"),
    ] {
        let why = read(&bytes).unwrap_err().to_string();
        assert!(why.contains(cause), "{cause}: {why}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(32),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn damaged_archive_never_yields_wrong_blobs(at in 0..4096_usize, byte: u8, cut: bool) {
        let mut bytes = intact();
        if cut {
            bytes.truncate(at)
        } else {
            bytes[at] = byte
        }
        if let Ok(found) = read(&bytes) {
            prop_assert_eq!(found.blobs(), read(&intact()).unwrap().blobs());
        }
    }
}
