"""Debian's sshd and sudo for simulated machines, and the keys and settings of their operator."""

from __future__ import annotations

from typing import NamedTuple

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

OPERATOR = "admin"
"""An ordinary user who logs in with a key and may use sudo."""

SERVER_CONFIG = """\
HostKey /etc/ssh/host_key
PidFile /run/sshd.pid
PasswordAuthentication no
KbdInteractiveAuthentication no
UsePAM no
"""

# The default key exchange needs ten times more CPU time.
CLIENT_CONFIG = f"""\
Host *
    User {OPERATOR}
    IdentityFile ~/.ssh/cluster_key
    IdentitiesOnly yes
    KexAlgorithms curve25519-sha256
"""

SUDO_DEFAULTS = """\
Defaults env_reset, use_pty, secure_path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
Defaults !fqdn, !syslog, !mail_no_user, !pam_session, !pam_acct_mgmt, !pam_setcred
root ALL=(ALL:ALL) ALL
"""

SUDO_RULE = f"{OPERATOR} ALL=(ALL:ALL) NOPASSWD: ALL\n"


class KeyPair(NamedTuple):
    private: str
    public: str


def generate_key() -> KeyPair:
    key = Ed25519PrivateKey.generate()
    private = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    return KeyPair(private.decode(), key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode())
