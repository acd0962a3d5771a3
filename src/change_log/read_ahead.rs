//! Reads the next change file on another thread while the current one is used.

use std::sync::mpsc::sync_channel;
use std::thread::{self, Builder};

use super::{ChangeFileName, ChangeLog, CompressedChangeFile};
use crate::encryption::Identities;
use crate::error::{Error, Result};
use crate::threads::{cancel_flag_of_this_thread, use_cancel_flag_for_this_thread};

impl ChangeLog {
    /// Calls `visit` for each file in the order of `names`. Stops after the first error.
    pub(super) fn read_files_ahead(
        &self,
        names: &[ChangeFileName],
        identities: &Identities,
        visit: &mut dyn FnMut(&ChangeFileName, &CompressedChangeFile) -> Result<()>,
    ) -> Result<()> {
        let Some(first_name) = names.first() else { return Ok(()) };
        thread::scope(|scope| {
            let (sender, files) = sync_channel(0);
            let cancel_flag = cancel_flag_of_this_thread();
            let read_files = move || {
                use_cancel_flag_for_this_thread(cancel_flag);
                // Sending fails after an error of `visit`. Then no more files are needed.
                let _ = names.iter().try_for_each(|name| sender.send(self.read_file(name, identities)).map_err(drop));
            };
            let started = Builder::new().name("dcos-etcd-read".to_owned()).spawn_scoped(scope, read_files);
            started.map_err(Error::io("starting a thread to read", &self.path_or_url_of(first_name)))?;
            names.iter().zip(files).try_for_each(|(name, file)| visit(name, &file?))
        })
    }
}
