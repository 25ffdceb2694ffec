//! Tracks whether the loaded messages of a conversation have all changes. Pure.

/// The revisions of a watched conversation.
#[derive(Debug, Clone, Copy, Default)]
pub struct Revisions {
    /// The loaded messages have all changes through this revision; `None` before the first page.
    applied: Option<u64>,
    /// The newest revision that the server has reported.
    newest: u64,
}

impl Revisions {
    /// Records the revision of a first page, which replaces all loaded messages.
    pub fn loaded(&mut self, revision: u64) {
        self.applied = Some(revision);
        self.newest = self.newest.max(revision);
    }

    /// Records the revision of a page that was loaded in addition to earlier messages, if any.
    pub fn reopened(&mut self, revision: u64) {
        self.applied.get_or_insert(revision);
        self.newest = self.newest.max(revision);
    }

    /// Records that the changes after one revision and through another one were applied.
    pub fn apply(&mut self, after: u64, through: u64) {
        self.newest = self.newest.max(through);
        if let Some(applied) = &mut self.applied
            && after <= *applied
        {
            *applied = through.max(*applied);
        }
    }

    /// Stops asking for the missing changes.
    pub fn skip_missing(&mut self) {
        self.applied = Some(self.newest);
    }

    /// Returns the revision after which changes are missing, if there are any.
    pub fn missing_after(&self) -> Option<u64> {
        self.applied.filter(|applied| *applied < self.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_missing_when_a_frame_skips_revisions() {
        let mut revisions = Revisions::default();
        revisions.apply(5, 5);
        assert_eq!(revisions.missing_after(), None, "no page is loaded yet");
        revisions.loaded(4);
        assert_eq!(revisions.missing_after(), Some(4));
        revisions.apply(5, 6);
        assert_eq!(revisions.missing_after(), Some(4));
        revisions.apply(4, 7);
        revisions.apply(5, 6);
        revisions.apply(6, 8);
        assert_eq!(revisions.missing_after(), None);
    }
}
