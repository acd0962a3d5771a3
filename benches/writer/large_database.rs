//! Writes a database of any size in the format of an etcd snapshot: `large_database FILE KEYS`.
//!
//! Each key takes about 2400 bytes. The benchmarks use this program because it would take an hour to fill a server with
//! 8 GiB.

use std::error::Error;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};

use bbolt::NewDatabaseWriter;
use dcos_etcd::snapshot::schema::proto::{append_bytes, append_uint};
use dcos_etcd::snapshot::schema::{Revision, buckets};
use sha2::{Digest, Sha256};

/// Range of value sizes. The values are JSON documents of 0.2 to 3 KiB, like those in `fill.py`.
const VALUE_LEN: std::ops::Range<u64> = 200..3500;

const WORDS: [&str; 16] = [
    "agent",
    "capacity",
    "checkpoint",
    "container",
    "deployment",
    "endpoint",
    "executor",
    "framework",
    "health",
    "instances",
    "labels",
    "network",
    "reserved",
    "scheduler",
    "task",
    "volume",
];

/// A random number generator with a fixed seed: Vigna's `splitmix64`.
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    fn random_word(&mut self) -> &'static str {
        WORDS.get(usize::from(self.next().to_le_bytes()[0] & 15)).copied().unwrap_or_default()
    }

    fn push_random_hex(&mut self, out: &mut Vec<u8>, number_count: usize) {
        for _ in 0..number_count {
            let mut number = self.next();
            for _ in 0..16 {
                out.push(b"0123456789abcdef".get((number & 15) as usize).copied().unwrap_or_default());
                number >>= 4;
            }
        }
    }

    fn write_random_json(&mut self, key_number: u64, out: &mut Vec<u8>) {
        let wanted = VALUE_LEN.start + self.next() % (VALUE_LEN.end - VALUE_LEN.start);
        out.clear();
        out.extend(b"{\"id\":\"");
        self.push_random_hex(out, 2);
        out.extend(format!("\",\"version\":{key_number}").bytes());
        while (out.len() as u64) < wanted {
            let [name, first] = [self.random_word(), self.random_word()];
            out.extend(
                [",\"", name, "\":{\"", first, "\":\"", self.random_word(), "\",\"digest\":\""].concat().bytes(),
            );
            self.push_random_hex(out, 6);
            out.extend(b"\"}");
        }
        out.push(b'}');
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [path, keys] = arguments.as_slice() else { return Err("usage: large_database FILE KEYS".into()) };
    let file = File::options().read(true).write(true).create_new(true).open(path)?;
    let mut file = write_database(file, keys.parse()?)?;
    let mut hash = Sha256::new();
    let mut block = vec![0; 1 << 20];
    file.seek(SeekFrom::Start(0))?;
    loop {
        let read = file.read(&mut block)?;
        if read == 0 {
            break;
        }
        hash.update(block.get(..read).unwrap_or_default());
    }
    file.write_all(&hash.finalize())?;
    Ok(())
}

/// Writes all buckets of an etcd 3.5 database. Each key has one version, and every revision writes one key.
fn write_database(file: File, key_count: u64) -> Result<File, Box<dyn Error>> {
    let mut database = NewDatabaseWriter::new(file, 4096);
    for name in [buckets::ALARM, buckets::AUTH, buckets::AUTH_ROLES, buckets::AUTH_USERS] {
        database.begin_bucket(name, 0)?;
    }
    database.begin_bucket(buckets::CLUSTER, 0)?;
    database.write_entry(buckets::CLUSTER_VERSION, b"3.5.0")?;
    database.begin_bucket(buckets::KEY, 0)?;
    let mut random = SplitMix64(1);
    let (mut value, mut message) = (Vec::new(), Vec::new());
    for number in 0..key_count {
        // An empty etcd has revision 1, so the first put creates revision 2.
        let revision = number + 2;
        random.write_random_json(number, &mut value);
        message.clear();
        append_bytes(&mut message, 1, format!("/dcos/state/{number:09}").as_bytes());
        append_uint(&mut message, 2, revision);
        append_uint(&mut message, 3, revision);
        append_uint(&mut message, 4, 1);
        append_bytes(&mut message, 5, &value);
        database.write_entry(&Revision { main: i64::try_from(revision)?, sub: 0 }.to_bytes(), &message)?;
    }
    for name in [buckets::LEASE, buckets::MEMBERS, buckets::MEMBERS_REMOVED] {
        database.begin_bucket(name, 0)?;
    }
    database.begin_bucket(buckets::META, 0)?;
    database.write_entry(buckets::META_CONSISTENT_INDEX, &(key_count + 4).to_be_bytes())?;
    database.write_entry(buckets::META_TERM, &2_u64.to_be_bytes())?;
    Ok(database.finish(0)?.0)
}
