//! Paths of a node that hold data, and are therefore claimed like volumes.
//!
//! Such a path is a volume of the local driver with the options `type=none,o=bind,device=PATH`.
//! Users can declare one. `compose up` also converts bind mounts to this form, and marks them with
//! [`LABEL`]. A marked mount reaches the container as the bind mount that it was.

pub mod probe;

use crate::Labels;
use crate::assignment::MUST_EXIST_LABEL;
use crate::container::{BindOptions, Mount, MountKind, Propagation};

/// Volume label of a converted bind mount. The value is `bind`, followed by the mount's bind
/// options. Spaces separate the words.
pub const LABEL: &str = "swarm.volume.host-path";

const NAME_PREFIX: &str = "host-";

/// The maximum length of the readable part of a volume name.
const SLUG_BYTES_MAX: usize = 100;

/// Directories that belong to the system, although they may contain a directory with data.
const SYSTEM_DIRECTORIES: &str = "/ /etc /tmp /usr /usr/local /usr/share /var /var/cache /var/lib \
    /var/log /var/tmp";

/// Paths that belong to the system with everything below them.
const SYSTEM_TREES: &str = "/bin /boot /dev /lib /lib32 /lib64 /proc /run /sbin /sys \
    /etc/ca-certificates /etc/cni /etc/docker /etc/group /etc/hostname /etc/hosts /etc/localtime \
    /etc/machine-id /etc/os-release /etc/passwd /etc/pki /etc/resolv.conf /etc/shadow /etc/ssh \
    /etc/ssl /etc/systemd /etc/timezone /etc/TZ /tmp/.X11-unix \
    /usr/bin /usr/include /usr/lib /usr/lib64 /usr/libexec /usr/sbin /usr/src \
    /usr/local/bin /usr/local/sbin /usr/local/share/ca-certificates /usr/share/ca-certificates \
    /usr/share/fonts /usr/share/zoneinfo /var/lib/containerd /var/lib/dbus /var/lib/docker \
    /var/lib/swarmd /var/lock /var/log/journal /var/run";

/// Directories in [`SYSTEM_TREES`] below which storage is mounted.
const STORAGE_TREES: &str = "/run/media /run/mount";

/// Directories that the system empties by itself.
const TEMPORARY_TREES: &str = "/tmp /var/tmp";

/// Directories of a node or a container for temporary files, caches and logs.
const DISPOSABLE_TREES: &str = "/dev/shm /run /tmp /var/cache /var/log /var/run /var/tmp";

/// Directories of databases, in which a directory named `log` may be a write-ahead log.
const DATA_TREES: &str = "/bitnami /data /var/lib /var/opt";

/// The names that disposable directories have anywhere else.
const DISPOSABLE_NAMES: [&str; 6] = [".cache", "cache", "log", "logs", "temp", "tmp"];

const PROPAGATIONS: [(Propagation, &str); 5] = [
    (Propagation::Private, "private"),
    (Propagation::Rshared, "rshared"),
    (Propagation::Shared, "shared"),
    (Propagation::Rslave, "rslave"),
    (Propagation::Slave, "slave"),
];

fn components(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !matches!(*part, "" | "."))
}

/// Whether the absolute path `inner` is `outer`, or lies below it.
pub fn contains(outer: &str, inner: &str) -> bool {
    let mut inner = components(inner);
    components(outer).all(|part| inner.next() == Some(part))
}

/// Whether one of two absolute paths contains the other.
pub fn overlaps(one: &str, other: &str) -> bool {
    contains(one, other) || contains(other, one)
}

fn is_in(trees: &str, path: &str) -> bool {
    trees.split_whitespace().any(|tree| contains(tree, path))
}

/// Whether a path is a socket, a device or a part of the system. Every node has its own, so it is
/// never pinned.
pub fn is_system(path: &str) -> bool {
    let last = components(path).last().unwrap_or_default();
    let mut directories = SYSTEM_DIRECTORIES.split_whitespace();
    last.ends_with(".sock")
        || last.ends_with(".socket")
        || directories.any(|dir| components(dir).eq(components(path)))
        || (is_in(SYSTEM_TREES, path) && !is_in(STORAGE_TREES, path))
}

/// Whether the system deletes a path by itself, so that its absence is not a loss of data.
pub fn is_temporary(path: &str) -> bool {
    is_in(TEMPORARY_TREES, path)
}

/// Whether a path is meant for temporary files, caches or logs, which no task waits for by default.
pub fn is_disposable(path: &str) -> bool {
    let has_name = components(path).last().is_some_and(|name| DISPOSABLE_NAMES.contains(&name));
    (is_in(DISPOSABLE_TREES, path) && !is_in(STORAGE_TREES, path))
        || (has_name && !is_in(DATA_TREES, path))
}

