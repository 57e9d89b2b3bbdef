//! Random trace and span ids. Each thread and each forked child has its own sequence.
use crate::origin::Origin;
use crate::pipe::generation;
use std::cell::Cell;

thread_local! {
    /// The generator's state, and the count of forks at the time of seeding. A forked child sees a different count, and
    /// seeds again.
    static STATE: Cell<Option<([u64; 2], u64)>> = const { Cell::new(None) };
}

/// Returns 64 random bits that are not all zero. The generator is xoroshiro128+, with a separate seed for each thread
/// of each process. The bits are not cryptographically secure.
pub(crate) fn random() -> u64 {
    let seeded = STATE.with(Cell::get).filter(|(_, forks)| *forks == generation());
    let ([a, b], forks) = seeded.unwrap_or_else(|| {
        let seed = || Origin::new().sender | 1;
        ([seed(), seed()], generation())
    });
    // One step of xoroshiro128+, with its published constants.
    let result = a.wrapping_add(b);
    let mixed = a ^ b;
    let next = [a.rotate_left(24) ^ mixed ^ (mixed << 16), mixed.rotate_left(37)];
    STATE.with(|state| state.set(Some((next, forks))));
    if result == 0 { random() } else { result }
}

pub(crate) fn trace_id() -> [u8; 16] {
    (u128::from(random()) << 64 | u128::from(random())).to_be_bytes()
}

pub(super) fn span_id() -> [u8; 8] {
    random().to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn ids_do_not_repeat() {
        let thread = || (0..1_000).map(|_| trace_id()).collect::<Vec<_>>();
        let threads: Vec<_> = (0..4).map(|_| std::thread::spawn(thread)).collect();
        let all: HashSet<[u8; 16]> = threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect();
        assert_eq!(all.len(), 4_000);
    }
}
