//! Decrypts the values of KMS v2, with the help of the plugin that the encryption configuration names.
//!
//! `k8s:enc:kms:v2:NAME:` is followed by an [`Envelope`]. It has the data, and a seed that only the plugin can decrypt.
//! An API server keeps its seed until it restarts or the key is rotated, so a cluster has few of them.
//!
//! | type | data | key of AES-256-GCM, with the etcd key as associated data |
//! |---|---|---|
//! | 0, before Kubernetes 1.29 | nonce of 12 bytes, ciphertext | the seed itself |
//! | 1 | info of 32 bytes, nonce, ciphertext | HKDF-Expand with SHA-256 of seed and info |

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use age::secrecy::zeroize::Zeroizing;
use aws_lc_rs::{aead, hkdf};
use prost::Message;
use serde_json::Value;

use super::failure::{Failure, KmsFailure};
use crate::snapshot::schema::proto;

pub(super) const PREFIX: &str = "k8s:enc:kms:v2:";

/// The API server's default for `timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);
/// A call can't be interrupted, so a longer `timeout` is cut to this one.
const MAX_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a failed call is not repeated. A command fails once, and a server notices that the plugin is back.
const PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of answers that are kept for one plugin.
const MAX_ANSWERS: usize = 4096;
/// Maximum size of all that is sent to the plugin, in bytes. The API server allows 34 KiB.
const MAX_REQUEST: usize = 64 << 10;

type Seed = Zeroizing<[u8; 32]>;
type Answer = Result<Seed, KmsFailure>;

/// `EncryptedObject` of the API server.
#[derive(Message)]
struct Envelope {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
    #[prost(string, tag = "2")]
    key_id: String,
    #[prost(bytes = "vec", tag = "3")]
    seed: Vec<u8>,
    /// The encoded entries of a map, which are only passed on.
    #[prost(bytes = "vec", repeated, tag = "4")]
    annotations: Vec<Vec<u8>>,
    #[prost(int32, tag = "5")]
    seed_type: i32,
}

#[derive(Message)]
struct DecryptRequest {
    #[prost(bytes = "vec", tag = "1")]
    ciphertext: Vec<u8>,
    /// Names the request in the log of the plugin.
    #[prost(string, tag = "2")]
    uid: String,
    #[prost(string, tag = "3")]
    key_id: String,
    #[prost(bytes = "vec", repeated, tag = "4")]
    annotations: Vec<Vec<u8>>,
}

/// A provider `kms` with `apiVersion: v2`.
pub(super) struct Plugin {
    pub(super) name: String,
    socket: String,
    timeout: Duration,
    /// It stays locked during a call, so that other threads wait for the answer and do not ask again.
    cache: Mutex<Cache>,
}

impl std::fmt::Debug for Plugin {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "KMS provider {:?} at {:?}", self.name, self.socket)
    }
}

impl Plugin {
    /// Reads an item of `providers`. Returns `None` unless it is for KMS v2 and has a unix socket.
    pub(super) fn parse(provider: &Value) -> Option<Self> {
        let text = |name| provider.get("kms")?.get(name)?.as_str();
        let path = text("endpoint")?.strip_prefix("unix:")?;
        let path = path.strip_prefix("//").unwrap_or(path);
        // `unix:///@name` is an abstract socket.
        let socket = path.strip_prefix('/').filter(|name| name.starts_with('@')).unwrap_or(path);
        (text("apiVersion")? == "v2").then_some(Self {
            name: text("name")?.to_owned(),
            socket: socket.to_owned(),
            timeout: text("timeout").and_then(parse_duration).unwrap_or(DEFAULT_TIMEOUT).min(MAX_TIMEOUT),
            cache: Mutex::default(),
        })
    }

