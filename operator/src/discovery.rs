//! Checks which optional APIs the API server has. They can appear and disappear while the operator
//! runs.
//!
//! These are the Gateway API and the PodMonitor of Prometheus. The reconciler asks before it
//! applies or prunes such objects. A kind counts as missing until the API server has shown it.
//!
//! All ImClusters share one cached result.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kube::Client;
use tokio::sync::Mutex;

use crate::build::kinds::{Kind, OPTIONAL};

/// How long a result is valid.
const ANSWER_LIFETIME: Duration = Duration::from_secs(300);

#[derive(Default)]
struct Answer {
    missing: BTreeSet<Kind>,
    asked: Option<Instant>,
}

pub struct Discovery {
    client: Client,
    answer: Mutex<Answer>,
}

impl Discovery {
    pub fn new(client: Client) -> Discovery {
        let (missing, asked) = (OPTIONAL.into(), None);
        let answer = Mutex::new(Answer { missing, asked });
        Discovery { client, answer }
    }

    /// The [`OPTIONAL`] kinds that are not installed. Concurrent callers share the requests.
    pub async fn missing_kinds(&self) -> BTreeSet<Kind> {
        let mut answer = self.answer.lock().await;
        let old = |asked: Instant| asked.elapsed() >= ANSWER_LIFETIME;
        if !answer.asked.is_none_or(old) {
            return answer.missing.clone();
        }

        for kind in OPTIONAL {
            let group = format!("{}/{}", kind.group, kind.version);
            let is_available = match self.client.list_api_group_resources(&group).await {
                Ok(all) => all
                    .resources
                    .iter()
                    .any(|resource| resource.name == kind.plural),
                Err(kube::Error::Api(status)) if status.code == 404 => false,
                Err(error) => {
                    // The last result for this kind stays until the next check.
                    tracing::warn!(kind = kind.kind, %error, "cannot check for an optional API");
                    continue;
                }
            };
            let has_changed = if is_available {
                answer.missing.remove(&kind)
            } else {
                answer.missing.insert(kind)
            };
            if has_changed {
                tracing::info!(
                    kind = kind.kind,
                    is_available,
                    "availability of an API changed"
                );
            }
        }

        answer.asked = Some(Instant::now());
        answer.missing.clone()
    }

    /// Makes the next call ask the API server again.
    /// The reconciler calls it when the result of an apply contradicts the cached answer.
    pub async fn invalidate(&self) {
        self.answer.lock().await.asked = None;
    }
}
