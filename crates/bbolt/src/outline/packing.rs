//! Leaves out the zero bytes of a page, which are more than half of an outline.
//!
//! Each group of eight bytes becomes a mask, followed by the bytes that are not zero. A general codec gains nothing on
//! single pages of about a hundred bytes.

use std::array;
use std::sync::LazyLock;

/// The distances in bits by which bytes move within a group. Three fixed steps need no branch that depends on the data.
const STEPS: [u32; 3] = [8, 16, 32];

/// Appends the packed form of `bytes`, after padding them with zeros to a multiple of eight.
pub(super) fn pack(bytes: &[u8], out: &mut Vec<u8>) {
    let (groups, rest) = bytes.as_chunks();
    let padded = (!rest.is_empty()).then(|| pad(rest));
    for group in groups.iter().map(|group| u64::from_le_bytes(*group)).chain(padded) {
        let mask = mask_of(group);
        let kept =
            STEPS.iter().zip(moves(mask)).fold(group, |bits, (step, moved)| bits & !moved | (bits & moved) >> step);
        out.push(mask);
        // A copy of fixed length is much faster than one of only the kept bytes.
        out.extend_from_slice(&kept.to_le_bytes());
        out.truncate(out.len() - kept.leading_zeros() as usize / 8);
    }
}

/// Replaces `out` by the bytes that [`pack`] was given, with their padding.
pub(super) fn unpack(mut packed: &[u8], out: &mut Vec<u8>) {
    out.clear();
    while let Some((mask, rest)) = packed.split_first() {
        let ahead = rest.first_chunk().map_or_else(|| pad(rest), |bytes| u64::from_le_bytes(*bytes));
        let kept = ahead & u64::MAX.unbounded_shr(8 * mask.count_zeros());
        let steps = STEPS.iter().zip(moves(*mask));
        let group = steps.rfold(kept, |bits, (step, moved)| bits & !(moved >> step) | bits << step & moved);
        out.extend_from_slice(&group.to_le_bytes());
        packed = rest.get(mask.count_ones() as usize..).unwrap_or_default();
    }
}

fn pad(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |group, byte| group << 8 | u64::from(*byte))
}

/// Returns a bit for each byte that is not zero.
fn mask_of(group: u64) -> u8 {
    const LOW_BITS: u64 = 0x7f7f_7f7f_7f7f_7f7f;
    let high_bits = (((group & LOW_BITS) + LOW_BITS) | group) & !LOW_BITS;
    // The product has the high bits of all eight bytes in its highest byte.
    let [mask, ..] = high_bits.wrapping_mul(0x0002_0408_1020_4081).to_be_bytes();
    mask
}

/// Returns the bytes that move in each of the [`STEPS`]. A byte moves by the number of zeros before it.
fn moves(mask: u8) -> [u64; 3] {
    static MOVES: LazyLock<[[u64; 3]; 256]> = LazyLock::new(|| {
        array::from_fn(|mask| {
            let kept = (0..8).filter(|byte| mask >> byte & 1 == 1);
            let ways = kept.zip(0..).map(|(from, to): (u32, u32)| (8 * from, 8 * (from - to)));
            STEPS.map(|step| {
                let moving = ways.clone().filter(|(_, distance)| distance & step != 0);
                moving.fold(0, |moved, (from, distance)| moved | 0xff << (from - distance % step))
            })
        })
    });
    MOVES.get(usize::from(mask)).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_of_zeros_comes_back() {
        let group =
            |mask: u8| (0..8).zip([1, 0x80, 0x7f, 0xff, 2, 3, 4, 5]).map(move |(bit, byte)| byte * (mask >> bit & 1));
        let bytes: Vec<u8> = (0..=255).flat_map(group).chain([9, 0, 8]).collect();
        let (mut packed, mut unpacked) = (Vec::new(), Vec::new());

        pack(&bytes, &mut packed);
        unpack(&packed, &mut unpacked);

        assert_eq!(packed.len(), 256 * 5 + 3);
        assert_eq!(unpacked, [&bytes[..], &[0; 5]].concat());
    }
}
