//! What deployers may do with the volumes of their images.

use super::*;

#[test]
fn a_deployer_may_delete_an_image_volume_of_their_stack_but_never_fill_it() {
    let (world, shop) = (World::new(), deployer("shop"));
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
    send("DELETE", path("shop_db"), "").unwrap();
    forbidden(send("DELETE", path("blog_db"), ""), "does not belong");
    for (method, query) in [("POST", "file=/etc/hosts"), ("POST", ""), ("DELETE", "")] {
        let adopt = format!("{}/adopt", path("shop_db"));
        forbidden(send(method, adopt, query), "only an admin");
    }
}
