//! Encodes the logs of services and tasks in Docker's stream format.

use cluster_state::State;
use docker_json::lines::{Assembler, Line};
use types::{Labels, Timestamp};
use wire::LogCursor;
use wire::api::{self, LogStream};

use crate::log_attributes::LogAttributes;
use crate::route::{Kind, Version};
use crate::{ApiError, Query, Result, find};

/// The first version with a media type for frames.
const MULTIPLEXED_SINCE: Version = Version(1, 42);

/// The first byte of a frame.
#[derive(Clone, Copy)]
enum Channel {
    Stdout = 1,
    Stderr = 2,
    Error = 3,
}

/// The state of one log request, which can span several subscriptions.
pub struct LogReader {
    selector: api::LogSelector,
    options: api::LogSubscriptionOptions,
    tty: bool,
    timestamps: bool,
    details: bool,
    attributes: LogAttributes,
    assembler: Assembler,
    seen: LogCursor,
}

impl LogReader {
    /// Creates a reader for a task if `kind` is [`Kind::Task`], and otherwise for a service.
    ///
    /// # Errors
    /// Fails if a parameter is invalid or the object does not exist.
    pub fn new(
        state: &State,
        kind: Kind,
        wanted: &str,
        query: &Query,
        now: Timestamp,
    ) -> Result<Self> {
        let options = options(query)?;
        let mut selector = api::LogSelector::default();
        let mut tasks = Vec::new();
        let spec = if kind == Kind::Task {
            let task = find::task(state, wanted)?;
            selector.task_ids.push(task.id.to_string());
            tasks.push(task);
            task.spec()
        } else {
            let service = find::object(state.services(), wanted)?;
            selector.service_ids.push(service.id.to_string());
            tasks.extend(state.tasks().of_service(service.id));
            &service.spec.task
        };

        Ok(Self {
            seen: LogCursor::new(now, options.tail == 0),
            selector,
            options,
            tty: spec.container().is_some_and(|container| container.tty),
            timestamps: query.flag("timestamps"),
            details: query.flag("details"),
            attributes: LogAttributes::new(spec, tasks.into_iter().map(AsRef::as_ref)),
            assembler: Assembler::default(),
        })
    }

    /// Returns the media type of the response.
    pub fn content_type(&self, version: Version) -> &'static str {
        if self.tty || version < MULTIPLEXED_SINCE {
            "application/vnd.docker.raw-stream"
        } else {
            "application/vnd.docker.multiplexed-stream"
        }
    }

    /// Returns the request for the next subscription.
    pub fn request(&self) -> api::SubscribeLogsRequest {
        api::SubscribeLogsRequest {
            selector: Some(self.selector.clone()),
            options: Some(self.options.clone()),
        }
    }

    /// Prepares to continue where a broken subscription ended. Returns whether to resubscribe.
    pub fn resume(&mut self) -> bool {
        self.seen.interrupted();
        self.options.tail = 0;
        self.options.since = wire::convert::timestamp(self.seen.resume_from());
        self.options.follow
    }

    /// Returns the selector if the logs are being followed.
    pub fn followed(&self) -> Option<&api::LogSelector> {
        self.options.follow.then_some(&self.selector)
    }

    /// Makes the next request the last one: it asks for what has not been read yet.
    pub fn stop_following(&mut self) {
        self.resume();
        self.options.follow = false;
    }

    /// Consumes messages, and returns the encoded lines that they complete.
    pub fn take(&mut self, messages: Vec<api::LogMessage>) -> Vec<u8> {
        let mut out = Vec::new();
        for mut message in messages {
            if self.seen.is_new(&message) {
                self.attributes.add_to(&mut message);
                message.attrs = details(&message);
                for line in self.assembler.take(message) {
                    self.write(&line, &mut out);
                }
            }
        }
        out
    }

    /// Returns the remaining unterminated lines, followed by `error` if there is one.
    pub fn finish(mut self, error: Option<&str>) -> Vec<u8> {
        let mut out = Vec::new();
        for line in std::mem::take(&mut self.assembler).finish() {
            self.write(&line, &mut out);
        }
        if let Some(error) = error {
            self.frame(Channel::Error, &[error.as_bytes(), b"\n"], &mut out);
        }
        out
    }

    /// Writes one frame per line, because the Docker CLI parses the details at the start of a
    /// frame.
    fn write(&self, line: &Line, out: &mut Vec<u8>) {
        let time = self.timestamps.then(|| format!("{} ", line.at));
        let details = self.details.then(|| format!("{} ", line.attrs));
        let prefix: String = time.into_iter().chain(details).collect();
        let end = if self.tty { "\r\n" } else { "\n" };
        let channel = if line.stderr { Channel::Stderr } else { Channel::Stdout };
        self.frame(channel, &[prefix.as_bytes(), &line.data, end.as_bytes()], out);
    }

    fn frame(&self, channel: Channel, parts: &[&[u8]], out: &mut Vec<u8>) {
        let payload = parts.concat();
        if !self.tty {
            out.extend([channel as u8, 0, 0, 0]);
            // The assembler bounds a line far below 4 GiB.
            out.extend((payload.len() as u32).to_be_bytes());
        }
        out.extend(payload);
    }
}

fn options(query: &Query) -> Result<api::LogSubscriptionOptions> {
    let streams = [("stdout", LogStream::Stdout), ("stderr", LogStream::Stderr)];
    let wanted = streams.into_iter().filter(|(name, _)| query.flag(name));
    let streams: Vec<i32> = wanted.map(|(_, stream)| stream.into()).collect();
    if streams.is_empty() {
        return Err(ApiError::invalid("choose at least one stream: stdout=1 or stderr=1"));
    }

    let lines: i64 = match query.text("tail") {
        "" | "all" => -1,
        given => given.parse().map_err(|_| {
            ApiError::invalid(format!("invalid tail {given:?}: expected a number or all"))
        })?,
    };

    Ok(api::LogSubscriptionOptions {
        streams,
        follow: query.flag("follow"),
        // On the wire 0 is all lines, -1 none, -2 the last one.
        tail: -1 - lines.clamp(-1, u32::MAX.into()),
        since: query.timestamp("since")?.and_then(wire::convert::timestamp),
    })
}

/// Returns a message's attributes and its node, service and task IDs, sorted and escaped.
fn details(message: &api::LogMessage) -> Vec<api::LogAttr> {
    let escaped = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect();
    let own = message.attrs.iter();
    let mut all: Labels = own.map(|a| (escaped(&a.key), escaped(&a.value))).collect();
    if let Some(of) = &message.context {
        for (kind, id) in
            [("node", &of.node_id), ("service", &of.service_id), ("task", &of.task_id)]
        {
            all.insert(format!("com.docker.swarm.{kind}.id"), escaped(id));
        }
    }
    all.into_iter().map(|(key, value)| api::LogAttr { key, value }).collect()
}
