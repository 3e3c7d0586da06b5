//! Files that were written for Traefik. The leader translates their labels; this module makes room
//! for the ingress, refuses early what the leader would refuse, and prints the translation.

mod dynamic;
mod files;
mod settings;

use std::collections::BTreeMap;

use ingress_traefik::{Context, Labels, PORT_LABEL, PROXIES_LABEL, RefusedRouter, Translation};
use serde_json::{Map, Value, json};
use types::route::{ANY_HOST, Route};

use self::dynamic::DynamicFiles;
use self::files::Container;
use super::{Dialect, Project, canonical};
use crate::error::{ComposeError, Problem, Result};
use crate::field::Field;
use crate::host::Host;

const REFUSAL_HINT: &str = "change its labels, or give the service x-routes in their place";

/// A service of the files, as the translation sees it.
struct Member {
    name: String,
    /// The service in canonical form.
    model: Value,
    service: ingress_traefik::Service,
    /// The dynamic files that could not be used, if it is Traefik.
    skipped_files: Vec<String>,
}

fn is_traefik_label(key: &str) -> bool {
    key.to_ascii_lowercase().starts_with("traefik.")
}

fn labels(service: &Value) -> impl Iterator<Item = (&str, &str)> + Clone {
    let both = [&service["labels"], &service["deploy"]["labels"]];
    let all = both.into_iter().filter_map(Value::as_object).flatten();
    all.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()))
}

fn items<'a>(service: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    service[key].as_array().into_iter().flatten()
}

/// Reads the first port of a number, a range, or either with the protocol TCP.
fn port(value: &Value) -> Option<u16> {
    let text = Field::at("", value).text().ok()?;
    let first = text.trim_end_matches("/tcp").split('-').next();
    first?.parse().ok()
}

fn lowest_exposed(service: &Value) -> Option<u16> {
    items(service, "expose").filter_map(port).min()
}

/// Writes a route as an item of `x-routes`: a mapping, unless a key recurs out of sequence.
fn item(route: &Route) -> Value {
    let mut fields = Map::new();
    for (key, text) in route.fields() {
        let value = match key {
            "port" | "priority" => text.parse::<i64>().map_or(Value::from(text), Value::from),
            _ if text.is_empty() && key != "cors" => Value::Bool(true),
            _ => Value::from(text),
        };
        let continues =
            key.ends_with("-header") && fields.keys().next_back().is_some_and(|k| k == key);
        match fields.get_mut(key) {
            None => drop(fields.insert(key.to_owned(), value)),
            Some(Value::Array(all)) if continues => all.push(value),
            Some(first) if continues && !key.contains('.') => *first = json!([first.take(), value]),
            Some(_) => return route.to_string().into(),
        }
    }
    fields.into()
}

impl Project {
    /// Returns whether a service has labels of Traefik, or may be Traefik.
    pub fn mentions_traefik(&self) -> bool {
        let text = self.model["services"].to_string().to_ascii_lowercase();
        text.contains("traefik") || text.contains("-entrypoints.")
    }

    fn members(&mut self, host: &Host) -> Result<Vec<Member>> {
        let mut members = Vec::new();
        for name in &self.selection.enabled {
            let mut document = json!({"services": {name: self.model["services"][name]}});
            canonical::document(&mut document, &mut Vec::new())?;
            let model = document["services"][name].take();
            let tcp = items(&model, "ports").filter(|one| one["protocol"] == "tcp");
            let ports = tcp.filter_map(|one| port(&one["target"]));
            let service = ingress_traefik::Service {
                name: self.service_name(name),
                stack: None,
                owner: None,
                labels: Labels::new(labels(&model)),
                port: ports.chain(lowest_exposed(&model)).min(),
                settings: settings::read(self, host, name, &model),
                stored_routes: Vec::new(),
            };
            members.push(Member { name: name.clone(), model, service, skipped_files: Vec::new() });
        }

        for index in 0..members.len() {
            let warnings = self.add_files_of(index, &mut members, host);
            let name = &members[index].name;
            self.warnings.extend(warnings.iter().map(|text| format!("service {name}: {text}")));
        }
        Ok(members)
    }

