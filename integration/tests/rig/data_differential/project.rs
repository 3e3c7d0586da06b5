//! Generates compose projects with every kind of mount, and histories of operations on them.

use std::fmt::Write;
use std::path::Path;

use types::Entropy;
use types::entropy::SeededEntropy;

/// An image that declares [`IMAGE_VOLUME`].
pub(super) const IMAGE_WITH_VOLUME: &str = "keeper:latest";
pub(super) const IMAGE_VOLUME: &str = "/image";

/// Every host of the rig has its own `/srv`.
pub(super) const HOST_ROOT: &str = "/srv";

const SERVICES: usize = 3;

/// Exits with an error on `SIGUSR1`, which simulates a crash.
const COMMAND: &str = r#"[sh, -c, "trap exit TERM; trap 'exit 3' USR1; sleep 9999 & wait"]"#;

/// A place where containers can write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    NamedVolume,
    VolumeOnDataDisk,
    NewDirectory,
    DirectoryWithContent,
    DirectoryByVariable,
    File,
    HostPath,
    AnonymousVolume,
    ImageVolume,
}

impl Place {
    const ALL: [Self; 9] = [
        Self::NamedVolume,
        Self::VolumeOnDataDisk,
        Self::NewDirectory,
        Self::DirectoryWithContent,
        Self::DirectoryByVariable,
        Self::File,
        Self::HostPath,
        Self::AnonymousVolume,
        Self::ImageVolume,
    ];

    /// Returns the source in a compose file, or `None` if each replica has its own copy.
    fn source(self, project: &str) -> Option<String> {
        Some(match self {
            Self::NamedVolume => "named".to_owned(),
            Self::VolumeOnDataDisk => "disk".to_owned(),
            Self::NewDirectory => "./new".to_owned(),
            Self::DirectoryWithContent => "./content".to_owned(),
            Self::DirectoryByVariable => "${PWD}/variable".to_owned(),
            Self::File => "./file".to_owned(),
            Self::HostPath => format!("{HOST_ROOT}/{project}-path"),
            Self::AnonymousVolume | Self::ImageVolume => return None,
        })
    }

    pub(super) fn target(self) -> String {
        match self {
            Self::ImageVolume => IMAGE_VOLUME.to_owned(),
            other => format!("/{other:?}"),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Mount {
    pub(super) place: Place,
    pub(super) is_writable: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) replicas: usize,
    pub(super) mounts: Vec<Mount>,
    revision: u32,
}

#[derive(Debug, Clone)]
pub(super) struct Project {
    pub(super) name: String,
    pub(super) services: Vec<Service>,
}

/// One operation. Its number is the index of a service.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// Deploys a changed variable.
    Update(usize),
    /// Makes the first replica exit with an error.
    Crash(usize),
    /// Deploys one replica instead of two, or the reverse.
    Scale(usize),
    /// Drains the node of the first replica, and activates it again.
    Drain(usize),
    /// Runs `down` and `up`.
    Recreate,
}

fn pick(entropy: &mut SeededEntropy, bound: usize) -> usize {
    entropy.below(bound as u64) as usize
}

fn shuffle<T>(entropy: &mut SeededEntropy, items: &mut [T]) {
    for last in (1..items.len()).rev() {
        items.swap(last, pick(entropy, last + 1));
    }
}

/// Returns a project with every kind of place, and a history with every kind of step.
pub(super) fn generate(seed: u64) -> (Project, Vec<Step>) {
    let entropy = &mut SeededEntropy::new(seed);
    let service = |index| Service {
        name: format!("s{index}"),
        replicas: 1 + pick(entropy, 2),
        mounts: Vec::new(),
        revision: 0,
    };
    let mut services: Vec<_> = (0..SERVICES).map(service).collect();
    for place in Place::ALL {
        let writer = pick(entropy, SERVICES);
        let is_writable = true;
        services[writer].mounts.push(Mount { place, is_writable });
        // Sharing is rare enough that some projects span several nodes.
        if pick(entropy, 5) == 0 {
            let other = (writer + 1 + pick(entropy, SERVICES - 1)) % SERVICES;
            let is_writable = place.source("").is_none() || pick(entropy, 2) == 0;
            services[other].mounts.push(Mount { place, is_writable });
        }
    }
    let kinds: [fn(usize) -> Step; 4] = [Step::Update, Step::Crash, Step::Scale, Step::Drain];
    let steps = kinds.iter().chain(&kinds);
    let mut steps: Vec<_> = steps.map(|kind| kind(pick(entropy, SERVICES))).collect();
    steps.push(Step::Recreate);
    shuffle(entropy, &mut steps);
    let name = format!("p{seed}");
    (Project { name, services }, steps)
}

impl Service {
    fn write_yaml(&self, project: &str, yaml: &mut String) -> std::fmt::Result {
        let is_image_volume = |mount: &&Mount| mount.place == Place::ImageVolume;
        let image = match self.mounts.iter().find(is_image_volume) {
            Some(_) => IMAGE_WITH_VOLUME,
            None => crate::support::IMAGE,
        };
        let entry = |mount: &Mount| {
            let (target, mode) =
                (mount.place.target(), if mount.is_writable { "rw" } else { "ro" });
            let source = mount.place.source(project);
            source.map_or(target.clone(), |source| format!("{source}:{target}:{mode}"))
        };
        let declared = self.mounts.iter().filter(|mount| !is_image_volume(mount));
        let volumes: Vec<_> = declared.map(entry).collect();
        writeln!(yaml, "  {}:\n    image: {image}", self.name)?;
        writeln!(yaml, "    command: {COMMAND}\n    restart: always")?;
        writeln!(yaml, "    network_mode: none")?;
        writeln!(yaml, "    labels: {{test.service: {project}-{}}}", self.name)?;
        writeln!(yaml, "    environment: {{REVISION: '{}'}}", self.revision)?;
        writeln!(yaml, "    deploy: {{replicas: {}}}", self.replicas)?;
        writeln!(yaml, "    volumes: {volumes:?}")
    }
}

impl Project {
    /// Applies a step to the compose file.
    pub(super) fn edit(&mut self, step: Step) {
        match step {
            Step::Update(index) => self.services[index].revision += 1,
            Step::Scale(index) => self.services[index].replicas = 3 - self.services[index].replicas,
            Step::Crash(_) | Step::Drain(_) | Step::Recreate => {}
        }
    }

    /// Returns the directory that the volume on a data disk needs on every host.
    pub(super) fn data_disk(&self) -> String {
        format!("{HOST_ROOT}/{}-disk", self.name)
    }

    pub(super) fn yaml(&self) -> anyhow::Result<String> {
        let mut yaml = format!("name: {}\nservices:\n", self.name);
        for service in &self.services {
            service.write_yaml(&self.name, &mut yaml)?;
        }
        let options = format!("{{type: none, o: bind, device: {}}}", self.data_disk());
        writeln!(yaml, "volumes: {{named: {{}}, disk: {{driver_opts: {options}}}}}")?;
        Ok(yaml)
    }
}

/// Creates the files that a project has before its first deploy.
pub(super) fn write_sources(dir: &Path) -> anyhow::Result<()> {
    for name in ["content", "variable"] {
        std::fs::create_dir_all(dir.join(name))?;
        std::fs::write(dir.join(name).join("initial"), "initial\n")?;
    }
    Ok(std::fs::write(dir.join("file"), "initial\n")?)
}
