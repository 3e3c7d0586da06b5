//! `cargo xtask bench`: measures the figures with one build, and publishes them.

mod catalog;
mod page;
mod table;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use self::catalog::{BENCHMARKS, Benchmark};
use crate::workspace::{cargo, root, stdout_of, target_dir};

const USAGE: &str = "usage: cargo xtask bench [--list] [--only NAME[,NAME]] [--programs DIR] \
                     [--rounds N] [--quick]";

/// The pages with tables. The first has all of them.
const PAGES: [&str; 2] = ["design/performance.md", "README.md"];

/// The profiles whose figures may be published.
const PROFILES: [&str; 2] = ["dist", "release"];

/// The default number of repetitions of the slowest benchmarks.
const ROUNDS: u32 = 3;

/// The highest load average of an idle machine.
const IDLE_LOAD_MAX: f64 = 0.5;

#[derive(Default)]
struct Options {
    only: Vec<String>,
    programs: Option<PathBuf>,
    rounds: Option<u32>,
    /// Whether to use small sizes, and to leave the pages alone.
    is_quick: bool,
    is_list: bool,
}

impl Options {
    fn parse(args: &[String]) -> anyhow::Result<Self> {
        let (mut options, mut args) = (Self::default(), args.iter());
        while let Some(flag) = args.next() {
            let mut value = || args.next().context(USAGE);
            match flag.as_str() {
                "--only" => options.only.extend(value()?.split(',').map(String::from)),
                "--programs" => options.programs = Some(std::path::absolute(value()?)?),
                "--rounds" => {
                    let rounds = value()?.parse().ok().filter(|rounds| *rounds > 0);
                    options.rounds = Some(rounds.context("--rounds needs a positive number")?);
                }
                "--quick" => options.is_quick = true,
                "--list" => options.is_list = true,
                _ => bail!(USAGE),
            }
        }
        for name in &options.only {
            ensure!(
                BENCHMARKS.iter().any(|known| known.name == name),
                "unknown benchmark {name:?}\nhint: run `cargo xtask bench --list`"
            );
        }
        Ok(options)
    }

    fn selected(&self) -> impl Iterator<Item = &'static Benchmark> {
        let is_wanted = |name: &str| self.only.is_empty() || self.only.iter().any(|it| it == name);
        BENCHMARKS.iter().filter(move |one| is_wanted(one.name))
    }

    /// Returns the commands of a benchmark, with their sizes filled in.
    fn commands(&self, benchmark: &Benchmark) -> Vec<String> {
        let default = if self.is_quick { 1 } else { ROUNDS };
        let rounds = self.rounds.unwrap_or(default).to_string();
        let word = |word: &'static str| match word.split_once('|') {
            Some((_, quick)) if self.is_quick => quick,
            Some((full, _)) => full,
            None => word,
        };
        let line = |line: &&'static str| line.split(' ').map(word).collect::<Vec<_>>().join(" ");
        let lines = benchmark.commands.iter().map(line);
        lines.map(|line| line.replace("ROUNDS", &rounds)).collect()
    }
}

/// The result of a benchmark that ran to its end.
struct Measurement {
    /// The figures, with their caption.
    markdown: String,
    missed_targets: Vec<String>,
}

/// Runs the task. A benchmark that fails does not stop the others.
pub(crate) fn run(args: &[String]) -> anyhow::Result<()> {
    let options = Options::parse(args)?;
    if options.is_list {
        let width = options.selected().map(|one| one.name.len()).max().unwrap_or_default();
        for benchmark in options.selected() {
            for command in options.commands(benchmark) {
                println!("{:width$}  {command}", benchmark.name);
            }
        }
        return Ok(());
    }
    // The build and the benchmarks raise the load themselves.
    let was_idle = load_average()? <= IDLE_LOAD_MAX;
    let programs = match &options.programs {
        Some(programs) => programs.clone(),
        None => build(if options.is_quick { "release" } else { "dist" })?,
    };
    let origin = origin(&programs, options.is_quick, was_idle)?;

    run_each(
        options.selected(),
        |benchmark| measure(benchmark, &options, &programs, &origin),
        |name, text| if options.is_quick { Ok(()) } else { publish(name, text) },
    )
}

