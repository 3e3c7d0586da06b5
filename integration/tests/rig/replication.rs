//! Replicated volumes meet every other operation on data, while a customer places orders.
//!
//! The hosts have the fake DRBD, so these tests prove nothing about DRBD itself. Each step
//! ends with a check that the site has every order that it has acknowledged. The steps of a test
//! share a cluster, because its start takes longer than most of them.

mod backups;
mod conversion;
mod earlier_release;
mod faults;
mod git;
mod older_disks;
mod shop;
mod worst_day;
