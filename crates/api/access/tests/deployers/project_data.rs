//! What deployers may do with the volumes of their images.

use super::*;

fn keeper(name: &str) -> ServiceSpec {
    let mut spec = plain(name);
    label(&mut spec, types::image_volume::LABEL, "true");
    spec
}

/// Creates a service that gets an image volume, and removes the service. Returns the volume.
fn leave_volume(world: &mut World, who: &Principal, name: &str) -> String {
    let id = world.create(who, keeper(name)).unwrap().id.to_string();
    let volume = types::image_volume::name(name, 1, "/data");
    let claim_id = types::ClaimId::random(&mut world.entropy);
    let claim = types::Claim::new(claim_id, &volume, 1, types::NodeId::MIN);
    world.store(Action::Create(claim.into()));
    world.edit(who, |d, _| service::remove(d, &id)).unwrap();
    volume
}

#[test]
fn the_name_of_a_removed_service_gives_no_access_to_its_image_volumes() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let theirs = leave_volume(&mut world, &ADMIN, "shop_admin_db");
    forbidden(shop.require_volume(&world.state, &theirs), "does not belong");
    forbidden(world.create(&shop, keeper("shop_admin_db")), "would mount");
    forbidden(world.create(&shop, plain("shop_admin_db")), "would mount");

    let mut declining = plain("shop_admin_db");
    label(&mut declining, types::image_volume::LABEL, "false");
    world.create(&shop, declining).unwrap();
    forbidden(shop.require_volume(&world.state, &theirs), "does not belong");
    let keep = |spec: &mut ServiceSpec| label(spec, types::image_volume::LABEL, "true");
    forbidden(world.update(&shop, "shop_admin_db", keep), "would mount");

    let own = leave_volume(&mut world, &shop, "shop_cache");
    shop.require_volume(&world.state, &own).unwrap();
    world.create(&shop, keeper("shop_cache")).unwrap();
}

#[test]
fn a_deployer_may_delete_an_image_volume_of_their_stack_but_never_fill_it() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    leave_volume(&mut world, &shop, "shop_cache");
    let send = |method: &str, operation: String, query: &str| {
        let request = pb::EngineRequest {
            method: method.to_owned(),
            operation,
            query: query.to_owned(),
            ..<_>::default()
        };
        let input = Some(Input::Request(request));
        shop.may_run(&world.state, &pb::ExecInput { input })
    };
    let path = |service| format!("volumes/{}", types::image_volume::name(service, 1, "/data"));
    send("DELETE", path("shop_cache"), "").unwrap();
    forbidden(send("DELETE", path("blog_db"), ""), "does not belong");
    for (method, query) in [("POST", "file=/etc/hosts"), ("POST", ""), ("DELETE", "")] {
        let adopt = format!("{}/adopt", path("shop_cache"));
        forbidden(send(method, adopt, query), "only an admin");
    }
}

#[test]
fn a_restore_of_several_volumes_stays_in_the_stack_which_owns_the_previous_data() {
    use types::operation::{OperationKind, Phase, Restore};
    let restore = |id, volume: &str| types::Operation {
        id,
        meta: <_>::default(),
        volume: volume.into(),
        slot: 1,
        node: types::NodeId::MIN,
        target: "s3".into(),
        work: OperationKind::Restore(Restore {
            source: volume.into(),
            source_slot: 1,
            snapshot: "aa".into(),
            abandoned: None,
        }),
        phase: Phase::Assigned,
        outcome: <_>::default(),
    };

    for (service, is_allowed) in [("shop_cache", true), ("blog_cache", false)] {
        let (mut world, shop) = (World::new(), deployer("shop"));
        let volume = leave_volume(&mut world, &deployer(&service[..4]), service);
        let outer = restore(types::OperationId::MIN, "shop_data");
        let inner = restore(types::OperationId::MAX, &volume);
        let spare = inner.spare_volume();

        let started = world.edit(&shop, |d, _| {
            crud::run(d, Action::Create(outer.into()))?;
            crud::run(d, Action::Create(inner.into()))
        });
        assert_eq!(started.is_ok(), is_allowed, "{service}");
        assert_eq!(shop.require_volume(&world.state, &spare).is_ok(), is_allowed, "{service}");
    }
}
