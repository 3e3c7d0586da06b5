//! `image push`: sends the blobs that the cluster lacks, one chunk at a time.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use image_archive::{Archive, ArchiveError, Hasher, Image, Salvage};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use types::image::{Blob, Builder, Manifest, short_name};
use wire::swarm::v1::{BlobChunk, CommitImageAsRequest, CommitImageResponse, ImageManifest};

use super::platforms::{Nodes, Platform};
use crate::client::{Client, call, map_transport_error};
use crate::error::{CliError, Result};
use crate::out::{self, human};
use crate::wait::Wait;

/// Maximum size of one chunk.
const CHUNK_BYTES: u64 = 256 << 10;

/// Chunks that are read ahead.
const CHUNKS_MAX: usize = 4;

/// Maximum number of attempts across leader changes. Each skips the blobs that have arrived.
const ATTEMPTS_MAX: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// What the cluster is told about the origin of an image.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// The user pushes the image for all projects.
    Explicit,
    /// A project has built it in a checkout, from a git revision.
    Build { project: &'a str, builder: Builder, checkout: &'a str, revision: &'a str },
}

/// An image in the local engine.
#[derive(Debug, Clone)]
pub(crate) struct LocalTag {
    pub(crate) tag: String,
    /// The platform to take from it. Without one, the nodes decide.
    pub(crate) platform: Option<Platform>,
}

/// An archive, and those of its images that are to be pushed.
struct Verified {
    archive: Archive<File>,
    manifests: Vec<Manifest>,
}

/// Flags of `image push`.
#[derive(Debug, Args)]
pub(crate) struct PushArgs {
    /// Read an archive of docker save or an OCI archive instead of the local engine; "-" is
    /// standard input
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The platforms to push, such as linux/amd64,linux/arm64; by default, the one that most nodes
    /// have
    #[arg(long, value_name = "PLATFORM", value_parser = Platform::parse, value_delimiter = ',')]
    platform: Vec<Platform>,
    /// Images to push; with --file, the images to take from it, or the name for its only image
    #[arg(value_name = "IMAGE", required_unless_present = "file", value_parser = name)]
    images: Vec<String>,
}

fn name(text: &str) -> Result<String, &'static str> {
    if text.contains('@') {
        Err("name the image by a tag, without a digest")
    } else {
        Ok(short_name(text))
    }
}

pub(super) async fn run(client: &Client, args: &PushArgs) -> Result<()> {
    let nodes = &Nodes::fetch(client).await;
    let origin = Origin::Explicit;
    let platforms = &args.platform[..];

    let Some(path) = &args.file else {
        for name in &args.images {
            let verified = read_from_engine(name, name, nodes, platforms).await?;
            report(name, &push_and_warn(client, &mut [verified], name, nodes, origin).await?)?;
        }
        return Ok(());
    };

    let source = path.display().to_string();
    let file = open(path).map_err(|why| unusable(&source, why))?;
    let choice = Choice { nodes, platforms };
    let mut archives = [read(file, &source, &args.images, choice, Archive::verify)?];

    let mut names: Vec<_> = archives[0].manifests.iter().map(|image| image.name.clone()).collect();
    names.dedup();
    for name in &names {
        report(name, &push_and_warn(client, &mut archives, name, nodes, origin).await?)?;
    }
    Ok(())
}

/// Prints the reference of a pushed image, and warns if another stack names its tag.
fn report(name: &str, pushed: &CommitImageResponse) -> Result<()> {
    if pushed.is_name_exposed {
        out::note_with_hints(&format!(
            "warning: a service of another stack names image {name}\nhint: if the image is meant \
             for that stack, deploy it there, and grant the stack again with --adopt\nhint: if \
             not, and the engine of a node has that tag, remove it there with docker image rm, or \
             the service can run the image"
        ));
    }
    out::print(&pushed.reference)
}

/// Pushes images of the engine that `docker` talks to under one name. Each is for another platform.
///
/// # Errors
/// If the engine lacks one, or the cluster refuses them.
pub(crate) async fn from_engine(
    client: &Client,
    image: &str,
    tags: &[LocalTag],
    nodes: &Nodes,
    origin: Origin<'_>,
) -> Result<CommitImageResponse> {
    let mut archives = Vec::new();
    for LocalTag { tag, platform } in tags {
        archives.push(read_from_engine(tag, image, nodes, platform.as_slice()).await?);
    }
    push_and_warn(client, &mut archives, &short_name(image), nodes, origin).await
}

