//! Choosing the executor.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use executor::Executor;
use executor_docker::{
    DockerConfig, DockerExecutor, EngineAddress, LazyDockerExecutor, PullPolicy,
};
use executor_process::{ProcessConfig, ProcessExecutor, WitnessExecutor};
use executor_sim::{SimConfig, SimExecutor};
use node::{ExecutorSettings, LazyPlane, SavedState, Start};
use run_options::Offer;

use crate::cli::{ExecutorKind, NodeArgs, Pull};
use crate::dev::DevExecutor;
use crate::open_files;

/// The hidden subcommand under which a task of the process executor runs.
const SHIM: &str = "task-shim";

/// If this process is a task's shim, applies the tasks' limit of open files and OOM score, and
/// returns the task's directory.
pub(crate) fn become_shim() -> Option<PathBuf> {
    let args: Vec<OsString> = std::env::args_os().collect();
    let (limit, dir) = match &args[..] {
        [_, command, limit @ .., dir] if command == SHIM => (limit.first(), dir),
        _ => return None,
    };
    if let Some(limit) = limit.and_then(|limit| limit.to_str()?.parse().ok()) {
        // Lowering a soft limit is always allowed.
        let _before = open_files::set_soft(limit);
    }
    sandbox::reset_oom_score(std::process::id());
    Some(PathBuf::from(dir))
}

/// The selected executor and its settings.
pub(crate) struct SelectedExecutor {
    pub executor: Arc<dyn Executor>,
    /// The node's data plane, which the executor shares.
    pub plane: Arc<LazyPlane>,
    pub runner: ExecutorSettings,
}

/// Creates the requested executor. `auto` selects the saved one, or else Docker. A node that
/// resumes with Docker waits for the engine, because its tasks are there.
pub(crate) async fn choose(args: &NodeArgs, start: &Start) -> anyhow::Result<SelectedExecutor> {
    let saved = match start {
        Start::Run { .. } => saved_executor(&args.state_dir),
        Start::Restore { options, .. } if !options.drill => saved_executor(&args.state_dir),
        Start::Init | Start::Join { .. } | Start::Restore { .. } => None,
    };

    // A flag takes precedence over what the node has saved.
    let docker_host = args.docker_host.clone().or_else(|| saved.as_ref()?.docker_host.clone());
    let host = docker_host.as_deref();
    let remembered = || saved.as_ref().is_some_and(|saved| saved.always_pulls);
    let always_pulls = args.pull.map_or_else(remembered, |pull| pull == Pull::Always);
    let registry_config = registry_config(args, saved.as_ref())?;

    let docker_config = || {
        let mut config = docker(host, always_pulls)?;
        config.registry_config.clone_from(&registry_config);
        config.offer = offer(args);
        config.pulled_images_file = Some(args.state_dir.join("worker").join("pulled-images.json"));
        crate::sockets::check_engine(args, &config.address).map(|()| config)
    };

    let plane = Arc::new(LazyPlane::default());
    let executor: Arc<dyn Executor> = match kind(args, saved.as_ref()) {
        // Never fall back to host processes: the command of a container would run as root.
        ExecutorKind::Docker | ExecutorKind::Auto => match start {
            Start::Run { .. } => Arc::new(LazyDockerExecutor::new(docker_config()?, plane.clone())),
            _ => Arc::new(DockerExecutor::connect(docker_config()?, &plane).await?),
        },
        ExecutorKind::Process if args.dev_node => {
            Arc::new(DevExecutor::new(process(&args.state_dir)?)?)
        }
        ExecutorKind::Process => Arc::new(process(&args.state_dir)?),
        ExecutorKind::Sim => Arc::new(sim(args)),
        ExecutorKind::Witness => Arc::new(witness(start)?),
    };

    if let Some(saved) = saved
        && saved.executor != executor.name()
    {
        let before = saved.executor;
        let now = executor.name();
        tracing::warn!(
            "this node ran its tasks by {before} and continues with {now}: what runs by {before} \
             is not stopped"
        );
    }

    let runner = ExecutorSettings {
        executor: executor.name().to_owned(),
        docker_host: host.map(str::to_owned),
        always_pulls,
        registry_config,
    };
    Ok(SelectedExecutor { executor, plane, runner })
}

