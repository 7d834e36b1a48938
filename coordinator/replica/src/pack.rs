//! Compression of stored data with Zstandard.
//!
//! A compression context uses several hundred KiB and is slow to create, so each thread keeps one.
//! The result must depend only on the input and not on earlier uses of the context, because records
//! are compared when the log is applied again (see [`crate::event_log`]).

use std::cell::RefCell;

use zstd::bulk::Compressor;

/// Zstandard compression level of all stored data. It must not change, because another level would
/// produce different bytes.
const COMPRESSION_LEVEL: i32 = 1;

thread_local! {
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = const { RefCell::new(None) };
}

/// Compresses data with Zstandard. The same input produces the same output on every coordinator.
pub(crate) fn pack(bytes: &[u8]) -> Vec<u8> {
    let packed = COMPRESSOR.with_borrow_mut(|compressor| {
        if compressor.is_none() {
            *compressor = Compressor::new(COMPRESSION_LEVEL).ok();
        }
        compressor.as_mut().map(|compressor| compressor.compress(bytes))
    });
    packed
        .unwrap_or_else(|| zstd::bulk::compress(bytes, COMPRESSION_LEVEL))
        .expect("zstd compresses any bytes into a buffer that it sizes itself")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_input_does_not_affect_the_result() {
        let mut seed = 7u64;
        for round in 0..400u32 {
            let mut content = Vec::new();
            while content.len() < (round as usize * 97) % 70_000 {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                content.extend_from_slice(format!("{{\"name\":\"t{}\"}}", seed >> 52).as_bytes());
            }
            let packed = pack(&content);
            assert_eq!(
                packed,
                zstd::bulk::compress(&content, COMPRESSION_LEVEL).unwrap(),
                "round {round}"
            );
            assert_eq!(zstd::decode_all(packed.as_slice()).unwrap(), content);
        }
    }
}
