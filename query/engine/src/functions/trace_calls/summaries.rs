//! The state of `summary_calls`, which counts calls between services from rows of `trace_summaries`.
//!
//! A row of that table describes some or all spans of one trace. It has a shape, which is the structure of these spans
//! without their IDs, and a list of the span IDs. Many traces have the same shape.
//!
//! If a trace has a single row, its calls follow from the shape alone, and are worked out only once for each distinct
//! shape. The rows of any other trace are joined by span ID, so a call is counted even if its two ends were stored in
//! different rows.
//!
//! ```text
//! trace    shape                          span IDs
//! A        0: web, 1: db (child of 0)     a1, a2
//! B        0: web, 1: db (child of 0)     b1, b2
//! ```
//!
//! Here both traces have the same shape, with one call from `web` to `db`. That gives two calls, without a look at the
//! IDs.
use super::State;
use super::calls::{Call, Calls};
use arrow::array::ArrayRef;
use datafusion::common::cast::{as_binary_array, as_string_array};
use datafusion::common::{Result, exec_datafusion_err};
use hashbrown::HashMap;
use metlog_model::trace_summary::outline::{self, CLIENT, ERROR, SERVER};

/// Rows are partitioned by trace ID into this many buckets, so that each bucket can be sorted within the CPU cache.
const BUCKETS: usize = 256;
/// Span IDs are kept in blocks of this many, so that growing never copies them.
const BLOCK_IDS: usize = 32 * 1024;

/// A span. In a [`Shape`], `id` and `parent` are indexes into a row's list of span IDs. When rows are joined, they are
/// the span IDs themselves.
#[derive(Debug, Clone, Copy)]
struct Span<Id> {
    id: Id,
    parent: Option<Id>,
    service: u32,
    flags: u8,
}

#[derive(Debug)]
struct Shape {
    spans: Vec<Span<u8>>,
    /// How many ids a row of this shape has.
    ids: usize,
}

/// A row of `trace_summaries`: the trace ID, an index into the list of shapes, and the place of the span IDs.
#[derive(Debug)]
struct Row {
    trace: [u64; 2],
    shape: u32,
    /// The index of the row's first span ID, counted over all blocks.
    ids: u32,
}

impl Row {
    fn ids<'b>(&self, blocks: &'b [Vec<[u8; 8]>]) -> &'b [[u8; 8]] {
        &blocks[self.ids as usize / BLOCK_IDS][self.ids as usize % BLOCK_IDS..]
    }
}

/// The summaries of any number of traces. Besides the distinct shapes, they take 24 bytes a row and 8 bytes a span.
#[derive(Debug, Default)]
pub(super) struct Summaries {
    /// The rows, divided by a hash of the trace ID. All rows of a trace are in one bucket.
    buckets: Vec<Vec<Row>>,
    /// The span IDs of all rows. A row's IDs are together in one block.
    blocks: Vec<Vec<[u8; 8]>>,
    shapes: Vec<Shape>,
    /// Maps an encoded shape to its index in `shapes`.
    shape_numbers: HashMap<Vec<u8>, u32>,
    services: HashMap<String, u32>,
    /// The estimated memory of the shapes and the service names.
    shape_bytes: usize,
}

impl Summaries {
    /// Adds a row. Returns `None` if the row is not a valid row of `trace_summaries`.
    pub(super) fn push(&mut self, trace: u128, shape: &[u8], ids: &[u8]) -> Option<()> {
        let shape = self.shape_numbers.get(shape).copied().or_else(|| self.new_shape(shape))?;
        let ids = ids.as_chunks().0.get(..self.shapes[shape as usize].ids)?;
        self.buckets.resize_with(BUCKETS, Vec::new);
        let trace = [(trace >> 64) as u64, trace as u64];
        let mixed = (trace[0] ^ trace[1]).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56;
        if self.blocks.last().is_none_or(|block| block.len() + ids.len() >= BLOCK_IDS) {
            self.blocks.push(Vec::with_capacity(if self.blocks.is_empty() { 0 } else { BLOCK_IDS }));
        }
        let (block, full) = self.blocks.split_last_mut()?;
        let first = u32::try_from(full.len() * BLOCK_IDS + block.len()).ok()?;
        block.extend_from_slice(ids);
        self.buckets[mixed as usize % BUCKETS].push(Row { trace, shape, ids: first });
        Some(())
    }

    fn new_shape(&mut self, bytes: &[u8]) -> Option<u32> {
        let mut shape = Shape { spans: Vec::new(), ids: 0 };
        for node in outline::read(bytes)? {
            let next = u32::try_from(self.services.len()).ok()?;
            let service = *self.services.entry_ref(node.service).or_insert(next);
            self.shape_bytes += if service == next { node.service.len() + 64 } else { 0 };
            shape.ids = shape.ids.max(usize::from(node.id.max(node.parent.unwrap_or(0))) + 1);
            shape.spans.push(Span { id: node.id, parent: node.parent, service, flags: node.flags });
        }
        let number = u32::try_from(self.shapes.len()).ok()?;
        self.shape_bytes += bytes.len() + shape.spans.capacity() * size_of::<Span<u8>>() + 128;
        self.shapes.push(shape);
        self.shape_numbers.insert(bytes.to_vec(), number);
        Some(number)
    }
}

