//! Tests round trips and invalid input.

use serde_json::json;

use super::*;
use crate::{object, show};

fn every_key() -> Value {
    serde_json::from_str(include_str!("every-key.json")).unwrap()
}

fn service(body: &Value) -> Result<api::ServiceSpec> {
    FromJson::from_json(&Json::new(body))
}

/// JSON pointers of everything in a value.
fn pointers(value: &Value, at: &str) -> Vec<String> {
    let inner: Vec<_> = match value {
        Value::Object(all) => all.iter().map(|(k, v)| (format!("{at}/{k}"), v)).collect(),
        Value::Array(all) => (0..).zip(all).map(|(i, v)| (format!("{at}/{i}"), v)).collect(),
        _ => Vec::new(),
    };
    inner.into_iter().flat_map(|(at, v)| pointers(v, &at).into_iter().chain([at])).collect()
}

#[test]
fn no_key_of_a_spec_is_lost() {
    let shown = show::service::spec(&service(&every_key()).unwrap()).done();
    assert_eq!(json!(object::Printed(&shown)), every_key());
}

#[test]
fn type_errors_include_the_path() {
    for pointer in pointers(&every_key(), "") {
        let mut body = every_key();
        let value = body.pointer_mut(&pointer).unwrap();
        *value = if value.is_string() { json!(1) } else { json!("1") };
        let error = service(&body).expect_err(&pointer).to_string();
        let error = error.replace('[', ".").replace(']', "");
        let path = pointer[1..].replace('/', ".");
        assert!(error.starts_with(&format!("{path}: expected")), "{path}: {error}");
    }
}

#[test]
fn empty_and_absent_fields_are_equivalent() {
    let short = json!({"tasktemplate": {"containerspec": {"image": "a"}}, "Unknown": 1});
    let long = json!({"Labels": null, "Mode": {"Replicated": {}}, "TaskTemplate": {
        "ContainerSpec": {"Image": "a", "DNSConfig": {}, "Privileges": {"CredentialSpec": null}},
        "Resources": {"Limits": {}, "Reservations": {}}, "Placement": {}, "LogDriver": {},
    }});
    assert_eq!(service(&short).unwrap(), service(&long).unwrap());
}

#[test]
fn unknown_enum_error_lists_the_values() {
    let error = service(&json!({"UpdateConfig": {"Order": "any"}})).unwrap_err();
    let expected = r#"UpdateConfig.Order: "any" is not one of stop-first, start-first"#;
    assert_eq!(error.to_string(), expected);
}
