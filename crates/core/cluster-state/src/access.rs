//! Users, stacks and webhooks. All these tables are small.

use std::sync::Arc;

use types::Timestamp;
use types::access::{Login, Stack, User, UserAuthority};
use types::webhook::Webhook;

use crate::state::State;
use crate::table::Table;

impl State {
    /// Users.
    pub fn users(&self) -> &Table<User> {
        &self.users
    }

    /// Returns the user who owns this credential, unless it has expired.
    pub fn user_of(&self, login: Login, now: Timestamp) -> Option<&Arc<User>> {
        self.users.iter().find(|user| {
            let mut credentials = user.credentials.iter();
            credentials.any(|known| known.login == login && now < known.expires_at)
        })
    }

    /// The stacks that deployers may work in.
    pub fn stacks(&self) -> &Table<Stack> {
        &self.stacks
    }

    /// Returns the stack with this name. The match is case-sensitive.
    pub fn stack(&self, name: &str) -> Option<&Arc<Stack>> {
        let mut found = self.stacks.by_name(name);
        found.find(|stack| stack.annotations.name == name)
    }

    /// Returns the CA that signs user certificates, if it has been created.
    pub fn user_authority(&self) -> Option<&Arc<UserAuthority>> {
        self.user_authorities.iter().next()
    }

    /// Webhooks.
    pub fn webhooks(&self) -> &Table<Webhook> {
        &self.webhooks
    }
}
