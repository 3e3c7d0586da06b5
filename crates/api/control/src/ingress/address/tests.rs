//! Requests, reports and the status of floating addresses.

use cluster_state::Object;
use test_state::node_id as id;
use types::ingress::address::AddressState;
use types::ingress::dns::{ManagedName, Zone};
use types::{
    Annotations, Cluster, ClusterId, NodeState, Secret, SecretBytes, SecretId, SecretSpec, Service,
    ServiceId, ServiceSpec,
};

use super::*;

const NOW: Timestamp = Timestamp(1_000_000_000_000);
const ADDRESS: &str = "192.0.2.50";

/// A managed zone with the records of `a.example.com`.
fn zone_with(name: ManagedName) -> Zone {
    Zone {
        name: "example.com".to_owned(),
        manages_records: true,
        names: [("a.example.com".to_owned(), name)].into(),
        ..<_>::default()
    }
}

struct World(State);

impl World {
    /// Three entry nodes with a route, at a feature level.
    fn at_level(feature_level: u32) -> Self {
        let mut world = Self(State::default());
        world.create(Cluster { feature_level, ..Cluster::new(ClusterId::MIN, <_>::default()) });
        let settings =
            types::ingress::IngressSettings { http_port: 80, https_port: 443, ..<_>::default() };
        let mut entropy = types::entropy::SeededEntropy::new(1);
        let enabled = world.edit(|draft| crate::ingress::enable(draft, settings, &mut entropy));
        enabled.unwrap();
        for number in 1..=3 {
            let mut node = Node::new(id(number), <_>::default());
            (node.status.state, node.status.addr) = (NodeState::Ready, format!("192.0.2.{number}"));
            world.create(node);
            world.report(number, AddressState::Standby);
        }
        let mut spec = ServiceSpec { annotations: Annotations::named("web"), ..<_>::default() };
        spec.options.routes = [(String::new(), "a.example.com:80".parse().unwrap())].into();
        world.create(Service::new(ServiceId::MIN, spec));
        world
    }

    fn new() -> Self {
        Self::at_level(FLOATING_ADDRESSES)
    }

    /// A cluster whose address is on node 1.
    fn serving() -> Self {
        let mut world = Self::new();
        world.add(ADDRESS, None).unwrap();
        (1..=3).for_each(|node| world.report(node, AddressState::Standby));
        world.report(1, AddressState::Holding);
        assert_eq!(world.status().state, "active");
        world
    }

    fn edit(&mut self, edit: impl FnOnce(&mut Draft) -> Result<()>) -> Result<()> {
        let mut draft = Draft::new(&self.0, NOW);
        edit(&mut draft)?;
        reconcile(&mut draft, NOW)?;
        self.0 = draft.finish().2;
        Ok(())
    }

    fn create(&mut self, object: impl Into<Object>) {
        let create = |draft: &mut Draft| crud::run(draft, Action::Create(object.into()));
        self.edit(create).unwrap();
    }

    fn lose(&mut self, node: u128) {
        let mut node = Node::clone(self.0.nodes().get(id(node)).unwrap());
        node.status.state = NodeState::Down;
        let update = |draft: &mut Draft| crud::run(draft, Action::Update(node.into()));
        self.edit(update).unwrap();
    }

    fn add(&mut self, address: &str, provider: Option<[&str; 3]>) -> Result<()> {
        let provider = provider.map(|fields| fields.map(str::to_owned));
        let request = pb::AddAddressRequest {
            address: address.to_owned(),
            provider: provider.map(|[name, credentials, url]| pb::AddressProvider {
                name,
                credentials,
                url,
            }),
        };
        self.edit(|draft| add(draft, request.try_into()?, NOW))
    }

    fn report(&mut self, node: u128, state: AddressState) {
        let rows = &self.0.ingress().unwrap().addresses;
        let report = AddressReport {
            address: ADDRESS.parse().unwrap(),
            generation: rows.first().map_or(0, |row| row.generation),
            state,
            error: String::new(),
            rival: String::new(),
            is_reachable: Some(true),
            is_drained: false,
        };
        let report = pb::ProxyReport {
            address: "0.0.0.0:2378".to_owned(),
            addresses: vec![(&report).into()],
            ..<_>::default()
        };
        let store = |draft: &mut Draft| crate::ingress::report(draft, id(node), report);
        self.edit(store).unwrap();
    }

    fn status(&self) -> pb::AddressStatus {
        status::list(&self.0).remove(0)
    }
}

#[test]
fn an_address_is_read_as_people_type_it() {
    for (typed, expected) in [
        (" 192.0.2.50\n", "192.0.2.50"),
        ("::ffff:192.0.2.50", "192.0.2.50"),
        ("[2001:DB8:0::50]", "2001:db8::50"),
    ] {
        assert_eq!(parse(typed).unwrap().to_string(), expected);
    }
}

