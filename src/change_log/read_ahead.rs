//! Reads the next change files on other threads while the current one is used.

use std::io;
use std::sync::mpsc::sync_channel;
use std::thread::{self, Builder};

use super::{ChangeFileName, ChangeLog, CompressedChangeFile};
use crate::encryption::Identities;
use crate::error::{Error, Result};
use crate::threads::{cancel_flag_of_this_thread, use_cancel_flag_for_this_thread};

/// Number of threads that read files. An object store needs much longer to answer than to send a small file. More
/// threads need more memory.
const READER_THREADS: usize = 2;

impl ChangeLog {
    /// Calls `visit` for each file in the order of `names`. Stops after the first error.
    pub(super) fn read_files_ahead(
        &self,
        names: &[ChangeFileName],
        identities: &Identities,
        visit: &mut dyn FnMut(&ChangeFileName, &CompressedChangeFile) -> Result<()>,
    ) -> Result<()> {
        thread::scope(|scope| {
            let mut readers = Vec::new();
            for (number, first_name) in names.iter().enumerate().take(READER_THREADS) {
                let (sender, contents) = sync_channel(0);
                let cancel_flag = cancel_flag_of_this_thread();
                let read_every_nth_file = move || {
                    use_cancel_flag_for_this_thread(cancel_flag);
                    for name in names.iter().skip(number).step_by(READER_THREADS) {
                        // Sending fails after an error. Then no more files are needed.
                        if sender.send(self.dir.read(&name.to_string())).is_err() {
                            return;
                        }
                    }
                };
                let started = Builder::new().name("dcos-etcd-read".to_owned()).spawn_scoped(scope, read_every_nth_file);
                started.map_err(Error::io("starting a thread to read", &self.path_or_url_of(first_name)))?;
                readers.push(contents);
            }
            for (name, contents) in names.iter().zip((0..).map_while(|number| readers.get(number % READER_THREADS))) {
                let content = contents.recv().map_err(|_| {
                    let error = io::Error::other("the thread that reads the file has ended unexpectedly");
                    Error::io("reading", &self.path_or_url_of(name))(error)
                })?;
                visit(name, &self.decrypt_and_check_file(name, content?, identities)?)?;
            }
            Ok(())
        })
    }
}
