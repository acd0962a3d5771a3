//! Mutates archives in one place: in the encryption, in the compression, in the tar, or in the block index.

use std::io::{Read, Write};

use fastrand::Rng;
use flate2::write::{DeflateEncoder, GzEncoder};
use flate2::{Compression, Crc};

use crate::database;
use crate::mutations::{mutate_bytes, pick_extreme_value, read_number, write_number};

const BLOCK: usize = 512;
/// Maximum number of decompressed bytes that are mutated.
const MAX_LEN: u64 = 1 << 20;
/// Gzip header that our archives have.
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];
/// Bytes at the start of the footer in our gzip archives. The offset and the hash of the last section follow.
const GZIP_FOOTER_START: [u8; 16] = [0x1f, 0x8b, 8, 4, 0, 0, 0, 0, 0, 255, 44, 0, b'd', b'e', 40, 0];
const GZIP_FOOTER_END: [u8; 10] = [3, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const ZSTD_FOOTER_START: [u8; 8] = [0x5d, 0x2a, 0x4d, 0x18, 40, 0, 0, 0];
const MANIFEST: &[u8] = b"manifest.json\0";
const KEY_REVISIONS: &[u8] = b"key_revisions.bin\0";

/// Mutates an archive or a compressed database.
pub fn mutate(bytes: &mut Vec<u8>, max_len: usize, rng: &mut Rng) {
    if bytes.starts_with(b"age-encryption.org/") || rng.u8(..4) == 0 {
        mutate_compressed_bytes(bytes, max_len, rng);
        return;
    }
    let Some(mut content) = decompress(bytes) else { return mutate_compressed_bytes(bytes, max_len, rng) };
    for _ in 0..=rng.u8(..2) {
        mutate_decompressed_content(&mut content, rng);
    }
    let packed = compress(&content, rng);
    if packed.len() <= max_len {
        *bytes = packed;
        if rng.u8(..4) == 0 {
            mutate_compressed_bytes(bytes, max_len, rng);
        }
    } else {
        mutate_compressed_bytes(bytes, max_len, rng);
    }
}

/// Mutates the compressed file: gzip and zstd headers and trailers, the footer, or the compressed data.
fn mutate_compressed_bytes(bytes: &mut Vec<u8>, max_len: usize, rng: &mut Rng) {
    let len = bytes.len();
    match rng.u8(..6) {
        0 => {
            let offset = rng.usize(..20.min(len.max(1)));
            let value = pick_extreme_value(rng, read_number(bytes, offset, 1), &[0x1f, 0x8b, 0x28, 0xb5, 0x50, 0x5e]);
            write_number(bytes, offset, 1, value);
        }
        1 if len > 64 => {
            let offset = len - 1 - rng.usize(..64);
            let width = [1, 2, 4][rng.usize(..3)].min(len - offset);
            let value = pick_extreme_value(rng, read_number(bytes, offset, width), &[len as u64]);
            write_number(bytes, offset, width, value);
        }
        2 => bytes.truncate(rng.usize(..=len)),
        3 => {
            // Appends a second gzip member or zstd frame, or zeros.
            let more = if rng.bool() { bytes.clone() } else { vec![0; rng.usize(..1024)] };
            bytes.extend_from_slice(&more);
            bytes.truncate(max_len);
        }
        _ => mutate_bytes(bytes, max_len),
    }
}

/// Decompresses a gzip or zstd file. Other files are returned unchanged. Returns `None` if there is too little content.
fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    // If the file is damaged, the bytes before the damage are used.
    let _ = if bytes.starts_with(&[0x1f, 0x8b]) {
        flate2::read::MultiGzDecoder::new(bytes).take(MAX_LEN).read_to_end(&mut content)
    } else if bytes.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) {
        zstd::Decoder::new(bytes).ok()?.take(MAX_LEN).read_to_end(&mut content)
    } else {
        bytes.take(MAX_LEN).read_to_end(&mut content)
    };
    (content.len() >= BLOCK).then_some(content)
}

/// Mutates a tar stream, or a compressed database without a tar.
fn mutate_decompressed_content(content: &mut Vec<u8>, rng: &mut Rng) {
    if content.get(257..262).is_none_or(|magic| magic != b"ustar") {
        return database::mutate(content, MAX_LEN as usize, rng);
    }
    let headers = find_tar_headers(content);
    let header_offset = headers.get(rng.usize(..headers.len().max(1))).copied().unwrap_or_default();
    match rng.u8(..8) {
        0..=2 => mutate_tar_header(content, header_offset, rng),
        3 => insert_extension_record(content, header_offset, rng),
        4 => {
            // Repeats a part of the tar, so that an entry occurs twice or has a wrong padding.
            let piece = content[header_offset..(header_offset + BLOCK * rng.usize(1..4)).min(content.len())].to_vec();
            content.splice(header_offset..header_offset, piece);
        }
        5 => content.truncate(rng.usize(..=content.len())),
        _ => mutate_manifest(content, rng),
    }
}

