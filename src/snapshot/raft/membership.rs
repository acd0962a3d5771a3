//! Computes the cluster id and the member ids of a new cluster, with the same results as etcd.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::base::error::{Error, Result};
use crate::base::option::{INITIAL_ADVERTISE_PEER_URLS, INITIAL_CLUSTER, NAME};
use crate::snapshot::schema::StoredMember;

/// Configuration of the new cluster. The fields match the flags of `etcdutl snapshot restore`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapConfig {
    /// Name of the restored member.
    pub name: String,
    /// Comma-separated `name=url` pairs of all members.
    pub initial_cluster: String,
    /// Comma-separated peer URLs of the restored member.
    pub initial_advertise_peer_urls: String,
    /// Token from which the cluster id and the member ids are computed. Two clusters with the same URLs get different
    /// ids if their tokens differ.
    pub initial_cluster_token: String,
}

impl BootstrapConfig {
    /// Returns the peer URLs of the member `name` in `initial_cluster`, which are the default of
    /// `initial_advertise_peer_urls`.
    ///
    /// # Errors
    /// [`Error::Bootstrap`] if `initial_cluster` is invalid, or has no such member.
    pub fn listed_urls(name: &str, initial_cluster: &str) -> Result<String> {
        let urls =
            parse_initial_cluster(initial_cluster).and_then(|cluster| Ok(find_member(&cluster, name)?.join(",")));
        urls.map_err(|message| Error::Bootstrap { message })
    }
}

/// All members of the new cluster, with the cluster id and the id of the restored member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMembership {
    /// Cluster id: the first eight bytes of the SHA-1 of the member ids.
    pub cluster_id: u64,
    /// Id of the restored member.
    pub local_id: u64,
    /// All members, sorted by id. A member id is the first eight bytes of the SHA-1 of the peer URLs and the cluster
    /// token.
    pub members: Vec<StoredMember>,
}

impl InitialMembership {
    /// Returns the ids of all members in ascending order. They are the voters of the new cluster.
    pub fn member_ids(&self) -> Vec<u64> {
        self.members.iter().map(|member| member.id).collect()
    }

    /// Returns the last raft index in the log of a restored member. The log has one entry for each member.
    pub fn last_index(&self) -> u64 {
        self.members.len() as u64
    }
}

/// Checks the configuration of a new cluster, and computes the cluster id and the member ids.
///
/// # Errors
/// [`Error::Bootstrap`] if the configuration is invalid, with a message like that of etcd.
pub fn derive_membership(config: &BootstrapConfig) -> Result<InitialMembership> {
    let invalid = |message| Error::Bootstrap { message };
    let advertised_urls = normalize_urls(config.initial_advertise_peer_urls.split(',').collect()).map_err(invalid)?;
    let cluster = parse_initial_cluster(&config.initial_cluster).map_err(invalid)?;
    let urls = find_member(&cluster, &config.name).map_err(invalid)?;
    let is_equal = urls.len() == advertised_urls.len()
        && urls.iter().zip(&advertised_urls).all(|(listed, advertised)| may_be_same_url(listed, advertised));
    if !is_equal {
        return Err(invalid(format!(
            "{INITIAL_ADVERTISE_PEER_URLS}={} differs from the URLs of {} in {INITIAL_CLUSTER}, which are {}",
            advertised_urls.join(","),
            config.name,
            urls.join(",")
        )));
    }
    let mut all_urls: Vec<&String> = cluster.values().flatten().collect();
    all_urls.sort_unstable();
    if all_urls.windows(2).any(|pair| pair.first() == pair.last()) {
        return Err(invalid(format!("initial cluster {} has duplicate url", config.initial_cluster)));
    }
    Ok(compute_ids(cluster, config))
}

/// Returns the peer URLs of the member `name`.
fn find_member<'a>(cluster: &'a BTreeMap<&str, Vec<String>>, name: &str) -> std::result::Result<&'a [String], String> {
    cluster.get(name).map(Vec::as_slice).ok_or_else(|| {
        let names = cluster.keys().copied().collect::<Vec<_>>().join(", ");
        format!("{NAME} {name} is not in {INITIAL_CLUSTER}: use {names}")
    })
}

/// Computes the member ids and the cluster id like etcd's `NewClusterFromURLsMap`.
fn compute_ids(urls_by_name: BTreeMap<&str, Vec<String>>, config: &BootstrapConfig) -> InitialMembership {
    let derive_id = |input: &[u8]| {
        let sha1 = digest(&SHA1_FOR_LEGACY_USE_ONLY, input);
        sha1.as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
    };
    let mut membership = InitialMembership { cluster_id: 0, local_id: 0, members: Vec::new() };
    for (name, peer_urls) in urls_by_name {
        let id = derive_id((peer_urls.concat() + &config.initial_cluster_token).as_bytes());
        if name == config.name {
            membership.local_id = id;
        }
        membership.members.push(StoredMember { id, name: name.to_owned(), peer_urls, ..StoredMember::default() });
    }
    membership.members.sort_unstable_by_key(|member| member.id);
    let ids: Vec<u8> = membership.members.iter().flat_map(|member| member.id.to_be_bytes()).collect();
    membership.cluster_id = derive_id(&ids);
    membership
}

