"""Each kind of certificate gives the same result with etcdctl and with this program."""

from __future__ import annotations

import re
import textwrap
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA384, SHA512
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID as Purpose

import dcos_etcd
from connect.certificates import Issued, authority, critical, issue, rewrite, version_1
from connect.servers import serve

SKIP = "--insecure-skip-tls-verify"
PAST, FUTURE = (-9, -2), (2, 9)
CA, CLIENT_CA = authority(), authority(name="clients")
CLIENT = issue(CLIENT_CA)
KEYS = ("P-256", "P-384", "P-521", "Ed25519", "RSA-2048", "RSA-4096")


@dataclass
class Case:
    """The chain of the server, the file for `--cacert`, the chain of the client, and the text of a refusal."""

    server: list[Issued] = field(default_factory=lambda: [issue(CA)])
    trusted: list[Issued] = field(default_factory=lambda: [CA])
    client: list[Issued] = field(default_factory=lambda: [CLIENT])
    flags: tuple[str, ...] = ()
    refusal: str | None = None


def signed(signer, *extensions, refusal=None, **options):
    return Case([issue(signer, *extensions, **options)], [signer], refusal=refusal)


def pinned(certificate, refusal=None):
    return Case([certificate], [authority(name="other"), certificate], refusal=refusal)


def chained(middle, *, sent=True, trusted=CA, refusal=None):
    return Case([issue(middle), *[middle] * sent], [trusted or middle], refusal=refusal)


def unchecked(certificate):
    return Case([certificate], [], flags=(SKIP,))


def purposes(*oids):
    return x509.ExtendedKeyUsage(oids)


def only_for(network):
    return authority(None, x509.NameConstraints([x509.IPAddress(ip_network(network))], None))


def renewed_ca():
    old = authority(key="RSA-2048", days=PAST)
    return Case([issue(old)], [old, authority(key="RSA-2048")])


def changed_after_signing():
    """The CA has signed `CA:FALSE`, and the server shows `CA:TRUE`."""
    flag_false = x509.UnrecognizedExtension(x509.BasicConstraints.oid, bytes.fromhex("3003010100"))
    made = issue(CA, flag_false)
    der = made.certificate.public_bytes(Encoding.DER).replace(flag_false.value, bytes.fromhex("30030101ff"))
    return Case([Issued(x509.load_der_x509_certificate(der), made.key)], refusal="not signed by a trusted CA")


def client_with_chain():
    middle = authority(CLIENT_CA, name="middle")
    return Case(client=[issue(middle), middle])


def three(root=(), middle=(), leaf=(), refusal=None, **options):
    """A root, an intermediate and the server, each with these extensions. The options are those of the root."""
    top = authority(None, *root, **options)
    below = authority(top, *middle, name="middle")
    return Case([issue(below, *leaf), below], [top], refusal=refusal)


def raw(oid, value):
    return x509.UnrecognizedExtension(x509.ObjectIdentifier(oid), bytes.fromhex(value))


def policies(*oids):
    return x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier(oid), None) for oid in oids])


def named(signer, *names, refusal=None):
    listed = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1")), *names])
    return signed(signer, listed, hosts=(), refusal=refusal)


def too_deep():
    first = authority(CA, x509.BasicConstraints(True, 0), name="first", ca=None)
    second = authority(first, name="second")
    return Case([issue(second), second, first], refusal="intermediate .* pathlen:0")


def two_editions(forged):
    """The server sends an intermediate that may not sign, and before it one that differs only in this."""
    real = authority(CA, ONLY_SIGNATURES, name="middle")
    old, new = ONLY_SIGNATURES.public_bytes(), ONLY_CERTIFICATES.public_bytes()
    if not forged:
        return Case([issue(real), real, rewrite(real, CA, old, new)])
    changed = x509.load_der_x509_certificate(real.certificate.public_bytes(Encoding.DER).replace(old, new))
    return Case([issue(real), Issued(changed, real.key), real], refusal="lacks keyCertSign")


def renewed_self_signed():
    old = issue(ca=True)
    serial = old.certificate.serial_number.to_bytes(20, "big")[-8:]
    return Case([rewrite(old, None, serial, bytes(8))], [old], refusal="same names and key")


