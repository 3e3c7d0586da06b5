//! The sequence of steps that makes a plan.
//!
//! [`draft`] fits the files to the cluster, and has the leader check the result. That finds every
//! refusal that needs no built image, so [`check`] ends there. [`conclude`] adds what only a deploy
//! needs: the action for each service, the harms, and how the changes are sent.

use std::collections::{BTreeMap, BTreeSet};

use compose::{Pull, Stack};

use crate::existing::Existing;
use crate::files::Files;
use crate::image_volumes::Unnamed;
use crate::images::Image;
use crate::{
    Action, Cluster, Error, Facts, Harms, Method, Notes, OnHarm, Plan, Request, Result, Sources,
    Step, actions, added_keys, backups, conflicts, file_owners, host_paths, image_volumes, images,
    leader, logins, method, one_off, places, platforms, port_defaults, renames, replication,
    sequence, sources, specs, take_over,
};

/// Plans a deploy. `notes` gets the messages for the user, also if there is no plan.
///
/// # Errors
/// If the cluster would refuse a change, or a question gets no answer.
pub fn plan(request: &Request, facts: Facts<'_>, notes: &mut Notes) -> Result<Plan> {
    let draft = draft_or_postpone(request, facts, notes)?;
    conclude(draft, facts, notes)
}

/// Finds the refusals of a deploy before its images are built.
///
/// # Errors
/// As [`plan`].
pub fn check(request: &Request, facts: Facts<'_>, notes: &mut Notes) -> Result<()> {
    draft_or_postpone(request, facts, notes).map(drop)
}

/// A stack that has been fitted to the cluster. It has all that the specs depend on.
pub(crate) struct Draft<'a> {
    pub request: &'a Request,
    /// The stack of the request, with the mounts and the order that this cluster needs.
    pub stack: Stack,
    pub existing: Existing,
    pub files: Files,
    pub sources: Sources,
    /// The anonymous volumes of deployed tasks, which get names before the tasks are replaced.
    pub unnamed: Unnamed,
    /// The services for which `compose pull` has found a newer image.
    pub pulled: BTreeSet<String>,
    /// The image of each service.
    pub images: BTreeMap<String, Image>,
    /// The ID of the node that the leader has chosen for each service that shares new volumes.
    pub first_nodes: BTreeMap<String, String>,
    /// The harms that the leader has found.
    pub harms: Vec<String>,
}

/// Drafts a deploy. If only its top-level `x-replicated` prevents that, and an earlier release may
/// have ignored that key, the draft leaves the key out and warns.
fn draft_or_postpone<'a>(
    request: &'a Request,
    facts: Facts<'_>,
    notes: &mut Notes,
) -> Result<Draft<'a>> {
    let mut stack = request.stack.clone();
    let existing = Existing::look_up(&stack, request.options, facts.cluster)?;
    if !replication::may_postpone(&stack, &existing, facts.cluster)? {
        return draft(request, stack, existing, facts, notes);
    }

    let mut first_notes = Notes::default();
    let cause = match draft(request, stack.clone(), existing.clone(), facts, &mut first_notes) {
        Err(Error::Refused(cause)) => cause,
        drafted => {
            notes.0.extend(first_notes.0);
            return drafted;
        }
    };

    stack.postpone_replication()?;
    let drafted = draft(request, stack, existing, facts, notes)?;
    let cause = cause.split_once("nothing was changed: ").map_or(&*cause, |(_, rest)| rest);
    notes.warn(format!("x-replicated is not applied, so the data has one copy: {cause}"));
    Ok(drafted)
}

fn draft<'a>(
    request: &'a Request,
    mut stack: Stack,
    mut existing: Existing,
    facts: Facts<'_>,
    notes: &mut Notes,
) -> Result<Draft<'a>> {
    let options = request.options;
    let cluster = facts.cluster;
    let mut files = Files::look_up(&stack, &existing, cluster)?;

    // Decide the form of each mount, and refuse to change what is immutable.
    let kept_replication = replication::keep(&mut stack, &existing.volumes);
    places::place(&mut stack, &existing, notes)?;
    if options.replaces_networks {
        conflicts::replace_unused_networks(&stack, &mut existing);
    }
    conflicts::check(&stack, &existing, options, notes)?;

    // Give the volumes of a project their first content, and keep the data of its images.
    let mut sources = Sources::default();
    if options.is_compose() {
        file_owners::settle(&mut stack, &existing, &files, options, notes)?;
        sources = sources::attach(&mut stack, &mut files, &existing, options, facts, notes)?;
        image_volumes::inherit(&mut stack, &existing.volumes)?;
    }
    let unnamed = image_volumes::find_unnamed(&stack, &existing, options, cluster)?;

    // From here on, a service that cannot be updated counts as new.
    if options.is_compose() {
        existing.replace_other_kinds(&stack);
    }
    port_defaults::remove_below_level(&mut stack, cluster)?;
    replication::label_project(&mut stack, cluster)?;
    sequence::sort(&mut stack, &existing);
    logins::label_awaited(&mut stack, &existing.services.keys().map(String::as_str).collect());

    let pulled = if options.is_compose() { cluster.pulled(&stack.name)? } else { BTreeSet::new() };
    let images = images::choose(request, &stack, &existing, &pulled, facts, notes)?;
    let mut draft = Draft {
        request,
        stack,
        existing,
        files,
        sources,
        unnamed,
        pulled,
        images,
        first_nodes: BTreeMap::new(),
        harms: Vec::new(),
    };

    // The specs are complete now, except for the nodes that the leader chooses.
    let specs = specs::complete_all(&draft)?;
    platforms::refuse_unrunnable(&draft, &specs, cluster)?;
    let answer = leader::ask(&draft, specs, cluster, notes)?;
    draft.first_nodes = answer.first_nodes;
    draft.harms = answer.harms;

    notes.0.extend(kept_replication);
    let deployed = draft.existing.specs();
    notes.0.extend(replication::conversions(&draft.stack, &deployed, &draft.existing.volumes));
    if request.one_off.is_none() {
        renames::check(&draft, notes)?;
    }
    Ok(draft)
}

