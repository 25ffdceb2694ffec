//! The rules for reports: `clients.reports_per_day`, and their webhook event.
//!
//! With a **report**, a user asks the moderators to look at messages or a profile. The daily budget
//! keeps one user from flooding their queue.

use carillon_auth::caller::Caller;

use crate::consent::ConsentRules;
use crate::{Config, WebhookEventKind};

/// Default budget of reports per day of a user with a token.
const REPORTS_DEFAULT: u32 = 20;

/// How often users may report, and whether the application backend is told.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReportRules {
    reports_per_day: Option<u32>,
    /// A new report causes the webhook event `report_created`.
    pub has_webhook: bool,
}

impl ReportRules {
    /// The number of reports that a caller may make in a day; `None`: no limit. Without
    /// authentication, only a configured budget applies.
    pub fn budget(&self, caller: &Caller) -> Option<u32> {
        let usual = caller.is_user().then_some(REPORTS_DEFAULT);
        let budget = self.reports_per_day.or(usual);
        // 0 means no limit. `apply_to` exempts application backends and operators.
        budget.filter(|budget| *budget > 0 && ConsentRules::apply_to(caller))
    }
}

impl Config {
    /// The rules for reports.
    pub fn report_rules(&self) -> ReportRules {
        let mut events = self.webhooks.iter().flat_map(|webhooks| &webhooks.events);
        ReportRules {
            reports_per_day: self.clients.reports_per_day,
            has_webhook: events.any(|event| *event == WebhookEventKind::ReportCreated),
        }
    }
}
