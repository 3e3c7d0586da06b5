//! The releases of stacks.

use std::sync::Arc;

use types::git::GitSource;
use types::release::Release;

use crate::state::State;
use crate::table::Table;

impl State {
    /// The repositories from which stacks are deployed.
    pub fn git_sources(&self) -> &Table<GitSource> {
        &self.git_sources
    }

    /// Returns the Git source of a stack. The match is case-sensitive.
    pub fn git_source(&self, stack: &str) -> Option<&Arc<GitSource>> {
        self.git_sources.by_name(stack).find(|source| source.annotations.name == stack)
    }

    /// The releases of all stacks.
    pub fn releases(&self) -> &Table<Release> {
        &self.releases
    }

    /// Returns the releases of a stack, newest first. The match is case-sensitive.
    pub fn releases_of(&self, stack: &str) -> Vec<&Arc<Release>> {
        let named = self.releases.by_name(stack);
        let mut all: Vec<_> = named.filter(|release| release.stack() == stack).collect();
        all.sort_by_key(|release| std::cmp::Reverse(release.number));
        all
    }
}
