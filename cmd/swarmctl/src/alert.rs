//! `alert …`: the cluster's problems, and the webhooks that report them.

mod channels;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use clap::{Args, Subcommand};
use wire::swarm::v1 as pb;

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out::listing::{ListArgs, Listing, Row};
use crate::parse::filter::Filters;
use crate::{input, out};

/// Commands about problems.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List past problems, with their start and duration
    History(crate::history::problems::HistoryArgs),
    /// List the current problems of the cluster
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Keep an open problem from being reported for a time
    Mute {
        /// How long the mute lasts, up to 7d
        #[arg(long = "for", value_name = "DURATION")]
        #[arg(value_parser = crate::parse::scalar::duration_with_days)]
        duration: Duration,
        /// Kind of the problem and name of its object, such as "node-down n1"
        #[arg(required = true)]
        problem: Vec<String>,
    },
    /// End the mute of a problem
    Unmute {
        /// Kind of the problem and name of its object, such as "node-down n1"
        #[arg(required = true)]
        problem: Vec<String>,
    },
    /// Manage the webhooks that are told when the list of problems changes
    #[command(subcommand)]
    Webhook(Webhook),
    /// Manage the e-mail addresses that are told when the list of problems changes
    #[command(subcommand)]
    Email(channels::Email),
    /// Manage the ntfy topics that are told when the list of problems changes
    #[command(subcommand)]
    Ntfy(channels::Ntfy),
    /// Manage the URLs that the leader keeps calling, so that others notice when it stops
    #[command(subcommand)]
    Heartbeat(channels::Heartbeat),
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
        #[command(flatten)]
        filter: FilterArgs,
        /// Name of the webhook
        name: String,
        /// The URL that the leader posts JSON to, or "-" to read it from standard input
        url: String,
    },
    #[command(flatten)]
    Manage(Manage),
}

/// The options that limit what a receiver is told about.
#[derive(Debug, Args)]
pub(crate) struct FilterArgs {
    /// Report only the problems of this stack and of the cluster itself; the name may end in "*"
    #[arg(long = "stack", value_name = "STACK", value_delimiter = ',')]
    stacks: Vec<String>,
    /// The lowest severity that is reported
    #[arg(long, value_parser = ["warning", "critical"], default_value = "warning")]
    severity: String,
}

impl FilterArgs {
    fn apply(self, request: pb::AddWebhookRequest) -> pb::AddWebhookRequest {
        let is_critical_only = self.severity == "critical";
        pb::AddWebhookRequest { stacks: self.stacks, is_critical_only, ..request }
    }
}

/// The commands that all kinds of receivers have.
#[derive(Debug, Subcommand)]
pub(crate) enum Manage {
    /// List the receivers, with the error of the last delivery
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Send to a receiver now
    Test {
        /// Name of the receiver
        name: String,
    },
    /// Remove a receiver
    #[command(alias = "remove")]
    Rm {
        /// Name of the receiver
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
    match command {
        Command::History(args) => crate::history::problems::run(client, &args).await,
        Command::Ls(args) => list_problems(client, &args).await,
        Command::Mute { duration, problem } => mute(client, problem.join(" "), duration).await,
        Command::Unmute { problem } => unmute(client, problem.join(" ")).await,
        Command::Email(command) => command.run(client).await,
        Command::Ntfy(command) => command.run(client).await,
        Command::Heartbeat(command) => command.run(client).await,
        Command::Webhook(Webhook::Manage(command)) => manage(client, command, None).await,
        Command::Webhook(Webhook::Add { delay, payload, filter, name, url }) => {
            let is_text_only = payload == "text";
            let request = filter.apply(add_request(name, url, delay)?);
            add(client, pb::AddWebhookRequest { is_text_only, ..request }).await
        }
    }
}

async fn mute(client: &Client, problem: String, duration: Duration) -> Result<()> {
    let request = pb::MuteProblemRequest { problem, duration_secs: duration.as_secs() };
    let muted = call("mute the problem", client.alerts().mute_problem(request)).await?;
    out::print(&muted.key)
}

async fn unmute(client: &Client, problem: String) -> Result<()> {
    let request = pb::UnmuteProblemRequest { problem };
    let unmuted = call("end the mute", client.alerts().unmute_problem(request)).await?;
    out::print(&unmuted.key)
}

fn add_request(name: String, url: String, delay: Duration) -> Result<pb::AddWebhookRequest> {
    let url = match url.as_str() {
        "-" => read_secret("URL")?.trim().to_owned(),
        _ => url,
    };
    Ok(pb::AddWebhookRequest { name, url, delay_secs: delay.as_secs(), ..Default::default() })
}

/// Reads a secret from standard input, without the line ending that editors add.
fn read_secret(what: &str) -> Result<String> {
    let text = input::text(Path::new("-"))
        .map_err(|why| CliError::Failed(format!("cannot read the {what}: {why}")))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(CliError::Usage(format!("standard input has no {what}"))),
        secret => Ok(secret.to_owned()),
    }
}

