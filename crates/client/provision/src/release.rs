//! The archives of a release: finds the one for an architecture, verifies it and reads it.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use manager_client::error::Result;
use manager_client::out;
use url::Url;

use crate::buildah::Buildah;
use crate::failed;
use crate::source::{Blob, FROM_HINT, Source, build_command, checksum};

/// The file that lists the archives of a release.
pub(crate) const SUMS: &str = "SHA256SUMS";

/// The URL of this version's release, if `cargo xtask package` was given one.
pub(crate) const BUILT_IN_URL: Option<&str> = option_env!("SWARM_RELEASE_URL");

/// The largest archive, and the most that is unpacked from one.
const BYTES_MAX: u64 = 1 << 30;
const SUMS_BYTES_MAX: u64 = 1 << 20;

/// Where the files of a release are.
#[derive(Debug)]
pub(crate) enum Release {
    Directory(PathBuf),
    Url(String),
    /// The URL that `install.sh` or the build recorded. It may hold a newer release by now, which
    /// is not used.
    Origin(String),
}

/// What a release has for an architecture.
#[derive(Debug)]
pub(crate) enum Lookup {
    Found(Source),
    /// Nothing, for this reason.
    Absent(String),
}

/// One line of [`SUMS`].
#[derive(Debug, PartialEq, Eq)]
struct Listed<'a> {
    checksum: &'a str,
    file: &'a str,
    version: &'a str,
}

/// Returns the text without its trailing slashes if it is an HTTP or HTTPS URL.
pub(crate) fn base_url(text: &str) -> Option<String> {
    let is_url = text.starts_with("https://") || text.starts_with("http://");
    is_url.then(|| text.trim_end().trim_end_matches('/').to_owned())
}

impl Release {
    /// Returns where the program in `dir` was installed from, and then where it was published. The
    /// former may be a mirror in a network that does not reach the latter.
    pub(crate) fn origins(dir: &Path, built_in: Option<&str>) -> Vec<Self> {
        let recorded = std::fs::read_to_string(dir.join("../share/swarmd/download-url")).ok();
        let urls = [recorded.as_deref(), built_in].into_iter().flatten();
        let mut urls: Vec<_> = urls.filter_map(base_url).collect();
        urls.dedup();
        urls.into_iter().map(Self::Origin).collect()
    }

    /// Returns the programs for an architecture, as `uname -m` prints it.
    pub(crate) fn programs(&self, architecture: &str) -> Result<Lookup> {
        let sums = self.read(SUMS, SUMS_BYTES_MAX)?;
        let sums = text::decode_lossy(&sums);
        let absent = |what: String| Ok(Lookup::Absent(format!("{} {what}", self.locate(SUMS))));

        let own_version = env!("CARGO_PKG_VERSION");
        let mut candidates = archives(&sums, architecture);
        if candidates.is_empty() {
            candidates = packages(&sums, architecture);
        }
        if candidates.is_empty() {
            return absent(format!("lists no archive for {architecture}"));
        }
        if candidates.len() > 1 || matches!(self, Self::Origin(_)) {
            // The name of a package has a tilde or a dot where a release candidate has a hyphen.
            let parts = |version: &str| version.replace(['~', '-'], ".");
            candidates.retain(|listed| parts(listed.version) == parts(own_version));
        }

        match candidates.first() {
            Some(listed) => self.fetch(listed, architecture).map(Lookup::Found),
            None => absent(format!("does not list version {own_version}")),
        }
    }

    fn fetch(&self, listed: &Listed<'_>, architecture: &str) -> Result<Source> {
        let location = self.locate(listed.file);
        if location.starts_with("http://") {
            out::note(&format!("warning: downloading {location} without HTTPS"));
        } else if !matches!(self, Self::Directory(_)) {
            out::note(&format!("downloading {location}"));
        }

        let content = self.read(listed.file, BYTES_MAX)?;
        if !checksum(&content).eq_ignore_ascii_case(listed.checksum) {
            let cause = format!("{location} does not match its checksum");
            let hint = match self {
                Self::Directory(dir) => {
                    format!("copy it again, or run `{}`", build_command(architecture, dir))
                }
                _ => "try again, or name a different mirror with --from".to_owned(),
            };
            return Err(failed(cause, hint));
        }

        if listed.file.ends_with(".deb") {
            Ok(Source::Package(Blob::new(content)))
        } else {
            unpack(&content, &location)
        }
    }

    /// Returns the location of a file for messages, without the password of a mirror.
    fn locate(&self, file: &str) -> String {
        match self {
            Self::Directory(dir) => dir.join(file).display().to_string(),
            Self::Url(url) | Self::Origin(url) => {
                let without_login =
                    Url::parse(&format!("{url}/{file}")).ok().and_then(|mut url| {
                        url.set_username("").and(url.set_password(None)).ok()?;
                        Some(url)
                    });
                without_login.map_or_else(|| file.to_owned(), String::from)
            }
        }
    }