def older_than_1970():
    root = authority()
    start = root.certificate.not_valid_before_utc.strftime("%y%m%d%H%M%SZ").encode()
    return signed(rewrite(root, None, start, b"500101000000Z"))


def bad_string():
    """The server also sends a certificate that is not needed, whose name is invalid UTF-8."""
    root = authority(name="old")
    return Case([issue(CA), rewrite(root, None, b"\x0c\x03old", b"\x0c\x03o\xffd")], refusal="type of string")


POLICY, OTHER_POLICY, ANY_POLICY = policies("1.2.3"), policies("1.2.4"), policies("2.5.29.32.0")
NEEDS_POLICY, NO_ANY_POLICY = x509.PolicyConstraints(0, None), x509.InhibitAnyPolicy(0)
TO_OTHER_POLICY, TO_ANY_POLICY = (
    raw("2.5.29.33", "300a300806022a0306022a04"),
    raw("2.5.29.33", "300c300a06022a030604551d2000"),
)
UNKNOWN = critical(raw("1.2.3.4", "0500"))
ONLY_SIGNATURES, ONLY_CERTIFICATES = raw("2.5.29.15", "03020780"), raw("2.5.29.15", "03020204")
FOR_SERVERS, FOR_CLIENTS = purposes(Purpose.SERVER_AUTH), purposes(Purpose.CLIENT_AUTH)
FOR_ALL = purposes(Purpose.ANY_EXTENDED_KEY_USAGE)
DIRECTORY = x509.DirectoryName(x509.Name.from_rfc4514_string("CN=etcd"))
ONLY_DIRECTORY = x509.NameConstraints([DIRECTORY], None)
DIRECTORY_AND_NETWORK = x509.NameConstraints([DIRECTORY, x509.IPAddress(ip_network("10.0.0.0/8"))], None)
NOT_LOOPBACK = x509.NameConstraints(None, [x509.IPAddress(ip_network("127.0.0.0/8"))])
MAPPED = ("::ffff:127.0.0.1",)
CONSTRAINTS = {
    "root without CA flag, critical policy": lambda: three([critical(POLICY)], ca=False, refusal="lacks CA:TRUE"),
    "root without basic constraints": lambda: three(ca=None, root=[POLICY], refusal="lacks CA:TRUE"),
    "expired root, critical policy": lambda: three([critical(POLICY)], days=PAST, refusal="that signed .* expired"),
    "expired root of version 1": lambda: signed(version_1(None, "ca", days=PAST), refusal="that signed .* expired"),
    "root from 1950": older_than_1970,
    "intermediate of version 1": lambda: chained(version_1(CA, "middle"), refusal="intermediate .* lacks CA:TRUE"),
    "unknown extension, root": lambda: three([UNKNOWN], refusal="that signed .* 1.2.3.4 as critical"),
    "unknown extension, intermediate": lambda: three(middle=[UNKNOWN], refusal="intermediate .* 1.2.3.4 as critical"),
    "unknown extension, server": lambda: three(leaf=[UNKNOWN], refusal="server's certificate marks .* 1.2.3.4"),
    "unknown extension, pinned": lambda: pinned(issue(None, UNKNOWN), "1.2.3.4 as critical"),
    "unknown extension, not critical": lambda: three(*[[UNKNOWN.value]] * 3),
    "critical key id": lambda: three([critical(x509.SubjectKeyIdentifier(b"a"))], refusal="2.5.29.14 as critical"),
    "malformed extension, root": lambda: three(
        [raw("2.5.29.32", "0500")], refusal="that signed .* 2.5.29.32 is invalid"
    ),
    "repeated policy": lambda: three(middle=[policies("1.2.3", "1.2.3")], refusal="2.5.29.32 is invalid"),
    "malformed name": bad_string,
    "pathlen 0, root": lambda: three([x509.BasicConstraints(True, 0)], ca=None, refusal="that signed .* pathlen:0"),
    "pathlen 0, no intermediate": lambda: signed(authority(None, x509.BasicConstraints(True, 0), ca=None)),
    "pathlen 1, root": lambda: three([x509.BasicConstraints(True, 1)], ca=None),
    "pathlen 0, intermediate": too_deep,
    "root for clients": lambda: three([FOR_CLIENTS], refusal="that signed .* lacks serverAuth"),
    "intermediate for clients": lambda: three([], [FOR_CLIENTS], [FOR_SERVERS], "intermediate .* lacks serverAuth"),
    "intermediate for any purpose": lambda: three([FOR_SERVERS], [FOR_ALL], [FOR_SERVERS]),
    "root without keyCertSign": lambda: three([ONLY_SIGNATURES], refusal="that signed .* lacks keyCertSign"),
    "intermediate without keyCertSign": lambda: three([], [ONLY_SIGNATURES], refusal="intermediate .* keyCertSign"),
    "only keyCertSign": lambda: three(*[[critical(ONLY_CERTIFICATES)]] * 3),
    "empty key usage": lambda: three([raw("2.5.29.15", "030100")]),
    "second edition of an intermediate": lambda: two_editions(forged=False),
    "forged edition of an intermediate": lambda: two_editions(forged=True),
    "self-signed, renewed with its key": renewed_self_signed,
    "critical policy, intermediate": lambda: three(middle=[critical(POLICY)]),
    "critical inhibitAnyPolicy": lambda: three(middle=[critical(NO_ANY_POLICY)]),
    "required policy": lambda: three([], [critical(NEEDS_POLICY), POLICY], [POLICY]),
    "required policy, missing": lambda: three([], [NEEDS_POLICY, POLICY], refusal="no certificate policy"),
    "required policy, another": lambda: three([], [NEEDS_POLICY, POLICY], [OTHER_POLICY], "no certificate policy"),
    "required policy, later": lambda: three(middle=[x509.PolicyConstraints(2, None)]),
    "required policy, by the root": lambda: three([NEEDS_POLICY]),
    "required policy, by the server": lambda: three(leaf=[NEEDS_POLICY], refusal="no certificate policy"),
    "required policy, any": lambda: three([], [NEEDS_POLICY, POLICY], [ANY_POLICY]),
    "required policy, any inhibited": lambda: three([], [NEEDS_POLICY, POLICY, NO_ANY_POLICY], [ANY_POLICY], "policy"),
    "mapped policy": lambda: three([], [NEEDS_POLICY, POLICY, TO_OTHER_POLICY], [OTHER_POLICY]),
    "mapped policy, old name": lambda: three([], [NEEDS_POLICY, POLICY, TO_OTHER_POLICY], [POLICY], "policy"),
    "mapped to any policy": lambda: three([], [POLICY, TO_ANY_POLICY], [POLICY], "policy"),
    "directory constraint": lambda: three([ONLY_DIRECTORY], [ONLY_DIRECTORY]),
    "directory constraint, critical": lambda: three([critical(ONLY_DIRECTORY)], refusal="2.5.29.30 as critical"),
    "directory and another network": lambda: three(middle=[DIRECTORY_AND_NETWORK], refusal="not permitted"),
    "excluded network": lambda: three([NOT_LOOPBACK], refusal="not permitted"),
    "URI under constraints": lambda: named(only_for("127.0.0.0/8"), x509.UniformResourceIdentifier("spiffe://a/b")),
    "URN under constraints": lambda: named(
        only_for("127.0.0.0/8"), x509.UniformResourceIdentifier("urn:a"), refusal="URI without a DNS name"
    ),
    **{
        f"URI {uri!r}": lambda uri=uri: named(CA, x509.UniformResourceIdentifier(uri))
        for uri in ("https://u:p@a.example:8/%20?%#b", "https://[::1]:8", "urn:%", "a b/c:d", "//a", "file:///a")
    },
    **{
        # etcd would not load such a certificate as its own.
        f"URI {uri!r}": lambda uri=uri: three(
            middle=[x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)])], refusal="2.5.29.17 is invalid"
        )
        for uri in (":a", "1a:b", "a://b:c", "a://b/%z", "a://b#%", "a://b{", "a://u{@b", "a://[::1", "a:\t", "a://%41")
    },
    **{
        f"email {text}": lambda text=text, refusal=refusal: named(
            only_for("127.0.0.0/8"), x509.RFC822Name._init_without_validation(text), refusal=refusal
        )
        for text, refusal in {
            "a.b+c@example.org": None,
            '"a b"@example.org': None,
            "a..b@example.org": "malformed name",
            "a b@example.org": "malformed name",
        }.items()
    },
}
BY_KEY = {f"key {key}": lambda key=key: Case([issue(CA, key=key)], client=[issue(CLIENT_CA, key=key)]) for key in KEYS}
HANDSHAKES = {
    **BY_KEY,
    "client of version 1": lambda: Case(client=[version_1(CLIENT_CA, "backup")]),
    "client with a chain": client_with_chain,
    "critical policy": lambda: signed(CA, critical(POLICY)),
    "client of another CA": lambda: Case(client=[issue(CA)], refusal="--cert, --key"),
    "expired client": lambda: Case(client=[issue(CLIENT_CA, days=PAST)], refusal="--cert, --key"),
    "no client": lambda: Case(client=[], refusal="may require a client certificate"),
    "unchecked version 1": lambda: unchecked(version_1(CA, "etcd")),
    "unchecked RSA-1024": lambda: unchecked(issue(CA, key="RSA-1024")),
}
CASES = {
    **HANDSHAKES,
    **CONSTRAINTS,
    **{
        f"CA {key} {digest.name}": lambda key=key, digest=digest: signed(authority(key=key), digest=digest)
        for key in ("P-256", "P-384", "P-521", "RSA-2048")
        for digest in (SHA384, SHA512)
    },
    "CA Ed25519": lambda: signed(authority(key="Ed25519")),
    "CA RSA-PSS": lambda: signed(authority(key="RSA-2048", pss=True), pss=True),
    "CA of version 1": lambda: signed(version_1(None, "ca")),
    "CA with the name of the server": lambda: signed(CA, name="ca"),
    "CA for this network": lambda: signed(only_for("127.0.0.0/8")),
    "CA for another network": lambda: signed(only_for("10.0.0.0/8"), refusal="not permitted"),
    "CA that is no CA": lambda: signed(authority(ca=False), refusal="not permitted"),
    "expired CA": lambda: signed(authority(days=PAST), refusal="the CA certificate .* is expired"),
    "renewed CA": renewed_ca,
    "bundle": lambda: Case(trusted=[authority(), authority(name="old", days=PAST), CA]),
    "wrong CA": lambda: Case(trusted=[CLIENT_CA], refusal="not signed by a trusted CA"),
    "wrong CA with the same name": lambda: Case(trusted=[authority()], refusal="not signed by a trusted CA"),
    "no CA": lambda: Case(trusted=[], refusal="--cacert"),
    "intermediate": lambda: chained(authority(CA, name="middle")),
    "trusted intermediate": lambda: chained(authority(CA, name="middle"), trusted=None),
    "missing intermediate": lambda: chained(authority(CA, name="middle"), sent=False, refusal="not signed"),
    "expired intermediate": lambda: chained(authority(CA, name="middle", days=PAST), refusal="intermediate .* expired"),
    "intermediate that is no CA": lambda: chained(issue(CA, name="middle", ca=False), refusal="not permitted"),
    "expired": lambda: signed(CA, days=PAST, refusal="expired since"),
    "not valid yet": lambda: signed(CA, days=FUTURE, refusal="not valid before"),
    "wrong name": lambda: signed(CA, hosts=("a.example", "10.0.0.1"), refusal="for a.example, 10.0.0.1, not for"),
    "no names": lambda: signed(CA, hosts=(), name="127.0.0.1", refusal="no subjectAltName"),
    "version 1": lambda: Case([version_1(CA, "127.0.0.1")], refusal="no subjectAltName"),
    "any purpose": lambda: signed(CA, purposes(Purpose.ANY_EXTENDED_KEY_USAGE)),
    "only for clients": lambda: signed(CA, purposes(Purpose.CLIENT_AUTH), refusal="not for servers"),
    "CA:TRUE": lambda: signed(CA, ca=True),
    "CA:TRUE, expired": lambda: signed(CA, ca=True, days=PAST, refusal="expired"),
    "CA:TRUE, wrong name": lambda: signed(CA, ca=True, hosts=("a.example",), refusal="another name"),
    "CA:TRUE, wrong CA": lambda: Case([issue(authority(), ca=True)], refusal="not signed"),
    "CA:TRUE, changed after signing": changed_after_signing,
    "self-signed": lambda: pinned(issue()),
    "self-signed, CA:TRUE": lambda: pinned(issue(ca=True)),
    "self-signed, expired": lambda: pinned(issue(ca=True, days=PAST), "expired"),
    "self-signed, wrong name": lambda: pinned(issue(ca=True, hosts=("a.example",)), "another name"),
    "self-signed, only for clients": lambda: pinned(issue(None, purposes(Purpose.CLIENT_AUTH), ca=True), "not for"),
    "self-signed, another one": lambda: Case([issue(ca=True)], [issue(ca=True)], refusal="not signed"),
    "pinned": lambda: pinned(issue(CA)),
    "pinned, expired": lambda: pinned(issue(CA, days=PAST), "expired"),
    "pinned, not valid yet": lambda: pinned(issue(CA, days=FUTURE), "not valid before"),
    "pinned, another one": lambda: Case(trusted=[issue(CA)], refusal="not signed"),
    "unchecked": lambda: unchecked(issue(hosts=(), days=PAST)),
}


