//! The commands `up`, `deploy` and `run` of a script.
//!
//! | Flag | Meaning |
//! |---|---|
//! | `--accept`, `--prune`, `--force`, `--login`, `--no-deps` | as in `swarmctl` |
//! | `--pull=WHEN`, `--name=NAME` | likewise |
//! | `--dry-run` | only plans |
//! | `--check` | only checks, as before a build |
//! | `--offline` | plans without the cluster |
//! | `--hold` | keeps the plan for the command `resume` |
//! | `--git` | deploys for a Git source |
//! | `--files` | sends edited files |
//! | `--unbuilt=IMAGE` | has yet to build an image |
//! | `--take-over` | replaces the facts `container SERVICE` and `directory VOLUME` |

use compose::{Dialect, Host, Project, Pull, Stack};
use types::one_off::OneOff;

use super::world::World;
use crate::spec::service_name;
use crate::{
    Cluster, Facts, Method, NoCluster, Notes, OldContainer, OnHarm, OneOffOptions, Options, Plan,
    Request, Result, RunningImage, TakeOver,
};

/// The words of a command.
#[derive(Clone, Copy)]
pub(super) struct Words<'a>(pub &'a str);

impl<'a> Words<'a> {
    pub(super) fn has(self, word: &str) -> bool {
        self.0.split_whitespace().any(|other| other == word)
    }

    fn value(self, flag: &str) -> Option<&'a str> {
        self.0.split_whitespace().find_map(|word| word.strip_prefix(flag)?.strip_prefix('='))
    }

    fn services(self) -> Vec<String> {
        let arguments = self.0.split_whitespace().skip(1);
        arguments.filter(|word| !word.starts_with("--")).map(str::to_owned).collect()
    }

    fn options(self) -> Options {
        let is_stack = self.has("deploy");
        let pull = self.value("--pull").map(|when| match when {
            "always" => Pull::Always,
            "never" => Pull::Never,
            _ => Pull::Changed,
        });

        Options {
            dialect: if is_stack { Dialect::Stack } else { Dialect::Compose },
            prune: self.has("--prune"),
            pull: pull.or(is_stack.then_some(Pull::Always)),
            with_registry_auth: self.has("--login"),
            force: self.has("--force"),
            rolls_back: !is_stack && !self.has("--no-rollback"),
            replaces_networks: self.has("--git"),
            on_harm: OnHarm::from_flag(self.has("--accept")),
        }
    }
}

impl World {
    /// Reads the files as `swarmctl` does.
    pub(super) fn request(&self, words: Words<'_>) -> Result<Request> {
        let options = words.options();
        let name = words.value("--name").unwrap_or("shop");
        let host = Host::new(&self.dir(), self.variables.clone());
        let mut project = Project::load(
            &host,
            &compose::Options {
                dialect: options.dialect,
                name: Some(name.to_owned()),
                services: words.services(),
                no_deps: words.has("--no-deps") || words.has("run"),
                ..compose::Options::default()
            },
        )?;

        let services = self.services(name)?;
        let deployed: Vec<_> = services.iter().flat_map(|service| &service.spec).collect();
        if options.is_compose() {
            project.set_deployed(&deployed);
            project.set_volumes(self.volumes()?.0.into_iter().map(|volume| volume.name).collect());
        }

        let stack = Stack::of(&project, &host)?;
        Ok(Request {
            emptied: project.emptied(&stack, &deployed).iter().map(ToString::to_string).collect(),
            unbuilt: words.value("--unbuilt").map(str::to_owned).into_iter().collect(),
            differing_files: Vec::new(),
            sends_files: words.has("--files"),
            rendered: words.has("--git").then(|| "digest".to_owned()),
            take_over: words.has("--take-over").then(|| self.old_project()),
            one_off: words.has("run").then(|| OneOffOptions {
                name: format!("{name}_run{}", self.state().services().iter().count()),
                kind: OneOff::Kept,
                tty: words.has("--tty"),
                takes_input: false,
                waits_for_dependencies: !words.has("--no-deps"),
                keeps_aliases: false,
                alias: None,
            }),
            stack,
            options,
        })
    }

    /// A container has the words `IMAGE data|no-data`, and then the tags and digests of its image.
    fn old_project(&self) -> TakeOver {
        let mut old = TakeOver::default();
        for (key, value) in &self.facts {
            if let Some(volume) = key.strip_prefix("directory ") {
                old.directories.insert(volume.to_owned(), value.clone());
            } else if let Some(service) = key.strip_prefix("container ") {
                let words = self.words(key);
                let (digests, tags) =
                    words[2..].iter().cloned().partition(|name| name.contains('@'));
                let id = format!("sha256:{}", "f".repeat(64));
                let image = RunningImage { id, created_as: words[0].clone(), tags, digests };
                let container = OldContainer {
                    name: format!("old-{service}"),
                    has_data: words[1] == "data",
                    image,
                };
                old.containers.insert(service.to_owned(), container);
            }
        }
        old
    }

    pub(super) fn plan(&self, words: Words<'_>, notes: &mut Notes) -> Result<Plan> {
        let no_cluster = NoCluster { now: self.cluster.now };
        let cluster: &dyn Cluster = if words.has("--offline") { &no_cluster } else { self };
        crate::plan(&self.request(words)?, Facts { cluster, machine: self }, notes)
    }

    pub(super) fn check_only(&self, words: Words<'_>, notes: &mut Notes) -> Result<()> {
        crate::check(&self.request(words)?, Facts { cluster: self, machine: self }, notes)
    }

