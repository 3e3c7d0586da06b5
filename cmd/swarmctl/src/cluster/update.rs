//! `cluster update`.

use std::time::Duration;

use clap::Args;
use manager_client::root_ca;
use types::capacity::{OVERCOMMIT_LABEL, Overcommit};
use types::level::{LevelPolicy, POLICY_LABEL};
use types::options::ClusterOptions;
use types::token_expiry::WORKER_LIFETIME_LABEL;
use types::user_port::{self, UserPort};
use wire::api::{self, ClusterSpec};
use wire::swarm::v1::{
    SetImagePolicyRequest, SetKeepRemovedRequest, SetNodeRemovalRequest, SetRebootWindowRequest,
};

use super::unlock_key_change::{KeyChange, KeyChangeReason};
use super::{autolock, current_cluster};
use crate::client::{Client, call, retry_on_conflict};
use crate::error::{CliError, Result};
use crate::out;
use crate::parse::{keyed, scalar};

const UPDATED: &str = "Cluster updated.";

/// Flags of `cluster update`, as `docker swarm update` has them.
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct UpdateArgs {
    /// Number of tasks to keep for each slot, including the current one; -1 keeps all
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(-1..))]
    task_history_limit: Option<i64>,
    /// Validity period of node certificates
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    cert_expiry: Option<Duration>,
    /// How long after its certificate has expired a worker can still rejoin (default: 720h)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    cert_grace: Option<Duration>,
    /// Time after which a join token for workers expires at the latest (default: 48h)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    worker_token_lifetime: Option<Duration>,
    /// External CA that signs node certificates: protocol=cfssl,url=URL[,cacert=FILE]; "" for none
    #[arg(long, value_name = "SPEC")]
    external_ca: Vec<String>,
    /// Heartbeat period of the nodes
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    dispatcher_heartbeat: Option<Duration>,
    /// Raft log entries between snapshots; values of 10000 or more grow with the cluster state
    #[arg(long, value_name = "N")]
    snapshot_interval: Option<u64>,
    /// Number of older Raft snapshots to keep
    #[arg(long, value_name = "N")]
    max_snapshots: Option<u64>,
    /// Default logging driver
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Option of the default logging driver
    #[arg(long = "log-opt", value_name = "KEY=VALUE", requires = "log_driver")]
    log_opts: Vec<String>,
    #[command(flatten)]
    kept_logs: crate::history::retention::RetentionArgs,
    /// Add or replace a label of the cluster
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a label of the cluster
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Default placement strategy
    #[arg(long, value_name = "STRATEGY", value_parser = ["spread", "binpack", "random"])]
    strategy: Option<String>,
    /// Whether tasks may evict those with a lower priority
    #[arg(long, value_name = "SWITCH", value_parser = ["on", "off"])]
    preemption: Option<String>,
    /// Ratio by which reservations may exceed each node's processors and memory, such as 0.25
    #[arg(long, value_name = "RATIO", allow_negative_numbers = true)]
    overcommit: Option<Overcommit>,
    /// Whether a stored image is deleted with the last release that uses it
    #[arg(long, value_name = "SWITCH", value_parser = ["on", "off"])]
    prune_images: Option<String>,
    /// Whether the leader asks the registries once a day which tags have newer images
    #[arg(long, value_name = "SWITCH", value_parser = ["on", "off"])]
    check_images: Option<String>,
    /// Keep a copy of each service's registry image on the managers, for registry outages
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    keep_images: Option<bool>,
    /// How long removed volumes can be undeleted (default: 72h); 0 deletes them at once
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    keep_removed: Option<Duration>,
    /// Remove workers that have been down for this long and hold no volumes; 0 keeps all nodes
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    remove_down_nodes_after: Option<Duration>,
    /// Encrypt all overlay networks and the routing mesh with WireGuard, as soon as all nodes reach
    /// each other through it; "force" does not wait for that
    #[arg(long, value_name = "SWITCH", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = ["true", "false", "force"])]
    encrypt_traffic: Option<String>,
    /// When nodes that require a reboot get one, such as "sun 03:00-05:00 Europe/Berlin", or "off"
    #[arg(long, value_name = "WINDOW")]
    reboot_window: Option<String>,
    /// In that window, also reboot nodes that the quorum or a service cannot do without
    #[arg(long, requires = "reboot_window")]
    allow_downtime: bool,
    /// Port on which every manager serves users with a token or a certificate: PORT, IP:PORT or off
    #[arg(long, value_name = "PORT")]
    user_port: Option<UserPort>,
    /// When the feature level rises: "auto" (ten minutes after all managers support the next one),
    /// "hold" (never, so that you can downgrade), or a number (to that level, once all support it)
    #[arg(long, value_name = "WHEN")]
    feature_level: Option<LevelPolicy>,
    /// Enable autolock and print the unlock key, which managers then need after a restart
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    autolock: Option<bool>,
}

