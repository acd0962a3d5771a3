//! Derives a suffix of the cluster token (`--initial-cluster-token`) from the snapshot and the restore options.
//!
//! etcd computes the cluster id from the token, and does not compare the data of its members. With the suffix, members
//! get the same id if they have the same data, and can't form one cluster otherwise. So no option leaves it out.

use aws_lc_rs::digest::{SHA256, digest};

use super::options::{ResetOptions, RestoreOptions, RewriteOptions};
use crate::base::hex::hex;
use crate::repository::Source;
use crate::snapshot::verify::VerifiedSnapshot;

/// Length in bytes of the options digest. The cluster token contains it as 16 hexadecimal digits.
const DIGEST_LEN: usize = 8;

/// Returns the token of the new cluster: the given one, and the suffix. `bump` is what is added to the revision.
pub(super) fn new_token(
    source: &Source,
    options: &RestoreOptions,
    snapshot: &VerifiedSnapshot,
    bump: Option<u64>,
) -> String {
    let (contents, given) = (snapshot.contents(), &options.bootstrap.initial_cluster_token);
    let revision = contents.current_revision();
    let token = format!("{given}{}", token_suffix(&options.rewrite, bump, &snapshot.database_sha256(), revision));
    match source {
        // The SHA-256 is that of the backup. The revision and the CRC of all entries identify the added changes.
        Source::BackupWithChanges(_) => format!("{token}-r{revision}-{:08x}", contents.hash),
        _ => token,
    }
}

/// Returns the suffix of the cluster token: `-SHA256`, or `-SHA256-DIGEST` if `options` change the content of the
/// snapshot.
///
/// Members with different content must not form one cluster, because etcd would not notice that their data differs. So
/// the digest is calculated from all options that change the content. The order of the options doesn't matter. Two
/// options are left out because they don't change the content: `--compact`, and `--revision` if its value is
/// `snapshot_revision`.
fn token_suffix(options: &RewriteOptions, bump: Option<u64>, snapshot_sha256: &str, snapshot_revision: i64) -> String {
    let changes = encode_options(options, bump, snapshot_revision);
    if changes.is_empty() {
        return format!("-{snapshot_sha256}");
    }
    let sha256 = digest(&SHA256, &changes);
    format!("-{snapshot_sha256}-{}", hex(sha256.as_ref().get(..DIGEST_LEN).unwrap_or_default()))
}

/// Encodes the options that change the content of the snapshot. Each option is its name, the number of its values, and
/// each value with its length. The result is empty if no option changes the content.
fn encode_options(options: &RewriteOptions, bump: Option<u64>, snapshot_revision: i64) -> Vec<u8> {
    let RewriteOptions { revision, prefixes, exclude_prefixes, compact: _, removals } = options;
    let ResetOptions { disable_auth, drop_leases, drop_missing_leases } = *removals;
    let revision = revision.filter(|revision| *revision != snapshot_revision).map(i64::to_be_bytes);
    let bump = bump.map(u64::to_be_bytes);
    let mut changes = Vec::new();
    let mut add = |name: &str, values: &[&[u8]]| {
        if !values.is_empty() {
            for part in [&[name.as_bytes(), &(values.len() as u64).to_be_bytes()], values].concat() {
                changes.extend_from_slice(&(part.len() as u64).to_be_bytes());
                changes.extend_from_slice(part);
            }
        }
    };
    let yes: &[&[u8]] = &[&[]];
    let flag = |given: bool| if given { yes } else { &[] };
    add("revision", revision.as_ref().map(<[u8; 8]>::as_slice).as_slice());
    add("prefix", &dedup_prefixes(prefixes));
    add("exclude-prefix", &dedup_prefixes(exclude_prefixes));
    add("drop-leases", flag(drop_leases));
    add("drop-missing-leases", flag(drop_missing_leases));
    add("disable-auth", flag(disable_auth));
    add("bump-revision", bump.as_ref().map(<[u8; 8]>::as_slice).as_slice());
    changes
}

/// Returns the sorted prefixes without redundant ones. For example, `/a/b` is redundant if `/a` is in the list.
fn dedup_prefixes(prefixes: &[Vec<u8>]) -> Vec<&[u8]> {
    let mut least: Vec<&[u8]> = prefixes.iter().map(Vec::as_slice).collect();
    least.sort_unstable();
    least.dedup_by(|next, kept| next.starts_with(kept));
    least
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn token(rewrite: &RewriteOptions) -> String {
        token_suffix(rewrite, None, "abc", 20)
    }

    fn prefixes(listed: &[&str]) -> Vec<Vec<u8>> {
        listed.iter().map(|prefix| prefix.as_bytes().to_vec()).collect()
    }

    #[test]
    fn options_that_keep_the_content_do_not_change_the_token() {
        for plain in [
            RewriteOptions::default(),
            RewriteOptions { compact: true, ..RewriteOptions::default() },
            RewriteOptions { revision: Some(20), ..RewriteOptions::default() },
        ] {
            assert_eq!(token(&plain), "-abc");
        }
    }

    #[test]
    fn each_change_of_the_content_changes_the_token() {
        let removals = |disable_auth, drop_leases| RewriteOptions {
            removals: ResetOptions { disable_auth, drop_leases, drop_missing_leases: false },
            ..RewriteOptions::default()
        };
        let rewrites = [
            RewriteOptions::default(),
            RewriteOptions { revision: Some(19), ..RewriteOptions::default() },
            RewriteOptions { revision: Some(18), ..RewriteOptions::default() },
            RewriteOptions { prefixes: prefixes(&["/a"]), ..RewriteOptions::default() },
            RewriteOptions { prefixes: prefixes(&["/a", "/b"]), ..RewriteOptions::default() },
            RewriteOptions { prefixes: prefixes(&["/a/b"]), ..RewriteOptions::default() },
            RewriteOptions { exclude_prefixes: prefixes(&["/a"]), ..RewriteOptions::default() },
            RewriteOptions {
                exclude_prefixes: prefixes(&["/b"]),
                prefixes: prefixes(&["/a"]),
                ..RewriteOptions::default()
            },
            removals(true, false),
            removals(false, true),
            removals(true, true),
        ];
        let mut tokens: BTreeSet<String> = rewrites.iter().map(token).collect();
        for by in [1, 2] {
            tokens.insert(token_suffix(&RewriteOptions::default(), Some(by), "abc", 20));
        }

        assert_eq!(tokens.len(), rewrites.len() + 2);
        assert!(tokens.iter().filter(|token| *token != "-abc").all(|token| token.len() == "-abc-".len() + 16));
    }

    #[test]
    fn the_token_is_the_same_in_every_release() {
        // The members of a cluster may be restored by different releases.
        let rewrite = RewriteOptions {
            revision: Some(19),
            prefixes: prefixes(&["/b", "/a"]),
            compact: true,
            ..RewriteOptions::default()
        };

        assert_eq!(token(&rewrite), "-abc-e6945f2fe4542d08");
    }

    #[test]
    fn equivalent_options_give_the_same_token() {
        let one = RewriteOptions {
            revision: Some(19),
            prefixes: prefixes(&["/b", "/a"]),
            exclude_prefixes: prefixes(&["/a/x"]),
            ..RewriteOptions::default()
        };
        let other = RewriteOptions {
            prefixes: prefixes(&["/a", "/b", "/a", "/b/c"]),
            exclude_prefixes: prefixes(&["/a/x/y", "/a/x"]),
            compact: true,
            ..one.clone()
        };

        assert_eq!(token(&one), token(&other));
    }
}
