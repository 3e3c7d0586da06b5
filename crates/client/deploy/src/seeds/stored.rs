//! Stores a large source with the managers, outside the cluster state.
//!
//! The archive is encrypted here with a random key. Two secrets describe it: the *ticket* has the
//! key and keeps the blob, and the *checksum* tells a later deploy whether the source has changed.
//! Both are secrets, because a checksum that others can read would let them test guesses.
//!
//! A read-only copy also has a *portable checksum*, which leaves out the deploying user's IDs, so
//! that a colleague's deploy of the same files replaces no task. It includes the services' users
//! that can read the copy, so that a deploy which repairs their access does replace the tasks.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Read, Seek};
use std::os::unix::fs::MetadataExt;

use compose::{STACK_LABEL, Seed};
use deploy_plan::spec::container;
use deploy_plan::{Archive, SOURCE_LABEL};
use docker_cli::parse::filter::Filters;
use image_archive::Hasher;
use manager_client::client::{Client, call, map_transport_error};
use manager_client::error::{CliError, Result};
use manager_client::out::{self, human};
use manager_client::secret_config::{Entry, Kind, NewEntry};
use manager_client::wait::Wait;
use seal::{Key, StreamSealer};
use tokio::sync::mpsc;
use tonic::Code;
use types::image::{Blob, Sha256};
use types::seed::{BLOB_LABEL, Ticket, blob_label, parse_blob};
use wire::swarm::v1::{BlobChunk, ImageBlob};

use super::{has_value, unreadable};
use crate::remove;

/// Follows the name of a ticket in the name of its checksum.
const CHECKSUM_SUFFIX: &str = ".sum";

/// Follows the name of a ticket in the name of its portable checksum.
const PORTABLE_SUFFIX: &str = ".any";

/// How much of a volume's name fits into the name of a checksum.
const STEM_BYTES_MAX: usize = 47;

const CHUNK_BYTES: u64 = 256 << 10;

/// The maximum number of attempts across leader changes.
const ATTEMPTS_MAX: usize = 4;
const RETRY_PAUSE: std::time::Duration = std::time::Duration::from_secs(2);

/// A source that the managers do not have yet.
pub(crate) struct Upload {
    seed: Seed,
    key: Key,
    checksum: Sha256,
    portable: Option<Sha256>,
}

/// The portable checksums under which a deployed copy serves as well as a new one.
struct Portable {
    /// That of a new copy.
    own: Sha256,
    /// That of a copy which all services can read.
    unobstructed: Sha256,
}

impl Portable {
    fn of(seed: &Seed) -> io::Result<Self> {
        let content = seed.pack_for_comparison(Hasher::default())?.finish();
        let with = |users: String| Hasher::digest(&[&content.0[..], users.as_bytes()].concat());
        Ok(Self {
            own: with(seed.owners.served_users(&seed.obstacles()?)),
            unobstructed: with(seed.owners.served_users(&[])),
        })
    }
}