#[test]
fn bad_requests_are_refused_with_their_cause() {
    let mut world = World::serving();
    let before = world.0.ingress().cloned();
    let webhook = Some(["webhook", "", "http://a.test/"]);
    for (address, provider, cause) in [
        ("192.0.2.51/24", None, "omit the prefix length"),
        ("example.com", None, "is not an IP address"),
        ("127.0.0.2", None, "loopback"),
        ("fe80::1", None, "link-local"),
        ("255.255.255.255", None, "reserved"),
        ("192.0.2.2", None, "is an address of node"),
        (ADDRESS, webhook, "remove it first"),
        ("192.0.2.51", Some(["aws", "", ""]), "unknown provider"),
        ("192.0.2.51", Some(["webhook", "", ""]), "needs --url"),
        ("192.0.2.51", Some(["hetzner-cloud", "", ""]), "--credentials"),
        ("192.0.2.51", Some(["hetzner-cloud", "x", ""]), "does not exist"),
    ] {
        let error = world.add(address, provider).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    world.add(ADDRESS, None).unwrap();
    assert_eq!(world.0.ingress().cloned(), before);
    (51..=65).for_each(|last| world.add(&format!("192.0.2.{last}"), None).unwrap());
    let error = world.add("192.0.2.66", None).unwrap_err().to_string();
    assert!(error.contains("can have 16"), "{error}");
}

#[test]
fn nothing_about_addresses_is_stored_below_their_level() {
    let mut world = World::at_level(FLOATING_ADDRESSES - 1);
    let error = world.add(ADDRESS, None).unwrap_err().to_string();
    assert!(error.contains("needs feature level 4"), "{error}");
    assert!(world.0.proxies().iter().all(|p| p.addresses.is_empty()));
}

#[test]
fn a_token_is_reserved_for_the_managers_while_an_address_uses_it() {
    let mut world = World::new();
    world.create(Secret {
        id: SecretId::MIN,
        meta: <_>::default(),
        spec: SecretSpec {
            annotations: Annotations::named("token"),
            data: SecretBytes::new(b"t0ken\n".to_vec()),
            ..<_>::default()
        },
        internal: false,
    });
    let provider = Some(["Hetzner-Cloud", "token", ""]);
    world.add(ADDRESS, provider).unwrap();
    assert!(world.0.secrets().get(SecretId::MIN).unwrap().internal);
    let remove_secret =
        |draft: &mut Draft| crate::secret::remove(draft, &SecretId::MIN.to_string());
    let error = world.edit(remove_secret).unwrap_err().to_string();
    assert!(error.contains("floating address 192.0.2.50"), "{error}");
    world.edit(|draft| remove(draft, ADDRESS)).unwrap();
    world.edit(remove_secret).unwrap();
}

#[test]
fn the_status_and_the_prediction_follow_the_loss_of_nodes() {
    let mut world = World::serving();
    assert_eq!(world.status().problem, "");
    let predict = |world: &World, has_leader| {
        let mut draft = Draft::new(&world.0, NOW);
        let mut node = Node::clone(world.0.nodes().get(id(1)).unwrap());
        node.status.state = NodeState::Down;
        crud::run(&mut draft, Action::Update(node.into())).unwrap();
        let impact = status::impacts(draft.state(), id(1), has_leader).remove(0);
        impact.successor + &impact.reason
    };
    assert_eq!(predict(&world, true), world.0.node_name(id(2)));
    assert_eq!(predict(&world, false), "the cluster has no quorum");
    world.lose(2);
    world.lose(3);
    assert!(world.status().problem.starts_with("only node"));
    assert_eq!(predict(&world, true), "no other node can hold it");
    world.lose(1);
    assert_eq!(world.status().state, "unavailable");
}

#[test]
fn a_restore_pauses_an_address_and_adding_it_again_repeats_the_checks() {
    let mut world = World::serving();
    let manager = crate::recovery::first_manager(id(9), &[], <_>::default());
    world.0 = crate::recovery::restored(&world.0, manager, None, NOW).unwrap();
    world.report(2, AddressState::Standby);
    world.lose(1);
    assert_eq!(world.status().state, "paused");
    world.add(ADDRESS, None).unwrap();
    assert_eq!(world.status().state, "probing");
    world.report(2, AddressState::Own);
    assert_eq!(world.status().state, "paused");
    assert!(world.status().reason.contains("is an address of node"));
    world.report(3, AddressState::Holding);
    assert_eq!(world.status().state, "active");
}

#[test]
fn a_host_is_protected_by_an_address_by_managed_records_or_by_a_load_balancer() {
    assert_eq!(status::unprotected_hosts(&World::serving().0), [""; 0]);
    let edited = |edit: &dyn Fn(&mut Ingress)| {
        let mut world = World::new();
        let mut ingress = Ingress::clone(world.0.ingress().unwrap());
        edit(&mut ingress);
        world.edit(|draft| store(draft, ingress)).unwrap();
        world
    };
    assert_eq!(status::unprotected_hosts(&World::new().0), ["a.example.com"]);
    let world = edited(&|ingress| ingress.settings.trusted_proxies = vec!["10.0.0.1".into()]);
    assert_eq!(status::unprotected_hosts(&world.0), [""; 0]);

    let name = ManagedName { addresses: [[192, 0, 2, 1].into()].into(), ..<_>::default() };
    let mut world = edited(&|ingress| ingress.dns_zones = vec![zone_with(name.clone())]);
    let first = Node::clone(world.0.nodes().get(id(1)).unwrap());
    assert_eq!(status::unprotected_hosts(&world.0), [""; 0]);
    assert!(status::can_leave_records(&world.0, &first));
    world.lose(2);
    world.lose(3);
    assert_eq!(status::unprotected_hosts(&world.0), ["a.example.com"]);
    assert!(!status::can_leave_records(&world.0, &first));
}

#[test]
fn an_invalid_public_address_is_refused_unless_the_node_had_it() {
    let with = |text: &str| {
        let mut spec = NodeSpec::default();
        let labels = &mut spec.annotations.labels;
        labels.insert(PUBLIC_ADDRESS_LABEL.to_owned(), text.to_owned());
        spec
    };
    check_label(&with("192.0.2.1, 2001:db8::1"), &with("")).unwrap();
    check_label(&with("a.test"), &with("a.test")).unwrap();
    let error = check_label(&with("192.0.2.1,a.test"), &with("")).unwrap_err();
    assert!(error.to_string().contains("\"a.test\" is not an IP address"));
}
