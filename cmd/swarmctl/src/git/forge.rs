//! The flags for commit statuses.

use std::path::PathBuf;

use clap::Args;
use types::git::ForgeKind;
use wire::swarm::v1 as pb;

use crate::error::{CliError, Result};

/// Where a source reports its attempts.
#[derive(Debug, Args)]
pub(super) struct ForgeArgs {
    /// Show each deploy on its commit, with the forge's token in this file, or "-" for standard
    /// input
    #[arg(long, value_name = "FILE")]
    pub(super) status_token_file: Option<PathBuf>,
    /// The kind of a forge that you host yourself, or none to post no more statuses
    #[arg(long, value_name = "KIND", value_parser = ["gitea", "github", "gitlab", ForgeKind::NONE])]
    forge: Option<String>,
    /// The forge's start page, if it has another port or a path (default: https://HOST)
    #[arg(long, value_name = "URL", requires = "status_token_file")]
    forge_url: Option<String>,
}

impl ForgeArgs {
    /// Returns the change that the flags ask for, if any.
    pub(super) fn change(&self) -> Result<Option<pb::GitForgeChange>> {
        let kind = self.forge.clone().unwrap_or_default();
        let usage = |text: &str| Err(CliError::Usage(text.to_owned()));
        let path = match (&self.status_token_file, kind.as_str()) {
            (None, "") => return Ok(None),
            (None, ForgeKind::NONE) => {
                return Ok(Some(pb::GitForgeChange { kind, ..pb::GitForgeChange::default() }));
            }
            (None, _) => return usage("--forge needs --status-token-file"),
            (Some(_), ForgeKind::NONE) => return usage("--forge none takes no token"),
            (Some(path), _) => path,
        };

        let token = super::settings::read(path)?.trim().to_owned();
        if token.is_empty() {
            return usage("--status-token-file has no token; nothing was changed");
        }

        let url = self.forge_url.clone().unwrap_or_default();
        Ok(Some(pb::GitForgeChange { kind, url, token }))
    }
}

/// Describes where the statuses of a source go; empty if it posts none.
pub(super) fn describe(source: &pb::GitSource) -> String {
    let forge = source.forge.as_ref();
    forge.map(|forge| format!("{} ({})", forge.url, forge.kind)).unwrap_or_default()
}

/// Says why the forge lacks statuses, if it does.
pub(super) fn failure(source: &pb::GitSource) -> Option<String> {
    let forge = source.forge.as_ref().filter(|forge| !forge.error.is_empty())?;
    Some(format!("cannot post commit statuses, of which {} wait: {}", forge.due, forge.error))
}
