//! Runs many agents in one process, for benchmarks. An idle agent costs two tokio tasks.

use tokio::sync::watch;

use crate::agent::{Agent, Config, StartError};
use crate::session_loop::AgentState;

/// Agents that start and stop together. They share nothing but the runtime.
#[derive(Debug, Default)]
pub struct Fleet {
    agents: Vec<Agent>,
}

impl Fleet {
    /// Starts an agent for each configuration.
    ///
    /// # Errors
    /// If an agent fails to start. Those that have already started are stopped.
    pub fn start(configs: impl IntoIterator<Item = Config>) -> Result<Self, StartError> {
        let agents: Result<Vec<_>, _> = configs.into_iter().map(Agent::start).collect();
        Ok(Self { agents: agents? })
    }

    /// The agents.
    pub fn agents(&self) -> &[Agent] {
        &self.agents
    }

    /// Waits until every agent has a session.
    pub async fn connected(&self) {
        for agent in &self.agents {
            let mut state: watch::Receiver<AgentState> = agent.state();
            let is_connected = |state: &AgentState| matches!(state, AgentState::Connected { .. });
            // An agent that ended is not waited for.
            let _ended = state.wait_for(is_connected).await;
        }
    }

    /// Stops all agents. Tasks keep running if the executor supports that.
    pub async fn stop(self) {
        for agent in &self.agents {
            agent.cancel();
        }
        for agent in self.agents {
            agent.stop().await;
        }
    }
}