def write(path, content):
    path.touch(0o600)
    path.write_bytes(content)
    return path


def install(directory, case):
    """Write the files, and return the flags for a client. etcd reads its certificate for each connection."""
    flags = list(case.flags)
    for name, chain in (("server", case.server), ("cacert", case.trusted), ("cert", case.client)):
        path = write(directory / f"{name}.pem", b"".join(one.pem for one in chain))
        flags += [f"--{name}={path}"] if chain and name != "server" else []
    write(directory / "server.key", case.server[0].key_pem())
    return flags + [f"--key={write(directory / 'client.key', one.key_pem())}" for one in case.client[:1]]


def serve_tls(directory, *flags, url="https://127.0.0.1:{port}", **options):
    install(directory, Case())
    write(directory / "clients.pem", CLIENT_CA.pem)
    files = ("--cert-file=server.pem", "--key-file=server.key", "--trusted-ca-file=clients.pem")
    return serve(directory, url, *files, *flags, **options)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serve_tls(tmp_path_factory.mktemp("tls")) as started:
        yield started


@pytest.fixture(scope="module")
def old_server(tmp_path_factory):
    suites = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"
    with serve_tls(tmp_path_factory.mktemp("tls"), "--tls-max-version=TLS1.2", f"--cipher-suites={suites}") as started:
        yield started


