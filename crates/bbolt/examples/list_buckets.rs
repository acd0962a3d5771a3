//! Checks a bbolt file, and prints its buckets with their numbers of entries.
//!
//! ```sh
//! cargo run --release -p bbolt --example list_buckets -- /var/lib/containerd/io.containerd.metadata.v1.bolt/meta.db
//! ```

use std::env;
use std::error::Error;
use std::fs::File;
use std::io::{self, Write};
use std::ops::ControlFlow;

use bbolt::{BatchRejectedError, Bucket, Database, DatabaseVisitor, Defect, EntryRef, FileSource, check_file};

/// Collects the defects of a database.
#[derive(Default)]
struct DefectCollector(Vec<Defect>);

impl DatabaseVisitor for DefectCollector {
    type Accumulator = ();

    fn enter_bucket(&mut self, _name: &[u8]) {}

    fn visit_entry(&mut self, _element: EntryRef<'_>) {}

    fn visit_defect(&mut self, defect: Defect) {
        self.0.push(defect);
    }

    /// Threads may read every bucket, because no entries are collected.
    fn accumulator(&self) -> Option<Self::Accumulator> {
        Some(())
    }

    /// Ignores the entries, because only defects are collected.
    fn merge(&mut self, _no_entries: ()) -> Result<(), BatchRejectedError> {
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let path = env::args_os().nth(1).ok_or("usage: list_buckets FILE")?;
    let file = File::open(path)?;
    let len = file.metadata()?.len();
    let database = Database::open(FileSource::new(file, len)).map_err(|error| error.to_string())?;
    let mut defects = DefectCollector::default();
    let pages = check_file(&database, &mut defects, &|_, _| true)?;
    if !defects.0.is_empty() {
        return Err(join_defects_as_lines(&defects.0).into());
    }
    let mut out = io::stdout().lock();
    writeln!(out, "{} pages of {} bytes, {} free", pages.pages, database.page_size(), pages.pages_free)?;
    print_buckets_with_entry_counts(&mut out, &database, database.buckets()?, 0)
}

fn join_defects_as_lines(defects: &[Defect]) -> String {
    defects.iter().map(Defect::to_string).collect::<Vec<_>>().join("\n")
}

/// Prints the buckets with their numbers of entries, and the buckets inside them with a deeper indentation.
fn print_buckets_with_entry_counts(
    out: &mut dyn Write,
    database: &Database<FileSource>,
    buckets: Vec<Bucket>,
    depth: usize,
) -> Result<(), Box<dyn Error>> {
    for bucket in buckets {
        let mut entries = 0_u64;
        database.for_each_entry(&bucket, &mut |_| {
            entries += 1;
            ControlFlow::Continue(())
        })?;
        writeln!(out, "{}{}: {entries} entries", "  ".repeat(depth), String::from_utf8_lossy(bucket.name()))?;
        print_buckets_with_entry_counts(out, database, database.nested_buckets(&bucket)?, depth + 1)?;
    }
    Ok(())
}
