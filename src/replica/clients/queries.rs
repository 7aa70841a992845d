//! Calls the service for a query. A query cannot change the state, so its panic fails only itself.

use crate::core::Core;
use quorate_base::types::SessionId;
use quorate_journal::SegmentMemory;
use quorate_machine::service::{Rejection, Reply, Service};
use quorate_machine::session::State;
use quorate_stream::transport::network::Network;

/// Runs a query, and returns false if it has panicked.
type Runner = fn(&mut (dyn FnMut() + Send)) -> bool;

#[derive(Debug, Default)]
pub(crate) struct Queries {
    /// Without one, as in the simulator, a panic is not caught.
    runner: Option<Runner>,
    pub(crate) panics: u64,
}

impl Queries {
    /// `state` is borrowed exclusively because the runner may use another thread.
    pub(super) fn answer<S: Service>(
        &mut self,
        state: &mut State<S>,
        session: SessionId,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let Some(run) = self.runner else { return state.query_as(session, request, reply) };
        let mut result = Ok(());
        let (output, buffer) = (&mut result, &mut *reply);
        if run(&mut move || *output = state.query_as(session, request, buffer)) {
            return result;
        }
        self.panics += 1;
        reply.truncate(0);
        Err(Rejection::QUERY_PANICKED)
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub fn set_query_runner(&mut self, runner: Runner) {
        self.serving.queries.runner = Some(runner);
    }
}
