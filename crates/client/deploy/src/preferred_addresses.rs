//! Keeps the [preferred addresses](types::static_address) of a stack file from earlier managers.
//! They would replace the tasks without applying the address, and refuse it from a deployer.

use manager_client::out;
use types::level::STATIC_ADDRESSES;
use types::static_address::PREFERRED_OPTION;

use crate::plan::Plan;

impl Plan {
    /// Returns whether a service prefers an address.
    pub(crate) fn prefers_addresses(&self) -> bool {
        let tasks = self.stack.services.iter().flat_map(|service| &service.spec.task);
        let mut networks = tasks.flat_map(|task| &task.networks);
        networks.any(|network| network.driver_attachment_opts.contains_key(PREFERRED_OPTION))
    }

    /// Removes the preferred addresses with a warning, if the feature level is too low for them.
    pub(crate) fn drop_unsupported_addresses(&mut self) {
        if self.level >= STATIC_ADDRESSES {
            return;
        }

        for service in &mut self.stack.services {
            for network in service.spec.task.iter_mut().flat_map(|task| &mut task.networks) {
                if let Some(address) = network.driver_attachment_opts.remove(PREFERRED_OPTION) {
                    out::note(&format!(
                        "warning: service {} cannot choose address {address:?} below feature \
                         level {STATIC_ADDRESSES}",
                        service.name
                    ));
                }
            }
        }
    }
}
