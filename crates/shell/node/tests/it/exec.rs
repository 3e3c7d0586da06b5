//! Exec: any manager accepts a command, and the task's node runs it.

use rpc::v1::exec_client::ExecClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};
use types::NodeRole;
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;
use wire::swarm::v1::{ExecCommand, ExecInput};

use crate::support::{
    Cluster, Machine, assert_refused, create, eventually, running, spec, with_timeout,
};

/// Runs a command with the input `read`, and returns its output and its last message.
async fn run(
    through: &Machine,
    task: &str,
    words: &[&str],
    read: &[&str],
) -> Result<(String, Option<Output>), Status> {
    let command = ExecCommand {
        task_id: task.to_owned(),
        words: words.iter().map(|word| (*word).to_owned()).collect(),
        takes_input: true,
        ..ExecCommand::default()
    };
    let (sender, inputs) = mpsc::channel(16);
    let data = read.iter().map(|text| Input::Data((*text).to_owned().into()));
    let inputs_of_it = std::iter::once(Input::Command(command)).chain(data);
    for input in inputs_of_it.chain([Input::End(true)]) {
        let sender = sender.try_send(ExecInput { input: Some(input) });
        sender.expect("there is room for a few");
    }
    let mut exec = ExecClient::new(through.channel().await);
    let output = exec.run(ReceiverStream::new(inputs)).await?;
    let (mut output, mut text) = (output.into_inner(), String::new());
    loop {
        let message = with_timeout("what the command says", output.message()).await?;
        match message.and_then(|message| message.output) {
            Some(Output::Stdout(data)) => text += &String::from_utf8_lossy(&data),
            Some(Output::Taken(_)) => {}
            last => return Ok((text, last)),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_works_through_any_manager() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let (second, _) = cluster.join("m2", NodeRole::Manager).await;
    let (mut worker, ready) = cluster.join("w1", NodeRole::Worker).await;
    let web = create(&mut control, spec("web", 3)).await.unwrap();
    let tasks = running(&mut control, &web.id, 3).await;
    for task in &tasks {
        // A node may start its tasks before it connects to the exec broker.
        eventually("its node takes commands", async || {
            let output = run(&cluster.first, &task.id, &["say"], &[]).await;
            let is_early = output.is_err_and(|status| status.code() == Code::FailedPrecondition);
            (!is_early).then_some(())
        })
        .await;
        for through in [&cluster.first, &second] {
            let output = run(through, &task.id, &["say", "it"], &["a", "b"]).await;
            let (text, end) = output.unwrap();
            assert_eq!((&*text, end), ("say it\nab", Some(Output::ExitCode(0))));
        }
    }
    let (_, end) = run(&second, &tasks[0].id, &["exit", "7"], &[]).await.unwrap();
    assert_eq!(end, Some(Output::ExitCode(7)));

    let away = ready.node_id.to_string();
    let away = tasks.iter().find(|task| task.node_id == away);
    let away = away.expect("each node has a task");
    worker.stop().await;
    let asked = eventually("the leader misses the node", async || {
        let asked = run(&second, &away.id, &["say"], &[]).await;
        let is_offered = |status: &Status| status.message().contains("did not begin");
        (!asked.as_ref().is_err_and(is_offered)).then_some(asked)
    })
    .await;
    assert_refused(asked, Code::FailedPrecondition, "node w1 takes no commands");
    let asked = run(&second, "nobody", &["say"], &[]).await;
    assert_refused(asked, Code::NotFound, "task nobody not found");
    let asked = run(&second, &away.id, &[], &[]).await;
    assert_refused(asked, Code::InvalidArgument, "name a command");
}
