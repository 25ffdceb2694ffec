//! The part of a conversation that a timeline shows.
//!
//! The store has a conversation's messages in spans: ranges of positions without a gap. With the spans
//! 1–40 and 90–120, a window can show 95–120, but not 30–100. A scroll only records a wish.
//! [`Window::settle`] fulfils it as far as the store allows, and names the page that is missing.
//!
//! Invariant: after [`Window::settle`], the range is within one span, and has at most `items_max`
//! messages. So a window never shows both sides of a gap.
//!
//! Positions are not items: a span also covers entries that no timeline shows. So the window counts
//! the stored messages instead of subtracting positions. Each refresh of a timeline calls `settle`,
//! and the engine then fetches the returned page.

use super::PAGE_SIZE;
use crate::error::{Error, Result};
use crate::store::{Order, Span, Store};

/// Rejects a position that no message can have.
pub(super) fn check_seq(seq: u64) -> Result<()> {
    match seq {
        1..=Span::SEQ_MAX => Ok(()),
        _ => Err(Error::invalid(format!(
            "the position {seq} is invalid; give the seq of a message"
        ))),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scroll {
    Older,
    Newer,
    Around(u64),
    Newest,
}

/// A page of messages to read from the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Page {
    Newest,
    Around(u64),
    Before(u64),
    After(u64),
}

/// What is known about a conversation.
pub(super) struct History<'a> {
    pub(super) store: &'a Store,
    pub(super) id: &'a str,
    /// The first entry that the user can see; at least 1.
    pub(super) first_seq: u64,
    pub(super) last_seq: u64,
    /// The largest gap at the end that is filled. After a larger one the window jumps. The gap
    /// is the positions between the window's span and `last_seq`, the end of the conversation.
    pub(super) gap_max: u64,
}

impl History<'_> {
    fn seqs(&self, from: u64, to: u64, order: Order, limit: usize) -> Result<Vec<u64>> {
        self.store.seqs(self.id, Span::new(from, to), order, limit)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Newest,
    Around(u64),
}

#[derive(Debug)]
pub(super) struct Window {
    items_max: usize,
    /// The shown positions. `None` until the store has a span for the window.
    pub(super) range: Option<Span>,
    /// Whether new messages enter the window.
    pub(super) follows: bool,
    pub(super) has_older: bool,
    /// The jump that waits for messages.
    target: Option<Target>,
    /// The numbers of items by which the window must still grow. A scroll sets them and does not
    /// add, so repeated scrolls before a page arrives count once.
    older: usize,
    newer: usize,
}

impl Window {
    pub(super) fn new(items_max: usize, around: Option<u64>) -> Self {
        Self {
            items_max,
            range: None,
            follows: around.is_none(),
            has_older: false,
            target: Some(around.map_or(Target::Newest, Target::Around)),
            older: 0,
            newer: 0,
        }
    }

    fn step(&self) -> usize {
        PAGE_SIZE.min(self.items_max)
    }

    pub(super) fn scroll(&mut self, scroll: Scroll) {
        match scroll {
            Scroll::Older => self.older = self.step(),
            Scroll::Newer if !self.follows => self.newer = self.step(),
            Scroll::Newer => {}
            Scroll::Around(seq) => self.target = Some(Target::Around(seq)),
            Scroll::Newest => self.target = Some(Target::Newest),
        }
    }

    /// Whether the window is at the newest messages, and stays there.
    pub(super) fn is_at_end(&self) -> bool {
        self.follows && !matches!(self.target, Some(Target::Around(_)))
    }

    /// Returns the page that the window needs if the store has nothing.
    pub(super) fn first_page(&self) -> Page {
        match (self.target, self.range) {
            (Some(Target::Around(seq)), _) => Page::Around(seq),
            (None, Some(range)) if !self.follows => Page::Around(range.from.midpoint(range.to)),
            _ => Page::Newest,
        }
    }

    /// Makes the window jump to a page that has arrived, if the page is for it. `span` has the page.
    /// A window that already ends inside that span needs no jump, unless it waits for one.
    pub(super) fn page_arrived(&mut self, page: Page, span: Option<Span>) {
        let is_inside = self
            .range
            .zip(span)
            .is_some_and(|(range, span)| span.contains(range.to));
        match page {
            Page::Newest if self.is_at_end() && !is_inside => self.target = Some(Target::Newest),
            Page::Around(seq)
                if self.first_page() == page && (self.target.is_some() || !is_inside) =>
            {
                // The position may be outside the conversation.
                let nearest = span.map(|span| Target::Around(seq.clamp(span.from, span.to)));
                self.target = Some(nearest.unwrap_or(Target::Newest));
            }
            _ => {}
        }
    }

