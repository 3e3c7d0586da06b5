//! A receiver that records every request.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::commands::ctl;

pub(crate) const SLOW: Duration = Duration::from_secs(180);

pub(crate) struct Inbox {
    pub(crate) url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Inbox {
    pub(crate) fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let inbox =
            Self { url: format!("http://{}", listener.local_addr()?), requests: Arc::default() };

        let requests = inbox.requests.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Ok(request) = read_request(&stream) else { continue };
                requests.lock().unwrap_or_else(PoisonError::into_inner).push(request);
                let _gone = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
            }
        });
        Ok(inbox)
    }

    /// Starts a receiver, and adds it as a webhook without a delay.
    pub(crate) fn of(cluster: &Cluster) -> Result<Self> {
        let inbox = Self::start()?;
        ctl(cluster, &format!("alert webhook add --delay=0 inbox {}", inbox.url))?.ok()?;
        Ok(inbox)
    }

    /// Returns the requests, with their headers, that contain `text`.
    pub(crate) fn matching(&self, text: &str) -> Vec<String> {
        self.requests
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .filter(|request| request.contains(text))
            .cloned()
            .collect()
    }

    /// Waits for a request that contains `text`, and returns it.
    pub(crate) fn wait(&self, cluster: &Cluster, text: &str) -> Result<String> {
        cluster.wait(text, SLOW, |_| {
            let found = self.matching(text).pop();
            ensure!(found.is_some(), "the last request was {:?}", self.matching("").pop());
            Ok(found)
        })
    }

    /// Waits for a report in which a problem whose key begins with `key` is open.
    pub(crate) fn wait_open(&self, cluster: &Cluster, key: &str) -> Result<String> {
        self.wait(cluster, &format!("\"key\":\"{key}"))
    }

    /// Counts the reports in which a problem whose key begins with `key` has ended.
    pub(crate) fn count_resolved(&self, key: &str) -> usize {
        let has_key = |request: &&String| {
            let list =
                request.split("\"resolved\":[").nth(1).and_then(|rest| rest.split(']').next());
            list.is_some_and(|list| list.contains(&format!("\"{key}")))
        };
        self.matching("").iter().filter(has_key).count()
    }

    pub(crate) fn wait_resolved(&self, cluster: &Cluster, key: &str) -> Result<()> {
        cluster.wait(&format!("the end of {key}"), SLOW, |_| {
            ensure!(
                self.count_resolved(key) > 0,
                "the last request was {:?}",
                self.matching("").pop()
            );
            Ok(Some(()))
        })
    }
}

fn read_request(stream: &TcpStream) -> Result<String> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));

    let mut request = head.join("\n") + "\n\n";
    reader.take(length.unwrap_or("0").parse()?).read_to_string(&mut request)?;
    Ok(request)
}
