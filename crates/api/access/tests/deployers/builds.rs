//! What deployers may do with the builds of projects.

use super::*;
use control::image::builds::{self, Source};

fn stage(world: &mut World, who: &Principal, project: &str, name: &str) -> Result<String> {
    let source = Source { project, ..Source::default() };
    world.edit(who, |draft, entropy| builds::stage(draft, manifest(name, 1), source, entropy))
}

fn copy_to_blog(world: &mut World, who: &Principal, reference: &str) -> Result<String> {
    let request = pb::CopyBuildRequest {
        checkout: String::new(),
        project: "blog".to_owned(),
        name: "blog-web".to_owned(),
        source_project: "shop".to_owned(),
        source_reference: reference.to_owned(),
    };
    world.edit(who, |draft, entropy| builds::copy(draft, &request, entropy))
}

#[test]
fn a_deployer_changes_only_the_builds_of_their_own_project() {
    let mut world = World::new();
    let [shop, blog] = ["shop", "blog"].map(deployer);
    forbidden(stage(&mut world, &shop, "blog", "shop-web:1"), "not one of your stacks");
    forbidden(stage(&mut world, &shop, "shop", "blog-web:1"), "does not belong");

    let images = [stage(&mut world, &shop, "shop", "shop-web:1").unwrap()];
    let withdrawal = pb::SettleBuildsRequest {
        project: "shop".to_owned(),
        accepted: Vec::new(),
        withdrawn: images.to_vec(),
    };
    let removal = pb::RemoveImageRequest { name: images[0].clone(), force: true };
    forbidden(world.edit(&blog, |d, _| builds::settle(d, &withdrawal)), "does not belong");
    forbidden(world.edit(&blog, |d, _| image::remove(d, &removal)), "does not belong");
    forbidden(world.edit(&blog, |d, _| builds::accept(d, "shop", &images)), "not one of your");

    world.edit(&shop, |d, _| builds::accept(d, "shop", &images)).unwrap();
    forbidden(world.edit(&blog, |d, _| image::remove(d, &removal)), "does not belong");
    world.create(&shop, in_shop("shop_web", &images[0])).unwrap();
}

#[test]
fn the_plain_name_of_a_staged_image_is_refused_to_other_stacks() {
    let mut world = World::new();
    stage(&mut world, &ADMIN, "crm", "crm-web:1").unwrap();
    forbidden(
        world.create(&deployer("shop"), in_shop("shop_peek", "crm-web:1")),
        "does not belong",
    );
}

#[test]
fn a_copy_needs_both_stacks_and_does_not_keep_the_source_from_building_again() {
    let mut world = World::new();
    let shop = deployer("shop");
    let original = stage(&mut world, &shop, "shop", "shop-web:1").unwrap();
    forbidden(copy_to_blog(&mut world, &deployer("blog"), &original), "of another stack");

    let both = Principal::Confined(["shop", "blog"].map(str::to_owned).into());
    copy_to_blog(&mut world, &both, &original).unwrap();
    stage(&mut world, &shop, "shop", "shop-web:1").unwrap();
}