    fn read(&self, file: &str, limit: u64) -> Result<Vec<u8>> {
        let content = match self {
            Self::Directory(dir) => std::fs::read(dir.join(file)).map_err(|why| why.to_string()),
            Self::Url(url) | Self::Origin(url) => download(&format!("{url}/{file}"), limit),
        };
        content
            .map_err(|why| failed(format!("cannot read {}: {why}", self.locate(file)), FROM_HINT))
    }
}

/// Returns the Linux archives for an architecture that a file of checksums lists.
fn archives<'a>(sums: &'a str, architecture: &str) -> Vec<Listed<'a>> {
    let suffix = format!("-linux-{architecture}.tar.gz");
    listed(sums, |file| file.strip_prefix("swarmd-")?.strip_suffix(&suffix))
}

/// Returns the Debian packages for an architecture that a file of checksums lists.
fn packages<'a>(sums: &'a str, architecture: &str) -> Vec<Listed<'a>> {
    let Some(name) = crate::deb::debian_name(architecture) else {
        return Vec::new();
    };
    let suffix = format!("_{name}.deb");
    listed(sums, |file| {
        let (version, _revision) =
            file.strip_prefix("swarmd_")?.strip_suffix(&suffix)?.rsplit_once('-')?;
        Some(version)
    })
}

/// Returns the files in whose names `version_of` finds a version.
fn listed<'a>(sums: &'a str, version_of: impl Fn(&'a str) -> Option<&'a str>) -> Vec<Listed<'a>> {
    let read_line = |line: &'a str| {
        let (checksum, file) = line.split_once(' ')?;
        let file = file.trim().trim_start_matches('*');
        let version = version_of(file)?;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._~+-".contains(c);
        file.chars().all(is_plain).then_some(Listed { checksum, file, version })
    };
    sums.lines().filter_map(read_line).collect()
}

/// Downloads with curl, which knows the proxies and the certificates of the user's system.
fn download(url: &str, limit: u64) -> Result<Vec<u8>, String> {
    let scheme = url.split(':').next().unwrap_or_default();
    let mut curl = Command::new("curl");
    curl.args(["--fail", "--silent", "--show-error", "--location", "--globoff"]);
    curl.args(["--connect-timeout", "20", "--speed-limit", "1", "--speed-time", "60"]);
    // A redirect must not lead from HTTPS to plain HTTP.
    curl.args(["--proto-redir", &format!("=https,{scheme}"), "--url", url]);
    curl.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = curl.spawn().map_err(|why| format!("cannot run curl: {why}"))?;

    let mut content = Vec::new();
    // Closing the pipe ends a download that is too large.
    let read = child.stdout.take().map(|body| body.take(limit + 1).read_to_end(&mut content));
    let output = child.wait_with_output().map_err(|why| why.to_string())?;
    read.transpose().map_err(|why| why.to_string())?;

    if content.len() as u64 > limit {
        return Err(format!("it is larger than {} MiB", limit >> 20));
    }
    if output.status.success() {
        Ok(content)
    } else {
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}

/// Reads the programs of an archive. It writes no file, so the paths in the archive do no harm.
pub(crate) fn unpack(archive: &[u8], place: &str) -> Result<Source> {
    let cannot =
        |why: &dyn std::fmt::Display| failed(format!("cannot read {place}: {why}"), FROM_HINT);
    let paths =
        ["usr/bin/swarmd", "usr/bin/swarmctl", "usr/lib/swarmd/restic", "usr/lib/swarmd/sops"];
    let mut buildah = Buildah::default();
    let mut found = read_files(archive, &paths, &mut buildah).map_err(|why| cannot(&why))?;
    let [swarmd, swarmctl, restic, sops] = paths.map(|path| found.remove(path));
    let both = swarmd.zip(swarmctl);
    let (swarmd, swarmctl) = both.ok_or_else(|| cannot(&"it lacks swarmd or swarmctl"))?;
    Ok(Source::Programs { swarmd, swarmctl, restic, sops, buildah })
}

/// Returns the files of a compressed archive that have these paths below its top directory, and
/// adds those of Buildah to `buildah`.
fn read_files<'a>(
    archive: &[u8],
    paths: &[&'a str],
    buildah: &mut Buildah,
) -> std::io::Result<BTreeMap<&'a str, Blob>> {
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(archive).take(BYTES_MAX));
    let mut found = BTreeMap::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let inner: PathBuf = entry.path()?.components().skip(1).collect();
        if let Some(path) = paths.iter().find(|path| inner == Path::new(path)) {
            found.insert(*path, read_entry(&mut entry)?);
        } else if let Some(path) = Buildah::place_of(&Path::new("/").join(inner)) {
            buildah.insert(path, read_entry(&mut entry)?);
        }
    }
    Ok(found)
}

