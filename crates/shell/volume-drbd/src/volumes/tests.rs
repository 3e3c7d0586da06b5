//! Tests the work on volumes with a real file system on a loop device, and a directory as engine.

use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use executor::{BoxFuture, VolumeUser};
use rustix::fs::{XattrFlags, getxattr, setxattr};
use tempfile::TempDir;

use super::*;
use crate::backing::Backing;
use crate::damage::Damage;
use crate::testing;

type Call<'a, T> = BoxFuture<'a, std::result::Result<T, ExecError>>;

/// An ACL that gives user 7 read access, in the kernel's format.
const ACL: &[u8] = b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x02\0\x04\0\x07\0\0\0\
    \x04\0\0\0\xff\xff\xff\xff\x10\0\x04\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";
const ATTRIBUTES: [(&str, &[u8]); 2] = [("system.posix_acl_access", ACL), ("user.kind", b"rows")];

struct Rig {
    root: TempDir,
    dirs: CopyDirs,
    device: PathBuf,
    programs: Programs,
    imports: Imports,
    users: Mutex<Vec<VolumeUser>>,
}

impl Rig {
    async fn new() -> Option<Self> {
        let root = testing::has_loop_devices().then(|| tempfile::tempdir().unwrap())?;
        let (dirs, programs) = (testing::dirs(root.path()), Programs::default());
        files::create_private(&dirs.storage).unwrap();
        let backing = Backing::new(&dirs.storage);
        backing.allocate(testing::SIZE).await.unwrap();
        let [device, _] = backing.attach(&programs).await.unwrap();
        let (imports, users) = (Imports::default(), Mutex::default());
        let rig = Self { root, dirs, device: device.into(), programs, imports, users };
        let file_system = rig.volumes().file_system;
        file_system.format(&rig.programs).await.unwrap();
        file_system.mount(&rig.programs).await.unwrap();
        Some(rig)
    }

    fn volumes(&self) -> GroupVolumes<'_> {
        GroupVolumes {
            dirs: &self.dirs,
            file_system: FileSystem {
                device: self.device.clone(),
                mount_point: self.dirs.mount_point(),
            },
            engine: Some(self),
            programs: &self.programs,
            imports: &self.imports,
        }
    }

    fn data(&self, name: &str) -> PathBuf {
        self.root.path().join("engine").join(name).join(DATA)
    }

    fn add(&self, name: &str, text: &str) {
        fs::create_dir_all(self.data(name)).unwrap();
        fs::write(self.data(name).join("rows"), text).unwrap();
    }

    fn rows(&self, name: &str) -> String {
        fs::read_to_string(self.data(name).join("rows")).unwrap()
    }

    fn spare(&self) -> String {
        format!("db.before-{:.8}", self.dirs.id)
    }

    /// Whether `db` is guarded, and whether it is bound.
    fn state(&self) -> Option<(bool, bool)> {
        let facts = observe(&self.dirs, false).unwrap().0.remove("db");
        facts.map(|facts| (facts.is_guarded, facts.is_bound))
    }

    async fn serve(&self) {
        let volumes = self.volumes();
        volumes.import("db", None).await.unwrap();
        volumes.guard("db").await.unwrap();
        volumes.bind("db").await.unwrap();
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        for dir in [self.data("db"), self.dirs.mount_point()] {
            let _best_effort = file_system::detach(&dir).and(set_immutable(&dir, false));
        }
        let (backing, programs) = (Backing::new(&self.dirs.storage), Programs::default());
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all();
        let detach = || runtime.build().unwrap().block_on(backing.detach(&programs));
        let _best_effort = std::thread::scope(|scope| scope.spawn(detach).join());
    }
}

impl Volumes for Rig {
    fn inspect<'a>(&'a self, name: &'a str) -> Call<'a, Option<Volume>> {
        let volume = Volume { name: name.into(), storage: VolumeStorage::Local(self.data(name)) };
        Box::pin(async { Ok(self.data(name).exists().then_some(volume)) })
    }

    fn create<'a>(&'a self, name: &'a str) -> Call<'a, Volume> {
        fs::create_dir_all(self.data(name)).unwrap();
        Box::pin(async { Ok(self.inspect(name).await?.unwrap()) })
    }

    fn remove<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        let removed = fs::remove_dir_all(self.data(name).parent().unwrap());
        Box::pin(async { removed.map_err(|error| ExecError::rejected(error.to_string())) })
    }

    fn users<'a>(&'a self, _: &'a str) -> Call<'a, Vec<VolumeUser>> {
        Box::pin(async { Ok(self.users.lock().unwrap().clone()) })
    }

    fn list(&self) -> Call<'_, Vec<Volume>> {
        unreachable!()
    }

    fn pause<'a>(&'a self, _: &'a str) -> Call<'a, ()> {
        unreachable!()
    }

    fn resume<'a>(&'a self, _: &'a str) -> Call<'a, ()> {
        unreachable!()
    }
}

