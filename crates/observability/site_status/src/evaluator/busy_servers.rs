//! Names the servers at which the requests of a hanging site wait.

use config::redacted_url;

use super::StatusEvaluator;
use crate::indexed_router::IndexedRouter;
use crate::upstream::PoolMember;
use crate::verdict::Verdict;

impl StatusEvaluator<'_> {
    /// Adds the server with the most unfinished requests to the cause, if there is one.
    pub(super) fn with_busiest_server(
        &self,
        mut verdict: Verdict,
        router: &IndexedRouter,
    ) -> Verdict {
        let now = self.now.coarse();
        let servers = PoolMember::of_router(router, now).into_iter().map(|it| it.subject);
        let loads = servers.map(|server| (server.endpoint.usage(now).requests, server.name));
        if let Some((1.., name)) = loads.max() {
            let name = redacted_url(name);
            verdict.cause = format!("{} Most wait for `{name}`.", verdict.cause).into();
        }
        verdict
    }
}
