//! Rejects templates that nodes could not expand. Otherwise an update would stop a task and then
//! fail to start its replacement.
//!
//! `swarmd` nodes support most of Go's template language. Stock engines support all of it.

use std::collections::BTreeSet;

use cluster_state::State;
use template::spec::{Lookup, TemplateContext, TemplateError, expand_payload, expand_text};
use types::container::ConfigTarget;
use types::{ContainerSpec, Driver, ServiceSpec};

use crate::container::PATH;
use crate::problem::Check;

/// A placeholder for values that only a node knows. It is long, so that `slice` succeeds on it.
const PLACEHOLDER: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// How many bytes expansion may add to a spec. Linux passes no larger environment to a program.
const GROWTH_BYTES_MAX: usize = 6 << 20;

/// The hint for escaping a template that is meant for another program.
const ESCAPE_HINT: &str = r#"write {{"{{"}} for braces that are meant as text"#;

/// Expands the fields that nodes expand, using the service's labels. Constructs that only stock
/// engines support are left to [`check_supported`].
pub(crate) fn check_templates(check: &mut Check, spec: &ContainerSpec, service: &ServiceSpec) {
    let (sample_context, mut grown) = (sample_context(service), 0);
    each_template(spec, |path, text| match expand_text(text, &sample_context) {
        Ok(expanded) => grown += expanded.len().saturating_sub(text.len()),
        Err(TemplateError::Unsupported(_) | TemplateError::Undefined(_)) => {}
        Err(error) => check.fail(path, format_args!("{text:?} cannot be expanded: {error}")),
    });
    check.require(
        grown <= GROWTH_BYTES_MAX,
        PATH,
        format_args!("its templates add {grown} bytes: the most is {GROWTH_BYTES_MAX}"),
    );
}

/// Rejects templates in a spec, its secrets or its configs that no eligible node can expand.
/// Templates that the `stored` spec already has are exempt.
pub(crate) fn check_supported(
    check: &mut Check,
    view: &State,
    stored: Option<&ServiceSpec>,
    spec: &ServiceSpec,
    may_run_on_stock_engine: impl Fn() -> bool,
) {
    let Some(container) = spec.task.container() else {
        return;
    };

    let mut exempt = BTreeSet::new();
    if let Some(stored) = stored.and_then(|spec| spec.task.container()) {
        each_template(stored, |_, text| _ = exempt.insert(text));
        each_file(view, stored, |_, text| _ = exempt.insert(text));
    }

    let sample_context = sample_context(spec);
    let on_stock_engine = std::cell::LazyCell::new(may_run_on_stock_engine);
    let is_rejected =
        |error: &TemplateError| matches!(error, TemplateError::Undefined(_)) || !*on_stock_engine;

    each_template(container, |path, text| {
        if !exempt.contains(text)
            && let Err(error) = expand_text(text, &sample_context)
            && is_rejected(&error)
        {
            check.fail(path, format_args!("no node can expand it: {error}; {ESCAPE_HINT}"));
        }
    });

    each_file(view, container, |(kind, name), text| {
        if !exempt.contains(text)
            && let Err(error) = expand_payload(text, &sample_context, &AnyLookup)
            && is_rejected(&error)
        {
            // The error quotes the template, so it is omitted for a secret.
            let why = match kind {
                "secret" => String::new(),
                _ => format!(": {error}"),
            };
            check.fail(
                format_args!("{PATH}.{kind}s"),
                format_args!("no node can expand the template in {kind} {name}{why}"),
            );
        }
    });

    check_references(check, view, stored, spec);
}

/// Rejects a template that reads a secret or config that the service does not have. References that
/// are already missing in the `stored` spec are exempt.
fn check_references(
    check: &mut Check,
    view: &State,
    stored: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) {
    let known = stored.map(|stored| missing_references(view, stored));
    for (kind, why) in missing_references(view, spec).difference(&known.unwrap_or_default()) {
        check.fail(format_args!("{PATH}.{kind}s"), format_args!("{why}"));
    }
}

/// Returns the kind of file and a message for each template that always reads a missing file.
fn missing_references(view: &State, spec: &ServiceSpec) -> BTreeSet<(String, String)> {
    let mut missing = BTreeSet::new();
    let Some(container) = spec.task.container() else {
        return missing;
    };

    let sample_context = sample_context(spec);
    each_file(view, container, |(kind, file), text| {
        // Skip templates with conditions or computed names: which files they read may depend on
        // values that only a node knows.
        if !has_block(text)
            && let Err(TemplateError::Missing { kind: missing_kind, name }) =
                expand_payload(text, &sample_context, &ContainerLookup(container))
            && matches!(missing_kind, "secret" | "config")
            && text.contains(&format!("\"{name}\""))
        {
            // The missing name is part of the template's text, so it is not quoted for a secret.
            let wanted = match kind {
                "secret" => format!("a {missing_kind}"),
                _ => format!("a {missing_kind} with the target {name:?}"),
            };
            let why =
                format!("the template in {kind} {file} reads {wanted} that the service lacks");
            missing.insert((kind.to_owned(), why));
        }
    });
    missing
}

