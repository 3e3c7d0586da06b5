//! The events of the cluster and of the engine, as one stream.
//!
//! It ends when either source does, so that a client knows when it may have missed something.

use std::future::pending;
use std::sync::Arc;

use docker_api::Result;
use docker_api::events::Selection;
use http_body_util::BodyExt;
use manager::clock;
use manager::ledger::{Cursor, FeedItem, Ledger};
use store::{Commit, Resume};

use crate::body::{self, Body, JSON, Request, Response, Sink};
use crate::handler::Context;

pub(crate) async fn stream(cx: &Context, request: Request) -> Result<Response> {
    let mut selection = Selection::new(&cx.query, cx.read_only)?;
    if cx.is_cluster_view {
        selection.add_containers(cx.here());
    }
    let Some(manager) = cx.manager().ok().filter(|_| selection.wants_cluster()) else {
        return cx.pass(request).await;
    };
    let (state, cursor) = manager.ledger.subscribe();
    let past = selection
        .wants_past()
        .then(|| history(&manager.ledger, cursor.seen()));
    let local = match cx.engine().filter(|_| selection.wants_engine()) {
        Some(engine) => Some(
            engine
                .success(engine.pass(request).await?)
                .await?
                .into_body(),
        ),
        None => None,
    };
    let stopped = cx.node()?.manager_stopped();
    let events = body::produced(|out| async move {
        for commit in past.unwrap_or_default() {
            out.send(selection.lines(&commit, &state)).await;
        }
        drop(state);
        let both = async {
            tokio::try_join!(
                of_cluster(cursor, &selection, &out),
                of_engine(local, &selection, &out)
            )
        };
        tokio::select! {
            _ = both => {}
            () = stopped => {}
        }
    });
    Ok(body::typed(JSON, events))
}

/// A source ended before `until`.
struct Broken;

/// All commits up to a version that are still kept; the oldest is found by bisection.
fn history(ledger: &Ledger, upto: u64) -> Vec<Arc<Commit>> {
    let (mut low, mut high, mut kept) = (0, upto, Vec::new());
    while low < high {
        let middle = low.midpoint(high);
        match ledger.history(middle, upto) {
            Resume::Commits(commits) => (high, kept) = (middle, commits),
            Resume::Compacted => low = middle + 1,
        }
    }
    kept
}

async fn of_cluster(
    mut cursor: Cursor,
    selection: &Selection,
    out: &Sink,
) -> std::result::Result<(), Broken> {
    loop {
        let over = async {
            match selection.until {
                Some(until) => tokio::time::sleep(until.since(clock::now())).await,
                None => pending().await,
            }
        };
        let news = tokio::select! {
            biased;
            news = cursor.next() => news,
            () = over => return Ok(()),
        };
        let Some(FeedItem::Commits(commits, state)) = news else {
            return Err(Broken);
        };
        out.send(
            commits
                .iter()
                .map(|commit| selection.lines(commit, &state))
                .collect::<String>(),
        )
        .await;
        if selection.until.is_some_and(|until| state.time() > until) {
            return Ok(());
        }
    }
}

/// Passes whole lines only: the cluster's go between them.
async fn of_engine(
    body: Option<Body>,
    selection: &Selection,
    out: &Sink,
) -> std::result::Result<(), Broken> {
    let Some(mut body) = body else { return Ok(()) };
    let mut open = Vec::new();
    while let Some(frame) = body.frame().await {
        open.extend(frame.map_err(|_| Broken)?.into_data().unwrap_or_default());
        if let Some(end) = open.iter().rposition(|byte| *byte == b'\n') {
            let rest = open.split_off(end + 1);
            out.send(std::mem::replace(&mut open, rest)).await;
        }
    }
    selection.until.map(drop).ok_or(Broken)
}
