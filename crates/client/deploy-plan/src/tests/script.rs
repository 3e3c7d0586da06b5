//! Runs the scripts of a file in `cases/`.
//!
//! A line with `## ` begins a script, with a new cluster and an empty project `shop`. A command
//! follows `$ `, its input `| `, and its output `> `. Other lines are comments.
//!
//! | Command | Effect |
//! |---|---|
//! | `up`, `deploy`, `run`, `resume` | see [`super::commands`] |
//! | `write [PATH]` | writes its input to a file, by default `compose.yaml` |
//! | `replace OLD => NEW` | edits `compose.yaml`; `\n` is a line end |
//! | `fill PATH BYTES`, `rm PATH`, `chmod MODE PATH`, `copy DIRECTORY` | change the project |
//! | `env NAME [VALUE]` | sets or unsets a variable |
//! | `fact KEY [= VALUE]` | states or forgets a [fact](super::facts) |
//! | `node ARCHITECTURE`, `target`, `secret NAME` | add a node, the target `offsite` or a secret |
//! | `create` | creates the services of its input, one line of Docker's JSON for each |
//! | `restore FILE COMMAND` | the same from a file, with the resources that `COMMAND` creates |
//! | `edit SERVICE POINTER [JSON]` | sets or removes a field of a service, outside of a release |
//! | `remove SERVICE...`, `rollback` | as in `swarmctl` |
//! | `spec SERVICE WORD...` | prints the fields of a service that have one of the words |
//! | `edited`, `former`, `stop SERVICE` | ask what `compose restart`, `pull` and `stop` ask |

use std::fmt::Write;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use cluster_state::Action;
use compose::FileKind;
use docker_cli::out::object::printed;
use docker_json::read::{FromJson, Json};
use serde_json::Value;
use wire::api::ServiceSpec;

use super::commands::Words;
use super::world::{Outcome, World};
use crate::spec::{container, edit_file_references, network_name};
use crate::{Cluster, File, Notes};

/// Returns the text with the output that its commands have now.
pub(super) fn run(text: &str) -> String {
    let mut world = World::new();
    let mut result = String::new();
    let mut lines = text.lines().filter(|line| !line.starts_with('>')).peekable();

    while let Some(line) = lines.next() {
        writeln!(result, "{line}").unwrap();
        if line.starts_with("## ") {
            world = World::new();
        }
        let Some(command) = line.strip_prefix("$ ") else {
            continue;
        };

        let mut input = String::new();
        while let Some(line) = lines.next_if(|line| line.starts_with('|')) {
            writeln!(result, "{line}").unwrap();
            writeln!(input, "{}", line.get(2..).unwrap_or_default()).unwrap();
        }

        let output = world.command(command, &input).join("\n");
        for line in output.replace(&*world.dir().to_string_lossy(), "DIR").lines() {
            writeln!(result, "{}", format!("> {line}").trim_end()).unwrap();
        }
    }
    result
}

impl World {
    pub(super) fn command(&mut self, command: &str, input: &str) -> Vec<String> {
        let (verb, rest) = command.split_once(' ').unwrap_or((command, ""));
        let (first, others) = rest.split_once(' ').unwrap_or((rest, ""));

        let mut notes = Notes::default();
        match verb {
            "up" | "deploy" | "run" => return self.deploy(Words(command)),
            "resume" => return self.resume(Words(rest)),
            "spec" => return self.fields(first, others),
            "edited" => return self.edited_files(),
            "former" => {
                let stack = self.request(Words("up")).unwrap().stack;
                let images = crate::former_images(&stack, &self.volumes().unwrap());
                notes.0.extend(images.iter().map(|(service, image)| format!("{service}: {image}")));
            }
            "stop" => {
                let service = self.service(first).unwrap().unwrap();
                let checked = crate::require_named_volumes(&service, self, &mut notes);
                notes.0.extend(checked.err().map(|error| format!("error: {error}")));
            }
            "write" | "replace" | "fill" | "rm" | "chmod" | "copy" | "env" | "fact" => {
                self.change_project(verb, rest, input);
            }
            _ => {
                let changed = self.change_cluster(verb, rest, input);
                notes.0.extend(changed.err().map(|error| format!("the cluster refuses: {error}")));
                self.settle("shop");
            }
        }
        notes.0
    }

    fn change_project(&mut self, verb: &str, rest: &str, input: &str) {
        let (first, others) = rest.split_once(' ').unwrap_or((rest, ""));
        let dir = self.dir();

        match verb {
            "write" if rest.is_empty() => write(&dir.join("compose.yaml"), input),
            "write" => write(&dir.join(rest), input),
            "replace" => {
                let edit = rest.replace("\\n", "\n");
                let (old, new) = edit.split_once(" =>").unwrap();
                let text = fs::read_to_string(dir.join("compose.yaml")).unwrap();
                assert!(text.contains(old), "the file has no {old}");
                write(&dir.join("compose.yaml"), &text.replace(old, new.trim_prefix(' ')));
            }
            "fill" => write(&dir.join(first), &"x".repeat(others.parse().unwrap())),
            "rm" => fs::remove_file(dir.join(rest)).unwrap(),
            "chmod" => set_mode(&dir.join(others), u32::from_str_radix(first, 8).unwrap()),
            "copy" => copy(&Path::new("../../..").join(rest), &dir),
            "env" if others.is_empty() => drop(self.variables.remove(first)),
            "env" => drop(self.variables.insert(first.to_owned(), others.to_owned())),
            _ => match rest.split_once(" = ") {
                Some((key, value)) => drop(self.facts.insert(key.to_owned(), value.to_owned())),
                None => drop(self.facts.remove(rest).unwrap()),
            },
        }
    }

