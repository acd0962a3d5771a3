//! Tests with gzip, zstd, GNU tar and Python's `tarfile`, in both directions. A tool that is not installed is skipped.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::super::SnapshotFileFormat;
use super::super::layout::BLOCK_LEN;
use super::*;
use crate::base::skip::skip;
use crate::storage::Location;
use crate::storage::encryption::Identities;

/// Runs a tool. Returns false if it is not installed.
fn run_tool<S: AsRef<OsStr>>(directory: &Path, program: &str, arguments: &[S]) -> bool {
    if !is_installed(program) {
        return false;
    }
    let output = Command::new(program).args(arguments).current_dir(directory).stdin(Stdio::null()).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program}: {errors}");
    assert_eq!("", errors, "{program} has complaints");
    true
}

/// Returns whether a tool is installed. If it is not, the test counts as skipped.
fn is_installed(program: &str) -> bool {
    let output = Command::new(program).arg("--version").output();
    output.inspect_err(|_| skip(&format!("the program {program} is not installed"))).is_ok()
}

struct ToolFixture {
    dir: tempfile::TempDir,
    snapshot: Vec<u8>,
}

impl ToolFixture {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), snapshot: snapshot(2 * BLOCK_LEN + 4096) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write_archives(&self) {
        for (name, codec) in [("a.tar.gz", Codec::Gzip), ("a.tar.zst", Codec::Zstd)] {
            fs::write(self.path(name), archive_with_some_key_revisions(codec, &self.snapshot)).unwrap();
        }
    }

    fn assert_unpacked(&self, name: &str) {
        assert!(self.snapshot == fs::read(self.path(name).join("etcd_snapshot.db")).unwrap());
        let manifest: Manifest =
            serde_json::from_slice(&fs::read(self.path(name).join("manifest.json")).unwrap()).unwrap();
        assert_eq!(example_manifest(), manifest);
    }

    fn assert_extracts(&self, name: &str, codec: Codec, is_tar: bool) {
        let file = SnapshotFile::open(&Location::local(self.path(name)), &Identities::default()).unwrap();
        let (extracted, database) = extract_with_progress(&file, &NoProgress).unwrap();
        assert_eq!((SnapshotFileFormat { codec, is_tar }, None), (extracted.format, extracted.manifest));
        assert_eq!(self.snapshot[self.snapshot.len() - 32..], extracted.trailer.unwrap());
        assert!(self.snapshot[..self.snapshot.len() - 32] == database);
    }
}

#[test]
fn gzip_and_zstd_accept_our_archives() {
    let fixture = ToolFixture::new();
    fixture.write_archives();
    run_tool(fixture.dir.path(), "gzip", &["-t", "a.tar.gz"]);
    run_tool(fixture.dir.path(), "zstd", &["-tq", "a.tar.zst"]);
}

#[test]
fn gnu_tar_extracts_our_archives() {
    let fixture = ToolFixture::new();
    fixture.write_archives();
    for (name, into, option) in [("a.tar.gz", "gzip", "--gzip"), ("a.tar.zst", "zstd", "--zstd")] {
        fs::create_dir(fixture.path(into)).unwrap();
        if is_installed(into) && run_tool(fixture.dir.path(), "tar", &[option, "-C", into, "-xf", name]) {
            fixture.assert_unpacked(into);
        }
    }
}

#[test]
fn python_extracts_our_archives_in_both_modes() {
    let fixture = ToolFixture::new();
    fixture.write_archives();
    for (mode, name) in [("r:gz", "random"), ("r|gz", "stream")] {
        let script =
            "import sys, tarfile\nwith tarfile.open('a.tar.gz', sys.argv[1]) as t:\n    t.extractall(sys.argv[2])\n";
        if run_tool(fixture.dir.path(), "python3", &["-W", "ignore", "-c", script, mode, name]) {
            fixture.assert_unpacked(name);
        }
    }
}

#[test]
fn extracts_python_archives_of_every_format() {
    let fixture = ToolFixture::new();
    fs::write(fixture.path("etcd_snapshot.db"), &fixture.snapshot).unwrap();
    for format in ["USTAR", "GNU", "PAX"] {
        let script = "import sys, tarfile\nformat = getattr(tarfile, sys.argv[1] + '_FORMAT')\n\
                      with tarfile.open('p.tar.gz', 'w:gz', format=format) as t:\n    t.add('etcd_snapshot.db')\n";
        if run_tool(fixture.dir.path(), "python3", &["-c", script, format]) {
            fixture.assert_extracts("p.tar.gz", Codec::Gzip, true);
        }
    }
}

#[test]
fn extracts_gnu_tar_archives_of_every_format() {
    let fixture = ToolFixture::new();
    fs::write(fixture.path("etcd_snapshot.db"), &fixture.snapshot).unwrap();
    for format in ["v7", "oldgnu", "gnu", "ustar", "posix"] {
        for name in ["etcd_snapshot.db", "./etcd_snapshot.db"] {
            for (file, codec) in [("t.tar", Codec::None), ("t.tar.gz", Codec::Gzip)] {
                if run_tool(fixture.dir.path(), "tar", &["--format", format, "-caf", file, name]) {
                    fixture.assert_extracts(file, codec, true);
                }
            }
        }
    }
    if is_installed("zstd") && run_tool(fixture.dir.path(), "tar", &["--zstd", "-cf", "t.tar.zst", "etcd_snapshot.db"])
    {
        fixture.assert_extracts("t.tar.zst", Codec::Zstd, true);
    }
}

#[test]
fn extracts_databases_compressed_with_gzip_and_zstd() {
    let fixture = ToolFixture::new();
    fs::write(fixture.path("snapshot.db"), &fixture.snapshot).unwrap();
    fixture.assert_extracts("snapshot.db", Codec::None, false);
    if run_tool(fixture.dir.path(), "gzip", &["-k", "snapshot.db"]) {
        fixture.assert_extracts("snapshot.db.gz", Codec::Gzip, false);
    }
    for level in ["-1", "-19", "--no-check"] {
        if run_tool(fixture.dir.path(), "zstd", &["-qfk", level, "snapshot.db"]) {
            fixture.assert_extracts("snapshot.db.zst", Codec::Zstd, false);
        }
    }
}