def compare(server, case):
    flags = [f"--endpoints={server.urls[0]}", *install(server.directory, case)]
    done = server.back_up(*flags)

    assert (server.etcdctl_connects(*flags), done.returncode == 0) == (not case.refusal,) * 2, done.stderr
    assert re.search(case.refusal or "", done.stderr)
    assert ("certificates are not checked" in done.stderr) == (SKIP in flags)
    assert not re.search(r"Other\(|Error\(|alert|[a-z]Certificate|Certificate[A-Z]", done.stderr)
    if "or this certificate" in done.stderr or "certificate itself" in done.stderr:
        compare(server, pinned(case.server[0]))


@pytest.mark.slow
@pytest.mark.parametrize("kind", CASES)
def test_connects_where_etcdctl_does(server, kind):
    compare(server, CASES[kind]())


@pytest.mark.slow
def test_an_ipv4_address_in_the_form_of_ipv6_counts_as_ipv4(tmp_path):
    """An etcd that is built with Go 1.27 can't load such a certificate."""
    with serve_tls(tmp_path, release="3.4") as old:
        compare(old, signed(CA, hosts=MAPPED))
        flags = install(old.directory, signed(only_for("::/0"), hosts=MAPPED))

        assert "not permitted" in old.back_up(f"--endpoints={old.urls[0]}", *flags).stderr


