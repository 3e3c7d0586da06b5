//! Requests to the engine about the container of one task.

use crate::error::ExecError;

/// What may be asked about a container. Nothing here makes, renames or removes one.
const OF_CONTAINER: [(&str, &str); 4] = [
    ("GET", "archive changes export json logs stats top"),
    ("HEAD", "archive"),
    ("PUT", "archive"),
    (
        "POST",
        "attach exec kill pause resize restart start stop unpause wait",
    ),
];

/// What may be asked about a command in it.
const OF_EXEC: [(&str, &str); 2] = [("GET", "json"), ("POST", "resize start")];

/// The head of an HTTP request. It cannot name a container: the executor puts in the task's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EngineRequest {
    /// Method.
    pub method: String,
    /// What follows the container in the path, or `exec/ID/` and what follows that.
    pub operation: String,
    /// What follows the question mark.
    pub query: String,
    /// Names and values.
    pub headers: Vec<(String, String)>,
    /// The client speaks version 1.`api_minor` of the API.
    pub api_minor: u32,
}

/// Checks that an operation is offered, and gives the id of the engine's exec if it is about one.
///
/// # Errors
/// [`ExecError::Rejected`] if it is not.
pub fn offered<'a>(method: &str, operation: &'a str) -> Result<Option<&'a str>, ExecError> {
    let is_id = |id: &str| !id.is_empty() && id.bytes().all(|b| b.is_ascii_hexdigit());
    let exec = operation.strip_prefix("exec/");
    let (table, id, word) = match exec.and_then(|rest| rest.split_once('/')) {
        Some((id, word)) if is_id(id) => (&OF_EXEC[..], Some(id), word),
        _ => (&OF_CONTAINER[..], None, operation),
    };
    let has = |(of, words): &(&str, &str)| *of == method && words.split(' ').any(|w| w == word);
    match table.iter().any(has) {
        true => Ok(id),
        false => Err(ExecError::Rejected(format!(
            "{method} /{operation} is not offered for containers of other nodes"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_operation_leads_away_from_the_container() {
        assert_eq!(offered("POST", "exec"), Ok(None));
        assert_eq!(offered("POST", "exec/0a/start"), Ok(Some("0a")));
        for (method, operation) in [
            ("DELETE", ""),
            ("POST", "rename"),
            ("POST", "archive"),
            ("GET", "../json"),
            ("GET", "exec/../json"),
            ("GET", "exec//json"),
            ("POST", "exec/0a/kill"),
        ] {
            assert!(offered(method, operation).is_err(), "{operation}");
        }
    }
}
