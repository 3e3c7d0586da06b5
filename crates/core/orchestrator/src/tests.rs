//! Tests of the stages as a whole, on a small cluster in memory.

mod absences;
mod canaries;
mod enforcing;
mod fixture;
mod modes;
mod monitoring;
mod properties;
mod races;
mod repairs;
mod restarts;
mod schedules;
mod spec_changes;
mod updates;
mod upstream;
