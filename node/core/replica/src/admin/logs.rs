//! The recent lines of modules as a stream. It polls, so that calls need not wake any reader.

use std::sync::Arc;
use std::time::Duration;

use balsa_protocol::admin::{LogsRequest, LogsResponse};
use futures::stream::{self, StreamExt};

use super::Admin;
use crate::service::{Lines, Result};

const INTERVAL: Duration = Duration::from_millis(200);
/// Intervals after which a response without lines shows that the node is alive.
const IDLE_MAX: usize = 5;

impl Admin {
    pub(crate) fn logs(self: &Arc<Self>, mut request: LogsRequest) -> Result<Lines> {
        let first = self.lines(&mut request)?;
        let rest = stream::try_unfold((self.clone(), request), async |(admin, mut request)| {
            let next = admin.next_lines(&mut request).await?;
            Ok(next.map(|next| (next, (admin, request))))
        });
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }

    async fn next_lines(&self, request: &mut LogsRequest) -> Result<Option<LogsResponse>> {
        if !request.follow {
            return Ok(None);
        }
        let mut idle = 0;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let it = self.lines(request)?;
            idle += 1;
            if idle == IDLE_MAX || !it.lines.is_empty() || it.lost_index > 0 || it.lost_queries {
                return Ok(Some(it));
            }
        }
    }

    /// Moves `request` past them.
    fn lines(&self, request: &mut LogsRequest) -> Result<LogsResponse> {
        self.lifecycle.serving()?;
        let response = self.applied.view().logs(request, self.cluster_id());
        request.after.clone_from(&response.end);
        Ok(LogsResponse { is_leaderless: self.quorum.is_leaderless(), ..response })
    }
}
