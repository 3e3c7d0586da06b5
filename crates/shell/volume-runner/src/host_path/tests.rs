//! Tests of host paths in temporary directories, with an engine that only keeps records.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Mutex;

use executor::{BoxFuture, ExecError, Volume, VolumeUser, Volumes};
use tempfile::TempDir;
use wire::swarm::v1::VolumeDefinition;

use super::*;

type Call<'a, T> = BoxFuture<'a, std::result::Result<T, ExecError>>;

struct Node {
    root: TempDir,
    records: Mutex<BTreeMap<String, PathBuf>>,
    order: OperationOrder,
    mount_table: PathBuf,
}

impl Node {
    /// A node without records, whose order declares volumes at paths below its root.
    fn new(declared: &[(&str, &str)]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let definition = |(volume, path): &(&str, &str)| VolumeDefinition {
            volume: (*volume).to_owned(),
            options: host_path::driver_options(root.path().join(path).to_str().unwrap()),
        };
        let order = OperationOrder {
            definitions: declared.iter().map(definition).collect(),
            ..<_>::default()
        };
        let node = Self {
            mount_table: root.path().join("mounts"),
            records: Mutex::default(),
            root,
            order,
        };
        node.mount(&[]);
        node
    }

    /// Pretends that the root, and these paths below it, are mount points.
    fn mount(&self, escaped: &[&str]) {
        let root = self.root.path().display();
        let line = |below: &&str| format!("disk {root}{below} ext4 rw 0 0\n");
        let lines: String = [""].iter().chain(escaped).map(line).collect();
        fs::write(&self.mount_table, lines).unwrap();
    }

    fn at(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn write(&self, path: &str) {
        fs::create_dir_all(self.at(path).parent().unwrap()).unwrap();
        fs::write(self.at(path), path).unwrap();
    }

    fn record(&self, name: &str, path: &str) {
        let mut records = self.records.lock().unwrap();
        records.insert(name.into(), self.at(path));
    }

    fn volume(&self, name: &str) -> Option<Volume> {
        let path = self.records.lock().unwrap().get(name)?.clone();
        let (name, home) = (name.to_owned(), self.root.path().to_owned());
        let storage = VolumeStorage::HostPath { path, home };
        Some(Volume { name, storage })
    }

    fn paths(&self) -> HostPaths<'_> {
        HostPaths {
            volumes: LocalVolumes::Supported(self),
            order: &self.order,
            mount_table: &self.mount_table,
        }
    }
}

impl Volumes for Node {
    fn list(&self) -> Call<'_, Vec<Volume>> {
        let names: Vec<_> = self.records.lock().unwrap().keys().cloned().collect();
        Box::pin(async move { Ok(names.iter().filter_map(|n| self.volume(n)).collect()) })
    }

    fn inspect<'a>(&'a self, name: &'a str) -> Call<'a, Option<Volume>> {
        Box::pin(async { Ok(self.volume(name)) })
    }

    fn create_with_options<'a>(&'a self, name: &'a str, options: &'a Labels) -> Call<'a, Volume> {
        self.record(name, host_path::device(options).unwrap());
        Box::pin(async { Ok(self.volume(name).unwrap()) })
    }

    fn remove<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        self.records.lock().unwrap().remove(name);
        Box::pin(async { Ok(()) })
    }

    fn create<'a>(&'a self, _: &'a str) -> Call<'a, Volume> {
        unreachable!()
    }

    fn users<'a>(&'a self, _: &'a str) -> Call<'a, Vec<VolumeUser>> {
        unreachable!()
    }

    fn pause<'a>(&'a self, _: &'a str) -> Call<'a, ()> {
        unreachable!()
    }

    fn resume<'a>(&'a self, _: &'a str) -> Call<'a, ()> {
        unreachable!()
    }
}

fn assert_fails<T: std::fmt::Debug>(result: Result<T>, cause: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(cause), "{error}");
}

#[tokio::test]
async fn a_move_refuses_what_the_destination_has_unless_it_is_an_earlier_copy() {
    let node = Node::new(&[("dir", "db"), ("file", "f"), ("below", "f/db"), ("new", "a/b")]);
    node.write("db/theirs");
    node.write("f");
    let check = |volume| node.paths().check_destination(volume);
    assert_fails(check("dir").await, "a directory that is not empty");
    assert_fails(check("file").await, "already exists, as a file");
    assert_fails(check("below").await, "Not a directory");
    check("new").await.unwrap();
    node.record("dir", "db");
    check("dir").await.unwrap();
    node.record("new", "elsewhere");
    assert_fails(check("new").await, "is not the host path");
}

