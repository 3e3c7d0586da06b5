//! `service autoscale`.

use clap::Args;
use serde_json::json;
use wire::api::ServiceSpec;
use wire::swarm::v1::{AutoscalerStatus, ListAutoscalersRequest};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::listing::{collect, table, time};
use crate::out::listing::ListArgs;
use crate::spec::options;
use crate::{out, resolve};

/// Flags of `service autoscale`.
#[derive(Debug, Args)]
pub(crate) struct AutoscaleArgs {
    #[command(flatten)]
    list: ListArgs,
    /// Name or ID of a service, to show its latest decisions
    service: Option<String>,
}

async fn autoscalers(client: &Client) -> Result<Vec<AutoscalerStatus>> {
    let mut scaling = client.scaling();
    let all = collect(scaling.list_autoscalers(ListAutoscalersRequest {}));
    call("list the autoscaled services", Box::pin(all)).await
}

/// Lists the autoscaled services, or the latest scaling decisions for the named service.
///
/// # Errors
/// If the service is not autoscaled.
pub(crate) async fn show(client: &Client, args: &AutoscaleArgs) -> Result<()> {
    let mut statuses = autoscalers(client).await?;
    let Some(name) = &args.service else {
        statuses.sort_by(|a, b| a.service.cmp(&b.service));
        let rows = statuses.iter().map(|row| {
            json!({
                "ID": row.service,
                "Replicas": row.replicas.to_string(),
                "Policy": row.policy,
                "Status": row.status,
            })
        });
        let columns = &[
            ("ID", "SERVICE"),
            ("Replicas", "REPLICAS"),
            ("Policy", "POLICY"),
            ("Status", "STATUS"),
        ];
        return table(columns, rows, &args.list);
    };

    let id = resolve::service(client, name).await?.id;
    let Some(autoscaler) = statuses.iter().find(|row| row.service_id == id) else {
        return Err(CliError::Failed(format!("service {name} is not autoscaled")));
    };

    let rows = autoscaler.decisions.iter().map(|decision| {
        let from = decision.from.to_string();
        let to = decision.to.to_string();
        json!({"ID": time(decision.at_ns), "From": from, "To": to, "Reason": decision.reason})
    });
    let columns = &[("ID", "TIME"), ("From", "FROM"), ("To", "TO"), ("Reason", "REASON")];
    table(columns, rows, &args.list)?;
    out::note(&format!("now: {}", autoscaler.status));
    Ok(())
}

/// Fails if the service is autoscaled, because the cluster would ignore a manual replica count.
pub(crate) fn check_manual(name: &str, spec: &ServiceSpec) -> Result<()> {
    match options::read(spec).0.autoscale {
        None => Ok(()),
        Some(policy) => Err(CliError::Failed(format!(
            "cannot set the replicas of service {name}: it is autoscaled ({policy})\n\
             hint: change min and max, or run `swarmctl service update --autoscale none {name}` \
             first"
        ))),
    }
}
