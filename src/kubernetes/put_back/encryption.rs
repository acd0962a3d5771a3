//! Checks that the API server can read each value. A single unreadable value breaks every list of its resource, and an
//! API server that restarts then stays unready.
//!
//! The encryption configuration of the API servers gives an exact answer, for a KMS only if its plugin answers.
//! Otherwise the live values of the same resource are the evidence, because the API server can read these.

use std::collections::HashMap;
use std::fmt;
use std::ops::ControlFlow;

use prost::Message;

use super::facts::{Facts, State};
use super::findings::escape;
use super::place::Place;
use super::review::{Item, Review};
use crate::base::error::Result;
use crate::base::option::ENCRYPTION_CONFIG;
use crate::base::problem::ProblemId;
use crate::base::risk::accept_option;
use crate::kubernetes::{Encrypted, Form, KmsFailure};
use crate::snapshot::schema::KeyVersion;

const CODE: ProblemId = ProblemId::Encryption;
const PROOF: &str = "pass the configuration that the API servers use now as";

/// The name of the key that has encrypted a value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Seal {
    provider: String,
    name: String,
    /// The key in the service, for KMS v2.
    key_id: Option<String>,
}

/// `EncryptedObject` of KMS v2.
#[derive(Message)]
struct Envelope {
    #[prost(string, tag = "2")]
    key_id: String,
}

impl Seal {
    /// Returns `None` for a plain value.
    pub(super) fn of(value: &[u8]) -> Option<Self> {
        let Encrypted { provider, version, name, rest } = Encrypted::parse(value).ok()??;
        let envelope = rest.get(name.len() + 1..).filter(|_| (provider, version) == ("kms", "v2"));
        let key_id = envelope.map(|bytes| Envelope::decode(bytes).unwrap_or_default().key_id);
        Some(Self { provider: provider.to_owned(), name: name.to_owned(), key_id })
    }
}

impl fmt::Display for Seal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (provider, name) = (escape(&self.provider), escape(&self.name));
        match &self.key_id {
            Some(id) => write!(formatter, "the key id \"{}\" of the KMS provider \"{name}\"", escape(id)),
            None => write!(formatter, "the {provider} key \"{name}\""),
        }
    }
}

/// How the live values of one resource are encrypted.
#[derive(Default)]
struct Usage {
    folder: Vec<u8>,
    /// False if the scan has ended at the first plain value.
    is_complete: bool,
    has_plain: bool,
    /// The keys in use. True if one of its values is unchanged since the snapshot, which proves that the name still
    /// stands for the same secret.
    seals: HashMap<Seal, bool>,
    /// The revision and the key of the value that was written last.
    newest: Option<(i64, Option<Seal>)>,
    /// A live key that the given configuration does not fit.
    locked_out: Option<Vec<u8>>,
}