/// Whether a ticket is that of the same files, which someone with other IDs has deployed.
async fn differs_only_by_deployer(client: &Client, seed: &Seed, ticket: &str) -> Result<bool> {
    if !seed.is_copy {
        return Ok(false);
    }

    let portable = Portable::of(seed).map_err(|why| unreadable(seed, why))?;
    let name = format!("{ticket}{PORTABLE_SUFFIX}");
    for checksum in [portable.own, portable.unobstructed] {
        if has_value(client, &name, &checksum.0).await? == Some(true) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn checksum(seed: &Seed) -> io::Result<Sha256> {
    Ok(seed.pack(Hasher::default(), false)?.finish())
}

/// Whether a source is the one that a ticket was made for, if that can be told.
pub(super) async fn is_current(client: &Client, seed: &Seed, ticket: &str) -> Result<Option<bool>> {
    let Ok(current) = checksum(seed) else {
        return Ok(None);
    };
    match has_value(client, &format!("{ticket}{CHECKSUM_SUFFIX}"), &current.0).await? {
        Some(false) => differs_only_by_deployer(client, seed, ticket).await.map(Some),
        known => Ok(known),
    }
}

async fn secrets_with(client: &Client, label: &str, value: &str) -> Result<Vec<Entry>> {
    let filters = Filters::parse(&[format!("label={label}={value}")], &["label"])?;
    Kind::Secret.list(client, &filters).await
}

/// Finds an archive of these files that the managers still have. Several may fit, and only one that
/// is `deployed` replaces no task. With `keeps_owners`, that one may have other owners.
pub(crate) async fn find_archive(
    client: &Client,
    seed: &Seed,
    checksum: Sha256,
    deployed: &BTreeSet<String>,
    keeps_owners: bool,
) -> Result<Option<Archive>> {
    let mut tickets = secrets_with(client, SOURCE_LABEL, &seed.volume).await?;
    tickets.sort_by_key(|ticket| !deployed.contains(&ticket.name));

    for Entry { id, name, labels, .. } in tickets {
        let Some(blob) = labels.get(BLOB_LABEL).and_then(|label| parse_blob(label)) else {
            continue;
        };

        let mut has_other_owner = false;
        let checksum_name = format!("{name}{CHECKSUM_SUFFIX}");
        if has_value(client, &checksum_name, &checksum.0).await? != Some(true) {
            let may_differ = keeps_owners && deployed.contains(&name);
            if !may_differ || !differs_only_by_deployer(client, seed, &name).await? {
                continue;
            }

            let files = seed.files().map_err(|why| unreadable(seed, why))?;
            has_other_owner = files.iter().any(|file| seed.owners.may_matter(file.metadata.mode()));
        }

        match commit(client, seed, blob).await {
            // A restored cluster has the secrets, but not the blobs.
            Err(error) if error.is_not_found() => {}
            warning => return Ok(Some(Archive { id, name, has_other_owner, warning: warning? })),
        }
    }
    Ok(None)
}

impl Upload {
    /// Chooses a key for the archive of a source.
    pub(crate) fn new(seed: &Seed, checksum: Sha256) -> io::Result<Self> {
        let portable = seed.is_copy.then(|| Portable::of(seed)).transpose()?.map(|sums| sums.own);
        Ok(Self { seed: seed.clone(), key: Key::generate(), checksum, portable })
    }

    pub(crate) fn ticket_name(&self) -> String {
        let stem: String = self.seed.volume.chars().take(STEM_BYTES_MAX).collect();
        // The first 48 bits of the key's ID tell the versions of a source apart.
        format!("{stem}-{:012x}", u64::from_be_bytes(self.key.id()) >> 16)
    }

    /// Sends the archive, and creates its secrets. Returns the ID of the ticket.
    pub(crate) async fn send(&self, client: &Client, ticket: &NewEntry) -> Result<String> {
        let seed = &self.seed;
        let (mut archive, blob) = self.encrypt().map_err(|why| unreadable(seed, why))?;
        let size = human::bytes(blob.size_bytes);
        out::note(&format!("sending {} ({size})", seed.shown));

        let secret = |name: String, data: Vec<u8>| NewEntry {
            name,
            labels: ticket.labels.clone(),
            data,
            ..NewEntry::default()
        };

        let key = *self.key.expose();
        let mut ticket_secret = secret(ticket.name.clone(), Ticket { key, blob }.to_bytes());
        ticket_secret.labels.insert(BLOB_LABEL.to_owned(), blob_label(blob));
        let id = self.store_with_retries(client, &mut archive, blob, &ticket_secret).await?;

        // The checksums come last, so that no deploy reuses an unfinished upload.
        if let Some(portable) = self.portable {
            let name = format!("{}{PORTABLE_SUFFIX}", ticket.name);
            Kind::Secret.create(client, &secret(name, portable.0.to_vec())).await?;
        }
        let name = format!("{}{CHECKSUM_SUFFIX}", ticket.name);
        let checksum = secret(name, self.checksum.0.to_vec());
        Kind::Secret.create(client, &checksum).await?;
        Ok(id)
    }

    /// Gets the archive to a majority of the managers, and returns the ID of its new ticket.
    async fn store_with_retries(
        &self,
        client: &Client,
        archive: &mut std::fs::File,
        blob: Blob,
        ticket: &NewEntry,
    ) -> Result<String> {
        // The ticket is created only once, even if the upload has to be repeated.
        let mut ticket_id = None;
        let mut attempts = 0;
        let mut wait = Wait::begin().every(RETRY_PAUSE);

        loop {
            attempts += 1;
            let attempt = async {
                upload(client, &self.seed, archive, blob).await?;
                let created = match ticket_id.clone() {
                    Some(created) => created,
                    None => Kind::Secret.create(client, ticket).await?,
                };
                ticket_id = Some(created.clone());
                if let Some(warning) = commit(client, &self.seed, blob).await? {
                    out::note_with_hints(&format!("warning: {}: {warning}", self.seed.shown));
                }
                Ok(created)
            };

            match attempt.await {
                Err(CliError::Call {
                    code: Code::Aborted | Code::Unavailable | Code::NotFound,
                    why,
                    ..
                }) if attempts < ATTEMPTS_MAX => {
                    out::note(&format!("{}: {why}; retrying", self.seed.shown));
                }
                done => return done,
            }
            wait.pause().await;
        }
    }

    /// Writes the encrypted archive to a temporary file, because an upload begins with its digest.
    fn encrypt(&self) -> io::Result<(std::fs::File, Blob)> {
        // `/tmp` is often in memory.
        let file = match std::env::var_os("TMPDIR") {
            Some(_) => tempfile::tempfile(),
            None => tempfile::tempfile_in("/var/tmp").or_else(|_| tempfile::tempfile()),
        }?;

        let sealer = StreamSealer::new(&self.key, BufWriter::new(file));
        let mut file = self.seed.pack(sealer, true)?.finish()?.into_inner()?;

        file.rewind()?;
        let mut hasher = Hasher::default();
        let size_bytes = io::copy(&mut file, &mut hasher)?;
        let digest = hasher.finish();
        Ok((file, Blob { digest, size_bytes }))
    }
}

fn describe_attempt(seed: &Seed) -> String {
    format!("store {}", seed.shown)
}

/// Sends the archive unless the leader has it. There is no timeout, since the time depends on the
/// size.
async fn upload(client: &Client, seed: &Seed, file: &mut std::fs::File, blob: Blob) -> Result<()> {
    let attempt = describe_attempt(seed);
    let mut store = client.image_store();
    let missing = call(&attempt, store.prepare_content(ImageBlob::from(blob))).await?;
    if missing.blobs.is_empty() {
        return Ok(());
    }

    let (sink, mut receiver) = mpsc::channel(4);
    let chunks = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context));
    tokio::select! {
        stored = Box::pin(store.upload(chunks)) => {
            let failed = |status| CliError::call(&attempt, &map_transport_error(status));
            stored.map(drop).map_err(failed)
        }
        Err(why) = send_chunks(file, blob, sink) => Err(unreadable(seed, why)),
    }
}

