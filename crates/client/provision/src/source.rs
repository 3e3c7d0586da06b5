//! The programs or the package to install, from the user's machine.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use manager_client::error::Result;
use ring::digest::{SHA256, digest};

use crate::facts::Facts;
use crate::failed;
use crate::plan::Goal;
use crate::release::{self, Release};

/// The hint for an unusable source.
pub(crate) const FROM_HINT: &str = "use --from to name the URL of a release, a .deb package, or a \
                                    directory with swarmd and swarmctl that were built for that \
                                    machine";

/// The architectures that releases are built for.
const RELEASED: [&str; 2] = ["x86_64", "aarch64"];

/// Flags that choose what is installed.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct SourceArgs {
    /// URL or directory of a release, its archive or .deb package, or a directory with swarmd,
    /// swarmctl and optionally restic (default: the directory of this program, or the release that
    /// it was installed from)
    #[arg(long, value_name = "PATH|URL")]
    from: Option<PathBuf>,
}

/// The content of a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Blob {
    pub content: Vec<u8>,
    pub checksum: String,
}

/// What can be installed.
#[derive(Debug)]
pub(crate) enum Source {
    Programs {
        swarmd: Blob,
        swarmctl: Blob,
        restic: Option<Blob>,
        sops: Option<Blob>,
    },
    Package(Blob),
    /// `--from` was not given, and `swarmd` is not in this program's directory. Provisioning then
    /// works only on machines that already have the programs.
    Missing,
}

/// The SHA-256 of some bytes, as `sha256sum` prints it.
pub(crate) fn checksum(content: &[u8]) -> String {
    let sum = digest(&SHA256, content);
    sum.as_ref().iter().map(|b| format!("{b:02x}")).collect()
}

impl Blob {
    pub(crate) fn new(content: Vec<u8>) -> Self {
        let checksum = checksum(&content);
        Self { content, checksum }
    }

    fn read(path: &Path) -> Result<Self> {
        let cannot = |why: &dyn std::fmt::Display| {
            failed(format!("cannot read {}: {why}", path.display()), FROM_HINT)
        };
        if !path.metadata().map_err(|e| cannot(&e))?.is_file() {
            return Err(cannot(&"it is not a file"));
        }
        std::fs::read(path).map(Self::new).map_err(|e| cannot(&e))
    }

    /// The architecture of a Linux program as `uname -m` prints it; `None` for other files.
    pub(crate) fn architecture(&self) -> Option<&'static str> {
        // The field e_machine of a little-endian ELF header.
        match self.content.strip_prefix(b"\x7fELF")?.get(14..16)? {
            [21, 0] => Some("ppc64le"),
            [62, 0] => Some("x86_64"),
            [183, 0] => Some("aarch64"),
            [243, 0] => Some("riscv64"),
            _ => None,
        }
    }
}

/// The sources of one command: local files, and a release for the machines that they do not suit.
#[derive(Debug)]
pub(crate) struct Sources {
    local: Source,
    release: Option<Release>,
    /// The programs of the release for each of [`RELEASED`], once a machine has needed them.
    unpacked: [OnceLock<Source>; RELEASED.len()],
}

impl Sources {
    /// Returns what to install on a machine, which may start a download.
    pub(crate) fn for_machine(&self, facts: &Facts, goal: Goal<'_>) -> Result<&Source> {
        let architecture = facts.architecture.as_str();
        let is_suitable = match &self.local {
            Source::Programs { swarmd, .. } => swarmd.architecture() == Some(architecture),
            Source::Package(_) => true,
            Source::Missing => false,
        };
        let gets_programs = facts.system == "Linux"
            && !facts.is_packaged
            && (facts.cluster.is_none() || matches!(goal, Goal::Upgrade { .. }));
        if is_suitable || !gets_programs {
            return Ok(&self.local);
        }
        let Some(release) = &self.release else {
            return Ok(&self.local);
        };

        let Some(index) = RELEASED.iter().position(|released| *released == architecture) else {
            let cause = format!("releases have no programs for {architecture}");
            return Err(failed(cause, FROM_HINT));
        };
        if let Some(source) = self.unpacked[index].get() {
            return Ok(source);
        }
        let source = release.programs(architecture)?;
        Ok(self.unpacked[index].get_or_init(|| source))
    }
}

