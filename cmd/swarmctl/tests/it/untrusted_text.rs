//! Text from nodes and tasks can neither control the terminal nor forge lines of output.

use tonic::Status;
use wire::api::*;
use wire::swarm::v1::service_progress::Phase;
use wire::swarm::v1::{ExplainRequest, ExplainResponse, WatchServiceRequest};

use crate::commands::{LOGS, NODES, WATCH, creates, line, progress, task, with_tasks, with_web};
use crate::fake_manager::{Script, ended, open, run};

const TEXT: &str = "w1\x1b]0;title\x07\u{9b}2J\u{202e}\r\x08\nFORGED";

fn script() -> Script {
    let mut failed = task("t1", 1);
    failed.meta = Some(Meta::default());
    failed.status.get_or_insert_default().err = TEXT.into();
    let mut node = Node { id: "w1id".into(), ..Node::default() };
    let description = node.description.get_or_insert_default();
    description.hostname = TEXT.into();
    description.engine.get_or_insert_default().labels = [(TEXT.into(), TEXT.into())].into();
    let nodes = vec![node.clone()];
    with_tasks(with_web(creates()), vec![failed])
        .unary(NODES, move |_: ListNodesRequest| Ok(ListNodesResponse { nodes: nodes.clone() }))
        .unary("/docker.swarmkit.v1.Control/GetNode", move |_: GetNodeRequest| {
            Ok(GetNodeResponse { node: Some(node.clone()) })
        })
        .unary("/swarm.v1.Cluster/Explain", |_: ExplainRequest| {
            Ok(ExplainResponse {
                node_id: "w1id".into(),
                node_hostname: TEXT.into(),
                summary: TEXT.into(),
                hints: vec![TEXT.into()],
                ..<_>::default()
            })
        })
        .stream(WATCH, |_: WatchServiceRequest, _| {
            let mut failed = progress(Phase::Failed, 0);
            failed.failure = TEXT.into();
            open(vec![failed])
        })
        .stream(LOGS, |_: SubscribeLogsRequest, _| {
            let messages = vec![line("t1", 0, "hello\n")];
            ended(vec![SubscribeLogsMessage { messages }], Status::unknown(TEXT))
        })
}

#[tokio::test]
async fn every_command_escapes_untrusted_text() {
    for command in [
        "node ls",
        "node ls --format json",
        "node ls --format {{.Hostname}}",
        "node ls --format {{.Hostname|println}}",
        "node inspect w1id",
        "node inspect --pretty w1id",
        "node update --availability drain w1id",
        "service ps web",
        "service ps --no-trunc web",
        "service create nginx",
        "task explain web",
        "task explain --format json web",
        "logs web",
    ] {
        let outcome = run(script(), &command.split(' ').collect::<Vec<_>>()).await;
        let text = outcome.stdout + &outcome.stderr;
        let steers = |c: char| (c.is_control() && c != '\n') || c == '\u{202e}';
        assert!(text.contains(r"w1\u001b]0;"), "{command}: {text:?}");
        assert!(!text.contains(steers), "{command}: {text:?}");
        assert!(!text.contains("\nFORGED"), "{command}: {text:?}");
    }
}

#[tokio::test]
async fn escaping_preserves_json_values_and_template_colours() {
    let json = run(script(), &["node", "ls", "--format", "{{json .Hostname}}"]).await;
    assert_eq!(serde_json::from_str::<String>(&json.stdout).unwrap(), TEXT);
    let red = "\x1b[31m{{.Description.Hostname}}";
    let text = run(script(), &["node", "inspect", "-f", red, "w1id"]).await.stdout;
    assert!(text.starts_with("\x1b[31mw1\\u001b"), "{text:?}");
    assert!(text.ends_with("\nFORGED\n"), "{text:?}");
}
