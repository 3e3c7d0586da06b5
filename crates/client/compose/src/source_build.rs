//! A `build` section as a Git source sends it to its build node. See `design/builds.md`.
//!
//! The node gets the options and a tar archive. Both depend only on the commit and the variables,
//! so their hash decides whether an image must be built.

#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tar::{EntryType, Header};
use wire::swarm::v1 as pb;

use crate::build_inputs::BuildInputs;
use crate::host::{Host, clean};
use crate::placeholder;
use crate::repository::Repository;
use crate::spec::Build;

const IMAGE_CONTEXT: &str = "docker-image://";

/// The options travel in one message.
const DOCKERFILE_BYTES_MAX: usize = 512 << 10;

/// This much of a file tells whether it is a placeholder.
const PLACEHOLDER_BYTES: u64 = 2 << 10;

const IGNORE_HINT: &str = "hint: if the image does not need it, add it to .dockerignore";

/// What a build node needs for one image.
#[derive(Clone, Default)]
pub struct SourceBuild {
    /// The settings of the section.
    pub options: pb::BuildOptions,
    /// The platform that the file names, or an empty string.
    pub platform: String,
    /// Whether every build fetches its base images again.
    pub pulls: bool,
    /// Ordered by their names within each directory.
    entries: Vec<Entry>,
    /// They are left out of the hash, as they are of Docker's cache.
    secrets: Vec<Entry>,
}

// The secrets must not be printed.
impl std::fmt::Debug for SourceBuild {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SourceBuild").finish_non_exhaustive()
    }
}

/// An entry of the archive.
#[derive(Clone)]
struct Entry {
    name: PathBuf,
    content: Content,
}

#[derive(Clone)]
enum Content {
    Directory,
    File(PathBuf),
    Link(PathBuf),
    Bytes(Vec<u8>),
}

impl SourceBuild {
    /// Reads a section, and lists its files.
    ///
    /// # Errors
    /// If it needs something that is not in the commit, or that a build node does not offer.
    pub fn of(build: &Build, host: &Host) -> Result<Self, String> {
        let repository = host.repository.as_ref().ok_or("there is no checkout")?;
        let context = directory(repository, host, &build.context)?;
        let mut this = Self::default();

        let mut dockerfile = context.join("Dockerfile");
        for flag in &build.flags {
            let (name, value) = flag.trim_start_matches('-').split_once('=').unwrap_or_default();
            match name {
                "file" => dockerfile = PathBuf::from(value),
                "secret" => this.add_secret(build, host, value)?,
                "build-context" => this.add_context(repository, host, value)?,
                _ => this.set_option(name, value)?,
            }
        }
        this.add_dockerfile(build, host, &dockerfile)?;

        let inputs = BuildInputs::of(build);
        let listing = Listing { repository, host, root: &context, inputs: Some(&inputs) };
        listing.add(&context, Path::new("context"), &mut this.entries)?;
        Ok(this)
    }

    fn set_option(&mut self, name: &str, value: &str) -> Result<(), String> {
        let options = &mut self.options;
        match (name, value) {
            ("build-arg", _) => {
                let (name, value) = value.split_once('=').unwrap_or((value, ""));
                options.args.insert(name.to_owned(), value.to_owned());
            }
            ("target", _) => value.clone_into(&mut options.target),
            ("label", _) => options.labels.push(value.to_owned()),
            ("add-host", _) => options.extra_hosts.push(value.to_owned()),
            ("no-cache", _) => options.no_cache = value == "true",
            ("network", "default" | "none") => options.no_network = value == "none",
            ("platform", _) => value.clone_into(&mut self.platform),
            ("pull", _) => self.pulls = value == "true",
            ("network", _) => {
                return Err(format!("a build node does not offer the network {value}"));
            }
            ("ssh", _) => {
                return Err("a build node has no SSH agent\nhint: use a secret".to_owned());
            }
            ("allow", _) => return Err("a build node grants no privileges".to_owned()),
            // The others concern registries, attestations, or limits that the node sets itself.
            _ => {}
        }
        Ok(())
    }

