//! Clusters on hosts with their own Docker Engines. Skipped, with the reason, where a machine
//! cannot make such hosts; see `integration/rig/hosts.sh`.

mod addresses;
mod applications;
mod attachable;
mod backups;
mod cluster_view;
mod compose;
mod connections;
mod containers;
mod doctor;
mod encryption;
mod ends;
mod engine_api;
mod engines;
mod exec;
mod hosts;
mod images;
mod import;
mod ingress;
mod machines;
mod mixed_engines;
mod network;
mod overlay;
mod power;
mod provision;
mod restarts;
mod restore;
mod rollout;
mod run_anywhere;
mod run_options;
mod scheduling;
mod stack;
mod stock_engine;
mod support;
mod volumes;
mod writers;