/// The name of the volume that stands for an absolute path. It must never change between releases,
/// because claims and backups are found by it. It has no `_`, so it is in no stack's namespace.
pub fn volume_name(path: &str) -> String {
    let path = components(path).collect::<Vec<_>>().join("/");
    let words = path.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let mut slug = words.join("-");
    slug.truncate(SLUG_BYTES_MAX);
    let hash = crate::hash::fnv1a(&path);
    format!("{NAME_PREFIX}{slug}-{hash:08x}")
}

/// Whether a name has the form of a [`volume_name`].
pub fn is_derived_name(name: &str) -> bool {
    let is_hash = |hash: &str| hash.len() == 8 && hash.bytes().all(|b| b.is_ascii_hexdigit());
    let parts = name.strip_prefix(NAME_PREFIX);
    let parts = parts.and_then(|rest| rest.rsplit_once('-'));
    parts.is_some_and(|(slug, hash)| !slug.contains(['_', '.']) && is_hash(hash))
}

/// The options of the local driver for a volume that is this path.
pub fn driver_options(path: &str) -> Labels {
    let options = [("type", "none"), ("o", "bind"), ("device", path)];
    Labels::from(options.map(|(key, value)| (key.to_owned(), value.to_owned())))
}

/// The path that these options of the local driver bind, if they bind one.
pub fn device(options: &Labels) -> Option<&str> {
    let mut flags = options.get("o")?.split(',');
    let is_bind = flags.any(|flag| matches!(flag.trim(), "bind" | "rbind"));
    let device = options.get("device")?;
    (is_bind && device.starts_with('/')).then_some(device)
}

/// Whether these options of the local driver keep a volume in memory, so that it is emptied
/// whenever its last container stops.
pub fn is_in_memory(options: &Labels) -> bool {
    let kind = options.get("type").map(String::as_str);
    matches!(kind, Some("tmpfs" | "ramfs")) && device(options).is_none()
}

/// The value of [`LABEL`] for a bind mount with these options.
pub fn label_value(options: &BindOptions) -> String {
    let flags = [
        (true, "bind"),
        (options.create_mountpoint, "create"),
        (options.nonrecursive, "nonrecursive"),
        (options.readonly_nonrecursive, "ro-nonrecursive"),
        (options.readonly_force_recursive, "ro-recursive"),
    ];
    let propagations = PROPAGATIONS.map(|(one, word)| (one == options.propagation, word));
    let words = flags.into_iter().chain(propagations);
    let words: Vec<_> = words.filter(|(is_set, _)| *is_set).map(|w| w.1).collect();
    words.join(" ")
}

fn bind_options(label_value: &str) -> BindOptions {
    let has = |word: &str| label_value.split(' ').any(|given| given == word);
    let propagation = PROPAGATIONS.into_iter().find(|(_, word)| has(word));
    BindOptions {
        propagation: propagation.map(|(one, _)| one).unwrap_or_default(),
        create_mountpoint: has("create"),
        nonrecursive: has("nonrecursive"),
        readonly_nonrecursive: has("ro-nonrecursive"),
        readonly_force_recursive: has("ro-recursive"),
    }
}

impl Mount {
    /// The options that a volume mount declares for the local driver, if it declares any.
    pub fn local_options(&self) -> Option<&Labels> {
        let driver = self.volume.as_ref()?.driver.as_ref()?;
        let is_local = self.kind == MountKind::Volume && matches!(&*driver.name, "" | "local");
        (is_local && !driver.options.is_empty()).then_some(&driver.options)
    }

    /// The path of the node that a volume mount binds, whether it was converted or declared.
    pub fn host_path(&self) -> Option<&str> {
        device(self.local_options()?)
    }

    /// Whether the node must not create the mount's volume, because its absence is a loss of data.
    pub fn must_exist(&self) -> bool {
        let is_volatile = self.local_options().is_some_and(is_in_memory)
            || self.host_path().is_some_and(is_temporary);
        self.volume_flag(MUST_EXIST_LABEL) == Some(true) && !is_volatile
    }

    /// The bind mount that this mount was converted from. It does not create a source that
    /// [must exist](Self::must_exist).
    pub fn original_bind(&self) -> Option<Self> {
        let path = self.host_path()?;
        let mut options = bind_options(self.volume.as_ref()?.labels.get(LABEL)?);
        options.create_mountpoint &= !self.must_exist();
        Some(Self {
            kind: MountKind::Bind,
            source: path.to_owned(),
            bind: (options != BindOptions::default()).then_some(options),
            volume: None,
            ..self.clone()
        })
    }
}

#[cfg(test)]
mod tests;
