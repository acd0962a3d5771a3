//! Test data: a cluster whose WAL and `.snap` file were also written by the real etcdutl, for comparison.

use super::{BootstrapConfig, InitialMembership, derive_membership};

/// Returns the bootstrap configuration of a test member. The cluster token is always `tok`.
pub(crate) fn create_test_config(name: &str, initial_cluster: &str, advertised_urls: &str) -> BootstrapConfig {
    BootstrapConfig {
        name: name.to_owned(),
        initial_cluster: initial_cluster.to_owned(),
        initial_advertise_peer_urls: advertised_urls.to_owned(),
        initial_cluster_token: "tok".to_owned(),
    }
}

/// Returns the bootstrap configuration of a test cluster whose only member is m1.
pub(crate) fn create_single_member_config() -> BootstrapConfig {
    create_test_config("m1", "m1=http://127.0.0.1:42700", "http://127.0.0.1:42700")
}

/// Returns a test cluster with the members m1, m2 and m3 on the ports 42901 to 42903. m1 is the restored member.
pub(crate) fn create_three_member_cluster() -> InitialMembership {
    let cluster = "m1=http://127.0.0.1:42901,m2=http://127.0.0.1:42902,m3=http://127.0.0.1:42903";
    derive_membership(&create_test_config("m1", cluster, "http://127.0.0.1:42901")).unwrap()
}
