//! Tracks each thread's *current span*, which is the innermost span that the thread has entered. New spans become
//! children of the current span, and messages carry its IDs.
use super::context::{Context, hex_of};
use super::span::Active;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    static ENTERED: RefCell<Vec<Arc<Active>>> = const { RefCell::new(Vec::new()) };
}

/// Set once any thread has entered a span. Until then, no call looks for a current span.
static HAS_ENTERED_SPAN: AtomicBool = AtomicBool::new(false);

/// True once a span was entered in this process.
#[inline]
pub(crate) fn has_entered_span() -> bool {
    HAS_ENTERED_SPAN.load(Ordering::Relaxed)
}

/// Returns the current span's context.
pub fn current() -> Option<Context> {
    active().map(|active| active.context.clone())
}

/// The span that this thread is in.
pub(super) fn active() -> Option<Arc<Active>> {
    if !has_entered_span() {
        return None;
    }
    with_current(Arc::clone)
}

/// Calls `read` with this thread's current span. While the thread is exiting, or its stack of spans is already
/// borrowed, there is no current span.
fn with_current<R>(read: impl FnOnce(&Arc<Active>) -> R) -> Option<R> {
    let found = ENTERED.try_with(|entered| {
        let entered = entered.try_borrow().ok()?;
        entered.last().map(read)
    });
    found.unwrap_or(None)
}

pub(super) fn enter(active: Arc<Active>) {
    HAS_ENTERED_SPAN.store(true, Ordering::Relaxed);
    let _ = ENTERED.try_with(|entered| entered.borrow_mut().push(active));
}

/// Leaves a span, which need not be the innermost one: guards may be dropped in any order.
pub(super) fn leave(active: &Arc<Active>) {
    let removed = ENTERED.try_with(|entered| {
        let mut entered = entered.borrow_mut();
        let index = entered.iter().rposition(|other| Arc::ptr_eq(other, active))?;
        Some(entered.remove(index))
    });
    // This may be the span's last reference, so it is dropped only after the list's borrow has ended.
    drop(removed);
}

/// Ids of the current span as texts, for the fields of a message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ids {
    trace: [u8; 32],
    span: [u8; 16],
}

impl Ids {
    fn text(digits: &[u8]) -> &str {
        std::str::from_utf8(digits).unwrap_or_default()
    }

    /// The fields that a message gets.
    pub(crate) fn fields(&self) -> [(&str, &str); 2] {
        [("trace_id", Ids::text(&self.trace)), ("span_id", Ids::text(&self.span))]
    }
}

/// Returns the ids of this thread's current span, without allocating.
pub(crate) fn ids_of_current() -> Option<Ids> {
    with_current(|active| Ids { trace: hex_of(active.context.trace_id), span: hex_of(active.context.span_id) })
}
