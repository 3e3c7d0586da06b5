//! Commands that the programs propose exist, and do what is promised of them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Cluster};
use nix::sys::signal::Signal;

use crate::commands::{ctl, has};
use crate::support::{SOON, mark, processes};

/// Values for what people are to fill in.
const PLACEHOLDERS: [(&str, &str); 8] = [
    ("N", "2"),
    ("CORES", "0.001"),
    ("SIZE", "8M"),
    ("DURATION", "1m"),
    ("ADDR", "m1"),
    ("HOST:PORT", "m1:2377"),
    ("{label}", "a=b"),
    ("{flags}", "--force"),
];

/// The commands in backquotes, without their program's shell quotes and placeholders.
fn proposed(text: &str) -> Vec<Vec<String>> {
    let filled = |word: &str| {
        let known = PLACEHOLDERS.iter().find(|(name, _)| *name == word);
        let word = known.map_or(word, |(_, value)| value);
        word.trim_matches('\'').to_owned()
    };
    let starts = text.match_indices("`swarm").map(|(at, _)| &text[at + 1..]);
    let lines = starts.filter_map(|rest| Some(rest.split_once('`')?.0));
    let lines = lines.filter(|line| line.starts_with("swarmctl ") || line.starts_with("swarmd "));
    let words = |line: &str| {
        // A backslash continues a string of Rust on the next line.
        let words = line.split_whitespace().filter(|word| *word != "\\");
        words.map(filled).collect()
    };
    lines.map(words).collect()
}

/// Adds what the product's sources below a folder propose.
fn collect(dir: &Path, found: &mut BTreeSet<Vec<String>>) -> Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() && !path.ends_with("tests") {
            collect(&path, found)?;
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            let text = std::fs::read_to_string(&path)?;
            let code = text.lines().take_while(|line| *line != "mod tests {");
            let code: Vec<_> = code.filter(|l| !l.trim().starts_with("//")).collect();
            found.extend(proposed(&code.join("\n")));
        }
    }
    Ok(())
}

#[test]
fn every_command_that_a_sentence_proposes_is_understood() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut found = BTreeSet::new();
    for folder in ["crates", "cmd/swarmd", "cmd/swarmctl"] {
        collect(&root.join(folder), &mut found)?;
    }
    assert!(found.len() > 40, "{found:?}");
    let (binaries, nowhere) = (Binaries::built()?, tempfile::tempdir()?);
    for words in found {
        // `swarmd run{}` gets its flags at run time; a whole word in braces is a name.
        let known = |word: &String| match word.split_once('{') {
            Some(("", _)) => "web".to_owned(),
            Some((before, _)) => before.to_owned(),
            None => word.clone(),
        };
        let args = words[1..].iter().map(known);
        // Nothing is carried out: one finds no daemon, the other stops at the help.
        let mut command;
        if words[0] == "swarmctl" {
            command = Command::new(binaries.swarmctl());
            command.arg("-s").arg(nowhere.path().join("s")).args(args);
        } else {
            command = Command::new(binaries.swarmd());
            command.args(args).arg("--help");
        }
        let done = command.stdin(Stdio::null()).output()?;
        let said = String::from_utf8_lossy(&done.stderr);
        // A sentence may leave a name or a value to its reader.
        let is_open = said.contains("required arguments") || said.contains("value is required");
        assert!(
            done.status.code() != Some(2) || is_open,
            "{words:?}: {said}"
        );
    }
    Ok(())
}

/// Runs the command with `part` in it that `task explain` comes to propose.
fn follow(cluster: &Cluster, target: &str, part: &str) -> Result<()> {
    let words = cluster.wait(&format!("advice with {part}"), SOON, |_| {
        let said = ctl(cluster, &format!("task explain {target}"))?.ok()?;
        let mut all = proposed(&said).into_iter();
        let found = all.find(|words| words.iter().any(|word| word == part));
        found.context(said).map(Some)
    })?;
    ctl(cluster, &words[1..].join(" "))?.ok().map(drop)
}

#[test]
fn what_is_proposed_for_a_task_that_waits_makes_it_run() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let cases = [
        ("--constraint=node.labels.a==b", "--constraint-rm", 1),
        ("--constraint=node.labels.a==b", "--label-add", 1),
        ("--affinity=service==none", "--affinity-rm", 1),
        ("--depends-on=none", "--depends-on-rm", 1),
        ("--reserve-cpu=9000", "--reserve-cpu", 1),
        ("--reserve-memory=9000G", "--reserve-memory", 1),
        ("--replicas-max-per-node=1", "--replicas-max-per-node", 2),
    ];
    for (n, (flag, remedy, replicas)) in cases.into_iter().enumerate() {
        let create = "service create -d --update-monitor=100ms --no-resolve-image";
        ctl(
            &cluster,
            &format!("{create} --name=s{n} --replicas={replicas} {flag} a"),
        )?
        .ok()?;
        follow(&cluster, &format!("s{n}"), remedy)?;
        cluster.wait_running(0, &format!("s{n}"), replicas, SOON)?;
    }
    Ok(())
}

