//! Bind mounts of sources inside the project.

use std::os::unix::fs::{PermissionsExt, symlink};

use super::Dir;
use super::project::{parts, stack};
use crate::{Options, Seed, SeedSize, Stack};

/// One service for each list of volumes.
fn services(volumes: &[&str]) -> String {
    let service = |(at, volumes)| format!("  s{at}: {{image: a, volumes: [{volumes}]}}\n");
    volumes.iter().enumerate().map(service).collect()
}

fn convert(dir: &Dir, volumes: &[&str]) -> Stack {
    stack(dir, &services(volumes)).unwrap_or_else(|error| panic!("{error}"))
}

/// Converts the files again for a cluster that runs `before`.
fn convert_again(dir: &Dir, before: &Stack, volumes: &[&str]) -> Stack {
    dir.write("compose.yaml", format!("services:\n{}", services(volumes)));
    let mut project = dir.load(&Options::default()).unwrap();
    let specs: Vec<_> = before.services.iter().map(|s| &s.spec).collect();
    project.set_deployed(&specs);
    project.set_volumes(before.seeds.iter().map(|seed| seed.volume.clone()).collect());
    Stack::of(&project, &dir.host()).unwrap()
}

/// Adds the labels that a deploy of this release gives the services.
fn labelled(mut stack: Stack) -> Stack {
    for index in 0..stack.services.len() {
        let sources = stack.sources_label(&stack.services[index].spec);
        let spec = &mut stack.services[index].spec;
        let labels = &mut spec.annotations.as_mut().unwrap().labels;
        labels.extend(sources.map(|json| (crate::SOURCES_LABEL.to_owned(), json)));

        let container =
            docker_cli::spec::build::container_mut(spec.task.as_mut().unwrap()).unwrap();
        container.labels.insert(types::image_volume::LABEL.to_owned(), true.to_string());
    }
    stack
}

/// Returns what `compose down` leaves of a stack.
fn volumes_only(mut stack: Stack) -> Stack {
    stack.services.clear();
    stack
}

fn first_host_path(stack: &Stack, index: usize) -> String {
    let mount = types::container::Mount::try_from(parts(stack, index).1.mounts[0].clone()).unwrap();
    mount.host_path().unwrap().to_owned()
}

/// The mounts of a service's seeds, as `TARGET=SOURCE[SUBPATH]:MODE`.
fn mounts(stack: &Stack, at: usize) -> Vec<String> {
    let shown = |mount: &wire::api::Mount| {
        let seed = stack.seeds.iter().find(|s| s.volume == mount.source)?;
        let subpath = &mount.volume_options.as_ref()?.subpath;
        let mode = match (seed.is_copy, mount.readonly) {
            (true, _) => "copy",
            (_, true) => "ro",
            _ => "rw",
        };
        Some(format!("{}={}[{subpath}]:{mode}", mount.target, seed.shown))
    };
    parts(stack, at).1.mounts.iter().filter_map(shown).collect()
}

/// The entries of a seed's archive, as `NAME SIZE`.
fn entries(seed: &Seed) -> Vec<String> {
    let archive = seed.pack(Vec::new(), true).unwrap();
    let mut archive = tar::Archive::new(archive.as_slice());
    let entries = archive.entries().unwrap().map(|entry| {
        let entry = entry.unwrap();
        format!("{} {}", entry.path().unwrap().display(), entry.size())
    });
    entries.collect()
}

#[test]
fn a_written_directory_is_one_volume_for_everything_in_it() {
    let dir = Dir::with(&[("data/app.conf", "old")]);
    let inner = "./data/:/b:ro, ./data/app.conf:/app.conf:ro, ./data/new/sub:/sub";
    let converted = convert(&dir, &["./data:/a", inner]);
    assert_eq!(mounts(&converted, 0), ["/a=./data[]:rw"]);
    let expected = ["/b=./data[]:ro", "/app.conf=./data[app.conf]:ro", "/sub=./data[new/sub]:rw"];
    assert_eq!(mounts(&converted, 1), expected);
    // This name must never change, or existing services would lose their volumes.
    assert_eq!(converted.seeds[0].volume, "shop_data-56bad212");
    let expected = ["data 0", "data/app.conf 3", "data/new 0", "data/new/sub 0"];
    assert_eq!(entries(&converted.seeds[0]), expected);
    assert_eq!(converted.files, []);
}