    fn add_dockerfile(&mut self, build: &Build, host: &Host, path: &Path) -> Result<(), String> {
        let text = match &build.input {
            Some(inline) => inline.clone(),
            None => text::decode(&host.raw_bytes(path).map_err(|why| unreadable(host, path, why))?)
                .map_err(|why| unreadable(host, path, why))?,
        };
        if text.len() > DOCKERFILE_BYTES_MAX {
            return Err(format!("the Dockerfile has more than {} KiB", DOCKERFILE_BYTES_MAX >> 10));
        }
        self.entries.push(Entry::bytes("Dockerfile", text.clone().into_bytes()));
        self.options.dockerfile = text;

        // A list beside the Dockerfile replaces that of the context.
        let own_list = PathBuf::from(format!("{}.dockerignore", path.display()));
        if build.input.is_none() && own_list.is_file() {
            let rules =
                host.raw_bytes(&own_list).map_err(|why| unreadable(host, &own_list, why))?;
            self.entries.push(Entry::bytes("Dockerfile.dockerignore", rules));
        }
        Ok(())
    }

    /// `value` is `id=ID,src=FILE` or `id=ID,env=VARIABLE`.
    fn add_secret(&mut self, build: &Build, host: &Host, value: &str) -> Result<(), String> {
        let fields = value.strip_prefix("id=").and_then(|fields| fields.split_once(','));
        let (id, source) = fields.unwrap_or_default();
        let content = match source.split_once('=') {
            Some(("src", file)) => {
                let file = Path::new(file);
                host.bytes(file).map_err(|why| unreadable(host, file, why))?
            }
            Some(("env", variable)) => {
                let known = build.env.iter().find(|(name, _)| name == variable);
                let (_, value) =
                    known.ok_or(format!("secret {id} needs the variable {variable}"))?;
                value.clone().into_bytes()
            }
            _ => {
                return Err(
                    "the name and the file of a secret cannot have a comma or a quote".into()
                );
            }
        };

        let name = format!("secrets/{}", self.secrets.len());
        self.secrets.push(Entry::bytes(&name, content));
        self.options.secrets.insert(id.to_owned(), name);
        Ok(())
    }

    /// `value` is `NAME=PLACE`.
    fn add_context(
        &mut self,
        repository: &Repository,
        host: &Host,
        value: &str,
    ) -> Result<(), String> {
        let (name, place) = value.split_once('=').unwrap_or_default();
        if place.starts_with(IMAGE_CONTEXT) {
            self.options.contexts.insert(name.to_owned(), place.to_owned());
            return Ok(());
        }

        let root = directory(repository, host, place)?;
        let in_archive = format!("contexts/{}", self.options.contexts.len());
        let listing = Listing { repository, host, root: &root, inputs: None };
        listing.add(&root, Path::new(&in_archive), &mut self.entries)?;
        self.options.contexts.insert(name.to_owned(), in_archive);
        Ok(())
    }

    /// Writes the archive.
    ///
    /// # Errors
    /// If a file cannot be read, or `out` cannot be written.
    pub fn pack<W: Write>(&self, out: W, with_secrets: bool) -> io::Result<W> {
        let mut archive = tar::Builder::new(out);
        let secrets = if with_secrets { &self.secrets[..] } else { &[] };
        for entry in self.entries.iter().chain(secrets) {
            entry.append_to(&mut archive)?;
        }
        archive.into_inner()
    }
}

fn unreadable(host: &Host, path: &Path, why: impl std::fmt::Display) -> String {
    format!("cannot read {}: {why}", host.shown(path))
}

/// Returns the real path of a context.
fn directory(repository: &Repository, host: &Host, place: &str) -> Result<PathBuf, String> {
    let path = Path::new(place);
    if !path.is_absolute() {
        return Err(format!("the context {place} is not a directory of the repository"));
    }
    repository.check_readable(path).map_err(|why| unreadable(host, path, why))?;
    path.canonicalize().map_err(|why| unreadable(host, path, why))
}

