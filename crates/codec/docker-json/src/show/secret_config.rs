//! Specs of secrets and configs as JSON.

use serde_json::Value;
use wire::api::{ConfigSpec, SecretSpec};

use super::{annotations, base64, driver};

/// A secret's spec, never with its value.
pub fn secret_spec(spec: &SecretSpec) -> Value {
    annotations(spec.annotations.as_ref())
        .maybe("Driver", spec.driver.as_ref().map(driver))
        .maybe("Templating", spec.templating.as_ref().map(driver))
        .done()
}

/// A config's spec.
pub fn config_spec(spec: &ConfigSpec) -> Value {
    annotations(spec.annotations.as_ref())
        .with("Data", base64(&spec.data))
        .maybe("Templating", spec.templating.as_ref().map(driver))
        .done()
}
