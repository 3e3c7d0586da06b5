//! Suggests the equivalents of Docker's commands and flags. clap's own suggestions use spelling
//! alone, and would offer `--publish-rm` for `--publish`.

use std::ffi::OsStr;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use docker_cli::spec::field_source::Source;

use crate::client::Client;
use crate::error::CliError;
use crate::help;
use crate::resolve::Named;

const SUGGESTIONS_MAX: usize = 5;

/// Docker's commands and their equivalents. The first match wins.
const COMMANDS: [(&[&str], &str); 14] = [
    (&["swarm init", "init"], "swarmd init"),
    (&["swarm join", "join"], "swarmd join"),
    (&["swarm leave"], "swarmctl leave"),
    (&["swarm join-token"], "swarmctl join-token"),
    (&["swarm update"], "swarmctl cluster update"),
    (&["swarm", "info", "status"], "swarmctl cluster status"),
    (&["ps"], "swarmctl task ls"),
    (&["ls", "services"], "swarmctl service ls"),
    (&["run", "create"], "swarmctl service create"),
    (&["scale"], "swarmctl service scale"),
    (&["rm"], "swarmctl service rm"),
    (&["inspect"], "swarmctl service inspect"),
    (&["restart"], "swarmctl service update --force"),
    (&["deploy", "up"], "swarmctl compose up"),
];

const STACK_CONFIG: &str =
    "there is no command 'config': `swarmctl stack deploy --dry-run` shows what files mean";

/// Commands of `docker compose` that exist for services.
const COMPOSE_COMMANDS: [(&str, &str); 1] = [("scale", "swarmctl service scale")];

/// Flags of `docker run`, and what services have instead.
const FLAGS: [(&[&str], &str); 11] = [
    (&["-v", "--volume", "--tmpfs"], "mount"),
    (&["-m", "--memory"], "limit-memory"),
    (&["--memory-reservation"], "reserve-memory"),
    (&["--cpus"], "limit-cpu"),
    (&["--restart"], "restart-condition"),
    (&["--add-host"], "host"),
    (&["--net"], "network"),
    (&["-p", "--port"], "publish"),
    (&["-e"], "env"),
    (&["-l"], "label"),
    (&["-i", "--interactive"], "stdin-open"),
];

/// Replaces clap's suggestion if a better one is known.
pub(crate) fn improve(
    error: clap::Error,
    root: &Command,
    line: &[impl AsRef<OsStr>],
) -> clap::Error {
    let words: Vec<_> =
        line.iter().skip(1).map(|word| word.as_ref().to_string_lossy().into_owned()).collect();
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    let arg = context(ContextKind::InvalidArg);

    let suggestion = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            command(root, &words, context(ContextKind::InvalidSubcommand))
        }
        ErrorKind::UnknownArgument => flag(help::named(root, &words).0, arg),
        ErrorKind::ValueValidation if error.to_string().contains("invalid digit") => {
            let value = context(ContextKind::InvalidValue);
            Some(format!("invalid value {value:?} for '{arg}': expected a whole number such as 3"))
        }
        _ => None,
    };

    match suggestion {
        Some(text) => clap::Error::raw(error.kind(), text + "\n"),
        None => error,
    }
}

/// Suggests the equivalent of an unknown subcommand.
fn command(root: &Command, words: &[String], unknown: &str) -> Option<String> {
    let (before, typed) = words.split_at(words.iter().position(|word| word == unknown)?);
    match (help::named(root, before).1.as_str(), unknown) {
        ("stack", "config") => return Some(STACK_CONFIG.to_owned()),
        ("compose", _) => {
            let (_, meant) = COMPOSE_COMMANDS.iter().find(|(alias, _)| *alias == unknown)?;
            return Some(format!(
                "there is no command '{unknown}': use `{meant}`, and name the service \
                 PROJECT_SERVICE"
            ));
        }
        ("" | "service", _) => {}
        _ => return None,
    }
    let typed = typed.join(" ") + " ";
    COMMANDS.iter().find_map(|(aliases, meant)| {
        let alias = aliases.iter().find(|alias| typed.starts_with(&format!("{alias} ")))?;
        Some(format!("there is no command '{alias}': use `{meant}`"))
    })
}

/// Suggests the equivalent of an unknown flag, with or without the suffix `-add`.
fn flag(command: &Command, unknown: &str) -> Option<String> {
    let known = FLAGS.iter().find(|(aliases, _)| aliases.contains(&unknown));
    let name = known.map_or(unknown.trim_start_matches('-'), |(_, name)| name);
    let forms = [name.trim_end_matches("-add").to_owned(), format!("{name}-add")];
    let mut longs = command.get_arguments().filter_map(|arg| arg.get_long());
    let meant = longs.find(|long| forms.iter().any(|form| form == long))?;
    Some(format!("unexpected argument '{unknown}': use --{meant}"))
}

/// Adds the relevant flags to a service's validation error.
pub(crate) fn with_flags(mut error: CliError) -> CliError {
    if let CliError::Call { why, code: tonic::Code::InvalidArgument, .. } = &mut error {
        *why = Source::Flags.explain(why);
    }
    error
}

/// Suggests `shop_web` if `web` was not found, because a compose file has the short name.
pub(crate) async fn with_full_name(client: &Client, error: CliError) -> CliError {
    let CliError::NoSuch { kind: "service" | "service or task", wanted } = &error else {
        return error;
    };
    let (short, slot) = wanted.split_at(wanted.find('.').unwrap_or(wanted.len()));
    let suffix = format!("_{short}");
    let all = deploy::services(client, None).await.unwrap_or_default();
    let names = all.iter().map(Named::name);
    let names = names.filter(|name| name.ends_with(&suffix));
    let mut names: Vec<_> = names.map(|name| format!("{name}{slot}")).collect();
    names.sort();
    names.truncate(SUGGESTIONS_MAX);
    if names.is_empty() {
        error
    } else {
        CliError::Failed(format!("{error}\nhint: did you mean {}?", names.join(" or ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    fn refusal(line: &str) -> clap::Error {
        Cli::read(&line.split(' ').collect::<Vec<_>>()).unwrap_err()
    }

    #[test]
    fn suggests_equivalents_of_docker_commands() {
        for (line, meant) in [
            ("service update --publish 80:80 a", "use --publish-add"),
            ("service update -e A=b a", "use --env-add"),
            ("service create --env-add A=b a", "use --env"),
            ("service create -v /d:/d a", "use --mount"),
            ("service create --memory=1G a", "use --limit-memory"),
            ("service create --replicas=abc a", "a whole number such as 3"),
            ("node update --label a=b n", "use --label-add"),
            ("swarm init --advertise-addr a", "`swarmd init`"),
            ("swarm join-token worker", "`swarmctl join-token`"),
            (
                "compose scale web=3",
                "`swarmctl service scale`, and name the service PROJECT_SERVICE",
            ),
            ("-s a.sock scale web=3", "`swarmctl service scale`"),
        ] {
            let error = refusal(&format!("swarmctl {line}"));
            assert!(error.to_string().trim_end().ends_with(meant), "{error}");
            assert_eq!(error.exit_code(), 2);
        }
    }

    #[test]
    fn every_command_that_is_proposed_exists() {
        for (_, meant) in COMMANDS.iter().filter(|(_, c)| c.starts_with("swarmctl")) {
            assert_eq!(refusal(&format!("{meant} --help")).kind(), ErrorKind::DisplayHelp);
        }
    }
}
