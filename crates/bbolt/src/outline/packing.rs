//! Leaves out the zero bytes of a page, which are more than half of an outline.
//!
//! Each group of eight bytes becomes a mask, followed by the bytes that are not zero. A general codec gains nothing on
//! single pages of about a hundred bytes.

/// Appends the packed form of `bytes`, after padding them with zeros to a multiple of eight.
pub(super) fn pack(bytes: &[u8], out: &mut Vec<u8>) {
    for group in bytes.chunks(8) {
        let (mut mask, mut kept) = (0_u8, 0_u64);
        for byte in group.iter().rev() {
            mask = mask << 1 | u8::from(*byte != 0);
            kept = if *byte == 0 { kept } else { kept << 8 | u64::from(*byte) };
        }
        out.push(mask);
        // A copy of fixed length is much faster than one of only the kept bytes.
        out.extend_from_slice(&kept.to_le_bytes());
        out.truncate(out.len() - kept.leading_zeros() as usize / 8);
    }
}

/// Replaces `out` by the bytes that [`pack`] was given, with their padding.
pub(super) fn unpack(packed: &[u8], out: &mut Vec<u8>) {
    out.clear();
    let mut bytes = packed.iter().copied();
    while let Some(mut mask) = bytes.next() {
        let mut group = 0;
        while mask != 0 {
            group |= u64::from(bytes.next().unwrap_or_default()) << (8 * mask.trailing_zeros());
            mask &= mask - 1;
        }
        out.extend_from_slice(&group.to_le_bytes());
    }
}