impl State for Summaries {
    fn add(&mut self, values: &[ArrayRef]) -> Result<()> {
        let misused = || exec_datafusion_err!("summary_calls takes trace_id, shape and span_ids of trace_summaries");
        let [traces, shapes, ids] = values else { return Err(misused()) };
        for row in as_string_array(traces)?.iter().zip(as_binary_array(shapes)?).zip(as_binary_array(ids)?) {
            if let ((Some(trace), Some(shape)), Some(ids)) = row {
                trace_number(trace).and_then(|trace| self.push(trace, shape, ids)).ok_or_else(misused)?;
            }
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        let rows: usize = self.buckets.iter().map(|rows| (1 + rows.capacity()) * size_of::<Row>()).sum();
        self.shape_bytes + rows + self.blocks.iter().map(|ids| ids.capacity() * 8).sum::<usize>()
    }

    fn written(self) -> Vec<u8> {
        let shapes = by_number(self.shape_numbers);
        let mut out = Vec::new();
        for bucket in self.buckets {
            for row in &bucket {
                let ids = &row.ids(&self.blocks)[..self.shapes[row.shape as usize].ids];
                out.extend_from_slice(row.trace.map(u64::to_be_bytes).as_flattened());
                for bytes in [shapes[row.shape as usize].as_slice(), ids.as_flattened()] {
                    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
                    out.extend_from_slice(bytes);
                }
            }
        }
        out
    }

    fn read(&mut self, mut bytes: &[u8]) -> Option<()> {
        fn sized<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
            let length = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
            bytes.split_off(..length as usize)
        }
        while !bytes.is_empty() {
            let trace = u128::from_be_bytes(bytes.split_off(..16)?.try_into().ok()?);
            self.push(trace, sized(&mut bytes)?, sized(&mut bytes)?)?;
        }
        Some(())
    }

    fn calls(self) -> Calls {
        let mut counted = HashMap::new();
        let mut spans = Vec::new();
        // For each shape, the number of traces that consist of a single row with that shape.
        let mut whole_traces = vec![0; self.shapes.len()];
        for mut rows in self.buckets {
            rows.sort_unstable_by_key(|row| row.trace);
            for rows in rows.chunk_by(|a, b| a.trace == b.trace) {
                if let [only] = rows {
                    whole_traces[only.shape as usize] += 1;
                    continue;
                }
                spans.clear();
                for row in rows {
                    let id = |at: u8| u64::from_ne_bytes(row.ids(&self.blocks)[usize::from(at)]);
                    let with_ids = |of: &Span<u8>| Span {
                        id: id(of.id),
                        parent: of.parent.map(id),
                        service: of.service,
                        flags: of.flags,
                    };
                    spans.extend(self.shapes[row.shape as usize].spans.iter().map(with_ids));
                }
                count(&mut spans, 1, &mut counted);
            }
        }
        for (mut shape, traces) in self.shapes.into_iter().zip(whole_traces).filter(|(_, traces)| *traces > 0) {
            count(&mut shape.spans, traces, &mut counted);
        }
        super::calls::named(counted, &by_number(self.services))
    }
}

/// Parses a trace ID. Unlike `from_str_radix`, this has no branch for each digit, which the CPU could not predict for
/// random IDs.
fn trace_number(hex: &str) -> Option<u128> {
    let (high, low) = hex.split_at_checked(16).filter(|(_, low)| low.len() == 16)?;
    let is_hex = hex.bytes().fold(true, |is_hex, digit| is_hex & digit.is_ascii_hexdigit());
    is_hex.then(|| u128::from(outline::id_number(high)) << 64 | u128::from(outline::id_number(low)))
}

fn by_number<T>(numbered: HashMap<T, u32>) -> Vec<T> {
    let mut items: Vec<(T, u32)> = numbered.into_iter().collect();
    items.sort_unstable_by_key(|(_, number)| *number);
    items.into_iter().map(|(item, _)| item).collect()
}

/// Adds the calls within one trace to `counted`, each multiplied by `times`.
fn count<Id: Ord + Copy>(spans: &mut [Span<Id>], times: u64, counted: &mut HashMap<(u32, u32), Call>) {
    // The client span and the server span of one call may share an ID. Sort the client last, so that `find` returns the
    // server as the parent of that ID's children. The server's own caller is the client.
    spans.sort_unstable_by_key(|span| (span.id, span.flags & CLIENT));
    let spans = &*spans;
    let find = |id: Id| spans.get(spans.partition_point(|span| span.id < id)).filter(|span| span.id == id);
    for same in spans.chunk_by(|a, b| a.id == b.id) {
        for span in same {
            let client = same.last().filter(|last| span.flags & SERVER != 0 && last.flags & CLIENT != 0);
            // Milo reports a call's client and server under one span ID, both with the called service's name. Do not
            // count that as a call of the service to itself: the real caller is the client's parent.
            if client.is_some_and(|client| client.service == span.service) {
                continue;
            }
            if let Some(caller) = client.or_else(|| find(span.parent.filter(|parent| *parent != span.id)?)) {
                let call = counted.entry((caller.service, span.service)).or_default();
                call.count += times;
                call.errors += if span.flags & ERROR != 0 { times } else { 0 };
            }
        }
    }
}
