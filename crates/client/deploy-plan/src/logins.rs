//! Tells the leader of the login services that a file has and a deploy leaves out, so that it
//! waits for them instead of asking the user about a namesake.

use std::collections::BTreeSet;

use types::ingress::guards::AWAITED_LOGINS_LABEL;

use crate::spec::decode_declared;

/// Labels the services whose login URLs name a service of the file that will not exist.
pub(crate) fn label_awaited(stack: &mut compose::Stack, deployed: &BTreeSet<&str>) {
    let is_selected = |name: &str| stack.services.iter().any(|other| other.name == name);
    let is_absent = |name: &&String| !is_selected(name) && !deployed.contains(name.as_str());

    let prefix = format!("{}_", stack.name);
    let absent = stack.declared.iter().filter(is_absent);
    let names: BTreeSet<_> =
        absent.filter_map(|name| name.strip_prefix(&prefix)).map(str::to_lowercase).collect();

    for service in &mut stack.services {
        // The check of the plan reports an invalid spec.
        let Ok(spec) = decode_declared(&service.spec) else { continue };

        let hosts = ingress_rules::auth_service::defined_hosts(&spec);
        let awaited: Vec<_> = hosts.intersection(&names).map(String::as_str).collect();
        if !awaited.is_empty() {
            let labels = &mut service.spec.annotations.get_or_insert_default().labels;
            labels.insert(AWAITED_LOGINS_LABEL.to_owned(), awaited.join(","));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::stack_of;

    /// Returns the label of a site that asks a host, in a deploy that leaves `auth` out.
    fn label(host: &str, deployed: &[&str]) -> Option<String> {
        let file = format!(
            "name: wiki
services:
  web: {{image: a, x-routes: ['a.test:80,forward-auth=http://{host}/']}}
  auth: {{image: a, profiles: [later]}}
"
        );
        let mut stack = stack_of(&file);

        label_awaited(&mut stack, &deployed.iter().copied().collect());
        let labels = &stack.services[0].spec.annotations.as_ref().unwrap().labels;
        labels.get(AWAITED_LOGINS_LABEL).cloned()
    }

    #[test]
    fn only_a_service_of_the_file_that_is_not_deployed_is_awaited() {
        assert_eq!(label("auth", &[]).as_deref(), Some("auth"));
        assert_eq!(label("auth", &["wiki_auth"]), None);
        assert_eq!(label("other", &[]), None);
    }
}
