//! Decides which of the files that a mount brings from the project are decrypted.
//!
//! A file that a mount names is decrypted. A directory travels as it is, because it may be a web
//! root, and may hold secrets that are meant for something else. `x-decrypt` on the mount overrides
//! both. See `design/variables.md`.

use std::io;
use std::path::Path;

use super::binds::{self, Bind};
use crate::error::{ComposeError, Problem, Result};
use crate::host::Host;
use crate::placeholder;
use crate::sops::Encrypted;
use crate::spec::Stack;
use crate::spec::service::Builder;

/// The key of a mount that says whether its files are decrypted.
pub(crate) const KEY: &str = "x-decrypt";

/// Follows the hint of a file that cannot be deployed in its present form.
pub(super) const RAW_HINT: &str = "hint: x-decrypt: false on the mount deploys files as they are";

const ENCRYPTED: &str = "encrypted with SOPS, and mounted as it is; set x-decrypt: false on the \
                         mount to confirm, or mount the file by its name to decrypt it";

const PLACEHOLDER: &str = "a placeholder of Git LFS or git-crypt, and mounted as it is; get its \
                           content, or set x-decrypt: false on the mount to confirm";

const DECISION_HINT: &str = "write the mount in the long syntax, with x-decrypt: false to mount \
                             these files encrypted, or x-decrypt: true to keep decrypting them; \
                             if the service has served one of them, change the secrets in it";

/// What becomes of encrypted files and placeholders, from the most lenient to the strictest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Handling {
    /// They travel as they are, as the user has said.
    Raw,
    /// They travel as they are, with a warning.
    Warned,
    /// Like `Warned`, but placeholders are refused. A Git source can never get their content, and
    /// nobody reads its warnings.
    Unattended,
    /// Files are decrypted. What cannot be is refused.
    Decrypted,
}

impl Handling {
    /// Returns the handling of the files of a mount.
    pub(super) fn of(host: &Host, bind: &Bind<'_>, is_file: bool) -> Self {
        match bind.decrypts {
            _ if host.takes_raw_files() => Self::Raw,
            Some(false) => Self::Raw,
            Some(true) => Self::Decrypted,
            None if is_file => Self::Decrypted,
            None if host.repository.is_some() => Self::Unattended,
            None => Self::Warned,
        }
    }

    /// Checks a file that travels as it is, and returns the warning that it needs, if any.
    ///
    /// # Errors
    /// If it must not travel like that.
    pub(super) fn check(self, path: &Path, content: &[u8]) -> io::Result<Option<&'static str>> {
        if self == Self::Raw {
            return Ok(None);
        }

        match placeholder::check(content) {
            Ok(()) => {}
            Err(_) if self == Self::Warned => return Ok(Some(PLACEHOLDER)),
            Err(why) => return Err(io::Error::other(format!("{why}\n{RAW_HINT}"))),
        }

        if Encrypted::recognize(path, content).is_none() {
            return Ok(None);
        }
        if self == Self::Decrypted {
            // The plain text would stay on a node's disk.
            return Err(io::Error::other(format!(
                "it is encrypted with SOPS, and is not decrypted into a volume\n{RAW_HINT}"
            )));
        }
        Ok(Some(ENCRYPTED))
    }
}

/// Notes a mount of a directory that does not say what becomes of files that the running service
/// has in plain text.
///
/// Stored by 0.6.0, which decrypted every file of a small directory.
pub(super) fn note_if_undecided(builder: &Builder<'_>, bind: &Bind<'_>) -> Result<()> {
    let context = builder.context;
    let project = context.project;
    if bind.decrypts.is_some() || context.host.takes_raw_files() {
        return Ok(());
    }

    let mounts = builder.field.items_of("volumes")?;
    let service = project.service_name(builder.name);
    let mut decrypted = Vec::new();
    for secret in project.deployed.secrets_in_directories(&service) {
        let source = bind.source.join(&secret.inside);
        let is_named = mounts.iter().any(|mount| mount.value["target"] == secret.target.as_str());
        if is_named || secret.name != binds::name_of(project, &source) {
            continue;
        }

        // Only its decryption makes a secret of a file that everybody may read.
        if secret.is_world_readable || context.host.is_encrypted(&project.dir.join(&source)) {
            decrypted.push(binds::shown(&source));
        }
    }

    if !decrypted.is_empty() {
        let why = format!(
            "an earlier deploy has decrypted {} for service {service}, but the files of a mounted \
             directory are now decrypted only on request; nothing was changed",
            decrypted.join(", ")
        );
        let problem = Problem {
            path: bind.field.path.clone(),
            why,
            hint: Some(DECISION_HINT),
            ..Problem::default()
        };
        context.notes.borrow_mut().undecided.push(problem);
    }
    Ok(())
}

impl Stack {
    /// Checks that the stack may be deployed over what runs. A command that starts no task, such
    /// as a build, need not call this.
    ///
    /// # Errors
    /// If a running service has decrypted files of a directory whose mount has no `x-decrypt`.
    pub fn check_decryption(&self) -> Result<()> {
        if self.undecided.is_empty() {
            return Ok(());
        }
        Err(ComposeError::Undecided(self.undecided.clone()))
    }
}
