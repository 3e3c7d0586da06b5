//! Images for several platforms, and the copies of registry images for each.

use test_state::{World, node_id};
use types::entropy::SeededEntropy;
use types::image::PLATFORMS_MAX;
use types::node::{NodeDescription, Platform};

use super::*;

fn linux(architecture: &str) -> Platform {
    Platform { architecture: architecture.to_owned(), os: "linux".to_owned() }
}

/// Returns a cluster whose nodes, from number 1, report these architectures.
fn cluster(architectures: &[&str]) -> World {
    let mut world = World::at_level(NEWEST, architectures.len() as u128);
    for (number, architecture) in (1..).zip(architectures) {
        report(&mut world, number, architecture);
    }
    world
}

fn report(world: &mut World, node: u128, architecture: &str) {
    let described = NodeDescription { platform: linux(architecture), ..NodeDescription::default() };
    world.edit_node(node, |node| node.description = Some(described.into()));
}

fn image_for(name: &str, architecture: &str, version: u8) -> Manifest {
    Manifest { platform: linux(architecture), ..manifest(name, version) }
}

/// Returns a list whose images have the versions from `first` on.
fn list_of(architectures: &[&str], first: u8) -> Manifest {
    let images = architectures.iter().zip(first..).map(|(name, n)| image_for("web:1", name, n));
    let mut list = Manifest::list("web:1", images);
    lists::identify(&mut list);
    list
}

fn store(world: &mut World, manifest: Manifest, kind: ImageKind) -> Result<String> {
    let mut entropy = SeededEntropy::new(world.state.version());
    world.write(|draft| commit(draft, manifest, kind, &mut entropy))
}

fn find(world: &World) -> pb::FindImageResponse {
    let source = Some(pb::DeploySource::default());
    let request = pb::FindImageRequest { name: "web:1".to_owned(), source, ..Default::default() };
    meaning::find(&world.state, &request).unwrap()
}

#[test]
fn each_node_gets_its_own_entry_of_a_list() {
    let mut world = cluster(&["x86_64", "aarch64", "armv7l", "s390x"]);
    let list = list_of(&["arm64", "amd64", "arm"], 1);
    let reference = store(&mut world, list, ImageKind::Tagged).unwrap();
    world.deploy(spec(&reference));

    let tag = image::engine_name(&reference);
    assert!(manifest_for(&world.state, node_id(1), &tag).is_err(), "it has no task yet");
    for node in 1..=4_u8 {
        world.start_task("web", node.into(), node.into());
    }

    let of = |node| manifest_for(&world.state, node_id(node), &tag);
    assert_eq!(of(1).unwrap(), image_for("web:1", "amd64", 2));
    assert_eq!(of(2).unwrap(), image_for("web:1", "arm64", 1));
    assert_eq!(of(3).unwrap(), image_for("web:1", "arm", 3));
    assert!(of(4).unwrap_err().to_string().ends_with("and this node is linux/s390x"));
}

#[test]
fn a_list_is_placed_only_on_its_platforms() {
    let mut world = cluster(&["aarch64", "armv7l"]);
    store(&mut world, list_of(&["amd64", "arm", "arm64"], 1), ImageKind::Tagged).unwrap();

    let found = find(&world);
    let names = ["amd64", "armv6l", "armv7l", "armv8l", "arm64"];
    assert_eq!(found.node_platforms, names.map(|name| format!("linux/{name}")));
}

#[test]
fn the_id_of_a_list_depends_only_on_its_platforms_and_their_ids() {
    let list = list_of(&["amd64", "arm64"], 1);
    assert_eq!(
        list.config.digest.hex(),
        "fc55eb5643f428bdb48a22e0376e5b6120eb0065f3f964d6fba4cadcf854e993"
    );

    let mut recompressed = Manifest { name: "other:2".to_owned(), ..list.clone() };
    recompressed.entries[1].layers[0] = blob(99);
    lists::identify(&mut recompressed);
    assert_eq!(recompressed.config, list.config);
}

