//! The programs or the package to install, from the user's machine.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use aws_lc_rs::digest::{SHA256, digest};
use manager_client::error::Result;

use crate::builds::{self, Build};
use crate::facts::Facts;
use crate::failed;
use crate::plan::Goal;
use crate::release::{self, Lookup, Release};

/// The hint for an unusable source.
pub(crate) const FROM_HINT: &str = "use --from to name the URL of a release, a .deb package, or a \
                                    directory with programs for that machine, which \
                                    `cargo xtask package --target TRIPLE` builds";

/// The architectures that releases are built for.
const RELEASED: [&str; 2] = ["x86_64", "aarch64"];

/// Flags that choose what is installed.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct SourceArgs {
    /// URL or directory of a release, its archive or .deb package, a directory with swarmd,
    /// swarmctl and optionally restic, or one with such a directory for each architecture (default:
    /// the directory of this program, or the release of its version)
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
        buildah: crate::buildah::Buildah,
    },
    Package(Blob),
    /// `--from` was not given, and `swarmd` is not in this program's directory. Provisioning then
    /// works only on machines that already have the programs.
    Missing,
}

/// The SHA-256 of some bytes, as `sha256sum` prints it.
pub(crate) fn checksum(content: &[u8]) -> String {
    hex::encode(digest(&SHA256, content))
}

impl Blob {
    pub(crate) fn new(content: Vec<u8>) -> Self {
        let checksum = checksum(&content);
        Self { content, checksum }
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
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
        elf_architecture(&self.content)
    }
}

/// Reads the field `e_machine` of a little-endian ELF header.
pub(crate) fn elf_architecture(content: &[u8]) -> Option<&'static str> {
    match content.strip_prefix(b"\x7fELF")?.get(14..16)? {
        [21, 0] => Some("ppc64le"),
        [62, 0] => Some("x86_64"),
        [183, 0] => Some("aarch64"),
        [243, 0] => Some("riscv64"),
        _ => None,
    }
}

/// The sources of one command: local files, and others for the machines that they do not suit.
#[derive(Debug)]
pub(crate) struct Sources {
    local: Source,
    /// The first one that lists an architecture supplies it.
    releases: Vec<Release>,
    /// The directory that `--from` names, if it has programs for several architectures.
    collection: Option<Collection>,
    /// The programs for each of [`RELEASED`], once a machine has needed them.
    unpacked: [OnceLock<Source>; RELEASED.len()],
}

#[derive(Debug)]
struct Collection {
    dir: PathBuf,
    builds: Vec<Build>,
}

impl Sources {
    fn new(local: Source, releases: Vec<Release>) -> Self {
        Self { local, releases, collection: None, unpacked: Default::default() }
    }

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
        let has_others = !self.releases.is_empty() || self.collection.is_some();
        if is_suitable || !gets_programs || !has_others {
            return Ok(&self.local);
        }

        let Some(index) = RELEASED.iter().position(|released| *released == architecture) else {
            let cause = format!("releases have no programs for {architecture}");
            return Err(failed(cause, FROM_HINT));
        };
        if let Some(source) = self.unpacked[index].get() {
            return Ok(source);
        }
        let source = self.find(architecture)?;
        Ok(self.unpacked[index].get_or_init(|| source))
    }

    fn find(&self, architecture: &str) -> Result<Source> {
        let mut causes = Vec::new();
        for release in &self.releases {
            match release.programs(architecture)? {
                Lookup::Found(source) => return Ok(source),
                Lookup::Absent(cause) => causes.push(cause),
            }
        }

        let Some(Collection { dir, builds }) = &self.collection else {
            return Err(failed(causes.join(", and "), FROM_HINT));
        };
        if let Some(build) = builds::select(builds, architecture)? {
            return plain_directory(build);
        }

        let cause = causes.pop();
        let cause = cause
            .unwrap_or_else(|| format!("{} has no programs for {architecture}", dir.display()));
        Err(failed(cause, format!("build them with `{}`", build_command(architecture, dir))))
    }
}

/// Returns the command that adds the programs for an architecture to a directory.
pub(crate) fn build_command(architecture: &str, dir: &Path) -> String {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let dir = text::quote(&dir.to_string_lossy());
    format!("cargo xtask package --target {architecture}-unknown-linux-gnu --out {dir}")
}

impl SourceArgs {
    /// Loads the local files that `--from` selects.
    pub(crate) fn load(&self) -> Result<Sources> {
        let url = self.from.as_deref().and_then(Path::to_str);
        match (&self.from, url.and_then(release::base_url)) {
            (_, Some(url)) => Ok(Sources::new(Source::Missing, vec![Release::Url(url)])),
            (Some(dir), _) if dir.is_dir() => directory(dir),
            (Some(path), _) => Ok(Sources::new(file(path)?, Vec::new())),
            (None, _) => {
                let own = std::env::current_exe().and_then(std::fs::canonicalize);
                let own = own.unwrap_or_default();
                let own_dir = own.parent().unwrap_or(&own);
                let local = if own_dir.join("swarmd").exists() {
                    programs(own_dir, restic_beside(own_dir).as_deref())?
                } else {
                    Source::Missing
                };
                Ok(Sources::new(local, Release::origins(own_dir, release::BUILT_IN_URL)))
            }
        }
    }
}