/// Exports and verifies a local tag, and gives it the name `image`.
async fn read_from_engine(
    tag: &str,
    image: &str,
    nodes: &Nodes,
    platforms: &[Platform],
) -> Result<Verified> {
    let tag = short_name(tag);
    let source = format!("image {image}");
    let nodes = nodes.clone();
    let platforms = platforms.to_vec();
    let mut verified = blocking(move || {
        let file = export(&tag, &source)?;
        let choice = Choice { nodes: &nodes, platforms: &platforms };
        read(file, &source, &[tag], choice, Archive::verify_present)
    })
    .await?;

    for manifest in &mut verified.manifests {
        manifest.name = short_name(image);
    }
    Ok(verified)
}

/// Asks whether the user may push under a name, before there is an image. It announces a push that
/// never follows, which the manager forgets.
///
/// # Errors
/// Only if the cluster forbids it. The real push reports everything else.
pub(crate) async fn require_permission(client: &Client, image: &str) -> Result<()> {
    let config = Blob { digest: Hasher::digest(b"{}"), size_bytes: 2 };
    let manifest = ImageManifest {
        name: short_name(image),
        os: "linux".to_owned(),
        architecture: "amd64".to_owned(),
        config: Some(config.into()),
        ..ImageManifest::default()
    };

    let attempt = format!("push image {image}");
    match call(&attempt, client.image_store().prepare(manifest)).await {
        Err(error) if error.is_forbidden() => Err(error),
        _ => Ok(()),
    }
}

/// Returns an archive with all blobs that the engine has of an image.
fn export(tag: &str, source: &str) -> Result<File> {
    let saved = save(tag, source)?;
    let Some(salvage) = Salvage::of(&saved).map_err(|why| unusable(source, why))? else {
        return Ok(saved);
    };

    let write = || -> io::Result<File> {
        let mut input = spool()?;
        input.write_all(&salvage.archive)?;
        input.rewind().map(|()| input)
    };
    let input = write().map_err(|why| unusable(source, why))?;
    let loaded = Command::new("docker").args(["image", "load"]).stdin(input).output();
    let loaded = loaded.map_err(no_docker)?;
    if !loaded.status.success() {
        return Err(unusable(source, String::from_utf8_lossy(&loaded.stderr).trim()));
    }

    let salvaged = save(&salvage.name, source);
    let _gone = Command::new("docker").args(["image", "rm", "--", &salvage.name]).output();
    salvaged
}

/// Writes an image of the engine to a temporary archive.
fn save(tag: &str, source: &str) -> Result<File> {
    let file = spool().map_err(|why| unusable(source, why))?;
    let output = file.try_clone().map_err(|why| unusable(source, why))?;
    let mut save = Command::new("docker");
    save.args(["image", "save", "--", tag]).stdout(output);
    let saved = save.output().map_err(no_docker)?;
    let errors = String::from_utf8_lossy(&saved.stderr);
    if saved.status.success() { Ok(file) } else { Err(unusable(source, errors.trim())) }
}

/// Runs slow work on another thread. The runtime has one, which must keep renewing the lease of a
/// deploy.
///
/// # Errors
/// Those of `work`.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.map_err(|why| CliError::Failed(why.to_string()))?
}

/// The error of a `docker` command that could not be started.
pub(crate) fn no_docker(why: io::Error) -> CliError {
    CliError::Failed(format!(
        "cannot run docker: {why}\nhint: install Docker's command line on this machine, or push \
         an archive with --file"
    ))
}

fn unusable(source: &str, why: impl Display) -> CliError {
    CliError::Failed(format!("cannot read {source}: {why}"))
}

/// Creates an anonymous temporary file for an archive. It avoids `/tmp`, which is often in memory.
fn spool() -> io::Result<File> {
    match std::env::var_os("TMPDIR") {
        Some(_) => tempfile::tempfile(),
        None => tempfile::tempfile_in("/var/tmp").or_else(|_| tempfile::tempfile()),
    }
}

/// Opens an archive as an uncompressed, seekable file.
fn open(path: &Path) -> io::Result<File> {
    let data: Box<dyn BufRead> = if path == Path::new("-") {
        Box::new(io::stdin().lock())
    } else {
        let mut file = BufReader::new(File::open(path)?);
        if file.get_ref().metadata()?.is_file() && !image_archive::is_gzip(&mut file)? {
            return Ok(file.into_inner());
        }
        Box::new(file)
    };
    let mut copy = spool()?;
    io::copy(&mut image_archive::decompressed(data)?, &mut copy)?;
    Ok(copy)
}

