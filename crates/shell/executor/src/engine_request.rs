//! The Engine API requests that one node may forward to another, and their allowlists.

use crate::error::ExecError;

/// The allowed operations on a task's container. None creates, renames or removes a container.
const CONTAINER_OPERATIONS: [(&str, &str); 4] = [
    ("GET", "archive changes export json logs stats top"),
    ("HEAD", "archive"),
    ("PUT", "archive"),
    ("POST", "attach exec kill pause resize restart start stop unpause wait"),
];

/// The allowed operations on an exec instance.
const EXEC_OPERATIONS: [(&str, &str); 2] = [("GET", "json"), ("POST", "resize start")];

/// Length of the id of a container.
const ID_LEN: usize = 64;

/// The head of an HTTP request. A request for a task cannot name a container: the executor inserts
/// the ID of the task's container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EngineRequest {
    /// Method.
    pub method: String,
    /// The path after the container ID, or `exec/ID/OPERATION`. Without a task, the whole path.
    pub operation: String,
    /// The query string.
    pub query: String,
    /// Header names and values.
    pub headers: Vec<(String, String)>,
    /// The client uses API version 1.`api_minor`.
    pub api_minor: u32,
}

/// Checks that an operation on a task's container is allowed. Returns the exec ID if the operation
/// has one.
///
/// # Errors
/// [`ExecError::Rejected`] if the operation is not allowed.
pub fn check_container_request<'a>(
    method: &str,
    operation: &'a str,
) -> Result<Option<&'a str>, ExecError> {
    let is_id = |id: &str| !id.is_empty() && id.bytes().all(|b| b.is_ascii_hexdigit());
    let exec = operation.strip_prefix("exec/");
    let (table, id, word) = match exec.and_then(|rest| rest.split_once('/')) {
        Some((id, word)) if is_id(id) => (&EXEC_OPERATIONS[..], Some(id), word),
        _ => (&CONTAINER_OPERATIONS[..], None, operation),
    };
    let has = |(of, words): &(&str, &str)| *of == method && words.split(' ').any(|w| w == word);
    if table.iter().any(has) {
        Ok(id)
    } else {
        Err(ExecError::Rejected(format!(
            "{method} /{operation} is not offered for containers of other nodes"
        )))
    }
}

/// Checks that a request without a task is allowed.
///
/// # Errors
/// [`ExecError::Rejected`] if the request is not allowed.
pub fn check_node_request(method: &str, path: &str) -> Result<(), ExecError> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.:@-".contains(&byte);
    let is_name = |part: &&str| !matches!(*part, "" | "." | "..") && part.bytes().all(is_plain);

    let parts: Vec<_> = path.split('/').collect();
    let is_offered = match (method, &parts[..]) {
        (_, ["exec", ..]) => check_container_request(method, path).is_ok(),
        (_, ["containers", id, rest @ ..]) if id.len() == ID_LEN => match (method, rest) {
            ("DELETE", []) | ("POST", ["rename" | "update"]) => true,
            (_, [operation]) => check_container_request(method, operation).is_ok(),
            _ => false,
        },
        ("GET", ["containers", "json"] | ["images", .., "json" | "history" | "get"])
        | ("GET", ["events" | "volumes"] | ["volumes" | "networks", _])
        | ("POST", ["containers" | "images" | "volumes", "create"])
        | ("POST", ["images", "load"])
        | ("POST", ["networks", _, "connect" | "disconnect"])
        | ("DELETE", ["images", _, ..] | ["volumes", _]) => true,
        _ => false,
    };

    if !is_offered || !parts.iter().all(is_name) {
        return Err(ExecError::Rejected(format!("{method} /{path} is not offered by other nodes")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_only_the_node_requests_of_standalone_containers() {
        let container = format!("containers/{}", "a".repeat(ID_LEN));
        for (method, path, is_allowed) in [
            ("DELETE", &*container, true),
            ("POST", &format!("{container}/start"), true),
            ("GET", "images/example.org:5000/a/b:1/json", true),
            ("DELETE", "containers/web", false),
            ("POST", "containers/prune", false),
            ("POST", "swarm/init", false),
            ("GET", "images/../info/json", false),
            ("DELETE", "images/%2e%2e/networks/a", false),
            ("DELETE", "volumes/a?b", false),
        ] {
            assert_eq!(check_node_request(method, path).is_ok(), is_allowed, "{path}");
        }
    }

    #[test]
    fn rejects_operations_outside_the_container() {
        assert_eq!(check_container_request("POST", "exec"), Ok(None));
        assert_eq!(check_container_request("POST", "exec/0a/start"), Ok(Some("0a")));
        for (method, operation) in [
            ("DELETE", ""),
            ("POST", "rename"),
            ("POST", "archive"),
            ("GET", "../json"),
            ("GET", "exec/../json"),
            ("GET", "exec//json"),
            ("POST", "exec/0a/kill"),
        ] {
            assert!(check_container_request(method, operation).is_err(), "{operation}");
        }
    }
}
