//! Joins the packages of several builds into the one directory that a release publishes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use sha2::{Digest, Sha256};

use super::{VERSION, formula};
use crate::package::target::{self, Kind, Target};
use crate::workspace::{root, stdout_of};

const SUMS: &str = "SHA256SUMS";
const INSTALLER: &str = "install.sh";

/// The line of the installer that gets the URL of the release.
const URL_LINE: &str = "\ndefault_url=''\n";

/// The checksums of files, by their names.
pub(super) type Checksums = BTreeMap<String, String>;

/// Verified files, by the names under which they are published.
pub(super) struct Downloads {
    paths: BTreeMap<String, PathBuf>,
    checksums: Checksums,
}

fn checksum(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

impl Downloads {
    /// Verifies the files that the checksums of each directory list.
    pub(super) fn collect(dirs: &[PathBuf]) -> anyhow::Result<Self> {
        let mut downloads = Self { paths: BTreeMap::new(), checksums: Checksums::new() };
        for dir in dirs {
            let sums = String::from_utf8(read(&dir.join(SUMS))?)?;
            for (expected, file) in sums.lines().filter_map(|line| line.split_once("  ")) {
                let path = dir.join(file);
                ensure!(
                    !file.contains('/') && checksum(&read(&path)?) == expected,
                    "{} does not match its checksum\nhint: run `cargo xtask package` again",
                    path.display()
                );

                // GitHub renames an asset with a tilde, which the packages of a release candidate
                // have. Each build makes the packages without an architecture, and any will do.
                let name = file.replace('~', ".");
                downloads.checksums.insert(name.clone(), expected.to_owned());
                downloads.paths.insert(name, path);
            }
        }
        Ok(downloads)
    }

    /// Returns the archive of a target.
    pub(super) fn archive(&self, target: Target) -> anyhow::Result<&Path> {
        let name = target.archive();
        self.paths.get(&name).map(PathBuf::as_path).with_context(|| lacks(&name, target))
    }

    /// Fails unless every target has all its files, and the archives have the bundled programs.
    pub(super) fn check_complete(&self) -> anyhow::Result<()> {
        for target in target::ALL {
            let archive = self.archive(target)?;
            let listing = stdout_of(Command::new("tar").arg("-tzf").arg(archive))?;
            let bundled: &[&str] = match target.kind {
                Kind::Node => &["restic", "sops"],
                Kind::MacClient => &["sops"],
                Kind::StaticClient => &[],
            };
            for program in bundled {
                ensure!(
                    listing.lines().any(|path| path.ends_with(&format!("/lib/swarmd/{program}"))),
                    "{} lacks {program}\nhint: install micromamba, and build it again",
                    archive.display()
                );
            }

            if target.kind == Kind::Node {
                self.check_packages(target)?;
            }
        }
        Ok(())
    }

    fn check_packages(&self, target: Target) -> anyhow::Result<()> {
        let version = VERSION.replace('-', ".");
        for (prefix, suffix) in [
            (format!("swarmd_{version}-"), format!("_{}.deb", target.processor.docker_name())),
            (format!("swarmd-{version}-"), format!(".{}.rpm", target.processor.linux_name())),
        ] {
            let matches = |name: &String| name.starts_with(&prefix) && name.ends_with(&suffix);
            ensure!(self.paths.keys().any(matches), lacks(&format!("{prefix}*{suffix}"), target));
        }
        Ok(())
    }

    /// Writes the files, an installer and a formula that know `url`, and the checksums of them all.
    pub(super) fn write(mut self, url: &str, out: &Path) -> anyhow::Result<()> {
        // Everything in the directory is published, so nothing may be left from another run.
        let is_vacant = !fs::read_dir(out).is_ok_and(|mut entries| entries.next().is_some());
        ensure!(is_vacant, "{} is not empty\nhint: remove it, or use --out", out.display());

        let installer = fs::read_to_string(root().join("packaging").join(INSTALLER))?;
        ensure!(installer.contains(URL_LINE), "{INSTALLER} has no line for the URL");
        let installer = installer.replacen(URL_LINE, &format!("\ndefault_url='{url}'\n"), 1);
        let formula = formula::render(url, &self.checksums);

        fs::create_dir_all(out)?;
        for (name, path) in &self.paths {
            fs::copy(path, out.join(name))?;
        }
        for (name, text) in [(INSTALLER, installer), (formula::FILE, formula)] {
            fs::write(out.join(name), &text)?;
            self.checksums.insert(name.to_owned(), checksum(text.as_bytes()));
        }

        let lines = self.checksums.iter().map(|(name, checksum)| format!("{checksum}  {name}\n"));
        fs::write(out.join(SUMS), lines.collect::<String>())?;
        println!("{}", out.display());
        Ok(())
    }
}

fn lacks(file: &str, target: Target) -> String {
    let triple = target.triple();
    format!("the packages lack {file}\nhint: run `cargo xtask package --target {triple}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "https://downloads.test/v1";

    /// Writes what `cargo xtask package` makes for a target to a new directory below `top`.
    fn package(top: &Path, target: Target, bundled: &[&str]) -> PathBuf {
        let dir = top.join(target.triple());
        let lib = dir.join("top/usr/lib/swarmd");
        fs::create_dir_all(&lib).unwrap();
        for program in bundled {
            fs::write(lib.join(program), target.triple()).unwrap();
        }
        let mut files = vec![target.archive()];
        stdout_of(Command::new("tar").args(["-czf", &files[0], "top"]).current_dir(&dir)).unwrap();

        if target.kind == Kind::Node {
            let version = VERSION.replace('-', "~");
            files.push(format!("swarmd_{version}-1_{}.deb", target.processor.docker_name()));
            files.push(format!("swarmd-{version}-1.{}.rpm", target.processor.linux_name()));
            files.push("other_1~rc1_all.deb".to_owned());
            files[1..].iter().for_each(|file| fs::write(dir.join(file), file).unwrap());
        }
        let sums = stdout_of(Command::new("sha256sum").args(files).current_dir(&dir)).unwrap();
        fs::write(dir.join(SUMS), sums).unwrap();
        dir
    }

    fn package_all(top: &Path) -> Vec<PathBuf> {
        target::ALL.map(|target| package(top, target, &["restic", "sops"])).to_vec()
    }

    fn refusal(dirs: &[PathBuf]) -> String {
        Downloads::collect(dirs).and_then(|found| found.check_complete()).unwrap_err().to_string()
    }

    #[test]
    fn a_release_has_every_file_under_its_checksum_and_an_installer_with_its_url() {
        let top = tempfile::tempdir().unwrap();
        let dirs = package_all(top.path());
        let out = top.path().join("out");

        let downloads = Downloads::collect(&dirs).unwrap();
        downloads.check_complete().unwrap();
        downloads.write(URL, &out).unwrap();

        let checked = stdout_of(Command::new("sha256sum").args(["-c", SUMS]).current_dir(&out));
        assert_eq!(checked.unwrap().lines().count(), fs::read_dir(&out).unwrap().count() - 1);
        assert!(out.join("other_1.rc1_all.deb").exists());
        let installer = fs::read_to_string(out.join(INSTALLER)).unwrap();
        assert!(installer.contains(&format!("\ndefault_url='{URL}'\n")));

        let again = Downloads::collect(&dirs).unwrap().write(URL, &out);
        assert!(again.unwrap_err().to_string().contains("is not empty"));
    }

    #[test]
    fn a_release_that_lacks_something_or_has_a_damaged_file_is_refused() {
        let top = tempfile::tempdir().unwrap();
        let mut dirs = package_all(top.path());
        let first = target::ALL[0];
        assert!(refusal(&dirs[1..]).contains(&format!("--target {}`", first.triple())));

        let other = tempfile::tempdir().unwrap();
        dirs[0] = package(other.path(), first, &["sops"]);
        assert!(refusal(&dirs).contains("lacks restic"));

        fs::write(dirs[0].join(first.archive()), "damaged").unwrap();
        assert!(refusal(&dirs).contains("does not match its checksum"));
    }
}
