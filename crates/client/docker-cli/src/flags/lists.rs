//! Flags that may be repeated. `service create` has `--env`; `service update` has `--env-add` and
//! `--env-rm`. One table describes both.

use std::collections::BTreeMap;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

/// A list or map in a spec that repeatable flags modify.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum List {
    /// Environment variables.
    Env,
    /// Labels of the service.
    Label,
    /// Labels of the containers.
    ContainerLabel,
    /// Mounts.
    Mount,
    /// Published ports.
    Publish,
    /// Placement constraints.
    Constraint,
    /// Affinities.
    Affinity,
    /// Services to wait for.
    DependsOn,
    /// Routes of the ingress.
    Route,
    /// Placement preferences.
    Preference,
    /// Reserved generic resources.
    Generic,
    /// Secrets.
    Secret,
    /// Configs.
    Config,
    /// Networks.
    Network,
    /// Lines of the hosts file.
    Host,
    /// Name servers.
    Dns,
    /// Options of the resolver.
    DnsOption,
    /// Search domains.
    DnsSearch,
    /// Supplementary groups.
    Group,
    /// Capabilities added.
    CapAdd,
    /// Capabilities dropped.
    CapDrop,
    /// Kernel parameters.
    Sysctl,
    /// Ulimits.
    Ulimit,
    /// Devices.
    Device,
    /// Rules of the device cgroup.
    DeviceRule,
    /// Security options.
    Security,
}

/// How a list appears on the command line.
struct Flag {
    list: List,
    name: &'static str,
    short: Option<char>,
    value: &'static str,
    /// The value name of the `-rm` flag; `None` if `create` and `update` share a single flag.
    removed: Option<&'static str>,
    what: &'static str,
}

const fn flag(
    list: List,
    name: &'static str,
    value: &'static str,
    removed: &'static str,
    what: &'static str,
) -> Flag {
    Flag { list, name, short: None, value, removed: Some(removed), what }
}

const fn short(letter: char, flag: Flag) -> Flag {
    Flag { short: Some(letter), ..flag }
}

const fn without_rm_flag(flag: Flag) -> Flag {
    Flag { removed: None, ..flag }
}

const FLAGS: [Flag; 26] = [
    short('e', flag(List::Env, "env", "NAME=VALUE", "NAME", "environment variable")),
    short('l', flag(List::Label, "label", "KEY=VALUE", "KEY", "label of the service")),
    flag(List::ContainerLabel, "container-label", "KEY=VALUE", "KEY", "label of the containers"),
    flag(List::Mount, "mount", "MOUNT", "TARGET", "mount, such as type=bind,source=/a,target=/b"),
    short(
        'p',
        flag(
            List::Publish,
            "publish",
            "PORT",
            "TARGET-PORT",
            "published port, such as 8080:80 or target=80,mode=host",
        ),
    ),
    flag(
        List::Route,
        "route",
        "HOST[/PATH]:PORT",
        "HOST[/PATH]",
        "HTTPS route, such as shop.example.com:8000 or host=…,path=…,port=…",
    ),
    flag(
        List::Constraint,
        "constraint",
        "CONSTRAINT",
        "CONSTRAINT",
        "placement constraint, such as node.role==worker",
    ),
    flag(
        List::Affinity,
        "affinity",
        "AFFINITY",
        "AFFINITY",
        "affinity, such as service==db, image!=~batch or task!=web.1 (with ~: if possible)",
    ),
    flag(
        List::DependsOn,
        "depends-on",
        "SERVICE[:CONDITION]",
        "SERVICE",
        "service that must be healthy (or started, or completed) before this one starts",
    ),
    flag(
        List::Preference,
        "placement-pref",
        "PREF",
        "PREF",
        "placement preference, such as spread=node.labels.zone",
    ),
    flag(List::Generic, "generic-resource", "KIND=VALUE", "KIND", "generic resource to reserve"),
    flag(List::Secret, "secret", "SECRET", "SECRET", "secret, by name or source=…,target=…"),
    flag(List::Config, "config", "CONFIG", "CONFIG", "config, by name or source=…,target=…"),
    flag(List::Network, "network", "NETWORK", "NETWORK", "network, by name or name=…,alias=…"),
    flag(List::Host, "host", "NAME:ADDRESS", "NAME:ADDRESS", "/etc/hosts entry"),
    flag(List::Dns, "dns", "ADDRESS", "ADDRESS", "DNS server"),
    flag(List::DnsOption, "dns-option", "OPTION", "OPTION", "option of the resolver"),
    flag(List::DnsSearch, "dns-search", "DOMAIN", "DOMAIN", "search domain"),
    flag(List::Group, "group", "GROUP", "GROUP", "supplementary group"),
    without_rm_flag(flag(List::CapAdd, "cap-add", "CAPABILITY", "", "Linux capability to add")),
    without_rm_flag(flag(List::CapDrop, "cap-drop", "CAPABILITY", "", "Linux capability to drop")),
    flag(List::Sysctl, "sysctl", "KEY=VALUE", "KEY", "kernel parameter"),
    flag(List::Ulimit, "ulimit", "NAME=SOFT:HARD", "NAME", "ulimit"),
    flag(
        List::Device,
        "device",
        "DEVICE",
        "TARGET",
        "device, as /PATH[:/PATH][:rwm] or a CDI name (nodes need --allow devices)",
    ),
    flag(
        List::DeviceRule,
        "device-cgroup-rule",
        "RULE",
        "RULE",
        "device cgroup rule, such as \"c 189:* rwm\" (nodes need --allow devices)",
    ),
    flag(
        List::Security,
        "security-opt",
        "OPTION",
        "OPTION",
        "security option, such as no-new-privileges (for most, nodes need --allow unconfined)",
    ),
];