@pytest.mark.parametrize("kind", HANDSHAKES)
def test_connects_with_tls_1_2_where_etcdctl_does(old_server, kind):
    compare(old_server, HANDSHAKES[kind]())


@pytest.mark.parametrize(
    ("kind", "advice"),
    [("expired", "renew it"), ("expired CA", "renew it"), ("expired client", "(`Tls.cert`, `Tls.key`)")],
)
def test_diagnostic_advises_the_cure_for_a_refused_certificate(server, kind, advice):
    install(server.directory, CASES[kind]())
    files = server.directory
    tls = dcos_etcd.Tls(cacert=files / "cacert.pem", cert=files / "cert.pem", key=files / "client.key")

    [finding] = dcos_etcd.diagnose(server.urls, tls=tls, dial_timeout=60, command_timeout=60).findings

    assert advice in finding.advice
    assert "--user" not in finding.advice


def test_a_short_rsa_key_is_named(server):
    for case, texts in (
        (Case([issue(CA, key="RSA-1024")]), ("less than 2048 bits", SKIP)),
        (signed(authority(key="RSA-1024")), ("less than 2048 bits", "--cacert")),
        (Case(client=[issue(CLIENT_CA, key="RSA-1024")]), ("client.key can't be used", "2048 to 8192 bits")),
    ):
        done = server.back_up(f"--endpoints={server.urls[0]}", *install(server.directory, case))
        assert all(text in done.stderr for text in texts), done.stderr


