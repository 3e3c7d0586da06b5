//! The next user of a stack's name gets nothing of an abandoned stack's past.

use monitoring::history::{owner_of, readable_owners};
use types::{Inventory, Node, NodeId};

use super::*;

/// A cluster whose stack `shop` has grants, with the owner of the lines that it has logged.
struct Logged {
    world: World,
    owner: String,
}

impl Logged {
    fn new() -> Self {
        let mut world = World::new();
        world.create(&ADMIN, plain("sso")).unwrap();
        let granted = world.grant("shop", |request| {
            request.add_hosts.push("shop.test".into());
            request.add_ports.push(8080);
            request.add_logins.push("sso".into());
        });
        granted.unwrap();

        let owner = owner_of(&world.state, world.service("shop_db").id, world.state.time());
        Self { world, owner }
    }

    fn remove_deployer(&mut self) {
        self.world.edit(&ADMIN, |draft, _| users::remove(draft, "shop")).unwrap();
    }

    fn add_deployer(&mut self) -> pb::StackGrants {
        let request = pb::AddUserRequest {
            name: "next".into(),
            role: "deployer".into(),
            stacks: vec!["shop".into()],
            ..Default::default()
        };
        let added = self.world.edit(&ADMIN, |draft, entropy| users::add(draft, &request, entropy));
        added.unwrap().grants.remove(0)
    }

    fn is_readable(&self) -> bool {
        readable_owners(&self.world.state, &deployer("shop")).unwrap().contains(&self.owner)
    }
}

#[test]
fn an_abandoned_stack_hands_over_neither_logs_nor_grants() {
    let mut logged = Logged::new();
    logged.remove_deployer();
    logged.world.remove_service("shop_db");

    let grants = logged.add_deployer();

    assert!(!logged.is_readable());
    assert!(grants.hosts.is_empty() && grants.ports.is_empty() && grants.logins.is_empty());
    assert!(grants.warnings.concat().contains("host shop.test, port 8080, login sso"));
}

#[test]
fn an_application_that_an_admin_deploys_under_the_name_has_its_own_logs() {
    let mut logged = Logged::new();
    logged.remove_deployer();
    logged.world.remove_service("shop_db");

    let web = logged.world.create(&ADMIN, in_shop("shop_web", "busybox")).unwrap();
    logged.add_deployer();
    assert!(!logged.is_readable());

    logged.owner = owner_of(&logged.world.state, web.id, logged.world.state.time());
    assert!(logged.is_readable());
}

#[test]
fn a_service_a_volume_or_a_deployer_keeps_the_stack_as_it_is() {
    for remainder in ["service", "volume", "deployer"] {
        let mut logged = Logged::new();
        if remainder != "service" {
            logged.world.remove_service("shop_db");
        }
        if remainder != "deployer" {
            logged.remove_deployer();
        }
        if remainder == "volume" {
            let node = Node::new(NodeId::MIN, Default::default());
            let inventory = Inventory {
                id: node.id,
                meta: Default::default(),
                local: ["shop_data".to_owned()].into(),
                shared: BTreeSet::new(),
                empty: BTreeSet::new(),
                unnamed: BTreeSet::new(),
                network_mounts: BTreeSet::new(),
                paths: std::collections::BTreeMap::new(),
                is_disk_full: false,
                generations: Default::default(),
                replication: Default::default(),
            };
            logged.world.store(Action::Create(node.into()));
            logged.world.store(Action::Create(inventory.into()));
        }

        let grants = logged.add_deployer();

        assert!(logged.is_readable(), "{remainder}");
        assert_eq!(grants.hosts, ["shop.test"], "{remainder}");
        let is_told = grants.warnings.concat().contains("also gets its logs");
        assert_eq!(is_told, remainder != "deployer", "{remainder}");
    }
}