/// Parses the comma-separated `name=url` pairs of `--initial-cluster`. Returns the sorted peer URLs of each member
/// name.
fn parse_initial_cluster(name_url_pairs: &str) -> std::result::Result<BTreeMap<&str, Vec<String>>, String> {
    let mut urls_by_name: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for pair in name_url_pairs.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let Some((name, url)) = pair.split_once('=') else {
            return Err(format!("{INITIAL_CLUSTER}: {pair:?} must have the form NAME=URL"));
        };
        urls_by_name.entry(name).or_default().push(url);
    }
    urls_by_name.into_iter().map(|(name, urls)| Ok((name, normalize_urls(urls)?))).collect()
}

/// Checks peer URLs, and returns them as etcd prints them, sorted as text.
fn normalize_urls(urls: Vec<&str>) -> std::result::Result<Vec<String>, String> {
    let mut parsed =
        urls.into_iter().map(|url| normalize_url(url.trim())).collect::<std::result::Result<Vec<_>, _>>()?;
    parsed.sort_unstable();
    Ok(parsed)
}

/// Checks a peer URL, and returns it as etcd prints it. etcd computes the member id from the printed URL.
///
/// URLs with a user, a query or percent escapes are rejected. etcd accepts them, but prints some of them differently.
fn normalize_url(url: &str) -> std::result::Result<String, String> {
    let (scheme, address) = url.split_once("://").unwrap_or(("", url));
    let scheme = scheme.to_ascii_lowercase();
    match scheme.as_str() {
        "http" | "https" => {
            let (host_and_port, path) = address.split_at(address.find('/').unwrap_or(address.len()));
            if split_port(host_and_port).is_none() {
                return Err(format!("peer URL {url:?} does not have the form {scheme}://HOST:PORT"));
            }
            if !path.is_empty() {
                return Err(format!("peer URL {url:?} has a path: use {scheme}://{host_and_port}"));
            }
        }
        "unix" | "unixs" if address.bytes().all(|byte| is_unreserved(byte) || b"/:".contains(&byte)) => {}
        "unix" | "unixs" => return Err(format!("peer URL {url:?} has a special character")),
        "" => return Err(format!("peer URL {url:?} has no scheme: use http://{url} or https://{url}")),
        _ => return Err(format!("peer URL {url:?} does not begin with http:// or https://")),
    }
    Ok(format!("{scheme}://{address}"))
}

/// Checks and splits `host:port`. Returns `None` if the host or the port is invalid. An IPv6 address must be in
/// brackets.
fn split_port(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    let is_valid_host = match host.strip_prefix('[') {
        Some(rest) => {
            // In a URL, `%25` separates an IPv6 address from its network interface: `[fe80::1%25eth0]`.
            let literal = rest.strip_suffix(']')?;
            let (address, zone) = literal.split_once("%25").unwrap_or((literal, ""));
            address.parse::<Ipv6Addr>().is_ok() && zone.bytes().all(is_unreserved)
        }
        None => host.bytes().all(is_unreserved),
    };
    (is_valid_host && port.bytes().all(|byte| byte.is_ascii_digit())).then_some((host, port))
}

/// Returns whether a character never needs a percent escape in a URL ("unreserved" in RFC 3986).
fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