fn parent_of(pid: i32) -> Result<i32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"));
    Ok(parent.context("no parent")?.trim().parse()?)
}

/// No sentence is read as "lost", so only the type that the agent sent can lead to this advice.
#[test]
fn why_a_task_ended_reaches_the_leader_and_outlives_it() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let create = "service create --update-monitor=100ms --restart-condition=none --name=web";
    let line = format!("{create} --env=MARK={} a sleep 900", mark(&cluster, "web"));
    ctl(&cluster, &line)?.ok()?;
    let task = cluster.wait_running(0, "web", 1, SOON)?.remove(0).id;
    let pid = processes(&cluster, "web").first().context("no task")?.pid;
    integration::signal(parent_of(pid)?, Signal::SIGKILL);
    integration::signal(pid, Signal::SIGKILL);
    cluster.wait("the task to fail", SOON, |cluster| {
        let tasks = cluster.list_tasks(0, "web")?;
        Ok(tasks.iter().any(|t| t.state == "failed").then_some(()))
    })?;
    cluster.stop(0)?;
    cluster.resume(0)?;
    follow(&cluster, &task, "--force")?;
    cluster.wait_running(0, "web", 1, SOON).map(drop)
}

#[test]
fn a_grace_period_that_is_raised_holds_for_the_tasks_that_the_update_stops() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let (traps, saved) = (cluster.dir().join("traps"), cluster.dir().join("saved"));
    let script =
        format!("trap 'sleep 1; touch {saved:?}; exit' TERM; touch {traps:?}; sleep 900 & wait");
    let create = "service create --update-monitor=100ms --stop-grace-period=1ms --name=db a sh -c";
    let words: Vec<_> = create.split(' ').chain([script.as_str()]).collect();
    cluster.ctl_ok(0, &words)?;
    cluster.wait("the trap", SOON, |_| Ok(traps.exists().then_some(())))?;
    ctl(&cluster, "service update --stop-grace-period=5m db")?.ok()?;
    ensure!(saved.exists(), "the old task was killed");
    Ok(())
}

#[test]
fn a_manager_leaves_by_the_advice_that_it_is_given() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    has(
        ctl(&cluster, "cluster status")?.ok()?,
        "can lose no manager",
    );
    has(
        ctl(&cluster, "node ls --format={{.Agent}}")?.ok()?,
        "swarmd ",
    );
    let dirs = [0, 1].map(|node| format!("--state-dir={}", cluster.node(node).state_dir.display()));
    has(
        cluster
            .ctl(1, &["leave", "--force", &dirs[0]])?
            .refused(1)?,
        "is not the state directory",
    );
    let said = cluster.ctl(1, &["leave", &dirs[1]])?.refused(1)?;
    ctl(&cluster, &proposed(&said)[0][1..].join(" "))?.ok()?;
    let left = cluster.wait("it to be a worker and leave", SOON, |cluster| {
        cluster.ctl(1, &["leave", &dirs[1]])?.ok().map(Some)
    })?;
    has(left, "left cluster");
    assert!(cluster.ended(1, SOON)?.success());
    let said = cluster.wait("the other one to be alone", SOON, |cluster| {
        let said = cluster.ctl(0, &["leave", &dirs[0]])?.refused(1)?;
        Ok(said.contains("only manager").then_some(said))
    })?;
    let line = format!("{} {}", proposed(&said)[0][1..].join(" "), dirs[0]);
    has(ctl(&cluster, &line)?.ok()?, "log was deleted");
    Ok(())
}

#[test]
fn pruning_asks_and_leaves_the_networks_that_are_used() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    for line in [
        "network create used",
        "network create idle",
        "network create --label=a=b marked",
        "service create -d --replicas=0 --network=used --publish=8080:80 a",
    ] {
        ctl(&cluster, line)?.ok()?;
    }
    let unanswered = cluster.ctl_command(0, &["network", "prune"]).output()?;
    assert_eq!(unanswered.status.code(), Some(1));
    assert_eq!(
        ctl(&cluster, "network prune -f --filter=label=a")?.ok()?,
        "marked\n"
    );
    assert_eq!(ctl(&cluster, "network prune -f")?.ok()?, "idle\n");
    Ok(())
}

#[test]
fn a_crash_loop_that_is_scaled_to_0_keeps_its_error_and_its_output() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let create = "service create -d --restart-delay=1h --name=web a sh -c";
    let words: Vec<_> = create.split(' ').chain(["echo oops; exit 3"]).collect();
    cluster.ctl_ok(0, &words)?;
    let wait_for = |count: usize| {
        cluster.wait("the records", SOON, |cluster| {
            Ok((cluster.list_tasks(0, "web")?.len() == count).then_some(()))
        })
    };
    wait_for(2)?;
    ctl(&cluster, "service scale web=0")?.ok()?;
    wait_for(1)?;
    has(
        ctl(&cluster, "service ps --no-trunc web")?.ok()?,
        "exit (3)",
    );
    assert_eq!(ctl(&cluster, "logs --raw web")?.ok()?, "oops\n");
    ctl(&cluster, "service rm web")?.ok().map(drop)
}
