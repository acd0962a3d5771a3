"""Makes certificates of the kinds that operators have."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from ipaddress import ip_address
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

_CURVES = {"P-256": ec.SECP256R1, "P-384": ec.SECP384R1, "P-521": ec.SECP521R1}
_VERSION_3 = bytes.fromhex("a003020102")


@dataclass
class Issued:
    certificate: x509.Certificate
    key: Any

    @property
    def pem(self) -> bytes:
        return self.certificate.public_bytes(Encoding.PEM)

    def key_pem(self, layout: PrivateFormat = PrivateFormat.PKCS8) -> bytes:
        return self.key.private_bytes(Encoding.PEM, layout, NoEncryption())


@cache
def _rsa_key(bits: int) -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65537, bits)


def _make_key(kind: str) -> Any:
    if kind in _CURVES:
        return ec.generate_private_key(_CURVES[kind]())
    return ed25519.Ed25519PrivateKey.generate() if kind == "Ed25519" else _rsa_key(int(kind.removeprefix("RSA-")))


def critical(extension: x509.ExtensionType) -> x509.Extension:
    return x509.Extension(extension.oid, True, extension)


def issue(
    issuer: Issued | None = None,
    *extensions: x509.ExtensionType | x509.Extension,
    name: str = "etcd",
    key: str = "P-256",
    hosts: tuple[str, ...] = ("127.0.0.1",),
    ca: bool | None = None,
    days: tuple[int, int] = (-1, 1),
    digest: type[hashes.HashAlgorithm] = hashes.SHA256,
    pss: bool = False,
) -> Issued:
    """Return a certificate. Without an issuer it is self-signed, and with `ca=None` it has no basic constraints."""
    private, subject = _make_key(key), x509.Name.from_rfc4514_string(f"CN={name}")
    start, end = (datetime.now(UTC) + timedelta(days=day) for day in days)
    issuer_name, signer = (issuer.certificate.subject, issuer.key) if issuer else (subject, private)
    builder = x509.CertificateBuilder(
        issuer_name, subject, private.public_key(), x509.random_serial_number(), start, end
    )
    if hosts:
        names = [x509.DNSName(host) if host[-1].isalpha() else x509.IPAddress(ip_address(host)) for host in hosts]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    if ca is not None:
        builder = builder.add_extension(x509.BasicConstraints(ca, None), critical=True)
    for extension in extensions:
        is_critical = isinstance(extension, x509.Extension)
        builder = builder.add_extension(extension.value if is_critical else extension, is_critical)
    algorithm = None if isinstance(signer, ed25519.Ed25519PrivateKey) else digest()
    scheme = padding.PSS(padding.MGF1(digest()), digest.digest_size) if pss else None
    return Issued(builder.sign(signer, algorithm, rsa_padding=scheme), private)


def authority(issuer: Issued | None = None, *extensions: x509.ExtensionType | x509.Extension, **options: Any) -> Issued:
    return issue(issuer, *extensions, **{"name": "ca", "hosts": (), "ca": True, **options})


def _wrap(tag: int, content: bytes) -> bytes:
    size = len(content).to_bytes((len(content).bit_length() + 7) // 8, "big")
    return bytes([tag] if len(content) < 128 else [tag, 128 + len(size)]) + size + content


def rewrite(made: Issued, issuer: Issued | None, old: bytes, new: bytes) -> Issued:
    """Replace bytes in the fields of a certificate, and sign it again with a key of ECDSA."""
    fields = _VERSION_3 + made.certificate.tbs_certificate_bytes.partition(_VERSION_3)[2]
    assert old in fields
    signed = _wrap(0x30, fields.replace(old, new))
    signature = (issuer or made).key.sign(signed, ec.ECDSA(hashes.SHA256()))
    ecdsa_with_sha256 = bytes.fromhex("300a06082a8648ce3d040302")
    der = _wrap(0x30, signed + ecdsa_with_sha256 + _wrap(3, b"\0" + signature))
    return Issued(x509.load_der_x509_certificate(der), made.key)


def version_1(issuer: Issued | None, name: str, **options: Any) -> Issued:
    """Return a certificate of X.509 version 1, which neither cryptography nor a new OpenSSL writes."""
    return rewrite(issue(issuer, name=name, hosts=(), **options), issuer, _VERSION_3, b"")
