//! Checks a whole stack before its first change. The leader does; where it cannot, this program
//! applies the same rules to what it can read of the cluster.

use control::check::{Checker, Listed};
use wire::api::{Annotations, NetworkSpec};
use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::{CheckChangesResponse, ProposedChange};

use super::prepared::{Prepared, file_change, name_of};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::payload::New;
use crate::service::change;
use crate::{list, out};

/// Fails if the cluster would refuse a part.
pub(super) async fn with_cluster(client: &Client, stack: &mut Prepared) -> Result<()> {
    match change::check(client, stack.changes()?).await {
        Err(error) if error.is_unimplemented() => {}
        answer => return verdict(&answer?),
    }
    name_log_drivers(stack);
    let listed = Listed {
        nodes: list::nodes(client, Vec::new()).await?,
        networks: list::networks(client, <_>::default()).await?,
        services: list::services(client, <_>::default()).await?,
    };
    locally(listed, stack)
}

/// Fails if a cluster that has these objects, and the external ones, would refuse a part.
pub(super) fn locally(listed: Listed, stack: &Prepared) -> Result<()> {
    let mut changes = stack.changes()?;
    // After the stack's own networks, which may want the subnets that these would be given.
    let at = changes.partition_point(|change| !matches!(change, Change::Service(_)));
    changes.splice(at..at, stand_ins(stack)?);
    let mut checker = Checker::with_listed(listed, out::human::now());
    for change in changes {
        let taken = checker.take(ProposedChange {
            change: Some(change),
        });
        taken.map_err(|error| CliError::Failed(error.to_string()))?;
    }
    verdict(&checker.finish())
}

/// Objects with the names of those that are somebody else's.
fn stand_ins(stack: &Prepared) -> Result<Vec<Change>> {
    let file = |(kind, name)| {
        file_change(
            kind,
            &New {
                name,
                data: vec![0],
                ..New::default()
            },
        )
    };
    let network = |name| {
        let annotations = Some(Annotations {
            name,
            ..<_>::default()
        });
        Change::Network(NetworkSpec {
            annotations,
            ..<_>::default()
        })
    };
    let files = stack.wanted.external_files()?.into_iter().map(file);
    let networks = stack.wanted.external_networks()?.into_iter().map(network);
    Ok(files.chain(networks).collect())
}

/// Managers that cannot check a stack also refuse log options without a driver.
fn name_log_drivers(stack: &mut Prepared) {
    for line in &mut stack.wanted.services {
        if line.spec.container.log_driver.as_deref() == Some("") {
            line.spec.container.log_driver = Some("json-file".to_owned());
            out::note(&format!(
                "warning: service {}: managers of this version need logging.driver, so it is \
                 json-file",
                name_of(line)
            ));
        }
    }
}

fn verdict(answer: &CheckChangesResponse) -> Result<()> {
    for warning in &answer.warnings {
        out::note(&format!("warning: {warning}"));
    }
    match answer.refusals.join("; ").as_str() {
        "" => Ok(()),
        why => Err(CliError::Failed(format!(
            "cannot deploy the stack, nothing was changed: {why}"
        ))),
    }
}
