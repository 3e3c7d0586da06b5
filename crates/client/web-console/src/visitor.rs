//! Who looks at the console, and what it offers them. The manager decides what they may do.

use manager_client::client::Client;
use policy::CallerKind;
use types::access::Role;
use wire::swarm::v1 as pb;

/// Who makes a request.
#[derive(Clone)]
pub struct Visitor {
    /// It calls with their rights.
    pub client: Client,
    /// Their user.
    pub account: Account,
}

/// A user, or whoever has a control socket.
#[derive(Clone, Default)]
pub struct Account {
    user: pb::UserSummary,
    /// Whether they have a session that they can end.
    pub(crate) can_log_out: bool,
}

impl Visitor {
    /// A visitor whose client calls as this user. A user without a name is a control socket.
    pub fn new(client: Client, user: pb::UserSummary) -> Self {
        let account = Account::of(user);
        Self { client, account }
    }
}

impl Account {
    pub(crate) fn of(user: pb::UserSummary) -> Self {
        Self {
            user,
            can_log_out: false,
        }
    }

    /// Empty for a control socket.
    pub(crate) fn name(&self) -> &str {
        &self.user.name
    }

    pub(crate) fn role(&self) -> Role {
        match self.name() {
            "" => Role::Admin,
            _ => self.user.role.parse().unwrap_or(Role::Viewer),
        }
    }

    /// Such as `deployer of shop`.
    pub(crate) fn describe(&self) -> String {
        match self.user.stacks.join(", ").as_str() {
            "" => self.role().to_string(),
            stacks => format!("{} of {stacks}", self.role()),
        }
    }

    /// Whether their role may use a route.
    pub(crate) fn may_use(&self, path: &str) -> bool {
        policy::console_row(path).is_some_and(|row| row.allows(CallerKind::User(self.role())))
    }

    /// Whether an object is likely to be theirs. The name is only a guess at its stored owner.
    pub(crate) fn seems_to_own(&self, name: &str) -> bool {
        let is_in = |stack: &String| name.strip_prefix(stack).is_some_and(|r| r.starts_with('_'));
        self.role() == Role::Admin || self.user.stacks.iter().any(is_in)
    }
}
