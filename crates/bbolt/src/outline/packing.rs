//! Leaves out the zero bytes of a page, which are more than half of an outline.
//!
//! Each group of eight bytes becomes a mask, followed by the bytes that are not zero. A general codec gains nothing on
//! single pages of about a hundred bytes.

use std::array;
use std::sync::LazyLock;

/// The distances in bits by which bytes move within a group. Three fixed steps need no branch that depends on the data.
const STEPS: [u32; 3] = [8, 16, 32];

/// How the group with a certain mask is packed.
#[derive(Debug, Clone, Copy, Default)]
struct Layout {
    /// The number of kept bytes. Without a newer instruction set, counting bits takes longer than this look-up.
    len: usize,
    /// The bits of the first `len` bytes.
    kept: u64,
    /// The bytes that move in each of the [`STEPS`]. A byte moves by the number of zeros before it.
    moved: [u64; 3],
}

static LAYOUTS: LazyLock<[Layout; 256]> = LazyLock::new(|| array::from_fn(Layout::new));

impl Layout {
    fn new(mask: usize) -> Self {
        let kept = (0..8).filter(|byte| mask >> byte & 1 == 1);
        let ways = kept.zip(0..).map(|(from, to): (u32, u32)| (8 * from, 8 * (from - to)));
        let moved = STEPS.map(|step| {
            let moving = ways.clone().filter(|(_, distance)| distance & step != 0);
            moving.fold(0, |moved, (from, distance)| moved | 0xff << (from - distance % step))
        });
        Self { len: ways.count(), kept: !u64::MAX.unbounded_shl(8 * mask.count_ones()), moved }
    }

    fn gather(self, group: u64) -> u64 {
        let shift = |bits: u64, moved: u64, step: u32| bits & !moved | (bits & moved) >> step;
        let bits = shift(group, self.moved[0], STEPS[0]);
        let bits = shift(bits, self.moved[1], STEPS[1]);
        shift(bits, self.moved[2], STEPS[2])
    }

    fn scatter(self, packed: u64) -> u64 {
        let shift = |bits: u64, moved: u64, step: u32| bits & !(moved >> step) | bits << step & moved;
        let bits = shift(packed & self.kept, self.moved[2], STEPS[2]);
        let bits = shift(bits, self.moved[1], STEPS[1]);
        shift(bits, self.moved[0], STEPS[0])
    }
}

/// Appends the packed form of `bytes`, after padding them with zeros to a multiple of eight.
pub(super) fn pack(bytes: &[u8], out: &mut Vec<u8>) {
    let (layouts, (groups, rest)) = (&*LAYOUTS, bytes.as_chunks());
    let padded = (!rest.is_empty()).then(|| pad(rest));
    for group in groups.iter().map(|group| u64::from_le_bytes(*group)).chain(padded) {
        let mask = mask_of(group);
        let layout = layouts.get(usize::from(mask)).copied().unwrap_or_default();
        out.push(mask);
        let end = out.len() + layout.len;
        // A copy of fixed length is much faster than one of only the kept bytes.
        out.extend_from_slice(&layout.gather(group).to_le_bytes());
        out.truncate(end);
    }
}

/// Replaces `out` by the bytes that [`pack`] was given, with their padding.
pub(super) fn unpack(mut packed: &[u8], out: &mut Vec<u8>) {
    let layouts = &*LAYOUTS;
    out.clear();
    while let Some((mask, rest)) = packed.split_first() {
        let layout = layouts.get(usize::from(*mask)).copied().unwrap_or_default();
        let ahead = rest.first_chunk().map_or_else(|| pad(rest), |bytes| u64::from_le_bytes(*bytes));
        out.extend_from_slice(&layout.scatter(ahead).to_le_bytes());
        packed = rest.get(layout.len..).unwrap_or_default();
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