fn add_unusual_files(dir: &Path) {
    let file = File::create(dir.join("sparse")).unwrap();
    file.write_all_at(b"end", 1 << 30).unwrap();
    chown(dir.join("sparse"), Some(70), Some(71)).unwrap();
    for (name, value) in ATTRIBUTES {
        setxattr(dir.join("sparse"), name, value, XattrFlags::empty()).unwrap();
    }
    fs::hard_link(dir.join("sparse"), dir.join("link")).unwrap();
    symlink("/nowhere", dir.join("dangling")).unwrap();
    chown(dir, Some(999), None).unwrap();
    fs::set_permissions(dir, fs::Permissions::from_mode(0o2710)).unwrap();
}

#[track_caller]
fn check_unusual_files(dir: &Path) {
    let [root, file, link] = ["", "sparse", "link"].map(|name| dir.join(name).metadata().unwrap());
    assert_eq!((root.uid(), root.mode() & 0o7777), (999, 0o2710));
    assert_eq!((file.uid(), file.gid(), file.ino()), (70, 71, link.ino()));
    assert!(file.len() > 1 << 30 && file.blocks() < 100);
    assert!(dir.join("dangling").is_symlink());
    for (name, expected) in ATTRIBUTES {
        let mut value = [0; 100];
        let length = getxattr(dir.join("sparse"), name, &mut value[..]).unwrap();
        assert_eq!(&value[..length], expected, "{name}");
    }
}

#[tokio::test]
async fn a_volume_keeps_everything_on_its_way_into_a_replication_group_and_back() {
    let Some(rig) = Rig::new().await else { return };
    let volumes = rig.volumes();
    rig.add("db", "local");
    add_unusual_files(&rig.data("db"));
    volumes.import("db", None).await.unwrap();
    rig.serve().await;
    assert_eq!(rig.state(), Some((true, true)));
    check_unusual_files(&rig.data("db"));
    rig.add("db", "replicated");
    assert_eq!(rig.rows(&rig.spare()), "local");

    volumes.export("db").await.unwrap();
    volumes.install("db").await.unwrap();
    volumes.install("db").await.unwrap();
    volumes.delete("db").await.unwrap();
    volumes.unmount().await.unwrap();
    assert_eq!((rig.state(), &*rig.rows("db")), (None, "replicated"));
    check_unusual_files(&rig.data("db"));
    let home = files::names(rig.data("db").parent().unwrap());
    assert_eq!(home.unwrap(), [DATA]);

    // A second conversion must not overwrite what the first has set aside.
    volumes.file_system.mount(&rig.programs).await.unwrap();
    assert!(!rig.dirs.group_home("db").exists());
    rig.serve().await;
    assert_eq!(rig.rows(&rig.spare()), "local");
    assert_eq!(rig.rows(&format!("{}-2", rig.spare())), "replicated");
}

#[tokio::test]
async fn a_new_volume_is_like_the_engines_and_cannot_be_written_unless_it_is_bound() {
    let Some(rig) = Rig::new().await else { return };
    let (volumes, data) = (rig.volumes(), rig.data("db"));
    volumes.guard("db").await.unwrap();
    assert!(volumes.bind("db").await.is_err(), "the replication group has no data");
    volumes.unguard("db").await.unwrap();
    assert!(!data.exists() && rig.state().is_none());

    rig.serve().await;
    assert_eq!(data.metadata().unwrap().mode() & 0o7777, 0o755);
    assert!(files::is_empty(&data).unwrap() && !rig.data(&rig.spare()).exists());
    rig.add("db", "kept");
    volumes.unmount().await.unwrap();
    assert_eq!(rig.state(), Some((true, false)));
    assert!(fs::write(data.join("rows"), "lost").is_err());
    assert!(volumes.delete("db").await.is_err());
    volumes.bind("db").await.unwrap();
    assert_eq!(rig.rows("db"), "kept");
}

#[tokio::test]
async fn a_replaced_directory_is_not_bound_until_it_is_bound_anew() {
    let Some(rig) = Rig::new().await else { return };
    rig.serve().await;
    let volume = read_marker(rig.data("db").parent().unwrap());
    let volume = volume.unwrap().unwrap();
    let new = volume.group_home.join("new");
    fs::create_dir(&new).unwrap();
    fs::write(new.join("rows"), "seeded").unwrap();
    fs::rename(&new, volume.group_data()).unwrap();
    assert!(!volume.is_bound() && rig.state() == Some((true, false)));
    rig.volumes().bind("db").await.unwrap();
    assert!(volume.is_bound() && rig.rows("db") == "seeded");
}