/// The items to add to and remove from each list.
#[derive(Debug, Clone, Default)]
pub struct Edits {
    add: BTreeMap<List, Vec<String>>,
    remove: BTreeMap<List, Vec<String>>,
    update: bool,
}

impl Edits {
    /// Values to add.
    pub fn added(&self, list: List) -> &[String] {
        self.add.get(&list).map_or(&[], Vec::as_slice)
    }

    /// Returns the keys of the items to remove.
    pub fn removed(&self, list: List) -> &[String] {
        self.remove.get(&list).map_or(&[], Vec::as_slice)
    }

    /// Inserts values from another source before those of the list's own flag.
    pub fn prepend(&mut self, list: List, values: Vec<String>) {
        self.add.entry(list).or_default().splice(0..0, values);
    }

    /// Adds a value after the others.
    pub fn push(&mut self, list: List, value: String) {
        self.add.entry(list).or_default().push(value);
    }

    /// Returns the name of the flag that adds to a list, such as `env` or `env-add`.
    pub fn flag(&self, list: List) -> String {
        let flag = FLAGS.iter().find(|f| f.list == list);
        let name = flag.map_or("", |f| f.name);
        match flag.and_then(|f| f.removed) {
            Some(_) if self.update => format!("{name}-add"),
            _ => name.to_owned(),
        }
    }

    fn read(&mut self, matches: &ArgMatches) {
        let get = |name: &str| -> Vec<String> {
            let values = matches.get_many::<String>(name);
            values.map(|v| v.cloned().collect()).unwrap_or_default()
        };
        for flag in &FLAGS {
            let name = self.flag(flag.list);
            self.add.insert(flag.list, get(&name));
            if self.update && flag.removed.is_some() {
                self.remove.insert(flag.list, get(&format!("{}-rm", flag.name)));
            }
        }
    }
}

fn repeated(name: String, value: &'static str, help: String) -> Arg {
    Arg::new(name.clone()).long(name).value_name(value).help(help).action(ArgAction::Append)
}

fn capitalize(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|c| c.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

/// The lists of a command: of `service create`, or of `service update`.
#[derive(Debug, Clone)]
pub struct Lists<const UPDATE: bool>(pub Edits);

/// The lists of `service create`.
pub type CreateLists = Lists<false>;

/// The lists of `service update`.
pub type UpdateLists = Lists<true>;

impl<const UPDATE: bool> Default for Lists<UPDATE> {
    fn default() -> Self {
        Self(Edits { update: UPDATE, ..Edits::default() })
    }
}

impl<const UPDATE: bool> FromArgMatches for Lists<UPDATE> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut lists = Self::default();
        lists.update_from_arg_matches(matches)?;
        Ok(lists)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.read(matches);
        Ok(())
    }
}

impl Args for CreateLists {
    fn augment_args(command: Command) -> Command {
        let args = FLAGS.iter().map(|flag| {
            let arg = repeated(flag.name.to_owned(), flag.value, capitalize(flag.what));
            if let Some(letter) = flag.short { arg.short(letter) } else { arg }
        });
        command.next_help_heading("Lists (flags may be repeated)").args(args)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl Args for UpdateLists {
    fn augment_args(command: Command) -> Command {
        let mut args = Vec::new();
        for Flag { name, value, removed, what, .. } in &FLAGS {
            let Some(removed) = removed else {
                args.push(repeated((*name).to_owned(), value, capitalize(what)));
                continue;
            };
            let help = format!("Add or replace: {what}");
            args.push(repeated(format!("{name}-add"), value, help));
            args.push(repeated(format!("{name}-rm"), removed, format!("Remove: {what}")));
        }
        command.next_help_heading("Lists (flags may be repeated)").args(args)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
