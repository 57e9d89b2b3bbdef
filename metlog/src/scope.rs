//! Tracks each thread's *scopes*: blocks, futures and requests whose messages share fields.
//!
//! A thread has a stack of scopes. A [`Scoped`] future, or a request, has a stack of its own, which takes the place of
//! the thread's during each poll. So tasks that share a thread see nothing of each other's fields.
use crate::value::Value;
use std::cell::RefCell;
use std::io::Write;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

thread_local! {
    static OPEN: RefCell<Vec<Frame>> = const { RefCell::new(Vec::new()) };
}

/// Set once any scope has had a field. Until then, no call looks for a scope.
static IS_USED: AtomicBool = AtomicBool::new(false);

/// Fields that messages share. No key is there twice.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedFields(Vec<(String, String)>);

impl SharedFields {
    /// Adds or replaces a field. An absent value removes it.
    pub(crate) fn set(&mut self, name: &str, value: &Value<'_>) {
        self.0.retain(|(known, _)| known != name);
        if !value.is_absent() {
            self.0.push((name.to_owned(), value.as_str().to_owned()));
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// One open scope.
#[derive(Debug, Default)]
struct Frame {
    /// That of its [`Scope`]; `None` for the first frame of a future or a request, which ends with its stack.
    id: Option<u64>,
    /// Including those of the scopes around it.
    fields: Option<Arc<SharedFields>>,
}

impl Frame {
    /// A scope inside the current one.
    fn new<'a, V: Into<Value<'a>>>(id: Option<u64>, fields: impl IntoIterator<Item = (&'a str, V)>) -> Frame {
        let mut frame = Frame { id, fields: current() };
        for (name, value) in fields {
            frame.set(name, &value.into());
        }
        frame
    }

    fn set(&mut self, name: &str, value: &Value<'_>) {
        IS_USED.store(true, Ordering::Relaxed);
        Arc::make_mut(self.fields.get_or_insert_default()).set(name, value);
    }
}

/// Calls `change` with this thread's stack. While the thread is exiting, there is none.
fn with_open<R>(change: impl FnOnce(&mut Vec<Frame>) -> R) -> Option<R> {
    OPEN.try_with(|open| open.try_borrow_mut().ok().map(|mut open| change(&mut open))).ok().flatten()
}

/// True once a scope has had a field in this process.
#[inline]
pub(crate) fn is_used() -> bool {
    IS_USED.load(Ordering::Relaxed)
}

/// The fields of the innermost scope.
#[inline]
pub(crate) fn current() -> Option<Arc<SharedFields>> {
    if !is_used() {
        return None;
    }
    with_open(|open| open.last()?.fields.clone())?
}

/// Adds fields to each message that this thread sends, until the guard is dropped. A message's own field wins, then
/// that of the innermost scope. In async code, use [`scoped`].
///
/// ```
/// let _scope = metlog::scope([("job", 7)]);
/// metlog::bind("queue", "mail");
/// metlog::send(["job"], "done"); // has the fields `job` and `queue`
/// ```
pub fn scope<'a, V: Into<Value<'a>>>(fields: impl IntoIterator<Item = (&'a str, V)>) -> Scope {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let frame = Frame::new(Some(id), fields);
    with_open(|open| open.push(frame));
    Scope { id, thread: PhantomData }
}

/// Adds a field for the rest of the current request or scope. `None` removes it. Outside a scope it does nothing, and
/// warns once on stderr.
pub fn bind<'a>(name: &str, value: impl Into<Value<'a>>) {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let value = value.into();
    let bound = with_open(|open| open.last_mut().map(|frame| frame.set(name, &value))).flatten();
    if bound.is_none() && !HAS_WARNED.swap(true, Ordering::Relaxed) {
        let warning = b"metlog: `bind` does nothing outside a scope: add the tower layer, or use `scope` or `scoped`\n";
        let _ = std::io::stderr().write_all(warning); // without stderr, there is nobody to tell
    }
}

/// Ends a [`scope()`] when it is dropped.
///
/// It belongs to its thread, so a task that may move to another thread cannot hold it across an `await`:
///
/// ```compile_fail
/// fn spawn(_: impl Future + Send) {}
/// spawn(async {
///     let _scope = metlog::scope([("job", 7)]);
///     std::future::ready(()).await;
/// });
/// ```
#[derive(Debug)]
#[must_use = "dropping the guard ends the scope at once"]
pub struct Scope {
    id: u64,
    thread: PhantomData<*const ()>,
}

impl Drop for Scope {
    fn drop(&mut self) {
        // Guards may be dropped in any order. That of a cancelled future is not on the thread's stack at all.
        with_open(|open| open.retain(|frame| frame.id != Some(self.id)));
    }
}

/// Runs a future in a scope of its own, on any thread. It starts with a copy of the current scope's fields.
///
/// ```
/// # async fn run() {
/// tokio::spawn(metlog::scoped([("job", 7)], async {
///     metlog::send(["job"], "done");
/// }));
/// # }
/// ```
pub fn scoped<'a, V: Into<Value<'a>>, F: Future>(
    fields: impl IntoIterator<Item = (&'a str, V)>,
    future: F,
) -> Scoped<F> {
    Scoped { future: Box::pin(future), stack: Stack(vec![Frame::new(None, fields)]) }
}

/// A future in a scope. Made by [`scoped`].
#[derive(Debug)]
#[must_use = "a future does nothing unless it is polled"]
pub struct Scoped<F> {
    /// The future is pinned in a box, so that polling it needs no unsafe code.
    future: Pin<Box<F>>,
    stack: Stack,
}

impl<F: Future> Future for Scoped<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        let _entered = this.stack.enter();
        this.future.as_mut().poll(task)
    }
}

/// The scopes of a future or a request, between its polls.
#[derive(Debug)]
pub(crate) struct Stack(Vec<Frame>);

impl Stack {
    /// A request starts without fields, whatever its thread is in.
    #[cfg(feature = "tower")]
    pub(crate) fn of_request() -> Stack {
        Stack(vec![Frame::default()])
    }

    /// Takes the place of the thread's stack, until the guard is dropped.
    pub(crate) fn enter(&mut self) -> EnteredStack<'_> {
        self.swap();
        EnteredStack(self)
    }

    fn swap(&mut self) {
        with_open(|open| std::mem::swap(open, &mut self.0));
    }
}

/// Gives the thread its own stack back when it is dropped, also in a panic.
#[derive(Debug)]
pub(crate) struct EnteredStack<'s>(&'s mut Stack);

impl Drop for EnteredStack<'_> {
    fn drop(&mut self) {
        self.0.swap();
    }
}

#[cfg(test)]
mod tests;