    fn change_cluster(&mut self, verb: &str, rest: &str, input: &str) -> Outcome {
        let (first, others) = rest.split_once(' ').unwrap_or((rest, ""));
        match verb {
            "node" => self.add_node(first),
            "target" => {
                self.cluster.act(Action::Create(test_state::backup_target().into())).unwrap()
            }
            "secret" => drop(self.create_file(&File::placeholder(FileKind::Secret, first))?),
            "create" => self.create_services(input)?,
            "restore" => {
                let plan = self.plan(Words(others), &mut Notes::default()).unwrap();
                self.create_resources(&plan)?;
                self.create_services(&fs::read_to_string(Path::new("cases").join(first)).unwrap())?;
            }
            "edit" => self.edit(first, others)?,
            "remove" => rest.split(' ').try_for_each(|name| self.remove_service(name))?,
            "rollback" => self.roll_back("shop")?,
            _ => panic!("there is no command {verb}"),
        }
        Ok(())
    }

    /// Creates services that refer to networks, secrets and configs by name.
    fn create_services(&mut self, lines: &str) -> Outcome {
        for line in lines.lines() {
            let mut spec = from_json(&serde_json::from_str(line).unwrap());
            edit_file_references(&mut spec, |kind, name, id| {
                id.clone_from(self.file_id(kind, name).unwrap_or_else(|| panic!("no {name}")));
            });
            for attachment in &mut spec.task.get_or_insert_default().networks {
                attachment.target = self.network(&attachment.target).unwrap().unwrap().id;
            }
            self.put_service(spec)?;
        }
        Ok(())
    }

    fn spec_of(&self, service: &str) -> ServiceSpec {
        self.service(service).unwrap().and_then(|service| service.spec).unwrap_or_default()
    }

    fn edit(&mut self, service: &str, change: &str) -> Outcome {
        let (pointer, value) = change.split_once(' ').unwrap_or((change, ""));
        let (parent, key) = pointer.rsplit_once('/').unwrap();

        let mut json = to_json(&self.spec_of(service));
        let fields = json.pointer_mut(parent).and_then(Value::as_object_mut);
        let fields = fields.unwrap_or_else(|| panic!("service {service} has no {parent}"));
        if value.is_empty() {
            fields.remove(key);
        } else {
            fields.insert(key.to_owned(), serde_json::from_str(value).unwrap());
        }
        self.put_service(from_json(&json))
    }

    fn fields(&self, service: &str, words: &str) -> Vec<String> {
        let spec = self.spec_of(service);
        let login = container(&spec).and_then(|container| container.pull_options.as_ref());
        let mut lines =
            Vec::from_iter(login.map(|login| format!("Login: {}", login.registry_auth)));
        flatten("", &to_json(&spec), &mut lines);

        lines.retain(|line| words.split(' ').any(|word| line.contains(word)));
        for network in
            self.state().networks().iter().map(|known| wire::api::Network::from(&**known))
        {
            lines
                .iter_mut()
                .for_each(|line| *line = line.replace(&network.id, network_name(&network)));
        }
        lines
    }
}

fn to_json(spec: &ServiceSpec) -> Value {
    printed(&docker_json::show::service::spec(spec).done())
}

fn from_json(json: &Value) -> ServiceSpec {
    ServiceSpec::from_json(&Json::new(json)).unwrap()
}

/// Adds a line for each value below `path`, except the IDs that the cluster chooses.
fn flatten(path: &str, value: &Value, lines: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            fields.iter().for_each(|(key, field)| flatten(&format!("{path}/{key}"), field, lines));
        }
        Value::Array(items) => {
            let numbered = items.iter().enumerate();
            numbered.for_each(|(index, item)| flatten(&format!("{path}/{index}"), item, lines));
        }
        _ if path.ends_with("SecretID") || path.ends_with("ConfigID") => {}
        _ => lines.push(format!("{}: {value}", path.trim_prefix("/TaskTemplate/ContainerSpec"))),
    }
}

/// Writes a file that everybody can read, whatever the umask is.
fn write(path: &Path, text: &str) {
    let dir = path.parent().unwrap();
    fs::create_dir_all(dir).unwrap();
    set_mode(dir, 0o755);

    fs::write(path, text).unwrap();
    set_mode(path, 0o644);
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            write(&target, &fs::read_to_string(entry.path()).unwrap());
        }
    }
}
