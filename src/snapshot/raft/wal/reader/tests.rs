//! Tests of segments that are truncated while they are read, and of the search for bytes that are not zero.

use std::io::Write;

use super::*;

const LEN: u64 = 8 << 20;

#[test]
fn stops_where_a_server_truncates_the_segment() {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&[16, 0, 0, 0, 0, 0, 0, 0, 1, 2]).unwrap();
    for (is_newest_segment, len) in [(true, 10), (true, 4), (false, 10)] {
        let mut reader = WalReader { is_newest_segment, ..WalReader::default() };
        let mut input: &[u8] = &[16, 0, 0, 0, 0, 0, 0, 0, 1, 2][..len];
        assert_eq!(reader.read_frames(&mut input, &file, LEN).unwrap(), 0);
        let WalSummary { torn_write, defects, .. } = reader.wal;
        assert_eq!((torn_write.is_some(), defects.is_empty()), (is_newest_segment, is_newest_segment));
    }
    assert_eq!(find_nonzero(&file, 10, LEN).unwrap(), None);
}

#[test]
fn does_not_load_the_rest_of_a_segment_to_which_a_server_appends() {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&[16, 0, 0, 0, 0, 0, 0, 0, 1, 2]).unwrap();
    let mut reader = WalReader { is_newest_segment: true, ..WalReader::default() };
    let mut before_the_append: &[u8] = &[0; 8];

    // The file is shorter than `LEN`, so loading the rest would fail.
    assert!(reader.read_frame(&mut before_the_append, &file, 0, LEN).unwrap().is_none());
}

#[test]
fn finds_one_byte_anywhere_in_a_sparse_tail() {
    let file = tempfile::tempfile().unwrap();
    file.set_len(LEN).unwrap();
    assert_eq!(find_nonzero(&file, 0, LEN).unwrap(), None);
    for at in [LEN - 1, 5_000_001, 4_096, 4_095, 8] {
        file.write_all_at(b"x", at).unwrap();
        assert_eq!(find_nonzero(&file, 8, LEN).unwrap(), Some(at));
        assert_eq!(find_nonzero(&file, at, LEN).unwrap(), Some(at));
    }
    assert_eq!(find_nonzero(&file, LEN - 1, LEN).unwrap(), Some(LEN - 1));
    assert_eq!(find_nonzero(&file, LEN, LEN).unwrap(), None);
}

#[test]
fn reads_written_zeros_to_the_end() {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&vec![0; usize::try_from(LEN).unwrap()]).unwrap();
    assert_eq!(find_nonzero(&file, 16, LEN).unwrap(), None);
    file.write_all_at(&[1], LEN - 3).unwrap();
    assert_eq!(find_nonzero(&file, 16, LEN).unwrap(), Some(LEN - 3));
}

#[test]
fn forgets_writes_that_a_later_entry_replaces() {
    // A request with an id and an empty put. The other entries are those of a new leader.
    let put = [0x08, 1, 0x22, 0];
    let mut wal = WalSummary::default();
    let mut add = |index, data: &[u8]| {
        let entry = RaftEntry { entry_type: RaftEntry::NORMAL, term: 1, index, data: data.to_vec() };
        wal.update_writes(&entry, entry.is_write());
        wal.writes_after(0)
    };

    assert_eq!([add(1, &put), add(2, &[]), add(3, &put), add(4, &put), add(5, &put)], [1, 1, 2, 3, 4]);
    assert_eq!([add(4, &[]), add(5, &put), add(2, &put), add(1, &[])], [2, 3, 2, 0]);
}

#[test]
fn finds_the_term_of_an_entry_after_a_later_leader_has_replaced_it() {
    let mut wal = WalSummary::default();
    for (term, index) in [(1, 1), (2, 2), (2, 3), (3, 4), (3, 5), (4, 3)] {
        wal.update_runs(&RaftEntry { entry_type: RaftEntry::NORMAL, term, index, data: Vec::new() }, false);
        wal.last_index = index;
    }

    assert_eq!([0, 1, 2, 3, 4].map(|index| wal.term_at(index)), [None, Some(1), Some(2), Some(4), None]);
}
