//! Tells a member its name, its number and its peers.
//!
//! The dispatcher adds them to each assignment. They are not part of the stored spec, so scaling a
//! set replaces no task, and a client reads back the spec that it has sent.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use template::spec::{TemplateContext, expand_text};
use types::assignment::Order;
use types::members::{SetId, member_name};
use types::node::Platform;
use types::{Task, image_volume};

use crate::set::{Member, Set};

/// Gives the assignment of a member its host name, variables and labels.
pub fn add_identity(view: &State, assignment: &mut Arc<Task>) {
    let Some(id) = SetId::of(&assignment.service_spec) else {
        return;
    };
    let set = Set::of_task(view, assignment).unwrap_or_else(|| Set::read(view, id));
    let index = set.members.iter().position(|member| member.has(assignment));
    let number = index.map_or(assignment.slot, |index| numbers(&set)[index]);
    let variables =
        [("SWARM_MEMBER", number.to_string()), ("SWARM_MEMBERS", host_names(&set).join(","))];
    let name = member_name(&assignment.service_spec, assignment.slot);

    let node = assignment.node_id.and_then(|id| view.nodes().get(id));
    let description = node.and_then(|node| node.description.as_ref());
    let is_host_process = description.is_some_and(|facts| facts.runs_host_processes());

    Order::Member(&name).add_to(assignment);
    let spec = Arc::make_mut(&mut Arc::make_mut(assignment).service_spec);
    let Some(container) = spec.task.container_mut() else {
        return;
    };

    for (key, value) in variables {
        if !container.env.iter().any(|entry| entry.split('=').next() == Some(key)) {
            container.env.push(format!("{key}={value}"));
        }
    }
    container.labels.entry(image_volume::LABEL.to_owned()).or_insert_with(|| true.to_string());
    if container.hostname.is_empty() && !is_host_process {
        container.hostname = name;
    }
}

/// Returns the numbers of the members. Those in their names are preferred, so that removing `etcd1`
/// does not renumber `etcd2`.
fn numbers(set: &Set<'_>) -> Vec<u64> {
    let in_name = |member: &Member<'_>| {
        member.name.rsplit(|letter: char| !letter.is_ascii_digit()).next()?.parse::<u64>().ok()
    };
    let numbers: Vec<_> = set.members.iter().filter_map(in_name).collect();
    if BTreeSet::from_iter(&numbers).len() == set.members.len() && !numbers.contains(&0) {
        return numbers;
    }
    (1..).take(set.members.len()).collect()
}

/// Returns the names by which the members reach each other. Explicit host names are used if they
/// tell the members apart.
fn host_names(set: &Set<'_>) -> Vec<String> {
    let names: Vec<_> = (set.members.iter())
        .map(|member| explicit_hostname(member).unwrap_or_else(|| member.name.clone()))
        .collect();
    if BTreeSet::from_iter(&names).len() == names.len() {
        return names;
    }
    set.members.iter().map(|member| member.name.clone()).collect()
}

/// Returns the host name in a member's spec, unless it changes with the task or the node.
fn explicit_hostname(member: &Member<'_>) -> Option<String> {
    let template = &member.service.spec.task.container()?.hostname;
    let here = TemplateContext::of(&member.placeholder(), None, "", &Platform::default());
    let other = || "other".to_owned();
    let elsewhere = TemplateContext {
        node_id: other(),
        node_hostname: other(),
        task_id: other(),
        task_name: other(),
        ..here.clone()
    };

    let name = expand_text(template, &here).ok()?;
    let is_stable = expand_text(template, &elsewhere).is_ok_and(|text| text == name);
    (is_stable && !name.is_empty() && !name.contains('{')).then_some(name)
}