#[tokio::test]
async fn data_that_is_too_large_or_in_use_stays_where_it_is() {
    let Some(rig) = Rig::new().await else { return };
    let volumes = rig.volumes();
    rig.add("db", &"x".repeat(testing::SIZE as usize));
    let refused = volumes.import("db", None).await.unwrap_err();
    assert!(refused.contains("raise the replicated size"), "{refused}");

    rig.add("db", "local");
    rig.users.lock().unwrap().push(VolumeUser {
        id: "writer".to_owned(),
        task: None,
        service_name: None,
        is_running: true,
        can_write: true,
        inner_volumes: Vec::new(),
    });
    for refused in [volumes.import("db", None).await, volumes.guard("db").await] {
        assert!(refused.unwrap_err().starts_with("container writer uses"));
    }
    assert_eq!(rig.state(), Some((false, false)));
    volumes.unguard("db").await.unwrap();
    assert_eq!((rig.state(), &*rig.rows("db")), (None, "local"));
    assert_eq!(read_marker(rig.data("db").parent().unwrap()), Ok(None));
}

#[tokio::test]
async fn an_unfinished_export_is_never_installed() {
    let Some(rig) = Rig::new().await else { return };
    rig.serve().await;
    rig.add("db", "whole");
    let partial = rig.data("db").with_file_name("swarmd-export").join(DATA);
    fs::create_dir_all(&partial).unwrap();
    fs::write(partial.join("rows"), "wh").unwrap();
    rig.volumes().unmount().await.unwrap();
    rig.volumes().install("db").await.unwrap();
    assert_eq!((rig.state(), &*rig.rows("db")), (None, "whole"));
}

#[tokio::test]
async fn the_volume_of_another_replication_group_is_taken_only_once_that_is_gone() {
    let Some(rig) = Rig::new().await else { return };
    let other = CopyDirs {
        id: types::id::ReplicationGroupId::MIN,
        storage: rig.dirs.storage.with_file_name("other"),
        run: rig.dirs.run.with_file_name("other"),
    };
    let mut earlier = rig.volumes();
    earlier.dirs = &other;
    earlier.guard("db").await.unwrap();
    let volumes = rig.volumes();
    for refused in [volumes.import("db", None).await, volumes.guard("db").await] {
        assert!(refused.unwrap_err().ends_with("another replication group"));
    }
    fs::remove_dir_all(&other.storage).unwrap();
    volumes.guard("db").await.unwrap();
    assert_eq!(rig.state(), Some((true, false)));
}

#[tokio::test]
async fn all_processes_of_a_container_are_killed_without_the_engine() {
    let roots = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].map(Path::new);
    let cgroups = roots.iter().find(|dir| dir.join("cgroup.procs").exists());
    let (Some(cgroups), Some(rig)) = (cgroups, Rig::new().await) else {
        return test_skip::skip("needs cgroup v2 and loop devices");
    };
    rig.serve().await;
    let cgroup = cgroups.join(format!("docker-{:064x}.scope", std::process::id()));
    fs::create_dir(&cgroup).unwrap();
    let start = |script: &str| {
        let script = format!("echo $$ >\"$0/cgroup.procs\" && {script} && echo && exec cat");
        let mut command = Command::new("unshare");
        command.args(["-m", "sh", "-c", &script]).arg(&cgroup);
        command.arg(rig.data("db")).stdin(Stdio::piped());
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        child
    };
    // The second process does not have the volume, and is found by its cgroup.
    let processes = [start("mount --bind \"$1\" /mnt"), start("umount \"$1\"")];
    let mut volumes = rig.volumes();
    volumes.engine = None;
    let refused = volumes.unmount().await;
    volumes.bind("db").await.unwrap();
    let killed = volumes.kill_users().await;
    let signals = processes.map(|mut process| process.wait().unwrap().signal());
    fs::remove_dir(&cgroup).unwrap();
    assert!(refused.unwrap_err().contains("still uses the volume"));
    assert_eq!((killed, signals), (Ok(()), [Some(9); 2]));
    assert_eq!(rig.state(), Some((true, false)));
    volumes.unmount().await.unwrap();
}

impl Rig {
    /// Edits the unmounted file system.
    async fn debugfs(&self, request: &str) {
        self.programs.run("debugfs", &[&"-wR", &request, &self.device]).await.unwrap();
    }

