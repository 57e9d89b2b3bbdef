//! Removes or replaces frames of a wire datagram for the listener's rules, and leaves all other bytes unchanged.
use super::span::Rewritten;
use crate::Redacted;
use crate::fate::{Fate, Judge};
use metlog_wire::limits::DATAGRAM_BYTES_MAX;
use metlog_wire::v1::{Datagram, DoesNotFit, Encoder, Frame, Header};

/// An upper bound on the size of an encoder's header.
const HEADER_BYTES_MAX: usize = 1 << 10;

/// Receives the caller's decision about the current frame in [`splice`]. A frame is kept unless one of the methods is
/// called.
#[derive(Debug, Default)]
pub struct Splice {
    replacer: Option<Replacer>,
    /// True if the current frame is removed or replaced.
    is_cut: bool,
}

/// Encodes a replacement frame, as a datagram whose header is then left out.
#[derive(Debug)]
struct Replacer {
    encoder: Encoder,
    header_bytes: usize,
}

impl Replacer {
    /// Creates a replacer with room for a frame of `bytes`, and as much again so that later frames fit too.
    fn new(bytes: usize) -> Replacer {
        // The header is never used, so its sender, process, host and logger are blank. A datagram without frames
        // shows how long that header is.
        let mut encoder = Encoder::new(2 * bytes + HEADER_BYTES_MAX, 0, 0, "", "", None);
        let header_bytes = encoder.finish(0, 0).len();
        Replacer { encoder, header_bytes }
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.encoder.buffer_bytes() >= self.header_bytes + bytes
    }
}

impl Splice {
    /// Removes the current frame.
    pub fn cut(&mut self) {
        self.is_cut = true;
    }

    /// Replaces the current frame with the frame that `push` adds to an encoder, which has room for `bytes`. `push`
    /// must pass the datagram header's `opened_at` as the time.
    ///
    /// # Errors
    /// Any error from `push`, in which case the frame is removed.
    pub fn replace(
        &mut self,
        bytes: usize,
        push: impl FnOnce(&mut Encoder) -> Result<(), DoesNotFit>,
    ) -> Result<(), DoesNotFit> {
        self.is_cut = true;
        if self.replacer.as_ref().is_some_and(|replacer| !replacer.has_room(bytes)) {
            self.replacer = None;
        }
        let replacer = self.replacer.get_or_insert_with(|| Replacer::new(bytes));
        push(&mut replacer.encoder)
    }
}

/// Calls `edit` for each readable frame, and returns the edited datagram, or `None` if nothing changed. The caller must
/// already have verified the datagram's signature.
pub fn splice<'a>(bytes: &'a [u8], mut edit: impl FnMut(&Header<'a>, Frame<'a>, &mut Splice)) -> Option<Vec<u8>> {
    let datagram = Datagram::decode(bytes).ok()?;
    let mut frames = datagram.frames();
    // The offset in `bytes` at which the frames end. A frame's offset is that end minus the unread bytes.
    let frames_end = frames.unread().as_ptr_range().end.addr() - bytes.as_ptr().addr();
    let mut splice = Splice::default();
    let mut edited = Vec::new();
    // The offset up to which `bytes` has been copied to `edited` or left out; 0 until a frame changes.
    let mut copied = 0;
    loop {
        let start = frames_end - frames.unread().len();
        match frames.next() {
            Some(Ok(frame)) => edit(&datagram.header, frame, &mut splice),
            Some(Err(_)) => (),
            None => break,
        }
        if splice.is_cut {
            splice.is_cut = false;
            edited.reserve(bytes.len() - copied);
            edited.extend_from_slice(&bytes[copied..start]);
            // After a plain cut, the encoder holds no frame, so nothing is added.
            if let Some(Replacer { encoder, header_bytes }) = &mut splice.replacer {
                edited.extend_from_slice(&encoder.finish(0, 0)[*header_bytes..]);
                encoder.clear();
            }
            copied = frames_end - frames.unread().len();
        }
    }
    if copied == 0 {
        return None;
    }
    edited.extend_from_slice(&bytes[copied..]);
    Some(edited)
}

/// Removes or replaces the spans of a wire datagram, as `judge` decides.
pub(crate) fn edit_spans(bytes: &[u8], judge: Judge<'_>) -> Redacted {
    let mut rejected = Vec::new();
    let edited = splice(bytes, |header, frame, splice| {
        let Frame::Span(view) = frame else { return };
        match judge(&view.span_id) {
            Fate::Keep => (),
            Fate::Drop => splice.cut(),
            Fate::Replace(data) => {
                let rewritten = Rewritten::from_otlp(&view, &data);
                let push = |encoder: &mut Encoder| encoder.push_span(header.opened_at, &rewritten.draft(&view));
                if splice.replace(DATAGRAM_BYTES_MAX, push).is_err() {
                    rejected.push(("too_long_after_rules", 1));
                }
            }
        }
    });
    Redacted { datagram: Some(edited.unwrap_or_else(|| bytes.to_vec())), moved: Vec::new(), rejected }
}