fn directory(dir: &Path) -> Result<Sources> {
    let has_daemon = dir.join("usr/bin/swarmd").exists() || dir.join("swarmd").exists();
    let has_sums = dir.join(release::SUMS).exists();
    let builds = if has_daemon { Vec::new() } else { builds::list(dir) };
    if has_daemon || (!has_sums && builds.is_empty()) {
        return Ok(Sources::new(plain_directory(dir)?, Vec::new()));
    }

    let releases = Vec::from_iter(has_sums.then(|| Release::Directory(dir.to_owned())));
    let collection = Some(Collection { dir: dir.to_owned(), builds });
    Ok(Sources { collection, ..Sources::new(Source::Missing, releases) })
}

fn plain_directory(dir: &Path) -> Result<Source> {
    // An unpacked release archive has the programs in `usr/bin`.
    let bin = Some(dir.join("usr/bin")).filter(|bin| bin.join("swarmd").exists());
    let bin = bin.as_deref().unwrap_or(dir);
    let restic = Some(dir.join("restic")).filter(|file| file.exists());
    let restic = restic.or_else(|| restic_beside(bin));
    programs(bin, restic.as_deref())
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
        buildah: crate::buildah::Buildah::beside(dir)?,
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
    use crate::release::tests::{list, publish};

    const X86: u8 = 62;
    const ARM: u8 = 183;

    /// Writes programs for a processor to a directory. They end with the directory's name.
    fn build(parent: &Path, name: &str, machine: u8) {
        let dir = parent.join(name);
        std::fs::create_dir_all(&dir).unwrap();
        let content = [b"\x7fELF", &[0; 14][..], &[machine, 0], name.as_bytes()].concat();
        for program in ["swarmd", "swarmctl"] {
            std::fs::write(dir.join(program), &content).unwrap();
        }
    }

    fn machine(architecture: &str) -> Facts {
        Facts { system: "Linux".into(), architecture: architecture.into(), ..Facts::default() }
    }

    /// Returns the content of what a machine gets, or the error.
    fn chosen(sources: &Sources, architecture: &str) -> String {
        match sources.for_machine(&machine(architecture), Goal::Init) {
            Ok(Source::Programs { swarmd, .. }) => String::from_utf8_lossy(&swarmd.content).into(),
            Ok(Source::Package(package)) => {
                format!("package for {}", crate::deb::architecture(&package.content).unwrap())
            }
            Ok(Source::Missing) => "nothing".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    fn chosen_from(dir: &Path, architecture: &str) -> String {
        chosen(&SourceArgs { from: Some(dir.to_owned()) }.load().unwrap(), architecture)
    }

    #[test]
    fn each_machine_gets_the_build_whose_header_fits_whatever_its_name() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("my builds");
        build(&dir, "aarch64", X86);
        std::fs::write(dir.join(".DS_Store"), "").unwrap();
        assert!(chosen_from(&dir, "x86_64").ends_with("aarch64"));

        let refusal = chosen_from(&dir, "aarch64");
        let command = format!("--target aarch64-unknown-linux-gnu --out '{}'`", dir.display());
        assert!(refusal.contains("has no programs for aarch64"), "{refusal}");
        assert!(refusal.ends_with(&command), "{refusal}");

        build(&dir, "unpacked/usr/bin", ARM);
        assert!(chosen_from(&dir, "aarch64").ends_with("unpacked/usr/bin"));
        build(&dir, "older", ARM);
        assert!(chosen_from(&dir, "aarch64").contains("remove one of them"));
    }

    #[test]
    fn a_listed_file_comes_before_a_build_and_its_damage_is_not_passed_over() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let archive = publish(dir, "9.0.0", "x86_64");
        assert!(chosen_from(dir, "aarch64").contains("--target aarch64-unknown-linux-gnu"));

        build(dir, "x86", X86);
        build(dir, "arm", ARM);
        assert_eq!(chosen_from(dir, "x86_64"), "swarmd-9.0.0-linux-x86_64");
        assert!(chosen_from(dir, "aarch64").ends_with("arm"));

        list(dir, "swarmd_9.0.0-1_arm64.deb", &crate::deb::tests::package("arm64"));
        assert_eq!(chosen_from(dir, "aarch64"), "package for aarch64");

        std::fs::write(archive, "damaged").unwrap();
        let refusal = chosen_from(dir, "x86_64");
        assert!(refusal.contains("does not match its checksum"), "{refusal}");
        assert!(refusal.contains("--target x86_64-unknown-linux-gnu"), "{refusal}");
    }

    #[test]
    fn a_client_whose_origin_has_moved_on_takes_the_release_of_its_version() {
        let (latest, own) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let origin = |dir: &Path| Release::Origin(format!("file://{}", dir.display()));
        let version = env!("CARGO_PKG_VERSION");
        publish(latest.path(), "9.0.0", "x86_64");
        publish(own.path(), version, "x86_64");

        let sources =
            Sources::new(Source::Missing, vec![origin(latest.path()), origin(own.path())]);

        assert_eq!(chosen(&sources, "x86_64"), format!("swarmd-{version}-linux-x86_64"));
        assert!(chosen(&sources, "aarch64").contains("lists no archive for aarch64"));
    }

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
