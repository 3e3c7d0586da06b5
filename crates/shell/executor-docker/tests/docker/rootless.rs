//! An engine that runs without root.

use executor::{Executor, FileKind, TaskFile};
use types::SecretBytes;
use types::container::FileTarget;

use crate::stub::StubEngine;
use crate::support::TestNode;

#[tokio::test]
async fn reports_the_network_and_file_limitations_of_a_rootless_engine() {
    let engine = StubEngine::open(|call| match call {
        "GET /info" => Some((200, r#"{"SecurityOptions":["name=rootless"]}"#.into())),
        "GET /events" => None,
        _ => Some((200, "[]".into())),
    });
    let node = TestNode::new();
    let executor = engine.executor(&node).await;
    let described = executor.describe().await.unwrap().engine;
    let names: Vec<_> = described.plugins.iter().map(|plugin| plugin.name()).collect();
    assert_eq!(
        names,
        [
            "run-options",
            "shared-networks",
            "standalone",
            "cluster-store",
            "host-path",
            "host-ports-on-localhost",
            "one-off"
        ]
    );
    assert!(described.conditions().network_problem().unwrap().contains("rootless"));

    if nix::unistd::geteuid().is_root() {
        let mut run = node.run(|_| {});
        run.files.push(TaskFile {
            kind: FileKind::Secret,
            name: "password".into(),
            target: FileTarget::named("password"),
            content: SecretBytes::new(Vec::new()),
        });
        let error = executor.prepare(&run).await.unwrap_err().to_string();
        assert!(error.contains("rootless"), "{error}");
    }
}