#[tokio::test]
async fn a_symbolic_link_is_followed_unless_it_is_broken_or_leads_into_the_system() {
    let node = Node::new(&[("good", "good"), ("broken", "broken/db"), ("etc", "etc")]);
    fs::create_dir(node.at("disk")).unwrap();
    for (link, target) in [("good", "disk"), ("broken", "gone"), ("etc", "/etc")] {
        symlink(target, node.at(link)).unwrap();
    }
    let real = node.paths().create_destination("good").await.unwrap();
    assert_eq!(real, node.at("disk").canonicalize().unwrap());
    let check = |volume| node.paths().check_destination(volume);
    assert_fails(check("broken").await, "symbolic link to gone");
    assert_fails(check("etc").await, "a system path");
}

#[test]
fn a_mount_point_at_or_below_a_path_is_refused() {
    let node = Node::new(&[]);
    node.write("my db/wal/file");
    node.mount(&["/my\\040db/wal"]);
    let mounts = MountTable::read(&node.mount_table).unwrap();
    let check = |path| layout::check_replaceable(&node.at(path), &mounts, true);
    assert_fails(check("my db/wal"), "is a mount point");
    assert_fails(check("my db"), "contains the mount point");
    check("my db/wal/file").unwrap();
}

#[tokio::test]
async fn a_spare_is_at_the_top_of_the_file_system_and_only_a_spare_is_ever_deleted() {
    let node = Node::new(&[("db", "disk/srv/db"), ("tv", "media/tv")]);
    node.write("disk/file");
    node.mount(&["/disk"]);
    node.write("media/film");
    node.record("media", "media");
    let volumes = LocalVolumes::Supported(&node);
    for (volume, work) in [("db", "disk/.swarmd"), ("tv", ".swarmd")] {
        let spare = node.paths().create_spare(volume, "spare").await.unwrap();
        assert_eq!(spare, node.at(work).join("spare/_data"));
        assert_eq!(volumes.directory("spare").await, Ok(Some(spare)));
        volumes.remove("spare").await.unwrap();
        assert!(disk::is_empty(&node.at(work)));
    }
    volumes.remove("media").await.unwrap();
    assert!(node.at("media/film").exists());
}

#[tokio::test]
async fn a_file_arrives_as_a_file_and_the_previous_one_is_kept() {
    let node = Node::new(&[("db", "app.db")]);
    node.write("app.db");
    let paths = node.paths();
    let spare = paths.create_spare("db", "spare").await.unwrap();
    fs::write(spare.join(FILE_ENTRY), "new").unwrap();
    paths.unwrap_file("db", &spare).await.unwrap();
    let destination = paths.create_destination("db").await.unwrap();
    disk::exchange_directories(&spare, &destination).unwrap();
    assert_eq!(fs::read(node.at("app.db")).unwrap(), b"new");
    assert_eq!(fs::read(spare).unwrap(), b"app.db");
}

#[tokio::test]
async fn nested_paths_travel_once_and_must_really_be_nested() {
    let mut node = Node::new(&[("a", "m/tv"), ("b", "m"), ("c", "m"), ("d", "m2")]);
    node.order.definitions.push(VolumeDefinition {
        volume: "memory".to_owned(),
        options: [("type".to_owned(), "tmpfs".to_owned())].into(),
    });
    let names = ["a", "b", "c", "d", "memory", "plain"];
    let moved =
        Move { from: types::NodeId::MIN, claims: names.map(|name| (name.to_owned(), 1)).into() };
    assert_eq!(node.paths().copied(&moved), ["b", "d", "plain"]);
    node.write("m/film");
    node.write("m2/film");
    node.paths().check_source("b").await.unwrap();
    symlink("../m2", node.at("m/tv")).unwrap();
    assert_fails(node.paths().check_source("b").await, "leads out of");
}

#[tokio::test]
async fn a_host_path_that_no_service_declares_never_becomes_an_ordinary_volume() {
    let (node, name) = (Node::new(&[]), host_path::volume_name("/srv/db"));
    assert_fails(node.paths().check_restore(&name).await, "no service mounts");
    node.write("db/file");
    node.record(&name, "db");
    node.paths().check_restore(&name).await.unwrap();
    assert_fails(node.paths().check_source(&name).await, "no service mounts");
}
