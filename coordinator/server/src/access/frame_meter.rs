//! Estimates the size of the tables in which the HTTP/2 library keeps the frames of a connection.

const HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
/// The memory in bytes that a frame with data can keep.
const BYTES_PER_DATA_FRAME: usize = 256;
/// The memory in bytes that a request can keep.
const BYTES_PER_REQUEST: usize = 2048;
/// Data frames of at least this length are not counted, because flow control limits their number.
const LARGE_FRAME_BYTES: usize = 4096;

/// Follows the frames in the bytes that a client sends after the preface.
#[derive(Default)]
pub(super) struct FrameMeter {
    /// The received part of the next frame's header.
    header: Vec<u8>,
    /// The number of bytes that are missing from the payload of the current frame.
    payload_left: usize,
    estimated_bytes: usize,
}

impl FrameMeter {
    /// Reads the next bytes of the connection. They can end anywhere in a frame.
    pub fn read(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let skipped = self.payload_left.min(bytes.len());
            self.payload_left -= skipped;
            let taken = (HEADER_BYTES - self.header.len()).min(bytes.len() - skipped);
            self.header.extend_from_slice(&bytes[skipped..skipped + taken]);
            bytes = &bytes[skipped + taken..];
            if let [high, middle, low, kind, _, _, _, _, _] = self.header[..] {
                self.header.clear();
                self.begin_frame(kind, u32::from_be_bytes([0, high, middle, low]) as usize);
            }
        }
    }

    /// Returns the size of the tables if the library has kept all frames at the same time.
    pub fn estimated_bytes(&self) -> usize {
        self.estimated_bytes
    }

    fn begin_frame(&mut self, kind: u8, length: usize) {
        let bytes = match kind {
            DATA if length < LARGE_FRAME_BYTES => BYTES_PER_DATA_FRAME,
            HEADERS => BYTES_PER_REQUEST,
            _ => 0,
        };
        self.estimated_bytes = self.estimated_bytes.saturating_add(bytes);
        self.payload_left = length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_small_data_frames_are_counted_wherever_the_reads_end() {
        const PING: u8 = 6;
        let frame = |(kind, length): (u8, u32)| {
            [&length.to_be_bytes()[1..], &[kind, 0, 0, 0, 0, 1], &vec![1; length as usize]].concat()
        };
        let frames = [(HEADERS, 30), (DATA, 16_384), (DATA, 0), (PING, 8), (DATA, 1)];
        let bytes = frames.map(frame).concat();
        for length in [1, 2, 8, 9, 10, 1_000, bytes.len()] {
            let mut meter = FrameMeter::default();
            bytes.chunks(length).for_each(|piece| meter.read(piece));
            assert_eq!(meter.estimated_bytes(), BYTES_PER_REQUEST + 2 * BYTES_PER_DATA_FRAME);
        }
    }
}
