//! The programs or the package to install, from the user's machine.

use std::path::{Path, PathBuf};

use manager_client::error::Result;
use ring::digest::{SHA256, digest};

use crate::failed;

/// The hint for an unusable source.
pub(crate) const FROM_HINT: &str = "use --from to name a .deb package, or a directory with swarmd \
                                    and swarmctl that were built for that machine";

/// Flags that choose what is installed.
#[derive(Debug, clap::Args)]
pub(crate) struct SourceArgs {
    /// Directory with swarmd, swarmctl and optionally restic, or a .deb package (default: the
    /// directory of this program)
    #[arg(long, value_name = "PATH")]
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

impl SourceArgs {
    /// Loads the programs or the package that `--from` selects.
    pub(crate) fn load(&self) -> Result<Source> {
        match &self.from {
            Some(dir) if dir.is_dir() => {
                // An unpacked release archive has the programs in `usr/bin`.
                let unpacked = Some(dir.join("usr/bin")).filter(|bin| bin.join("swarmd").exists());
                let restic = Some(dir.join("restic")).filter(|file| file.exists());
                programs(unpacked.as_ref().unwrap_or(dir), restic.as_deref())
            }
            Some(file) => package(file),
            None => {
                let own = std::env::current_exe().and_then(std::fs::canonicalize);
                let own = own.unwrap_or_default();
                match own.parent().filter(|dir| dir.join("swarmd").exists()) {
                    Some(dir) => programs(dir, restic_beside(dir).as_deref()),
                    None => Ok(Source::Missing),
                }
            }
        }
    }
}

/// Returns the path of restic in `dir`, if it exists. Ignores `/usr/bin`, where restic comes from
/// the distribution and may be too old.
fn restic_beside(dir: &Path) -> Option<PathBuf> {
    Some(dir.join("restic")).filter(|file| dir != Path::new("/usr/bin") && file.is_file())
}

fn programs(dir: &Path, restic: Option<&Path>) -> Result<Source> {
    Ok(Source::Programs {
        swarmd: Blob::read(&dir.join("swarmd"))?,
        swarmctl: Blob::read(&dir.join("swarmctl"))?,
        restic: restic.map(Blob::read).transpose()?,
    })
}

fn package(file: &Path) -> Result<Source> {
    let package = Blob::read(file)?;
    match package.content.starts_with(b"!<arch>\ndebian-binary") {
        true => Ok(Source::Package(package)),
        false => Err(failed(
            format!("{} is not a directory or a .deb package", file.display()),
            FROM_HINT,
        )),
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
        assert_eq!(restic_beside(Path::new("/usr/bin")), None);
    }
}