/// Updates the cluster's settings.
///
/// # Errors
/// Fails if a flag is invalid, or the cluster rejects the new settings.
pub(super) async fn run(client: &Client, args: &UpdateArgs) -> Result<()> {
    apply(client, args).await?;
    if let Some(port @ UserPort::At(_)) = args.user_port {
        crate::user::port::wait_until_open(client, port).await;
    }
    Ok(())
}

async fn apply(client: &Client, args: &UpdateArgs) -> Result<()> {
    if let Some(LevelPolicy::UpTo(level)) = args.feature_level {
        check_level(client, level).await?;
    }
    let mut has_new_policy = set_image_policy(client, args).await?;
    has_new_policy |= set_node_removal(client, args).await?;
    has_new_policy |= set_keep_removed(client, args).await?;
    if let Some(value) = &args.encrypt_traffic {
        has_new_policy |= super::encryption::set(client, value).await?;
    }
    has_new_policy |= set_reboot_window(client, args).await?;
    has_new_policy |= args.kept_logs.apply(client).await?;
    let update =
        async |key: &KeyChange| retry_on_conflict(async || change(client, args, key).await).await;
    if args.autolock != Some(true) {
        let done = update(&KeyChange::default()).await?;
        return out::print(if has_new_policy { UPDATED } else { done });
    }
    let key = KeyChange::begin(client, KeyChangeReason::Autolock, &autolock::instructions).await?;
    out::print(key.finish(client, update(&key).await, &autolock::instructions).await?)
}

/// Applies `--reboot-window` if it was given. Returns whether the setting changed.
async fn set_reboot_window(client: &Client, args: &UpdateArgs) -> Result<bool> {
    let Some(schedule) = args.reboot_window.clone() else {
        return Ok(false);
    };
    let request = SetRebootWindowRequest { schedule, allows_downtime: args.allow_downtime };
    Ok(call("set --reboot-window", client.reboots().set_window(request)).await?.changed)
}

/// Applies `--keep-images` if it was given. Returns whether the setting changed.
async fn set_image_policy(client: &Client, args: &UpdateArgs) -> Result<bool> {
    let Some(keep_images) = args.keep_images else {
        return Ok(false);
    };
    let mut store = client.image_store();
    let request = SetImagePolicyRequest { keep_images };
    Ok(call("set --keep-images", store.set_policy(request)).await?.changed)
}

/// Applies `--remove-down-nodes-after` if it was given. Returns whether the setting changed.
async fn set_node_removal(client: &Client, args: &UpdateArgs) -> Result<bool> {
    let Some(limit) = args.remove_down_nodes_after else {
        return Ok(false);
    };
    // Round up, because 0 seconds would turn the removal off.
    let after_secs = limit.as_secs().saturating_add(u64::from(limit.subsec_nanos() > 0));
    let mut cluster = client.cluster();
    let set = cluster.set_node_removal(SetNodeRemovalRequest { after_secs });
    Ok(call("set --remove-down-nodes-after", set).await?.changed)
}

/// Applies `--keep-removed` if it was given. Returns whether the setting changed.
async fn set_keep_removed(client: &Client, args: &UpdateArgs) -> Result<bool> {
    let Some(period) = args.keep_removed else {
        return Ok(false);
    };
    // Round up, because 0 seconds would keep nothing.
    let period_secs = period.as_secs().saturating_add(u64::from(period.subsec_nanos() > 0));
    let mut volumes = client.volumes();
    let set = volumes.set_keep_removed(SetKeepRemovedRequest { period_secs });
    Ok(call("set --keep-removed", set).await?.changed)
}

/// Rejects a feature level that is below the current one, or that no manager supports.
async fn check_level(client: &Client, level: u32) -> Result<()> {
    let status = super::status::fetch(client).await?;
    let known = status.members.iter().map(|m| m.feature_level_max).max();
    let why = match (status.feature_level, known.unwrap_or_default()) {
        (have, _) if level < have => format!("the cluster is at level {have}, which never falls"),
        (have, known) if level > known.max(have) => {
            "this manager does not know that level; upgrade the managers first".to_owned()
        }
        _ => return Ok(()),
    };
    Err(CliError::flag("feature-level", &level.to_string(), why))
}

