//! The output of `inspect` commands: JSON, a template, or `--pretty`.

use serde_json::Value;

use super::{escape, object, pretty};
use crate::error::{CliError, Result};

/// Flags of every command that inspects.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct InspectArgs {
    /// "json" for one object per line, or a Go template such as '{{json .Spec}}'
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print in a human-readable format
    #[arg(long, conflicts_with = "format")]
    pub pretty: bool,
}

/// Prints the objects that were found, then reports those that were not.
///
/// # Errors
/// Fails if an object was not found or the format is invalid.
pub fn print(found: Vec<Result<Value>>, args: &InspectArgs) -> Result<()> {
    let mut objects = Vec::new();
    let mut missing = Vec::new();
    for one in found {
        match one {
            Ok(object) => objects.push(object),
            Err(error) => missing.push(error),
        }
    }
    if !objects.is_empty() || missing.is_empty() {
        super::print_rendered(&render(&objects, args)?)?;
    }
    combine_errors(missing)
}

/// Combines several errors into one, which is [`CliError::NotConverged`] only if all of them are.
///
/// # Errors
/// Fails unless `errors` is empty.
pub fn combine_errors(mut errors: Vec<CliError>) -> Result<()> {
    match errors.len() {
        0 => Ok(()),
        1 => Err(errors.remove(0)),
        _ => {
            let texts: Vec<_> = errors.iter().map(ToString::to_string).collect();
            let text = texts.join("; ");
            let late = |error: &CliError| matches!(error, CliError::NotConverged(_));
            Err(if errors.iter().all(late) {
                CliError::NotConverged(text)
            } else {
                CliError::Failed(text)
            })
        }
    }
}

fn render(objects: &[Value], args: &InspectArgs) -> Result<String> {
    if args.pretty {
        return Ok(objects.iter().map(pretty::layout).collect::<Vec<_>>().join("\n"));
    }
    match args.format.as_deref() {
        None | Some("") => {
            let objects: Value = objects.iter().map(object::printed).collect();
            Ok(escape::lines(&format!("{objects:#}")))
        }
        Some("json") => Ok(objects
            .iter()
            .map(|one| escape::line(&object::printed(one).to_string()) + "\n")
            .collect()),
        Some(format) => {
            let template = super::object_template(format)?;
            let lines = objects.iter().map(|object| Ok(template.render(object)? + "\n"));
            lines.collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_all_objects_when_one_lacks_a_field() {
        let node = |id: &str, labels: &[(&str, &str)], message: &str| {
            let labels = labels.iter().map(|(k, v)| ((*k).into(), (*v).into()));
            let annotations = wire::api::Annotations { labels: labels.collect(), ..<_>::default() };
            docker_cli::show::node::node(&wire::api::Node {
                id: id.into(),
                spec: Some(wire::api::NodeSpec {
                    annotations: Some(annotations),
                    ..<_>::default()
                }),
                status: Some(wire::api::NodeStatus { message: message.into(), ..<_>::default() }),
                ..<_>::default()
            })
        };
        let nodes = [node("n1", &[("zone", "a")], "late"), node("n2", &[], "")];
        let render = |format: &str| {
            let format = Some(format.to_owned());
            let args = InspectArgs { format, ..<_>::default() };
            render(&nodes, &args)
        };
        assert_eq!(
            render("{{.ID}} {{.Spec.Labels.zone}} {{.Status.Message}}.").unwrap(),
            "n1 a late.\nn2 <no value> .\n"
        );
        assert!(render("{{.Status.Mesage}}").is_err());
        for format in ["", "json"] {
            let text = render(format).unwrap();
            assert_eq!(text.matches("Message").count(), 1, "{text}");
            assert!(!text.contains("\\u0000"), "{text}");
        }
    }

    #[test]
    fn combined_error_is_a_timeout_only_if_all_are() {
        let late = || CliError::NotConverged("late".into());
        let all = |errors| combine_errors(errors).unwrap_err().exit_code();
        assert_eq!(all(vec![late(), late()]), late().exit_code());
        assert_eq!(all(vec![late(), CliError::Failed("lost".into())]), 1);
    }
}