async fn add(client: &Client, request: pb::AddWebhookRequest) -> Result<()> {
    let name = request.name.clone();
    let noun = if request.channel.is_some() { "receiver" } else { "webhook" };
    call(&format!("add {noun} {name}"), client.alerts().add_webhook(request)).await?;
    out::print(&name)
}

/// Runs a command of the receivers of one kind. Those of `alert webhook` cover all kinds.
async fn manage(
    client: &Client,
    command: Manage,
    kind: Option<pb::AlertChannelKind>,
) -> Result<()> {
    let mut alerts = client.alerts();
    let named = |name: &String| pb::WebhookRequest { name: name.clone() };

    match command {
        Manage::Ls(args) => list_webhooks(client, &args, kind).await,
        Manage::Test { name } => {
            let tested =
                call(&format!("deliver to {name}"), alerts.test_webhook(named(&name))).await?;
            if !tested.answer.is_empty() {
                out::note(&format!("note: the receiver answered: {}", tested.answer));
            }
            out::print(&name)
        }
        Manage::Rm { name } => {
            call(&format!("remove receiver {name}"), alerts.remove_webhook(named(&name))).await?;
            out::print(&name)
        }
    }
}

async fn list_problems(client: &Client, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["kind"])?;
    let response =
        call("list problems", client.alerts().list_problems(pb::ListProblemsRequest {})).await?;

    let time_left = |secs: &u64| out::human::go_duration(Duration::from_secs(*secs));
    let to_row = |problem: pb::Problem| {
        let key = monitoring::problems::key(&problem);
        row([
            ("Muted", response.muted_secs.get(&key).map(time_left).unwrap_or_default()),
            ("ID", key),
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
        extra: &[("ID", "ID"), ("Object", "OBJECT"), ("Hint", "HINT"), ("Muted", "MUTED")],
        table: None,
        rows: problems.into_iter().map(to_row).collect(),
    };

    if response.omitted > 0 {
        out::note(&format!("warning: {} more problems are not listed", response.omitted));
    }
    out::list(&listing, args)?;
    if args.format.is_none() && !args.quiet {
        hints.iter().for_each(|hint| out::note(hint));
        for (key, secs) in &response.muted_secs {
            out::note(&format!("note: {} is muted for {}", key.trim(), time_left(secs)));
        }
    }
    Ok(())
}

/// The fields of a receiver. The table has the first ones, and the filters only if they are in use.
const RECEIVER_COLUMNS: &[(&str, &str)] = &[
    ("Name", "NAME"),
    ("Origin", "ORIGIN"),
    ("Delay", "DELAY"),
    ("Error", "ERROR"),
    ("Stacks", "STACKS"),
    ("Severity", "SEVERITY"),
    ("ID", "ID"),
    ("Payload", "PAYLOAD"),
    ("Type", "TYPE"),
    ("To", "TO"),
];
const COLUMNS_WITHOUT_FILTERS: usize = 4;
const COLUMNS_WITH_FILTERS: usize = 6;

async fn list_webhooks(
    client: &Client,
    args: &ListArgs,
    kind: Option<pb::AlertChannelKind>,
) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name"])?;
    let response =
        call("list webhooks", client.alerts().list_webhooks(pb::ListWebhooksRequest {})).await?;

    for webhook in &response.webhooks {
        for pattern in &webhook.unmatched_stacks {
            let name = &webhook.name;
            out::note(&format!("warning: --stack {pattern} of receiver {name} matches no stack"));
        }
    }

    let has_filters = response
        .webhooks
        .iter()
        .any(|webhook| webhook.is_critical_only || !webhook.stacks.is_empty());

    let to_row = |webhook: pb::WebhookSummary| {
        let channel = webhook.channel.unwrap_or_default();
        row([
            ("Type", channels::name(channel.kind()).to_owned()),
            ("To", channel.mail_to.join(", ")),
            ("ID", webhook.name.clone()),
            ("Name", webhook.name),
            ("Origin", webhook.origin),
            ("Delay", out::human::go_duration(Duration::from_secs(webhook.delay_secs))),
            ("Error", webhook.error),
            ("Stacks", webhook.stacks.join(", ")),
            ("Severity", if webhook.is_critical_only { "critical" } else { "warning" }.to_owned()),
            ("Payload", if webhook.is_text_only { "text" } else { "full" }.to_owned()),
        ])
    };
    let webhooks = response
        .webhooks
        .into_iter()
        .filter(|webhook| is_wanted(&filters, "name", &webhook.name))
        .filter(|webhook| {
            kind.is_none() || kind == webhook.channel.as_ref().map(pb::AlertChannel::kind)
        });

    let shown = if has_filters { COLUMNS_WITH_FILTERS } else { COLUMNS_WITHOUT_FILTERS };
    let (columns, extra) = RECEIVER_COLUMNS.split_at(shown);
    let listing = Listing { columns, extra, table: None, rows: webhooks.map(to_row).collect() };
    out::list(&listing, args)
}
