//! Tests of the rules about host paths.

use super::*;
use crate::Driver;
use crate::container::VolumeOptions;

fn converted(path: &str, options: &BindOptions) -> Mount {
    Mount {
        kind: MountKind::Volume,
        source: volume_name(path),
        target: "/data".to_owned(),
        volume: Some(VolumeOptions {
            labels: [(LABEL.to_owned(), label_value(options))].into(),
            driver: Some(Driver { name: String::new(), options: driver_options(path) }),
            ..<_>::default()
        }),
        ..Mount::default()
    }
}

fn labels(mount: &mut Mount) -> &mut Labels {
    &mut mount.volume.as_mut().unwrap().labels
}

#[test]
fn tells_system_paths_from_paths_with_data() {
    let system = "/ // /etc /etc/localtime /etc/ssl/certs /dev/dri /proc /sys/fs/cgroup /run \
                  /run/mysqld /var/run/docker.sock /srv/app/php.sock /var/lib/docker/containers \
                  /var/log /var/log/ /lib/modules /usr/bin/docker /tmp /tmp/.X11-unix";
    let data = "/srv /srv/db /home/ana/db /etc/letsencrypt /etc/hosts.d /var/lib/postgresql \
                /var/lib/docker-data /var/log/nginx /usr/local/app /run/media/ana/disk /library \
                /tmp/uploads /srv/sock";
    for path in system.split_whitespace() {
        assert!(is_system(path), "{path}");
    }
    for path in data.split_whitespace() {
        assert!(!is_system(path), "{path}");
    }
}

#[test]
fn paths_overlap_by_whole_components() {
    assert!(contains("/srv/", "/srv/db") && contains("/", "/srv") && contains("/srv", "/srv"));
    assert!(!contains("/srv/db", "/srv") && overlaps("/srv/db", "/srv"));
    assert!(!overlaps("/srv/db", "/srv/db2"));
}

#[test]
fn each_path_has_its_own_valid_name_that_never_changes() {
    assert_eq!(volume_name("/srv/db"), "host-srv-db-8573fe21");
    assert_eq!(volume_name("/srv//db/"), volume_name("/srv/db"));
    let long = ["a", "b"].map(|end| format!("/{}/{end}", "x".repeat(4_000)));
    let paths = ["/srv/a-b", "/srv/a/b", "/srv/a_b", "/日本", &long[0], &long[1]];
    let names: std::collections::BTreeSet<_> = paths.map(volume_name).into();
    assert_eq!(names.len(), paths.len());
    for name in names {
        assert!(crate::claim::is_volume_name(&name) && is_derived_name(&name));
    }
    assert!(!is_derived_name("host-data") && !is_derived_name("host-a_db-0123abcd"));
}

#[test]
fn a_converted_mount_keeps_every_combination_of_bind_options() {
    let propagations = PROPAGATIONS.map(|(one, _)| one).into_iter();
    for propagation in propagations.chain([Propagation::Rprivate]) {
        for bits in 0..16 {
            let options = BindOptions {
                propagation,
                nonrecursive: bits & 1 != 0,
                create_mountpoint: bits & 2 != 0,
                readonly_nonrecursive: bits & 4 != 0,
                readonly_force_recursive: bits & 8 != 0,
            };
            let bind = converted("/srv/db", &options).original_bind().unwrap();
            assert_eq!((bind.kind, &*bind.source), (MountKind::Bind, "/srv/db"));
            assert_eq!((bind.bind.unwrap_or_default(), bind.volume), (options, None));
        }
    }
}

#[test]
fn a_path_that_held_data_is_not_created_again_unless_it_is_temporary() {
    let creates = BindOptions { create_mountpoint: true, ..<_>::default() };
    for (path, options) in [("/srv/db", None), ("/tmp/cache", Some(creates.clone()))] {
        let mut mount = converted(path, &creates);
        labels(&mut mount).insert(MUST_EXIST_LABEL.to_owned(), "true".to_owned());
        assert_eq!(mount.original_bind().unwrap().bind, options);
    }
}

#[test]
fn only_the_label_together_with_bind_options_makes_a_bind_mount() {
    let mut declared = converted("/srv/db", &<_>::default());
    let mut labeled = declared.clone();
    labels(&mut declared).clear();
    assert_eq!(declared.host_path(), Some("/srv/db"));
    assert_eq!(declared.original_bind(), None);
    labeled.volume.as_mut().unwrap().driver = None;
    assert_eq!(labeled.original_bind(), None);
    let mut nfs = driver_options("/export");
    nfs.insert("o".to_owned(), "addr=bind.example,rw".to_owned());
    assert_eq!(device(&nfs), None);
}
