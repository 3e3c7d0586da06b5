//! `machine init --kit`: restores a cluster on a machine, in place of creating one.

use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use manager_client::error::{CliError, Result};
use manager_client::{credentials_file, input, out};
use wire::kit::Kit;

use crate::apply::Machine;

/// The flags of a restore. They mean the same as those of `swarmd restore`.
#[derive(Debug, Default, clap::Args)]
#[command(next_help_heading = "Restore options")]
pub(crate) struct RestoreArgs {
    /// Restore the cluster of this recovery kit instead of creating one; `-` reads it from standard
    /// input
    #[arg(long, value_name = "FILE", conflicts_with = "encrypt_traffic")]
    kit: Option<PathBuf>,
    /// Search only this backup target (default: all)
    #[arg(long, value_name = "NAME", requires = "kit")]
    target: Option<String>,
    /// Restore the backup with this ID or prefix (default: the newest)
    #[arg(long, value_name = "ID", requires = "kit")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    snapshot: Option<String>,
    /// Use the S3 keys in this file, because those in the kit have changed
    #[arg(long, value_name = "FILE", requires = "kit")]
    credentials_file: Option<PathBuf>,
    /// Use the unlock key in this file, because that in the kit has changed
    #[arg(long, value_name = "FILE", requires = "kit")]
    unlock_key_file: Option<PathBuf>,
    /// Do not fetch the stored images
    #[arg(long, requires = "kit")]
    no_images: bool,
}

/// A restore whose files have been read.
pub(crate) struct Restore<'a> {
    args: &'a RestoreArgs,
    pub(crate) kit: Kit,
    /// The content of the file with the new S3 keys; empty without one.
    credentials: String,
    /// The key of the flag; empty without one.
    given_unlock_key: String,
}

impl RestoreArgs {
    /// Reads and checks the files, before any machine is changed. Returns `None` without a kit.
    pub(crate) fn load(&self) -> Result<Option<Restore<'_>>> {
        let Some(path) = &self.kit else { return Ok(None) };
        let kit = read(path, |text| {
            if !Kit::is_in(text) {
                return Err("it is not a kit".to_owned());
            }
            Kit::read(text).map_err(|error| error.to_string())
        })?;

        let credentials = self.credentials_file.as_deref().map(|path| {
            read(path, |text| {
                let parsed = credentials_file::parse(text);
                parsed.map(|_| text.to_owned())
            })
        });
        let unlock_key = self.unlock_key_file.as_deref().map(|path| {
            read(path, |text| match text.trim().parse::<seal::Key>() {
                Ok(key) => Ok(key.expose_text()),
                Err(_) => Err("it is not an unlock key".to_owned()),
            })
        });

        Ok(Some(Restore {
            args: self,
            kit,
            credentials: credentials.transpose()?.unwrap_or_default(),
            given_unlock_key: unlock_key.transpose()?.unwrap_or_default(),
        }))
    }
}

fn read<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T> {
    let failed = |why: String| CliError::Failed(format!("cannot use {}: {why}", path.display()));
    let bytes = input::bytes(path).map_err(|error| failed(error.to_string()))?;
    parse(&text::decode_lossy(&bytes)).map_err(failed)
}

impl Restore<'_> {
    /// Returns the key that unlocks the restored manager after a restart; empty without autolock.
    pub(crate) fn unlock_key(&self) -> String {
        match &self.kit.unlock_key {
            Some(key) if self.given_unlock_key.is_empty() => key.expose_text(),
            _ => self.given_unlock_key.clone(),
        }
    }

    /// Restores the cluster state on a machine, and prints what the daemon says about it.
    pub(crate) async fn run(
        &self,
        machine: &Machine,
        attempt: &str,
        advertise_addr: &str,
    ) -> Result<()> {
        let kit = self.kit.write();
        let words = [
            "restore",
            advertise_addr,
            self.args.target.as_deref().unwrap_or_default(),
            self.args.snapshot.as_deref().unwrap_or_default(),
            if self.args.no_images { "no" } else { "yes" },
            &self.given_unlock_key,
            &kit.len().to_string(),
            &self.credentials.len().to_string(),
        ];
        let files = format!("{kit}{}", self.credentials);

        let reply = machine.session.send(attempt, &words, files.as_bytes()).await?;
        for line in reply.all("note") {
            out::note(line.trim_start_matches('|'));
        }
        Ok(())
    }
}