#[test]
fn a_written_file_is_a_volume_also_for_those_who_read_its_directory() {
    let dir = Dir::with(&[("conf/app.db", "rows"), ("conf/other", "a")]);
    let converted = convert(&dir, &["./conf/app.db:/app.db:rw", "./conf:/conf:ro"]);
    let of = |target, mode| [format!("{target}=./conf/app.db[project-file]:{mode}")];
    assert_eq!(mounts(&converted, 0), of("/app.db", "rw"));
    assert_eq!(mounts(&converted, 1), of("/conf/app.db", "ro"));
    assert_eq!(converted.files.len(), 1);
    let expected = ["data 0", "data/project-file 4"];
    assert_eq!(entries(&converted.seeds[0]), expected);
}

#[test]
fn a_file_is_writable_only_if_its_mount_says_so() {
    let dir = Dir::with(&[("app.conf", "a")]);
    let bare = convert(&dir, &["./app.conf:/app.conf"]);
    let read_only = convert(&dir, &["./app.conf:/app.conf:ro"]);
    assert_eq!(parts(&bare, 0).1, parts(&read_only, 0).1);
    assert!(bare.warnings[0].ends_with("add :ro to confirm, or :rw to keep it in a volume"));
    for key in ["read_only: false", "x-pin: true"] {
        let mount = format!("{{type: bind, source: ./app.conf, target: /app.conf, {key}}}");
        let expected = ["/app.conf=./app.conf[project-file]:rw"];
        assert_eq!(mounts(&convert(&dir, &[&mount]), 0), expected, "{key}");
    }
}

#[test]
fn a_deployed_copy_of_a_file_stays_one_when_a_service_writes_to_its_directory() {
    let dir = Dir::with(&[("conf/app.conf", "a")]);
    let reader = "./conf/app.conf:/app.conf:ro";
    let before = convert(&dir, &[reader]);
    let kept = convert_again(&dir, &before, &[reader, "./conf:/conf"]);
    assert_eq!(parts(&kept, 0).1, parts(&before, 0).1);
    assert!(kept.warnings[0].contains("./conf/app.conf stays a separate copy"));
}

#[test]
fn an_absolute_path_inside_the_project_travels() {
    let dir = Dir::with(&[("data/rows", "a"), ("../shop2/data/rows", "b")]);
    let link = dir.root.path().join("link");
    symlink(dir.path(), &link).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("socket")).unwrap();
    let dir = dir.set("PWD", link.to_str().unwrap());
    let volumes = [
        "'${PWD}/data:/a', ../shop/data:/b",
        "'${PWD}/socket:/s', '${PWD}/absent:/c:ro', ../shop2/data:/d",
    ];
    let converted = convert(&dir, &volumes);
    assert_eq!(mounts(&converted, 0), ["/a=./data[]:rw", "/b=./data[]:rw"]);
    assert_eq!(mounts(&converted, 1), [""; 0]);
    assert_eq!(parts(&converted, 1).1.mounts.len(), 3);
}

#[test]
fn an_absolute_path_stays_on_the_node_where_a_deployed_service_writes_to_it() {
    let dir = Dir::with(&[("data/rows", "a"), ("site/index.html", "b")]);
    let (data, site) = (dir.path().join("data"), dir.path().join("site"));
    let volumes = format!("{}:/data, {}:/www:ro", data.display(), site.display());
    let elsewhere = Dir::with(&[]);
    let again = convert_again(&dir, &convert(&elsewhere, &[&volumes]), &[&volumes]);
    assert_eq!((again.seeds.len(), again.files.len()), (0, 1));
}

#[test]
fn a_read_only_source_beyond_the_limits_of_configs_becomes_a_copy() {
    let dir = Dir::with(&[("large/uploads/photo", "written"), ("odd/a", "a")]);
    dir.write("large/a", vec![0; 1 << 20]);
    let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("odd/s")).unwrap();
    (0..300).for_each(|n| dir.write(&format!("many/{n}"), "a"));
    let volumes =
        ["./large:/l:ro, ./large/a:/a:ro, ./many:/m:ro, ./odd:/o:ro", "./large/uploads:/uploads"];
    let converted = convert(&dir, &volumes);
    let expected = [
        "/l=./large[]:copy",
        "/l/uploads=./large/uploads[]:ro",
        "/a=./large/a[project-file]:copy",
        "/m=./many[]:copy",
        "/o=./odd[]:copy",
    ];
    assert_eq!(mounts(&converted, 0), expected);
    let large = converted.seeds.iter().find(|seed| seed.shown == "./large");
    let expected = ["data 0", "data/a 1048576", "data/uploads 0"];
    assert_eq!(entries(large.unwrap()), expected);
    assert_eq!(converted.files, []);
}

