//! Completion scripts and manual pages, generated from the definition of the command line.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Command;
use clap_complete::Shell;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::parse::filter::Filters;
use crate::resolve::Named;
use crate::secret_config::Kind;
use crate::{help, list, out};

// The generated scripts know commands and flags; these additions ask the cluster for names.
const BASH: &str = r#"
_swarmctl_with_names() {
    local name names=() word=${COMP_WORDS[COMP_CWORD]}
    if [[ $word != -* ]]; then
        while read -r name; do
            [[ $name == "$word"* ]] && names+=("$name")
        done < <(swarmctl names -- "${COMP_WORDS[@]:1:COMP_CWORD-1}" 2>/dev/null)
    fi
    if ((${#names[@]})); then COMPREPLY=("${names[@]}"); else _swarmctl "$@"; fi
}
complete -F _swarmctl_with_names -o bashdefault -o default swarmctl
"#;

const FISH: &str = "
complete -c swarmctl -a '(swarmctl names -- (commandline -opc)[2..] 2>/dev/null)'
";

const ZSH: &str = r#"_swarmctl() {
    local -a names=(${(f)"$(swarmctl names -- ${words[2,CURRENT-1]} 2>/dev/null)"})
    compadd -a names && return
"#;

/// Prints the completion script of a shell.
///
/// # Errors
/// If the output is closed.
pub(crate) fn print(all: &Command, shell: Shell) -> Result<()> {
    let mut script = Vec::new();
    // The generators would offer hidden commands too.
    let mut shown = Command::new("swarmctl")
        .version(env!("CARGO_PKG_VERSION"))
        .args(all.get_arguments())
        .subcommands(all.get_subcommands().filter(|c| !c.is_hide_set()));
    clap_complete::generate(shell, &mut shown, "swarmctl", &mut script);
    let script = String::from_utf8_lossy(&script).into_owned();
    out::print(&match shell {
        Shell::Bash => script + BASH,
        Shell::Fish => script + FISH,
        Shell::Zsh => script.replacen("_swarmctl() {\n", ZSH, 1),
        _ => script,
    })
}

/// Prints the object names that can complete these words, one per line.
pub(crate) async fn names(client: &Client, root: Command, words: &[String]) -> Result<()> {
    fn names_of(objects: &[impl Named]) -> BTreeSet<String> {
        objects.iter().map(|object| object.name().to_owned()).collect()
    }

    let entry_names = async |kind: Kind| -> Result<_> {
        let entries = kind.list(client, &Filters::parse(&[], &[])?).await?;
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    };

    let names = match kind_after(&root, words).unwrap_or_default().as_str() {
        "service" | "task" | "logs" | "exec" => {
            names_of(&list::services(client, <_>::default()).await?)
        }
        "node" | "machine" => names_of(&list::nodes(client, Vec::new()).await?),
        "network" => names_of(&list::networks(client, <_>::default()).await?),
        "volume" => {
            let volumes = crate::volume::list(client, <_>::default()).await?;
            volumes.into_iter().map(|volume| volume.name).collect()
        }
        "secret" => entry_names(Kind::Secret).await?,
        "config" => entry_names(Kind::Config).await?,
        "stack" => crate::stack::sizes(client).await?.into_keys().collect(),
        _ => BTreeSet::new(),
    };

    // Shells insert completions unquoted, and host names come from untrusted nodes.
    let is_plain = |name: &&String| name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
    names.iter().filter(is_plain).try_for_each(|name| out::print(name))
}

/// Returns the object type that comes next, based on the last flag or else the subcommand.
fn kind_after(root: &Command, words: &[String]) -> Option<String> {
    let (command, path) = help::named(root, words);
    let last = words.last()?;
    let is_last = |arg: &&clap::Arg| {
        arg.get_long().is_some_and(|long| *last == format!("--{long}"))
            || arg.get_short().is_some_and(|short| *last == format!("-{short}"))
    };
    let flag = command.get_arguments().find(is_last);
    if let Some(flag) = flag.filter(|f| f.get_action().takes_values() && !f.is_require_equals_set())
    {
        // The first word of a flag names the type, as in `--network-add`.
        return Some(flag.get_long()?.split('-').next()?.to_owned());
    }
    command
        .get_positionals()
        .next()
        .filter(|_| !["create", "init", "add"].contains(&command.get_name()))?;
    Some(path.split(' ').next()?.to_owned())
}

/// Writes one manual page for each command.
///
/// # Errors
/// If the directory cannot be written.
pub(crate) fn manual(root: Command, dir: &Path) -> Result<()> {
    let written = clap_mangen::generate_to(root, dir);
    written.map_err(|e| {
        CliError::Failed(format!("cannot write manual pages to {}: {e}", dir.display()))
    })
}