async fn send_chunks(
    file: &mut std::fs::File,
    blob: Blob,
    sink: mpsc::Sender<BlobChunk>,
) -> io::Result<()> {
    file.rewind()?;

    // Only the first chunk names the blob.
    let mut header = Some(blob.into());
    loop {
        let mut data = Vec::new();
        let length = file.take(CHUNK_BYTES).read_to_end(&mut data)?;
        let chunk = BlobChunk { blob: header.take(), data: data.into() };
        if length == 0 || sink.send(chunk).await.is_err() {
            return Ok(());
        }
    }
}

/// Waits until a majority of the managers has the archive, and returns the leader's warning.
async fn commit(client: &Client, seed: &Seed, blob: Blob) -> Result<Option<String>> {
    let mut store = client.image_store();
    let committed = store.commit_content(ImageBlob::from(blob)).await;
    let failed = |status| CliError::call(&describe_attempt(seed), &map_transport_error(status));
    let warning = committed.map_err(failed)?.into_inner().warning;
    Ok(Some(warning).filter(|warning| !warning.is_empty()))
}

/// Removes the archives of a stack that no service or kept release uses.
pub(crate) async fn remove_unused(client: &Client, stack: &str) -> Result<()> {
    let mut secrets = secrets_with(client, STACK_LABEL, stack).await?;
    secrets.retain(|secret| secret.labels.contains_key(SOURCE_LABEL));
    if secrets.is_empty() {
        return Ok(());
    }

    let services = remove::with_one_offs(client, Some(stack)).await?;
    let mut used: BTreeSet<_> = services
        .iter()
        .flat_map(|service| service.spec.iter().chain(&service.previous_spec))
        .filter_map(container)
        .flat_map(|container| &container.secrets)
        .map(|secret| secret.secret_name.as_str())
        .collect();
    let releases = crate::release::list(client, stack).await?;
    used.extend(releases.iter().flat_map(|r| &r.secrets).map(String::as_str));

    for Entry { name, .. } in &secrets {
        let ticket = [CHECKSUM_SUFFIX, PORTABLE_SUFFIX].iter().find_map(|s| name.strip_suffix(s));
        if !used.contains(ticket.unwrap_or(name)) {
            Kind::Secret.remove(client, name).await?;
        }
    }
    Ok(())
}