def test_endpoint_without_a_scheme_uses_tls_as_in_etcdctl(server):
    flags = [f"--endpoints={server.urls[0].removeprefix('https://')}", *install(server.directory, Case(trusted=[]))]

    assert server.back_up(*flags, ETCDCTL_INSECURE_SKIP_TLS_VERIFY="true").returncode == 0
    assert "not signed" in server.back_up(*flags, f"{SKIP}=false", ETCDCTL_INSECURE_SKIP_TLS_VERIFY="true").stderr
    assert "not signed" in server.back_up(flags[0], "--insecure-transport=false").stderr
    assert "not signed" in server.back_up(flags[0], ETCDCTL_INSECURE_TRANSPORT="false").stderr
    assert "try https://" in server.back_up(flags[0], "--insecure-transport").stderr


def test_only_true_switches_the_check_off_in_python(server):
    install(server.directory, Case())
    files = {"cert": server.directory / "cert.pem", "key": server.directory / "client.key"}

    def list_members(skip):
        tls = dcos_etcd.Tls(**files, insecure_skip_tls_verify=skip)
        return dcos_etcd.member_list(server.urls, tls=tls, dial_timeout=60, command_timeout=60).members

    assert len(list_members(True)) == 1
    with pytest.raises(dcos_etcd.EtcdError, match="not signed by a trusted CA"):
        list_members(False)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="True or False"):
        list_members("false")


def test_default_endpoint_uses_tls_with_certificates(server, monkeypatch):
    plain = server.urls[0].replace("https:", "http:")
    monkeypatch.setattr("dcos_etcd.cli._local_member._DEFAULT", plain)
    monkeypatch.setattr("dcos_etcd.cli._local_member.DEFAULT_ENDPOINTS", (plain,))

    assert server.back_up(*install(server.directory, Case())).returncode == 0


@pytest.mark.parametrize("key", ["P-256", "RSA-2048"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "latin-1"])
def test_reads_one_pasted_file_with_key_and_certificate(server, key, encoding):
    def save(name, content):
        text = textwrap.indent(f"# Zürich\n{content.decode()}", "    ").replace("\n", "\r\n")
        return write(server.directory / name, text.encode(encoding))

    install(server.directory, Case())
    client = issue(CLIENT_CA, key=key)
    both = save("both.pem", client.key_pem(PrivateFormat.TraditionalOpenSSL) + client.pem)
    done = server.back_up(
        f"--endpoints={server.urls[0]}", f"--cacert={save('ca.pem', CA.pem)}", f"--cert={both}", f"--key={both}"
    )

    assert done.returncode == 0, done.stderr


def test_names_the_fault_of_a_key_file(server):
    locked = BestAvailableEncryption(b"secret")
    for cert, key, text in (
        (CLIENT.key_pem(), CLIENT.pem, "--cert and --key are swapped"),
        (CLIENT.pem, CA.key_pem(), "does not belong"),
        (version_1(CLIENT_CA, "a").pem, CA.key_pem(), "does not belong"),
        (CLIENT.certificate.public_bytes(Encoding.DER), CLIENT.key_pem(), "openssl x509 -inform der"),
        (CLIENT.pem, CLIENT.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, locked), "openssl pkey"),
        (CLIENT.pem, CLIENT.key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, locked), "openssl pkey"),
    ):
        cert_path, key_path = write(server.directory / "a", cert), write(server.directory / "b", key)
        key_path.chmod(0o644 if key == CLIENT.pem else 0o600)
        done = server.back_up(f"--endpoints={server.urls[0]}", f"--cert={cert_path}", f"--key={key_path}")
        assert (done.returncode, text in done.stderr.splitlines()[0]) == (2, True), done.stderr