impl Entry {
    fn bytes(name: &str, content: Vec<u8>) -> Self {
        Self { name: name.into(), content: Content::Bytes(content) }
    }

    /// Like Git, this keeps no owner, no time and only one bit of the mode.
    fn append_to(&self, archive: &mut tar::Builder<impl Write>) -> io::Result<()> {
        let header = |kind: EntryType, is_executable: bool, size: u64| {
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(if is_executable { 0o755 } else { 0o644 });
            header.set_size(size);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            header
        };

        let name = &self.name;
        match &self.content {
            Content::Directory => {
                archive.append_data(&mut header(EntryType::Directory, true, 0), name, io::empty())
            }
            Content::Link(target) => {
                archive.append_link(&mut header(EntryType::Symlink, true, 0), name, target)
            }
            Content::Bytes(bytes) => {
                let mut header = header(EntryType::Regular, false, bytes.len() as u64);
                archive.append_data(&mut header, name, &bytes[..])
            }
            Content::File(path) => {
                let file = File::open(path)?;
                let metadata = file.metadata()?;
                let is_executable = metadata.permissions().mode() & 0o100 != 0;
                let mut header = header(EntryType::Regular, is_executable, metadata.len());
                archive.append_data(&mut header, name, file)
            }
        }
    }
}

/// Lists the files of one context.
struct Listing<'a> {
    repository: &'a Repository,
    host: &'a Host,
    root: &'a Path,
    /// What the build ignores and reads of it, if it is the main context.
    inputs: Option<&'a BuildInputs>,
}

impl Listing<'_> {
    /// Adds a file, or a directory with everything in it. It follows no link.
    fn add(&self, path: &Path, name: &Path, entries: &mut Vec<Entry>) -> Result<(), String> {
        let failed = |why: io::Error| unreadable(self.host, path, why);
        let kind = path.symlink_metadata().map_err(failed)?.file_type();
        let is_ignored = path != self.root && self.inputs.is_some_and(|i| i.is_ignored(path));
        if is_ignored && !kind.is_dir() {
            return Ok(());
        }

        let content = if kind.is_dir() {
            Content::Directory
        } else if kind.is_symlink() {
            Content::Link(path.read_link().map_err(failed)?)
        } else {
            Content::File(path.to_owned())
        };
        if self.inputs.is_none_or(|inputs| inputs.contains(path)) {
            let refused = |why| format!("{}\n{IGNORE_HINT}", unreadable(self.host, path, why));
            self.check(path, &content).map_err(refused)?;
        }

        let own_place = entries.len();
        entries.push(Entry { name: name.to_owned(), content });
        if kind.is_dir() {
            let children = fs::read_dir(path).map_err(failed)?.map(|child| Ok(child?.file_name()));
            let mut children = children.collect::<io::Result<Vec<_>>>().map_err(failed)?;
            children.sort();
            for child in children {
                self.add(&path.join(&child), &name.join(&child), entries)?;
            }
        }

        // An ignored directory stays only for the exceptions in it.
        if is_ignored && entries.len() == own_place + 1 {
            entries.pop();
        }
        Ok(())
    }

    /// Refuses what would give the image something other than the commit seems to have.
    fn check(&self, path: &Path, content: &Content) -> Result<(), String> {
        match content {
            Content::Directory => self.repository.check_readable(path),
            Content::Link(target) => {
                let end =
                    path.canonicalize().unwrap_or_else(|_| clean(&path.with_file_name(target)));
                if end.starts_with(self.root) {
                    return Ok(());
                }
                Err(format!("it is a link to {}, which is outside the context", target.display()))
            }
            Content::File(_) => {
                let mut start = Vec::new();
                File::open(path)
                    .and_then(|file| file.take(PLACEHOLDER_BYTES).read_to_end(&mut start))
                    .and_then(|_| placeholder::check(&start))
                    .map_err(|why| why.to_string().lines().next().unwrap_or_default().to_owned())
            }
            Content::Bytes(_) => Ok(()),
        }
    }
}