/// What decides between the platforms of an image.
#[derive(Clone, Copy)]
struct Choice<'a> {
    nodes: &'a Nodes,
    /// The platforms to push. Without any, the nodes decide.
    platforms: &'a [Platform],
}

/// Verifies all images that are to be pushed, so that a damaged archive changes nothing.
fn read(
    file: File,
    source: &str,
    names: &[String],
    choice: Choice<'_>,
    verify: fn(&mut Archive<File>, &Image, &str) -> Result<Manifest, ArchiveError>,
) -> Result<Verified> {
    let mut archive = Archive::open(file).map_err(|why| unusable(source, why))?;
    let images = archive.images().map_err(|why| unusable(source, why))?;

    let mut manifests = Vec::new();
    for name in names_to_push(&images, names).map_err(|why| unusable(source, why))? {
        let selected = select_images(&mut archive, &images, name, choice);
        for image in selected.map_err(|why| unusable(source, why))? {
            let manifest =
                verify(&mut archive, image, name).map_err(|why| unusable(source, why))?;
            if !manifests.contains(&manifest) {
                manifests.push(manifest);
            }
        }
    }
    Ok(Verified { archive, manifests })
}

/// The wanted names, or else each name in the archive.
fn names_to_push<'a>(images: &'a [Image], wanted: &'a [String]) -> Result<Vec<&'a String>, String> {
    let mut seen = BTreeSet::new();
    let listed = images.iter().flat_map(|image| &image.names);
    let names: Vec<_> = match wanted {
        [] => listed.filter(|name| seen.insert(*name)).collect(),
        _ => wanted.iter().collect(),
    };
    if names.is_empty() {
        Err("its image has no name\nhint: add a name to the command".to_owned())
    } else {
        Ok(names)
    }
}

/// Returns the image with a name, or the only image of the archive. Of an image for several
/// platforms, it takes the chosen ones, or else the one that most nodes have.
fn select_images<'a>(
    archive: &mut Archive<File>,
    images: &'a [Image],
    name: &String,
    choice: Choice<'_>,
) -> Result<Vec<&'a Image>, String> {
    let is_named = images.iter().any(|image| image.names.contains(name));
    let mut candidates = Vec::new();
    for image in images.iter().filter(|image| !is_named || image.names.contains(name)) {
        let platform = archive.platform(image).map_err(|why| why.to_string())?;
        candidates.push((Platform::from(&platform), image));
    }

    let platforms: BTreeSet<_> =
        candidates.iter().map(|(platform, _)| platform.to_string()).collect();
    // The entries are one image if they have the same names and each has its own platform.
    let is_one_image = platforms.len() == candidates.len()
        && images.iter().all(|image| image.names == images[0].names);
    if !is_named && !is_one_image {
        return Err(format!("it has several images, and none is named {name}"));
    }

    let count = platforms.len();
    let listed = Vec::from_iter(platforms).join(", ");
    let most_common = candidates
        .iter()
        .map(|(platform, _)| platform)
        .min_by_key(|platform| Reverse(choice.nodes.count(platform)));
    let wanted = match choice.platforms {
        [] => Vec::from_iter(most_common),
        chosen => chosen.iter().collect(),
    };

    let mut selected = Vec::new();
    for platform in &wanted {
        let found = candidates.iter().find(|(candidate, _)| candidate == *platform);
        selected.push(found.ok_or_else(|| format!("it has {name} only for {listed}"))?.1);
    }

    if count > wanted.len() {
        let names: Vec<_> = wanted.iter().map(ToString::to_string).collect();
        out::note(&format!("{name}: pushing {} of {listed}", names.join(", ")));
    }
    Ok(selected)
}

/// Pushes the images of the archives that have a name, and warns if nodes cannot run them.
async fn push_and_warn(
    client: &Client,
    archives: &mut [Verified],
    name: &str,
    nodes: &Nodes,
    origin: Origin<'_>,
) -> Result<CommitImageResponse> {
    let mut images = Vec::new();
    let mut has_zstd = false;
    for Verified { archive, manifests } in &mut *archives {
        for image in manifests.iter().filter(|image| image.name == name) {
            has_zstd |= archive.has_zstd_layers(image).unwrap_or_default();
            images.push(image.clone());
        }
    }

    let manifest = match <[Manifest; 1]>::try_from(images) {
        Ok([only]) => only,
        Err(several) => Manifest::list(name, several),
    };
    let pushed = push(client, archives, &manifest, origin).await?;

    let platforms: Vec<_> = manifest.platforms().map(Platform::from).collect();
    let warnings = [
        (!pushed.warning.is_empty()).then(|| format!("warning: {name}: {}", pushed.warning)),
        nodes.platform_warning(name, &platforms),
        if has_zstd { nodes.zstd_warning(name) } else { None },
    ];
    for warning in warnings.iter().flatten() {
        out::note_with_hints(warning);
    }
    Ok(pushed)
}

