//! Translates classic Swarm's constraints and affinities into the scheduler's syntax.

use cluster_state::State;
use constraint::affinity;
use constraint::expression::{ParseError, Problem};

use super::PlacementRequest;
use crate::{ApiError, Result, containers};

/// The environment variable prefix and the label of each kind of expression.
const CONSTRAINTS: (&str, &str) = ("constraint:", "com.docker.swarm.constraints");
const AFFINITIES: (&str, &str) = ("affinity:", "com.docker.swarm.affinities");

/// Unsupported features of classic Swarm, with their alternatives. They are rejected, not ignored.
const UNSUPPORTED: [(&str, &str); 2] = [
    ("reschedule:on-node-failure", "make a service of it"),
    ("whitelist:", "write constraint:node==/^(a|b)$/"),
];

/// Adds the constraints and affinities from a container's environment variables and labels to
/// `placement`. Returns the remaining environment variables.
pub(super) fn read(
    placement: &mut PlacementRequest,
    state: &State,
    env: Vec<String>,
) -> Result<Vec<String>> {
    for (word, instead) in UNSUPPORTED {
        if let Some(given) = env.iter().find(|variable| variable.starts_with(word)) {
            return Err(ApiError::unsupported(format!("{given} is not offered; {instead}")));
        }
    }
    for text in collect_expressions(placement, &env, CONSTRAINTS)? {
        add_constraint(placement, state, &text)?;
    }
    for text in collect_expressions(placement, &env, AFFINITIES)? {
        add_affinity(placement, state, &text)?;
    }
    let is_ours = |v: &String| v.starts_with(CONSTRAINTS.0) || v.starts_with(AFFINITIES.0);
    Ok(env.into_iter().filter(|v| !is_ours(v)).collect())
}

fn collect_expressions(
    placement: &PlacementRequest,
    env: &[String],
    (prefix, label): (&str, &str),
) -> Result<Vec<String>> {
    let wrong = |_| ApiError::invalid(format!(r#"label {label}: expected JSON like ["a==b"]"#));
    let listed = placement.labels.get(label).map(|list| serde_json::from_str(list));
    let mut all: Vec<String> = listed.transpose().map_err(wrong)?.unwrap_or_default();
    all.extend(env.iter().filter_map(|v| v.strip_prefix(prefix)).map(str::to_owned));
    // The leader would parse each line as a separate expression.
    if let Some(text) = all.iter().find(|text| text.trim().contains(['\n', '\r'])) {
        return Err(ApiError::invalid(format!("{prefix}{text:?} has several lines")));
    }
    all.sort();
    all.dedup();
    Ok(all)
}

/// Splits an expression into key, operator (including `~`) and value. `=` is read as `==`.
fn split(text: &str) -> (&str, String, &str) {
    let Some((key, rest)) = text.split_once('=') else {
        return (text, String::new(), "");
    };
    let (key, operator, value) = match key.strip_suffix('!') {
        Some(key) => (key, "!=", rest),
        None => (key, "==", rest.strip_prefix('=').unwrap_or(rest)),
    };
    match value.strip_prefix('~') {
        Some(value) => (key.trim(), format!("{operator}~"), value.trim()),
        None => (key.trim(), operator.to_owned(), value.trim()),
    }
}

/// Reads an expression. A key that the scheduler does not know is the name of a label.
fn parse<T>(
    text: &str,
    (own, label_prefix): (&[&str], &str),
    parse: fn(&str) -> std::result::Result<T, ParseError>,
) -> Result<T> {
    let (key, operator, value) = split(text);
    let is_meant_as_ours = own.iter().any(|prefix| key.starts_with(prefix));
    let parsed = match parse(&format!("{key}{operator}{value}")) {
        Err(error) if matches!(error.problem, Problem::UnknownKey { .. }) && !is_meant_as_ours => {
            parse(&format!("{label_prefix}{key}{operator}{value}"))
        }
        parsed => parsed,
    };
    let text = text.to_owned();
    parsed.map_err(|error| ApiError::invalid(ParseError { text, ..error }))
}

fn add_constraint(placement: &mut PlacementRequest, state: &State, text: &str) -> Result<()> {
    let (key, ..) = split(text);
    let mut nodes = state.nodes().iter();
    let labels = if nodes.any(|node| node.spec.annotations.labels.contains_key(key)) {
        "node.labels."
    } else {
        "engine.labels."
    };
    let constraint = parse(text, (&["node.", "engine."], labels), constraint::parse)?;
    if !constraint.is_soft() {
        placement.requirements.push(format!("constraint:{text}"));
    }
    placement.constraints().push(constraint.to_string());
    Ok(())
}

fn add_affinity(placement: &mut PlacementRequest, state: &State, text: &str) -> Result<()> {
    let keys = (&["service.", "container."][..], "container.labels.");
    let affinity = parse(text, keys, affinity::parse)?;
    if *affinity.key() == affinity::Key::Image {
        placement.image_affinities.push(affinity);
        return Ok(());
    }

    let (_, operator, value) = split(text);
    let names_one_task = *affinity.key() == affinity::Key::Task && !value.contains(['*', '/']);
    if names_one_task && operator == "==" {
        placement.colocate_with.push(value.to_owned());
        return Ok(());
    }

    // The scheduler knows tasks by their names, and not by the ids of their containers.
    let expression = match containers::candidates(state, value)[..] {
        [task] if names_one_task => format!("task{operator}{}", task.id),
        _ => affinity.to_string(),
    };

    if !affinity.is_soft() {
        placement.requirements.push(format!("affinity:{text}"));
    }
    let affinities = &mut placement.spec.options.affinities;
    if !affinities.contains(&expression) {
        affinities.push(expression);
    }
    Ok(())
}
