//! Scales, restarts, rolls back and promotes a service.

use docker_cli::spec::{mode, options};
use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use wire::api::{self, update_service_request::Rollback};
use wire::swarm::v1 as pb;

use crate::app::no_such;
use crate::load::{optional, specs};
use crate::pages::{Snapshot, settings};
use crate::reply::Fields;
use crate::view::{Form, Page, path};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceAction {
    Scale,
    Restart,
    RollBack,
    Promote,
}

impl ServiceAction {
    /// Returns the button's label, the equivalent command without its object, and a description.
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::Scale => [
                "Scale",
                "service scale",
                "Tasks start or stop until this number runs. The next deployment of a compose \
                 file may change it again.",
            ],
            Self::Restart => [
                "Restart",
                "service update --force",
                "All tasks are replaced, as the update policy of the service says.",
            ],
            Self::RollBack => [
                "Roll back",
                "service rollback",
                "The service returns to the specification that it had before its last change. \
                 The other services of its stack stay as they are.",
            ],
            Self::Promote => [
                "Promote",
                "service promote",
                "The update continues past its canary, and replaces all other tasks.",
            ],
        }
    }

    pub(super) async fn form(self, client: &Client, snapshot: &Snapshot, id: &str) -> Result<Page> {
        let service = snapshot.service(id).ok_or_else(|| no_such("service", id))?;
        let [mut button, verb, mut text] = self.words();
        if self == Self::Restart && service.mode.ends_with("job") {
            (button, text) = ("Run", "A new run of the job starts now.");
        }

        let sign = if self == Self::Scale { "=" } else { "" };
        let warnings = match self {
            Self::RollBack => optional(snapshot, rollback_warnings(client, &service.id)).await,
            _ => None,
        };
        let form = Form {
            warnings: warnings.unwrap_or_default(),
            text: text.into(),
            hidden: vec![("id", service.id.clone()), ("version", service.version.to_string())],
            replicas: (self == Self::Scale).then_some(service.desired),
            command: format!("swarmctl {verb} {}{sign}", service.name),
            button,
            back: path("service", &service.id),
            ..Form::default()
        };

        let mut before = Vec::new();
        if self == Self::RollBack
            && let Some(found) = optional(snapshot, specs(client, &service.id)).await
            && let (Some(now), Some(previous)) = (&found.spec, &found.previous_spec)
        {
            before.push(settings::differences(now, previous));
        }
        Ok(Page::form("services", &service.name, before, form))
    }

    pub(super) async fn perform(self, client: &Client, form: &Fields) -> Result<String> {
        let attempt = format!("{} it", self.words()[0].to_lowercase());
        let id = form.get("id");
        if self == Self::Promote {
            let request = pb::PromoteServiceRequest {
                service_id: id.into(),
                version: Some(form.number("version")?),
            };
            call(&attempt, client.scaling().promote(request)).await?;
        } else {
            let request = self.update(client, form).await?;
            manager_client::service::update(client, &attempt, request).await?;
        }
        Ok(path("service", id))
    }

    /// Builds the update request for this action, with the version that the user saw in the form.
    async fn update(self, client: &Client, form: &Fields) -> Result<api::UpdateServiceRequest> {
        let index = form.number("version")?;
        let service = specs(client, form.get("id")).await?;
        let mut spec = service.spec.unwrap_or_default();
        if self == Self::Scale && options::read(&spec).0.autoscale.is_some() {
            let why = "this service is autoscaled; change its minimum and maximum instead";
            return Err(CliError::Failed(why.into()));
        }

        let mut rollback = Rollback::None;
        match (self, &mut spec.mode) {
            (Self::Scale, Some(present)) => mode::scale(present, form.number("replicas")?)?,
            (Self::Restart, _) => spec.task.get_or_insert_default().force_update += 1,
            (Self::RollBack, _) => rollback = Rollback::Previous,
            _ => return Err(CliError::Failed("this service cannot be scaled".into())),
        }

        Ok(api::UpdateServiceRequest {
            service_id: service.id,
            service_version: Some(api::Version { index }),
            spec: Some(spec),
            rollback: rollback.into(),
        })
    }
}

/// Asks the leader what a rollback would do to the data and the logins of a service.
async fn rollback_warnings(client: &Client, id: &str) -> Result<Vec<String>> {
    let request = pb::PlanServiceRequest { service_id: id.into(), spec: None, rollback: true };
    let mut cluster = client.cluster();
    let plan = call("preview the rollback", Box::pin(cluster.plan_service(request))).await?;
    Ok(plan.warnings)
}
