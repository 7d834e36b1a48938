//! Estimates the size of the tables in which the HTTP/2 library keeps the frames of a connection.

const HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
/// The memory in bytes that a frame with data can keep.
const BYTES_PER_DATA_FRAME: usize = 256;
/// The memory in bytes that a request can keep.
const BYTES_PER_REQUEST: usize = 2048;
/// The size in bytes of the buffer that an entry of the header compression table can keep.
const BYTES_PER_HEADER_BUFFER: usize = 64 << 10;
/// Data frames of at least this length are not counted, because flow control limits their number.
const LARGE_FRAME_BYTES: usize = 4096;

/// Follows the frames in the bytes that a client sends after the preface.
#[derive(Default)]
pub(super) struct FrameMeter {
    /// The received part of the next frame's header.
    header: Vec<u8>,
    /// The number of bytes that are missing from the payload of the current frame.
    payload_left: usize,
    received_bytes: usize,
    requests: usize,
    small_frames: usize,
}

impl FrameMeter {
    /// Reads the next bytes of the connection. They can end anywhere in a frame.
    pub fn read(&mut self, mut bytes: &[u8]) {
        self.received_bytes = self.received_bytes.saturating_add(bytes.len());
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

    /// Estimates the memory, in bytes, that the HTTP/2 library keeps for this connection. It assumes
    /// that the library has stored all received frames at once.
    pub fn estimated_bytes(&self) -> usize {
        let buffers =
            self.requests.saturating_mul(BYTES_PER_HEADER_BUFFER).min(self.received_bytes);
        let requests = self.requests.saturating_mul(BYTES_PER_REQUEST);
        let frames = self.small_frames.saturating_mul(BYTES_PER_DATA_FRAME);
        buffers.saturating_add(requests).saturating_add(frames)
    }

    fn begin_frame(&mut self, kind: u8, length: usize) {
        self.requests += usize::from(kind == HEADERS);
        self.small_frames += usize::from(kind == DATA && length < LARGE_FRAME_BYTES);
        self.payload_left = length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame((kind, length): (u8, u32)) -> Vec<u8> {
        [&length.to_be_bytes()[1..], &[kind, 0, 0, 0, 0, 1], &vec![1; length as usize]].concat()
    }

    #[test]
    fn requests_and_small_data_frames_are_counted_wherever_the_reads_end() {
        const PING: u8 = 6;
        let frames = [(HEADERS, 30), (DATA, 16_384), (DATA, 0), (PING, 8), (DATA, 1)];
        let bytes = frames.map(frame).concat();
        for length in [1, 2, 8, 9, 10, 1_000, bytes.len()] {
            let mut meter = FrameMeter::default();
            bytes.chunks(length).for_each(|piece| meter.read(piece));
            assert_eq!((meter.requests, meter.small_frames), (1, 2));
        }
    }

    #[test]
    fn each_request_can_keep_one_buffer_of_received_bytes() {
        let estimate = |requests: usize, frames: usize| {
            let request = [frame((HEADERS, 30)), frame((DATA, 16_384)).repeat(frames)].concat();
            let mut meter = FrameMeter::default();
            meter.read(&request.repeat(requests));
            meter.estimated_bytes()
        };
        assert!(estimate(90, 3) > 4 << 20);
        assert!(estimate(1, 270) < 100_000);
        assert!(estimate(90, 0) < 200_000);
    }
}
