//! Adds the objects of single features to a [`World`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use types::access::{Owned, Quota, Stack};
use types::copies::PreviewGrant;
use types::generation::ReportedGenerations;
use types::id::{ReleaseId, StackId};
use types::image::{Blob, ImageKind, Manifest, Sha256};
use types::ingress::{Ingress, IngressSettings, Proxy};
use types::node::Platform;
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::release::{Member, MemberAction, MemberState, Origin, Policy, Release, ReleaseState};
use types::replication::NodeReport;
use types::{
    Annotations, Claim, ClaimId, Config, ConfigId, ConfigSpec, ImageId, IngressId, Inventory, Meta,
    Network, NetworkId, NetworkSpec, Operation, OperationId, Secret, SecretBytes, SecretId,
    SecretSpec, ServiceId, ServiceSpec, StoredImage, Target, Timestamp,
};

use crate::specs::annotations;
use crate::{World, node_id};

/// Volumes.
impl World {
    /// Records that a node has the data of a volume.
    pub fn add_claim(&mut self, volume: &str, slot: u64, node: u128) {
        let id = ClaimId::random(&mut self.entropy);
        self.create(Claim { created: true, ..Claim::new(id, volume, slot, node_id(node)) });
    }

    /// Returns the first claim of a volume.
    #[track_caller]
    pub fn claim(&self, volume: &str) -> Arc<Claim> {
        self.state.claims_of(volume).next().expect("the volume has a claim").clone()
    }

    /// Edits what a node has reported about its volumes, which at first is nothing.
    pub fn edit_inventory(&mut self, node: u128, edit: impl FnOnce(&mut Inventory)) {
        if let Some(inventory) = self.state.inventories().get(node_id(node)).cloned() {
            return self.edit(&inventory, edit);
        }

        let mut inventory = Inventory {
            id: node_id(node),
            meta: Meta::default(),
            local: BTreeSet::new(),
            shared: BTreeSet::new(),
            empty: BTreeSet::new(),
            unnamed: BTreeSet::new(),
            network_mounts: BTreeSet::new(),
            paths: std::collections::BTreeMap::new(),
            is_disk_full: false,
            generations: ReportedGenerations { epoch: self.state.epoch(), ..Default::default() },
            replication: NodeReport::default(),
        };
        edit(&mut inventory);
        self.create(inventory);
    }

    /// Creates the backup target `offsite`, with a backup each night and no checks.
    pub fn add_target(&mut self, edit: impl FnOnce(&mut Target)) {
        let mut target = crate::backup_target();
        edit(&mut target);
        self.create(target);
    }

    /// Starts an operation on a node's copy of a volume.
    pub fn add_operation(
        &mut self,
        volume: &str,
        slot: u64,
        node: u128,
        work: OperationKind,
    ) -> Arc<Operation> {
        let id = OperationId::random(&mut self.entropy);
        self.create(Operation {
            id,
            meta: Meta::default(),
            volume: volume.to_owned(),
            slot,
            node: node_id(node),
            target: "offsite".to_owned(),
            work,
            phase: Phase::Running,
            outcome: OperationOutcome::default(),
        });
        self.state.operations().get(id).expect("it was created").clone()
    }
}

/// Stacks, and what they can own. A name like `shop_key` gets the label of stack `shop`.
impl World {
    /// Returns the record of a stack that has deployers.
    #[track_caller]
    pub fn stack(&self, name: &str) -> Arc<Stack> {
        self.state.stack(name).expect("the stack has a record").clone()
    }

    /// Edits the record of a stack. The first edit creates it, as the first deployer does.
    pub fn edit_stack(&mut self, name: &str, edit: impl FnOnce(&mut Stack)) {
        if let Some(stack) = self.state.stack(name).cloned() {
            return self.edit(&stack, edit);
        }

        let mut stack = Stack {
            id: StackId::random(&mut self.entropy),
            meta: Meta::default(),
            annotations: Annotations::named(name),
            hosts: BTreeSet::new(),
            ports: BTreeSet::new(),
            logins: BTreeSet::new(),
            quota: Quota::default(),
            owned: Owned::default(),
            previews: PreviewGrant::default(),
            copy: None,
            backup_changes: types::backup::SettingsChanges::default(),
        };
        edit(&mut stack);
        self.create(stack);
    }

    /// Stores a spec, and gives its service to a stack.
    pub fn deploy_in(&mut self, stack: &str, spec: ServiceSpec) -> ServiceId {
        let id = self.deploy(spec);
        self.edit_stack(stack, |stack| stack.owned.services.extend([id]));
        id
    }

    /// Creates a secret.
    pub fn add_secret(&mut self, name: &str, data: &str) -> SecretId {
        let id = SecretId::random(&mut self.entropy);
        let data = SecretBytes::new(data.as_bytes());
        let spec = SecretSpec { annotations: annotations(name), data, ..SecretSpec::default() };
        self.create(Secret { id, meta: Meta::default(), spec, internal: false });
        id
    }