#[test]
fn a_list_keeps_and_frees_the_blobs_of_all_its_platforms() {
    let mut world = cluster(&[]);
    let old = store(&mut world, list_of(&["amd64", "arm64"], 1), ImageKind::Tagged).unwrap();
    world.deploy(spec(&old));

    // The new list has the same image for arm64.
    let new = store(&mut world, list_of(&["arm64", "amd64"], 2), ImageKind::Tagged).unwrap();
    world.deploy(spec(&new));
    assert!(world.write(|draft| prune(draft, true)).unwrap().deleted.is_empty());
    assert_eq!(blobs(&world.state), [1, 2, 3, 101, 102, 103, 200].map(blob).into());

    world.deploy(spec(&new));
    let pruned = world.write(|draft| prune(draft, true)).unwrap();
    assert_eq!((pruned.deleted, pruned.reclaimed_bytes), (vec![old], 1 + 101));

    let without_one_layer = [2, 3, 103, 200].map(blob).into();
    let listed = list(&world.state, &[blobs(&world.state), without_one_layer]);
    assert_eq!((listed[0].platform.as_str(), listed[0].copies), ("linux/amd64,linux/arm64", 1));
}

#[test]
fn an_invalid_list_is_refused() {
    let refusal = |list| store(&mut cluster(&[]), list, ImageKind::Tagged).unwrap_err().to_string();
    let valid = list_of(&["amd64", "arm64"], 1);

    let many: Vec<_> = (0..=PLATFORMS_MAX).map(|number| format!("cpu{number}")).collect();
    let many: Vec<_> = many.iter().map(String::as_str).collect();
    let mut too_large = valid.clone();
    too_large.entries[1].layers[0].size_bytes = u64::MAX;
    for (list, why) in [
        (list_of(&["amd64", "amd64"], 1), "a platform of its own"),
        (list_of(&["amd64", ""], 1), "a platform of its own"),
        (list_of(&["amd64", "a b"], 1), "invalid platform"),
        (list_of(&many, 1), "more than 16 platforms"),
        (Manifest { config: blob(1), ..valid.clone() }, "no platform, configuration or layer"),
        (Manifest { layers: vec![blob(1)], ..valid }, "no platform, configuration or layer"),
        (too_large, "too large"),
    ] {
        let refused = refusal(list);
        assert!(refused.contains(why), "{refused}");
    }
}

/// Deploys a registry image for these architectures, and returns its reference.
fn deploy_from_registry(world: &mut World, architectures: &[&str]) -> String {
    let pinned = format!("redis:7@{}", blob(9).digest);
    let mut spec = spec(&pinned);
    spec.task.placement.get_or_insert_default().platforms =
        architectures.iter().copied().map(linux).collect();
    world.deploy(spec);
    world.edit_cluster(|cluster| cluster.keep_images = true);
    pinned
}

fn due_architectures(world: &World) -> Vec<String> {
    let platforms = copies::due(&world.state).into_keys().map(|copy| copy.platform);
    platforms.map(|platform| platform.map_or("any".to_owned(), |p| p.architecture)).collect()
}

#[test]
fn a_registry_image_is_copied_for_each_platform_that_it_shares_with_a_node() {
    let mut world = cluster(&["x86_64", "x86_64", "s390x"]);
    let pinned = deploy_from_registry(&mut world, &["amd64", "arm64", "ppc64le"]);
    assert_eq!(due_architectures(&world), ["amd64"]);
    store(&mut world, image_for(&pinned, "amd64", 1), ImageKind::Copy).unwrap();
    assert!(due_architectures(&world).is_empty());

    report(&mut world, 2, "aarch64");
    assert_eq!(due_architectures(&world), ["arm64"]);
    store(&mut world, image_for(&pinned, "arm64", 2), ImageKind::Copy).unwrap();
    assert!(due_architectures(&world).is_empty());

    for (node, architecture) in [(1, "amd64"), (2, "arm64")] {
        world.start_task("web", node.into(), node.into());
        let of = |name: &str| manifest_for(&world.state, node_id(node.into()), name).unwrap();
        assert_eq!(of(&pinned), image_for(&pinned, architecture, node));
        assert_eq!(of(&of(&pinned).engine_name()), of(&pinned));
    }
    assert_eq!(select(&world.state, &pinned).unwrap().len(), 2);
}