    /// If a member is Traefik, puts the content of its files into labels. Returns the warnings.
    fn add_files_of(&self, index: usize, members: &mut [Member], host: &Host) -> Vec<String> {
        let traefik = &mut members[index];
        let Some(settings) = &traefik.service.settings else {
            return Vec::new();
        };
        let container = Container { project: self, host, service: &traefik.model.clone() };

        let DynamicFiles { labels, skipped, mut warnings } =
            DynamicFiles::read(container, settings);
        warnings.extend(skipped.iter().map(|defect| format!("{defect}, and is skipped")));
        traefik.skipped_files = skipped;
        traefik.add_labels(labels);

        for member in members {
            member.add_labels(dynamic::users_from_files(container, &member.model, &mut warnings));
        }
        warnings
    }

    /// Translates the labels of the selected services that have no routes of their own.
    fn translations<'a>(&self, members: &'a [Member]) -> Vec<(&'a Member, Translation)> {
        let wanted = members.iter().filter(|one| {
            self.selection.selected.contains(&one.name) && one.model["x-routes"].is_null()
        });
        let translate = |one: &'a Member| {
            let others = members.iter().filter(|other| other.name != one.name);
            let others: Vec<_> = others.map(|other| &other.service).collect();
            let context = Context { neighbors: &others, proxies: &others };
            (one, ingress_traefik::translate(&one.service, context))
        };
        wanted.map(translate).collect()
    }

    fn forget_dependency(&mut self, name: &str) {
        for (_, service) in canonical::entries(&mut self.model, "services") {
            match service.get_mut("depends_on") {
                Some(Value::Array(names)) => names.retain(|other| other != name),
                Some(Value::Object(names)) => names.retain(|other, _| other != name),
                _ => {}
            }
        }
    }

    /// Prepares the files for a cluster whose ingress serves Traefik's labels. The Traefik service
    /// keeps only its labels and entry points, which other stacks may rely on, and gets no task.
    ///
    /// # Errors
    /// If a router is refused, or Traefik's configuration cannot be read.
    pub fn replace_traefik(&mut self, host: &Host) -> Result<()> {
        let members = self.members(host).map_err(|error| self.located(error))?;
        let mut problems = Vec::new();
        for (member, translation) in self.translations(&members) {
            let refusals = translation.refusals.iter().filter(|one| !one.is_pending);
            problems.extend(refusals.map(|refusal| problem(member, refusal)));
            let settings = member.service.settings.as_ref();
            problems.extend(settings.and_then(|s| s.unread_file.as_ref()).map(|path| Problem {
                path: format!("services.{}", member.name),
                why: format!("Traefik's {path} cannot be read here, and may protect its routers"),
                hint: Some("put that file into the project, or remove the service"),
                ..Problem::default()
            }));

            // A skipped file could have a router that is served now, or one that protects another.
            if member.service.labels.serves_file_routes() {
                problems.extend(member.skipped_files.iter().map(|defect| Problem {
                    path: format!("services.{}", member.name),
                    why: defect.clone(),
                    hint: Some("correct the file, and write out its templates"),
                    ..Problem::default()
                }));
            }
        }
        if !problems.is_empty() {
            return Err(self.located(ComposeError::Unsupported(problems)));
        }
        for member in &members {
            let Member { name, model, .. } = member;
            if let Some(settings) = &member.service.settings {
                self.model["services"][name] = self.without_tasks(model, settings.to_arguments());
                self.forget_dependency(name);
                self.warnings.push(format!(
                    "service {name} is not started, because the ingress serves its labels in its \
                     place; remove it from the file once no router needs its middlewares. Its \
                     dashboard is not served"
                ));
            } else if member.service.labels.has_middlewares()
                && model["deploy"]["labels"].is_object()
            {
                self.model["services"][name]["deploy"]["labels"] =
                    model["deploy"]["labels"].clone();
            }
        }
        self.describe_routers(&members);
        Ok(())
    }

    /// Adds the labels that tell the leader what only the files know about a service's routers.
    fn describe_routers(&mut self, members: &[Member]) {
        let proxies = members.iter().filter(|one| one.service.settings.is_some());
        for member in members.iter().filter(|one| one.service.labels.has_routers()) {
            let Member { name, model, service, .. } = member;
            let deploy = &mut self.model["services"][name]["deploy"];
            if service.settings.is_none() {
                deploy["labels"] = model["deploy"]["labels"].clone();
                if let Some(port) = lowest_exposed(model).filter(|_| !member.names_port()) {
                    deploy["labels"][PORT_LABEL] = port.to_string().into();
                }
            }
            let names = proxies.clone().map(|one| one.service.name.as_str());
            deploy["labels"][PROXIES_LABEL] = service.labels.proxies_with(names).into();
            // Its routers wait for them.
            if self.selection.selected.contains(name) {
                let names = proxies.clone().map(|one| one.name.clone());
                self.selection.selected.extend(names);
            }
        }
    }

    fn without_tasks(&self, model: &Value, arguments: Vec<String>) -> Value {
        let own = labels(model).filter(|(key, _)| is_traefik_label(key));
        let own: Map<_, _> = own.map(|(k, v)| (k.to_owned(), v.into())).collect();
        let mut service = json!({
            "image": model["image"].as_str().unwrap_or("traefik"),
            "command": arguments,
            "deploy": {"replicas": 0, "labels": own},
        });
        // Other stacks join the networks that this one creates.
        for name in model["networks"].as_object().into_iter().flat_map(Map::keys) {
            service["networks"][name] = Value::Null;
        }
        if self.dialect == Dialect::Compose {
            service["pull_policy"] = "never".into();
        }
        service
    }

    /// Replaces Traefik's labels with `x-routes`, and removes the Traefik service. Returns the
    /// refusals. The route of a refused router denies all requests.
    ///
    /// # Errors
    /// If a service is malformed.
    pub fn translate_traefik(&mut self, host: &Host) -> Result<Vec<Problem>> {
        let members = self.members(host).map_err(|error| self.located(error))?;
        let all = self.translations(&members);
        let routes: Vec<_> = all.iter().flat_map(|(_, one)| &one.routes).collect();
        let is_rival = |a: &Route, b: &Route| {
            a.host == b.host && a.priority != b.priority && a.scheme.overlaps(b.scheme)
        };
        let may_outrank_hosts = |route: &Route| {
            route.host == ANY_HOST || (route.host.starts_with("*.") && route.is_protected())
        };
        let needs_priority = |own: &Route| {
            own.rule.is_some() || routes.iter().any(|r| may_outrank_hosts(r) || is_rival(own, r))
        };
        let mut problems = Vec::new();
        for (member, translation) in &all {
            let name = &member.name;
            problems.extend(translation.refusals.iter().map(|one| problem(member, one)));
            let tolerated = translation.tolerated.iter().map(RefusedRouter::as_warning);
            let warnings = translation.warnings.iter().cloned().chain(tolerated);
            self.warnings.extend(warnings.map(|text| format!("service {name}: {text}")));
            let own = translation.routes.iter().map(|route| Route {
                router: None,
                priority: route.priority.filter(|_| needs_priority(route)),
                ..route.clone()
            });
            let own: Vec<_> = own.map(|route| item(&route)).collect();
            if let Some(settings) = &member.service.settings {
                self.model["services"][name] =
                    self.without_tasks(&member.model, settings.to_arguments());
                self.forget_dependency(name);
                if own.is_empty() {
                    self.selection.selected.remove(name);
                }
            }
            let service = &mut self.model["services"][name];
            for pointer in ["/labels", "/deploy/labels"] {
                if let Some(Value::Object(labels)) = service.pointer_mut(pointer) {
                    labels.retain(|key, _| !is_traefik_label(key));
                }
            }
            if !own.is_empty() {
                service["x-routes"] = own.into();
            }
        }
        for problem in &mut problems {
            problem.location = self.origins.find(&problem.path);
        }
        Ok(problems)
    }
}

impl Member {
    /// Adds service labels, which take precedence over those of the containers.
    fn add_labels(&mut self, added: BTreeMap<String, String>) {
        for (key, value) in added {
            self.model["deploy"]["labels"][key] = value.into();
        }
        self.service.labels = Labels::new(labels(&self.model));
    }

    fn names_port(&self) -> bool {
        labels(&self.model).any(|(key, _)| key.to_ascii_lowercase().ends_with(".server.port"))
    }
}

fn problem(member: &Member, refusal: &RefusedRouter) -> Problem {
    Problem {
        path: format!("services.{}", member.name),
        why: refusal.to_string(),
        hint: Some(REFUSAL_HINT),
        ..Problem::default()
    }
}
