//! Classifies every field of networks, secrets and configs for deployers, like `privileges::spec`.

use privileges::spec::labels;
use privileges::verdict::{Verdict, admin_only};
use types::access::Stack;
use types::network::{ENCRYPTED_OPTION, IpamOptions, MTU_OPTION, OVERLAY};
use types::{ConfigSpec, Driver, NetworkSpec, SecretSpec};

/// The options of the overlay driver that concern only the network itself.
const NETWORK_OPTIONS: [&str; 2] = [MTU_OPTION, ENCRYPTED_OPTION];

pub(super) fn network(stack: &Stack, spec: &NetworkSpec) -> Verdict {
    let NetworkSpec {
        annotations,
        driver,
        ipam,
        ingress,
        config_from,
        ipv6_enabled: _,
        internal: _,
        attachable: _,
    } = spec;

    labels(&annotations.labels, stack, |_| false)?;
    admin_only(*ingress, "the routing mesh's network")?;
    admin_only(config_from.is_some(), "the configuration of a node's network")?;

    if let Some(Driver { name, options }) = driver {
        admin_only(
            !["", OVERLAY].contains(&name.as_str()),
            &format!("the network driver {name:?}"),
        )?;
        for key in options.keys() {
            let is_known = NETWORK_OPTIONS.contains(&key.as_str());
            admin_only(!is_known, &format!("the network option {key:?}"))?;
        }
    }

    let Some(IpamOptions { driver, configs }) = ipam else {
        return Ok(());
    };
    let is_default = |driver: &Driver| {
        ["", "default"].contains(&driver.name.as_str()) && driver.options.is_empty()
    };
    admin_only(!driver.iter().all(is_default), "an IPAM driver")?;
    // A node may add a route for the subnet, which could shadow one of the node's own networks.
    admin_only(!configs.is_empty(), "a fixed subnet")
}

// A template reads only the secrets and configs of its task, which belong to the same stack.

pub(super) fn secret(stack: &Stack, spec: &SecretSpec) -> Verdict {
    let SecretSpec { annotations, driver, data: _, templating: _ } = spec;
    admin_only(driver.is_some(), "a secret driver")?;
    labels(&annotations.labels, stack, |_| false)
}

pub(super) fn config(stack: &Stack, spec: &ConfigSpec) -> Verdict {
    let ConfigSpec { annotations, data: _, templating: _ } = spec;
    labels(&annotations.labels, stack, |_| false)
}