    /// Decrypts what follows the name of the provider in the value of `etcd_key`.
    pub(super) fn decrypt(&self, content: &[u8], etcd_key: &[u8]) -> Result<Vec<u8>, Failure> {
        let damaged = |cause: &str| Failure::Damaged(format!("its KMS envelope {cause}"));
        let data_len = proto::messages(content, 1).last().map_or(0, <[u8]>::len);
        if content.len() - data_len > MAX_REQUEST {
            return Err(damaged(&format!("has more than {} KiB besides the data", MAX_REQUEST >> 10)));
        }
        let Envelope { mut data, key_id, seed, mut annotations, seed_type } =
            Envelope::decode(content).map_err(|_| damaged("is invalid"))?;
        let info_len = match seed_type {
            0 => 0,
            1 => 32,
            _ => return Err(damaged(&format!("has the unknown type {seed_type}"))),
        };
        let parts = data.split_at_mut_checked(info_len).filter(|_| !seed.is_empty() && !key_id.is_empty());
        let Some((info, Some((nonce, sealed)))) = parts.map(|(info, rest)| (info, rest.split_first_chunk_mut())) else {
            return Err(damaged("is incomplete"));
        };

        // Go writes the entries of a map in any order.
        annotations.sort_unstable();
        let mut request = DecryptRequest { ciphertext: seed, uid: String::new(), key_id, annotations };
        let id = blake3::hash(&request.encode_to_vec());
        let answer = self.cache.lock().unwrap_or_else(PoisonError::into_inner).get(id, Instant::now, || {
            request.uid = format!("dcos-etcd-{:.16}", id.to_hex().as_str());
            self.call(request)
        });

        let fail = |cause| Failure::Kms { name: self.name.clone(), cause: Box::new(cause) };
        let seed = answer.map_err(fail)?;
        open(&seed, info, *nonce, sealed, etcd_key)
            .ok_or_else(|| fail(KmsFailure::WrongSeed { socket: self.socket.clone() }))
    }

    #[cfg(feature = "client")]
    fn call(&self, request: DecryptRequest) -> Answer {
        use crate::client::kms::{CallError, decrypt};

        let (socket, key_id) = (self.socket.clone(), request.key_id.chars().take(253).collect());
        match decrypt(&self.socket, request, self.timeout) {
            Ok(seed) => seed.as_slice().try_into().map(Zeroizing::new).map_err(|_| KmsFailure::WrongSeed { socket }),
            Err(CallError::Unreachable(cause)) => Err(KmsFailure::Unreachable { socket, cause }),
            Err(CallError::TimedOut) => Err(KmsFailure::TimedOut { socket, timeout: self.timeout }),
            Err(CallError::Refused(answer)) => Err(KmsFailure::Refused { socket, key_id, answer }),
        }
    }

    #[cfg(not(feature = "client"))]
    fn call(&self, _: DecryptRequest) -> Answer {
        let _ = self.timeout;
        let cause = "this build lacks the feature `client`".to_owned();
        Err(KmsFailure::Unreachable { socket: self.socket.clone(), cause })
    }
}

/// Decrypts the data. `info` is empty if the seed is the key.
fn open(seed: &Seed, info: &[u8], nonce: [u8; 12], sealed: &mut [u8], etcd_key: &[u8]) -> Option<Vec<u8>> {
    let key = if info.is_empty() {
        aead::UnboundKey::new(&aead::AES_256_GCM, seed.as_slice()).ok()?
    } else {
        hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, seed.as_slice()).expand(&[info], &aead::AES_256_GCM).ok()?.into()
    };
    let nonce = aead::Nonce::assume_unique_for_key(nonce);
    Some(aead::LessSafeKey::new(key).open_in_place(nonce, aead::Aad::from(etcd_key), sealed).ok()?.to_vec())
}

/// Parses a duration of Go, such as `500ms` or `1m30s`.
fn parse_duration(text: &str) -> Option<Duration> {
    humantime::parse_duration(text).ok().filter(|duration| !duration.is_zero())
}

/// The answers of one plugin, each with its time.
#[derive(Default)]
struct Cache {
    /// By the hash of the request.
    answers: HashMap<blake3::Hash, (Instant, Answer)>,
    /// A failure that any other request would have too.
    outage: Option<(Instant, KmsFailure)>,
}

