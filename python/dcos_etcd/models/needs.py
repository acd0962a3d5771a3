"""What a restored cluster needs besides its data."""

from dataclasses import field

from dcos_etcd._base.model import model

_SHOWN_KEYS = 8


@model
class RestoreNeeds:
    """What a restored cluster needs besides its data. Only live values count, and no old revisions.

    Attributes:
        encryption_keys: The keys with which Kubernetes has encrypted values at rest, such as `aescbc:v1:key1`. Each is
            cut after 80 bytes, and escaped to printable ASCII. Only 255 names in a database are told apart; a last
            item `...` stands for the others.
        kubernetes_pki: True for the data of Kubernetes, whose tokens and clients depend on its certificates and keys.
        root_login: True if etcd's authentication is enabled.
        server_token: True for the data of k3s or RKE2, which keep their PKI in etcd, encrypted with that token.
    """

    encryption_keys: tuple[str, ...] = ()
    kubernetes_pki: bool = False
    root_login: bool = False
    server_token: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        keys = self.encryption_keys
        names = ", ".join(keys[:_SHOWN_KEYS]) + (" and more" if keys[_SHOWN_KEYS:] else "")
        parts = {
            f"the encryption {'keys' if keys[1:] else 'key'} {names}": bool(keys),
            "the Kubernetes PKI": self.kubernetes_pki and not self.server_token,
            "the server token of k3s or RKE2": self.server_token,
            "etcd's root login": self.root_login,
        }
        return "; ".join(text for text, is_needed in parts.items() if is_needed)


def needs_fields(needs: RestoreNeeds | None) -> list[tuple[str, str]]:
    """Return the line of a report, if anything is needed."""
    return [("needs", str(needs))] if needs and str(needs) else []
