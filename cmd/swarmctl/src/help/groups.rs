//! Groups the top-level commands in `swarmctl --help`.

use clap::Command;

/// The headings and their commands, in order. Each command is in exactly one group.
const GROUPS: [(&str, &str); 7] = [
    ("Get started", "machine ingress compose logs console doctor"),
    ("Run applications", "service stack git exec port-forward route image secret config network"),
    ("Keep data", "volume backup restore"),
    ("Watch and troubleshoot", "alert events top task"),
    ("Manage the cluster", "cluster node join-token leave import"),
    ("Manage access", "user context ca"),
    ("Other commands", "version completion"),
];

/// The way from a bare machine to a running site.
const FIRST_STEPS: [(&str, &str); 4] = [
    ("machine init root@m1", "Set up a machine"),
    ("ingress enable --acme-email me@example.com", "Turn on HTTPS"),
    ("compose up -d --build", "Deploy compose.yaml"),
    ("compose logs -f", "Follow its output"),
];

/// Replaces the program's list of commands with the groups. Scripts read that list, so it keeps its
/// form: the heading `Commands:`, no empty line, and two spaces before each command.
pub(super) fn apply(root: Command) -> Command {
    let styles = root.get_styles();
    let header = *styles.get_header();
    let literal = *styles.get_literal();

    let width = root
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
        .map(|command| command.get_name().len())
        .max()
        .unwrap_or_default();
    let mut list = format!("{header}Commands:{header:#}\n");
    for (heading, names) in GROUPS {
        list += &format!(" {header}{heading}{header:#}\n");
        for command in names.split(' ').filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            list += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }

    let mut steps = format!("{header}First steps:{header:#}\n");
    let width = FIRST_STEPS.iter().map(|(line, _)| line.len()).max().unwrap_or_default();
    for (line, purpose) in FIRST_STEPS {
        steps += &format!("  swarmctl {line:width$}  # {purpose}\n");
    }

    root.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{steps}\n{list}\n\
         {header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_top_level_command_is_in_exactly_one_help_group() {
        let root = Cli::documented();
        let shown = root.get_subcommands().filter(|inner| !inner.is_hide_set());
        let mut commands: Vec<_> = shown.map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, all)| all.split(' ')).collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands, "GROUPS must list each command once");
    }

    #[test]
    fn the_help_begins_with_steps_that_work_and_lists_each_command_within_80_columns() {
        let help = Cli::documented().render_help().to_string();
        for (line, _) in FIRST_STEPS {
            let words: Vec<_> = std::iter::once("swarmctl").chain(line.split(' ')).collect();
            assert!(Cli::read(&words).is_ok(), "{line}");
        }
        let (commands, _) = help.split_once("\nOptions:\n").unwrap();
        let (_, list) = commands.split_once("\nCommands:\n").unwrap();
        assert!(list.starts_with(" Get started\n  machine "), "{help}");
        let lines = list.lines().take_while(|line| !line.is_empty());
        let listed = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let grouped = GROUPS.iter().flat_map(|(_, all)| all.split(' '));
        assert!(listed.eq(grouped), "{help}");
        for line in commands.lines() {
            assert!(line.len() <= 80, "shorten the first line of the help: {line}");
        }
    }
}
