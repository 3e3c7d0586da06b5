//! Tells the leader of the login services that a file has and a deploy leaves out, so that it
//! binds no namesake in their place.

use types::ingress::guards::AWAITED_LOGINS_LABEL;

use crate::plan::{Plan, decode_declared};

impl Plan {
    /// Labels the services whose login URLs name a service of the file that will not exist.
    pub(crate) fn label_awaited_logins(&mut self) {
        let stack = &self.stack;
        let is_selected = |name: &String| stack.services.iter().any(|other| other.name == *name);
        let absent: Vec<_> = (stack.declared.iter())
            .filter(|name| !is_selected(name) && !self.services.contains_key(*name))
            .filter_map(|name| {
                Some(name.strip_prefix(&stack.name)?.strip_prefix('_')?.to_lowercase())
            })
            .collect();

        for service in &mut self.stack.services {
            // The check of the plan reports an invalid spec.
            let Ok(spec) = decode_declared(&service.spec) else { continue };

            let hosts = ingress_rules::auth_service::defined_hosts(&spec).into_iter();
            // A host may name the network too, as in `auth.proxy`.
            let names = hosts.map(|host| host.split('.').next().unwrap_or_default().to_owned());
            let awaited: Vec<_> = names.filter(|name| absent.contains(name)).collect();
            if !awaited.is_empty() {
                let labels = &mut service.spec.annotations.get_or_insert_default().labels;
                labels.insert(AWAITED_LOGINS_LABEL.to_owned(), awaited.join(","));
            }
        }
    }
}
