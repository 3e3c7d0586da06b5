//! Sets or removes a stored variable of a stack. The form never shows the present value.

use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::variables;
use types::variables::check_name;
use wire::swarm::v1 as pb;

use super::word;
use crate::load::git_sources;
use crate::reply::Fields;
use crate::view::{Field, Form, Page, path};

pub(super) async fn form(client: &Client, query: &Fields) -> Result<Page> {
    let stack = query.get("id");
    let name = query.get("variable");

    let sources = git_sources(client, stack).await.unwrap_or_default();
    let follows_git = sources.iter().any(|one| one.stack == stack && one.status != "paused");
    let text = if follows_git {
        "The stack is then deployed again from its Git source."
    } else {
        "The running services keep their values until the next deploy."
    };

    let mut form = Form {
        text: text.to_owned(),
        hidden: vec![("id", stack.to_owned())],
        command: format!("swarmctl compose -p {} env set ", word(stack, "STACK")),
        button: "Save",
        back: path("stack", stack),
        ..Form::default()
    };

    let subject = if name.is_empty() {
        form.command += "NAME";
        form.fields = vec![
            Field::Text { name: "variable", label: "Name", is_required: true },
            Field::Lines { name: "value", label: "Value", is_required: true },
        ];
        format!("a variable of {stack}")
    } else {
        check_name(name).map_err(CliError::Usage)?;
        form.command += name;
        form.hidden.push(("variable", name.to_owned()));
        form.fields = vec![
            Field::Lines { name: "value", label: "New value", is_required: false },
            Field::Check { name: "remove", label: "Remove it instead".into(), is_required: false },
        ];
        format!("{name} of {stack}")
    };
    Ok(Page::form("stacks", &subject, Vec::new(), form))
}

pub(super) async fn perform(client: &Client, form: &Fields) -> Result<String> {
    let stack = form.get("id");
    let name = form.get("variable").trim().to_owned();
    // Browsers send each line end as CRLF, and a pasted password often has one after it.
    let value = form.get("value").replace("\r\n", "\n").trim_end_matches('\n').to_owned();
    let mut request = pb::ChangeVariablesRequest {
        project: stack.to_owned(),
        // The manager records this only for a local console that has no user of the cluster.
        local_user: std::env::var("USER").unwrap_or_default(),
        ..pb::ChangeVariablesRequest::default()
    };

    // The field begins empty, so saving it unchanged must not empty a password.
    let removes = !form.get("remove").is_empty();
    if removes != value.is_empty() {
        let text = "either enter a value or remove the variable; nothing was changed";
        return Err(CliError::Usage(text.to_owned()));
    }

    if removes {
        request.remove.push(name);
    } else {
        request.set.push(pb::VariableAssignment { name, value });
    }
    variables::change(client, request).await?;
    Ok(path("stack", stack))
}
