//! Tests of releases, on a cluster in memory with all stages.
