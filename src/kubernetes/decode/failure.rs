//! Why a value can't be decoded.

use std::time::Duration;

use crate::base::budget::OverBudget;
use crate::base::option::ENCRYPTION_CONFIG;

/// Why a value can't be decoded. The message follows the name of the object, and contains none of its content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The value belongs to another program.
    #[error("is not an object of Kubernetes")]
    NotKubernetes,
    /// The value is encrypted, and no configuration was given.
    #[error(
        "is encrypted with the {provider} key {name:?}; pass the API server's --encryption-provider-config file as \
         {}",
        ENCRYPTION_CONFIG
    )]
    NoConfig {
        /// Such as `aescbc`.
        provider: String,
        /// The name of the key.
        name: String,
    },
    /// The configuration has no key of this name.
    #[error(
        "is encrypted with the {provider} key {name:?}, which is not in the encryption configuration; use the file \
         from the time of the backup, or add the old key to a copy"
    )]
    NoKey {
        /// Such as `aescbc`.
        provider: String,
        /// The name of the key.
        name: String,
    },
    /// The configuration has a key of this name, but it does not decrypt the value.
    #[error(
        "can't be decrypted: the {provider} key {name:?} in the encryption configuration has another secret; use the \
         file of this cluster from the time of the backup"
    )]
    WrongKey {
        /// Such as `aescbc`.
        provider: String,
        /// The name of the key.
        name: String,
    },
    /// The value needs the plugin of a key management service, which has not decrypted it.
    #[error("is encrypted by the KMS provider {name:?}, {cause}")]
    Kms {
        /// The name of the provider in the configuration.
        name: String,
        /// What is missing, or what the plugin has done. It is boxed, because each frame of the recursive readers
        /// holds many results.
        cause: Box<KmsFailure>,
    },
    /// The value is malformed, or exceeds a limit.
    #[error("can't be decoded: {0}")]
    Damaged(String),
}

/// Why a value of a KMS provider is not decrypted. The message follows the name of the provider.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KmsFailure {
    /// The value has this version of the provider, and not `v2`.
    #[error(
        "with KMS {}, but only KMS v2 is supported; restore the backup, and read it through an API server with that \
         plugin",
        .0.escape_debug()
    )]
    Version(String),
    /// No configuration was given.
    #[error(
        "so its plugin is needed; on a machine where the plugin runs, pass the API server's \
         --encryption-provider-config file as {}",
        ENCRYPTION_CONFIG
    )]
    NoConfig,
    /// The configuration names no plugin for this provider.
    #[error(
        "which is not in the encryption configuration with `apiVersion: v2` and a unix socket as `endpoint`; use the \
         file from the time of the backup, or add the old provider to a copy"
    )]
    NoProvider,
    /// No plugin works at the socket.
    #[error(
        "whose plugin at {socket:?} can't be used: {cause}; run this on a machine where the plugin works, as a user \
         who may open its socket, or correct `endpoint` in a copy of the encryption configuration"
    )]
    Unreachable {
        /// The path of the socket.
        socket: String,
        /// Such as the error of the operating system.
        cause: String,
    },
    /// The plugin is too slow, or hangs.
    #[error(
        "whose plugin at {socket:?} has not answered within {} s; look into the log of the plugin, or raise `timeout` \
         up to 30s in a copy of the encryption configuration",
        timeout.as_secs_f64()
    )]
    TimedOut {
        /// The path of the socket.
        socket: String,
        /// The time limit of the call.
        timeout: Duration,
    },
    /// The plugin has answered with an error.
    #[error(
        "whose plugin at {socket:?} answers {answer:?}; make sure that the KMS still has the key id {key_id:?}, and \
         that the plugin may use it"
    )]
    Refused {
        /// The path of the socket.
        socket: String,
        /// The key in the service.
        key_id: String,
        /// The message of the plugin.
        answer: String,
    },
    /// The plugin has answered, but not with the seed of this value.
    #[error(
        "whose plugin at {socket:?} returns a key that does not fit; use the plugin of the cluster that has written \
         the value, or another backup if the value is corrupt or was copied from another etcd key"
    )]
    WrongSeed {
        /// The path of the socket.
        socket: String,
    },
}

impl From<OverBudget> for Failure {
    fn from(excess: OverBudget) -> Self {
        Self::Damaged(excess.to_string())
    }
}

impl Failure {
    /// Returns a stable name for programs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotKubernetes => "not-kubernetes",
            Self::NoConfig { .. } | Self::NoKey { .. } => "no-key",
            Self::WrongKey { .. } => "wrong-key",
            Self::Kms { .. } => "kms",
            Self::Damaged(_) => "damaged",
        }
    }

    /// Returns whether no KMS could be asked, so that the value may well be readable.
    pub fn lacks_kms(&self) -> bool {
        let Self::Kms { cause, .. } = self else { return false };
        matches!(**cause, KmsFailure::Version(_) | KmsFailure::Unreachable { .. } | KmsFailure::TimedOut { .. })
    }

    /// Returns the failure as it would be without a configuration, for one that the user has not chosen.
    pub(super) fn without_config(self) -> Self {
        match self {
            Self::NoKey { provider, name } | Self::WrongKey { provider, name } => Self::NoConfig { provider, name },
            Self::Kms { name, cause } if !matches!(*cause, KmsFailure::Version(_)) => {
                Self::Kms { name, cause: Box::new(KmsFailure::NoConfig) }
            }
            other => other,
        }
    }

    pub(super) fn too_deep() -> Self {
        Self::Damaged(format!("it is nested more than {} levels deep", super::MAX_DEPTH))
    }
}
