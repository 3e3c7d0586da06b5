//! The stored form of a service's [`Guards`].

use types::Timestamp;
use types::ingress::guards::{Binding, FormerBinding, Guards, ResolvedRoute, TaskRoutes};

use super::field::{RecordError, Result};
use crate::swarm::v1;

pub(super) fn guards(guards: &Guards) -> v1::GuardsRecord {
    let bindings = guards.bindings.iter().map(|(host, binding)| v1::LoginBindingRecord {
        host: host.clone(),
        service: binding.service.clone(),
        since_ns: binding.since.0,
        is_guess: binding.is_guess,
    });
    let task_routes = guards.task_routes.iter().map(|entry| v1::TaskRoutesRecord {
        spec_versions: entry.spec_versions.iter().copied().collect(),
        routes: entry.routes.iter().map(route).collect(),
    });

    v1::GuardsRecord { bindings: bindings.collect(), task_routes: task_routes.collect() }
}

fn route(resolved: &ResolvedRoute) -> v1::ResolvedRouteRecord {
    let logins = resolved.logins.iter().map(|(host, service)| v1::RouteLoginRecord {
        host: host.clone(),
        service: service.clone(),
    });
    v1::ResolvedRouteRecord { route: resolved.route.to_string(), logins: logins.collect() }
}

pub(super) fn read_guards(record: v1::GuardsRecord) -> Result<Guards> {
    let bindings = record.bindings.into_iter().map(|binding| {
        let v1::LoginBindingRecord { host, service, since_ns, is_guess } = binding;
        (host, Binding { service, since: Timestamp(since_ns), is_guess })
    });
    let task_routes = record.task_routes.into_iter().map(read_task_routes);

    Ok(Guards { bindings: bindings.collect(), task_routes: task_routes.collect::<Result<_>>()? })
}

fn read_task_routes(record: v1::TaskRoutesRecord) -> Result<TaskRoutes> {
    Ok(TaskRoutes {
        spec_versions: record.spec_versions.into_iter().collect(),
        routes: record.routes.into_iter().map(read_route).collect::<Result<_>>()?,
    })
}

fn read_route(record: v1::ResolvedRouteRecord) -> Result<ResolvedRoute> {
    Ok(ResolvedRoute {
        route: record.route.parse().map_err(|_| RecordError::Unknown("route"))?,
        logins: record.logins.into_iter().map(|login| (login.host, login.service)).collect(),
    })
}

pub(super) fn former_binding(binding: &FormerBinding) -> v1::FormerBindingRecord {
    let FormerBinding { holder, stack, host, service, is_guess } = binding.clone();
    v1::FormerBindingRecord { holder, stack, host, service, is_guess }
}

pub(super) fn read_former_bindings(records: Vec<v1::FormerBindingRecord>) -> Vec<FormerBinding> {
    let read = |v1::FormerBindingRecord { holder, stack, host, service, is_guess }| FormerBinding {
        holder,
        stack,
        host,
        service,
        is_guess,
    };
    records.into_iter().map(read).collect()
}
