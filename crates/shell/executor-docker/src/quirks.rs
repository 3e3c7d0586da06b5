//! Differences between engine versions, detected from `/version`.

use bollard::models::SystemVersion;

use crate::engine::ApiVersion;

/// The first API that creates a container on several networks.
pub(crate) const API_SEVERAL_ENDPOINTS: ApiVersion = ApiVersion(1, 44);

/// The API of Docker 26. Earlier engines may forward no DNS query of a container without a gateway.
/// Distributions have added that behavior without a new version number.
pub(crate) const API_FORWARDS_WITHOUT_GATEWAY: ApiVersion = ApiVersion(1, 45);

/// The first API with sysctls for each network interface.
pub(crate) const API_INTERFACE_SYSCTLS: ApiVersion = ApiVersion(1, 46);

/// The quirks of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Quirks {
    /// The oldest API version that the engine supports.
    pub(crate) api_min: ApiVersion,
    /// Whether the engine is Podman, which does not support remote network drivers.
    pub(crate) is_podman: bool,
    /// Whether the engine writes addresses from remote drivers to `/etc/hosts` in the form
    /// `::ffff:10.0.1.5`, as Docker 28.0 to 29.0 do.
    pub(crate) maps_addresses: bool,
}

impl Quirks {
    pub(crate) fn of(version: &SystemVersion) -> Self {
        let (major, minor) = numbers(version.min_api_version.as_deref());
        let mut components = version.components.iter().flatten();
        Self {
            api_min: ApiVersion(major, minor),
            is_podman: components.any(|component| component.name == "Podman Engine"),
            maps_addresses: matches!(numbers(version.version.as_deref()), (28, _) | (29, 0)),
        }
    }
}

/// Parses the major and minor numbers of a version. A missing number is 0.
pub(crate) fn numbers(version: Option<&str>) -> (usize, usize) {
    let mut parts = version.unwrap_or_default().split('.');
    let mut next = || parts.next().and_then(|n| n.parse().ok()).unwrap_or(0);
    (next(), next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_quirks_from_the_version() {
        let of = |json: &str| Quirks::of(&serde_json::from_str(json).unwrap());
        let docker = of(r#"{"Version":"29.0.4","MinAPIVersion":"1.44"}"#);
        assert_eq!(docker.api_min, ApiVersion(1, 44));
        assert!(docker.maps_addresses && !docker.is_podman);
        assert!(!of(r#"{"Version":"29.1.0"}"#).maps_addresses);
        assert!(of(r#"{"Components":[{"Name":"Podman Engine","Version":"5.8.2"}]}"#).is_podman);
    }
}
