//! Validates a peer's message before raft-rs sees it.
//!
//! raft-rs panics when its assumptions are violated, which a peer with a damaged log or a different
//! implementation could cause. Such messages are rejected here.

use raft::Storage;

use crate::codec;
use crate::config::{Limits, NUMBER_MAX};
use crate::log::MemLog;
use crate::types::{
    Entry, EntryKind, LogPosition, Message, MessageKind, MessageRefused, RaftId, SnapshotMeta,
};

/// The local state that a message is checked against.
pub(crate) struct Receiver<'a> {
    pub(crate) raft_id: RaftId,
    pub(crate) term: u64,
    pub(crate) is_leader: bool,
    pub(crate) log: &'a raft::RaftLog<MemLog>,
    pub(crate) limits: &'a Limits,
}

/// Checks that a message is safe to pass to raft-rs.
pub(crate) fn check(message: &Message, receiver: &Receiver<'_>) -> Result<(), MessageRefused> {
    if message.to != receiver.raft_id {
        return Err(MessageRefused::NotForMe(message.to));
    }
    if message.from == receiver.raft_id {
        return Err(MessageRefused::FromMyself);
    }
    check_numbers(message)?;
    check_parts(message)?;

    if message.term < receiver.term {
        return Ok(()); // The library answers or drops it without looking further.
    }
    match message.kind {
        MessageKind::Append => check_append(message, receiver),
        MessageKind::Heartbeat => check_heartbeat(message, receiver.log),
        MessageKind::AppendResponse => check_append_response(message, receiver),
        MessageKind::Snapshot => check_snapshot(message, receiver),
        _ => Ok(()),
    }
}

fn check_numbers(message: &Message) -> Result<(), MessageRefused> {
    let numbers = [
        ("term", message.term),
        ("log term", message.log_term),
        ("index", message.index),
        ("commit index", message.commit),
        ("commit term", message.commit_term),
        ("reject hint", message.reject_hint),
    ];
    if let Some((name, _)) = numbers.iter().find(|(_, n)| *n > NUMBER_MAX) {
        return Err(MessageRefused::Impossible(name));
    }

    // Only local messages have no term.
    if message.term == 0 {
        return Err(MessageRefused::Impossible("term"));
    }
    if message.kind == MessageKind::Append && (message.index == 0) != (message.log_term == 0) {
        return Err(MessageRefused::Impossible("log term"));
    }
    Ok(())
}

fn check_parts(message: &Message) -> Result<(), MessageRefused> {
    if message.kind != MessageKind::Append && !message.entries.is_empty() {
        return Err(MessageRefused::Impossible("list of entries"));
    }
    if (message.kind == MessageKind::Snapshot) != message.snapshot.is_some() {
        return Err(MessageRefused::Impossible("snapshot"));
    }
    Ok(())
}

fn check_append(message: &Message, receiver: &Receiver<'_>) -> Result<(), MessageRefused> {
    if receiver.is_leader && message.term == receiver.term {
        return Err(MessageRefused::Impossible("term"));
    }

    let mut previous = LogPosition { index: message.index, term: message.log_term };
    for entry in &message.entries {
        check_entry(entry, previous, message.term, receiver.limits.entry_bytes_max)?;
        if entry.index <= receiver.log.committed && contradicts(entry, receiver.log) {
            return Err(MessageRefused::ContradictsCommitted(entry.index));
        }
        previous = entry.position();
    }
    Ok(())
}

/// Whether an entry in the committed part differs from ours. What was compacted is not compared.
fn contradicts(entry: &Entry, log: &raft::RaftLog<MemLog>) -> bool {
    entry.index >= log.store.first() && log.term(entry.index).is_ok_and(|term| term != entry.term)
}

fn check_entry(
    entry: &Entry,
    previous: LogPosition,
    term: u64,
    bytes_max: usize,
) -> Result<(), MessageRefused> {
    let problem = if entry.index != previous.index + 1 {
        Some("not the next one")
    } else if entry.term < previous.term || entry.term > term || entry.term == 0 {
        Some("of an impossible term")
    } else {
        content_problem(entry, bytes_max)
    };
    problem.map_or(Ok(()), |problem| Err(MessageRefused::BadEntry { index: entry.index, problem }))
}

/// What is wrong with the content of an entry.
pub(crate) fn content_problem(entry: &Entry, bytes_max: usize) -> Option<&'static str> {
    if entry.data.len() > bytes_max {
        return Some("too large");
    }
    let unreadable =
        entry.kind == EntryKind::ConfChange && codec::decode_change(&entry.data).is_err();
    unreadable.then_some("an unreadable membership change")
}

/// Rejects a heartbeat whose committed entry is missing from the local log. The leader names only
/// entries that the receiver has acknowledged, but a log restored from an old copy may lack that
/// entry, or hold an older one at its index.
fn check_heartbeat(message: &Message, log: &raft::RaftLog<MemLog>) -> Result<(), MessageRefused> {
    let Message { commit: index, commit_term: term, .. } = *message;
    let differs = || term > 0 && log.term(index).is_ok_and(|ours| ours != term);
    if index > log.committed && (index > log.last_index() || differs()) {
        return Err(MessageRefused::LogLost(index));
    }
    Ok(())
}

fn check_append_response(message: &Message, receiver: &Receiver<'_>) -> Result<(), MessageRefused> {
    let claims_too_much = message.index > receiver.log.last_index();
    if receiver.is_leader && message.term == receiver.term && !message.reject && claims_too_much {
        return Err(MessageRefused::Impossible("index"));
    }
    Ok(())
}

fn check_snapshot(message: &Message, receiver: &Receiver<'_>) -> Result<(), MessageRefused> {
    let Some(SnapshotMeta { index, term, membership }) = &message.snapshot else {
        return Err(MessageRefused::Impossible("snapshot"));
    };
    let numbers_fit = (1..=NUMBER_MAX).contains(index) && (1..=message.term).contains(term);
    if !numbers_fit || (receiver.is_leader && message.term == receiver.term) {
        return Err(MessageRefused::Impossible("snapshot"));
    }
    if !membership.is_consistent() {
        return Err(MessageRefused::Impossible("membership"));
    }

    let store = &receiver.log.store;
    let is_committed = *index <= receiver.log.committed && *index >= store.first();
    if is_committed && store.term(*index).is_ok_and(|ours| ours != *term) {
        return Err(MessageRefused::ContradictsCommitted(*index));
    }
    Ok(())
}
