//! Tells the leader of the login services that a file has and a deploy leaves out, so that it
//! binds no namesake in their place.

use std::collections::BTreeSet;

use types::ingress::guards::{AWAITED_ALIASES_LABEL, AWAITED_LOGINS_LABEL};

use crate::plan::{Plan, decode_declared};

impl Plan {
    /// Labels the services whose login URLs name a service of the file that will not exist.
    pub(crate) fn label_awaited_logins(&mut self) {
        let deployed = self.services.keys().map(String::as_str).collect();
        label_awaited(&mut self.stack, &deployed);
    }
}

fn label_awaited(stack: &mut compose::Stack, deployed: &BTreeSet<&str>) {
    let is_selected = |name: &str| stack.services.iter().any(|other| other.name == name);
    let is_absent = |name: &&String| !is_selected(name) && !deployed.contains(name.as_str());

    let prefix = format!("{}_", stack.name);
    let mut names = BTreeSet::new();
    let mut aliases = BTreeSet::new();
    for absent in stack.declared.iter().filter(is_absent) {
        names.extend(absent.strip_prefix(&prefix).map(str::to_lowercase));
        aliases.extend(stack.aliases.get(absent).into_iter().flatten().map(|a| a.to_lowercase()));
    }

    for service in &mut stack.services {
        // The check of the plan reports an invalid spec.
        let Ok(spec) = decode_declared(&service.spec) else { continue };

        // A host may name the network too, as in `auth.proxy`.
        let hosts = ingress_rules::auth_service::defined_hosts(&spec);
        let asked: BTreeSet<_> =
            hosts.iter().filter_map(|host| host.split('.').next()).map(str::to_owned).collect();

        for (label, absent) in [(AWAITED_LOGINS_LABEL, &names), (AWAITED_ALIASES_LABEL, &aliases)] {
            let awaited: Vec<_> = asked.intersection(absent).map(String::as_str).collect();
            if !awaited.is_empty() {
                let labels = &mut service.spec.annotations.get_or_insert_default().labels;
                labels.insert(label.to_owned(), awaited.join(","));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use compose::{Host, Options, Project, Stack};

    use super::*;

    /// Returns both labels of a site that asks a host, in a deploy that leaves `auth` out.
    fn labels(host: &str, deployed: &[&str]) -> [String; 2] {
        let file = format!(
            "name: wiki
services:
  web: {{image: a, x-routes: ['a.test:80,forward-auth=http://{host}/']}}
  auth:
    image: a
    profiles: [later]
    container_name: gate
    networks: {{default: {{aliases: [SSO]}}}}
"
        );
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("compose.yaml"), file).unwrap();
        let machine = Host::new(dir.path(), []);
        let project = Project::load(&machine, &Options::default()).unwrap();
        let mut stack = Stack::of(&project, &machine).unwrap();

        label_awaited(&mut stack, &deployed.iter().copied().collect());
        let labels = &stack.services[0].spec.annotations.as_ref().unwrap().labels;
        [AWAITED_LOGINS_LABEL, AWAITED_ALIASES_LABEL]
            .map(|label| labels.get(label).cloned().unwrap_or_default())
    }

    #[test]
    fn a_service_that_is_left_out_is_awaited_under_each_of_its_names() {
        assert_eq!(labels("auth", &[]), ["auth", ""]);
        assert_eq!(labels("auth.proxy", &[]), ["auth", ""]);
        assert_eq!(labels("sso", &[]), ["", "sso"]);
        assert_eq!(labels("gate.proxy", &[]), ["", "gate"]);
    }

    #[test]
    fn neither_a_deployed_service_nor_one_of_another_file_is_awaited() {
        for host in ["auth", "sso"] {
            assert_eq!(labels(host, &["wiki_auth"]), ["", ""]);
        }
        assert_eq!(labels("other", &[]), ["", ""]);
    }
}
