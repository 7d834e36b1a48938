//! Reads the object in an image layer. The layer contains either a tar archive with one file or the
//! object itself, and can be compressed with gzip or zstd.

use std::io::Read;

use super::{MAX_OBJECT_SIZE, too_large};
use crate::error::{Error, ErrorKind, Result};

const TAR_BLOCK_SIZE: usize = 512;

/// Extracts a Tekton object from an image layer. The decompressed size is limited to guard against
/// decompression bombs.
pub(crate) fn extract_object(layer: &[u8], name: &str) -> Result<Vec<u8>> {
    let invalid_layer = |error: std::io::Error| {
        Error::new(ErrorKind::Unusable, format!("the layer of {name} is invalid: {error}"))
    };
    // A tar archive contains headers before the file, some of them for long names.
    let limit = MAX_OBJECT_SIZE + 64 * TAR_BLOCK_SIZE;
    let unpack = |from: &mut dyn Read| {
        let mut bytes = Vec::new();
        from.take(limit as u64 + 1).read_to_end(&mut bytes).map(|_| bytes).map_err(invalid_layer)
    };
    let bytes = match layer {
        [0x1f, 0x8b, ..] => unpack(&mut flate2::read::MultiGzDecoder::new(layer))?,
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            unpack(&mut zstd::stream::read::Decoder::new(layer).map_err(invalid_layer)?)?
        }
        _ => layer.to_vec(),
    };
    let found = first_file_of_tar(&bytes).unwrap_or(&bytes);
    if found.len() > MAX_OBJECT_SIZE {
        return Err(too_large(name));
    }
    Ok(found.to_vec())
}

/// The content of the first file in a tar archive, or `None` if the data is not an archive.
fn first_file_of_tar(mut bytes: &[u8]) -> Option<&[u8]> {
    loop {
        let (header, rest) = bytes.split_at_checked(TAR_BLOCK_SIZE)?;
        let number = |field: &[u8]| {
            let text = std::str::from_utf8(field).ok()?;
            usize::from_str_radix(text.trim_matches(['\0', ' ']), 8).ok()
        };
        // The checksum of a header is computed as if its own field contained spaces.
        let sum: usize = header.iter().map(|byte| usize::from(*byte)).sum();
        let own: usize = header[148..156].iter().map(|byte| usize::from(*byte)).sum();
        if number(&header[148..156])? != sum - own + 8 * usize::from(b' ') {
            return None;
        }
        let size = number(&header[124..136])?;
        match header[156] {
            b'0' | 0 | b'7' => return rest.get(..size).or(Some(rest)),
            // Skip entries for directories, long names and attributes.
            _ => bytes = rest.get(size.div_ceil(TAR_BLOCK_SIZE).checked_mul(TAR_BLOCK_SIZE)?..)?,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Creates a tar entry.
    fn entry(kind: u8, content: &[u8]) -> Vec<u8> {
        let mut header = [0; TAR_BLOCK_SIZE];
        header[..4].copy_from_slice(b"task");
        header[124..135].copy_from_slice(format!("{:011o}", content.len()).as_bytes());
        header[148..156].copy_from_slice(b"        ");
        header[156] = kind;
        let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
        let mut bytes = header.to_vec();
        bytes.extend(content);
        bytes.resize(bytes.len().next_multiple_of(TAR_BLOCK_SIZE), 0);
        bytes
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(bytes).unwrap();
        packer.finish().unwrap()
    }

    #[test]
    fn all_layer_formats_are_supported() {
        let yaml = b"kind: Task\n";
        let tar =
            [entry(b'5', b""), entry(b'x', &[b'a'; 600]), entry(b'0', yaml), entry(b'0', b"other")]
                .concat();
        for layer in [
            yaml.to_vec(),
            tar.clone(),
            gzip(&tar),
            gzip(yaml),
            zstd::stream::encode_all(&tar[..], 1).unwrap(),
        ] {
            assert_eq!(extract_object(&layer, "t").unwrap(), yaml);
        }
    }

    #[test]
    fn decompression_stops_at_the_size_limit() {
        let bomb = gzip(&vec![0; 8 * MAX_OBJECT_SIZE]);
        assert!(bomb.len() < MAX_OBJECT_SIZE);
        assert_eq!(extract_object(&bomb, "t").unwrap_err().kind, ErrorKind::Unusable);
        let tar = gzip(&entry(b'0', &vec![b'a'; 2 * MAX_OBJECT_SIZE]));
        assert_eq!(extract_object(&tar, "t").unwrap_err().kind, ErrorKind::Unusable);
        assert_eq!(extract_object(&gzip(b"x")[..8], "t").unwrap_err().kind, ErrorKind::Unusable);
    }
}
