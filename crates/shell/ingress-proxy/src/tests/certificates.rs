//! No change of certificates leaves a routed host without a handshake.

use ingress_routes::{Entry, KeyedChain, Route, Table, Target};

use super::LOCALHOST;
use crate::state::Proxy;
use crate::tls;

#[test]
fn a_routed_host_keeps_its_last_usable_certificate_or_gets_a_placeholder() {
    let (proxy, identity) = (Proxy::new(), tls::generate_identity().unwrap());
    let route = Route {
        host: "a.test".to_owned(),
        path: String::new(),
        strip: false,
        target: Target::Redirect("b.test".to_owned()),
        owner: <_>::default(),
        options: <_>::default(),
    };
    let serve = |pem: Option<KeyedChain>| {
        let entry = Some(Entry {
            routes: vec![route.clone()],
            certificates: pem.map(|pem| (route.host.clone(), pem)).into_iter().collect(),
            ..Entry::default()
        });
        let table = Table { entry, ..Table::default() };
        let problems = proxy.configure(table, identity.clone()).unwrap();
        let view = proxy.view().unwrap();
        assert!(proxy.certificate(&view, Some("b.test"), LOCALHOST).is_none());
        let config = proxy.certificate(&view, Some("a.test"), LOCALHOST).unwrap();
        (config, problems.len())
    };
    let is_same = std::sync::Arc::ptr_eq;
    let (placeholder, _) = serve(None);
    let (working, _) = serve(Some(tls::generate_identity().unwrap()));
    assert!(!is_same(&placeholder, &working));
    let (after_damage, problems) = serve(Some(KeyedChain("damaged".to_owned())));
    assert!(is_same(&after_damage, &working) && problems == 1);
    assert!(is_same(&serve(None).0, &working));
    assert!(!is_same(&serve(Some(identity.clone())).0, &working));
}