/// Applies the flags that belong to the cluster's spec, and returns the message to print.
async fn change(client: &Client, args: &UpdateArgs, key: &KeyChange) -> Result<&'static str> {
    let cluster = current_cluster(client).await?;
    let spec = updated_cluster_spec(cluster.spec.clone().unwrap_or_default(), args)?;
    if cluster.spec.as_ref() == Some(&spec) {
        return Ok("The cluster is as asked for already.");
    }

    // An older cluster must be able to hold its level before an upgrade, and to raise it.
    let old_spec = cluster.spec.clone().unwrap_or_default();
    let changes_only_policy = without_level_policy(old_spec) == without_level_policy(spec.clone());
    let client = if changes_only_policy { &client.at_any_level() } else { client };

    let request = api::UpdateClusterRequest {
        cluster_id: cluster.id.clone(),
        cluster_version: cluster.meta.as_ref().and_then(|m| m.version),
        spec: Some(spec),
        rotation: None,
    };
    call("update the cluster", client.control().update_cluster(key.attach(request))).await?;
    Ok(UPDATED)
}

fn without_level_policy(mut spec: ClusterSpec) -> ClusterSpec {
    spec.annotations.get_or_insert_default().labels.remove(POLICY_LABEL);
    spec
}

fn updated_cluster_spec(mut spec: ClusterSpec, args: &UpdateArgs) -> Result<ClusterSpec> {
    if let Some(limit) = args.task_history_limit {
        spec.orchestration.get_or_insert_default().task_history_retention_limit = limit;
    }

    if let Some(expiry) = args.cert_expiry {
        let ca = spec.ca_config.get_or_insert_default();
        ca.node_cert_expiry = Some(scalar::wire_duration(expiry));
    }
    if !args.external_ca.is_empty() {
        spec.ca_config.get_or_insert_default().external_cas =
            root_ca::external_cas(&args.external_ca)?;
    }

    if let Some(period) = args.dispatcher_heartbeat {
        let dispatcher = spec.dispatcher.get_or_insert_default();
        dispatcher.heartbeat_period = Some(scalar::wire_duration(period));
    }

    if let Some(interval) = args.snapshot_interval {
        spec.raft.get_or_insert_default().snapshot_interval = interval;
    }
    if let Some(kept) = args.max_snapshots {
        spec.raft.get_or_insert_default().keep_old_snapshots = kept;
    }

    if let Some(locked) = args.autolock {
        spec.encryption_config.get_or_insert_default().auto_lock_managers = locked;
    }

    if let Some(name) = &args.log_driver {
        let refuse = |why| CliError::flag("log-opt", &args.log_opts.join(" "), why);
        let options = keyed::labels(&args.log_opts).map_err(refuse)?;
        let driver = api::Driver { name: name.clone(), options };
        spec.task_defaults.get_or_insert_default().log_driver = Some(driver);
    }

    apply_label_flags(&mut spec, args)?;
    Ok(spec)
}

/// Applies the label flags, and the options that are stored in labels.
fn apply_label_flags(spec: &mut ClusterSpec, args: &UpdateArgs) -> Result<()> {
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    for key in &args.label_rm {
        labels.remove(key);
    }
    let refuse = |why| CliError::flag("label-add", &args.label_add.join(" "), why);
    labels.extend(keyed::labels(&args.label_add).map_err(refuse)?);

    let mut options =
        ClusterOptions::take(labels).map_err(|e| CliError::flag("label-add", &e.key, e.problem))?;
    if let Some(name) = &args.strategy {
        let refuse = |why: String| CliError::flag("strategy", name, why);
        options.strategy = name.parse().map_err(refuse)?;
    }
    if let Some(switch) = &args.preemption {
        options.preemption = switch == "on";
    }
    options.put(labels);

    if let Some(ratio) = args.overcommit {
        labels.insert(OVERCOMMIT_LABEL.into(), ratio.to_string());
    }
    if let Some(switch) = &args.prune_images {
        labels.insert(types::image::PRUNE_LABEL.into(), switch.clone());
    }
    if let Some(switch) = &args.check_images {
        labels.insert(types::image::CHECK_LABEL.into(), switch.clone());
    }
    if let Some(grace) = args.cert_grace {
        labels.insert(pki::expired_renewal::GRACE_LABEL.into(), grace.as_secs().to_string());
    }
    if let Some(lifetime) = args.worker_token_lifetime {
        labels.insert(WORKER_LIFETIME_LABEL.into(), lifetime.as_secs().to_string());
    }
    if let Some(port) = args.user_port {
        labels.insert(user_port::LABEL.into(), port.to_string());
    }

    match args.feature_level {
        None => None,
        Some(LevelPolicy::Auto) => labels.remove(POLICY_LABEL),
        Some(LevelPolicy::Hold) => labels.insert(POLICY_LABEL.into(), "hold".into()),
        Some(LevelPolicy::UpTo(level)) => labels.insert(POLICY_LABEL.into(), level.to_string()),
    };
    Ok(())
}
