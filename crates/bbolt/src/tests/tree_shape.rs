//! Tests the rules for the shape of a tree that bbolt's writer relies on. They are checked with and without threads.

use super::hostile::file;
use super::{TestBuckets, check_with_and_without_threads, defect_codes, element_offset, find_pages_with_flags};
use crate::build_database;
use crate::encode::{NewLeafElement, encode_branch, encode_leaf, finish_page};
use crate::layout::{BRANCH_PAGE_FLAG, LEAF_PAGE_FLAG, PAGE_COUNT, read_u16_at, read_u32_at};

const SIZE: usize = 512;

/// Returns a database with a bucket of four levels. There are unused keys between its keys.
fn sparse_keys() -> Vec<u8> {
    let key = (1..6_000_u32).map(|number| ((number * 16).to_be_bytes().to_vec(), vec![7; 20])).collect();
    build_database(512, &TestBuckets::from([(b"key".to_vec(), key)])).unwrap()
}

#[test]
fn reports_a_branch_key_that_differs_from_the_first_key_below() {
    let good = sparse_keys();
    let (mut trees, mut below) = (0, 0);
    for page in find_pages_with_flags(&good, SIZE, BRANCH_PAGE_FLAG) {
        for index in 0..usize::from(read_u16_at(&good, page * SIZE + PAGE_COUNT).unwrap()).min(3) {
            let at = element_offset(page * SIZE, index);
            let at = at + read_u32_at(&good, at).unwrap() as usize;
            let mut bytes = good.clone();
            bytes[at + 3] -= 1;
            let (seen, _) = check_with_and_without_threads(&bytes).unwrap();
            // The first key of a page is also compared with the key in the branch above.
            let expected =
                if index == 0 { vec!["key-below-branch", "branch-key-mismatch"] } else { vec!["branch-key-mismatch"] };
            if seen.defect_codes() != ["branch-key-mismatch"] {
                assert_eq!(expected, seen.defect_codes(), "key {index} of page {page}");
                below += 1;
            }
            assert_eq!(5_999, seen.buckets[b"key".as_slice()].len());
            trees += 1;
        }
    }
    // There is no key above the first key of the root.
    assert!(trees > 60 && below > 20, "{trees} {below}");
}

#[test]
fn reports_a_first_key_that_is_greater_than_the_key_in_the_branch() {
    let good = sparse_keys();
    let leaf = find_pages_with_flags(&good, SIZE, LEAF_PAGE_FLAG)[40] * SIZE;
    let at = element_offset(leaf, 0);
    let mut bytes = good.clone();
    bytes[at + read_u32_at(&good, at + 4).unwrap() as usize + 3] += 1;

    let (seen, _) = check_with_and_without_threads(&bytes).unwrap();

    assert_eq!(["branch-key-mismatch"].as_slice(), seen.defect_codes());
    assert_eq!(Some((leaf / SIZE) as u64), seen.defects[0].page);
    assert!(seen.defects[0].message.contains("the first key[0] on leaf page needs to be = the key in the ancestor"));
}

/// A tree whose pages are written without the checks of the normal writer.
enum Node {
    Leaf(Vec<u8>),
    Branch(Vec<Self>),
}

impl Node {
    /// Appends the pages of the tree to `bytes`, and returns its first key and its root page.
    fn write(&self, bytes: &mut Vec<u8>, before: u8) -> (Vec<u8>, u64) {
        let (first, image) = match self {
            Self::Leaf(keys) => {
                let keys: Vec<[u8; 1]> = keys.iter().map(|key| [*key]).collect();
                let items: Vec<_> = keys.iter().map(|key| NewLeafElement::from_entry(key, b"value")).collect();
                // An empty leaf gets a key that fits between its neighbours.
                (keys.first().map_or(vec![before + 9, 1], |key| key.to_vec()), encode_leaf(&items).unwrap())
            }
            Self::Branch(nodes) => {
                let mut before = before;
                let children: Vec<_> = nodes
                    .iter()
                    .map(|node| {
                        let written = node.write(bytes, before);
                        before = written.0[0];
                        written
                    })
                    .collect();
                let borrowed: Vec<_> = children.iter().map(|(key, page)| (key.as_slice(), *page)).collect();
                (children[0].0.clone(), encode_branch(&borrowed).unwrap())
            }
        };
        let number = (bytes.len() / SIZE) as u64;
        bytes.extend(finish_page(image, number, SIZE).unwrap());
        (first, number)
    }

    /// Returns the codes of all defects in a database that has this tree as its only bucket.
    fn defect_codes(&self) -> Vec<&'static str> {
        let mut bytes = vec![0; 2 * SIZE];
        let (_, root) = self.write(&mut bytes, 0);
        defect_codes(&file(bytes, root))
    }
}

fn leaf(keys: std::ops::Range<u8>) -> Node {
    Node::Leaf(keys.collect())
}

fn branch<const N: usize>(nodes: [Node; N]) -> Node {
    Node::Branch(nodes.into())
}

/// Returns a branch with two leaves, which have 10 keys from `first`.
fn pair(first: u8) -> Node {
    branch([leaf(first..first + 5), leaf(first + 5..first + 10)])
}

#[test]
fn accepts_trees_that_bbolt_writes_and_an_empty_root() {
    let wide = branch([branch([pair(10), pair(20)]), branch([pair(30), pair(40)])]);
    for tree in [leaf(10..15), leaf(0..0), pair(10), branch([pair(10), pair(20), pair(30)]), wide] {
        assert_eq!([] as [&str; 0], tree.defect_codes().as_slice());
    }
}

#[test]
fn reports_an_empty_leaf_below_a_branch() {
    for tree in [
        branch([leaf(0..0), leaf(10..15)]),
        branch([leaf(10..15), leaf(0..0)]),
        branch([pair(10), branch([leaf(20..25), leaf(0..0)]), pair(30)]),
        branch([pair(10), branch([leaf(0..0), leaf(20..25)])]),
    ] {
        assert_eq!(["page-empty-leaf"].as_slice(), tree.defect_codes());
    }
}

#[test]
fn reports_branches_with_a_single_child() {
    for tree in [
        branch([leaf(10..15)]),
        branch([pair(10)]),
        branch([pair(10), branch([leaf(20..25)])]),
        branch([branch([leaf(10..15)]), pair(20), pair(30)]),
        branch([branch([pair(10), pair(20)]), branch([pair(30)])]),
    ] {
        assert_eq!(["page-single-child"].as_slice(), tree.defect_codes());
    }
}

#[test]
fn reports_leaves_at_different_levels() {
    for tree in [
        branch([leaf(10..15), pair(20)]),
        branch([pair(10), leaf(20..25), pair(30)]),
        branch([branch([leaf(10..15), pair(20)]), branch([pair(30), pair(40)])]),
        branch([pair(10), branch([pair(20), pair(30)])]),
        branch([branch([pair(10), pair(20)]), pair(30)]),
    ] {
        let mut codes = tree.defect_codes();
        codes.dedup();
        assert_eq!(["page-leaf-depth"].as_slice(), codes);
    }
}
