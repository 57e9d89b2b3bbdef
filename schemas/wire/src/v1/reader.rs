//! Takes the values of wire v1 off the front of a slice, without copying.
use super::Refusal;

/// The unread part of a datagram or frame. Every method fails with [`Refusal::Truncated`] if too few bytes are left.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reader<'a> {
    pub rest: &'a [u8],
}

impl<'a> Reader<'a> {
    #[inline(always)]
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    #[inline(always)]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], Refusal> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or(Refusal::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline(always)]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Refusal> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(Refusal::Truncated)?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline(always)]
    pub fn byte(&mut self) -> Result<u8, Refusal> {
        let [byte] = self.array()?;
        Ok(byte)
    }

    #[inline(always)]
    pub fn u64(&mut self) -> Result<u64, Refusal> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    #[inline(always)]
    pub fn f64(&mut self) -> Result<f64, Refusal> {
        Ok(f64::from_le_bytes(self.array()?))
    }

    #[inline(always)]
    pub fn varint(&mut self) -> Result<u64, Refusal> {
        crate::varint::take(&mut self.rest).ok_or(Refusal::Truncated)
    }

    /// A varint that stands for a 32-bit number; larger values saturate.
    pub fn varint_u32(&mut self) -> Result<u32, Refusal> {
        Ok(u32::try_from(self.varint()?).unwrap_or(u32::MAX))
    }

    /// A varint length and that many bytes, which are not yet checked to be UTF-8.
    #[inline(always)]
    pub fn text(&mut self) -> Result<&'a [u8], Refusal> {
        let length = self.varint()?;
        self.take(usize::try_from(length).unwrap_or(usize::MAX))
    }

    /// A length byte and that many bytes, which are not yet checked to be UTF-8.
    #[inline(always)]
    pub fn name(&mut self) -> Result<&'a [u8], Refusal> {
        let length = self.byte()?;
        self.take(length.into())
    }

    /// The body of a frame, which follows its `u16` length.
    #[inline(always)]
    pub fn frame(&mut self) -> Result<&'a [u8], Refusal> {
        match u16::from_le_bytes(self.array()?) {
            0 => Ok(self.long_frame().unwrap_or_default()),
            length => self.take(length.into()),
        }
    }

    /// After a length of 0 comes a `u32` length that no `u16` can hold. Otherwise the frame is empty, and nothing is
    /// taken.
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

    /// The bytes that were taken since `start` was the unread part.
    #[inline(always)]
    pub fn taken_since(&self, start: &'a [u8]) -> &'a [u8] {
        &start[..start.len() - self.rest.len()]
    }
}
