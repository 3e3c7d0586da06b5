//! Finds the programs that a build needs.

use std::path::PathBuf;

use crate::failure::Failure;

/// The directories that are visible in the jail.
pub(crate) const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The programs that the scripts call, with the Debian packages that have them.
const OF_SYSTEM: [(&str, &str); 6] = [
    ("mkfs.ext4", "e2fsprogs"),
    ("mount", "mount"),
    ("nft", "nftables"),
    ("nsenter", "util-linux"),
    ("tar", "tar"),
    ("unshare", "util-linux"),
];

/// Where the release archive's Buildah is installed, with its libraries and `slirp4netns`.
const BUNDLE: &str = "/usr/lib/swarmd/buildah/bin";

#[derive(Debug)]
pub(crate) struct Programs {
    pub(crate) buildah: PathBuf,
    pub(crate) slirp: PathBuf,
}

impl Programs {
    pub(crate) fn find() -> Result<Self, Failure> {
        if !nix::unistd::geteuid().is_root() {
            return Err(Failure::temporary("the build node does not run as root"));
        }
        for (name, package) in OF_SYSTEM {
            if which::which_in(name, Some(SYSTEM_PATH), "/").is_err() {
                return Err(missing(name, &format!("install the package {package} there")));
            }
        }

        let hint =
            "install Buildah 1.43 or newer and slirp4netns there; the release archive has both";
        let locate = |name: &str| locate(name).ok_or_else(|| missing(name, hint));
        Ok(Self { buildah: locate("buildah")?, slirp: locate("slirp4netns")? })
    }

    /// Returns the files of Buildah that the system's directories lack.
    pub(crate) fn files_of_buildah(&self) -> Vec<PathBuf> {
        if self.buildah.starts_with("/usr") {
            return Vec::new();
        }
        let libraries = self.buildah.ancestors().nth(2).map(|prefix| prefix.join("lib"));
        libraries.filter(|dir| dir.is_dir()).into_iter().chain([self.buildah.clone()]).collect()
    }
}

fn locate(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::iter::once(PathBuf::from(BUNDLE))
        .chain(std::env::split_paths(&path))
        .chain(std::env::split_paths(SYSTEM_PATH))
        .filter(|dir| dir.is_absolute())
        .find_map(|dir| which::which(dir.join(name)).ok()?.canonicalize().ok())
}

fn missing(name: &str, hint: &str) -> Failure {
    Failure::temporary(format!("{name} is not installed on the build node\nhint: {hint}"))
}