/// Whether a template has an `if`, `with` or `range`, each of which ends with `{{end}}`.
fn has_block(text: &str) -> bool {
    let mut actions = text.split("{{").skip(1);
    actions.any(|action| action.trim_start_matches('-').trim_start().starts_with("end"))
}

/// Resolves the container's secrets and configs by target, and any environment variable.
struct ContainerLookup<'a>(&'a ContainerSpec);

impl Lookup for ContainerLookup<'_> {
    fn lookup(&self, function: &str, name: &str) -> Result<String, TemplateError> {
        let mut secrets = self.0.secrets.iter().filter_map(|s| s.file.as_ref());
        let mut configs = self.0.configs.iter().filter_map(|c| match &c.target {
            ConfigTarget::File(file) => Some(file),
            ConfigTarget::Runtime => None,
        });
        let kind = match function {
            "secret" if !secrets.any(|file| file.name == name) => "secret",
            "config" if !configs.any(|file| file.name == name) => "config",
            _ => return Ok(PLACEHOLDER.to_owned()),
        };
        let name = name.to_owned();
        Err(TemplateError::Missing { kind, name })
    }
}

/// Returns a sample context for the task in slot 1.
fn sample_context(spec: &ServiceSpec) -> TemplateContext {
    let service = &spec.annotations;
    let placeholder = || PLACEHOLDER.to_owned();
    TemplateContext {
        service_id: placeholder(),
        // A service may get its name later.
        service_name: if service.name.is_empty() { placeholder() } else { service.name.clone() },
        service_labels: service.labels.clone(),
        node_id: placeholder(),
        node_hostname: placeholder(),
        node_os: placeholder(),
        node_architecture: placeholder(),
        task_id: placeholder(),
        task_name: placeholder(),
        task_slot: if spec.mode.is_global() { placeholder() } else { "1".to_owned() },
    }
}

/// Resolves every name, so that only the structure of a template is checked.
struct AnyLookup;

impl Lookup for AnyLookup {
    fn lookup(&self, _: &str, _: &str) -> Result<String, TemplateError> {
        Ok(PLACEHOLDER.to_owned())
    }
}

/// Visits each templated secret and config of a container once, with its kind and name.
fn each_file<'a>(
    view: &'a State,
    spec: &ContainerSpec,
    mut visit: impl FnMut((&str, &str), &'a str),
) {
    let mut seen = BTreeSet::new();
    let mut visit_if_templated =
        |kind_and_name: (&'static str, &'a str), driver: &Option<Driver>, data: &'a [u8]| {
            if driver.as_ref().is_some_and(|driver| !driver.name.is_empty())
                && seen.insert(kind_and_name)
                && let Ok(text) = str::from_utf8(data)
            {
                visit(kind_and_name, text);
            }
        };

    for secret in
        spec.secrets.iter().filter_map(|reference| view.secrets().get(reference.secret_id))
    {
        let spec = &secret.spec;
        visit_if_templated(
            ("secret", &spec.annotations.name),
            &spec.templating,
            spec.data.expose(),
        );
    }
    for config in
        spec.configs.iter().filter_map(|reference| view.configs().get(reference.config_id))
    {
        let spec = &config.spec;
        visit_if_templated(("config", &spec.annotations.name), &spec.templating, &spec.data);
    }
}

/// Calls `visit` with the path and text of each field that nodes expand.
fn each_template<'a>(spec: &'a ContainerSpec, mut visit: impl FnMut(String, &'a str)) {
    visit(format!("{PATH}.hostname"), &spec.hostname);
    for (index, line) in spec.env.iter().enumerate() {
        visit(format!("{PATH}.env[{index}]"), line);
    }

    for (index, mount) in spec.mounts.iter().enumerate() {
        let path = format!("{PATH}.mounts[{index}]");
        visit(format!("{path}.source"), &mount.source);
        visit(format!("{path}.target"), &mount.target);

        let Some(volume) = &mount.volume else {
            continue;
        };
        for (key, value) in &volume.labels {
            visit(format!("{path}.volume.labels.{key}"), value);
        }
        for (key, value) in volume.driver.iter().flat_map(|driver| &driver.options) {
            visit(format!("{path}.volume.driver.options.{key}"), value);
        }
    }
}