impl Usage {
    async fn scan(review: &mut Review<'_>, folder: &[u8], is_complete: bool) -> Result<Self> {
        let mut usage = Self { folder: folder.to_vec(), is_complete, ..Self::default() };
        let (plan, keys, progress) = (review.plan, review.options.decoder.keys(), review.progress);
        let layout = &review.options.layout;
        let visit = |page: &[KeyVersion]| {
            let mut candidates = HashMap::new();
            for entry in page.iter().filter(|entry| Form::of(&entry.value).is_some()) {
                let seal = Seal::of(&entry.value);
                let is_first = seal.as_ref().map_or(!usage.has_plain, |seal| !usage.seals.contains_key(seal));
                if is_first && keys.is_some_and(|keys| !keys.lets_server_read(layout, &entry.key, &entry.value)) {
                    usage.locked_out.get_or_insert_with(|| entry.key.clone());
                }
                if usage.newest.as_ref().is_none_or(|(revision, _)| *revision < entry.mod_revision) {
                    usage.newest = Some((entry.mod_revision, seal.clone()));
                }
                usage.has_plain |= seal.is_none();
                // A later value may come from a forced put-back.
                let is_proven = seal.is_none_or(|seal| *usage.seals.entry(seal).or_default());
                if !is_proven && entry.mod_revision <= plan.snapshot_revision && keys.is_none() {
                    candidates.insert(entry.key.as_slice(), entry);
                }
            }
            let names = candidates.keys().copied().take(MAX_COMPARED);
            for stored in plan.snapshot().get_keys(names, Some(plan.snapshot_revision), progress)? {
                let is_same = candidates.get(stored.key.as_slice()).is_some_and(|live| live.value == stored.value);
                usage.seals.extend(Seal::of(&stored.value).filter(|_| is_same).map(|seal| (seal, true)));
            }
            Ok(if usage.has_plain && !is_complete { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        review.live.scan(folder, visit).await?;
        Ok(usage)
    }
}

/// Maximum number of values in a page that are compared with the snapshot.
const MAX_COMPARED: usize = 16;

/// The state of the check between two objects, which come in key order.
#[derive(Default)]
pub(super) struct EncryptionCheck {
    usage: Usage,
    /// For each root, whether the snapshot comes from another Kubernetes cluster.
    is_other_cluster: HashMap<String, bool>,
    /// For each root, whether all of its live namespaces are encrypted.
    encrypts_all: HashMap<String, bool>,
}

impl EncryptionCheck {
    pub(super) async fn check(&mut self, review: &mut Review<'_>, item: &Item<'_>) -> Result<()> {
        let Some(facts) = item.stored.as_ref().filter(|facts| facts.state != State::Damaged) else { return Ok(()) };
        let is_sealed = facts.seal.is_some();
        if self.usage.folder != item.place.folder || (is_sealed && !self.usage.is_complete) {
            self.usage = Usage::scan(review, item.place.folder, is_sealed).await?;
        }
        let (key, has_config) = (&item.change.key, review.options.decoder.keys().is_some());
        if let Some(live) = &self.usage.locked_out {
            let cause = format!("the file of {ENCRYPTION_CONFIG} does not fit the live value {}", escape(live));
            review.refusals.add(CODE, key, &cause, || "pass the file that the API servers use now".to_owned());
            return Ok(());
        }
        let problem = match &facts.seal {
            _ if facts.is_locked_out => {
                let how = facts.seal.as_ref().map_or("without identity".to_owned(), |seal| format!("without {seal}"));
                let secret = if is_sealed { " and its old secret" } else { "" };
                Some(format!("the API server can't read it {how}{secret} in its configuration for this resource"))
            }
            None if has_config => None,
            None => self.judge_plain(review, item).await?,
            // It was decrypted with the configuration, which may be through the plugin of a KMS.
            Some(_) if facts.state == State::Readable => None,
            Some(seal) => match &facts.kms_failure {
                Some(KmsFailure::Refused { socket, answer, .. }) => {
                    Some(format!("the plugin at {socket:?} answers {answer:?} for {seal}"))
                }
                Some(KmsFailure::WrongSeed { socket }) => {
                    Some(format!("the plugin at {socket:?} can't decrypt it with {seal}"))
                }
                _ => self.judge_sealed(review, item, seal).await?,
            },
        };
        let Some(problem) = problem else {
            self.warn(review, item, facts);
            return Ok(());
        };
        let resource = escape(item.place.full_resource());
        let cause = format!("{problem}, and one unreadable value keeps the API server from listing {resource}");
        let advice = match &facts.seal {
            Some(seal) if seal.provider == "kms" => {
                format!(
                    "use {} only if the API server still has this provider, and the KMS this key",
                    accept_option([CODE])
                )
            }
            _ if has_config => format!("write each object through the API server: {}", review.revert_command(item)),
            _ => format!(
                "write each object through the API server: {}; or {PROOF} {ENCRYPTION_CONFIG}",
                review.revert_command(item)
            ),
        };
        review.refusals.add(CODE, key, &cause, || advice);
        Ok(())
    }

    /// A plain value needs the provider `identity`, unless its resource is not encrypted at all.
    async fn judge_plain(&mut self, review: &mut Review<'_>, item: &Item<'_>) -> Result<Option<String>> {
        let (usage, place) = (&self.usage, &item.place);
        if usage.has_plain {
            return Ok(None);
        }
        // Encrypted namespaces are the sign of a rule for all resources.
        if usage.seals.is_empty() && !self.encrypts_all.contains_key(place.root) {
            let namespaces = Usage::scan(review, &Place::namespaces(place.root), false).await?;
            self.encrypts_all.insert(place.root.to_owned(), !namespaces.has_plain && !namespaces.seals.is_empty());
        }
        if !usage.seals.is_empty() || self.encrypts_all.get(place.root) == Some(&true) {
            let problem = "it is not encrypted but the live values are, so the provider identity may be gone";
            return Ok(Some(problem.to_owned()));
        }
        if place.is("", "secrets") {
            let cause = "it is not encrypted, and the cluster has no Secret that shows whether this is still accepted";
            review.warnings.add(CODE, &item.change.key, cause, || format!("to be sure, {PROOF} {ENCRYPTION_CONFIG}"));
        }
        Ok(None)
    }

    async fn judge_sealed(&mut self, review: &mut Review<'_>, item: &Item<'_>, seal: &Seal) -> Result<Option<String>> {
        let (key, is_empty) = (&item.change.key, self.usage.newest.is_none());
        let has_config = review.options.decoder.keys().is_some();
        Ok(match self.usage.seals.get(seal).copied() {
            _ if has_config && seal.provider != "kms" => None,
            None if has_config && (is_empty || seal.key_id.is_none()) => {
                let cause = format!("it was not checked whether the KMS still has {seal}");
                review.warnings.add(CODE, key, &cause, || "make sure that this key was not destroyed".to_owned());
                None
            }
            None if !is_empty => Some(format!("it is encrypted with {seal}, which no live value uses")),
            Some(is_proven) if is_proven || seal.key_id.is_some() || has_config => None,
            _ if self.is_other_cluster(review, item.place.root).await? => {
                Some(format!("it comes from another cluster, so {seal} probably has another secret here"))
            }
            None => {
                let cause = format!(
                    "the cluster has no live value that shows that it still has {seal}, and without that key the API \
                     server can't list {}",
                    escape(item.place.full_resource())
                );
                review.warnings.add(CODE, key, &cause, || format!("to be sure, {PROOF} {ENCRYPTION_CONFIG}"));
                None
            }
            Some(_) => {
                let cause =
                    format!("all live values with {seal} are newer, so this name could have another secret now");
                review.warnings.add(CODE, key, &cause, || format!("to be sure, {PROOF} {ENCRYPTION_CONFIG}"));
                None
            }
        })
    }

    /// The UID of the namespace `kube-system` is the usual id of a cluster.
    async fn is_other_cluster(&mut self, review: &mut Review<'_>, root: &str) -> Result<bool> {
        if let Some(answer) = self.is_other_cluster.get(root) {
            return Ok(*answer);
        }
        let key = [Place::namespaces(root).as_slice(), b"kube-system"].concat();
        let sides = [review.stored_facts([key.as_slice()].into_iter())?, review.live_facts(&[&key]).await?];
        let uids = sides.map(|mut side| side.remove(&key).map(|facts| facts.uid).filter(|uid| !uid.is_empty()));
        let answer = matches!(uids, [Some(stored), Some(live)] if stored != live);
        self.is_other_cluster.insert(root.to_owned(), answer);
        Ok(answer)
    }

    /// Warns about a value that the API server can read today.
    fn warn(&self, review: &mut Review<'_>, item: &Item<'_>, facts: &Facts) {
        let key = &item.change.key;
        if self.usage.newest.as_ref().is_some_and(|(_, newest)| *newest != facts.seal)
            && (self.usage.is_complete || !self.usage.has_plain)
        {
            let how = facts.seal.as_ref().map_or("the provider identity".to_owned(), Seal::to_string);
            let cause = format!("it needs {how}, which the cluster no longer writes with");
            let advice =
                || "before you remove that, rewrite it with kubectl get -o json | kubectl replace -f -".to_owned();
            review.warnings.add(ProblemId::Rotation, key, &cause, advice);
        }
        if facts.state == State::Encrypted {
            let cause = "it is encrypted, so its deletionTimestamp and its owners were not checked";
            let advice = || match &facts.kms_failure {
                None => format!("for that, {PROOF} {ENCRYPTION_CONFIG}"),
                Some(KmsFailure::NoConfig) => {
                    format!("for that, {PROOF} {ENCRYPTION_CONFIG}, on a machine where the plugin of the KMS runs")
                }
                Some(KmsFailure::Version(_)) => "check with kubectl that it stays".to_owned(),
                Some(failure) => format!("it needs a KMS provider, {failure}"),
            };
            review.warnings.add(ProblemId::Unchecked, key, cause, advice);
        }
    }
}
