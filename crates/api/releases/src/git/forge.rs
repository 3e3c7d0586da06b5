//! Sets the forge of a source, and describes it.

use control_base::error::ControlError;
use types::SecretBytes;
use types::git::{Forge, ForgeKind, GitSource, server_of};
use wire::swarm::v1 as pb;

use crate::Result;

const TOKEN_BYTES_MAX: usize = 1 << 10;

fn invalid<T>(text: impl Into<String>) -> Result<T> {
    Err(ControlError::Argument(text.into()))
}

/// Applies a request to a source that has its new settings. Returns a warning if the repository
/// has left the forge, whose token is then forgotten.
pub(super) fn change(
    source: &mut GitSource,
    request: Option<&pb::GitForgeChange>,
) -> Result<Option<String>> {
    let repository = &source.settings.url;
    let left = source.keys.forge.take_if(|forge| forge.endpoint(repository).is_err());
    let Some(request) = request else {
        return Ok(left.map(|forge| {
            format!(
                "the repository is no longer on {}, so its commits get no statuses\nhint: give the \
                 source a new token with --status-token-file",
                forge.url
            )
        }));
    };

    if request.kind == ForgeKind::NONE {
        source.keys.forge = None;
    } else {
        source.keys.forge = Some(checked(repository, source.keys.forge.as_ref(), request)?);
    }
    Ok(None)
}

fn checked(repository: &str, old: Option<&Forge>, request: &pb::GitForgeChange) -> Result<Forge> {
    let token = request.token.as_bytes();
    if !(1..=TOKEN_BYTES_MAX).contains(&token.len()) || !token.iter().all(u8::is_ascii_graphic) {
        return invalid("invalid token for statuses: expected one word of ASCII characters");
    }

    let server = server_of(repository).or_else(invalid)?;
    let kind = match request.kind.as_str() {
        "" => old.map(|forge| forge.kind).or(ForgeKind::of_server(&server)),
        name => ForgeKind::named(name),
    };
    let Some(kind) = kind else {
        return invalid(format!(
            "the kind of forge on {} is unknown\nhint: add --forge gitea, github or gitlab",
            server.host
        ));
    };

    let url = match (request.url.trim_end_matches('/'), old) {
        ("", Some(old)) => old.url.clone(),
        ("", None) => Forge::default_url(&server),
        (given, _) => given.to_owned(),
    };
    let forge = Forge { kind, url, token: SecretBytes::new(token) };
    match forge.endpoint(repository) {
        Ok(_) => Ok(forge),
        // The URL is not quoted, because it may have a password.
        Err(why) => invalid(format!(
            "invalid URL of the forge: {why}\nhint: --forge-url names the start page of the forge"
        )),
    }
}

pub(super) fn summary(source: &GitSource) -> Option<pb::GitForge> {
    let forge = source.keys.forge.as_ref()?;
    let statuses = &source.progress.statuses;
    Some(pb::GitForge {
        kind: forge.kind.name().to_owned(),
        url: forge.url.clone(),
        due: statuses.due.len() as u32,
        error: statuses.outage.as_ref().map(|outage| outage.error.clone()).unwrap_or_default(),
    })
}
