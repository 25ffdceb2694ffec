//! Reads the state of a cluster from the member with the most credible view.
//!
//! A *member* is a Pod with one node. The *diagnosis* is its list of the cluster's problems.

use std::time::Duration;

use futures_util::future::join;

use crate::cluster::{Admin, Candidates, ClusterReport, Connect, Credentials, MemberAddresses};
use crate::problems::Diagnosis;

/// Maximum duration of [`ask`]. The rest of a reconciliation needs time for repairs and the status.
const ASK_TIMEOUT: Duration = Duration::from_secs(35);

/// What the believed member has answered.
pub(super) struct Reading<A> {
    /// The state of the cluster, or why it is missing.
    pub report: Result<ClusterReport, String>,
    pub diagnosis: Option<Diagnosis>,
    pub admin: Option<A>,
}

impl<A: Admin> Reading<A> {
    fn unknown(reason: String) -> Reading<A> {
        Reading {
            report: Err(reason),
            diagnosis: None,
            admin: None,
        }
    }

    /// Whether the member was chosen for its quorum, and its later answers do not show it.
    fn has_lost_quorum(&self) -> bool {
        let is_led = (self.report.as_ref()).is_ok_and(|report| report.cluster.leaderless == 0);
        let is_available = self.diagnosis.as_ref().is_some_and(|one| one.is_available);
        self.admin.as_ref().is_some_and(A::showed_quorum) && !(is_led && is_available)
    }
}

pub(super) async fn ask<C: Connect>(
    connect: &C,
    candidates: &Candidates,
    credentials: Option<&Credentials>,
    addresses: &MemberAddresses<'_>,
) -> Reading<C::Admin> {
    let Some(credentials) = credentials else {
        return Reading::unknown("the certificates are not issued yet".to_owned());
    };
    let once = || async {
        match connect.connect(candidates, credentials).await {
            Ok(admin) => read(admin, addresses).await,
            Err(error) => Reading::unknown(error.to_string()),
        }
    };
    let asking = async {
        let asked = once().await;
        // A member may be cut off just after it was chosen. Its outage then proves nothing, so the
        // operator chooses once more.
        if asked.has_lost_quorum() {
            return once().await;
        }
        asked
    };
    let asked = tokio::time::timeout(ASK_TIMEOUT, asking).await;
    let late = || format!("the members have not answered within {ASK_TIMEOUT:?}");
    asked.unwrap_or_else(|_| Reading::unknown(late()))
}

async fn read<A: Admin>(admin: A, addresses: &MemberAddresses<'_>) -> Reading<A> {
    // The diagnosis needs no quorum, so it may succeed alone.
    let (answer, diagnosed) = join(admin.observe(addresses), admin.diagnose()).await;
    // The report needs the diagnosis: nothing else shows that the spec fits the data.
    let report = match (answer, &diagnosed) {
        (Ok(mut answer), Ok(diagnosed)) => {
            answer.cluster.mismatches = diagnosed.mismatches.clone();
            Ok(answer)
        }
        (Err(error), _) => Err(error.to_string()),
        (_, Err(error)) => Err(error.to_string()),
    };
    Reading {
        report,
        diagnosis: diagnosed.ok(),
        admin: Some(admin),
    }
}
