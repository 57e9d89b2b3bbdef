//! Random trace and span ids. Each thread and each forked child has its own sequence.
use crate::origin::Origin;
use crate::pipe::generation;
use std::cell::Cell;

thread_local! {
    static GENERATOR: Cell<Option<Generator>> = const { Cell::new(None) };
}

/// A thread's random number generator.
#[derive(Clone, Copy)]
struct Generator {
    state: [u64; 2],
    /// How many forks had happened when the generator was seeded. A forked child has a higher count, and seeds again.
    seeded_in: u64,
}

impl Generator {
    fn new() -> Generator {
        // A new sender ID is a random number. The lowest bit is set because the state must not be 0.
        let seed = || Origin::new().sender | 1;
        Generator { state: [seed(), seed()], seeded_in: generation() }
    }
}

/// Returns 64 random bits that are not all zero. The generator is xoroshiro128+, with a separate seed for each thread
/// of each process. The bits are not cryptographically secure.
pub(crate) fn random() -> u64 {
    let generator = match GENERATOR.get() {
        Some(generator) if generator.seeded_in == generation() => generator,
        _ => Generator::new(),
    };
    let [a, b] = generator.state;
    // One step of xoroshiro128+, with its published constants.
    let result = a.wrapping_add(b);
    let mixed = a ^ b;
    let next = [a.rotate_left(24) ^ mixed ^ (mixed << 16), mixed.rotate_left(37)];
    GENERATOR.set(Some(Generator { state: next, ..generator }));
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
