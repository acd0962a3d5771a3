//! The Python extension module `dcos_etcd._core`. No module outside of this folder uses PyO3.
//!
//! Most functions convert their arguments and return a [`PyStartableTask`](work::PyStartableTask) object. Python starts
//! this task and handles its events. The task runs without the GIL. Its result is converted to a `dict` with the fields
//! of a class in `dcos_etcd.models`, and an [`Error`](crate::Error) becomes an exception from `dcos_etcd.exceptions`.
//! The code that reads snapshots and sends requests to clusters is not in this folder.
//!
//! Only Python classes have names that begin with `Py`. The types whose names end with `FromPython` are arguments.

#![expect(clippy::needless_pass_by_value, reason = "pyo3 hands arguments over by value")]

mod access;
mod arrow;
mod backup;
mod bridge;
mod compare;
mod copy;
mod defrag;
mod diagnose;
mod discovery;
mod download;
mod drill;
mod error;
mod files;
mod included;
mod json_lines;
mod kubernetes;
mod location;
mod log;
mod logging;
mod ping;
mod problems;
mod put_back;
mod read;
mod record;
mod recover;
mod replace;
mod repository;
mod restore;
mod results;
mod revert;
mod rules;
mod verify;
mod work;

/// Private module with the Rust core of the package. Use the public functions of `dcos_etcd` instead.
#[pyo3::pymodule(gil_used = false)]
mod _core {
    #[pymodule_export]
    use super::access::{PyIdentities, read_identities};
    #[pymodule_export]
    use super::arrow::PySnapshotTable;
    #[pymodule_export]
    use super::backup::{back_up_cluster, check_backup_settings};
    #[pymodule_export]
    use super::bridge::{PyBridge, PyGate};
    #[pymodule_export]
    use super::compare::compare_key_spaces;
    #[pymodule_export]
    use super::copy::copy_repository;
    #[pymodule_export]
    use super::defrag::{PyMemberLinks, find_largest_prefixes, find_saved_revision, measure_live_keys};
    #[pymodule_export]
    use super::diagnose::{
        diagnose_cluster, request_hash_kv, request_key_count, request_member_list, request_peer, request_status,
    };
    #[pymodule_export]
    use super::discovery::{
        certificate_has_name, check_peer_certificate, decode_text, find_lock_pid, is_signed_by, parse_yaml,
        read_certificates, read_expiries, read_stored_members,
    };
    #[pymodule_export]
    use super::download::download;
    #[pymodule_export]
    use super::drill::{
        add_drill_result, check_drill_source, find_backup, mark_corrupt, open_drill_source, plan_drill,
    };
    #[pymodule_export]
    use super::files::{
        discard_side, find_lock_holder, find_nearby, find_unmounted, find_users, hash_file, inspect_member_dir,
        is_mount_point, member_inode, open_stopped, place_member, read_small_file, replace_file,
    };
    #[pymodule_export]
    use super::included::{list_included, read_included};
    #[pymodule_export]
    use super::json_lines::{PyDifferences, is_kubernetes_value, write_entries, write_sizes};
    #[pymodule_export]
    use super::kubernetes::{
        PyDecoder, PyObject, find_kubernetes_roots, format_kubernetes, kubernetes_form, kubernetes_resources,
        list_kept_fields, parse_kubernetes_key, revision_before_deletion,
    };
    #[pymodule_export]
    use super::location::{
        PyStore, PyVisit, check_quotes, clean_local_path, clean_repository_path, is_bare_url, is_object_url,
        is_repository, locate_source, locate_url, resolve_path,
    };
    #[pymodule_export]
    use super::log::{find_times, list_changes};
    #[pymodule_export]
    use super::logging::{next_log_record, set_log_level};
    #[pymodule_export]
    use super::ping::report_result;
    #[pymodule_export]
    use super::problems::{check_risks, find_risks, problem_table, raise_revision, read_traces};
    #[pymodule_export]
    use super::put_back::{PyPutBackPlan, plan_put_back};
    #[pymodule_export]
    use super::read::{PyKeyCursor, PySnapshotReader, make_snapshot, open_earlier, open_snapshot};
    #[pymodule_export]
    use super::record::record_changes;
    #[pymodule_export]
    use super::recover::{PyArrival, PyChosenData, export_member, export_snapshot};
    #[pymodule_export]
    use super::replace::{add_learner, promote_member, remove_member, stage_join};
    #[pymodule_export]
    use super::repository::{
        accept_dangers, add_receipts, check_repositories, check_repository, confirm_backup, list_backup_times,
        list_repository, parse_history, probe_repository, prune_backups, read_events, set_pin,
    };
    #[pymodule_export]
    use super::restore::{export_file, restore_snapshot};
    #[pymodule_export]
    use super::revert::{PySpan, find_span, find_state, is_recorded, list_logins};
    #[pymodule_export]
    use super::rules::{
        can_defragment, check_json_size, default_quota, format_age, format_size, kind_of_extension, name_arguments,
        names_arguments, now_stamp, read_recipients, reuses_defrag_file, set_env_files, shell_word,
    };
    #[pymodule_export]
    use super::verify::{snapshot_status, verify_backups, verify_snapshot};
    #[pymodule_export]
    use super::work::PyStartableTask;

    #[pymodule_init]
    #[expect(clippy::unnecessary_wraps, reason = "pyo3 needs this signature")]
    fn init(_module: &pyo3::Bound<'_, pyo3::types::PyModule>) -> pyo3::PyResult<()> {
        crate::base::option::name_arguments(true);
        Ok(())
    }

    #[pymodule_export]
    const LATEST: u64 = crate::repository::LATEST;
    #[pymodule_export]
    const MANAGER: &str = crate::commands::log::MANAGER;
    #[pymodule_export]
    const CONTROLLERS: [&str; 6] = crate::kubernetes::CONTROLLERS;
    #[pymodule_export]
    const OWN_TAINTS: [&str; 2] = crate::kubernetes::OWN_TAINTS;
    #[pymodule_export]
    const ENCRYPTED_EXTENSION: &str = crate::storage::encryption::EXTENSION;
    #[pymodule_export]
    const IS_DEV_BUILD: bool = cfg!(debug_assertions);
    #[pymodule_export]
    #[expect(non_upper_case_globals, reason = "Python's name for it")]
    const __version__: &str = env!("CARGO_PKG_VERSION");
}
