//! What simulated machines hold to be let in and to read their disks: certificates, the root that
//! they trust, and a manager's data keys, with what must hold of them.
//!
//! Every key follows from the seed. Nothing here knows of networks or of simulated time.

mod identities;
mod safe;
mod trust;

pub use identities::{Identities, Identity};
pub use safe::Safe;
pub use trust::Trust;
