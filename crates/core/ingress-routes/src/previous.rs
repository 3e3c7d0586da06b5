//! Serves 0.7.0: reads the routes as its leaders send them.
//!
//! If a route has options, such a leader wraps each route of its host in one without tasks. The
//! real route is then in the field `actual`.

use serde::{Deserialize, Deserializer};

use crate::table::Route;

#[derive(Deserialize)]
struct MaybeWrapped {
    #[serde(flatten)]
    outer: Route,
    actual: Option<Route>,
}

/// Reads a list of routes, each of which may be wrapped.
pub(crate) fn unwrap_routes<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Route>, D::Error> {
    let routes = Vec::<MaybeWrapped>::deserialize(input)?.into_iter();
    Ok(routes.map(|route| route.actual.unwrap_or(route.outer)).collect())
}

#[cfg(test)]
mod tests {
    use crate::route_options::RouteOptions;
    use crate::{Entry, Route, Target};

    fn route(text: &str) -> Route {
        let route: types::route::Route = text.parse().unwrap();
        Route {
            options: RouteOptions::of(&route),
            host: route.host,
            path: route.path,
            strip: false,
            target: Target::Tasks { port: route.port, h2c: false, backends: Vec::new() },
            owner: <_>::default(),
        }
    }

    #[test]
    fn a_route_keeps_its_options_with_and_without_a_wrapper() {
        let protected = route("a/admin:80,allow=::1");
        let entry = Entry { routes: vec![protected.clone(), route("b:80")], ..Entry::default() };
        let mut json = serde_json::to_value(&entry).unwrap();
        assert_eq!(serde_json::from_value::<Entry>(json.clone()).unwrap(), entry);

        json["routes"][0] = serde_json::to_value(route("a:1")).unwrap();
        json["routes"][0]["actual"] = serde_json::to_value(protected).unwrap();
        assert_eq!(serde_json::from_value::<Entry>(json).unwrap(), entry);
    }
}