    /// Creates a config.
    pub fn add_config(&mut self, name: &str, data: &str) -> ConfigId {
        let id = ConfigId::random(&mut self.entropy);
        let data = data.as_bytes().into();
        let spec = ConfigSpec { annotations: annotations(name), data, ..ConfigSpec::default() };
        self.create(Config { id, meta: Meta::default(), spec });
        id
    }

    /// Creates a network, which is an overlay network unless `edit` changes that.
    pub fn add_network(&mut self, name: &str, edit: impl FnOnce(&mut NetworkSpec)) -> NetworkId {
        let id = NetworkId::random(&mut self.entropy);
        let mut spec = NetworkSpec { annotations: annotations(name), ..NetworkSpec::default() };
        edit(&mut spec);

        let meta = Meta::default();
        self.create(Network {
            id,
            meta,
            spec,
            driver_state: None,
            ipam: None,
            pending_delete: false,
        });
        id
    }

    /// Stores an image that has been pushed under a name with a tag, such as `shop-web:1`.
    pub fn push_image(&mut self, name: &str) -> Arc<StoredImage> {
        let id = ImageId::random(&mut self.entropy);
        let digest = Sha256::from_hex(&format!("{:064x}", self.state.version()));
        let config = Blob { digest: digest.expect("it has 64 digits"), size_bytes: 1 };
        self.create(StoredImage {
            id,
            meta: Meta::default(),
            kind: ImageKind::Tagged,
            manifest: Manifest {
                name: types::image::qualified(name),
                platform: Platform::default(),
                config,
                layers: Vec::new(),
                entries: Vec::new(),
            },
            released_by: BTreeSet::new(),
            is_explicit: true,
            builds: BTreeMap::new(),
        });
        self.state.stored_images().get(id).expect("it was created").clone()
    }

    /// Stores the next release of a stack, which is deploying these specs. No service changes.
    pub fn add_release(&mut self, stack: &str, specs: &[ServiceSpec]) -> Arc<Release> {
        let to_member = |spec: &ServiceSpec| {
            let name = spec.annotations.name.clone();
            let before = self.state.services().by_name(&name).next().map(|old| old.spec.clone());
            Member {
                action: if before.is_some() { MemberAction::Update } else { MemberAction::Create },
                name,
                spec: Some(Arc::new(spec.clone())),
                before,
                state: MemberState::Waiting,
                error: String::new(),
                is_owned: true,
                keeps_failure: false,
                runs_once: false,
            }
        };
        let members = specs.iter().map(to_member).collect();

        let id = ReleaseId::random(&mut self.entropy);
        self.create(Release {
            id,
            meta: Meta::default(),
            annotations: Annotations::named(stack),
            number: self.state.releases_of(stack).first().map_or(1, |last| last.number + 1),
            user: String::new(),
            is_confined: false,
            revision: String::new(),
            commit: types::git::CommitSummary::default(),
            origin: Origin::Deploy,
            policy: Policy::default(),
            state: ReleaseState::Deploying,
            message: String::new(),
            finished_at: Timestamp::ZERO,
            members,
            consequences: Vec::new(),
            settings: None,
        });
        self.state.releases().get(id).expect("it was created").clone()
    }
}

/// The ingress.
impl World {
    /// Enables the ingress, and lets every node run a proxy. Node 1 gets the address 192.0.2.1.
    pub fn make_entry_nodes(&mut self) {
        self.edit_ingress(|_| ());

        let numbers: Vec<_> = self.state.nodes().iter().map(|node| node.id.get()).collect();
        for number in numbers {
            self.edit_node(number, |node| node.status.addr = format!("192.0.2.{number}"));
            self.add_proxy(number);
        }
    }

    /// Edits the ingress. The first edit enables it on the ports 80 and 443.
    pub fn edit_ingress(&mut self, edit: impl FnOnce(&mut Ingress)) {
        if let Some(ingress) = self.state.ingress() {
            return self.edit(&Arc::new(Ingress::clone(ingress)), edit);
        }

        let mut ingress = Ingress {
            id: IngressId::MIN,
            meta: Meta::default(),
            is_enabled: true,
            addresses: Vec::new(),
            settings: IngressSettings { http_port: 80, https_port: 443, ..Default::default() },
            account: SecretBytes::default(),
            thumbprint: String::new(),
            local_ca: String::new(),
            local_ca_key: SecretBytes::default(),
            console: None,
            dns_zones: Vec::new(),
            maintenance: BTreeMap::new(),
            former_bindings: Vec::new(),
        };
        edit(&mut ingress);
        self.create(ingress);
    }

    /// Records that a node runs a proxy.
    pub fn add_proxy(&mut self, node: u128) {
        self.create(Proxy {
            id: node_id(node),
            meta: Meta::default(),
            address: ([0; 4], 2378).into(),
            fingerprint: format!("fingerprint-{node}"),
            problems: Vec::new(),
            addresses: Vec::new(),
        });
    }
}