    pub(super) fn is_current(&self, plan: &Plan) -> bool {
        let stack = &plan.stack.name;
        let newest = releases::list(self.state(), stack).first().map_or(0, |newest| newest.number);
        plan.is_current(&self.services(stack).unwrap(), newest)
    }

    /// Runs `up`, `deploy` or `run`, and returns what it prints.
    pub(super) fn deploy(&mut self, words: Words<'_>) -> Vec<String> {
        let mut notes = Notes::default();
        let planned = if words.has("--check") {
            self.check_only(words, &mut notes).map(|()| None)
        } else {
            self.plan(words, &mut notes).map(Some)
        };

        let mut lines = notes.0;
        let plan = match planned {
            Ok(Some(plan)) => plan,
            Ok(None) => return lines,
            Err(error) => return [lines, vec![format!("error: {error}")]].concat(),
        };
        lines.extend(plan.changes());
        lines.extend(details(&plan));

        let only_plans = ["--dry-run", "--offline"].iter().any(|flag| words.has(flag));
        if words.has("--hold") {
            self.held = Some(plan);
        } else if !only_plans && plan.unaccepted_harms().is_empty() {
            lines.extend(self.execute_and_report(&plan));
        }
        lines
    }

    /// Executes the held plan as a deploy does: it is made again if it is outdated.
    pub(super) fn resume(&mut self, words: Words<'_>) -> Vec<String> {
        let held = self.held.take().unwrap();
        if self.is_current(&held) {
            return self.execute_and_report(&held);
        }

        let applies =
            |step: &&crate::Step| step.applies_to(self.service(&step.name).unwrap().as_ref());
        let outdated = held.steps.iter().filter(|step| !applies(step));
        let names: Vec<_> = outdated.map(|step| step.name.as_str()).collect();
        let mut lines = vec![format!("outdated: {}", names.join(", "))];

        let again = self.plan(words, &mut Notes::default());
        match again.and_then(|plan| plan.may_replace(&held).map(|()| plan)) {
            Ok(plan) => lines.extend([plan.changes(), self.execute_and_report(&plan)].concat()),
            Err(error) => lines.push(format!("error: {error}")),
        }
        lines
    }

    fn execute_and_report(&mut self, plan: &Plan) -> Vec<String> {
        let earlier = self.task_ids();
        if let Err(error) = self.execute(plan) {
            return vec![format!("the cluster refuses: {error}")];
        }

        let mut outcome = format!("{:?}", plan.method);
        if plan.method == Method::Release {
            let release = &releases::list(self.state(), &plan.stack.name)[0];
            outcome = format!("release {} {:?}", release.number, release.state());
        }
        let sent = plan.steps.iter().filter(|step| step.is_sent()).map(crate::Step::done);
        let mut lines = vec![format!(
            "{outcome}: {}; new tasks: {}",
            Vec::from_iter(sent).join(", "),
            Vec::from_iter(self.with_new_tasks(&earlier)).join(", "),
        )];

        let mut notes = Notes(plan.data_warnings(&self.volumes().unwrap()));
        for volume in &plan.unsearched {
            self.facts.insert(format!("backups {}", volume.name), "forgotten".to_owned());
        }
        crate::late_backup_warnings(&plan.unsearched, self, self.cluster.now, &mut notes);
        lines.extend(notes.0);
        lines
    }

    /// Says for each service of the files whether `compose restart` would miss an edit.
    pub(super) fn edited_files(&self) -> Vec<String> {
        let stack = self.request(Words("up")).unwrap().stack;
        let describe = |deployed: &wire::api::Service| {
            let name = service_name(deployed);
            let declared = stack.services.iter().find(|service| service.name == name)?;
            let is_edited = crate::has_edited_files(&stack, declared, deployed, self).unwrap();
            Some(format!("{name}: {is_edited}"))
        };

        let mut lines: Vec<_> =
            self.services("shop").unwrap().iter().filter_map(describe).collect();
        lines.sort();
        lines
    }
}

/// Returns what a plan has beyond its changes.
pub(super) fn details(plan: &Plan) -> Vec<String> {
    let mut lines: Vec<_> =
        plan.unaccepted_harms().iter().map(|harm| format!("harm: {harm}")).collect();
    let mut list = |title: &str, items: Vec<String>| {
        if !items.is_empty() {
            lines.push(format!("{title}: {}", items.join(", ")));
        }
    };
    let shown = |seeds: &[compose::Seed]| seeds.iter().map(|seed| seed.shown.clone()).collect();

    list("renamed", plan.renamed.clone());
    list("pulled", plan.pulled.iter().cloned().collect());
    list("unsent", shown(&plan.sources.unsent));
    list("left out", shown(&plan.sources.left_out));
    let copies = plan.host_paths.iter();
    list("host paths", copies.map(|copy| format!("{} on {}", copy.path, copy.hostname)).collect());
    let unnamed = plan.steps.iter().flat_map(|step| &step.unnamed);
    let adoption = |volume: &crate::UnnamedVolume| {
        let pinned = if volume.is_pinned { " pinned" } else { "" };
        let required = if volume.must_be_kept { " required" } else { "" };
        format!("{} as {}{pinned}{required}", volume.anonymous, volume.name)
    };
    list("named", unnamed.map(adoption).collect());

    let name = |&index: &usize| {
        let mark = if plan.is_awaited(index) { " (awaited)" } else { "" };
        format!("{}{mark}", plan.steps[index].name)
    };
    let waves = plan.waves(true);
    if waves.len() > 1 {
        let names = |wave: &crate::Wave| wave.send.iter().map(name).collect::<Vec<_>>().join(" ");
        list("waves", waves.iter().map(names).collect());
    }
    lines
}