#[test]
fn a_link_that_leads_out_of_the_project_is_never_followed() {
    let dir = Dir::with(&[("out/a", "a"), ("../outside", "private")]);
    symlink("../../outside", dir.path().join("out/link")).unwrap();
    let said = stack(&dir, &services(&["./out:/a:ro"])).unwrap_err();
    let why = "the link link does not lead into the project";
    assert!(said.to_string().contains(why), "{said}");
    let written = convert(&dir, &["./out:/a"]);
    let expected = ["data 0", "data/a 1", "data/link 0"];
    assert_eq!(entries(&written.seeds[0]), expected);
}

#[test]
fn an_empty_directory_has_only_an_owner_and_a_mode() {
    let dir = Dir::with(&[("data/.gitkeep", "")]);
    std::fs::set_permissions(dir.path().join("data"), PermissionsExt::from_mode(0o2770)).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("data/s")).unwrap();
    let converted = convert(&dir, &["./data:/a, ./missing:/b"]);
    let sizes = converted.seeds.iter().map(|seed| match seed.size() {
        Ok(SeedSize::Empty(owner)) => owner.mode,
        other => panic!("{other:?}"),
    });
    assert_eq!(sizes.collect::<Vec<_>>(), [0o2770, 0o755]);
}

#[test]
fn the_secrets_of_a_seed_depend_only_on_its_files() {
    let dir = Dir::with(&[("data/b/rows", "1")]);
    dir.write("data/a", vec![7; 600 << 10]);
    let seed = convert(&dir, &["./data:/a"]).seeds.remove(0);
    let secrets = seed.parts("shop").unwrap();
    assert_eq!(secrets.len(), 2);
    let rows = std::fs::File::open(dir.path().join("data/b/rows")).unwrap();
    rows.set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(seed.parts("shop").unwrap() == secrets);

    let large = std::fs::File::create(dir.path().join("data/large")).unwrap();
    large.set_len(1 << 40).unwrap();
    let said = seed.size().unwrap_err().to_string();
    assert_eq!(said, "large: all files together may have 1024 GiB");
}

const DB: &str = "./data/db:/db";
const DB_AND_BACKUP: [&str; 2] = [DB, "./data:/backup"];

#[test]
fn a_directory_keeps_its_volume_when_its_parent_is_bound_later() {
    let dir = Dir::with(&[("data/db/rows", "a")]);

    let added = convert_again(&dir, &convert(&dir, &[DB]), &DB_AND_BACKUP);
    assert_eq!(mounts(&added, 0), ["/db=./data/db[]:rw"]);
    assert_eq!(mounts(&added, 1), ["/backup=./data[]:rw", "/backup/db=./data/db[]:rw"]);

    for before in [added.clone(), volumes_only(added.clone())] {
        assert_eq!(convert_again(&dir, &before, &DB_AND_BACKUP).services, added.services);
    }
    let without_db = convert_again(&dir, &added, &["", DB_AND_BACKUP[1]]);
    assert_eq!(mounts(&without_db, 1), mounts(&added, 1));
}

#[test]
fn a_directory_stays_in_the_volume_of_a_parent_that_is_no_longer_written() {
    let dir = Dir::with(&[("data/db/rows", "a")]);
    let both = convert(&dir, &DB_AND_BACKUP);

    for before in [both.clone(), volumes_only(both)] {
        let after = convert_again(&dir, &before, &[DB, "./data:/backup:ro"]);
        assert_eq!(mounts(&after, 0), ["/db=./data[db]:rw"]);
        assert_eq!(mounts(&after, 1), ["/backup/db=./data[db]:ro"]);
    }
}

#[test]
fn a_volume_that_an_earlier_release_has_abandoned_is_not_used_again() {
    let dir = Dir::with(&[]);
    let mut both = convert(&dir, &DB_AND_BACKUP);
    both.seeds.extend(convert(&dir, &[DB]).seeds);

    for before in [both.clone(), volumes_only(both)] {
        let after = convert_again(&dir, &before, &DB_AND_BACKUP);
        assert_eq!(mounts(&after, 0), ["/db=./data[db]:rw"]);

        let named = format!("stays behind in volume {}", before.seeds[1].volume);
        assert!(after.warnings.concat().contains(&named), "{:?}", after.warnings);
    }
}