fn read_entry(entry: &mut tar::Entry<'_, impl Read>) -> std::io::Result<Blob> {
    let mut content = Vec::new();
    if entry.read_to_end(&mut content)? as u64 != entry.size() {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Blob::new(content))
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    const OWN: &str = env!("CARGO_PKG_VERSION");

    /// Adds an archive whose programs hold its name to a release, and returns its path.
    pub(crate) fn publish(dir: &Path, version: &str, architecture: &str) -> PathBuf {
        let name = format!("swarmd-{version}-linux-{architecture}");
        let gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let mut archive = tar::Builder::new(gzip);
        for path in ["bin/swarmd", "bin/swarmctl", "lib/swarmd/restic"] {
            let mut header = tar::Header::new_gnu();
            header.set_size(name.len() as u64);
            let path = format!("{name}/usr/{path}");
            archive.append_data(&mut header, path, name.as_bytes()).unwrap();
        }
        let content = archive.into_inner().unwrap().finish().unwrap();
        list(dir, &format!("{name}.tar.gz"), &content)
    }

    /// Adds a file and its checksum to a release, and returns its path.
    pub(crate) fn list(dir: &Path, name: &str, content: &[u8]) -> PathBuf {
        let sums = std::fs::read_to_string(dir.join(SUMS)).unwrap_or_default();
        let sums = format!("{sums}{} *{name}\r\n", checksum(content));
        std::fs::write(dir.join(SUMS), sums).unwrap();
        let file = dir.join(name);
        std::fs::write(&file, content).unwrap();
        file
    }

    fn chosen(release: &Release, architecture: &str) -> String {
        match release.programs(architecture) {
            Ok(Lookup::Found(Source::Programs { restic, .. })) => {
                String::from_utf8(restic.unwrap().content).unwrap()
            }
            Ok(Lookup::Absent(cause)) => cause,
            Ok(other) => panic!("{other:?}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn each_architecture_gets_its_own_verified_archive() {
        let dir = tempfile::tempdir().unwrap();
        let release = Release::Directory(dir.path().to_owned());
        let file = publish(dir.path(), "9.0.0", "x86_64");
        publish(dir.path(), "9.0.0", "aarch64");
        assert_eq!(chosen(&release, "aarch64"), "swarmd-9.0.0-linux-aarch64");
        assert_eq!(chosen(&release, "x86_64"), "swarmd-9.0.0-linux-x86_64");
        assert!(chosen(&release, "riscv64").contains("lists no archive for riscv64"));
        std::fs::write(file, "changed").unwrap();
        assert!(chosen(&release, "x86_64").contains("does not match its checksum"));
        publish(dir.path(), OWN, "x86_64");
        assert_eq!(chosen(&release, "x86_64"), format!("swarmd-{OWN}-linux-x86_64"));
    }

    #[test]
    fn the_origin_of_this_program_supplies_only_its_version() {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("file://{}", dir.path().display());
        publish(dir.path(), "9.0.0", "x86_64");
        let refused = chosen(&Release::Origin(url.clone()), "x86_64");
        assert!(refused.contains("does not list version"), "{refused}");
        assert_eq!(chosen(&Release::Url(url), "x86_64"), "swarmd-9.0.0-linux-x86_64");
    }

    #[test]
    fn the_mirror_of_the_installation_comes_before_the_url_of_the_build() {
        let prefix = tempfile::tempdir().unwrap();
        let (bin, share) = (prefix.path().join("bin"), prefix.path().join("share/swarmd"));
        [&bin, &share].into_iter().for_each(|dir| std::fs::create_dir_all(dir).unwrap());
        let origins = |built_in| -> Vec<_> {
            Release::origins(&bin, built_in).iter().map(|release| release.locate("")).collect()
        };
        assert!(origins(None).is_empty());
        assert_eq!(origins(Some("https://a.test/v1")), ["https://a.test/v1/"]);

        std::fs::write(share.join("download-url"), "https://mirror.test\n").unwrap();
        assert_eq!(
            origins(Some("https://a.test/v1")),
            ["https://mirror.test/", "https://a.test/v1/"]
        );
        assert_eq!(origins(Some("https://mirror.test/")).len(), 1);
    }

    #[test]
    fn a_truncated_archive_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let content = std::fs::read(publish(dir.path(), OWN, "x86_64")).unwrap();
        assert!(unpack(&content[..content.len() / 3], "file").is_err());
    }

    #[test]
    fn messages_leave_out_the_login_of_a_mirror() {
        let release = Release::Url("https://user:secret@mirror.test/a@b".to_owned());
        assert_eq!(release.locate(SUMS), "https://mirror.test/a@b/SHA256SUMS");
    }

    proptest! {
        #[test]
        fn a_listed_file_stays_in_the_directory(version in "[0-9./?#a \\\\-]{0,12}") {
            let sums = format!(
                "00  swarmd-{version}-linux-x86_64.tar.gz\n00  swarmd_1-{version}_amd64.deb\n"
            );
            for listed in archives(&sums, "x86_64").into_iter().chain(packages(&sums, "x86_64")) {
                prop_assert!(!listed.file.contains(['/', '?', '#', '\\', ' ']));
            }
        }
    }
}
