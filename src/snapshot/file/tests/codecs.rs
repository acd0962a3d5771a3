//! Tests with every compression that can be read.

use std::io::Read;

use weezl::BitOrder;

use super::super::decompress;
use super::*;

const ALL: [Codec; 8] =
    [Codec::Gzip, Codec::Zstd, Codec::Xz, Codec::Lzma, Codec::Bzip2, Codec::Lz4, Codec::Zlib, Codec::Lzw];

pub(super) fn compress(codec: Codec, bytes: &[u8]) -> Vec<u8> {
    let read = |encoder: &mut dyn Read| {
        let mut compressed = Vec::new();
        encoder.read_to_end(&mut compressed).unwrap();
        compressed
    };
    match codec {
        Codec::None => bytes.to_vec(),
        Codec::Gzip => gzip(bytes),
        Codec::Zstd => zstd(bytes),
        Codec::Xz => read(&mut liblzma::read::XzEncoder::new(bytes, 0)),
        Codec::Lzma => {
            let options = liblzma::stream::LzmaOptions::new_preset(0).unwrap();
            let stream = liblzma::stream::Stream::new_lzma_encoder(&options).unwrap();
            read(&mut liblzma::read::XzEncoder::new_stream(bytes, stream))
        }
        Codec::Bzip2 => read(&mut bzip2::read::BzEncoder::new(bytes, bzip2::Compression::fast())),
        Codec::Lz4 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(bytes).unwrap();
            encoder.finish().unwrap()
        }
        Codec::Zlib => read(&mut flate2::read::ZlibEncoder::new(bytes, flate2::Compression::new(2))),
        Codec::Lzw => weezl::encode::Encoder::new(BitOrder::Lsb, 8).encode(bytes).unwrap(),
    }
}

fn content(compressed: &[u8]) -> (Codec, Vec<u8>) {
    let (mut decoder, mut content) = (decompress(compressed).unwrap(), Vec::new());
    decoder.read_to_end(&mut content).unwrap();
    (decoder.codec(), content)
}

#[test]
fn detects_each_codec_and_notices_a_missing_end() {
    let snapshot = snapshot(300 << 10);
    for codec in ALL {
        let compressed = compress(codec, &snapshot);
        let (info, database) = extract_bytes(&compressed).unwrap();
        assert_eq!(info.format.codec, codec);
        assert!(database == snapshot[..300 << 10], "{codec:?}");
        for len in [compressed.len() / 2, compressed.len() - 2] {
            assert_eq!("truncated", defect_code(&compressed[..len]), "{codec:?}");
        }
        assert_eq!(content(&compress(codec, b"[{\"a\":1}]")), (codec, b"[{\"a\":1}]".to_vec()));
    }
}

#[test]
fn reads_several_streams_and_zeros_after_them() {
    let snapshot = snapshot(8192);
    let (first, second) = snapshot.split_at(5000);
    for codec in [Codec::Gzip, Codec::Xz, Codec::Bzip2, Codec::Lz4] {
        let streams = [compress(codec, first), compress(codec, b""), compress(codec, second), vec![0; 512]];
        assert!(content(&streams.concat()) == (codec, snapshot.clone()), "{codec:?}");
    }
}

#[test]
fn reads_lzw_without_the_first_clear_code() {
    let snapshot = snapshot(100 << 10);
    let cleared = compress(Codec::Lzw, &snapshot);
    let shifted: Vec<u8> =
        (1..cleared.len()).map(|at| cleared[at] >> 1 | cleared.get(at + 1).unwrap_or(&0) << 7).collect();
    assert_eq!(content(&shifted), (Codec::Lzw, snapshot));
}

#[test]
fn passes_text_through_that_begins_like_a_header() {
    for text in [b"x^2 is a square".as_slice(), b"BZh9 and more", b"HK", b"[{\"a\":1}]", b"]", b""] {
        assert_eq!(content(text), (Codec::None, text.to_vec()));
    }
}
