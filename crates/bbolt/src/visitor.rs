//! Defines the callbacks that [`check_file`](crate::check_file) calls for buckets, entries and defects.

use std::ops::Range;

use crate::Defect;
use crate::database::EntryRef;

/// Receives all entries and defects that [`check_file`](crate::check_file) finds, in key order.
pub trait DatabaseVisitor {
    /// The type that collects entries on a worker thread.
    type Accumulator: EntryAccumulator;

    /// Called at the start of each top-level bucket. The next entries belong to the bucket `name`.
    fn enter_bucket(&mut self, name: &[u8]);

    /// Called for each entry of the current bucket, even if the key of the entry is out of order.
    fn visit_entry(&mut self, element: EntryRef<'_>);

    /// Called with the bytes of one or more entries of the current bucket, like [`EntryAccumulator::hash_entries`].
    /// `visit_entry` is called for these entries too. Entries with a digest are left out.
    fn hash_entries(&mut self, _keys_and_values: &[u8]) {}

    /// Called for each nested bucket, which is a bucket inside the current bucket. etcd creates no nested buckets.
    /// Their pages are checked, but `visit_entry` is not called for their entries.
    fn visit_nested(&mut self, _element: EntryRef<'_>) {}

    /// Called for each defect. A damaged database may have any number of defects, so an implementation that stores them
    /// must set a limit.
    fn visit_defect(&mut self, defect: Defect);

    /// Called for pages that are neither used nor in the stored freelist, after their defect was reported. Without a
    /// stored freelist, these are all unused pages, which are no defect.
    fn visit_leaked(&mut self, _page_ids: Range<u64>) {}

    /// Returns an empty accumulator, with which a worker thread collects entries of the current bucket. Returns `None`
    /// if worker threads can't read this bucket. Then [`DatabaseVisitor::visit_entry`] is called for every entry.
    /// This is the default.
    fn accumulator(&self) -> Option<Self::Accumulator> {
        None
    }

    /// Adds the entries that a worker thread has collected. In key order, the new entries come after all entries that
    /// the visitor has already received.
    ///
    /// # Errors
    /// Return [`BatchRejectedError`] to receive these entries with [`DatabaseVisitor::visit_entry`] instead.
    fn merge(&mut self, _accumulator: Self::Accumulator) -> Result<(), BatchRejectedError> {
        Err(BatchRejectedError)
    }
}

/// The error of a visitor or an accumulator that can't process several entries together. The visitor then receives each
/// of them with [`DatabaseVisitor::visit_entry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchRejectedError;

/// Collects consecutive entries of a bucket on a worker thread. An accumulator can't depend on earlier entries of the
/// bucket, because another thread may still be reading those.
pub trait EntryAccumulator: Send {
    /// Adds the next entry in key order.
    ///
    /// # Errors
    /// Return [`BatchRejectedError`] if the accumulator can't process the entry. Then the accumulator is discarded,
    /// and the visitor receives all its entries one by one.
    fn add_entry(&mut self, element: EntryRef<'_>) -> Result<(), BatchRejectedError>;

    /// Adds the bytes of one or more entries, for example to a hash. Each entry is its key followed by its value.
    /// Together, all calls pass the bytes of all entries in key order.
    fn hash_entries(&mut self, keys_and_values: &[u8]);
}

/// The accumulator type for visitors that process no entries.
impl EntryAccumulator for () {
    fn add_entry(&mut self, _element: EntryRef<'_>) -> Result<(), BatchRejectedError> {
        Ok(())
    }

    fn hash_entries(&mut self, _keys_and_values: &[u8]) {}
}
