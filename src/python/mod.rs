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
mod bridge;
mod change_log;
mod cluster;
mod compare;
mod discovery;
mod error;
mod export;
mod files;
mod kubernetes;
mod location;
mod logging;
mod put_back;
mod repository;
mod restore;
mod results;
mod rules;
mod snapshot;
mod work;

/// Private module with the Rust core of the package. Use the public functions of `dcos_etcd` instead.
#[pyo3::pymodule(gil_used = false)]
mod _core {
    #[pymodule_export]
    use super::access::{PyIdentities, read_identities};
    #[pymodule_export]
    use super::arrow::PySnapshotTable;
    #[pymodule_export]
    use super::bridge::{PyBridge, PyGate};
    #[pymodule_export]
    use super::change_log::{find_times, list_changes};
    #[pymodule_export]
    use super::cluster::{
        back_up_cluster, diagnose_cluster, record_changes, report_result, request_hash_kv, request_member_list,
        request_peer, request_status,
    };
    #[pymodule_export]
    use super::compare::compare_key_spaces;
    #[pymodule_export]
    use super::discovery::{
        certificate_has_name, check_peer_certificate, decode_text, find_lock_pid, is_signed_by, parse_yaml,
        read_certificates,
    };
    #[pymodule_export]
    use super::export::{export_member, export_snapshot};
    #[pymodule_export]
    use super::files::{
        discard_side, find_lock_holder, find_users, inspect_member_dir, is_mount_point, member_inode, place_member,
        read_small_file, replace_file,
    };
    #[pymodule_export]
    use super::kubernetes::{
        PyDecoder, PyObject, format_kubernetes, kubernetes_form, kubernetes_resources, parse_kubernetes_key,
    };
    #[pymodule_export]
    use super::location::{
        clean_local_path, clean_repository_path, is_object_url, is_repository, locate_source, resolve_path,
    };
    #[pymodule_export]
    use super::logging::{next_log_record, set_log_level};
    #[pymodule_export]
    use super::put_back::{PyPutBackPlan, plan_put_back};
    #[pymodule_export]
    use super::repository::{
        add_drill_result, check_repository, find_backup, list_repository, plan_drill, prune_backups,
    };
    #[pymodule_export]
    use super::restore::restore_snapshot;
    #[pymodule_export]
    use super::rules::{check_json_size, format_age, format_size, kind_of_extension, now_stamp, read_recipients};
    #[pymodule_export]
    use super::snapshot::{
        PyKeyCursor, PySnapshotReader, make_snapshot, open_snapshot, snapshot_status, verify_snapshot,
    };
    #[pymodule_export]
    use super::work::PyStartableTask;

    #[pymodule_export]
    const LATEST: u64 = crate::repository::LATEST;
    #[pymodule_export]
    const USUAL_BUMP: i64 = crate::snapshot::schema::USUAL_BUMP;
    #[pymodule_export]
    const ENCRYPTED_EXTENSION: &str = crate::storage::encryption::EXTENSION;
    #[pymodule_export]
    #[expect(non_upper_case_globals, reason = "Python's name for it")]
    const __version__: &str = env!("CARGO_PKG_VERSION");
}
