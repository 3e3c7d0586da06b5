//! Requests, reports and the status of floating addresses.

use test_state::specs::{self, EditSpec};
use test_state::{World, node_id as id};
use types::ingress::address::AddressState;
use types::ingress::dns::{ManagedName, Zone};
use types::{Annotations, NodeState, Secret, SecretBytes, SecretId, SecretSpec};

use super::*;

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

/// A cluster whose leader reconciles its floating addresses with every edit.
struct Addresses {
    world: World,
}

test_state::extends_world!(Addresses);

impl Addresses {
    /// Three entry nodes with a route.
    fn new() -> Self {
        let mut world = World::at_level(types::level::NEWEST, 3);
        world.make_entry_nodes();
        world.deploy(specs::service("web").with_route("a.example.com:80"));

        let mut addresses = Self { world };
        (1..=3).for_each(|node| addresses.report(node, AddressState::Standby));
        addresses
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
        let now = self.now;
        self.write(|draft| {
            edit(draft)?;
            reconcile(draft, now)?;
            Ok(())
        })
    }

    fn lose(&mut self, node: u128) {
        self.mark_node(node, NodeState::Down);
        self.edit(|_| Ok(())).unwrap();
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
        let now = self.now;
        self.edit(|draft| add(draft, request.try_into()?, now))
    }

    fn report(&mut self, node: u128, state: AddressState) {
        let rows = &self.state.ingress().unwrap().addresses;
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
        status::list(&self.state).remove(0)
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
    let mut world = Addresses::serving();
    let before = world.state.ingress().cloned();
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
    assert_eq!(world.state.ingress().cloned(), before);
    (51..=65).for_each(|last| world.add(&format!("192.0.2.{last}"), None).unwrap());
    let error = world.add("192.0.2.66", None).unwrap_err().to_string();
    assert!(error.contains("can have 16"), "{error}");
}

#[test]
fn a_token_is_reserved_for_the_managers_while_an_address_uses_it() {
    let mut world = Addresses::new();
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
    assert!(world.state.secrets().get(SecretId::MIN).unwrap().internal);
    let remove_secret =
        |draft: &mut Draft| crate::secret::remove(draft, &SecretId::MIN.to_string());
    let error = world.edit(remove_secret).unwrap_err().to_string();
    assert!(error.contains("floating address 192.0.2.50"), "{error}");
    world.edit(|draft| remove(draft, ADDRESS)).unwrap();
    world.edit(remove_secret).unwrap();
}

#[test]
fn the_status_and_the_prediction_follow_the_loss_of_nodes() {
    let mut world = Addresses::serving();
    assert_eq!(world.status().problem, "");
    let predict = |world: &Addresses, has_leader| {
        let mut draft = Draft::new(&world.state, world.now);
        let mut node = Node::clone(world.state.nodes().get(id(1)).unwrap());
        node.status.state = NodeState::Down;
        crud::run(&mut draft, Action::Update(node.into())).unwrap();
        let impact = status::impacts(draft.state(), id(1), has_leader).remove(0);
        impact.successor + &impact.reason
    };
    assert_eq!(predict(&world, true), world.state.node_name(id(2)));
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
    let mut world = Addresses::serving();
    let manager = crate::recovery::first_manager(id(9), &[], <_>::default());
    world.state = crate::recovery::restored(&world.state, manager, None, world.now).unwrap();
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
    assert_eq!(status::unprotected_hosts(&Addresses::serving().state), [""; 0]);
    let edited = |edit: &dyn Fn(&mut Ingress)| {
        let mut world = Addresses::new();
        let mut ingress = Ingress::clone(world.state.ingress().unwrap());
        edit(&mut ingress);
        world.edit(|draft| store(draft, ingress)).unwrap();
        world
    };
    assert_eq!(status::unprotected_hosts(&Addresses::new().state), ["a.example.com"]);
    let world = edited(&|ingress| ingress.settings.trusted_proxies = vec!["10.0.0.1".into()]);
    assert_eq!(status::unprotected_hosts(&world.state), [""; 0]);

    let name = ManagedName { addresses: [[192, 0, 2, 1].into()].into(), ..<_>::default() };
    let mut world = edited(&|ingress| ingress.dns_zones = vec![zone_with(name.clone())]);
    let first = Node::clone(world.state.nodes().get(id(1)).unwrap());
    assert_eq!(status::unprotected_hosts(&world.state), [""; 0]);
    assert!(status::can_leave_records(&world.state, &first));
    world.lose(2);
    world.lose(3);
    assert_eq!(status::unprotected_hosts(&world.state), ["a.example.com"]);
    assert!(!status::can_leave_records(&world.state, &first));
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