/// Publishes every benchmark that can be measured. Then fails if one could not be measured, or
/// missed a target.
fn run_each<'a>(
    benchmarks: impl Iterator<Item = &'a Benchmark>,
    measure: impl Fn(&Benchmark) -> anyhow::Result<Measurement>,
    mut publish: impl FnMut(&str, &str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut problems = Vec::new();
    let mut unmeasured = Vec::new();
    for benchmark in benchmarks {
        let name = benchmark.name;
        match measure(benchmark) {
            Ok(Measurement { markdown, missed_targets }) => {
                println!("{markdown}");
                publish(name, &markdown)?;
                for target in missed_targets {
                    problems.push(format!("{name} missed a target: {target}"));
                }
            }
            Err(why) => {
                eprintln!("{name}: {why:#}");
                unmeasured.push(name);
            }
        }
    }

    if !unmeasured.is_empty() {
        problems.push(format!(
            "some tables were not measured\nhint: repeat them with --only {}",
            unmeasured.join(",")
        ));
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

fn build(profile: &str) -> anyhow::Result<PathBuf> {
    let mut build = cargo();
    build.args(["build", "--locked", "--profile", profile]);
    build.args(["-p", "swarmd", "-p", "swarmctl", "-p", "swarm-bench"]);
    ensure!(build.status()?.success(), "the build failed");
    Ok(target_dir().join(profile))
}

fn load_average() -> anyhow::Result<f64> {
    let text = fs::read_to_string("/proc/loadavg").context("benchmarks run only on Linux")?;
    Ok(text.split(' ').next().unwrap_or_default().parse()?)
}

/// Describes the build and the machine. Cargo names a directory of programs after its profile.
fn origin(programs: &Path, is_quick: bool, was_idle: bool) -> anyhow::Result<String> {
    let profile = programs.file_name().unwrap_or_default().to_string_lossy();
    ensure!(
        is_quick || PROFILES.contains(&&*profile),
        "cannot publish figures of {}: it is not the directory of an optimized profile\n\
         hint: use a directory named dist or release, or add --quick",
        programs.display()
    );
    let version = stdout_of(Command::new(programs.join("swarmd")).arg("--version"))?;
    let date = stdout_of(Command::new("date").args(["-u", "+%F"]))?;
    let info = fs::read_to_string("/proc/cpuinfo")?;
    let model = info.lines().find(|line| line.starts_with("model name"));
    let model = model.and_then(|line| line.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, model)| model);
    let machine = format!("{} cores ({model})", std::thread::available_parallelism()?);
    let place = other_machine(&fs::read_to_string(root().join(PAGES[0]))?, &machine);
    let caveat = if was_idle {
        ""
    } else {
        " The figures are preliminary, because the machine was not idle."
    };
    Ok(format!(
        "Measured on {} with the `{profile}` build of {}{place}.{caveat}",
        date.trim(),
        version.trim()
    ))
}

/// Names a machine for a caption, unless it is the one that the page names for all its figures.
fn other_machine(page: &str, machine: &str) -> String {
    let is_usual = page.contains(&format!("The machine has {machine}"));
    if is_usual { String::new() } else { format!(", on {machine}") }
}

/// Runs a benchmark, and renders its reports.
fn measure(
    benchmark: &Benchmark,
    options: &Options,
    programs: &Path,
    origin: &str,
) -> anyhow::Result<Measurement> {
    let commands = options.commands(benchmark);
    let reports = commands.iter().map(|line| report(line, programs));
    let reports = reports.collect::<anyhow::Result<Vec<_>>>()?;

    let mut text = String::new();
    for table in benchmark.tables {
        text += &table.render(&reports)?;
        text.push('\n');
    }
    text += origin;
    if let Some(peer) = reports.iter().find_map(|report| report["peer"].as_str()) {
        text += &format!("\nThe peer is {peer}.");
    }

    let missed_targets: Vec<_> = reports.iter().flat_map(missed_targets).collect();
    for target in &missed_targets {
        text += &format!("\nMissed target: {target}.");
    }

    let markdown = format!("{text}\n\n```sh\n{}\n```\n", commands.join("\n"));
    Ok(Measurement { markdown, missed_targets })
}

fn missed_targets(report: &Value) -> Vec<String> {
    let listed = report["missed_targets"].as_array().into_iter().flatten();
    listed.filter_map(Value::as_str).map(String::from).collect()
}

/// Runs a command that prints a JSON report. The report of a failed command counts only if it lists
/// missed targets: any other failure, such as a lost write, makes its figures meaningless.
fn report(line: &str, programs: &Path) -> anyhow::Result<Value> {
    eprintln!("running {line}");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::iter::once(programs.to_owned()).chain(std::env::split_paths(&path));
    let json = line.replace("swarm-bench ", "swarm-bench --format json ");
    let mut shell = Command::new("sh");
    shell.args(["-c", &json]).current_dir(root());
    shell.env("PATH", std::env::join_paths(path)?);
    shell.env("PROGRAMS", programs);
    shell.env("SWARM_BIN_DIR", programs);
    // This keeps hosts.sh away from the hosts of anything else that runs.
    shell.env("RIG", format!("bench{}", std::process::id()));
    let output = shell.stderr(Stdio::inherit()).output()?;
    let text = String::from_utf8_lossy(&output.stdout);

    let report = serde_json::from_str::<Value>(&text);
    let has_missed = report.as_ref().is_ok_and(|report| !missed_targets(report).is_empty());
    ensure!(output.status.success() || has_missed, "`{line}` failed\n{text}");
    report.with_context(|| format!("cannot read the report of `{line}`"))
}

fn publish(name: &str, text: &str) -> anyhow::Result<()> {
    for path in PAGES.map(|page| root().join(page)) {
        if let Some(page) = page::with_block(&fs::read_to_string(&path)?, name, text) {
            fs::write(&path, page)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> anyhow::Result<Options> {
        Options::parse(&line.split(' ').map(String::from).collect::<Vec<_>>())
    }

    #[test]
    fn each_block_of_the_pages_has_a_benchmark_and_each_benchmark_a_block() {
        let [all, readme] = PAGES.map(|page| fs::read_to_string(root().join(page)).unwrap());
        let names: Vec<_> = BENCHMARKS.iter().map(|one| one.name).collect();
        assert_eq!(page::blocks(&all), names);
        let headlines = page::blocks(&readme);
        assert!(!headlines.is_empty() && headlines.iter().all(|name| names.contains(name)));
    }

    #[test]
    fn a_quick_run_has_small_sizes_and_one_round() {
        let benchmark =
            Benchmark { name: "", commands: &["run --tasks 1000|10 ROUNDS"], tables: &[] };
        for (flags, command) in [
            ("--only deploy", "run --tasks 1000 3"),
            ("--rounds 5", "run --tasks 1000 5"),
            ("--quick", "run --tasks 10 1"),
        ] {
            assert_eq!(parse(flags).unwrap().commands(&benchmark), [command]);
        }
        for flags in ["--only deploy,nothing", "--rounds 0", "--programs", "x"] {
            assert!(parse(flags).is_err(), "{flags}");
        }
    }

    #[test]
    fn a_missed_target_is_published_and_then_fails() {
        const TABLES: &[table::Table] =
            &[table::Table { rows: &[], columns: &[("MiB", "/mib", 0)] }];
        let benchmark = |name, commands| Benchmark { name, commands, tables: TABLES };
        let benchmarks = [
            benchmark("large", &[r#"echo '{"mib":78,"missed_targets":["too large"]}'; exit 1"#]),
            benchmark("good", &[r#"echo '{"mib":50,"missed_targets":[]}'"#]),
            benchmark("broken", &[r#"echo '{"mib":1}'; exit 1"#]),
        ];
        let run = |benchmarks: &[Benchmark]| {
            let mut published = String::new();
            let result = run_each(
                benchmarks.iter(),
                |benchmark| measure(benchmark, &Options::default(), Path::new("/nowhere"), ""),
                |_, text| {
                    published += text;
                    Ok(())
                },
            );
            (published, result.unwrap_err().to_string())
        };

        let (published, error) = run(&benchmarks[..2]);
        for expected in ["| 78 |", "Missed target: too large.", "| 50 |"] {
            assert!(published.contains(expected), "{published}");
        }
        assert_eq!(error, "large missed a target: too large");

        let (published, error) = run(&benchmarks[2..]);
        assert_eq!(published, "");
        assert!(error.ends_with("--only broken"), "{error}");
    }

    #[test]
    fn a_caption_names_only_a_machine_that_the_page_does_not() {
        let page = "The machine has 2 cores (Xeon). Measured on 4 cores (Epyc).";
        assert_eq!(other_machine(page, "2 cores (Xeon)"), "");
        assert_eq!(other_machine(page, "4 cores (Epyc)"), ", on 4 cores (Epyc)");
    }

    #[test]
    fn figures_of_a_debug_build_are_not_published() {
        let error = origin(Path::new("/target/debug"), false, true).unwrap_err();
        assert!(error.to_string().contains("cannot publish"), "{error}");
    }
}
