//! Registry credentials in Docker's `config.json` and in the answers of credential helpers.
//!
//! Credentials are returned as the header that engines take. Callers read the file and run the
//! helper.

use std::process::Output;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

/// Docker Hub under the name that `docker login` stores.
const HUB: &str = "https://index.docker.io/v1/";

/// Other host names under which clients store a login for Docker Hub.
const HUB_ALIASES: [&str; 4] =
    ["index.docker.io", "registry-1.docker.io", "registry.hub.docker.com", "hub.docker.com"];

/// How much of a failed helper's output is quoted.
const HELPER_ERROR_CHARS_MAX: usize = 500;

/// The registry of an image: its first part if that is a host, else Docker Hub.
pub fn registry_of(image: &str) -> String {
    match image.split_once('/') {
        Some(("docker.io" | "index.docker.io", _)) => HUB.to_owned(),
        Some((host, _)) if is_host(host) => host.to_owned(),
        _ => HUB.to_owned(),
    }
}

/// A repository has no capitals, so engines take a first component with one for a host.
fn is_host(component: &str) -> bool {
    component == "localhost" || component.contains(|c| matches!(c, '.' | ':' | 'A'..='Z'))
}

/// Returns whether two addresses, each a host or a URL, name the same registry.
pub fn is_same_registry(one: &str, other: &str) -> bool {
    canonical_host(one) == canonical_host(other)
}

fn canonical_host(address: &str) -> String {
    let address = address.to_ascii_lowercase();
    let host = host(&address);
    match host.strip_suffix(":443").unwrap_or(host) {
        host if HUB_ALIASES.contains(&host) => "docker.io".to_owned(),
        host => host.to_owned(),
    }
}

fn host(address: &str) -> &str {
    let address = address.trim_start_matches("https://").trim_start_matches("http://");
    address.split('/').next().unwrap_or(address)
}

/// Decodes a header to its JSON text. Clients use both base64 alphabets, with or without padding.
pub fn decode(header: &str) -> Option<Vec<u8>> {
    let alphabets = [URL_SAFE, STANDARD, URL_SAFE_NO_PAD, STANDARD_NO_PAD];
    alphabets.iter().find_map(|alphabet| alphabet.decode(header).ok())
}

/// Returns the registry that a header is for, if it names one. Engines ignore the case of keys.
pub fn server_address(header: &str) -> Option<String> {
    let login: Value = serde_json::from_slice(&decode(header)?).ok()?;
    let mut fields = login.as_object()?.iter();
    let (_, address) = fields.find(|(key, _)| key.eq_ignore_ascii_case("serveraddress"))?;
    address.as_str().filter(|address| !address.is_empty()).map(str::to_owned)
}

/// The credential helper that a configuration names for a registry.
pub fn helper_for(config: &Value, registry: &str) -> Option<String> {
    let own = config.get("credHelpers").and_then(|helpers| helpers.get(registry));
    let helper = own.or_else(|| config.get("credsStore"))?.as_str()?;
    (!helper.is_empty()).then(|| helper.to_owned())
}

/// The credentials that a configuration itself holds for a registry.
///
/// # Errors
/// If its entry is damaged.
pub fn stored(config: &Value, registry: &str) -> Result<Option<String>, String> {
    let auths = config.get("auths").and_then(Value::as_object);
    let entry = auths.and_then(|entries| {
        let same_host = entries.iter().find(|(name, _)| host(name) == host(registry));
        entries.get(registry).or(same_host.map(|(_, entry)| entry))
    });
    let Some(entry) = entry else { return Ok(None) };

    let field = |name: &str| entry.get(name)?.as_str().filter(|text| !text.is_empty());
    for kind in ["identitytoken", "registrytoken"] {
        if let Some(token) = field(kind) {
            return Ok(Some(header(&json!({kind: token, "serveraddress": registry}))));
        }
    }

    let login = |(user, password): (&str, &str)| {
        header(&json!({"username": user, "password": password, "serveraddress": registry}))
    };
    let Some(auth) = field("auth") else {
        return Ok(field("username").zip(field("password")).map(login));
    };
    let decoded = STANDARD.decode(auth).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let pair = decoded.as_deref().and_then(|text| text.split_once(':'));
    let (user, password) = pair.ok_or_else(|| format!("the entry of {registry} is damaged"))?;
    Ok(Some(login((user, password.trim_end_matches('\0')))))
}

