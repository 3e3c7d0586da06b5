//! What the planner tells the user.

use std::fmt::Display;

/// The messages of the planner, in order. Each may end with hints.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Notes(pub Vec<String>);

impl Notes {
    pub(crate) fn say(&mut self, text: String) {
        self.0.push(text);
    }

    pub(crate) fn warn(&mut self, text: impl Display) {
        self.say(format!("warning: {text}"));
    }
}
