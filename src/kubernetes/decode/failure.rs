//! Why a value can't be decoded.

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
    /// Only the plugin of a key management service can decrypt the value.
    #[error(
        "is encrypted by the KMS provider {name:?}, whose key is only in that service; restore the backup, and read it \
         through an API server with that plugin"
    )]
    Kms {
        /// The name of the provider in the configuration.
        name: String,
    },
    /// The value is malformed, or exceeds a limit.
    #[error("can't be decoded: {0}")]
    Damaged(String),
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

    pub(super) fn too_deep() -> Self {
        Self::Damaged(format!("it is nested more than {} levels deep", super::MAX_DEPTH))
    }
}
