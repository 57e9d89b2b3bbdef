//! A cursor that reads the primitive values of wire v1 (numbers, strings and frames) from a slice, without copying.
use super::Refusal;

/// The unread part of a datagram or frame. Every method fails with [`Refusal::Truncated`] if too few bytes are left.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reader<'a> {
    pub rest: &'a [u8],
}

impl<'a> Reader<'a> {
    #[inline(always)]
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    #[inline(always)]
    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], Refusal> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or(Refusal::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline(always)]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Refusal> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(Refusal::Truncated)?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline(always)]
    pub(super) fn byte(&mut self) -> Result<u8, Refusal> {
        let [byte] = self.array()?;
        Ok(byte)
    }

    #[inline(always)]
    pub(super) fn u64(&mut self) -> Result<u64, Refusal> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    #[inline(always)]
    pub(super) fn f64(&mut self) -> Result<f64, Refusal> {
        Ok(f64::from_le_bytes(self.array()?))
    }

    #[inline(always)]
    pub(super) fn varint(&mut self) -> Result<u64, Refusal> {
        crate::varint::take(&mut self.rest).ok_or(Refusal::Truncated)
    }

    /// Reads a varint into a `u32`; a larger value becomes `u32::MAX`.
    pub(super) fn varint_u32(&mut self) -> Result<u32, Refusal> {
        Ok(u32::try_from(self.varint()?).unwrap_or(u32::MAX))
    }

    /// Reads a varint length and that many bytes. The bytes are not checked to be UTF-8.
    #[inline(always)]
    pub(super) fn text(&mut self) -> Result<&'a [u8], Refusal> {
        let length = self.varint()?;
        self.take(usize::try_from(length).unwrap_or(usize::MAX))
    }

    /// Reads a length byte and that many bytes. The bytes are not checked to be UTF-8.
    #[inline(always)]
    pub(super) fn name(&mut self) -> Result<&'a [u8], Refusal> {
        let length = self.byte()?;
        self.take(length.into())
    }

    /// Reads a frame's `u16` length, and returns the frame's body. A length of 0 marks a long frame, or else an empty
    /// one.
    #[inline(always)]
    pub(super) fn frame(&mut self) -> Result<&'a [u8], Refusal> {
        match u16::from_le_bytes(self.array()?) {
            0 => Ok(self.long_frame().unwrap_or_default()),
            length => self.take(length.into()),
        }
    }

    /// Reads a frame that is too long for a `u16` length: after the length 0 come a `u32` length and the body. If no
    /// such frame follows, returns `None` and consumes nothing, because the 0 then was the length of an empty frame.
    #[cold]
    fn long_frame(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.rest.split_first_chunk()?;
        let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        if body.len() <= usize::from(u16::MAX) {
            return None;
        }
        self.rest = rest;
        Some(body)
    }

    /// The bytes that were read since `start`, which is an earlier value of `rest`.
    #[inline(always)]
    pub(super) fn taken_since(&self, start: &'a [u8]) -> &'a [u8] {
        &start[..start.len() - self.rest.len()]
    }
}
