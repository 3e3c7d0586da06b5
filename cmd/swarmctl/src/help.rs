//! Adds examples, groups and aliases to the help texts and the manual pages.

mod aliases;
mod groups;

use clap::{Arg, Command};

/// One example per line. Each appears in the help of its subcommand.
const EXAMPLES: &str = "\
service create --name web --replicas 3 --publish 8080:80 nginx
service create --name backup --mode replicated-job --schedule '0 3 * * *' alpine date
service update --image nginx:1.27 --update-order start-first web
service update --env-add LEVEL=debug --publish-rm 80 web
service plan --replicas 20 web
service scale web=10 api=2
service ls --format '{{.Name}} {{.Replicas}}'
service ps --filter desired-state=running web
service inspect --format '{{json .Spec.Labels}}' web
service logs --follow --tail 10 web
logs --since 10m web.2
exec -it web sh
task explain web
events --follow --filter service=web
events --warnings --since 1h
top --sort memory
doctor --bundle report.tar.gz
node drain w1
node update --availability active --label-add disk=ssd w1
machine init root@m1
machine add --manager root@m2 root@m3
machine add --label disk=ssd ubuntu@w1
machine ssh w1 df -h
machine upgrade --all --from ./new
machine patch --all
machine create --driver hcloud -o type=cx23 -o ssh-key=laptop w2
node reboot --all --plan
node reboot --all --if-needed
context create prod ssh://root@m1
compose up -d
compose up -d --build
compose up --dry-run --remove-orphans
compose run --rm web ./manage.py migrate
compose exec db psql -U postgres
compose stop --timeout 30 worker
compose cp web:/app/report.csv .
compose sync ./dags
compose port-forward db 15432:5432
port-forward shop_db 5432
compose logs --follow --tail 10 web
restore shop
compose status
compose status --format json
compose history
compose history 4
compose env set DB_PASSWORD
compose rollback
compose rollback 4
stack deploy -c compose.yaml -c production.yaml shop
stack deploy --dry-run --prune shop
git add shop git@git.example.com:acme/ops.git --path shop --host shop.example.com
git sync shop --dry-run
git update shop --preview-branches 'feature/*'
image push shop/web:1.4
image push --file web.tar.gz
ingress enable --acme-email ops@example.com
user add ci --role deployer --stack shop --token
user add eve --role viewer
secret create password ./password.txt
config create site ./nginx.conf
network create --subnet 10.1.0.0/24 backend
import --dry-run --secrets
import --secrets --skip db
ca --rotate
ca --rotate --ca-cert root.pem --ca-key root-key.pem
join-token --rotate worker";

/// Completes the definition of all commands.
pub(crate) fn complete(root: Command) -> Command {
    let root = root.mut_subcommands(|command| add_examples(command, ""));
    groups::apply(aliases::apply(root))
}

fn add_examples(mut command: Command, parents: &str) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    let examples = EXAMPLES.lines().filter(|line| line.starts_with(&path));
    let examples: String = examples.map(|line| format!("\n  swarmctl {line}")).collect();
    if !examples.is_empty() && !command.has_subcommands() {
        let before = command.get_after_help().map(|text| format!("{text}\n\n"));
        command = command.after_help(format!("{}Examples:{examples}", before.unwrap_or_default()));
    }
    // Otherwise a positional argument inherits the heading of the flags declared before it.
    let unheaded = |arg: Arg| if arg.is_positional() { arg.help_heading(None) } else { arg };
    command.mut_args(unheaded).mut_subcommands(|inner| add_examples(inner, &path))
}

/// Returns the innermost subcommand that `words` name, and its path.
pub(crate) fn named<'a>(mut command: &'a Command, words: &[String]) -> (&'a Command, String) {
    let mut path = Vec::new();
    for word in words {
        if let Some(inner) = command.find_subcommand(word) {
            path.push(inner.get_name());
            command = inner;
        }
    }
    (command, path.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_example_is_read_and_shown() {
        for example in EXAMPLES.lines() {
            let words = crate::parse::words::split(&format!("swarmctl {example}")).unwrap();
            assert!(Cli::read(&words).is_ok(), "{example}");
            let help = named(&Cli::documented(), &words).0.clone().render_help().to_string();
            assert!(help.contains(example), "{help}");
        }
    }
}