    /// Moves the window as far as the store allows. Returns the page that it needs next.
    pub(super) fn settle(&mut self, history: &History<'_>) -> Result<Option<Page>> {
        let mut span = self.fit(history)?;
        let mut target_page = None;
        if let Some(target) = self.target {
            match self.jump(target, history)? {
                Some(reached) => span = Some(reached),
                None => target_page = Some(self.first_page()),
            }
        }
        // The store has nothing to show yet, so the window waits for the page of its target.
        let (Some(span), Some(mut range)) = (span, self.range) else {
            self.follows = self.target == Some(Target::Newest);
            self.has_older = false;
            return Ok(target_page);
        };

        let newer_page = self.grow_newer(&mut range, span, history)?;
        let older_page = self.grow_older(&mut range, span, history)?;
        self.range = Some(range);

        let stored = history.seqs(
            span.from,
            range.from.saturating_sub(1),
            Order::NewestFirst,
            1,
        )?;
        // Older messages are in the cluster before the span, or in the span before the range.
        self.has_older = span.from > history.first_seq || !stored.is_empty();
        // Only one page is returned. A later `settle` names the others, because their wishes stay.
        Ok(target_page.or(newer_page).or(older_page))
    }

    /// Cuts the range to its span, which may have shrunk or gone. Returns the span.
    fn fit(&mut self, history: &History<'_>) -> Result<Option<Span>> {
        let Some(range) = self.range.take() else {
            return Ok(None);
        };
        // If all shown messages are gone, the range moves to just before the first entry. The store
        // keeps a span there, so that a window has a place even without messages.
        let to = range.to.max(history.first_seq - 1);
        let span = history.store.span_at(history.id, to)?;
        match span {
            Some(span) => self.range = Some(Span::new(range.from.max(span.from), to)),
            None if self.target.is_some() => {}
            None if self.follows => self.target = Some(Target::Newest),
            None => self.target = Some(Target::Around(to)),
        }
        Ok(span)
    }

    /// Puts an empty range at the target, if the store has its span. Returns the span.
    fn jump(&mut self, target: Target, history: &History<'_>) -> Result<Option<Span>> {
        let (span, step) = match target {
            Target::Newest => (history.store.newest_span(history.id)?, self.step()),
            Target::Around(seq) => (history.store.span_at(history.id, seq)?, self.step()),
        };
        let Some(span) = span else {
            return Ok(None);
        };
        let (seq, newer) = match target {
            Target::Newest => (span.to, 0),
            Target::Around(seq) => (seq, step / 2),
        };
        (self.older, self.newer) = (step - newer, newer);
        // The range is empty, and lies directly after `seq`. Growing older takes `seq` first.
        self.range = Some(Span::new(seq + 1, seq));
        self.follows = target == Target::Newest;
        self.target = None;
        Ok(Some(span))
    }

    /// Extends the range toward the end, and drops the oldest items above the limit. Returns the page
    /// that it needs to go further.
    fn grow_newer(
        &mut self,
        range: &mut Span,
        span: Span,
        history: &History<'_>,
    ) -> Result<Option<Page>> {
        if !self.follows {
            let found = history.seqs(range.to + 1, span.to, Order::OldestFirst, self.newer + 1)?;
            // The range ends before the first message that it does not take.
            range.to = found.get(self.newer).map_or(span.to, |next| next - 1);
            self.newer = self.newer.saturating_sub(found.len());
            self.follows = range.to >= history.last_seq;
        }
        if self.follows {
            (range.to, self.newer) = (span.to, 0);
        }

        // Also an unchanged range can gain a message, from a page that arrives late.
        let kept = history.seqs(range.from, range.to, Order::NewestFirst, self.items_max + 1)?;
        if let Some(dropped) = kept.get(self.items_max) {
            (range.from, self.older) = (dropped + 1, 0);
        }

        Ok(match history.last_seq.saturating_sub(span.to) {
            0 => None,
            gap if self.follows && gap > history.gap_max => Some(Page::Newest),
            _ => (self.follows || self.newer > 0).then_some(Page::After(span.to)),
        })
    }

    /// Extends the range toward the start, and drops the newest items above the limit. Returns the page
    /// that it needs to go further.
    fn grow_older(
        &mut self,
        range: &mut Span,
        span: Span,
        history: &History<'_>,
    ) -> Result<Option<Page>> {
        if self.older == 0 {
            return Ok(None);
        }
        let before = range.from.saturating_sub(1);
        let found = history.seqs(span.from, before, Order::NewestFirst, self.older)?;
        self.older -= found.len();
        range.from = found.last().copied().unwrap_or(range.from);
        let kept = history.seqs(range.from, range.to, Order::OldestFirst, self.items_max + 1)?;
        if let Some(dropped) = kept.get(self.items_max) {
            (range.to, self.follows, self.newer) = (dropped - 1, false, 0);
        }
        if span.from <= history.first_seq {
            self.older = 0;
        }
        Ok((self.older > 0).then_some(Page::Before(span.from)))
    }
}
