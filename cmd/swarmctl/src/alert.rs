//! `alert …`: the cluster's problems, and the webhooks that report them.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use types::level::WEBHOOK_DELIVERY;
use wire::swarm::v1 as pb;

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::parse::filter::Filters;

/// Commands about problems.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the current problems of the cluster
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Manage the webhooks that are told when the list of problems changes
    #[command(subcommand)]
    Webhook(Webhook),
}

/// Commands about webhooks.
#[derive(Debug, Subcommand)]
pub(crate) enum Webhook {
    /// Add a webhook
    Add {
        /// How long a problem must last, or be gone, before that is reported
        #[arg(long, value_name = "DURATION", default_value = "1m")]
        #[arg(value_parser = crate::parse::scalar::duration)]
        delay: Duration,
        /// The fields to post; "text" is for receivers that reject others, such as Google Chat
        #[arg(long, value_parser = ["full", "text"], default_value = "full")]
        payload: String,
        /// Name of the webhook
        name: String,
        /// The URL that the leader posts JSON to, or "-" to read it from standard input
        url: String,
    },
    /// List webhooks, with the error of the last delivery
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Post the current problems now
    Test {
        /// Name of the webhook
        name: String,
    },
    /// Remove a webhook
    #[command(alias = "remove")]
    Rm {
        /// Name of the webhook
        name: String,
    },
}

fn row<const N: usize>(fields: [(&str, String); N]) -> Row {
    Row::from_iter(fields.map(|(key, value)| (key.to_owned(), value.into())))
}

fn is_wanted(filters: &Filters, key: &str, value: &str) -> bool {
    let wanted = filters.get(key);
    wanted.is_empty() || wanted.iter().any(|one| one == value)
}

/// Runs an `alert` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    let mut alerts = client.alerts();
    let named = |name: &String| pb::WebhookRequest { name: name.clone() };

    let name = match command {
        Command::Ls(args) => return list_problems(client, &args).await,
        Command::Webhook(Webhook::Ls(args)) => return list_webhooks(client, &args).await,
        Command::Webhook(Webhook::Add { delay, payload, name, url }) => {
            let is_text_only = payload == "text";
            if is_text_only {
                check_payload_level(client).await?;
            }

            let url = match url.as_str() {
                "-" => std::io::read_to_string(std::io::stdin())?.trim().to_owned(),
                _ => url,
            };
            let request = pb::AddWebhookRequest {
                name: name.clone(),
                url,
                delay_secs: delay.as_secs(),
                is_text_only,
            };
            call(&format!("add webhook {name}"), alerts.add_webhook(request)).await?;
            name
        }
        Command::Webhook(Webhook::Test { name }) => {
            call(&format!("deliver webhook {name}"), alerts.test_webhook(named(&name))).await?;
            name
        }
        Command::Webhook(Webhook::Rm { name }) => {
            call(&format!("remove webhook {name}"), alerts.remove_webhook(named(&name))).await?;
            name
        }
    };

    out::print(&name)
}

/// Fails if the leader may be one that would ignore `--payload`.
async fn check_payload_level(client: &Client) -> Result<()> {
    let mut cluster = client.cluster();
    let status = call("ask for the status", cluster.status(pb::StatusRequest {})).await?;
    match status.feature_level {
        WEBHOOK_DELIVERY.. => Ok(()),
        level => Err(CliError::Failed(format!(
            "--payload text needs feature level {WEBHOOK_DELIVERY}, and the cluster is at level \
             {level}\nhint: upgrade all managers, and let the level rise"
        ))),
    }
}

async fn list_problems(client: &Client, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["kind"])?;
    let response =
        call("list problems", client.alerts().list_problems(pb::ListProblemsRequest {})).await?;

    let to_row = |problem: pb::Problem| {
        row([
            ("ID", control::monitoring::problems::key(&problem)),
            ("Severity", if problem.critical { "critical" } else { "warning" }.to_owned()),
            ("Kind", problem.kind),
            ("Object", problem.object_name),
            ("Message", problem.message),
            ("Hint", problem.hint),
        ])
    };

    let mut problems = response.problems;
    problems.retain(|problem| is_wanted(&filters, "kind", &problem.kind));

    // Many problems share a hint, which is printed once. The empty hint counts as seen already.
    let mut seen = BTreeSet::from([""]);
    let hints: Vec<_> = problems
        .iter()
        .filter(|problem| seen.insert(&problem.hint))
        .map(|problem| format!("hint: {}", problem.hint))
        .collect();

    let listing = Listing {
        columns: &[("Severity", "SEVERITY"), ("Kind", "KIND"), ("Message", "MESSAGE")],
        extra: &[("ID", "ID"), ("Object", "OBJECT"), ("Hint", "HINT")],
        table: None,
        rows: problems.into_iter().map(to_row).collect(),
    };

    if response.omitted > 0 {
        out::note(&format!("warning: {} more problems are not listed", response.omitted));
    }
    out::list(&listing, args)?;
    if args.format.is_none() && !args.quiet {
        hints.iter().for_each(|hint| out::note(hint));
    }
    Ok(())
}

async fn list_webhooks(client: &Client, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name"])?;
    let response =
        call("list webhooks", client.alerts().list_webhooks(pb::ListWebhooksRequest {})).await?;

    let to_row = |webhook: pb::WebhookSummary| {
        row([
            ("ID", webhook.name.clone()),
            ("Name", webhook.name),
            ("Origin", webhook.origin),
            ("Delay", out::human::go_duration(Duration::from_secs(webhook.delay_secs))),
            ("Error", webhook.error),
            ("Payload", if webhook.is_text_only { "text" } else { "full" }.to_owned()),
        ])
    };
    let webhooks =
        response.webhooks.into_iter().filter(|webhook| is_wanted(&filters, "name", &webhook.name));

    let listing = Listing {
        columns: &[("Name", "NAME"), ("Origin", "ORIGIN"), ("Delay", "DELAY"), ("Error", "ERROR")],
        extra: &[("ID", "ID"), ("Payload", "PAYLOAD")],
        table: None,
        rows: webhooks.map(to_row).collect(),
    };
    out::list(&listing, args)
}
