//! Extreme values and byte mutations for the fuzz targets.

use fastrand::Rng;
use libfuzzer_sys::fuzzer_mutate;

/// Returns a random extreme value for a number field: 0, 1, the limit of an integer type, a neighbour of
/// `current_value`, or one of `other_values`.
pub fn pick_extreme_value(rng: &mut Rng, current_value: u64, other_values: &[u64]) -> u64 {
    const LIMITS: [u64; 14] = [
        0,
        1,
        2,
        0x7f,
        0xff,
        0x7fff,
        0xfffe,
        0xffff,
        0x7fff_ffff,
        0x8000_0000,
        0xffff_ffff,
        i64::MAX as u64,
        1 << 63,
        u64::MAX,
    ];
    match rng.u8(..6) {
        0 | 1 => LIMITS[rng.usize(..LIMITS.len())],
        2 => current_value.wrapping_add(1),
        3 => current_value.wrapping_sub(1),
        4 if !other_values.is_empty() => other_values[rng.usize(..other_values.len())],
        _ => current_value ^ (1 << rng.u32(..64)),
    }
}

/// Mutates bytes with libFuzzer, which prefers values that the tested code compares with.
pub fn mutate_bytes(bytes: &mut Vec<u8>, max_len: usize) {
    let len = bytes.len();
    bytes.resize(max_len.max(len).max(1), 0);
    let max = bytes.len();
    let len = fuzzer_mutate(bytes, len, max);
    bytes.truncate(len);
}

/// Writes the low `width` bytes of `value` at `offset` in little-endian order.
pub fn write_number(bytes: &mut [u8], offset: usize, width: usize, value: u64) {
    if let Some(place) = bytes.get_mut(offset..offset + width) {
        place.copy_from_slice(&value.to_le_bytes()[..width]);
    }
}

/// Reads a little-endian number of `width` bytes at `offset`. Returns 0 if the offset is outside of `bytes`.
pub fn read_number(bytes: &[u8], offset: usize, width: usize) -> u64 {
    let mut value = [0; 8];
    if let Some(found) = bytes.get(offset..offset + width) {
        value[..width].copy_from_slice(found);
    }
    u64::from_le_bytes(value)
}