/// Returns the offsets of the headers in a tar stream.
fn find_tar_headers(tar: &[u8]) -> Vec<usize> {
    (0..tar.len() / BLOCK)
        .map(|block| block * BLOCK)
        .filter(|offset| tar.get(offset + 257..offset + 262).is_some_and(|magic| magic == b"ustar"))
        .take(16)
        .collect()
}

fn fix_tar_header_checksum(tar: &mut [u8], header_offset: usize) {
    let Some(block) = tar.get_mut(header_offset..header_offset + BLOCK) else { return };
    block[148..156].fill(b' ');
    let sum: u32 = block.iter().map(|byte| u32::from(*byte)).sum();
    block[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
}

fn mutate_tar_header(tar: &mut [u8], header_offset: usize, rng: &mut Rng) {
    let len = tar.len() as u64;
    let Some(block) = tar.get_mut(header_offset..header_offset + BLOCK) else { return };
    match rng.u8(..6) {
        0 => block[156] = b"0123456 LKxgSVMD\0\xff"[rng.usize(..18)],
        1 => {
            let size = pick_extreme_value(rng, len, &[len, 32, 512, 544]);
            let octal = format!("{:011o}\0", size & 0o77_777_777_777);
            block[124..136].copy_from_slice(octal.as_bytes());
        }
        2 => {
            block[124] = 0x80;
            block[125..128].fill(0);
            block[128..136].copy_from_slice(&pick_extreme_value(rng, len, &[]).to_be_bytes());
        }
        3 => {
            let names: [&[u8]; 6] =
                [b"./etcd_snapshot.db", b"../etcd_snapshot.db", b"/etcd_snapshot.db", b"manifest.json", b"", b"x/y"];
            let name = names[rng.usize(..6)];
            block[..100].fill(0);
            block[..name.len()].copy_from_slice(name);
        }
        4 => block[345 + rng.usize(..155)] = rng.u8(..),
        _ => block[rng.usize(..BLOCK)] = rng.u8(..),
    }
    if rng.u8(..8) > 0 {
        fix_tar_header_checksum(tar, header_offset);
    }
}

/// Inserts an extension record before a tar entry.
fn insert_extension_record(tar: &mut Vec<u8>, header_offset: usize, rng: &mut Rng) {
    let Some(mut block) = tar.get(header_offset..header_offset + BLOCK).map(<[u8]>::to_vec) else { return };
    let mut body = match rng.u8(..5) {
        0 => b"25 path=etcd_snapshot.db\n".to_vec(),
        1 => format!("{} size={}\n", 11 + rng.u8(..8), pick_extreme_value(rng, 544, &[])).into_bytes(),
        2 => b"30 mtime=1700000000.123456789\n".to_vec(),
        3 => b"22 GNU.sparse.major=1\n".to_vec(),
        _ => b"etcd_snapshot.db\0".to_vec(),
    };
    if rng.u8(..4) == 0 {
        mutate_bytes(&mut body, 256);
    }
    block[156] = b"xgLK"[rng.usize(..4)];
    block[124..136].copy_from_slice(format!("{:011o}\0", body.len()).as_bytes());
    fix_tar_header_checksum(&mut block, 0);
    body.resize(body.len().next_multiple_of(BLOCK), 0);
    tar.splice(header_offset..header_offset, [block, body].concat());
}

/// Mutates the text of the manifest.
fn mutate_manifest(tar: &mut Vec<u8>, rng: &mut Rng) {
    let Some((manifest_offset, size)) = find_manifest_offset_and_size(tar) else { return };
    let mut text = tar[manifest_offset + BLOCK..manifest_offset + BLOCK + size].to_vec();
    match rng.u8(..3) {
        0 if !text.is_empty() => {
            // Replaces a digit with another number.
            let digits: Vec<usize> = (0..text.len()).filter(|at| text[*at].is_ascii_digit()).collect();
            if !digits.is_empty() {
                let digit = digits[rng.usize(..digits.len())];
                let value = pick_extreme_value(rng, 1, &[]).to_string();
                text.splice(digit..=digit, value.into_bytes());
            }
        }
        _ => mutate_bytes(&mut text, size + 64),
    }
    replace_manifest(tar, manifest_offset, size, text);
}

fn find_manifest_offset_and_size(tar: &[u8]) -> Option<(usize, usize)> {
    let header_offset = find_tar_headers(tar).into_iter().find(|offset| tar[*offset..].starts_with(MANIFEST))?;
    let size = read_tar_entry_size(tar, header_offset)?;
    (header_offset + BLOCK + size <= tar.len()).then_some((header_offset, size))
}

/// Returns the size in the tar header at `header_offset`. Returns `None` if it is not an octal number.
fn read_tar_entry_size(tar: &[u8], header_offset: usize) -> Option<usize> {
    let size = std::str::from_utf8(tar.get(header_offset + 124..header_offset + 135)?).ok()?;
    usize::from_str_radix(size, 8).ok()
}

fn replace_manifest(tar: &mut Vec<u8>, header_offset: usize, old_size: usize, mut new_text: Vec<u8>) {
    let len = new_text.len();
    new_text.resize(len.next_multiple_of(BLOCK), 0);
    let end = (header_offset + BLOCK + old_size.next_multiple_of(BLOCK)).min(tar.len());
    tar.splice(header_offset + BLOCK..end, new_text);
    tar[header_offset + 124..header_offset + 136].copy_from_slice(format!("{len:011o}\0").as_bytes());
    fix_tar_header_checksum(tar, header_offset);
}

/// Compresses a tar stream in one of the formats that archives can have.
fn compress(tar: &[u8], rng: &mut Rng) -> Vec<u8> {
    match rng.u8(..8) {
        0 => tar.to_vec(),
        1 => {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            // Writing to memory can't fail.
            let _ = encoder.write_all(tar);
            encoder.finish().unwrap_or_default()
        }
        2 => zstd::encode_all(tar, 1).unwrap_or_default(),
        _ => compress_with_block_hashes(tar, rng).unwrap_or_default(),
    }
}

/// Writes an archive with block hashes and a footer. The table of blocks is sometimes wrong. Returns `None` if the tar
/// has no manifest.
fn compress_with_block_hashes(tar: &[u8], rng: &mut Rng) -> Option<Vec<u8>> {
    let is_gzip = rng.bool();
    let block_size = [512, 4096, 65536, (128 << 10) + 512, 1 << 20][rng.usize(..5)];
    let (manifest, manifest_size) = find_manifest_offset_and_size(tar).filter(|(offset, _)| *offset >= BLOCK)?;
    let mut out = if is_gzip { GZIP_HEADER.to_vec() } else { Vec::new() };
    let (mut offsets, mut hashes) = (vec![out.len() as u64], Vec::new());
    // Each tar entry has a block for its header, and blocks for its content.
    let entries: Vec<usize> = find_tar_headers(tar).into_iter().take_while(|offset| *offset <= manifest).collect();
    let blocks = entries.windows(2).flat_map(|entry| {
        let content = entry[0] + BLOCK;
        std::iter::once(&tar[entry[0]..content]).chain(tar[content..entry[1]].chunks(block_size))
    });
    for raw in blocks {
        out.extend(if is_gzip { compress_deflate_block(raw) } else { zstd::bulk::compress(raw, 1).ok()? });
        offsets.push(out.len() as u64);
        hashes.push(format!("\"{}\"", blake3::hash(raw).to_hex()));
    }
    let section_start = out.len() as u64;
    let snapshot_size = read_tar_entry_size(tar, 0).unwrap_or(manifest - BLOCK);
    let key_revisions = entries.iter().find(|offset| tar[**offset..].starts_with(KEY_REVISIONS));
    let key_revisions_size = key_revisions.and_then(|offset| read_tar_entry_size(tar, *offset)).unwrap_or_default();
    let mut numbers = [snapshot_size as u64, key_revisions_size as u64, block_size as u64];
    match rng.u8(..8) {
        0 => drop(offsets.remove(rng.usize(..offsets.len()))),
        1 => drop(hashes.pop()),
        2 => {
            let index = rng.usize(..offsets.len());
            offsets[index] = pick_extreme_value(rng, offsets[index], &[10, section_start]);
        }
        3 => {
            let index = rng.usize(..3);
            numbers[index] = pick_extreme_value(rng, numbers[index], &[]);
        }
        _ => {}
    }
    let mut tar = tar.to_vec();
    let text = String::from_utf8_lossy(&tar[manifest + BLOCK..][..manifest_size]).into_owned();
    let [snapshot_size, key_revisions_size, size] = numbers;
    let text = format!(
        "{}\"blocks\": {{\"snapshot_size\":{snapshot_size},\"key_revisions_size\":{key_revisions_size},\"size\":{size},\
         \"offsets\":{offsets:?},\"blake3\":[{}]}}\n}}\n",
        &text[..text.find("\"blocks\"").unwrap_or(text.len())],
        hashes.join(",")
    );
    replace_manifest(&mut tar, manifest, manifest_size, text.into_bytes());
    let section = &tar[manifest..];
    if is_gzip {
        let mut last = DeflateEncoder::new(Vec::new(), Compression::fast());
        last.write_all(section).ok()?;
        out.extend(last.finish().ok()?);
        let mut crc = Crc::new();
        crc.update(&tar);
        out.extend([crc.sum().to_le_bytes(), crc.amount().to_le_bytes()].concat());
    } else {
        out.extend(zstd::bulk::compress(section, 1).ok()?);
    }
    let hash = blake3::hash(&out[usize::try_from(section_start).ok()?..]);
    let (start, end) =
        if is_gzip { (&GZIP_FOOTER_START[..], &GZIP_FOOTER_END[..]) } else { (&ZSTD_FOOTER_START[..], &[][..]) };
    out.extend([start, &section_start.to_le_bytes(), hash.as_bytes(), end].concat());
    Some(out)
}

/// Compresses a block that can be decompressed on its own and does not end the stream.
fn compress_deflate_block(raw: &[u8]) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    let _ = encoder.write_all(raw);
    let _ = encoder.flush();
    encoder.get_ref().clone()
}
