//! Fallbacks for older releases.

/// Writes routes so that a daemon or a proxy that ignores their options cannot serve them.
///
/// If a route has options, each route of its host is wrapped in one that covers the whole host and
/// has no tasks. Release 0.3.0 reads only the wrapper, and answers 503.
pub(crate) mod guarded {
    use std::borrow::Cow;
    use std::collections::BTreeSet;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::table::{Route, Target};

    #[derive(Serialize, Deserialize)]
    struct Wrapper<Outer, Inner> {
        #[serde(flatten)]
        outer: Outer,
        #[serde(skip_serializing_if = "Option::is_none")]
        actual: Option<Inner>,
    }

    fn without_tasks(route: &Route) -> Route {
        Route {
            host: route.host.clone(),
            path: String::new(),
            strip: false,
            target: Target::Tasks { port: 0, h2c: false, backends: Vec::new() },
            owner: <_>::default(),
            options: <_>::default(),
        }
    }

    pub(crate) fn serialize<S: Serializer>(routes: &[Route], out: S) -> Result<S::Ok, S::Error> {
        let with_options = routes.iter().filter(|route| !route.options.is_default());
        let hosts: BTreeSet<_> = with_options.map(|route| &route.host).collect();
        out.collect_seq(routes.iter().map(|route| {
            let actual = hosts.contains(&route.host).then_some(route);
            let outer = actual.map_or(Cow::Borrowed(route), |r| Cow::Owned(without_tasks(r)));
            Wrapper { outer, actual }
        }))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Route>, D::Error> {
        let all = Vec::<Wrapper<Route, Route>>::deserialize(input)?.into_iter();
        Ok(all.map(|one| one.actual.unwrap_or(one.outer)).collect())
    }
}

#[cfg(test)]
mod tests {
    use crate::route_options::RouteOptions;
    use crate::table::Backend;
    use crate::{Entry, Route, Target};

    #[test]
    fn a_reader_that_ignores_options_gets_no_task_of_their_host() {
        let route = |text: &str| {
            let route: types::route::Route = text.parse().unwrap();
            let backend = Backend { task: "t".to_owned(), node: "n".to_owned(), upstream: None };
            Route {
                options: RouteOptions::of(&route),
                host: route.host,
                path: route.path,
                strip: false,
                target: Target::Tasks { port: 80, h2c: false, backends: vec![backend] },
                owner: <_>::default(),
            }
        };
        let entry = Entry {
            routes: ["a:80", "a/admin:80,allow=::1", "b:80"].map(route).into(),
            ..Entry::default()
        };
        let json = serde_json::to_value(&entry).unwrap();
        let old: Vec<Route> = serde_json::from_value(json["routes"].clone()).unwrap();
        let tasks = old.iter().map(|route| match &route.target {
            Target::Tasks { backends, .. } => (route.address(), backends.len()),
            Target::Redirect(_) => panic!(),
        });
        let expected = [("a", 0), ("a", 0), ("b", 1)].map(|(host, n)| (host.to_owned(), n));
        assert_eq!(tasks.collect::<Vec<_>>(), expected);
        assert_eq!(serde_json::from_value::<Entry>(json).unwrap(), entry);
    }
}
