//! `cluster backup`: backs up the cluster state.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use wire::swarm::v1::BackupRequest;

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;

const ATTEMPT: &str = "take a backup";

/// Arguments of `cluster backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// File to write, or "-" for standard output (default: swarm-TIME.backup)
    file: Option<PathBuf>,
    /// Store the backup on this backup target instead of in a file
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    target: Option<String>,
}

/// Backs up the cluster state. An existing file is replaced only by a complete backup.
pub(super) async fn run(client: &Client, args: BackupArgs) -> Result<()> {
    if let Some(target) = args.target {
        return crate::volume::backup::create::backup_cluster(client, target).await;
    }
    let path = args.file.unwrap_or_else(dated_name);
    let to_stdout = path == Path::new("-");
    if to_stdout && io::stdout().is_terminal() {
        return Err(CliError::Usage("a backup is not written to a terminal; name a file".into()));
    }
    let bytes = fetch(client).await?;
    crate::image::warn_of_backup(client).await;
    // Avoid `CliError::Output`, which would treat a closed pipe as a success.
    let failed = |error| CliError::Failed(format!("cannot write {}: {error}", path.display()));
    if to_stdout {
        let mut stdout = io::stdout();
        return stdout.write_all(&bytes).and_then(|()| stdout.flush()).map_err(failed);
    }
    save(&path, &bytes).map_err(failed)?;
    out::print(&path.display().to_string())
}

fn dated_name() -> PathBuf {
    let now = prost_types::Timestamp { nanos: 0, ..SystemTime::now().into() };
    format!("swarm-{now}.backup").replace(':', "").into()
}

async fn fetch(client: &Client) -> Result<Vec<u8>> {
    let mut chunks = call(ATTEMPT, client.cluster().backup(BackupRequest {})).await?;
    let mut bytes = Vec::new();
    while let Some(chunk) =
        call(ATTEMPT, async { chunks.message().await.map(tonic::Response::new) }).await?
    {
        bytes.extend_from_slice(&chunk.data);
    }
    match wire::state_backup::verify_checksum(&bytes) {
        Some(_) => Ok(bytes),
        None => Err(CliError::Failed(format!("cannot {ATTEMPT}: it broke off; try again"))),
    }
}

/// Writes a file atomically and durably, readable only by its owner.
pub(crate) fn save(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // Follow a symbolic link instead of replacing it.
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    if path.exists() && !path.is_file() {
        return Err(io::Error::other("it is not a regular file; name one, or `-`"));
    }
    let dir = path.parent().unwrap_or(&path);
    // Open the file here, because the errors of `tempfile` would show the temporary name.
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600);
    let mut file = tempfile::Builder::new().make_in(dir, |path| options.open(path))?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    File::open(dir)?.sync_all()
}