/// Returns whether two peer URLs are equal, or differ only because one has a host name and the other an IP address.
///
/// `etcdutl` asks DNS whether both are the same host, and fails if DNS is down. This function sends no DNS request, so
/// every host name matches every IP address. A wrong match can't change the member ids, because they are computed only
/// from the URLs in `--initial-cluster`.
fn may_be_same_url(peer_url_a: &str, peer_url_b: &str) -> bool {
    let is_host_name = |url: &str| {
        let host = url.split_once("://").and_then(|(_, address)| split_port(address)).map(|(host, _)| host);
        host.is_some_and(|host| host != "localhost" && !host.starts_with('[') && host.parse::<IpAddr>().is_err())
    };
    let scheme_and_port = |url: &str| Some((url.split_once(':')?.0.to_owned(), url.rsplit_once(':')?.1.to_owned()));
    let (a, b) = (peer_url_a, peer_url_b);
    a == b || is_host_name(a) != is_host_name(b) && scheme_and_port(a) == scheme_and_port(b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::raft::fixture::{
        create_single_member_config, create_test_config, create_three_member_cluster,
    };

    fn error_message(name: &str, initial_cluster: &str, advertised_urls: &str) -> String {
        match derive_membership(&create_test_config(name, initial_cluster, advertised_urls)) {
            Err(Error::Bootstrap { message }) => message,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn computes_the_same_ids_as_etcd() {
        let membership = create_three_member_cluster();
        assert_eq!(membership.member_ids(), [0x2088_2c38_5690_775a, 0x2bf4_ebf7_445e_1eb9, 0xd8c1_1779_edff_0484]);
        assert_eq!(membership.local_id, 3_167_415_885_184_769_721);
        assert_eq!(membership.cluster_id, 0x95c0_b977_98b7_0158);
        assert_eq!(membership.members[0].name, "m2");
        let single = create_single_member_config();
        assert_eq!(derive_membership(&single).unwrap().local_id, 0x22e8_1eaa_cabe_d8c3);
        let other_token = BootstrapConfig { initial_cluster_token: "etcd-cluster".to_owned(), ..single };
        assert_ne!(derive_membership(&other_token).unwrap().local_id, 0x22e8_1eaa_cabe_d8c3);
    }

    #[test]
    fn accepts_peer_urls_and_prints_them_like_etcd() {
        for (url, printed) in [
            ("http://127.0.0.1:2380", "http://127.0.0.1:2380"),
            (" HTTPS://host.Example:2380\t", "https://host.Example:2380"),
            ("http://[::1]:2380", "http://[::1]:2380"),
            ("http://[fe80::1%25eth0]:2380", "http://[fe80::1%25eth0]:2380"),
            ("http://:2380", "http://:2380"),
            ("unix:///a/path", "unix:///a/path"),
            ("unixs://localhost:m1", "unixs://localhost:m1"),
        ] {
            assert_eq!(normalize_urls(vec![url]), Ok(vec![printed.to_owned()]));
        }
    }

    #[test]
    fn rejects_invalid_peer_urls() {
        for (url, message) in [
            ("http://host", "peer URL \"http://host\" does not have the form http://HOST:PORT"),
            ("http://::1:2380", "peer URL \"http://::1:2380\" does not have the form http://HOST:PORT"),
            ("http://h:1?a=b", "peer URL \"http://h:1?a=b\" does not have the form http://HOST:PORT"),
            ("http://h%41:1", "peer URL \"http://h%41:1\" does not have the form http://HOST:PORT"),
            ("http://h:1/", "peer URL \"http://h:1/\" has a path: use http://h:1"),
            ("ftp://h:1", "peer URL \"ftp://h:1\" does not begin with http:// or https://"),
            ("h:1", "peer URL \"h:1\" has no scheme: use http://h:1 or https://h:1"),
            ("unix:///a b", "peer URL \"unix:///a b\" has a special character"),
        ] {
            assert_eq!(error_message("m1", &format!("m1={url}"), "http://a:1"), message);
            assert_eq!(error_message("m1", "m1=http://a:1", url), message);
        }
    }

    #[test]
    fn collects_all_urls_of_a_member() {
        let config = create_test_config("m1", ",m1=http://b:1,,m1=http://a:1,m2=http://c:1", "http://a:1 , HTTP://b:1");
        let membership = derive_membership(&config).unwrap();
        let restored = membership.members.iter().find(|member| member.id == membership.local_id).unwrap();
        assert_eq!(restored.peer_urls, ["http://a:1", "http://b:1"]);
    }

    #[test]
    fn ignores_spaces_after_the_commas_of_the_initial_cluster() {
        let config = create_test_config("m2", "m1=http://a:1, m2=http://b:1", "http://b:1");
        assert_eq!(derive_membership(&config).unwrap().members.len(), 2);
    }

    #[test]
    fn rejects_a_member_without_a_name() {
        let message = "--initial-cluster: \"http://a:1\" must have the form NAME=URL";
        assert_eq!(error_message("m1", "http://a:1", "http://a:1"), message);
    }

    #[test]
    fn rejects_a_name_outside_the_initial_cluster() {
        let message = "--name m9 is not in --initial-cluster: use m1";
        assert_eq!(error_message("m9", "m1=http://a:1", "http://a:1"), message);
        assert!(derive_membership(&create_test_config("", "=http://a:1", "http://a:1")).is_ok());
    }

    #[test]
    fn rejects_advertised_urls_that_are_not_listed() {
        let message = "--initial-advertise-peer-urls=http://b:1 differs from the URLs of m1 in --initial-cluster, which are \
             http://a:1";
        assert_eq!(error_message("m1", "m1=http://a:1", "http://b:1"), message);
        for (listed, advertised) in [
            ("m1=http://a:1,m1=http://b:1", "http://a:1"),
            ("m1=http://a:1", "http://a:1,http://b:1"),
            ("m1=http://10.0.0.1:1", "http://10.0.0.2:1"),
            ("m1=http://10.0.0.1:1", "http://node.example:2"),
            ("m1=http://10.0.0.1:1", "http://localhost:1"),
        ] {
            assert!(error_message("m1", listed, advertised).contains("differs from the URLs of m1"));
        }
    }

    #[test]
    fn accepts_a_host_name_for_a_listed_address() {
        for listed in ["http://10.0.0.1:1", "http://[::2]:1"] {
            let config = create_test_config("m1", &format!("m1={listed}"), "http://node.example:1");
            assert_eq!(derive_membership(&config).unwrap().members[0].peer_urls, [listed]);
        }
    }

    #[test]
    fn rejects_one_url_for_two_members() {
        let message = "initial cluster m1=http://a:1,m2=HTTP://a:1 has duplicate url";
        assert_eq!(error_message("m1", "m1=http://a:1,m2=HTTP://a:1", "http://a:1"), message);
    }
}