impl Cache {
    fn get(&mut self, id: blake3::Hash, now: impl Fn() -> Instant, call: impl FnOnce() -> Answer) -> Answer {
        let is_recent = |time: &Instant| now().duration_since(*time) < PAUSE;
        if let Some((_, answer)) = self.answers.get(&id).filter(|(time, answer)| answer.is_ok() || is_recent(time)) {
            return answer.clone();
        }
        if let Some((_, failure)) = self.outage.as_ref().filter(|(time, _)| is_recent(time)) {
            return Err(failure.clone());
        }
        let answer = call();
        if let Err(failure @ (KmsFailure::Unreachable { .. } | KmsFailure::TimedOut { .. })) = &answer {
            self.outage = Some((now(), failure.clone()));
        } else {
            if self.answers.len() >= MAX_ANSWERS {
                self.answers.clear();
            }
            self.answers.insert(id, (now(), answer.clone()));
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn plugin(endpoint: &str, timeout: &str) -> Option<Plugin> {
        Plugin::parse(&json!({"kms": {"apiVersion": "v2", "name": "a", "endpoint": endpoint, "timeout": timeout}}))
    }

    /// Returns whether the plugin is called for a request.
    fn calls(cache: &mut Cache, request: usize, time: Instant, answer: Answer) -> bool {
        let mut is_called = false;
        let call = || {
            is_called = true;
            answer
        };
        drop(cache.get(blake3::hash(request.to_string().as_bytes()), || time, call));
        is_called
    }

    #[test]
    fn reads_the_socket_and_the_timeout() {
        let read = |endpoint, timeout| plugin(endpoint, timeout).map(|one| (one.socket, one.timeout.as_millis()));

        assert_eq!(read("unix:///run/kms.sock", "1.5s"), Some(("/run/kms.sock".into(), 1500)));
        assert_eq!(read("unix:/run/kms.sock", "0m2s500ms"), Some(("/run/kms.sock".into(), 2500)));
        assert_eq!(read("unix:///@kms", "1h"), Some(("@kms".into(), 30_000)));
        for invalid in ["", "5", "0s", "-1s", "s", "soon"] {
            assert_eq!(read("unix:///a", invalid), Some(("/a".into(), 3000)), "{invalid}");
        }
        assert_eq!(read("tcp://127.0.0.1:1", "1s"), None);
    }

    #[test]
    fn repeats_a_failed_call_only_after_the_pause() {
        let (mut cache, start) = (Cache::default(), Instant::now());
        let refused = || Err(KmsFailure::WrongSeed { socket: String::new() });
        let silent = || Err(KmsFailure::TimedOut { socket: String::new(), timeout: PAUSE });

        let first = [(1, Ok(Seed::default())), (2, refused()), (2, refused()), (3, silent()), (4, silent())];
        assert_eq!(first.map(|(id, answer)| calls(&mut cache, id, start, answer)), [true, true, false, true, false]);
        assert!(cache.get(blake3::hash(b"1"), || start, silent).is_ok());
        assert_eq!([1, 2, 3].map(|id| calls(&mut cache, id, start + PAUSE, refused())), [false, true, true]);
    }

    #[test]
    fn keeps_a_limited_number_of_answers() {
        let (mut cache, now) = (Cache::default(), Instant::now());

        assert!((0..2 * MAX_ANSWERS).all(|id| calls(&mut cache, id, now, Ok(Seed::default()))));

        assert_eq!(cache.answers.len(), MAX_ANSWERS);
    }

    #[cfg(feature = "client")]
    #[tokio::test]
    async fn calls_from_inside_a_runtime() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("kms.sock");
        let _silent = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let envelope = Envelope { data: vec![0; 40], key_id: "1".into(), seed: vec![1], ..Envelope::default() };

        let plugin = plugin(&format!("unix://{}", socket.display()), "10ms").unwrap();
        let failure = plugin.decrypt(&envelope.encode_to_vec(), b"/key").unwrap_err();

        assert!(failure.to_string().contains("has not answered within 0.01 s"), "{failure}");
    }
}
