//! Names the flags or compose keys that set the fields of a validation error. The cluster reports
//! field paths, which users do not type.

/// How the user has described a service.
#[derive(Debug, Clone, Copy)]
pub enum Source {
    /// With the flags of `service create` or `service update`.
    Flags,
    /// With a compose file.
    ComposeKeys,
}

/// A field path, its flag and its compose key. An empty name is not reported.
const FIELDS: [(&str, &str, &str); 19] = [
    ("annotations.name:", "--name", ""),
    ("mode.replicated.replicas:", "--replicas", ""),
    ("task.placement.constraints", "--constraint", ""),
    ("task.placement.preferences", "--placement-pref", ""),
    ("task.container.command", "", "entrypoint"),
    ("task.container.args", "", "command"),
    ("task.container.env", "--env", "environment"),
    ("task.container.groups", "", "group_add"),
    ("task.container.hosts", "", "extra_hosts"),
    ("task.container.mounts", "--mount", "volumes"),
    ("task.container.capability_add", "", "cap_add"),
    ("task.container.capability_drop", "", "cap_drop"),
    ("task.log_driver", "", "logging"),
    ("task.networks", "--network", ""),
    ("task.restart", "", "deploy.restart_policy"),
    ("endpoint.ports", "--publish", ""),
    ("options.job_deadline", "", "deploy.x-job-deadline"),
    ("options.schedule", "", "deploy.x-schedule"),
    ("options.schedule.cron", "--schedule", ""),
];

impl Source {
    /// Returns a validation error with the names of what set its fields, before any hint.
    pub fn explain(self, refusal: &str) -> String {
        let named = FIELDS.iter().filter(|(path, ..)| refusal.contains(path));
        let names = named.map(|(_, flag, key)| match self {
            Self::Flags => *flag,
            Self::ComposeKeys => *key,
        });
        let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
        if names.is_empty() {
            return refusal.to_owned();
        }

        let mut refusal = types::Refusal::from_message(refusal);
        refusal.cause = format!("{} (set by {})", refusal.cause, names.join(", "));
        refusal.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_its_sources_before_its_hint() {
        let cause = "service a: task.container.env[0]: no; options.schedule.cron: no";
        for (source, names) in [
            (Source::Flags, "--env, --schedule"),
            (Source::ComposeKeys, "environment, deploy.x-schedule"),
        ] {
            let expected = format!("{cause} (set by {names})\nhint: b");
            assert_eq!(source.explain(&format!("{cause}\nhint: b")), expected);
            assert_eq!(source.explain("port 80 is in use"), "port 80 is in use");
        }
    }
}
