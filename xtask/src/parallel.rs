//! Runs work on several threads.
#![allow(clippy::disallowed_types, reason = "xtask has no dependencies, so that it builds at once")]
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

/// The cores that this process may use. Tests mostly wait, so even one core runs as many as two.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(2, |cores| cores.get().max(2))
}

pub(crate) fn both<A: Send, B>(first: impl FnOnce() -> A + Send, second: impl FnOnce() -> B) -> (A, B) {
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        (first.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), second)
    })
}

/// Does the work for each item, for at most `width` at a time. The results are in no particular order.
pub(crate) fn in_parallel<I, R: Send>(
    width: usize,
    items: impl Iterator<Item = I> + Send,
    work: impl Fn(I) -> R + Sync,
) -> Vec<R> {
    let items = Mutex::new(items);
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let worker = || std::iter::from_fn(next).map(&work).collect::<Vec<_>>();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..width).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

/// Like [`in_parallel`], but begins no further item once one has failed. Those that have begun still finish.
pub(crate) fn until_failure<I, R: Send, E: Send>(
    width: usize,
    items: impl Iterator<Item = I> + Send,
    work: impl Fn(I) -> Result<R, E> + Sync,
) -> Vec<Result<R, E>> {
    let has_failed = AtomicBool::new(false);
    let items = items.take_while(|_| !has_failed.load(Ordering::Relaxed));
    in_parallel(width, items, |item| work(item).inspect_err(|_| has_failed.store(true, Ordering::Relaxed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_begins_after_a_failure() {
        let results = until_failure(1, 0..5, |item| if item == 2 { Err(item) } else { Ok(item) });
        assert_eq!(results, [Ok(0), Ok(1), Err(2)]);
    }

    #[test]
    fn a_long_item_holds_up_no_others() {
        let (done, waiting) = std::sync::mpsc::channel();
        let waiting = Mutex::new(waiting);
        let mut results = in_parallel(2, 0..5, |item| {
            match item {
                0 => waiting.lock().unwrap().recv_timeout(std::time::Duration::from_secs(60)).unwrap(),
                4 => done.send(()).unwrap(),
                _ => (),
            }
            item
        });
        results.sort_unstable();
        assert_eq!(results, [0, 1, 2, 3, 4]);
    }
}