/// Returns the file with the node's registry credentials. A newly given file must be readable.
fn registry_config(
    args: &NodeArgs,
    before: Option<&ExecutorSettings>,
) -> anyhow::Result<Option<PathBuf>> {
    match args.registry_config.as_deref() {
        None => Ok(before.and_then(|before| before.registry_config.clone())),
        Some("") => Ok(None),
        Some(file) => {
            let readable = std::fs::read(file).and_then(|_| std::path::absolute(file));
            Ok(Some(readable.with_context(|| format!("cannot read --registry-config {file}"))?))
        }
    }
}

/// Returns the saved executor. If that is lost, existing process records imply the process
/// executor.
fn saved_executor(state_dir: &Path) -> Option<ExecutorSettings> {
    SavedState::executor_settings(state_dir).or_else(|| {
        std::fs::read_dir(processes_dir(state_dir)).ok()?.next().map(|_| ExecutorSettings {
            executor: ExecutorKind::Process.name().to_owned(),
            ..ExecutorSettings::default()
        })
    })
}

fn processes_dir(state_dir: &Path) -> PathBuf {
    state_dir.join("worker").join("processes")
}

/// Resolves `auto` to the saved executor, if there is one. A witness stays one whatever its flags
/// say, as it does in the cluster state.
fn kind(args: &NodeArgs, before: Option<&ExecutorSettings>) -> ExecutorKind {
    let same = |kind: &ExecutorKind| before.is_some_and(|b| b.executor == kind.name());
    match args.executor {
        _ if same(&ExecutorKind::Witness) => ExecutorKind::Witness,
        ExecutorKind::Auto => {
            let known = [ExecutorKind::Docker, ExecutorKind::Process, ExecutorKind::Sim];
            known.into_iter().find(same).unwrap_or(ExecutorKind::Auto)
        }
        asked => asked,
    }
}

/// Returns the executor of a stopped node, without waiting for its engine.
pub(crate) async fn of_stopped(
    state_dir: &Path,
    host: Option<&str>,
) -> anyhow::Result<Arc<dyn Executor>> {
    let before = saved_executor(state_dir).unwrap_or_default();
    let host = host.or(before.docker_host.as_deref());
    Ok(match before.executor.as_str() {
        "docker" => Arc::new(LazyDockerExecutor::new(docker(host, false)?, Arc::default())),
        "sim" => Arc::new(SimExecutor::new(SimConfig::default())),
        types::witness::EXECUTOR => Arc::new(WitnessExecutor),
        _ => Arc::new(process(state_dir)?),
    })
}

pub(crate) fn docker(host: Option<&str>, always_pulls: bool) -> anyhow::Result<DockerConfig> {
    let mut config = DockerConfig::default();
    if always_pulls {
        config.pull = PullPolicy::Always;
    }
    if let Some(host) = host {
        config.address =
            host.parse::<EngineAddress>().with_context(|| format!("--docker-host {host:?}"))?;
    }
    Ok(config)
}

/// Returns the run options and GPUs that `--allow` and `--gpus` offer to tasks. They are never
/// saved, so removing a flag withdraws the permission.
fn offer(args: &NodeArgs) -> Offer {
    Offer {
        allowed: args.allow.iter().flatten().copied().collect(),
        gpus: args.gpus.iter().flatten().cloned().collect(),
    }
}

fn process(state_dir: &Path) -> anyhow::Result<ProcessExecutor> {
    let dir = processes_dir(state_dir);
    let shown = dir.display().to_string();
    let mut config = ProcessConfig::new(dir);
    config.shim.extend(open_files::inherited().map(|limit| limit.to_string()));
    ProcessExecutor::open(config).with_context(|| {
        format!("cannot use {shown} (run swarmd as root, or give another --state-dir)")
    })
}

fn witness(start: &Start) -> anyhow::Result<WitnessExecutor> {
    anyhow::ensure!(
        !matches!(start, Start::Restore { .. }),
        "this node is a witness, which cannot be the first manager of a cluster; restore the \
         backup on another machine, or with another --state-dir"
    );
    Ok(WitnessExecutor)
}

fn sim(args: &NodeArgs) -> SimExecutor {
    let mut config = SimConfig { offer: Some(offer(args)), ..SimConfig::default() };
    if let Some(hostname) = &args.hostname {
        config.hostname.clone_from(hostname);
    }

    let executor = SimExecutor::new(config);
    if args.sim_volumes {
        executor.with_volumes(args.state_dir.join("sim-volumes"))
    } else {
        executor
    }
}
