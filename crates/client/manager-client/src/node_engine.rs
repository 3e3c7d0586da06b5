//! Requests to the Docker Engine of any node, through the managers.

use tokio_stream::StreamExt;
use tonic::{Response, Status};
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;
use wire::swarm::v1::{EngineRequest, ExecInput, Header};

use crate::client::Client;

/// The minor version of the Engine API to request. 1.41 is the oldest supported version.
const API_MINOR: u32 = 41;

const HINT: &str = "\nhint: ";

/// The complete response of an engine.
#[derive(Debug, Default)]
pub struct EngineResponse {
    /// The HTTP status.
    pub status: u32,
    /// The headers.
    pub headers: Vec<Header>,
    /// The body.
    pub body: Vec<u8>,
}

impl EngineResponse {
    /// The body as JSON; null if it is something else.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// The engine's reason for a refusal, safe to print.
    pub fn message(&self) -> String {
        let json = self.json();
        let message = json["message"].as_str().unwrap_or("the engine refused");

        // The leader answers some requests itself, and may add a hint.
        let lines: Vec<_> =
            message.split(HINT).map(|line| crate::out::escape::line(line).to_string()).collect();
        lines.join(HINT)
    }
}

/// A request without a query or headers. `path` has no leading slash.
pub fn request(node_id: &str, method: &str, path: impl Into<String>) -> EngineRequest {
    EngineRequest {
        method: method.to_owned(),
        operation: path.into(),
        node_id: node_id.to_owned(),
        api_minor: API_MINOR,
        ..EngineRequest::default()
    }
}

/// Sends a request, with a JSON body if there is one. Pass the result to [`crate::client::call`].
///
/// # Errors
/// If the managers refuse the request, or the node does not answer it.
pub async fn send(
    client: &Client,
    mut request: EngineRequest,
    body: Option<serde_json::Value>,
) -> Result<Response<EngineResponse>, Status> {
    if body.is_some() {
        request
            .headers
            .push(Header { name: "Content-Type".to_owned(), value: "application/json".to_owned() });
    }

    let data = body.map(|body| Input::Data(body.to_string().into_bytes().into()));
    let messages: Vec<_> = [Some(Input::Request(request)), data, Some(Input::End(true))]
        .into_iter()
        .flatten()
        .map(|input| ExecInput { input: Some(input) })
        .collect();

    // Keep the input stream open, because closing it would cancel the request.
    let inputs = tokio_stream::iter(messages).chain(tokio_stream::pending());
    let mut outputs = client.exec().run(inputs).await?.into_inner();

    let mut response = EngineResponse::default();
    while let Some(message) = outputs.message().await? {
        match message.output {
            Some(Output::Answer(answer)) => {
                response.status = answer.status;
                response.headers = answer.headers;
            }
            Some(Output::Stdout(data)) => response.body.extend_from_slice(&data),
            Some(Output::Failure(why)) => return Err(Status::unavailable(why)),
            Some(Output::ExitCode(_)) => return Ok(Response::new(response)),
            _ => {}
        }
    }
    Err(Status::unavailable("the connection to its node was lost"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hint_begins_a_new_line_of_a_message() {
        let body = br#"{"message": "one\ntwo\nhint: three\nfour"}"#.to_vec();
        let response = EngineResponse { body, ..EngineResponse::default() };
        assert_eq!(response.message(), "one\\ntwo\nhint: three\\nfour");
    }
}
