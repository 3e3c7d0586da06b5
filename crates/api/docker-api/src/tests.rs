//! Cases that tests with the Docker CLI cannot cover: the resulting control API calls, and
//! encodings that it does not use.

use cluster_state::{Draft, State};
use control::crud;
use http::Method;
use serde_json::{Value, json};
use types::container::{DnsConfig, PullOptions};
use types::entropy::SeededEntropy;
use types::{Annotations, Entropy, Resources, Service, ServiceId, ServiceSpec, Timestamp};

use crate::change::{Call, Input};
use crate::objects::View;
use crate::route::{Change, Kind, Route};
use crate::{Filters, Query, Result};

fn with_credentials(auth: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { annotations: Annotations::named("web"), ..ServiceSpec::default() };
    spec.task.resources.limits = Some(Resources::default());
    let container = spec.task.container_mut().unwrap();
    container.dns = Some(DnsConfig::default());
    container.pull_options = Some(PullOptions { registry_auth: auth.to_owned() });
    spec
}

fn view() -> View {
    let service = Service {
        previous_spec: Some(with_credentials("old-login").into()),
        ..Service::new(ServiceId::MAX, with_credentials("login"))
    };
    let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
    crud::create(&mut draft, service, State::services).unwrap();
    View { state: draft.state().clone().into(), managers: Default::default() }
}

fn inspected() -> Value {
    docker_json::object::printed(&view().inspect(Kind::Service, "web", &Query::default()).unwrap())
}

fn written_back(query: &str, registry_auth: &str) -> Result<ServiceSpec> {
    let input = Input {
        state: &view().state,
        query: &Query::parse(query),
        body: &inspected()["Spec"],
        registry_auth,
        now: Timestamp::ZERO,
    };
    match input.call(&Change::UpdateService("web".into()))? {
        Call::UpdateService(request) => Ok(crud::spec(request.spec).unwrap()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn json_round_trip_preserves_the_spec() {
    assert_eq!(written_back("version=1", ""), Ok(with_credentials("login")));
}

#[test]
fn legacy_networks_survive_an_update_from_a_new_client() {
    let mut spec = with_credentials("login");
    spec.networks = vec![types::network::NetworkAttachmentConfig {
        target: "host".to_owned(),
        ..Default::default()
    }];
    let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
    let service = Service::new(ServiceId::MAX, spec.clone());
    crud::create(&mut draft, service, State::services).unwrap();
    let view = View { state: draft.state().clone().into(), managers: Default::default() };
    let shown = view.inspect(Kind::Service, "web", &Query::default());
    let mut body = docker_json::object::printed(&shown.unwrap())["Spec"].take();
    body["Networks"] = Value::Null;
    let updated = |body: &Value| -> ServiceSpec {
        let input = Input {
            state: &view.state,
            query: &Query::parse("version=1"),
            body,
            registry_auth: "",
            now: Timestamp::ZERO,
        };
        match input.call(&Change::UpdateService("web".into())).unwrap() {
            Call::UpdateService(request) => crud::spec(request.spec).unwrap(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(updated(&body), spec, "no task is replaced");
    body["TaskTemplate"]["Networks"] = json!([]);
    assert!(updated(&body).attachments().is_empty());
}

#[test]
fn credentials_are_never_shown_and_come_from_the_header_or_the_named_spec() {
    assert!(!inspected().to_string().contains("login"));
    let previous = "version=1&registryAuthFrom=previous-spec";
    assert_eq!(written_back(previous, ""), Ok(with_credentials("old-login")));
    assert_eq!(written_back(previous, "new"), Ok(with_credentials("new")));
    assert!(written_back("version=1&registryAuthFrom=x", "").is_err());
}

#[test]
fn never_forwards_an_encoded_cluster_path() {
    for path in ["/swarm/init", "/v1.41.0/%73warm/init", "//v1.24//swarm%2Finit/"] {
        assert_eq!(Route::parse(&Method::POST, path).unwrap().0, Route::Init);
    }
    for path in ["/v1./swarm/init", "/v9/swarm/init", "/swarm/x", "/services/a/b/update"] {
        assert!(Route::parse(&Method::POST, path).is_err(), "{path}");
    }
    for path in ["/volumes/create", "/v1.99/images/a/swarm/tag"] {
        assert_eq!(Route::parse(&Method::POST, path).unwrap().0, Route::Engine);
    }
}

#[test]
fn filters_are_read_in_both_forms() {
    let read = |given: Value| Filters::of(&Query::parse(&format!("filters={given}")));
    let listed = read(json!({"label": ["a=b", "c"]})).unwrap();
    assert_eq!(listed.get("label"), ["a=b", "c"]);
    assert_eq!(read(json!({"label": {"a=b": true, "c": true}})), Ok(listed));
    assert!(read(json!({"label": "a"})).is_err());
}

#[test]
fn parses_timestamps_of_any_precision() {
    let read = |text: &str| Query::parse(&format!("since={text}")).timestamp("since");
    let mut entropy = SeededEntropy::new(1);
    for _ in 0..500 {
        let unit = 10_u64.pow((entropy.next_u64() % 10) as u32);
        let at = Timestamp(entropy.next_u64() / unit * unit);
        let text = format!("{}.{:09}", at.secs(), at.subsec_nanos());
        assert_eq!(read(text.trim_end_matches('0')), Ok(Some(at)));
        assert_eq!(read(&format!("{text}77")), Ok(Some(at)));
    }
    for wrong in ["yesterday", "1.-5", "1.é", "."] {
        assert!(read(wrong).is_err(), "{wrong}");
    }
}