fn conclude(mut draft: Draft<'_>, facts: Facts<'_>, notes: &mut Notes) -> Result<Plan> {
    let request = draft.request;
    let cluster = facts.cluster;

    let mut of_paths = Vec::new();
    let host_paths = host_paths::find_copies(&draft, facts, &mut of_paths, notes)?;
    if let Some(old_project) = &request.take_over {
        take_over::replace(&mut draft, old_project, cluster, notes)?;
    }
    let mut plan = Plan { host_paths, ..resources_of(&draft) };

    if let Some(job_options) = &request.one_off {
        // The service is not changed, so its harms do not happen. The job still creates volumes.
        draft.harms.iter().for_each(|harm| notes.warn(harm));
        plan.sources.left_out.clear();
        plan.job = Some(one_off::job(&draft, job_options, cluster)?);
        plan.harms.of_client = of_paths;
    } else {
        add_steps(&mut plan, &draft, cluster, notes)?;

        let left_out = draft.sources.left_out.iter();
        let edits = left_out.map(|seed| format!("your edits of {} are left out", seed.shown));
        plan.harms.of_leader.clone_from(&draft.harms);
        plan.harms.of_client = edits.chain(request.emptied.iter().cloned()).collect();
        plan.harms.of_client.extend(of_paths);
        plan.harms.of_client.extend_from_slice(&request.differing_files);
        plan.harms.of_client.extend(added_keys::harms(&draft, &plan.steps));
    }

    // A take-over brings the data of the new volumes.
    if request.take_over.is_none() {
        let harms = &mut plan.harms.of_client;
        let new_volumes = backups::new_volumes(&draft, &plan.host_paths, cluster, harms, notes);
        let found = backups::search(&new_volumes, cluster, facts.machine.now(), notes);
        harms.extend(found.harms);
        plan.unsearched = found.denied;
    }
    if request.take_over.is_none() && request.one_off.is_none() {
        take_over::suggest(&draft, cluster, notes);
    }

    if request.options.on_harm == OnHarm::Accept {
        plan.harms.all().iter().for_each(|harm| notes.warn(harm));
    }
    Ok(plan)
}

/// Decides what happens to each service, and how that is sent.
fn add_steps(
    plan: &mut Plan,
    draft: &Draft<'_>,
    cluster: &dyn Cluster,
    notes: &mut Notes,
) -> Result<()> {
    warn_of_orphans(draft, notes);
    plan.renamed = renames::pruned(draft)?;
    plan.steps = actions::steps(draft, cluster)?;

    let history = cluster.releases(&draft.stack.name)?;
    plan.last_release = history.releases.first().map_or(0, |newest| newest.number);
    plan.method = method::choose(draft, &plan.steps, &history, notes)?;
    if plan.method == Method::Nothing {
        plan.steps.iter_mut().for_each(|step| step.action = Action::Keep);
    }

    plan.pulled = used_pulls(draft, &plan.steps);
    Ok(())
}

/// Returns the plan that removes the orphans and creates what the services need, but has no steps.
fn resources_of(draft: &Draft<'_>) -> Plan {
    let Draft { request, stack, existing, .. } = draft;
    let is_new = |network: &&compose::Network| !existing.networks.contains_key(&network.name);
    let network_names =
        existing.networks.iter().map(|(name, network)| (network.id.clone(), name.clone()));

    Plan {
        stack: stack.clone(),
        options: request.options,
        rendered: request.rendered.clone(),
        method: Method::Nothing,
        last_release: 0,
        steps: Vec::new(),
        job: None,
        removed: draft.removed().cloned().collect(),
        renamed: Vec::new(),
        replaced_networks: existing.replaced_networks.clone(),
        new_networks: stack.networks.iter().filter(is_new).cloned().collect(),
        network_names: network_names.collect(),
        files: draft.files.declared.clone(),
        sources: draft.sources.clone(),
        host_paths: Vec::new(),
        pulled: BTreeSet::new(),
        harms: Harms::default(),
        unsearched: Vec::new(),
    }
}

impl Draft<'_> {
    /// Returns the services of the stack that its files do not declare.
    pub(crate) fn orphans(&self) -> impl Iterator<Item = &String> {
        self.existing.services.keys().filter(|name| !self.stack.declared.contains(*name))
    }

    /// Returns the orphans that the deploy removes.
    pub(crate) fn removed(&self) -> impl Iterator<Item = &String> {
        self.request.options.prune.then(|| self.orphans()).into_iter().flatten()
    }
}

fn warn_of_orphans(draft: &Draft<'_>, notes: &mut Notes) {
    let options = draft.request.options;
    let orphans: Vec<_> = draft.orphans().map(String::as_str).collect();
    if options.is_compose() && !options.prune && !orphans.is_empty() {
        notes.warn(format!(
            "the files do not declare {}\nhint: remove such services with --remove-orphans",
            orphans.join(", ")
        ));
    }
}

/// Returns the services that get the newer images which `compose pull` has found.
fn used_pulls(draft: &Draft<'_>, steps: &[Step]) -> BTreeSet<String> {
    if draft.request.options.pull == Some(Pull::Never) {
        return BTreeSet::new();
    }

    let names = steps.iter().map(|step| &step.name);
    names.filter(|name| draft.pulled.contains(*name)).cloned().collect()
}
