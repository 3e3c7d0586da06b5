//! `ca`: the root certificate and its rotation.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use manager_client::root_ca;
use wire::api;

use crate::client::{Client, call, retry_on_conflict};
use crate::cluster::current_cluster;
use crate::error::{CliError, Result};
use crate::out;
use crate::parse::scalar;
use crate::wait::WaitArgs;

/// Flags of `ca`: those of `docker swarm ca`, and `--abort`.
#[derive(Debug, Args)]
pub(crate) struct CaArgs {
    /// Rotate the root CA; a new one is generated unless you provide one
    #[arg(long)]
    rotate: bool,
    /// Abort the rotation, as long as the nodes still trust the old root CA
    #[arg(long, conflicts_with = "rotate")]
    abort: bool,
    /// New root CA certificate, in PEM format
    #[arg(long, value_name = "FILE", requires = "rotate")]
    ca_cert: Option<PathBuf>,
    /// Private key of the new root CA, in PEM format
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    ca_key: Option<PathBuf>,
    /// External CA that signs node certificates: protocol=cfssl,url=URL
    #[arg(long, value_name = "SPEC", requires = "ca_cert")]
    external_ca: Vec<String>,
    /// Validity period of node certificates
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration, requires = "rotate")]
    cert_expiry: Option<Duration>,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Rotates the root CA if requested, and prints its certificate.
pub(crate) async fn run(client: &Client, args: &CaArgs) -> Result<()> {
    if !args.rotate && !args.abort {
        return root_ca::show(client).await;
    }

    let requested = api::CaConfig {
        signing_ca_cert: root_ca::read_flag_file("ca-cert", args.ca_cert.as_deref())?,
        signing_ca_key: root_ca::read_flag_file("ca-key", args.ca_key.as_deref())?,
        external_cas: root_ca::external_cas(&args.external_ca)?,
        node_cert_expiry: args.cert_expiry.map(scalar::wire_duration),
        force_rotate: 0,
    };

    let outgoing_root =
        retry_on_conflict(async || update_ca_config(client, args.abort, requested.clone()).await)
            .await?;
    if outgoing_root.is_some() && args.rotate && !args.wait.quiet {
        out::note(root_ca::BACKUPS_OUTDATED);
    }

    if args.wait.detach {
        Ok(())
    } else {
        root_ca::follow(client, &args.wait, outgoing_root.as_deref()).await
    }
}

/// Starts or aborts a rotation. Returns the root that is being replaced, if any.
async fn update_ca_config(
    client: &Client,
    abort: bool,
    mut new: api::CaConfig,
) -> Result<Option<Vec<u8>>> {
    let cluster = current_cluster(client).await?;
    let roots = cluster.root_ca.unwrap_or_default();
    let mut spec = cluster.spec.unwrap_or_default();
    let old = spec.ca_config.take().unwrap_or_default();

    if abort {
        let too_late =
            || CliError::Failed("there is no rotation that can still be taken back".into());
        new.signing_ca_cert = outgoing(roots).ok_or_else(too_late)?;
    }

    // Without a given certificate, a higher counter asks the leader to generate a root.
    let generates_root = new.signing_ca_cert.is_empty();
    new.force_rotate = old.force_rotate.wrapping_add(generates_root.into());
    new.node_cert_expiry = new.node_cert_expiry.or(old.node_cert_expiry);

    // Keep the old root's external CAs for a rollback. The flags replace those of the new root.
    let is_replaced = |authority: &api::ExternalCa| {
        !abort && pki::external::is_same(&authority.ca_cert, &new.signing_ca_cert)
    };
    let kept: Vec<_> = old.external_cas.into_iter().filter(|a| !is_replaced(a)).collect();
    new.external_cas.extend(kept);
    spec.ca_config = Some(new);

    let request = api::UpdateClusterRequest {
        cluster_id: cluster.id,
        cluster_version: cluster.meta.and_then(|meta| meta.version),
        spec: Some(spec),
        rotation: None,
    };
    let updated = call("rotate the root", client.control().update_cluster(request)).await?;
    Ok(updated.cluster.and_then(|cluster| cluster.root_ca).and_then(outgoing))
}

/// Returns the old root while the rotation can still be aborted.
fn outgoing(roots: api::RootCa) -> Option<Vec<u8>> {
    (roots.root_rotation?.ca_cert != roots.ca_cert).then_some(roots.ca_cert)
}
