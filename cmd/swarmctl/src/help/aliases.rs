//! Gives flags that mean the same in several commands a name that works in all of them.

use clap::{Arg, Command};

/// A command, or an empty string for all but `compose`; one of its flags; and that flag's alias.
/// `compose` keeps Docker's meanings: its `--detach` waits, and its `--timeout` is for stopping.
const ALIASES: [(&str, &str, &str); 8] = [
    ("", "detach", "no-wait"),
    ("", "timeout", "wait-timeout"),
    ("backup", "cron", "schedule"),
    ("backup", "check-cron", "check-schedule"),
    ("backup", "time-zone", "schedule-timezone"),
    ("service", "schedule", "cron"),
    ("service", "schedule-timezone", "time-zone"),
    ("machine", "abandon-volumes", "abandon"),
];

/// Adds the aliases to all commands.
pub(super) fn apply(root: Command) -> Command {
    root.mut_subcommands(|command| {
        let top = command.get_name().to_owned();
        add(command, &top)
    })
}

fn add(command: Command, top: &str) -> Command {
    let longs = command.get_arguments().filter_map(Arg::get_long);
    let taken: Vec<_> = longs.map(str::to_owned).collect();
    let aliased = |arg: Arg| {
        let found = ALIASES.iter().find(|(scope, flag, alias)| {
            (*scope == top || (scope.is_empty() && top != "compose"))
                && arg.get_long() == Some(*flag)
                && !taken.iter().any(|long| long == alias)
        });
        match found {
            Some((_, _, alias)) => arg.visible_alias(*alias),
            None => arg,
        }
    };
    (command.mut_args(aliased)).mut_subcommands(|inner| add(inner, top))
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;

    fn read(line: &str) -> String {
        let words: Vec<_> = std::iter::once("swarmctl").chain(line.split(' ')).collect();
        format!("{:?}", Cli::read(&words).unwrap().command)
    }

    #[test]
    fn an_alias_means_the_same_as_the_released_spelling() {
        for (alias, released) in [
            ("stack deploy --no-wait s", "stack deploy -d s"),
            ("volume move --no-wait v n", "volume move -d v n"),
            ("node drain --wait-timeout 5m n", "node drain --timeout 5m n"),
            ("compose up --wait-timeout 5m", "compose up --wait-timeout 300"),
            ("machine rm -f --abandon n", "machine rm -f --abandon-volumes n"),
            ("ingress update --http-port 81", "ingress enable --http-port 81"),
            ("backup operations", "backup ps"),
            (
                "service update --cron @daily --time-zone UTC s",
                "service update --schedule @daily --schedule-timezone UTC s",
            ),
            (
                "backup target update --schedule @daily --schedule-timezone UTC t",
                "backup target update --cron @daily --time-zone UTC t",
            ),
        ] {
            assert_eq!(read(alias), read(released));
        }
    }

    #[test]
    fn compose_keeps_the_meanings_of_docker() {
        assert_ne!(read("compose up --no-wait"), read("compose up -d"));
    }
}