fn header(auth: &Value) -> String {
    URL_SAFE.encode(auth.to_string())
}

/// The credentials that a helper printed for `get`, if it has any.
///
/// # Errors
/// If the helper failed, or its answer is not JSON.
pub fn helper_answer(output: &Output, registry: &str) -> Result<Option<String>, String> {
    if !output.status.success() {
        // A locked key ring or an expired login is an error, unlike missing credentials.
        let message = String::from_utf8_lossy(&output.stdout);
        if message.contains("credentials not found") {
            return Ok(None);
        }

        let errors = String::from_utf8_lossy(&output.stderr);
        let words: Vec<_> = message.split_whitespace().chain(errors.split_whitespace()).collect();
        let line: String = words.join(" ").chars().take(HELPER_ERROR_CHARS_MAX).collect();
        return Err(format!("{line} ({})", output.status));
    }

    let answer: Value = serde_json::from_slice(&output.stdout).map_err(|e| e.to_string())?;
    let text = |name: &str| answer.get(name).and_then(Value::as_str).unwrap_or_default();
    let auth = match text("Username") {
        "<token>" => json!({"identitytoken": text("Secret"), "serveraddress": registry}),
        user => json!({
            "username": user, "password": text("Secret"), "serveraddress": registry,
        }),
    };
    Ok(Some(header(&auth)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_helper_is_quoted_from_both_of_its_outputs() {
        let script = "echo locked; printf 'token expired\\nlog in again' >&2; exit 1";
        let output = std::process::Command::new("sh").args(["-c", script]).output();
        let why = helper_answer(&output.unwrap(), "a.example").unwrap_err();
        assert_eq!(why, "locked token expired log in again (exit status: 1)");
    }

    #[test]
    fn the_registry_is_the_first_part_if_it_is_a_host() {
        for (image, registry) in [
            ("nginx", HUB),
            ("library/nginx:1", HUB),
            ("docker.io/library/nginx", HUB),
            ("ghcr.io/a/b", "ghcr.io"),
            ("Host/a", "Host"),
            ("localhost/a", "localhost"),
            ("host:5000/a", "host:5000"),
        ] {
            assert_eq!(registry_of(image), registry, "{image}");
        }
    }

    #[test]
    fn registries_are_compared_by_host_and_port() {
        assert!(is_same_registry(HUB, "docker.io"));
        assert!(is_same_registry("https://A.test:443/v2/", "a.test"));
        for other in ["a.test:5000", "a.test.b.test", "b.test/a.test", HUB] {
            assert!(!is_same_registry("a.test", other), "{other}");
        }
    }

    #[test]
    fn stored_credentials_become_the_engines_header() {
        let auth = STANDARD.encode("me:secret");
        let config = json!({"auths": {"https://ghcr.io": {"auth": auth}}});
        let header = stored(&config, "ghcr.io").unwrap().unwrap();
        let decoded: Value = serde_json::from_slice(&URL_SAFE.decode(header).unwrap()).unwrap();
        let expected = json!({"username": "me", "password": "secret", "serveraddress": "ghcr.io"});
        assert_eq!(decoded, expected);
        assert_eq!(stored(&config, "quay.io"), Ok(None));
        let plain = json!({"identitytoken": "", "username": "me", "password": "secret"});
        assert_eq!(
            stored(&json!({"auths": {"ghcr.io": plain}}), "ghcr.io"),
            stored(&config, "ghcr.io")
        );
        let config = json!({"auths": {"ghcr.io": {"auth": "%%"}}});
        assert!(stored(&config, "ghcr.io").is_err());
    }
}
