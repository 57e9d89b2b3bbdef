//! Decompresses zstd's frames with one context for each thread.
//!
//! A new context asks the processor for its features, which a virtual machine must emulate. That takes longer than
//! decompressing a small frame.
use std::cell::RefCell;
use std::io;
use zstd::bulk::Decompressor;
use zstd::zstd_safe::get_frame_content_size;

thread_local! {
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Returns the content of a frame.
///
/// # Errors
/// If the frame is damaged, or its content exceeds `bytes_max` or the memory.
pub fn decompress(frame: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    // A frame need not state its size, and a damaged one may overstate it.
    let size = get_frame_content_size(frame).ok().flatten().map_or(bytes_max, |size| bytes_max.min(size as usize));
    let mut content = Vec::new();
    content.try_reserve_exact(size)?;

    DECOMPRESSOR.with_borrow_mut(|decompressor| decompressor.decompress_to_buffer(frame, &mut content))?;
    Ok(content)
}