async fn push(
    client: &Client,
    archives: &mut [Verified],
    manifest: &Manifest,
    origin: Origin<'_>,
) -> Result<CommitImageResponse> {
    let mut wait = Wait::begin().every(RETRY_PAUSE);
    for _ in 1..ATTEMPTS_MAX {
        match try_push(client, archives, manifest, origin).await {
            Err(CliError::Call { code: Code::Aborted | Code::Unavailable, why, .. }) => {
                out::note(&format!("{}: {why}; retrying", manifest.name))
            }
            done => return done,
        }
        wait.pause().await;
    }
    try_push(client, archives, manifest, origin).await
}

/// Tries one push. Uploads and the commit have no timeout, since their time depends on the size.
async fn try_push(
    client: &Client,
    archives: &mut [Verified],
    manifest: &Manifest,
    origin: Origin<'_>,
) -> Result<CommitImageResponse> {
    let name = &manifest.name;
    let mut store = client.image_store();
    let what = format!("push image {name}");

    let mut sent = 0;
    for Verified { archive, manifests } in archives {
        for image in manifests.iter().filter(|image| image.name == *name) {
            sent += upload(client, archive, image).await?;
        }
    }

    let for_all = CommitImageAsRequest { manifest: Some(manifest.into()), ..Default::default() };
    let request = match origin {
        Origin::Explicit => for_all,
        Origin::Build { project, builder, checkout, revision } => CommitImageAsRequest {
            project: project.to_owned(),
            builder: builder.name().to_owned(),
            checkout: checkout.to_owned(),
            revision: revision.to_owned(),
            ..for_all
        },
    };
    let committed = store
        .commit_as(request)
        .await
        .map_err(|status| CliError::call(&what, &map_transport_error(status)))?;

    let layers = BTreeSet::from_iter(manifest.all_layers()).len();
    out::note(&format!("{name}: stored; sent {sent} of {layers} layers"));
    Ok(committed.into_inner())
}

/// Sends the blobs of one platform, and returns how many of them were layers.
async fn upload(
    client: &Client,
    archive: &mut Archive<File>,
    manifest: &Manifest,
) -> Result<usize> {
    let name = &manifest.name;
    let mut store = client.image_store();
    let what = format!("push image {name}");

    // Ask which blobs the cluster lacks, and upload only those.
    let answer = call(&what, store.prepare(ImageManifest::from(manifest))).await?;
    let missing = answer.read::<Vec<_>>().map_err(|why| CliError::Failed(why.to_string()))?;

    archive.require_blobs(&missing).map_err(|why| unusable(name, why))?;
    for blob in &missing {
        if *blob != manifest.config {
            let id = super::short_id(&blob.digest.hex());
            let size = human::bytes(blob.size_bytes);
            out::note(&format!("{name}: sending layer {id} ({size})"));
        }
        let content = archive.content(*blob).map_err(|why| unusable(name, why))?;
        let (sink, chunks) = mpsc::channel(CHUNKS_MAX);
        tokio::select! {
            stored = Box::pin(store.upload(ReceiverStream::new(chunks))) => {
                stored.map_err(|status| CliError::call(&what, &map_transport_error(status)))?;
            }
            Err(why) = send(content, *blob, sink) => return Err(unusable(name, why)),
        }
    }

    Ok(missing.iter().filter(|blob| **blob != manifest.config).count())
}

/// Sends a blob in chunks. The first one names the blob, and the last one is empty.
async fn send(mut content: impl Read, blob: Blob, sink: mpsc::Sender<BlobChunk>) -> io::Result<()> {
    let mut first = Some(blob.into());
    loop {
        let mut data = Vec::with_capacity(CHUNK_BYTES as usize);
        let length = content.by_ref().take(CHUNK_BYTES).read_to_end(&mut data)?;
        let chunk = BlobChunk { blob: first.take(), data: data.into() };
        if sink.send(chunk).await.is_err() || length == 0 {
            return Ok(());
        }
    }
}
