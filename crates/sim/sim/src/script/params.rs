//! The parameters of a run: sizes, delays and fault rates.

use crate::script::rng::Rng;

/// A microsecond, the unit of simulated time.
pub(crate) const US: u64 = 1;
/// A millisecond.
pub(crate) const MS: u64 = 1_000 * US;
/// A second.
pub const SEC: u64 = 1_000 * MS;

macro_rules! params {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// The parameters of a run. Rates are per 10,000, and times are in microseconds.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct Params {
            $($(#[$doc])+ pub $name: u64,)+
        }

        impl Params {
            /// Sets a parameter by name. Returns false if the name is unknown.
            pub fn set(&mut self, name: &str, value: u64) -> bool {
                match name {
                    $(stringify!($name) => self.$name = value,)+
                    _ => return false,
                }
                true
            }

            /// Returns all parameters with their names.
            pub fn all(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)+]
            }
        }
    };
}

params! {
    /// The initial number of managers.
    managers,
    /// The initial number of workers.
    agents,
    /// Whether managers are agents too.
    combined,
    /// The maximum number of services.
    services_max,
    /// The maximum number of replicas per service.
    replicas_max,
    /// Records of ended tasks kept per slot.
    history,
    /// How long faults last.
    chaos,
    /// Longest usual delay between managers.
    delay_max,
    /// Longest usual delay between agents and managers.
    agent_delay_max,
    /// Longest usual write of a manager's disk.
    disk_max,
    /// The loss rate between managers.
    loss,
    /// The rate of duplicated messages.
    duplicates,
    /// The crash rate per raft effect.
    crash_per_effect,
    /// Pause of the pipeline between planning and proposing.
    pipeline_max,
    /// The dispatcher's maximum lag behind the committed state.
    news_max,
    /// The maximum time between operator actions.
    operator_max,
    /// The maximum time between faults.
    fault_max,
    /// The maximum time between client reads.
    read_max,
    /// The maximum clock skew.
    skew_max,
    /// The maximum clock drift, in parts per million.
    drift_max,
    /// Log entries between snapshots.
    snapshot_every,
    /// Log entries kept behind a snapshot.
    keep_entries,
    /// The failure rate of tasks while faults last.
    trouble,
    /// The rate of joins, removals and role changes among operator actions.
    churn,
    /// Agents that never come back after the faults.
    lost_agents,
    /// Whether a minority of managers stays broken after the faults.
    lost_managers,
    /// How long certificates live.
    certificate_life,
    /// Whether preemption is enabled.
    preemption,
    /// The feature level at which the cluster begins.
    level,
}

impl Params {
    /// Draws random parameters.
    pub(crate) fn from_rng(rng: &mut Rng) -> Self {
        Self {
            managers: rng.one_of(&[1, 2, 3, 3, 3, 3, 4, 5, 5, 7]),
            agents: rng.one_of(&[0, 1, 2, 3, 3, 5, 8, 12]),
            combined: rng.one_of(&[0, 1, 1]),
            services_max: rng.one_of(&[1, 2, 4, 6]),
            replicas_max: rng.one_of(&[1, 3, 5, 10]),
            history: rng.one_of(&[0, 1, 5, 5]),
            chaos: rng.between(60, 300) * SEC,
            delay_max: rng.one_of(&[MS, 5 * MS, 30 * MS, 120 * MS]),
            agent_delay_max: rng.one_of(&[MS, 5 * MS, 50 * MS, 300 * MS]),
            disk_max: rng.one_of(&[MS, 5 * MS, 30 * MS, 300 * MS]),
            loss: rng.one_of(&[0, 0, 50, 300]),
            duplicates: rng.one_of(&[0, 100, 500]),
            crash_per_effect: rng.one_of(&[0, 0, 1, 4]),
            pipeline_max: rng.one_of(&[MS, 5 * MS, 50 * MS, 500 * MS]),
            news_max: rng.one_of(&[MS, 5 * MS, 50 * MS]),
            operator_max: rng.one_of(&[300 * MS, 2 * SEC, 10 * SEC, 30 * SEC]),
            fault_max: rng.one_of(&[2 * SEC, 10 * SEC, 30 * SEC, 90 * SEC]),
            read_max: rng.one_of(&[300 * MS, 2 * SEC]),
            skew_max: rng.one_of(&[0, 0, 50 * MS, 2 * SEC]),
            drift_max: rng.one_of(&[0, 0, 100, 1_000]),
            snapshot_every: rng.one_of(&[20, 100, 500]),
            keep_entries: rng.one_of(&[0, 10, 50]),
            trouble: rng.one_of(&[0, 500, 2_000, 6_000]),
            churn: rng.one_of(&[0, 300, 1_500]),
            lost_agents: rng.one_of(&[0, 0, 1, 2]),
            lost_managers: rng.one_of(&[0, 0, 1]),
            certificate_life: rng.one_of(&[3_600 * SEC, 90 * 24 * 3_600 * SEC]),
            preemption: rng.one_of(&[0, 0, 1]),
            level: types::level::PREVIOUS.into(),
        }
        .sensible()
    }

    /// Ensures that at least one node runs tasks.
    fn sensible(mut self) -> Self {
        if self.agents == 0 {
            self.combined = 1;
        }
        self
    }
}