    async fn mount_checked(&self, damage: &Damage) -> Result<()> {
        let file_system = self.volumes().file_system;
        damage.repair_and_mount(&file_system, &self.programs).await
    }
}

#[tokio::test]
async fn an_error_of_the_file_system_is_noticed_and_repaired_also_by_another_node() {
    let Some(rig) = Rig::new().await else { return };
    rig.add("db", "kept");
    rig.serve().await;
    let damage = Damage::default();
    assert!(!damage.observe(&rig.device));

    // Databases keep deleted files open.
    let deleted = [(); 3].map(|()| tempfile::tempfile_in(rig.data("db")).unwrap());
    rig.programs.sync(&rig.data("db")).await.unwrap();

    let entry = Path::new("/sys/fs/ext4").join(rig.device.file_name().unwrap());
    fs::write(entry.join("trigger_fs_error"), "test").unwrap();
    assert!(fs::write(rig.data("db").join("more"), "").is_err());
    assert!(damage.observe(&rig.device));

    drop(deleted);
    rig.volumes().unmount().await.unwrap();
    assert!(damage.observe(&rig.device), "it lasts until the repair");

    let unaware = Damage::default();
    rig.mount_checked(&unaware).await.unwrap();
    rig.volumes().bind("db").await.unwrap();
    assert!(!unaware.observe(&rig.device));
    assert_eq!(rig.rows("db"), "kept");
    fs::write(rig.data("db").join("more"), "").unwrap();
}

#[tokio::test]
async fn damage_that_needs_an_operator_keeps_the_file_system_unmounted_until_its_repair() {
    // `e2fsck -p` would delete the name of the first, and the journal of the second.
    let lost_file = ["clri /volumes/db/_data/rows", "ssv state 3"];
    for requests in [&lost_file[..], &["set_bg 0 inode_table 0"]] {
        let Some(rig) = Rig::new().await else { return };
        rig.add("db", "kept");
        rig.serve().await;
        rig.volumes().unmount().await.unwrap();
        for request in requests {
            rig.debugfs(request).await;
        }

        let damage = Damage::default();
        for _ in 0..2 {
            let refused = rig.mount_checked(&damage).await.unwrap_err();
            assert!(refused.contains("waits for `e2fsck -f /dev/loop"), "{requests:?}: {refused}");
            assert!(damage.observe(&rig.device) && !rig.volumes().file_system.is_mounted());
        }

        rig.programs.output("e2fsck", &[&"-fy", &rig.device]).await.unwrap();
        rig.mount_checked(&damage).await.unwrap();
        assert!(!damage.observe(&rig.device), "{requests:?}");
    }
}

#[tokio::test]
async fn a_restore_announces_its_size_until_the_group_has_room() {
    let Some(rig) = Rig::new().await else { return };
    rig.add("db", "kept");
    rig.serve().await;
    let volume = find(&rig.dirs, "db").unwrap().unwrap();
    let mount_point = rig.dirs.mount_point();

    let fill = |dir: PathBuf| {
        let file = File::create(dir.join("large")).unwrap();
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, 30 << 20).unwrap();
    };
    rig.add("restored", "new");
    fill(rig.data("restored"));
    fill(rig.data("db"));

    let make_room = async {
        while volume_replica::announced_bytes(&mount_point) < 30 << 20 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        fs::remove_file(rig.data("db").join("large")).unwrap();
        rig.programs.sync(&mount_point).await.unwrap();
    };
    let restored = rig.data("restored");
    let both = async { tokio::join!(rig.programs.await_room(&restored, &volume), make_room) };
    let (waited, ()) = timeout(Duration::from_secs(25), Box::pin(both)).await.unwrap();

    assert_eq!((waited, volume_replica::announced_bytes(&mount_point)), (Ok(()), 0));
}

#[tokio::test]
async fn an_error_from_before_the_mount_does_not_stop_a_file_system_that_works() {
    let Some(rig) = Rig::new().await else { return };
    rig.add("db", "kept");
    rig.serve().await;
    rig.volumes().unmount().await.unwrap();
    rig.debugfs("ssv error_count 1").await;

    // 0.7.0 mounts without a check.
    rig.volumes().file_system.mount(&rig.programs).await.unwrap();
    let damage = Damage::default();
    assert!(!damage.observe(&rig.device));

    let entry = Path::new("/sys/fs/ext4").join(rig.device.file_name().unwrap());
    assert_eq!(fs::read_to_string(entry.join("errors_count")).unwrap().trim(), "1");
    fs::write(entry.join("trigger_fs_error"), "test").unwrap();
    assert!(Damage::default().observe(&rig.device), "a daemon that starts now sees it too");
    assert!(damage.observe(&rig.device));
}