#[test]
fn a_host_path_stays_where_it_is_for_another_account_and_checkout() {
    let ann = Dir::with(&[]).set("HOME", "/home/ann");
    let bob = Dir::with(&[]).set("HOME", "/home/bob");
    let volumes = ["'~/db:/db'", "../files:/files", "'~/db/wal:/wal'"];
    let first = convert(&ann, &volumes[..2]);

    for before in [first.clone(), labelled(first)] {
        let second = convert_again(&bob, &before, &volumes);
        assert_eq!(first_host_path(&second, 0), "/home/ann/db");
        assert_eq!(first_host_path(&second, 1), first_host_path(&before, 1));
        assert_eq!(first_host_path(&second, 2), "/home/ann/db/wal");
        assert!(second.warnings[0].contains("~/db stays /home/ann/db"), "{:?}", second.warnings);
    }
}

#[test]
fn an_edited_host_path_is_followed_even_if_it_ends_like_the_old_one() {
    let dir = Dir::with(&[]).set("HOME", "/home/ann");
    for old in ["/srv/db:/db", "../db:/db"] {
        let edited = convert_again(&dir, &labelled(convert(&dir, &[old])), &["'~/db:/db'"]);
        assert_eq!(first_host_path(&edited, 0), "/home/ann/db");
    }
}

#[test]
fn a_writable_file_that_an_earlier_release_has_deployed_as_a_config_stays_one() {
    let dir = Dir::with(&[("app.ini", "a")]);
    let writable = ["./app.ini:/app.ini:rw"];
    let recent = convert(&dir, &["./app.ini:/app.ini"]);
    let mut as_config = recent.clone();
    let labels = &mut as_config.services[0].spec.annotations.as_mut().unwrap().labels;
    labels.remove(types::naming::RESOLVE_STARTING_LABEL);

    let upgraded = labelled(convert_again(&dir, &as_config, &writable));
    let again = convert_again(&dir, &upgraded, &writable);
    assert_eq!(parts(&again, 0).1, parts(&as_config, 0).1);

    // Both warnings name a way to a volume.
    let volume = ["/app.ini=./app.ini[project-file]:rw"];
    let with_key = ["{type: bind, source: ./app.ini, target: /app.ini, x-copies: one}"];
    assert_eq!(mounts(&convert_again(&dir, &upgraded, &with_key), 0), volume);
    assert_eq!(mounts(&convert_again(&dir, &labelled(as_config), &writable), 0), volume);

    // A scheduled job never gets the label for image volumes.
    assert_eq!(mounts(&convert_again(&dir, &recent, &writable), 0), volume);
}

#[test]
fn a_path_in_run_is_pinned_only_if_it_already_has_a_volume() {
    let dir = Dir::with(&[]);
    let new = convert(&dir, &["/run/srv/db:/data"]);
    assert_eq!(parts(&new, 0).1.mounts[0].source, "/run/srv/db");

    let volume = types::host_path::volume_name("/run/srv/db");
    let mut project = dir.load(&Options::default()).unwrap();
    project.set_volumes([volume.clone()].into());
    let redeployed = Stack::of(&project, &dir.host()).unwrap();
    assert_eq!(parts(&redeployed, 0).1.mounts[0].source, volume);
}

#[test]
fn a_parent_shows_an_inner_volume_that_nothing_mentions_any_more() {
    let dir = Dir::with(&[]);
    for inner in ["db", "my-db/15.2", ".state"] {
        let first = convert(&dir, &[&format!("./data/{inner}:/db")]);
        let expected = ["/all=./data[]:rw".to_owned(), format!("/all/{inner}=./data/{inner}[]:rw")];

        let widened = convert_again(&dir, &first, &["./data:/all"]);
        for before in [volumes_only(first), volumes_only(widened)] {
            assert_eq!(mounts(&convert_again(&dir, &before, &["./data:/all"]), 0), expected);
        }
    }
}

#[test]
fn an_absolute_path_into_the_project_keeps_its_volume_from_another_directory() {
    let (server, laptop) = (Dir::with(&[]), Dir::with(&[]));
    server.write("compose.yaml", "services: {s0: {image: a}}");
    let path = server.load(&Options::default()).unwrap().dir.join("pgdata");
    let volume = format!("{}:/data", path.display());
    let expected = ["/data=./pgdata[]:rw"];

    let mut deployed = labelled(convert(&server, &[&volume]));
    assert_eq!(mounts(&deployed, 0), expected);
    for dir in [&laptop, &laptop, &server] {
        deployed = labelled(convert_again(dir, &deployed, &[&volume]));
        assert_eq!(mounts(&deployed, 0), expected);
    }
}