impl SourceArgs {
    /// Loads the local files that `--from` selects.
    pub(crate) fn load(&self) -> Result<Sources> {
        let url = self.from.as_deref().and_then(Path::to_str);
        let (local, release) = match (&self.from, url.and_then(release::base_url)) {
            (_, Some(url)) => (Source::Missing, Some(Release::Url(url))),
            (Some(dir), _) if dir.is_dir() => directory(dir)?,
            (Some(path), _) => (file(path)?, None),
            (None, _) => {
                let own = std::env::current_exe().and_then(std::fs::canonicalize);
                let own = own.unwrap_or_default();
                let local = match own.parent().filter(|dir| dir.join("swarmd").exists()) {
                    Some(dir) => programs(dir, restic_beside(dir).as_deref())?,
                    None => Source::Missing,
                };
                (local, own.parent().and_then(Release::origin_of))
            }
        };
        Ok(Sources { local, release, unpacked: Default::default() })
    }
}

fn directory(dir: &Path) -> Result<(Source, Option<Release>)> {
    // An unpacked release archive has the programs in `usr/bin`.
    let bin = Some(dir.join("usr/bin")).filter(|bin| bin.join("swarmd").exists());
    let bin = bin.as_deref().unwrap_or(dir);
    if !bin.join("swarmd").exists() && dir.join(release::SUMS).exists() {
        return Ok((Source::Missing, Some(Release::Directory(dir.to_owned()))));
    }
    let restic = Some(dir.join("restic")).filter(|file| file.exists());
    let restic = restic.or_else(|| restic_beside(bin));
    Ok((programs(bin, restic.as_deref())?, None))
}

/// Returns the path of the restic that came with the programs in `dir`, if there is one. The one in
/// `/usr/bin` comes from the distribution and may be too old.
fn restic_beside(dir: &Path) -> Option<PathBuf> {
    let own = if dir == Path::new("/usr/bin") { None } else { Some(dir.join("restic")) };
    let mut places = own.into_iter().chain([dir.join("../lib/swarmd/restic")]);
    places.find(|file| file.is_file())
}

fn programs(dir: &Path, restic: Option<&Path>) -> Result<Source> {
    // Only the `sops` of a release archive is known to run on other machines.
    let sops = Some(dir.join("../lib/swarmd/sops")).filter(|file| file.is_file());
    Ok(Source::Programs {
        swarmd: Blob::read(&dir.join("swarmd"))?,
        swarmctl: Blob::read(&dir.join("swarmctl"))?,
        restic: restic.map(Blob::read).transpose()?,
        sops: sops.as_deref().map(Blob::read).transpose()?,
    })
}

fn file(path: &Path) -> Result<Source> {
    let blob = Blob::read(path)?;
    let place = path.display().to_string();
    if blob.content.starts_with(b"!<arch>\ndebian-binary") {
        Ok(Source::Package(blob))
    } else if blob.content.starts_with(b"\x1f\x8b") {
        release::unpack(&blob.content, &place)
    } else {
        let cause = format!("{place} is not a directory or a .deb package, nor a release archive");
        Err(failed(cause, FROM_HINT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restic_beside_the_programs_is_installed_unless_it_is_the_distributions() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(restic_beside(dir.path()), None);
        let file = dir.path().join("restic");
        std::fs::write(&file, "").unwrap();
        assert_eq!(restic_beside(dir.path()), Some(file));
        assert_ne!(restic_beside(Path::new("/usr/bin")), Some("/usr/bin/restic".into()));
    }
}
